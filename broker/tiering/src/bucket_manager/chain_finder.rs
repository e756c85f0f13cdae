// SPDX-License-Identifier: Apache-2.0
//! Finds the chains in the listing of one partition, for a cluster whose metadata is older than its bucket.
//!
//! The best chain is the one that ends highest. A higher leader epoch or generation proves nothing: the restored cluster
//! may have uploaded a short object in a new epoch before the conflict began, and a new generation may never have been
//! finished. Adopting either would give up the records of the longer chain.
//!
//! The newest objects may be lost, so that only their substitutes show where a chain ends. Each of the last substitutes therefore
//! counts as a chain of its own.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use odradek_model::{LeaderEpoch, ObjectName, Offset};
use thiserror::Error;

use crate::substitute::is_substitute;

/// Maximum number of chains, plus objects that overlap at one offset: about 1.5 MB. A change of the leader adds a few.
const MAX_CHAINS: usize = 10_000;
/// Only the substitutes with the highest end matter, unless they are rejected. Each replica uploads one or two with the same end.
const MAX_SUBSTITUTES: usize = 16;

/// The listing of a partition is too fragmented to come from brokers alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "more than {MAX_CHAINS} objects overlap or lack their predecessors; restore the missing ones or remove the others"
)]
pub struct TooManyChains;

/// Listed objects that continue each other without a hole, or a single substitute.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedChain {
    /// The base offset of the first object.
    pub base: Offset,
    /// The last object.
    pub head: ObjectName,
    /// The listed size of the last object.
    pub head_size: u64,
}

impl ListedChain {
    fn rank(&self) -> (Offset, u32, bool, LeaderEpoch) {
        (self.head.end, self.head.generation, !is_substitute(&self.head), self.head.leader_epoch)
    }
}

/// Follows the links between the keys of one partition.
#[derive(Debug, Default)]
pub struct ChainFinder {
    /// The objects that a later key may continue, by generation, end and id, each with the base of its chain.
    open: BTreeMap<(u32, Offset, u64), Offset>,
    /// The best chain for each generation and base.
    chains: BTreeMap<(u32, Offset), ListedChain>,
    /// The last substitutes in the order of the keys, which is by generation and end.
    substitutes: VecDeque<ListedChain>,
}

impl ChainFinder {
    /// Takes the next object or substitute, in the order of the keys.
    ///
    /// # Errors
    /// Fails if the chains would take too much memory.
    pub fn visit(&mut self, name: ObjectName, size: u64) -> Result<(), TooManyChains> {
        if is_substitute(&name) {
            if self.substitutes.len() == MAX_SUBSTITUTES {
                self.substitutes.pop_front();
            }
            self.substitutes.push_back(ListedChain { base: name.base, head: name, head_size: size });
            return Ok(());
        }
        let generation = name.generation;
        while let Some(passed) = self.open.first_entry().filter(|first| *first.key() < (generation, name.base, 0)) {
            passed.remove();
        }
        let base = self.open.get(&(generation, name.base, name.previous)).copied().unwrap_or(name.base);
        self.open.insert((generation, name.end, name.id), base);
        let chain = ListedChain { base, head: name, head_size: size };
        let best = self.chains.entry((generation, base)).or_insert(chain);
        if chain.rank() > best.rank() {
            *best = chain;
        }
        if self.open.len() + self.chains.len() > MAX_CHAINS { Err(TooManyChains) } else { Ok(()) }
    }

    /// The chains that end above `tiered_end`, the best one first. The caller takes the first one that reaches down to the
    /// log start, which the footer of its head may raise.
    pub fn ending_above(self, tiered_end: Offset) -> Vec<ListedChain> {
        let all = self.chains.into_values().chain(self.substitutes);
        let mut chains: Vec<_> = all.filter(|chain| chain.head.end > tiered_end).collect();
        chains.sort_by_key(|chain| Reverse(chain.rank()));
        chains
    }
}
