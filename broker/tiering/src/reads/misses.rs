// SPDX-License-Identifier: Apache-2.0
//! Remembers the reads that have started a load, and have not got their blocks yet.
//!
//! If such a read has to start its load again, its client is too slow to find the blocks in the cache. Entries never
//! expire, so that this is noticed however long the client pauses.

use std::collections::BTreeMap;

use odradek_model::Account;

/// One entry for each reader that the cache may have, in about 2 MB.
const MAX_MISSES: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct Miss {
    /// The key in [`Misses::by_account`].
    number: u64,
    count: u32,
}

/// The unanswered reads of all accounts. `R` identifies a read, including its account.
#[derive(Debug)]
pub(super) struct Misses<R> {
    by_read: BTreeMap<R, Miss>,
    /// The reads of each account that has any, oldest first.
    by_account: BTreeMap<Account, BTreeMap<u64, R>>,
    last_number: u64,
}

impl<R: Clone + Ord> Misses<R> {
    pub(super) fn new() -> Self {
        Self { by_read: BTreeMap::new(), by_account: BTreeMap::new(), last_number: 0 }
    }

    /// Counts a miss, and returns the number of earlier ones. At the limit, the account with the most entries loses its oldest.
    pub(super) fn add(&mut self, account: &Account, read: &R) -> u32 {
        let earlier = self.remove(account, read);
        if self.by_read.len() >= MAX_MISSES
            && let Some((largest, reads)) = self.by_account.iter().max_by_key(|(_, reads)| reads.len())
            && let Some(oldest) = reads.values().next()
        {
            let (largest, oldest) = (largest.clone(), oldest.clone());
            self.remove(&largest, &oldest);
        }
        self.last_number += 1;
        self.by_read.insert(read.clone(), Miss { number: self.last_number, count: earlier.saturating_add(1) });
        self.by_account.entry(account.clone()).or_default().insert(self.last_number, read.clone());
        earlier
    }

    /// Forgets a read, and returns the number of its misses.
    pub(super) fn remove(&mut self, account: &Account, read: &R) -> u32 {
        let Some(Miss { number, count }) = self.by_read.remove(read) else { return 0 };
        let reads = self.by_account.get_mut(account).expect("a miss is listed for its account");
        reads.remove(&number);
        if reads.is_empty() {
            self.by_account.remove(account);
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_misses_is_bounded_and_displaces_only_its_own_account() {
        let (mut misses, victim) = (Misses::new(), Account::user("victim"));
        misses.add(&victim, &0);
        for read in 1..3 * MAX_MISSES {
            assert_eq!(misses.add(&Account::COMMON, &read), 0);
        }
        assert_eq!(misses.by_read.len(), MAX_MISSES);
        assert_eq!((misses.add(&victim, &0), misses.add(&Account::COMMON, &1)), (1, 0));
    }
}
