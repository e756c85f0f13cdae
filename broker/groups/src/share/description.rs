// SPDX-License-Identifier: Apache-2.0
//! A share group as ShareGroupDescribe and DescribeShareGroupOffsets need it.

use odradek_model::{TopicId, TopicIdPartition};

use super::table::Step;
use super::{Share, Snapshot};
use crate::consumer::{ConsumerMemberDescription, describe_members};
use crate::modern::ModernGroup;
use crate::partitions::Partitions;
use crate::status::ModernState;

/// The committed state of a group. It takes constant time to get one, so read it after releasing the coordinator.
#[derive(Clone, Debug)]
pub struct ShareGroupDescription {
    /// Empty or stable.
    pub state: ModernState,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// Why partitions are not assigned, for administrators.
    pub blocked_by: Option<String>,
    snapshot: Snapshot,
}

impl ShareGroupDescription {
    /// In the order of their ids. None is static or classic, or has a regex.
    pub fn members(&self) -> impl Iterator<Item = ConsumerMemberDescription<'_>> {
        describe_members(&self.snapshot)
    }

    /// The topics that have state or are about to, in ascending order. Some may be deleted.
    pub fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.snapshot.table().topics.keys().copied()
    }

    /// The partitions of [`Self::topics`] that have state or are about to.
    pub fn partitions(&self) -> Partitions {
        self.snapshot.table().entries().map(|(partition, _)| partition).collect()
    }

    /// Whether the partition has state, and no reset or deletion is pending.
    pub fn is_initialized(&self, partition: TopicIdPartition) -> bool {
        self.snapshot.table().step(partition) == Some(Step::Initialized)
    }
}

impl ModernGroup<Share> {
    /// Clients know no other states of share groups (`ShareGroupState`).
    pub(crate) fn state(&self) -> ModernState {
        if self.committed.size() == 0 { ModernState::Empty } else { ModernState::Stable }
    }

    pub(crate) fn describe(&self) -> ShareGroupDescription {
        let limit = self.blocked_by.as_deref().or(self.memory.exceeded_limit.as_deref());
        let failure = self.memory.failure.filter(|_| self.committed.table().has_pending);
        ShareGroupDescription {
            state: self.state(),
            group_epoch: self.committed.group_epoch().epoch,
            assignment_epoch: self.committed.target_epoch().epoch,
            blocked_by: limit
                .map(str::to_owned)
                .or_else(|| Some(format!("Partitions wait for their state: {}.", failure?.0))),
            snapshot: self.committed.clone(),
        }
    }
}
