// SPDX-License-Identifier: Apache-2.0
//! The records that all types of modern groups have in common. Each type of group stores them with its own record type
//! numbers and in its own formats.

use std::fmt::Debug;
use std::sync::Arc;

use odradek_coordinator::JournalRecord;
use odradek_model::Timestamp;

use crate::RecordError;
use crate::partitions::SortedSet;

/// The records of one type of groups.
pub(crate) trait Format: Clone + Default + Eq + Debug {
    type Member: Member;
    /// What the group assigns: a partition, or a task in a role.
    type Item: Clone + Ord + Debug;
    /// The key, without the group, of the record that only this type has.
    type OwnKey: Clone + Eq + Debug;
    type OwnValue: Clone + Eq + Debug;

    fn encode(record: &Record<Self>, group: &str) -> JournalRecord;

    /// Returns the group and its record; `None` for other types of records.
    fn decode<'a>(key: &'a [u8], value: Option<&[u8]>) -> Result<Option<(&'a str, Record<Self>)>, RecordError>;
}

/// The stored metadata of a member.
pub(crate) trait Member: Clone + Eq + Debug {
    fn instance_id(&self) -> Option<&Arc<str>>;

    fn rebalance_timeout_ms(&self) -> i32;

    /// The memory of its strings and lists.
    fn bytes(&self) -> usize;

    /// Only members with the classic protocol choose their session timeout.
    fn classic_session_timeout_ms(&self) -> Option<i32> {
        None
    }

    fn is_classic(&self) -> bool {
        self.classic_session_timeout_ms().is_some()
    }
}

/// A record without the name of its group. The strings are member ids. `None` is a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Record<F: Format> {
    GroupEpoch(Option<GroupEpoch>),
    Member(Arc<str>, Option<Arc<F::Member>>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<SortedSet<F::Item>>),
    Current(Arc<str>, Option<Arc<CurrentAssignment<F::Item>>>),
    Own(F::OwnKey, Option<F::OwnValue>),
}

impl<F: Format> Record<F> {
    pub(crate) fn into_tombstone(self) -> Self {
        match self {
            Self::GroupEpoch(_) => Self::GroupEpoch(None),
            Self::Member(id, _) => Self::Member(id, None),
            Self::TargetEpoch(_) => Self::TargetEpoch(None),
            Self::Target(id, _) => Self::Target(id, None),
            Self::Current(id, _) => Self::Current(id, None),
            Self::Own(key, _) => Self::Own(key, None),
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct GroupEpoch {
    pub(crate) epoch: i32,
    /// Of the topics and configs from which the target assignment was computed.
    pub(crate) metadata_hash: i64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct TargetEpoch {
    pub(crate) epoch: i32,
    /// When the target was computed, or the last member left.
    pub(crate) timestamp: Timestamp,
}

/// The numbers are those in the records of consumer groups.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemberState {
    /// Has the target of its epoch.
    Stable = 0,
    /// Has to revoke items before it gets the next epoch.
    Unrevoked = 1,
    /// Waits for items that other members still own.
    Unreleased = 2,
    /// Written by a newer program.
    Unknown = 127,
}

/// Both lists are in ascending order, and have the member epoch in which each item was assigned (KIP-1251).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CurrentAssignment<T> {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: Vec<(T, i32)>,
    pub(crate) revoking: Vec<(T, i32)>,
}

/// That of a new member.
impl<T> Default for CurrentAssignment<T> {
    fn default() -> Self {
        Self { epoch: 0, previous_epoch: -1, state: MemberState::Stable, assigned: Vec::new(), revoking: Vec::new() }
    }
}

impl<T: Clone + Ord> CurrentAssignment<T> {
    /// The items that the member may go on using.
    pub(crate) fn assignment(&self) -> SortedSet<T> {
        self.assigned.iter().map(|(item, _)| item.clone()).collect()
    }

    pub(crate) fn is_assigned(&self, item: &T) -> bool {
        self.assigned.binary_search_by_key(&item, |(key, _)| key).is_ok()
    }

    /// The items that the member may still use, those to revoke included.
    pub(crate) fn owned(&self) -> impl Iterator<Item = T> {
        self.assigned.iter().chain(&self.revoking).map(|(item, _)| item.clone())
    }

    /// `None` unless the member owns the item.
    pub(crate) fn assignment_epoch(&self, item: &T) -> Option<i32> {
        [&self.assigned, &self.revoking]
            .into_iter()
            .find_map(|list| Some(list[list.binary_search_by_key(&item, |(key, _)| key).ok()?].1))
    }
}
