// SPDX-License-Identifier: Apache-2.0
//! The names of substitutes, and the rules about which log may supply one.
//!
//! A *substitute* contains records of a committed object that is missing or damaged. Any replica uploads one from its own log,
//! without a commit. It has the format of an object, but belongs to no chain, and readers use it only where the chain fails.

use odradek_log::LeaderEpochs;
use odradek_model::{BucketState, LeaderEpoch, ObjectName, Offset};

use crate::uploader::Uploader;

/// The leader epoch in the name of each substitute. The controller never raises a partition's epoch that far.
pub const SUBSTITUTE_EPOCH: LeaderEpoch = LeaderEpoch::MAX;

/// Whether this is the name of a substitute.
pub fn is_substitute(name: &ObjectName) -> bool {
    name.leader_epoch == SUBSTITUTE_EPOCH
}

/// The id of a new substitute for records at or before the object `lost`. It names that object's [`Uploader`], which ties it to
/// the chain even after a merge has replaced the object. Its random half keeps two replicas from using the same key.
pub fn substitute_id(lost: &ObjectName, random: u64) -> u64 {
    Uploader::of(lost.id).id_with(random)
}

/// The offset up to which a log that ends at `end` has the records of a chain that reaches at least as far. Two logs with the same
/// leader epoch at an offset are equal up to that offset (KIP-101).
pub fn matching_end(own: &LeaderEpochs, chain: &LeaderEpochs, mut end: Offset) -> Offset {
    for entry in own.entries().iter().rev() {
        let common = chain.end_offset(entry.epoch, end).map_or(0, |(_, chain_end)| chain_end.min(end));
        if common > entry.start_offset && chain.epoch_at(common - 1) == Some(entry.epoch) {
            return common;
        }
        end = end.min(entry.start_offset);
    }
    0
}

/// How the sizes of a log's batches compare with the chain. A comparison is `None` if the log or the lists cover too little.
#[derive(Clone, Copy, Debug)]
pub struct SizeComparison {
    /// Whether the log has as many bytes as the unreadable object, within that object's offsets.
    pub is_object_equal: Option<bool>,
    /// The same for all later objects together.
    pub is_rest_equal: Option<bool>,
}

impl SizeComparison {
    /// Whether a substitute from `offset` on cannot bring back a deleted key, although the replicas of a formerly compacted topic
    /// may have compacted to different points. It must neither lack a tombstone, nor add a value whose tombstone the chain lacks.
    pub fn allows_substitute(self, state: &BucketState, offset: Offset, removal_offset: Offset) -> bool {
        // A partition in generation 1 was never compacted, so another size means other records.
        if state.generation == 1 {
            return self.is_object_equal != Some(false);
        }
        self.is_object_equal == Some(true) || (removal_offset <= offset && self.is_rest_equal != Some(false))
    }
}

#[cfg(test)]
mod tests {
    use odradek_log::EpochEntry;

    use super::*;

    fn epochs(entries: &[(LeaderEpoch, Offset)]) -> LeaderEpochs {
        LeaderEpochs::new(entries.iter().map(|&(epoch, start_offset)| EpochEntry { epoch, start_offset }).collect())
    }

    #[test]
    fn a_log_matches_the_chain_up_to_the_end_of_their_last_common_epoch() {
        let chain = epochs(&[(1, 0), (3, 20), (6, 40)]);
        for (own, end, expected) in [
            (&[(1, 0), (3, 20), (6, 40), (7, 60)][..], 50, 50),
            (&[(1, 0), (3, 20)], 30, 30),
            (&[(1, 0), (3, 20)], 50, 40),
            (&[(1, 0), (2, 15), (4, 30)], 50, 15),
            (&[(0, 0)], 50, 0),
            (&[], 50, 0),
        ] {
            assert_eq!(matching_end(&epochs(own), &chain, end), expected, "{own:?}");
        }
    }
}
