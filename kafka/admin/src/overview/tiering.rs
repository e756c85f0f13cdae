// SPDX-License-Identifier: Apache-2.0
//! What brokers report about tiered storage: the state of their object store, and the sizes of tiered partitions. Only
//! Odradek reports this, so a cluster of Apache Kafka appears to have no tiered storage.

use odradek_wire::messages::{LogDirFindings, TieredReplica, TieredStorageReport};
use schemars::JsonSchema;
use serde::Serialize;

/// The report of a broker that has an object store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreReport {
    /// Whether the broker has probed the store yet.
    pub probed: bool,
    /// The error of the last probe, if it failed.
    pub store_error: Option<String>,
    /// Set while uploads and deletions are stopped in the whole cluster.
    pub conflict: Option<BucketConflict>,
    /// Number of other problems, such as unreadable objects and partitions that cannot upload.
    pub problem_count: usize,
    /// The broker's descriptions of the first ten problems.
    pub problems: Vec<String>,
}

/// The controller has stopped uploads and deletions, because the bucket may be newer than the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BucketConflict {
    /// Identifies this conflict, so that an approval does not apply to a later one.
    pub id: i64,
    /// What the controller has observed.
    pub reason: String,
}

impl BucketConflict {
    /// The risks that a person must know before approving an adoption.
    pub const ADOPTION_WARNING: &str = "First stop the producers, and any other cluster with the same id. Where the \
        bucket is ahead of this cluster, its records replace those that this cluster has written at the same offsets, \
        and the replaced records are lost. Records that the other cluster has deleted are deleted here too. Lost \
        schemas do not come back, so import them with their ids before you register others. This choice also gives \
        up the newer backup of the topics that are not tiered; to keep it, restore a new cluster with restoreFrom. \
        If this cluster is the original and has lost nothing, run \
        `odradek tiered-storage resolve-conflict --keep cluster` instead.";
}

impl StoreReport {
    /// Returns `None` for a broker without a store.
    pub(super) fn new(reported: &TieredStorageReport) -> Option<Self> {
        let problems: Vec<_> = reported.problems.iter().take(LogDirFindings::MAX_LISTED).map(String::from).collect();
        reported.is_configured.then(|| Self {
            probed: reported.is_probed,
            store_error: (!reported.store_error.is_empty()).then(|| reported.store_error.to_string()),
            conflict: (reported.conflict_id != 0)
                .then(|| BucketConflict { id: reported.conflict_id, reason: reported.conflict_reason.to_string() }),
            problem_count: usize::try_from(reported.problem_count).unwrap_or(0).max(problems.len()),
            problems,
        })
    }
}

/// The sizes of a tiered partition or topic. They are null if a leader has not reported them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TieredSizes {
    /// Size of the objects in the bucket, with their footers. The newest records are usually on the volumes too.
    pub remote_bytes: Option<i64>,
    /// Size of the records that are not uploaded yet.
    pub pending_bytes: Option<i64>,
    /// Milliseconds for which the oldest of these records has been waiting.
    pub pending_age_ms: Option<i64>,
}

impl TieredSizes {
    /// Returns `None` for a replica that is not tiered.
    pub(super) fn new(reported: &TieredReplica) -> Option<Self> {
        reported.is_tiered.then_some(Self {
            remote_bytes: Some(reported.remote_bytes),
            pending_bytes: Some(reported.pending_bytes),
            pending_age_ms: Some(reported.pending_age_ms),
        })
    }

    /// Adds up the partitions of a topic. Returns `None` if none of them is known to be tiered.
    pub(super) fn total(partitions: &[Option<Self>]) -> Option<Self> {
        let all = || partitions.iter().map(|sizes| sizes.unwrap_or_default());
        partitions.iter().any(Option::is_some).then(|| Self {
            remote_bytes: all().map(|sizes| sizes.remote_bytes).sum(),
            pending_bytes: all().map(|sizes| sizes.pending_bytes).sum(),
            pending_age_ms: all().try_fold(0, |oldest: i64, sizes| Some(oldest.max(sizes.pending_age_ms?))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_is_unknown_unless_all_partitions_have_reported() {
        let sizes = |remote, pending, age| {
            Some(TieredSizes { remote_bytes: Some(remote), pending_bytes: Some(pending), pending_age_ms: Some(age) })
        };
        assert_eq!(TieredSizes::total(&[sizes(100, 1, 70), sizes(200, 2, 50)]), sizes(300, 3, 70));
        assert_eq!(TieredSizes::total(&[sizes(100, 1, 70), None]), Some(TieredSizes::default()));
        assert_eq!(TieredSizes::total(&[None, None]), None);
    }

    #[test]
    fn empty_fields_of_a_report_mean_that_nothing_is_wrong() {
        assert_eq!(StoreReport::new(&TieredStorageReport::default()), None);
        let configured = TieredStorageReport { is_configured: true, ..TieredStorageReport::default() };
        assert_eq!(StoreReport::new(&configured), Some(StoreReport::default()));
    }
}
