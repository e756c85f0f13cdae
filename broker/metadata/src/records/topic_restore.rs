// SPDX-License-Identifier: Apache-2.0
//! The progress of the latest restore of a topic.

/// Kind 29. Replaces the previous [`TopicRestore`](crate::TopicRestore), whose documentation explains the
/// fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicRestoreRecord {
    /// 1 copying, 3 downloading, 4 done, 5 failed.
    #[prost(int32, tag = "1")]
    pub stage: i32,
    /// 16 bytes: the original topic's id, or zeros while the snapshot for a past moment is not chosen.
    #[prost(bytes = "bytes", tag = "2")]
    pub deleted: bytes::Bytes,
    /// 16 bytes: the new topic's id.
    #[prost(bytes = "bytes", tag = "3")]
    pub id: bytes::Bytes,
    #[prost(string, tag = "4")]
    pub name: String,
    #[prost(bool, tag = "5")]
    pub accepts_loss: bool,
    #[prost(string, repeated, tag = "6")]
    pub messages: Vec<String>,
    /// The restored end of each partition. With a fixed width, a decoded list is no larger than its bytes.
    #[prost(sfixed64, repeated, tag = "7")]
    pub ends: Vec<i64>,
    /// The time of the upload that belongs to each end.
    #[prost(sfixed64, repeated, tag = "8")]
    pub uploaded_ms: Vec<i64>,
    /// The name of the user that requested the restore. `None` stands for the common account.
    #[prost(string, optional, tag = "9")]
    pub client: Option<String>,
    #[prost(bool, tag = "10")]
    pub is_tenant: bool,
    #[prost(message, optional, tag = "11")]
    pub moment: Option<PastMomentRecord>,
    #[prost(int64, tag = "12")]
    pub created_ms: i64,
    #[prost(message, optional, tag = "13")]
    pub lifted_retention: Option<LiftedRetention>,
}

/// The fields of a [`PastMoment`](crate::PastMoment).
#[derive(Clone, PartialEq, prost::Message)]
pub struct PastMomentRecord {
    #[prost(string, tag = "1")]
    pub topic: String,
    #[prost(int64, tag = "2")]
    pub at_ms: i64,
    #[prost(uint64, optional, tag = "3")]
    pub snapshot: Option<u64>,
    #[prost(int64, tag = "4")]
    pub recovery_point_ms: i64,
}

/// The original topic's own settings that a restore has replaced by -1. `None` means that the brokers' default applied.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LiftedRetention {
    /// `retention.ms`.
    #[prost(int64, optional, tag = "1")]
    pub ms: Option<i64>,
    /// `retention.bytes`.
    #[prost(int64, optional, tag = "2")]
    pub bytes: Option<i64>,
}
