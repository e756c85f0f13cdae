// SPDX-License-Identifier: Apache-2.0
//! Reads the backup together with its deleted topics and its latest restore, and defines the requests that restore or purge
//! exactly one deleted topic.

use odradek_client::{Client, Subject};
use odradek_model::{Timestamp, TopicName};
use odradek_wire::ErrorCode;
use odradek_wire::messages::TopicRestoreReport;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::acl::Operation;
use crate::deleted_topic::{self, DeletedTopics, HexId, Selection};
use crate::overview::{Backup, Survey};
use crate::restored_groups::RestoredGroups;
use crate::{Command, Error, rights};

/// Everything that the active controller reports about the backup.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Whether the brokers have an object store. Null if that is unknown.
    pub has_store: Option<bool>,
    /// The state of the backup. Null if the active controller has not reported it.
    pub backup: Option<Backup>,
    /// The deleted topics that can be restored. Null if the active controller has not reported them.
    pub deleted: Option<DeletedTopics>,
    /// The latest restore of a topic, whether or not it has ended.
    pub latest_restore: Option<TopicRestore>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// The progress or the outcome of a topic's restore.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRestore {
    /// The id of the new topic.
    #[schemars(with = "String")]
    pub id: HexId,
    /// The name of the new topic. Null unless the account may describe both the old and the new name; the problem and the
    /// losses are then hidden too.
    pub name: Option<String>,
    /// `Copying`, `Downloading`, `Done` or `Failed`.
    pub stage: String,
    /// The finished work of the stage: bytes while copying, and partitions while downloading.
    pub done: i64,
    /// All work of the stage, in the same unit.
    pub total: i64,
    /// Why the restore has failed, or why the controller has to retry.
    pub problem: Option<String>,
    /// The first ten ranges of offsets that were given up because their objects are missing or damaged.
    pub losses: Vec<String>,
    /// The moment that was restored. Null if the records come from the last upload of a deleted topic.
    pub recovery_point_ms: Option<Timestamp>,
    /// Sentences with the original's retention and the command that sets it, if the new topic has an unlimited retention instead.
    pub retention_notice: Option<String>,
    /// Where the groups were in the original. Null during the search, and from an hour after the restore on.
    pub group_offsets: Option<RestoredGroups>,
}

impl TopicRestore {
    fn new(report: &TopicRestoreReport) -> Option<Self> {
        let (message, is_done) =
            ((!report.problem.is_empty()).then(|| report.problem.to_string()), report.stage == "Done");
        (!report.topic_id.is_nil()).then(|| Self {
            id: HexId(report.topic_id.as_u128()),
            name: (!report.name.is_empty()).then(|| report.name.to_string()),
            stage: report.stage.to_string(),
            done: report.done,
            total: report.total,
            problem: message.clone().filter(|_| !is_done),
            losses: report.losses.iter().map(String::from).collect(),
            recovery_point_ms: (report.recovery_point_ms > 0).then_some(report.recovery_point_ms),
            retention_notice: message.filter(|_| is_done),
            group_offsets: RestoredGroups::new(&report.name, &report.groups),
        })
    }
}

/// Reads the state of the backup. Needs Describe on the cluster.
///
/// # Errors
/// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
pub async fn status(client: &mut Client) -> Result<BackupStatus, Error> {
    let mut survey = Survey::new(client);
    let found = survey.bucket_reports(&[]).await?;
    let report = found.backup().map(|(_, report)| report);
    Ok(BackupStatus {
        has_store: found.has_store(),
        backup: report.map(Backup::new),
        deleted: report.map(DeletedTopics::new),
        latest_restore: report.and_then(|report| TopicRestore::new(&report.topic_restore)),
        missing: survey.missing().to_vec(),
    })
}

/// A deleted topic. Its id is required, since several deleted topics can have the same name.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeletedTopicId {
    /// The name of the deleted topic.
    pub name: String,
    /// Its id, as 32 hexadecimal digits.
    pub id: String,
}

impl DeletedTopicId {
    /// Checks the name and the id.
    ///
    /// # Errors
    /// Fails if one of them is invalid.
    pub fn selection(&self) -> Result<Selection, Error> {
        let name = TopicName::new(&self.name).map_err(|error| Error::invalid("name", error))?;
        Ok(Selection { name, id: Some(self.id.parse().map_err(|message| Error::invalid("id", message))?) })
    }

    /// The command that purges the topic, after a confirmation.
    pub fn purge_command(&self) -> Command {
        Command::new("topic purge").argument(&self.name).option("--id", &self.id)
    }
}

/// The request to restore a deleted topic.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestoreRequest {
    /// The deleted topic.
    pub topic: DeletedTopicId,
    /// The name of the restored topic; by default the old name.
    pub new_name: Option<String>,
    /// Whether the restore continues without the records of missing or damaged objects.
    #[serde(default)]
    pub accept_loss: bool,
}

impl RestoreRequest {
    /// The name of the restored topic.
    pub fn target(&self) -> &str {
        self.new_name.as_deref().unwrap_or(&self.topic.name)
    }

    /// The command that makes the same restore.
    pub fn command(&self) -> Command {
        let other_name = Some(self.target()).filter(|target| *target != self.topic.name);
        let command = Command::new("topic restore").argument(&self.topic.name).option("--id", &self.topic.id);
        let command = command.options("--as", other_name);
        if self.accept_loss { command.flag("--accept-loss") } else { command }
    }
}

/// A restore that the controller has accepted.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct StartedRestore {
    /// The name of the new topic.
    pub name: String,
    /// The id of the new topic, under which the backup's `latestRestore` reports the progress and the outcome.
    #[schemars(with = "String")]
    pub id: HexId,
}

/// Starts a restore, with the permissions that [`deleted_topic::start_restore`] lists.
///
/// # Errors
/// Fails if the request is invalid, if the topic is not kept, or if the controller rejects the request.
pub async fn restore(client: &mut Client, request: &RestoreRequest) -> Result<StartedRestore, Error> {
    let source = request.topic.selection()?;
    let target = TopicName::new(request.target()).map_err(|error| Error::invalid("newName", error))?;
    require_report_permission(client).await?;
    let id = deleted_topic::start_restore(client, &source, &target, request.accept_loss).await?;
    Ok(StartedRestore { name: target.to_string(), id })
}

/// Purges a deleted topic, with the permissions that [`deleted_topic::purge`] lists.
///
/// # Errors
/// Fails if the request is invalid, if the topic is not kept, or if the controller rejects the request.
pub async fn purge(client: &mut Client, topic: &DeletedTopicId) -> Result<(), Error> {
    let selection = topic.selection()?;
    require_report_permission(client).await?;
    deleted_topic::purge(client, &selection).await
}

/// Without this check, a missing permission would look like a controller that has not reported.
async fn require_report_permission(client: &mut Client) -> Result<(), Error> {
    if rights::of_cluster(client).await?.allows(Operation::Describe) {
        return Ok(());
    }
    let code = ErrorCode::ClusterAuthorizationFailed.code();
    Err(odradek_client::Error::Refused { subject: Subject::Cluster, code, message: None }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_of_a_restore_always_contains_the_id() {
        let command = |new_name: &str, accept_loss| {
            let topic = DeletedTopicId { name: "orders".to_owned(), id: "7".to_owned() };
            RestoreRequest { topic, new_name: Some(new_name.to_owned()), accept_loss }.command().to_string()
        };
        assert_eq!(command("orders", false), "odradek topic restore orders --id 7");
        assert_eq!(command("old", true), "odradek topic restore orders --id 7 --as old --accept-loss");
    }
}
