// SPDX-License-Identifier: Apache-2.0
//! Counts the traffic of clients on each replica, without the partition's lock and without a clock.
//!
//! The request that raises a counter from zero lists its replica, and the load meter resets the counters of the listed
//! replicas. So an idle replica is never visited, and a busy one takes the list's lock at most three times in a tick.
use std::collections::BTreeSet;
use std::iter::Sum;
use std::ops::Add;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use odradek_model::TopicIdPartition;
use odradek_wire::messages::TrafficRates;
use parking_lot::Mutex;

/// Whatever its size, a write or a read costs a broker about as much as this many further bytes.
const OPERATION_COST_BYTES: u64 = 16 << 10;

/// The keys of the replicas that have had traffic since the last tick of the load meter.
#[derive(Debug, Default)]
pub struct ActiveReplicas(Mutex<BTreeSet<TopicIdPartition>>);

impl ActiveReplicas {
    #[cold]
    pub(crate) fn insert(&self, key: TopicIdPartition) {
        self.0.lock().insert(key);
    }

    /// Empties the list. [`TrafficCounters::take`] has to follow for each replica, or it is not listed again.
    pub(crate) fn take(&self) -> BTreeSet<TopicIdPartition> {
        std::mem::take(&mut self.0.lock())
    }
}

/// Counts one kind of operation.
#[derive(Debug, Default)]
pub(crate) struct OperationCounter {
    count: AtomicU64,
    bytes: AtomicU64,
}

impl OperationCounter {
    /// Returns true for the first operation since the counter was reset.
    #[inline]
    pub(crate) fn record(&self, bytes: u64) -> bool {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        // A tick that takes this operation also finds its bytes, so no bytes stay behind on an unlisted replica.
        self.count.fetch_add(1, Ordering::Release) == 0
    }

    fn take(&self) -> Operations {
        let count = self.count.swap(0, Ordering::Acquire);
        Operations { count, bytes: self.bytes.swap(0, Ordering::Relaxed) }
    }
}

/// The counters of one replica.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) writes: OperationCounter,
    pub(crate) reads: OperationCounter,
    pub(crate) rack_reads: OperationCounter,
    pub(crate) has_share_fetch: AtomicBool,
}

impl TrafficCounters {
    /// Returns the counts and resets them.
    pub(crate) fn take(&self) -> Traffic {
        Traffic {
            writes: self.writes.take(),
            reads: self.reads.take(),
            rack_reads: self.rack_reads.take(),
            has_share_fetch: self.has_share_fetch.swap(false, Ordering::Relaxed),
        }
    }
}

/// A number of writes or reads, and their total size.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Operations {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Operations {
    pub(crate) fn cost(self) -> u64 {
        self.bytes + self.count * OPERATION_COST_BYTES
    }
}

impl Add for Operations {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }
}

/// What clients have written to and read from one or more replicas during one tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct Traffic {
    pub(crate) writes: Operations,
    /// The reads that would follow the leadership to another broker.
    pub(crate) reads: Operations,
    /// The reads that stay with this replica, because consumers choose it for its rack (KIP-392).
    pub(crate) rack_reads: Operations,
    /// Whether a share fetch has acquired records.
    pub(crate) has_share_fetch: bool,
}

impl Traffic {
    /// The bytes in both directions, plus a fixed amount for each write and read.
    pub fn cost(&self) -> u64 {
        (self.writes + self.reads + self.rack_reads).cost()
    }

    /// The traffic per second. It is rounded up, so that a little traffic does not look like none.
    pub fn rates(&self, elapsed_ms: i64) -> TrafficRates {
        let rate = |amount: u64| amount.saturating_mul(1_000).div_ceil(elapsed_ms.max(1) as u64) as i64;
        let reads = self.reads + self.rack_reads;
        TrafficRates {
            bytes_in: rate(self.writes.bytes),
            bytes_out: rate(reads.bytes),
            writes: rate(self.writes.count),
            reads: rate(reads.count),
        }
    }
}

impl Sum for Traffic {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            writes: sum.writes + part.writes,
            reads: sum.reads + part.reads,
            rack_reads: sum.rack_reads + part.rack_reads,
            has_share_fetch: sum.has_share_fetch || part.has_share_fetch,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_operation_of_a_tick_lists_its_replica() {
        let counters = TrafficCounters::default();
        for _ in 0..2 {
            assert_eq!([100, 400].map(|bytes| counters.writes.record(bytes)), [true, false]);
            assert!(counters.rack_reads.record(50));
            let traffic = counters.take();
            assert_eq!(traffic.rates(5_000), TrafficRates { bytes_in: 100, bytes_out: 10, writes: 1, reads: 1 });
            assert_eq!(traffic.cost(), 550 + 3 * OPERATION_COST_BYTES);
        }
    }
}
