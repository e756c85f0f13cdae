// SPDX-License-Identifier: Apache-2.0
//! The assignors of consumer and share groups, as pure functions (`ConsumerGroupPartitionAssignor`).

mod range;
pub(crate) mod simple;
#[cfg(test)]
mod tests;
mod uniform;

use odradek_model::TopicId;

use crate::partitions::Partitions;

/// A value of `group.consumer.assignors`, and of the client's `group.remote.assignor`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    /// Balances the numbers of partitions, and moves as few as possible.
    Uniform,
    /// Gives a member the same partitions of all topics that have the same size and subscribers.
    Range,
}

/// The input of an assignor.
#[derive(Debug, Default)]
pub(crate) struct GroupSpec<'a> {
    /// Distinct topics with their numbers of partitions, in any order.
    pub(crate) topics: Vec<(TopicId, i32)>,
    /// Each has ascending indexes into `topics`, or none. Two of them may be equal.
    pub(crate) subscriptions: Vec<Vec<usize>>,
    /// Ordered by member id.
    pub(crate) members: Vec<MemberSpec<'a>>,
}

#[derive(Debug)]
pub(crate) struct MemberSpec<'a> {
    pub(crate) instance_id: Option<&'a str>,
    /// An index into [`GroupSpec::subscriptions`].
    pub(crate) subscription: usize,
    /// Its last target. It may have partitions that no longer exist or are not subscribed, or that another member also has.
    pub(crate) target: Partitions,
}

impl Assignor {
    /// The name that clients use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The new target of each member. Each partition of a subscribed topic goes to exactly one of its subscribers.
    pub(crate) fn assign(self, group: &GroupSpec<'_>) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform::assign(group),
            Self::Range => range::assign(group),
        }
    }
}
