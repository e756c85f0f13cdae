// SPDX-License-Identifier: Apache-2.0
//! The tables that captures write, as their reports in the committed offsets of groups describe them.

use odradek_model::Timestamp;
use odradek_wire::messages::OffsetFetchResponseTopics;
use schemars::JsonSchema;
use serde::Serialize;

use super::groups::{Group, committed_partitions};
use super::lag::LagAccuracy;
use super::{Survey, grouped_digits};
use crate::Error;
use crate::table_report::{REPORT_PARTITION, TableReport, TableState, UnreadableReport};

/// Tables in one result. Their reports take at most 8 MB.
const MAX_TABLES: usize = 2000;

/// Tables, the worst first, and otherwise ordered by topic and group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TableList {
    /// The tables.
    pub tables: Vec<CapturedTable>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A table that a capture writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CapturedTable {
    /// The name of its topic.
    pub topic: String,
    /// The group in which the capture reports.
    pub group: String,
    /// The state in the report, or `Unknown` if the report is too old.
    pub state: TableState,
    /// The offsets that are not in the table yet. It comes from the brokers, so it is current even if the report is not.
    pub lag: Option<i64>,
    /// How `lag` relates to the number of records.
    pub lag_accuracy: LagAccuracy,
    /// The last report. Any account that may read the topic and the group can have written it.
    pub report: TableReport,
}

impl Survey<'_> {
    /// The tables of one topic or of all, if the account may describe both the topic and the capture's group.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn tables(&mut self, topic: Option<&str>, now: Timestamp) -> Result<TableList, Error> {
        self.layout(Some(Vec::new())).await?;
        let mut groups = self.list_groups("").await.groups;
        // A capture does not join its group.
        groups.retain(|group| group.state == "Empty");
        let (mut tables, mut positions) = (Vec::new(), Vec::new());
        for fetched in self.fetch_offsets(&mut groups).await {
            for offsets in fetched.topics.iter().filter(|offsets| topic.is_none_or(|name| offsets.name == name)) {
                let Some(report) = self.find_report(offsets) else { continue };
                if tables.len() == MAX_TABLES {
                    let shown = grouped_digits(MAX_TABLES as i64);
                    self.note(format!("Only {shown} tables were read. The others are on the pages of their topics."));
                    break;
                }
                positions.push(Group { partitions: committed_partitions(offsets).collect(), ..Group::default() });
                tables.push(CapturedTable {
                    topic: offsets.name.to_string(),
                    group: fetched.group_id.to_string(),
                    state: report.state_at(now),
                    lag: None,
                    lag_accuracy: LagAccuracy::default(),
                    report,
                });
            }
        }
        self.read_lag(&mut positions).await?;
        for (table, position) in tables.iter_mut().zip(positions) {
            (table.lag, table.lag_accuracy) = (position.lag, position.lag_accuracy);
        }
        tables
            .sort_by(|one, other| (one.state, &one.topic, &one.group).cmp(&(other.state, &other.topic, &other.group)));
        Ok(TableList { tables, missing: self.missing.clone() })
    }

    fn find_report(&mut self, offsets: &OffsetFetchResponseTopics) -> Option<TableReport> {
        let carrier = offsets.partitions.iter().find(|found| found.partition_index == REPORT_PARTITION)?;
        let report = TableReport::decode(carrier.metadata.as_deref()?)?;
        if report == Err(UnreadableReport) {
            self.note("Some tables are missing: their reports are damaged, or come from a newer release.".into());
        }
        report.ok()
    }
}
