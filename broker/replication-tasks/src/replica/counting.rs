// SPDX-License-Identifier: Apache-2.0
//! Counts the writes and reads of a replica for the load meter.
//!
//! Replication must not be counted. Its cost is computed from the assignment, and a copy that counted as load would
//! cause further moves.
use std::sync::atomic::Ordering;

use super::Replica;
use crate::traffic::OperationCounter;

impl Replica {
    /// Counts a new batch of a producer, a coordinator or a queue.
    #[inline]
    pub fn count_write(&self, bytes: usize) {
        self.count(&self.traffic.writes, bytes);
    }

    /// Counts the records that a consumer receives. `is_same_rack` tells whether it has named this broker's rack.
    #[inline]
    pub fn count_read(&self, bytes: usize, is_same_rack: bool) {
        let follows_leader = self.status.is_leader() && !is_same_rack;
        self.count(if follows_leader { &self.traffic.reads } else { &self.traffic.rack_reads }, bytes);
    }

    /// Counts the records that a member of a share group has acquired.
    pub fn count_share_fetch(&self, bytes: usize) {
        self.traffic.has_share_fetch.store(true, Ordering::Relaxed);
        self.count(&self.traffic.reads, bytes);
    }

    #[inline]
    fn count(&self, counter: &OperationCounter, bytes: usize) {
        if bytes > 0 && counter.record(bytes as u64) {
            self.context.active_replicas.insert(self.key());
        }
    }
}
