// SPDX-License-Identifier: Apache-2.0
//! A group of any type, with the operations that offset handling, listings and metrics need for all types.

use std::sync::Arc;

use odradek_model::Timestamp;

use crate::classic::ClassicGroup;
use crate::consumer::Consumer;
use crate::job::Input;
use crate::modern::{GroupKind, ModernGroup, Schema};
use crate::records::CommittedOffset;
use crate::share::Share;
use crate::status::GroupState;
use crate::streams::Streams;

#[derive(Debug)]
pub(crate) enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ModernGroup<Consumer>>),
    Streams(Box<ModernGroup<Streams>>),
    Share(Box<ModernGroup<Share>>),
}

/// A `match` on a [`Group`] with one arm for all types of modern groups.
macro_rules! match_group {
    ($group:expr, { Classic($classic:pat) => $if_classic:expr, Modern($modern:pat) => $if_modern:expr $(,)? }) => {
        match $group {
            $crate::group::Group::Classic($classic) => $if_classic,
            $crate::group::Group::Consumer($modern) => $if_modern,
            $crate::group::Group::Streams($modern) => $if_modern,
            $crate::group::Group::Share($modern) => $if_modern,
        }
    };
}
pub(crate) use match_group;

/// Connects a type of modern groups with its variants of [`Group`] and [`Input`].
pub(crate) trait Variant: GroupKind {
    const GROUP: fn(Box<ModernGroup<Self>>) -> Group;
    const JOB: fn(Self::Job) -> Input;

    /// Returns a group of another type as the error.
    fn from_group(group: Group) -> Result<Box<ModernGroup<Self>>, Group>;
}

impl Variant for Consumer {
    const GROUP: fn(Box<ModernGroup<Self>>) -> Group = Group::Consumer;
    const JOB: fn(Self::Job) -> Input = Input::Consumer;

    fn from_group(group: Group) -> Result<Box<ModernGroup<Self>>, Group> {
        if let Group::Consumer(group) = group { Ok(group) } else { Err(group) }
    }
}

impl Variant for Streams {
    const GROUP: fn(Box<ModernGroup<Self>>) -> Group = Group::Streams;
    const JOB: fn(Self::Job) -> Input = Input::Streams;

    fn from_group(group: Group) -> Result<Box<ModernGroup<Self>>, Group> {
        if let Group::Streams(group) = group { Ok(group) } else { Err(group) }
    }
}

impl Variant for Share {
    const GROUP: fn(Box<ModernGroup<Self>>) -> Group = Group::Share;
    const JOB: fn(Self::Job) -> Input = Input::Share;

    fn from_group(group: Group) -> Result<Box<ModernGroup<Self>>, Group> {
        if let Group::Share(group) = group { Ok(group) } else { Err(group) }
    }
}

impl From<ClassicGroup> for Group {
    fn from(group: ClassicGroup) -> Self {
        Self::Classic(Box::new(group))
    }
}

impl Group {
    pub(crate) fn as_classic(&self) -> Option<&ClassicGroup> {
        if let Self::Classic(group) = self { Some(group) } else { None }
    }

    pub(crate) fn state(&self) -> GroupState {
        match self {
            Self::Classic(group) => GroupState::Classic(group.state),
            Self::Consumer(group) => GroupState::Consumer(group.committed.state()),
            Self::Streams(group) => GroupState::Streams(group.state()),
            Self::Share(group) => GroupState::Share(group.state()),
        }
    }

    /// Empty for a group that only has offsets.
    pub(crate) fn protocol_type(&self) -> Arc<str> {
        match self.as_classic() {
            Some(group) => group.protocol_type.clone().unwrap_or_default(),
            None => Arc::from(self.state().group_type().name()),
        }
    }

    /// The number of members.
    pub(crate) fn size(&self) -> usize {
        match_group!(self, { Classic(group) => group.members.len(), Modern(group) => group.committed.size() })
    }

    /// Whether members may be subscribed to the topic, so that its offsets must not be deleted.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        match_group!(self, {
            Classic(group) => group.is_subscribed(topic),
            // The batch in flight may fail.
            Modern(group) => [&group.committed, group.latest()].iter().any(|one| Schema::may_be_subscribed(one, topic)),
        })
    }

    /// When the last member has left a modern group.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        match_group!(self, {
            Classic(_) => None,
            Modern(group) => (group.committed.size() == 0).then(|| group.committed.target_epoch().timestamp),
        })
    }

    /// The time at which the retention of an offset starts; `None` if the offset cannot expire in this state.
    pub(crate) fn retention_start(&self, offset: &CommittedOffset) -> Option<Timestamp> {
        match self.as_classic() {
            Some(group) => group.retention_start(offset),
            // Kafka counts from the commit, so a group that restarts can lose the offsets of its idle partitions.
            None => self.empty_since().max(Some(offset.commit_timestamp)),
        }
    }
}
