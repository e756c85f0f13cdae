// SPDX-License-Identifier: Apache-2.0
//! A group of any type, with what offsets, listings and metrics need of it.

use std::sync::Arc;

use odradek_model::Timestamp;

use crate::classic::{CONSUMER, ClassicGroup};
use crate::consumer::ConsumerGroup;
use crate::records::CommittedOffset;
use crate::status::GroupState;

#[derive(Debug)]
pub(crate) enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
}

impl From<ClassicGroup> for Group {
    fn from(group: ClassicGroup) -> Self {
        Self::Classic(Box::new(group))
    }
}

impl Group {
    pub(crate) fn as_classic(&self) -> Option<&ClassicGroup> {
        match self {
            Self::Classic(group) => Some(group),
            Self::Consumer(_) => None,
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => GroupState::Classic(group.state),
            Self::Consumer(group) => GroupState::Consumer(group.committed.state()),
        }
    }

    /// Empty for a group that only has offsets.
    pub(crate) fn protocol_type(&self) -> Arc<str> {
        match self {
            Self::Classic(group) => group.protocol_type.clone().unwrap_or_default(),
            Self::Consumer(_) => Arc::from(CONSUMER),
        }
    }

    /// The number of members.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            Self::Consumer(group) => group.committed.size(),
        }
    }

    /// Whether members may be subscribed to the topic, so that its offsets must not be deleted.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.is_subscribed(topic),
            // The batch in flight may fail.
            Self::Consumer(group) => {
                group.committed.may_be_subscribed(topic) || group.latest().may_be_subscribed(topic)
            }
        }
    }

    /// The time at which the retention of an offset starts; `None` if the offset cannot expire in this state.
    pub(crate) fn retention_start(&self, offset: &CommittedOffset) -> Option<Timestamp> {
        match self {
            Self::Classic(group) => group.retention_start(offset),
            // Kafka counts from the commit, so a group that restarts can lose the offsets of its idle partitions.
            Self::Consumer(group) if group.committed.size() == 0 => {
                Some(group.committed.target_epoch().timestamp.max(offset.commit_timestamp))
            }
            Self::Consumer(_) => Some(offset.commit_timestamp),
        }
    }
}
