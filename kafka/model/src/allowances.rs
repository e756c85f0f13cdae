// SPDX-License-Identifier: Apache-2.0
//! A limit of which each account has an allowance, so that one account cannot keep the others out.
//!
//! An account may use half of what the other accounts leave. With a limit of 1,000 sessions, the first account can open
//! 500, the second 250, and the third 125. The rule needs no list of accounts, and never takes anything back.
//!
//! [`Allowances`] only counts. Its owner decides what a unit is, and adds a lock if threads share it.

use std::collections::BTreeMap;

use thiserror::Error;

/// The key by which [`Allowances`] counts, usually an `Account`.
pub trait AllowanceHolder: Ord + Clone {
    /// Whether the holder stands for many clients, and may therefore use everything that other holders leave.
    fn may_use_whole_limit(&self) -> bool {
        false
    }
}

/// A holder has asked for more than its allowance. All numbers are in the units of the limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("this account uses {used} and may use {allowance}; the limit for all accounts together is {limit}")]
pub struct AllowanceExceeded {
    /// The holder's units, without the rejected ones.
    pub used: usize,
    pub allowance: usize,
    pub limit: usize,
}

/// How many units of a limit each holder uses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Allowances<K> {
    limit: usize,
    used: usize,
    /// Lists only holders that use something, so it has at most one entry for each used unit.
    by_holder: BTreeMap<K, usize>,
}

impl<K: AllowanceHolder> Allowances<K> {
    /// A limit of which nothing is used.
    pub fn new(limit: usize) -> Self {
        Self { limit, used: 0, by_holder: BTreeMap::new() }
    }

    /// The limit for all holders together.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// The units of all holders. After [`Self::add`] they can exceed the limit.
    pub fn used(&self) -> usize {
        self.used
    }

    /// The units of one holder.
    pub fn used_by(&self, holder: &K) -> usize {
        self.by_holder.get(holder).copied().unwrap_or(0)
    }

    /// The holders that use something, in order, with their units.
    pub fn holders(&self) -> impl Iterator<Item = (&K, usize)> {
        self.by_holder.iter().map(|(holder, units)| (holder, *units))
    }

    /// The most that a holder may use at present, including the units that it already uses.
    pub fn allowance_of(&self, holder: &K) -> usize {
        self.allowance_beside(holder, self.used - self.used_by(holder))
    }

    /// Like [`Self::allowance_of`], for stored state that moves between brokers. After a failover, one holder can have
    /// half of the limit from each of two brokers, which would leave nothing. So the units that other holders have
    /// beyond half of the limit do not count here. In return, all holders together may exceed the limit by half.
    ///
    /// Takes time in proportion to the number of holders.
    pub fn allowance_ignoring_excess(&self, holder: &K) -> usize {
        let half = self.limit.div_ceil(2);
        let others = self.holders().filter(|(other, _)| *other != holder && !other.may_use_whole_limit());
        let excess: usize = others.map(|(_, units)| units.saturating_sub(half)).sum();
        self.allowance_beside(holder, self.used - self.used_by(holder) - excess.min(half))
    }

    fn allowance_beside(&self, holder: &K, used_by_others: usize) -> usize {
        let left_by_others = self.limit.saturating_sub(used_by_others);
        if holder.may_use_whole_limit() { left_by_others } else { left_by_others.div_ceil(2) }
    }

    /// The units that a holder may still take.
    pub fn available_to(&self, holder: &K) -> usize {
        self.allowance_of(holder).saturating_sub(self.used_by(holder))
    }

    /// Checks whether a holder may take `units`. Zero units are always allowed.
    ///
    /// # Errors
    /// Fails if the holder would exceed its allowance.
    pub fn check(&self, holder: &K, units: usize) -> Result<(), AllowanceExceeded> {
        let (used, allowance) = (self.used_by(holder), self.allowance_of(holder));
        if units <= allowance.saturating_sub(used) {
            Ok(())
        } else {
            Err(AllowanceExceeded { used, allowance, limit: self.limit })
        }
    }

    /// Takes `units` for a holder.
    ///
    /// # Errors
    /// Fails, and takes nothing, if the holder would exceed its allowance.
    pub fn try_take(&mut self, holder: &K, units: usize) -> Result<(), AllowanceExceeded> {
        self.check(holder, units)?;
        self.add(holder, units);
        Ok(())
    }

    /// Counts units that cannot be rejected, such as stored state that is being loaded.
    pub fn add(&mut self, holder: &K, units: usize) {
        self.used += units;
        if let Some(own) = self.by_holder.get_mut(holder) {
            *own += units;
        } else if units > 0 {
            self.by_holder.insert(holder.clone(), units);
        }
    }

    /// Returns `units` of a holder, but no more than the holder uses.
    pub fn release(&mut self, holder: &K, units: usize) {
        let Some(own) = self.by_holder.get_mut(holder) else { return };
        let units = units.min(*own);
        *own -= units;
        self.used -= units;
        if *own == 0 {
            self.by_holder.remove(holder);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl AllowanceHolder for char {
        fn may_use_whole_limit(&self) -> bool {
            *self == '*'
        }
    }

    #[test]
    fn each_holder_leaves_half_of_the_rest_to_the_others() {
        let mut allowances = Allowances::new(1_000);
        assert_eq!(allowances.try_take(&'a', 501), Err(AllowanceExceeded { used: 0, allowance: 500, limit: 1_000 }));
        let take_all = |holder| std::iter::from_fn(|| allowances.try_take(&holder, 1).ok()).count();
        assert_eq!(['a', 'b', 'c', '*', 'd'].map(take_all), [500, 250, 125, 125, 0]);
        allowances.release(&'a', 600);
        assert_eq!((allowances.used(), allowances.available_to(&'b'), allowances.holders().count()), (500, 125, 3));
    }

    #[test]
    fn loaded_state_may_exceed_the_limit() {
        let mut allowances = Allowances::new(10);
        allowances.add(&'a', 30);
        assert_eq!((allowances.available_to(&'a'), allowances.available_to(&'*')), (0, 0));
        assert_eq!(allowances.try_take(&'b', 0), Ok(()));
        assert_eq!(allowances.holders().collect::<Vec<_>>(), [(&'a', 30)]);
    }
}
