// SPDX-License-Identifier: Apache-2.0
//! The requests of share groups (KIP-932). The caller has checked the permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{MirrorId, Offset, TopicId, TopicIdPartition};

use super::sender::Sender;

/// Joins or leaves a share group, or renews the session. `None` means "unchanged".
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareHeartbeat {
    pub group_id: Arc<str>,
    /// Chosen by the client.
    pub member_id: Arc<str>,
    /// That of the last response; 0 joins, and -1 leaves.
    pub member_epoch: i32,
    /// Only stored.
    pub rack_id: Option<Arc<str>>,
    /// From the request header, empty if null.
    pub client_id: Arc<str>,
    /// Address of the client as Kafka writes it, e.g. `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// In any order. A join needs at least one.
    pub topic_names: Option<Vec<Arc<str>>>,
}

impl ShareHeartbeat {
    pub(crate) fn sender(&self) -> Sender<'_> {
        Sender {
            group_id: &self.group_id,
            member_id: &self.member_id,
            member_epoch: self.member_epoch,
            instance_id: None,
            rack_id: self.rack_id.as_ref(),
            // Members revoke nothing.
            rebalance_timeout_ms: Some(0),
        }
    }
}

/// Changes the state of a share group without members. Succeeds when all its [`StateCall`](crate::StateCall)s have. After a
/// timeout the change may still be completed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeShareOffsets {
    pub group_id: Arc<str>,
    pub change: OffsetsChange,
}

/// At most [`MAX_SHARE_PARTITIONS`](crate::MAX_SHARE_PARTITIONS) items.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OffsetsChange {
    /// New start offsets of partitions that exist. Creates the group if necessary.
    Reset(BTreeMap<TopicIdPartition, Offset>),
    /// Like a reset, with the start offsets at the source of a mirror. Skips the partitions whose start has not changed since the
    /// last copy. Fails if the mirror is not copying one of the topics, or if a worker has joined while they were mirrored.
    Copy { mirror_id: MirrorId, starts: BTreeMap<TopicIdPartition, Offset> },
    /// Deletes the state of these topics, as far as there is any.
    Delete(BTreeSet<TopicId>),
}

impl OffsetsChange {
    /// The nodes of a map are at least half full.
    pub(super) fn approximate_bytes(&self) -> usize {
        match self {
            Self::Reset(starts) | Self::Copy { starts, .. } => {
                2 * starts.len() * size_of::<(TopicIdPartition, Offset)>()
            }
            Self::Delete(topics) => 2 * topics.len() * size_of::<TopicId>(),
        }
    }
}
