// SPDX-License-Identifier: Apache-2.0
//! The offsets that groups had in the original of a restored topic, and their commit for the new topic.

use odradek_client::Client;
use odradek_model::Timestamp;
use odradek_wire::messages::{RestoredGroupReport, RestoredGroupsReport};
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::Error;
use crate::reset::{self, PartitionOffset, ResetRequest, Target};

/// Where the groups were at one moment of the backup.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredGroups {
    /// That moment. Null if none was found.
    pub recovery_point_ms: Option<Timestamp>,
    /// The groups that the account may describe.
    pub groups: Vec<RestoredGroup>,
    /// Why groups or partitions may be missing.
    pub problem: Option<String>,
}

/// The committed offsets of one group.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoredGroup {
    /// The id of the group.
    pub group: String,
    /// The offsets, with the name of the new topic.
    pub offsets: Vec<PartitionOffset>,
    /// Whether this client has committed the offsets for the new topic.
    pub is_committed: bool,
    /// Why that commit has failed.
    pub error: Option<String>,
}

impl RestoredGroups {
    /// `None` while the controller is still searching.
    pub(crate) fn new(topic: &str, report: &RestoredGroupsReport) -> Option<Self> {
        let group = |reported: &RestoredGroupReport| {
            let committed = reported.offsets.iter().copied().zip(0..).filter(|(offset, _)| *offset >= 0);
            let offsets =
                committed.map(|(offset, partition)| PartitionOffset { topic: topic.to_owned(), partition, offset });
            RestoredGroup {
                group: reported.group.to_string(),
                offsets: offsets.collect(),
                is_committed: false,
                error: None,
            }
        };
        report.is_reported.then(|| Self {
            recovery_point_ms: (report.recovery_point_ms > 0).then_some(report.recovery_point_ms),
            groups: report.groups.iter().map(group).collect(),
            problem: (!report.problem.is_empty()).then(|| report.problem.to_string()),
        })
    }
}

impl RestoredGroup {
    /// The reset that commits the offsets.
    pub fn reset_request(&self) -> ResetRequest {
        ResetRequest { group: self.group.clone(), topics: Vec::new(), target: Target::Offsets(self.offsets.clone()) }
    }

    /// Commits the offsets with the client's permissions, and stores the outcome. The group must have no members.
    pub async fn commit(&mut self, client: &mut Client) {
        self.error = self.reset(client).await.err().map(|error| error.to_string());
        self.is_committed = self.error.is_none();
    }

    async fn reset(&self, client: &mut Client) -> Result<(), Error> {
        let plan = reset::plan(client, &self.reset_request()).await?;
        if plan.is_queue {
            return Err(Error::Conflict("the group is a share group now".to_owned()));
        }
        if !plan.members.is_empty() {
            return Err(Error::Conflict("the group is in use; stop its consumers".to_owned()));
        }
        reset::execute(client, &plan).await
    }
}
