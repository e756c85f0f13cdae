// SPDX-License-Identifier: Apache-2.0
//! Decides when a backup is [renewed](super::renewal): if its chain is too large or too long, or contains erased records.
//!
//! Suppose that a topic sets `max.compaction.lag.ms` to six hours, and that its chain was begun at noon. If compaction removes a
//! value at 14:00, the renewal begins at 18:00. If it removes the value at 20:00, the renewal begins at once. The time counts from
//! the chain's oldest object and not from the removal, so a change of the leader does not restart it.

use odradek_model::{MonotonicTime, ObjectName, Offset, TieredObjects, Timestamp};

use super::LeaderFacts;
use crate::retention::{Limits, retention_timestamp};

/// The age at which the chain of a compacted log is renewed, since no retention shortens it. With a flush every five minutes,
/// a restore then reads at most about 2,000 objects that are not full. It is also the longest wait for erased records.
const MAX_CHAIN_AGE_MS: i64 = 7 * MAX_SMALL_CHAIN_AGE_MS;
/// The same for a small log, which is cheap to upload again: about 300 objects.
const MAX_SMALL_CHAIN_AGE_MS: i64 = 86_400_000;
/// A log is small if it fits into this number of objects.
const SMALL_LOG_OBJECTS: u64 = 4;
/// However short a topic's lag is, its chain lasts an hour for each GiB. Erasures thus cost a partition at most 24 GiB a day.
const RENEWED_BYTES_PER_MS: u64 = (1 << 30) / 3_600_000;
/// The pause after a renewal, as a multiple of its duration. The duration includes the wait for other partitions, so this also
/// slows down a tenant with many partitions.
const PAUSE_FACTOR: i64 = 9;

/// What a leader remembers to time the renewals.
#[derive(Debug, Default)]
pub(super) struct RenewalSchedule {
    /// When the last renewal ended, and the pause that follows it.
    pause: Option<(MonotonicTime, i64)>,
    /// The oldest object, and when this leader first saw the log start inside it.
    trimmed: Option<(ObjectName, Timestamp)>,
}

impl RenewalSchedule {
    pub(super) fn note_renewal(&mut self, started: MonotonicTime, now: MonotonicTime) {
        self.pause = Some((now, now.millis_since(started).saturating_mul(PAUSE_FACTOR)));
    }

    /// The time until a renewal is due, which is not positive if it is due now. `None` if the chain needs no renewal.
    pub(super) fn wait_ms(
        &mut self,
        facts: &LeaderFacts<'_>,
        flush_end: Offset,
        bytes_from: &dyn Fn(Offset) -> u64,
    ) -> Option<i64> {
        let LeaderFacts { state, rules, settings, .. } = *facts;
        // A stale entry overstates the size and the age.
        let objects = state.objects.filter(|objects| objects.oldest.name.end > state.log_start.0)?;
        let trimmed_since_ms = self.trimmed_since_ms(&objects, facts);
        let is_flushed = settings.cleanup.compact && state.tiered_end() < flush_end.min(facts.last_stable_offset);
        if !is_flushed && facts.compacted_end.is_none() && trimmed_since_ms.is_none() {
            return None;
        }
        let log_bytes = bytes_from(state.log_start.0);
        let is_small = log_bytes <= SMALL_LOG_OBJECTS * rules.object_bytes;
        let max_age_ms = if is_small { MAX_SMALL_CHAIN_AGE_MS } else { MAX_CHAIN_AGE_MS };
        // The clock of an earlier leader may have been far ahead, which must not postpone an erasure without limit.
        let age_ms = |since_ms: Timestamp| facts.now_ms.saturating_sub(since_ms).saturating_abs();
        let chain_age_ms = age_ms(objects.oldest.first_created_ms());
        if is_flushed && (state.remote_bytes() > 2 * log_bytes + rules.object_bytes || chain_age_ms > max_age_ms) {
            return Some(0);
        }
        let for_compaction = may_contain_compacted_records(&objects, facts, log_bytes, bytes_from).then(|| {
            let min_age_ms = rules.flush_interval_ms.max((log_bytes / RENEWED_BYTES_PER_MS) as i64);
            let pause_ms = self.pause.map_or(0, |(since, ms)| ms.min(max_age_ms) - facts.now.millis_since(since));
            pause_ms.max(settings.max_compaction_lag_ms.max(min_age_ms).min(max_age_ms) - chain_age_ms)
        });
        for_compaction.into_iter().chain(trimmed_since_ms.map(|since_ms| max_age_ms - age_ms(since_ms))).min()
    }

    /// The time from which the wait counts if the oldest object contains records below the log start.
    ///
    /// That is the normal state of a log with retention, and the object usually leaves the chain soon. So the wait restarts for
    /// each object, and an object whose records have all expired is left to retention.
    fn trimmed_since_ms(&mut self, objects: &TieredObjects, facts: &LeaderFacts<'_>) -> Option<Timestamp> {
        let TieredObjects { oldest, head, .. } = objects;
        let age_ms = facts.now_ms.saturating_sub(retention_timestamp(oldest));
        let has_expired = Limits::of_whole_log(facts.settings).age_ms.is_some_and(|limit_ms| age_ms > limit_ms);
        if oldest.name.base >= facts.state.log_start.0 || has_expired {
            return None;
        }
        self.trimmed.take_if(|(name, _)| *name != oldest.name);
        let (_, seen_ms) = *self.trimmed.get_or_insert((oldest.name, facts.now_ms));
        // The head's time keeps a new leader of an idle log from starting the wait again.
        Some(seen_ms.min(head.created_ms))
    }
}

/// Whether compaction has changed batches that the chain contains, even if the topic is no longer compacted.
///
/// A chain contains the log's batches byte for byte, so any leader can tell that from their sizes. A larger log counts too: a
/// batch can grow although it loses a record, because it is compressed again or gets a delete horizon.
fn may_contain_compacted_records(
    objects: &TieredObjects,
    facts: &LeaderFacts<'_>,
    log_bytes: u64,
    bytes_from: &dyn Fn(Offset) -> u64,
) -> bool {
    let state = facts.state;
    if facts.compacted_end.is_none() {
        return false;
    }
    // The size of the oldest object's deleted part is unknown.
    if objects.oldest.name.base < state.log_start.0 {
        return true;
    }
    // Producers may append between the measurements, so the log is measured before and after its newest part.
    let with_newer_bytes = state.remote_bytes().saturating_add(bytes_from(state.tiered_end()));
    !(log_bytes..=bytes_from(state.log_start.0)).contains(&with_newer_bytes)
}
