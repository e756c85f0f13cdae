// SPDX-License-Identifier: Apache-2.0
//! The progress of the restore with which a cluster has begun.

use super::SnapshotNameRecord;

/// Kind 28. Replaces the previous [`ClusterRestore`](crate::ClusterRestore), whose documentation explains the
/// fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClusterRestoreRecord {
    /// 1 copying, 2 loading, 3 downloading, 4 done.
    #[prost(int32, tag = "1")]
    pub stage: i32,
    #[prost(message, optional, tag = "2")]
    pub plan: Option<SnapshotNameRecord>,
    #[prost(uint64, tag = "3")]
    pub loaded: u64,
    /// This field and the remaining ones describe the origin.
    #[prost(string, tag = "4")]
    pub cluster_id: String,
    #[prost(uint64, tag = "5")]
    pub snapshot: u64,
    #[prost(int64, optional, tag = "6")]
    pub recovery_point_ms: Option<i64>,
    #[prost(uint64, tag = "7")]
    pub loss_count: u64,
    #[prost(string, repeated, tag = "8")]
    pub losses: Vec<String>,
    #[prost(uint64, tag = "9")]
    pub newest_snapshot: u64,
    #[prost(string, tag = "10")]
    pub request_id: String,
    #[prost(int64, optional, tag = "15")]
    pub offsets_retention_minutes: Option<i64>,
}
