// SPDX-License-Identifier: Apache-2.0
//! What the active controller reports about the cluster's backup: the recovery point, the unprotected topics and the
//! history.

use std::collections::BTreeMap;

use odradek_model::Timestamp;
use odradek_wire::messages::{BackupReport, DescribeLogDirsResult, HistoryReport};
use schemars::JsonSchema;
use serde::Serialize;

use super::Survey;
use crate::{Error, format_duration};

/// The controller names at most this number of unprotected topics.
const MAX_NAMES: usize = 100;

/// How well the bucket protects a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Whether the cluster also uploads the topics that are not tiered.
    pub enabled: bool,
    /// A restore brings back all that the protected topics acknowledged before this time, in milliseconds since the Unix
    /// epoch. Null if it is unknown.
    pub recovery_point_ms: Option<Timestamp>,
    /// The age of the recovery point by the controller's clock. Null if the recovery point is unknown.
    pub recovery_point_age_ms: Option<i64>,
    /// A partition that holds the recovery point back, with the reason.
    pub lagging: Option<String>,
    /// Number of topics whose records are not uploaded.
    pub unprotected_topic_count: usize,
    /// The first 100 of these topics, as far as the account may describe them.
    pub unprotected_topics: Vec<String>,
    /// The earlier moments that can be restored. Null if the cluster keeps no history.
    pub history: Option<BackupHistory>,
}

/// The older snapshots that the bucket keeps, and what they cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupHistory {
    /// How long all snapshots are kept.
    pub length_ms: i64,
    /// How long some of the snapshots are kept. Null unless that is longer.
    pub sparse_length_ms: Option<i64>,
    /// The oldest moment that can be restored, in milliseconds since the Unix epoch. Null if it is unknown.
    pub oldest_point_ms: Option<Timestamp>,
    /// Number of kept snapshots.
    pub snapshots: usize,
    /// An estimate of the bytes that the bucket contains only for the history. Null if they are unknown.
    pub bytes: Option<i64>,
}

impl BackupHistory {
    fn new(reported: &HistoryReport) -> Option<Self> {
        let history = Self {
            length_ms: reported.length_ms,
            sparse_length_ms: (reported.sparse_length_ms > reported.length_ms).then_some(reported.sparse_length_ms),
            oldest_point_ms: (reported.oldest_point_ms > 0).then_some(reported.oldest_point_ms),
            snapshots: usize::try_from(reported.snapshots).unwrap_or(0),
            bytes: (reported.bytes >= 0).then_some(reported.bytes),
        };
        (history.longest_ms() > 0).then_some(history)
    }

    /// How long a snapshot, and a deleted record that it contains, can stay in the bucket.
    pub fn longest_ms(self) -> i64 {
        self.sparse_length_ms.unwrap_or(self.length_ms)
    }

    /// The lengths in one line, such as `1 d (thinned out: 30 d)`.
    pub fn length_summary(self) -> String {
        let sparse = self.sparse_length_ms.map(|time_ms| format!(" (thinned out: {})", format_duration(time_ms)));
        format_duration(self.length_ms) + &sparse.unwrap_or_default()
    }
}

impl Backup {
    /// Returns `None` if no broker has reported the backup. During a failover two brokers may report it, and the older
    /// recovery point is then the safe one to show.
    pub(super) fn find(directories: BTreeMap<i32, Vec<DescribeLogDirsResult>>) -> Option<Self> {
        let all = directories.into_values().flatten().map(|directory| directory.backup);
        all.filter(|report| report.is_reported).min_by_key(|report| report.recovery_point_ms).as_ref().map(Self::new)
    }

    pub(crate) fn new(reported: &BackupReport) -> Self {
        let is_known = reported.recovery_point_ms > 0;
        let names: Vec<_> = reported.unprotected.iter().take(MAX_NAMES).map(String::from).collect();
        Self {
            enabled: reported.is_enabled,
            recovery_point_ms: is_known.then_some(reported.recovery_point_ms),
            recovery_point_age_ms: is_known.then_some(reported.recovery_point_age_ms),
            lagging: (!reported.lagging.is_empty()).then(|| reported.lagging.to_string()),
            unprotected_topic_count: usize::try_from(reported.unprotected_count).unwrap_or(0).max(names.len()),
            unprotected_topics: names,
            history: BackupHistory::new(&reported.history),
        }
    }

    /// Whether the backup protects a topic that the account may describe. `None` if the topic may be among the unprotected
    /// ones that did not fit into the list.
    pub(crate) fn protects(&self, topic: &str) -> Option<bool> {
        if self.unprotected_topics.iter().any(|name| name == topic) {
            return Some(false);
        }
        (self.unprotected_topics.len() < MAX_NAMES || self.unprotected_topic_count == MAX_NAMES).then_some(true)
    }

    /// The unprotected topics in one line, such as `clicks, logs and 3 more`.
    pub fn unprotected_summary(&self) -> String {
        let names = self.unprotected_topics.join(", ");
        match (names.is_empty(), self.unprotected_topic_count.saturating_sub(self.unprotected_topics.len())) {
            (true, 0) => "none".to_owned(),
            (true, others) => format!("{others} that this account may not describe"),
            (false, 0) => names,
            (false, others) => format!("{names} and {others} more"),
        }
    }
}

impl Survey<'_> {
    /// Returns the active controller's report.
    pub(crate) async fn backup_report(&mut self) -> Result<BackupReport, Error> {
        let found = self.bucket_reports(&[]).await?;
        found.backup().map(|(_, report)| report.clone()).ok_or_else(|| {
            let cause = if self.missing.is_empty() {
                "Only the active controller of an Odradek cluster with an object store does; `odradek tiered-storage \
                 status` shows the store."
                    .to_owned()
            } else {
                self.missing.join(" ")
            };
            Error::Conflict(format!("no broker has reported on the backup and the deleted topics. {cause}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(reports: Vec<BackupReport>) -> Option<Backup> {
        let directory = |backup| vec![DescribeLogDirsResult { backup, ..DescribeLogDirsResult::default() }];
        Backup::find((0..).zip(reports.into_iter().map(directory)).collect())
    }

    fn report(recovery_point_ms: i64) -> BackupReport {
        BackupReport { is_reported: true, recovery_point_ms, recovery_point_age_ms: 5, ..BackupReport::default() }
    }

    #[test]
    fn a_missing_report_or_recovery_point_stays_unknown() {
        assert_eq!(find(vec![BackupReport::default()]), None);
        let backup = find(vec![report(0)]).unwrap();
        assert_eq!((backup.recovery_point_ms, backup.recovery_point_age_ms), (None, None));
    }

    #[test]
    fn the_older_recovery_point_of_two_controllers_counts() {
        let backup = find(vec![BackupReport::default(), report(90), report(70)]).unwrap();
        assert_eq!((backup.recovery_point_ms, backup.recovery_point_age_ms), (Some(70), Some(5)));
    }

    #[test]
    fn the_unknown_figures_of_a_history_stay_unknown() {
        let history = |length_ms, sparse_length_ms| {
            let history = HistoryReport { length_ms, sparse_length_ms, oldest_point_ms: 0, snapshots: 3, bytes: -1 };
            find(vec![BackupReport { history, ..report(1) }]).unwrap().history
        };
        assert_eq!(history(0, 0), None);
        let expected =
            BackupHistory { length_ms: 9000, sparse_length_ms: None, oldest_point_ms: None, snapshots: 3, bytes: None };
        assert_eq!(history(9000, 5000), Some(expected));
        assert_eq!(history(9000, 60_000).unwrap().length_summary(), "9 s (thinned out: 1 min)");
    }

    #[test]
    fn unprotected_topics_count_even_if_their_names_are_hidden() {
        let summary = |unprotected_count, unprotected| {
            find(vec![BackupReport { unprotected_count, unprotected, ..report(1) }]).unwrap().unprotected_summary()
        };
        assert_eq!(summary(0, vec![]), "none");
        assert_eq!(summary(2, vec![]), "2 that this account may not describe");
        assert_eq!(summary(-1, vec!["a".into()]), "a");
        assert_eq!(summary(5, vec!["a".into(), "b".into()]), "a, b and 3 more");
    }
}
