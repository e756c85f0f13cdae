// SPDX-License-Identifier: Apache-2.0
//! Switches tiered storage on or off for all partitions of a topic, so that the switch fits into one batch with the setting.

/// Kind 25. Each partition begins a new generation without objects, and keeps its log start.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TieredTopicRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: bytes::Bytes,
    /// The new value of `remote.storage.enable`.
    #[prost(bool, tag = "2")]
    pub is_enabled: bool,
}
