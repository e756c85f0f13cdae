// SPDX-License-Identifier: Apache-2.0
//! Finds the chains in the listing of one partition, for a cluster whose metadata is older than its bucket.
//!
//! The best chain is the one that ends highest. A higher leader epoch or generation proves nothing: the restored cluster
//! may have uploaded a short object in a new epoch before the conflict began, and a new generation may never have been
//! finished. Adopting either would give up the records of the longer chain.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use odradek_model::{LeaderEpoch, ObjectName, Offset};
use thiserror::Error;

/// Maximum number of chains, plus objects that overlap at one offset: about 1.5 MB. A change of the leader adds a few.
const MAX_CHAINS: usize = 10_000;

/// The listing of a partition is too fragmented to come from brokers alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "more than {MAX_CHAINS} objects overlap or lack their predecessors; restore the missing ones or remove the others"
)]
pub struct TooManyChains;

/// Listed objects that continue each other without a hole.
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
    fn rank(&self) -> (Offset, u32, LeaderEpoch) {
        (self.head.end, self.head.generation, self.head.leader_epoch)
    }
}

/// Follows the links between the keys of one partition.
#[derive(Debug, Default)]
pub struct ChainFinder {
    /// The objects that a later key may continue, by generation, end and id, each with the base of its chain.
    open: BTreeMap<(u32, Offset, u64), Offset>,
    /// The best chain for each generation and base.
    chains: BTreeMap<(u32, Offset), ListedChain>,
}

impl ChainFinder {
    /// Takes the next object, in the order of the keys.
    ///
    /// # Errors
    /// Fails if the chains would take too much memory.
    pub fn visit(&mut self, name: ObjectName, size: u64) -> Result<(), TooManyChains> {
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
        let mut chains: Vec<_> = self.chains.into_values().filter(|chain| chain.head.end > tiered_end).collect();
        chains.sort_by_key(|chain| Reverse(chain.rank()));
        chains
    }
}
