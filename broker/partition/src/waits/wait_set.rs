// SPDX-License-Identifier: Apache-2.0
//! The tokens of a partition's waiting requests, sorted by the condition that each is waiting for.
//!
//! Every append adds and removes some tokens, so the usual small number of them is stored inside the partition, without
//! an allocation. This module must not depend on what a condition means.

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

/// Entries without an allocation: a producer, two followers and a consumer.
const INLINE: usize = 4;
/// Most entries that are searched one by one: six cache lines, about as many as a search in both trees reads.
const MAX_LISTED: usize = 16;

/// Identifies a waiting request; unique within a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WaitToken(pub u64);

/// Tokens with one condition each.
#[derive(Clone, Debug)]
pub(super) enum WaitSet<C> {
    /// Sorted; at most [`MAX_LISTED`].
    List(SmallVec<(C, WaitToken), INLINE>),
    /// From the time when the list was full until the set is empty.
    Trees { ordered: BTreeSet<(C, WaitToken)>, conditions: BTreeMap<WaitToken, C> },
}

impl<C> Default for WaitSet<C> {
    fn default() -> Self {
        Self::List(SmallVec::new())
    }
}

impl<C: Copy + Ord> WaitSet<C> {
    /// # Panics
    /// If the token is in the set.
    pub(super) fn insert(&mut self, token: WaitToken, condition: C) {
        if let Self::List(list) = self
            && list.len() == MAX_LISTED
        {
            let conditions = list.iter().map(|(condition, token)| (*token, *condition)).collect();
            *self = Self::Trees { ordered: list.iter().copied().collect(), conditions };
        }
        let entry = (condition, token);
        let is_new = match self {
            Self::List(list) => {
                let is_new = list.iter().all(|(_, listed)| *listed != token);
                list.insert(list.partition_point(|listed| *listed < entry), entry);
                is_new
            }
            Self::Trees { ordered, conditions } => {
                conditions.insert(token, condition).is_none() && ordered.insert(entry)
            }
        };
        assert!(is_new, "a token waits for one thing at a time");
    }

    /// Removes a token and returns its condition.
    pub(super) fn remove(&mut self, token: WaitToken) -> Option<C> {
        match self {
            Self::List(list) => Some(list.remove(list.iter().position(|(_, listed)| *listed == token)?).0),
            Self::Trees { ordered, conditions } => {
                let condition = conditions.remove(&token)?;
                ordered.remove(&(condition, token));
                if conditions.is_empty() {
                    *self = Self::default();
                }
                Some(condition)
            }
        }
    }

    /// The token with the lowest condition in `from..=to`.
    pub(super) fn first_in(&self, from: C, to: C) -> Option<(C, WaitToken)> {
        let (condition, token) = match self {
            Self::List(list) => list.iter().find(|(condition, _)| *condition >= from)?,
            Self::Trees { ordered, .. } => ordered.range((from, WaitToken(0))..).next()?,
        };
        (*condition <= to).then_some((*condition, *token))
    }
}
