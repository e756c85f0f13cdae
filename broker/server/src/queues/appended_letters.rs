// SPDX-License-Identifier: Apache-2.0
//! Remembers the batches of dead letters that this broker has appended, so that a sender's retry is not appended again.
//!
//! A request between brokers waits only half a second for a partition, so one slow fsync is enough to cause such a retry.
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use odradek_model::{MonotonicTime, TopicIdPartition};
use parking_lot::Mutex;

/// Maximum number of fingerprints for each partition, so that a busy queue cannot evict another queue's fingerprints. A retry
/// comes within 2 s, so this covers 2,000 batches a second, in 64 KiB. Beyond that, a letter may be written twice.
const MAX_BATCHES: usize = 4096;
/// A sender starts retries for 5 s, and waits up to 5 s for the last one.
const LIFETIME_MS: i64 = 10_000;

/// The fingerprints of one partition with the times of their commits, newest first.
type Fingerprints = VecDeque<(u64, MonotonicTime)>;

#[derive(Debug, Default)]
pub(super) struct AppendedLetters {
    /// Its key is secret, so that no client can suppress the letters of another one.
    hasher: RandomState,
    partitions: Mutex<BTreeMap<TopicIdPartition, Fingerprints>>,
}

impl AppendedLetters {
    /// Reads the whole batch.
    pub(super) fn fingerprint(&self, batch: &[u8]) -> u64 {
        self.hasher.hash_one(batch)
    }

    pub(super) fn contains(&self, partition: TopicIdPartition, fingerprint: u64) -> bool {
        self.partitions.lock().get(&partition).is_some_and(|known| known.iter().any(|(one, _)| *one == fingerprint))
    }

    /// Notes that a batch is committed.
    pub(super) fn insert(&self, partition: TopicIdPartition, fingerprint: u64, now: MonotonicTime) {
        let mut partitions = self.partitions.lock();
        let fingerprints = partitions.entry(partition).or_default();
        fingerprints.truncate(MAX_BATCHES - 1);
        fingerprints.push_front((fingerprint, now));
    }

    pub(super) fn drop_expired(&self, now: MonotonicTime) {
        self.partitions.lock().retain(|_, fingerprints| {
            fingerprints.retain(|(_, committed)| now.millis_since(*committed) < LIFETIME_MS);
            fingerprints.shrink_to_fit();
            !fingerprints.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_busy_partition_displaces_only_its_own_fingerprints() {
        let [quiet, busy] = [1, 2].map(|id| TopicIdPartition { topic: TopicId(Uuid::from_u128(id)), partition: 0 });
        let letters = AppendedLetters::default();
        letters.insert(quiet, 0, MonotonicTime(0));
        for fingerprint in 0..=MAX_BATCHES as u64 {
            letters.insert(busy, fingerprint, MonotonicTime(0));
        }
        letters.drop_expired(MonotonicTime(LIFETIME_MS - 1));
        assert!(letters.contains(quiet, 0) && !letters.contains(busy, 0));
        letters.drop_expired(MonotonicTime(LIFETIME_MS));
        assert!(letters.partitions.lock().is_empty());
    }
}
