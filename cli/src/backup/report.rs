// SPDX-License-Identifier: Apache-2.0
//! The results of `odradek backup`, as JSON and as text.
use std::fmt::Write as _;
use std::ops::Range;

use odradek_assembly::backups::{Loss, NamedBackup, SnapshotInfo, TopicBackup, Verified, format_time};
use odradek_model::{ClusterId, Offset, Timestamp};
use serde::Serialize;

use crate::output::{self, count, escaped, or_dash, size, time};

/// A snapshot of a cluster's metadata, which is what a restore brings back.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Snapshot {
    cluster_id: String,
    /// Only `list` looks the name up.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<String>,
    number: u64,
    created_ms: Option<Timestamp>,
    recovery_point_ms: Option<Timestamp>,
    bucket_conflict: bool,
    problem: Option<String>,
}

impl Snapshot {
    pub(super) fn new(cluster: &ClusterId, snapshot: SnapshotInfo) -> Self {
        Self {
            cluster_id: cluster.to_string(),
            cluster_name: None,
            number: snapshot.number,
            created_ms: (snapshot.created_ms > 0).then_some(snapshot.created_ms),
            recovery_point_ms: snapshot.recovery_point_ms,
            bucket_conflict: snapshot.has_conflict,
            problem: snapshot.problem,
        }
    }

    pub(super) fn named(self, cluster_name: Option<String>) -> Self {
        Self { cluster_name, ..self }
    }

    pub(super) fn table(snapshots: &[Self]) -> String {
        let rows = snapshots.iter().map(|row| {
            [
                row.cluster_id.clone(),
                row.number.to_string(),
                or_dash(row.created_ms.map(time)),
                // With its milliseconds, the time selects exactly this cut, however short the interval is.
                row.recovery_point_ms.map_or_else(|| "unknown".to_owned(), format_time),
                or_dash(row.problem.as_deref().or(row.bucket_conflict.then_some("taken during a bucket conflict"))),
            ]
        });
        output::table(["CLUSTER", "SNAPSHOT", "CREATED", "RECOVERY-POINT", "PROBLEM"], rows)
    }

    fn heading(&self, warnings: &[String]) -> String {
        let mut text = Self::table(std::slice::from_ref(self));
        for warning in warnings {
            let _ = writeln!(text, "\nWarning: {warning}.");
        }
        text + "\n"
    }
}

/// A sentence that says whose backup this is, and whether a restore by name would choose it.
pub(super) fn describe_lineage(backup: &NamedBackup, all: &[NamedBackup]) -> String {
    let role = match (backup.lineage.is_plan, backup.is_outdated(all)) {
        (true, _) => "an unfinished restore",
        (false, true) => "a replaced backup",
        (false, false) => "a current backup",
    };
    let source = backup.lineage.source.as_ref().map(|(id, _)| format!(", which began with the backup of cluster {id}"));
    format!("Cluster {} has {role} of {}{}.", backup.cluster, escaped(&backup.lineage.name), source.unwrap_or_default())
}

/// The result of `describe`.
#[derive(Debug, Serialize)]
pub(super) struct Description {
    snapshot: Snapshot,
    /// How the snapshot falls short of the requested moment.
    warnings: Vec<String>,
    topics: Vec<Topic>,
}

#[derive(Debug, Serialize)]
struct Topic {
    name: String,
    kind: &'static str,
    bytes: u64,
    /// The uploaded offsets of each partition. The ends are exclusive.
    offsets: Vec<Range<Offset>>,
}

impl Description {
    pub(super) fn new(cluster: &ClusterId, snapshot: SnapshotInfo, topics: Vec<TopicBackup>) -> Self {
        let topic = |one: TopicBackup| Topic { name: one.name, kind: one.kind, bytes: one.bytes, offsets: one.offsets };
        let warnings = snapshot.warnings.clone();
        Self { snapshot: Snapshot::new(cluster, snapshot), warnings, topics: topics.into_iter().map(topic).collect() }
    }

    pub(super) fn text(&self) -> String {
        let rows = self.topics.iter().map(|topic| {
            let offsets =
                topic.offsets.iter().map(|range| range.end.saturating_sub(range.start)).fold(0, i64::saturating_add);
            let partitions = topic.offsets.len().to_string();
            [topic.name.clone(), topic.kind.to_owned(), partitions, offsets.to_string(), size(topic.bytes as i64)]
        });
        self.snapshot.heading(&self.warnings) + &output::table(["TOPIC", "KIND", "PARTITIONS", "OFFSETS", "SIZE"], rows)
    }
}

/// The result of `verify`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Verification {
    snapshot: Snapshot,
    /// How the snapshot falls short of the requested moment.
    warnings: Vec<String>,
    objects: u64,
    bytes: u64,
    /// Number of objects that an administrator had already given up. They are no new loss.
    given_up_objects: u64,
    loss_count: u64,
    losses: Vec<LostRange>,
    unprotected_topics: Vec<String>,
    /// Whether the recovery point fails `--max-age`, as an unknown one does.
    too_old: bool,
}

#[derive(Debug, Serialize)]
struct LostRange {
    topic: String,
    partition: i32,
    offsets: Range<Offset>,
    reason: String,
    /// The sentence with which a restore reports this loss.
    #[serde(skip)]
    text: String,
}

impl From<Loss> for LostRange {
    fn from(loss: Loss) -> Self {
        let text = loss.to_string();
        Self { topic: loss.topic, partition: loss.partition, offsets: loss.offsets, reason: loss.reason, text }
    }
}

impl Verification {
    pub(super) fn new(verified: Verified, oldest_allowed_ms: Option<Timestamp>) -> Self {
        let recovery_point_ms = verified.snapshot.recovery_point_ms;
        let cluster = &verified.cluster;
        let unprotected = verified.topics.into_iter().filter(|topic| topic.kind == "unprotected");
        Self {
            warnings: verified.snapshot.warnings.clone(),
            snapshot: Snapshot::new(cluster, verified.snapshot),
            objects: verified.objects,
            bytes: verified.bytes,
            given_up_objects: verified.given_up,
            loss_count: verified.loss_count,
            losses: verified.losses.into_iter().map(LostRange::from).collect(),
            unprotected_topics: unprotected.map(|topic| topic.name).collect(),
            too_old: oldest_allowed_ms.is_some_and(|oldest| recovery_point_ms.is_none_or(|point| point < oldest)),
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.loss_count == 0 && !self.too_old
    }

    pub(super) fn text(&self) -> String {
        let mut text = self.snapshot.heading(&self.warnings);
        let _ = write!(
            text,
            "Checked the snapshot and {} with {}: ",
            count(self.objects as usize, "object"),
            size(self.bytes as i64)
        );
        if self.loss_count == 0 && self.objects == 0 {
            text.push_str("a restore would bring back the metadata, but no records.\n");
        } else if self.loss_count == 0 {
            text.push_str("the backup can be restored.\n");
        } else {
            let _ = writeln!(text, "a restore would lose {} of offsets.", count(self.loss_count as usize, "range"));
            for loss in &self.losses {
                let _ = writeln!(text, "  {}", escaped(&loss.text));
            }
            if let others @ 1.. = self.loss_count.saturating_sub(self.losses.len() as u64) {
                let _ = writeln!(text, "  and {others} more");
            }
            text.push_str(
                "Put the objects back, try an older --snapshot, or restore with acceptLoss (--accept-loss).\n",
            );
        }
        if self.given_up_objects > 0 {
            let objects = count(self.given_up_objects as usize, "object");
            let _ = writeln!(text, "The cluster had already given up {objects}, whose records stay unreadable.");
        }
        if !self.unprotected_topics.is_empty() {
            let _ =
                writeln!(text, "The records of these topics are not protected: {}", self.unprotected_topics.join(", "));
        }
        if self.too_old {
            let cause = if self.snapshot.recovery_point_ms.is_some() { "too old" } else { "unknown" };
            let _ = writeln!(
                text,
                "--max-age is not met: the recovery point is {cause}. Check the cluster with \
                 `odradek backup status`."
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verification(recovery_point_ms: Option<i64>, oldest_allowed_ms: Option<i64>, loss_count: u64) -> Verification {
        let snapshot = SnapshotInfo {
            number: 7,
            created_ms: 9000,
            recovery_point_ms,
            kind: odradek_assembly::backups::SnapshotKind::WithCut,
            has_conflict: false,
            problem: None,
            warnings: vec!["the cut is old".to_owned()],
        };
        let loss = Loss { topic: "orders".to_owned(), partition: 3, offsets: 10..20, reason: "missing".to_owned() };
        let losses = vec![loss; usize::from(loss_count > 0)];
        let topic = |name: &str, kind| TopicBackup { name: name.to_owned(), kind, bytes: 0, offsets: Vec::new() };
        let topics = vec![topic("audit", "backup"), topic("clicks", "unprotected")];
        let cluster = ClusterId::new("c").unwrap();
        let verified = Verified { snapshot, cluster, topics, objects: 2, bytes: 100, given_up: 1, loss_count, losses };
        Verification::new(verified, oldest_allowed_ms)
    }

    #[test]
    fn an_unknown_recovery_point_fails_only_with_a_maximum_age() {
        let cases = [(None, None), (None, Some(5)), (Some(4), Some(5)), (Some(5), Some(5))];
        assert_eq!(
            cases.map(|(point, oldest)| verification(point, oldest, 0).has_passed()),
            [true, false, false, true]
        );
    }

    #[test]
    fn the_verdict_says_that_a_backup_has_no_records() {
        let text = Verification { objects: 0, ..verification(None, None, 0) }.text();
        assert!(text.contains("but no records") && !text.contains("can be restored"), "{text}");
    }

    #[test]
    fn the_text_names_all_that_a_restore_would_lack() {
        let damaged = verification(None, None, 3);
        let text = damaged.text();
        assert!(!damaged.has_passed() && !text.contains("can be restored"), "{text}");
        for part in [
            "Warning: the cut is old.\n",
            "lose 3 ranges",
            "orders",
            "and 2 more",
            "given up 1 object",
            "not protected: clicks\n",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
