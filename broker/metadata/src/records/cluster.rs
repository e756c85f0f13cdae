// SPDX-License-Identifier: Apache-2.0
//! The cluster id; the second record of every log.

/// Kind 2. Appended once, never changed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClusterRecord {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Only in snapshots: the ids of the most recently deleted topics, 16 bytes each, the oldest first.
    #[prost(bytes = "bytes", tag = "2")]
    pub deleted_topic_ids: bytes::Bytes,
}
