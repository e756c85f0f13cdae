// SPDX-License-Identifier: Apache-2.0
//! Mirrors, and the states of the topics that they copy (docs/protocol/mirrors.md).

use std::collections::BTreeMap;

use bytes::Bytes;

/// Kind 30. Creates or replaces a [`MirrorImage`](crate::MirrorImage), whose documentation explains the fields. The entries
/// of each list are joined with commas, which no entry contains.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MirrorRecord {
    /// 16 bytes: the mirror's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(int64, tag = "3")]
    pub revision: i64,
    #[prost(string, tag = "4")]
    pub bootstrap: String,
    #[prost(bool, tag = "5")]
    pub tls: bool,
    /// The name of a [`SourceAuthentication`](odradek_model::SourceAuthentication).
    #[prost(string, tag = "6")]
    pub authentication: String,
    /// The encrypted credentials.
    #[prost(bytes = "bytes", tag = "7")]
    pub credentials: Bytes,
    #[prost(string, tag = "8")]
    pub included_topics: String,
    #[prost(string, tag = "9")]
    pub excluded_topics: String,
    #[prost(string, tag = "10")]
    pub included_groups: String,
    #[prost(string, tag = "11")]
    pub excluded_groups: String,
    #[prost(string, tag = "12")]
    pub reuse: String,
    #[prost(uint64, optional, tag = "13")]
    pub bytes_per_second: Option<u64>,
    #[prost(bool, tag = "14")]
    pub is_paused: bool,
    #[prost(string, optional, tag = "15")]
    pub source_cluster_id: Option<String>,
    #[prost(int64, optional, tag = "16")]
    pub sync_point_ms: Option<i64>,
    /// Topic ids of 16 bytes, one after the other.
    #[prost(bytes = "bytes", tag = "17")]
    pub deleted_after_end: Bytes,
}

/// Kind 31. Deletes a mirror. Its topics keep their states.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoveMirrorRecord {
    /// 16 bytes: the mirror's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
}

/// Kind 32. Replaces a topic's [`MirroredTopic`](crate::MirroredTopic), whose documentation explains the fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MirroredTopicRecord {
    /// 16 bytes: the topic's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub topic_id: Bytes,
    /// 16 bytes: the id of the mirror, which may have been deleted.
    #[prost(bytes = "bytes", tag = "2")]
    pub mirror_id: Bytes,
    #[prost(string, tag = "3")]
    pub mirror_name: String,
    #[prost(int64, tag = "4")]
    pub revision: i64,
    /// 1 to 3 checking (empty, reused, restored), 4 refused, 5 copying, 6 mirroring, 7 promoting, 8 promoted, 9 failed over.
    #[prost(int32, tag = "5")]
    pub state: i32,
    #[prost(string, tag = "6")]
    pub source_cluster_id: String,
    /// 16 bytes: the topic's id at the source.
    #[prost(bytes = "bytes", tag = "7")]
    pub source_topic_id: Bytes,
    #[prost(btree_map = "string, string", tag = "8")]
    pub settings: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "9")]
    pub earlier_settings: BTreeMap<String, String>,
    #[prost(int64, tag = "10")]
    pub started_ms: i64,
    #[prost(int64, optional, tag = "11")]
    pub synced_ms: Option<i64>,
    /// With a fixed width, a decoded list is no larger than its bytes.
    #[prost(sfixed64, repeated, tag = "12")]
    pub ends: Vec<i64>,
    #[prost(sfixed32, repeated, tag = "13")]
    pub ended_epochs: Vec<i32>,
    #[prost(btree_map = "sfixed32, string", tag = "14")]
    pub failures: BTreeMap<i32, String>,
    #[prost(sfixed32, repeated, tag = "15")]
    pub may_miss_deletions: Vec<i32>,
}

/// Kind 33. Stores the sync point of a mirror and of its topics. This happens regularly, so it takes only 16 bytes for
/// each topic. Snapshots contain its effect instead.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MirrorSyncPointRecord {
    /// 16 bytes: the mirror's id.
    #[prost(bytes = "bytes", tag = "1")]
    pub mirror_id: Bytes,
    #[prost(int64, tag = "2")]
    pub at_ms: i64,
    /// The ids of the topics that have reached the sync point, one after the other. A topic is skipped unless the mirror
    /// has checked it and still copies it.
    #[prost(bytes = "bytes", tag = "3")]
    pub topic_ids: Bytes,
}

/// Kind 34. After a loss of metadata, returns mirrored topics to their check and raises their leader epochs. One record
/// does this for any number of partitions, so that it is committed atomically. Snapshots contain its effect instead.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecheckMirrorsRecord {
    /// 16 bytes: the id of the only topic to check. `None` stands for all topics.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub topic_id: Option<Bytes>,
}
