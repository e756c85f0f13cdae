// SPDX-License-Identifier: Apache-2.0
//! Limits how much clients can make a coordinator store and write (docs/protocol/client-contract.md, "Limits of a
//! journal"). A state machine checks these limits before it encodes a record.

use odradek_model::MonotonicTime;

/// No append starts while this much is in flight: the commits of 20,000 consumers at the same moment. It is reached if
/// the journal lacks its replicas, since clients retry after their timeout.
const MAX_BYTES_IN_FLIGHT: usize = 16 << 20;
/// No large append starts while this much is in flight. With one more append of 8 MiB, the largest, 4 MiB remain for
/// small ones.
const MAX_BYTES_BEFORE_LARGE_APPEND: usize = 4 << 20;
/// Larger than the commit of a consumer with 400 partitions.
const MAX_SMALL_APPEND_BYTES: usize = 64 << 10;
/// The memory of an append beside its records: the response, the waiter in the partition, the entries of maps.
const BYTES_PER_APPEND: usize = 512;

/// The rate at which a journal repeats stored data: 1 MB/s, one record of Kafka's maximum size per second.
const REWRITTEN_BYTES_PER_MS: usize = 1 << 10;
/// What a journal repeats without a delay: 100 restarts of static members in a group with 10 KB.
const REWRITE_BURST_BYTES: usize = 1 << 20;
/// The rate that remains for one key whatever other keys write, so that a small group hardly notices a large one.
const MIN_REWRITTEN_BYTES_PER_MS: usize = 64;
/// With the 5 s for an append, less than the 30 s for which clients wait (`request.timeout.ms`).
const MAX_REWRITE_DELAY_MS: usize = 20_000;

/// The size of the appends whose outcome is unknown.
#[derive(Debug, Default)]
pub struct BytesInFlight(usize);

impl BytesInFlight {
    /// Whether an append with records of this size may start.
    pub fn admits(&self, bytes: usize) -> bool {
        if bytes > MAX_SMALL_APPEND_BYTES { self.admits_any() } else { self.0 < MAX_BYTES_IN_FLIGHT }
    }

    /// Whether an append of any size may start.
    pub fn admits_any(&self) -> bool {
        self.0 < MAX_BYTES_BEFORE_LARGE_APPEND
    }

    /// Counts an append that starts.
    pub fn add(&mut self, bytes: usize) {
        self.0 += bytes + BYTES_PER_APPEND;
    }

    /// Releases an append whose outcome is known. `bytes` is as for [`Self::add`].
    pub fn remove(&mut self, bytes: usize) {
        self.0 -= bytes + BYTES_PER_APPEND;
    }
}

/// Limits the rate of rewrites. A record has the whole value of its key, so a small request can make the journal repeat
/// megabytes that no client has sent again.
#[derive(Debug)]
pub struct RewriteLimit {
    /// Rewritten bytes that the rate has not covered until `measured_at`.
    debt: usize,
    measured_at: MonotonicTime,
}

impl Default for RewriteLimit {
    fn default() -> Self {
        Self { debt: 0, measured_at: MonotonicTime(i64::MIN) }
    }
}

impl RewriteLimit {
    /// Counts the bytes of a record that its requests did not contain. Returns the earliest time for the next rewrite of
    /// the same key.
    pub fn charge(&mut self, bytes: usize, now: MonotonicTime) -> MonotonicTime {
        let elapsed_ms = usize::try_from(now.millis_since(self.measured_at)).unwrap_or(usize::MAX);
        let rest = self.debt.saturating_sub(elapsed_ms.saturating_mul(REWRITTEN_BYTES_PER_MS));
        self.debt = (rest + bytes).min(REWRITE_BURST_BYTES + MAX_REWRITE_DELAY_MS * REWRITTEN_BYTES_PER_MS);
        self.measured_at = now;
        let journal_delay_ms = self.debt.saturating_sub(REWRITE_BURST_BYTES) / REWRITTEN_BYTES_PER_MS;
        let delay_ms = journal_delay_ms.min(bytes / MIN_REWRITTEN_BYTES_PER_MS);
        MonotonicTime(now.0.saturating_add(i64::try_from(delay_ms).unwrap_or(i64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_appends_leave_space_for_small_ones() {
        let mut in_flight = BytesInFlight::default();
        assert!(in_flight.admits(8 << 20));
        in_flight.add(8 << 20);
        assert!(!in_flight.admits(1 << 20) && in_flight.admits(100));
        in_flight.add(8 << 20);
        assert!(!in_flight.admits(100));
        in_flight.remove(8 << 20);
        assert!(in_flight.admits(100));
    }

    #[test]
    fn a_large_key_waits_for_the_journal_and_a_small_one_only_for_itself() {
        let mut limit = RewriteLimit::default();
        let mut charge = |bytes, now| limit.charge(bytes, MonotonicTime(now)).0 - now;
        assert_eq!(charge(1 << 20, 0), 0);
        assert_eq!(charge(2 << 20, 0), 2_048);
        assert_eq!(charge(6_400, 0), 100);
        assert_eq!(charge(0, 0), 0);
        assert_eq!(charge(100 << 20, 0), 20_000);
        assert_eq!(charge(1 << 20, 30_000), 0);
    }
}
