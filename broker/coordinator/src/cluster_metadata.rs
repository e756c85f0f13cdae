// SPDX-License-Identifier: Apache-2.0
//! What coordinators read from the cluster's metadata.

use std::fmt::Debug;

use odradek_model::{MirrorId, Offset, TopicId};

/// The mirror because of which a topic is read-only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicMirror<'a> {
    pub id: MirrorId,
    /// The id of the cluster that the topic is copied from.
    pub source_cluster_id: &'a str,
    /// False while the topic is compared with the source, since the source's offsets may not apply to its records.
    pub is_copying: bool,
}

/// One version of the metadata. It never changes, so jobs can read it on other threads.
pub trait ClusterMetadata: Debug + Send + Sync {
    /// The id of the topic and its number of partitions.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;

    /// `None` if the topic was deleted.
    fn topic_name(&self, id: TopicId) -> Option<&str>;

    /// The names above `after` in ascending order, those of internal topics included.
    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a>;

    /// A config that is set for this group, such as `consumer.session.timeout.ms`, or else its default among the
    /// dynamic settings of this broker.
    fn group_config(&self, group: &str, name: &str) -> Option<&str>;

    /// `None` if the topic is writable or was deleted.
    fn topic_mirror(&self, _id: TopicId) -> Option<TopicMirror<'_>> {
        None
    }

    /// Whether the cluster is being restored from a backup. No client has reached this broker then.
    fn is_restoring(&self) -> bool {
        false
    }

    /// Whether a dynamic setting has paused retention, as the restore of a past moment does. Offsets then stay with their records.
    fn is_retention_paused(&self) -> bool {
        false
    }

    /// The retention of offsets in the cluster from which this one was restored, if that exceeded the default.
    fn restored_offsets_retention_ms(&self) -> Option<i64> {
        None
    }

    /// During a restore, the offset at which the restored records of a partition end. It is 0 if the backup lacks the
    /// partition.
    fn restored_end(&self, _topic: &str, _partition: i32) -> Offset {
        0
    }
}
