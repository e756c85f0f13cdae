// SPDX-License-Identifier: Apache-2.0
//! Provides the data for the group metrics: the state and size of each group, and the committed offsets, which the
//! caller can read a few topics at a time.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use odradek_model::{Account, Offset};

use super::GroupCoordinator;
use crate::status::GroupState;

/// A group without its members and offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSize {
    /// The group's id.
    pub group_id: Arc<str>,
    /// The account that the group is charged to.
    pub account: Account,
    pub state: GroupState,
    /// Number of its members.
    pub members: usize,
    /// Number of topics with offsets.
    pub topics: usize,
    /// Number of partitions with an offset, committed or not.
    pub offsets: usize,
}

/// The committed offsets of a group in one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedTopic {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Partition indexes in ascending order, with their offsets.
    pub offsets: Vec<(i32, Offset)>,
}

impl GroupCoordinator {
    /// Number of rebalances that this coordinator has started.
    pub fn rebalances(&self) -> u64 {
        self.rebalances
    }

    /// All groups, ordered by id.
    pub fn group_sizes(&self) -> impl Iterator<Item = GroupSize> {
        self.groups.iter().map(|(id, group)| {
            let topics = || self.offsets.get(id).into_iter().flat_map(|topics| topics.values());
            GroupSize {
                group_id: Arc::clone(id),
                account: self.accounts.of_group(id).clone(),
                state: group.state(),
                members: group.size(),
                topics: topics().count(),
                offsets: topics().map(BTreeMap::len).sum(),
            }
        })
    }

    /// The committed offsets of a group in the topics whose names are above `after`, ordered by name.
    pub fn committed_topics(&self, group_id: &str, after: Option<&str>) -> impl Iterator<Item = CommittedTopic> {
        let names = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let topics = self.offsets.get(group_id).into_iter().flat_map(move |topics| topics.range::<str, _>(names));
        topics.map(|(topic, partitions)| CommittedTopic {
            topic: Arc::clone(topic),
            offsets: partitions.iter().filter_map(|(index, value)| Some((*index, value.committed()?.offset))).collect(),
        })
    }
}
