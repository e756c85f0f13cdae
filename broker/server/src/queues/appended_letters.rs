// SPDX-License-Identifier: Apache-2.0
//! Remembers the batches of dead letters that this broker has appended, so that a sender's retry is not appended again.
//!
//! A request between brokers waits only half a second for a partition, so one slow fsync is enough to cause such a retry.
use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use odradek_model::TopicIdPartition;
use parking_lot::Mutex;

/// A retry comes within 2 s, so this covers 2,000 batches a second, in 32 KiB. Beyond that, a letter may be written twice.
const MAX_BATCHES: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct AppendedLetters {
    /// Its key is secret, so that no client can suppress the letters of another one.
    hasher: RandomState,
    fingerprints: Mutex<VecDeque<u64>>,
}

impl AppendedLetters {
    /// Reads the whole batch.
    pub(super) fn fingerprint(&self, partition: TopicIdPartition, batch: &[u8]) -> u64 {
        self.hasher.hash_one((partition, batch))
    }

    pub(super) fn contains(&self, fingerprint: u64) -> bool {
        self.fingerprints.lock().contains(&fingerprint)
    }

    /// Notes that a batch is committed.
    pub(super) fn insert(&self, fingerprint: u64) {
        let mut fingerprints = self.fingerprints.lock();
        fingerprints.truncate(MAX_BATCHES - 1);
        fingerprints.push_front(fingerprint);
    }
}
