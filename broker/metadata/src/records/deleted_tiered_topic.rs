// SPDX-License-Identifier: Apache-2.0
//! The proof that a topic's objects may be deleted from the bucket. The mere absence of the topic would be no proof.

/// Kind 26, level 9. In the log it precedes the topic's removal, in the same batch. The name and the account are then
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
    /// The user whose share of the metadata the entry uses. `None` stands for the common account.
    #[prost(string, optional, tag = "4")]
    pub account: Option<String>,
}
