// SPDX-License-Identifier: Apache-2.0
//! The progress of the latest restore of a deleted topic.

/// Kind 29. Replaces the previous [`TopicRestore`](crate::TopicRestore), whose documentation explains the
/// fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicRestoreRecord {
    /// 1 copying, 3 downloading, 4 done, 5 failed.
    #[prost(int32, tag = "1")]
    pub stage: i32,
    /// 16 bytes: the deleted topic's id.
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
}
