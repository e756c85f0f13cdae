// SPDX-License-Identifier: Apache-2.0
//! What the cluster knows about its bucket as a whole: the names of its snapshots, and a conflict with it, if any.

use std::collections::BTreeMap;

/// Kind 27. Replaces the previous [`BucketImage`](crate::BucketImage).
#[derive(Clone, PartialEq, prost::Message)]
pub struct TieredClusterRecord {
    /// The latest names, oldest first.
    #[prost(message, repeated, tag = "1")]
    pub snapshots: Vec<SnapshotNameRecord>,
    /// All snapshots up to this number count as known.
    #[prost(uint64, tag = "2")]
    pub known_through: u64,
    /// 0 if there is no conflict.
    #[prost(int64, tag = "3")]
    pub conflict_id: i64,
    /// 0 no conflict, 1 unknown snapshot, 2 voters excluded, 3 bucket ahead.
    #[prost(int32, tag = "4")]
    pub conflict_reason: i32,
    /// The newest unknown snapshot that was found during the conflict.
    #[prost(message, optional, tag = "5")]
    pub newest_unknown: Option<SnapshotNameRecord>,
    /// The last value of `remote.log.backup.enable` that an active controller has specified.
    #[prost(bool, optional, tag = "6")]
    pub is_backup_enabled: Option<bool>,
    /// The highest number of a snapshot when the last conflict ended.
    #[prost(uint64, tag = "7")]
    pub adopted_through: u64,
    /// The last values that an active controller's configuration has specified for the settings of the history, by name.
    #[prost(btree_map = "string, int64", tag = "8")]
    pub history_settings: BTreeMap<String, i64>,
}

/// The name of a snapshot in the bucket.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotNameRecord {
    /// The rising part.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// The random part.
    #[prost(fixed64, tag = "2")]
    pub id: u64,
}
