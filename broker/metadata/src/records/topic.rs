// SPDX-License-Identifier: Apache-2.0
//! The creation of a topic. Its settings and partitions follow in the same batch.

/// Kind 6.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TopicRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: bytes::Bytes,
    /// The topic's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Each record is fsynced before it is acknowledged (`flush.messages=1`), since the topic was created. So no
    /// replica loses acknowledged records in a power failure.
    #[prost(bool, tag = "3")]
    pub always_flushed: bool,
    /// The user whose allowance of the cluster the topic uses. `None` for the common account.
    #[prost(string, optional, tag = "4")]
    pub account: Option<String>,
}
