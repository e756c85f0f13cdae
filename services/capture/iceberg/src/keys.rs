// SPDX-License-Identifier: Apache-2.0
//! How keys are identified, and which of two records with the same key is the latest.
use std::hash::{BuildHasher as _, RandomState};

/// Stands for the bytes of a key. Among a billion keys, two have the same hash with a probability below 10^-20.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyHash([u64; 2]);

/// Hashes keys with SipHash and a random secret, so that a producer cannot choose two keys with the same hash. Clones share
/// the secret. Hashes are never stored, and no result may depend on their order.
#[derive(Clone, Debug, Default)]
pub struct KeyHasher(RandomState);

impl KeyHasher {
    /// The hash of a key.
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash([0_u8, 1].map(|half| self.0.hash_one((half, key))))
    }
}

/// Identifies one of the records of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, as `_kafka.timestamp` stores it.
    pub timestamp_ms: i64,
}

impl Version {
    /// Whether this record replaces one that was read before it. Offsets are not compared, since they repeat after a divergence.
    /// Kafka has no order between partitions, so the timestamps decide there, and then the partitions.
    pub fn replaces(self, earlier: Self) -> bool {
        self.partition == earlier.partition
            || (self.timestamp_ms, self.partition) > (earlier.timestamp_ms, earlier.partition)
    }
}

/// Where a row is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    /// The number that the owner of this value has given to the data file.
    pub(crate) file: u32,
    /// The position in that file, from 0.
    pub(crate) row: u32,
}
