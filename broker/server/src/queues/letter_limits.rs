// SPDX-License-Identifier: Apache-2.0
//! Divides the work and the memory for dead letters among accounts, and within an account among its groups
//! (docs/protocol/share-partitions.md, "Work on behalf of a client").
//!
//! Turns alone would make a small letter wait for one letter of 60 MB from each other group. So small and large letters
//! have separate turns, and only the large ones are limited to a rate.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::TopicImage;
use odradek_model::{Account, MonotonicTime, TopicId, TopicIdPartition};
use odradek_net::shared_limit::SharedLimit;
use odradek_net::turns::Turns;
use parking_lot::Mutex;

use super::letter_target::LetterTarget;

/// A letter is large if its job or the job's batch exceeds this size without compression: twice the default
/// `max.message.bytes`.
pub(super) const MAX_SMALL_BYTES: usize = 2 << 20;
/// Large letters are built at 32 MB/s. That is half the rate for delayed ranges, since letters are also compressed.
const LARGE_BYTES_PER_MS: usize = 32_000;
/// Letters that their partition does not take are built again at 1 MB/s, so a small letter hardly waits.
const RETRY_BYTES_PER_MS: usize = 1_000;
/// The longest time for which a letter waits after a repair that the topic's metadata does not show.
const MAX_RETRY_PAUSE_MS: usize = 30_000;

#[derive(Debug)]
pub(super) struct LetterLimits {
    pub(super) small: Arc<Turns<Account>>,
    pub(super) large: Arc<Turns<Account>>,
    /// For the validation on the broker that appends the letters, by dead letter topic. It needs little memory.
    pub(super) validations: Arc<Turns<TopicId>>,
    /// The bytes of the letters that wait for their partitions.
    pub(super) memory: Arc<SharedLimit>,
    next_large: Mutex<MonotonicTime>,
    /// At most one entry for each partition of a dead letter topic.
    failures: Mutex<BTreeMap<TopicIdPartition, FailedAppend>>,
}

#[derive(Debug)]
struct FailedAppend {
    topic: Arc<TopicImage>,
    retry_at: MonotonicTime,
}

impl LetterLimits {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self {
            small: Turns::new(1),
            large: Turns::new(1),
            validations: Turns::new(1),
            memory: SharedLimit::new(memory_bytes),
            next_large: Mutex::new(MonotonicTime(i64::MIN)),
            failures: Mutex::default(),
        }
    }

    /// How long the holder of the turn for large letters must wait before it starts.
    pub(super) fn large_pause_ms(&self, now: MonotonicTime) -> u64 {
        self.next_large.lock().millis_since(now) as u64
    }

    /// Counts the work of a turn for large letters.
    pub(super) fn record_large(&self, work_bytes: usize, now: MonotonicTime) {
        *self.next_large.lock() = MonotonicTime(now.0 + (work_bytes / LARGE_BYTES_PER_MS) as i64);
    }

    /// Pauses the letters of all groups for a partition, in proportion to the work that was wasted.
    pub(super) fn record_failure(&self, target: &LetterTarget, work_bytes: usize, now: MonotonicTime) {
        let retry_at = MonotonicTime(now.0 + (work_bytes / RETRY_BYTES_PER_MS).min(MAX_RETRY_PAUSE_MS) as i64);
        self.failures.lock().insert(target.partition, FailedAppend { topic: Arc::clone(&target.topic), retry_at });
    }

    /// Whether such a pause is running. Any change of the topic ends it, for example a new leader or a new setting.
    pub(super) fn is_paused(&self, target: &LetterTarget, now: MonotonicTime) -> bool {
        let failures = self.failures.lock();
        failures
            .get(&target.partition)
            .is_some_and(|last| now < last.retry_at && Arc::ptr_eq(&last.topic, &target.topic))
    }

    pub(super) fn drop_expired(&self, now: MonotonicTime) {
        self.failures.lock().retain(|_, last| now < last.retry_at);
    }
}
