// SPDX-License-Identifier: Apache-2.0
//! The proof that a topic's objects may be deleted from the bucket. The mere absence of the topic would be no proof.

/// Kind 26. In the log it precedes the topic's removal, in the same batch. The name and the account are then
/// taken from the topic, which keeps the batch small. Only snapshots fill these two fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeletedTieredTopicRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: bytes::Bytes,
    /// The topic's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// When the topic was deleted. If it is absent, all objects are gone, and the topic is forgotten.
    #[prost(int64, optional, tag = "3")]
    pub deleted_ms: Option<i64>,
    /// The user whose allowance of the metadata the entry uses. `None` stands for the common account.
    #[prost(string, optional, tag = "4")]
    pub account: Option<String>,
    /// Whether the objects are kept for a restore. A second record without this flag releases them.
    #[prost(bool, tag = "5")]
    pub is_kept: bool,
    /// What a restore needs. Like the name, it is filled only in snapshots.
    #[prost(message, optional, tag = "6")]
    pub kept: Option<KeptTopicRecord>,
}

/// The fields of a [`KeptTopic`](crate::KeptTopic).
#[derive(Clone, PartialEq, prost::Message)]
pub struct KeptTopicRecord {
    #[prost(int32, tag = "1")]
    pub replication_factor: i32,
    #[prost(int32, tag = "2")]
    pub partitions: i32,
    #[prost(int32, tag = "3")]
    pub highest_epoch: i32,
    /// The framed records of the settings, the tiered states and the state of mirroring. They are decoded and checked one by
    /// one, since a decoded list could be a hundred times as large as its bytes.
    #[prost(bytes = "bytes", tag = "4")]
    pub records: bytes::Bytes,
}
