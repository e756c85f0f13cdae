// SPDX-License-Identifier: Apache-2.0
//! Selects the partitions of a follower's session that a request has to read.
//!
//! A follower with thousands of partitions sends a request after each record, so the cost of a request must not depend
//! on the size of the session. A request therefore reads only the partitions that it names, the partitions whose
//! replicas have changed ([`ChangeList`]), and the partitions that an earlier response has marked to be read again
//! ([`Revisit`]).
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerEpoch, BrokerId, MonotonicTime};
use odradek_replication_tasks::{ChangeList, Replica, ReplicaWatch};

/// When a partition has to be read again although it does not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Revisit {
    /// There is an error, or more for the follower.
    NextRequest,
    /// The same fetch may have an effect later, such as the retry of a refused ISR change.
    NextScan,
}

/// The watched partitions of a follower's session. Each collection has at most one entry for a slot of the session.
#[derive(Debug)]
pub(crate) struct PartitionWatch {
    /// Of the follower's requests. With another one, the leader has to record the fetch of each partition again.
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) changes: Arc<ChangeList>,
    /// By slot.
    replicas: Vec<Option<ReplicaWatch>>,
    /// The slots for the next scan.
    unsettled: BTreeSet<usize>,
    last_scan: MonotonicTime,
}

impl PartitionWatch {
    /// Creates a watch for a request that reads all partitions.
    pub(super) fn new(broker_epoch: BrokerEpoch, now: MonotonicTime) -> Self {
        let changes = Arc::new(ChangeList::new(now));
        Self { broker_epoch, changes, replicas: Vec::new(), unsettled: BTreeSet::new(), last_scan: now }
    }

    /// Returns the slots that a new request has to read.
    pub(super) fn start_request(&mut self, now: MonotonicTime, scan_interval_ms: i64) -> Vec<usize> {
        self.changes.record_request(now);
        if now.millis_since(self.last_scan) >= scan_interval_ms {
            self.last_scan = now;
            for slot in std::mem::take(&mut self.unsettled) {
                self.changes.add(slot);
            }
        }
        self.changes.take()
    }

    /// Watches the replica of a slot. To be called before it is read.
    pub(crate) fn add(&mut self, slot: usize, replica: &Arc<Replica>, follower: BrokerId) {
        if slot >= self.replicas.len() {
            self.replicas.resize_with(slot + 1, || None);
        }
        if !self.replicas[slot].as_ref().is_some_and(|watch| watch.is_of(replica)) {
            self.replicas[slot] = Some(replica.watch((follower, self.broker_epoch), &self.changes, slot));
        }
    }

    /// Ends the watch of a slot that becomes free.
    pub(super) fn remove(&mut self, slot: usize) {
        if let Some(watch) = self.replicas.get_mut(slot) {
            *watch = None;
        }
    }

    /// Leaves a slot for a later request.
    pub(crate) fn revisit(&mut self, slot: usize, when: Revisit) {
        match when {
            Revisit::NextRequest => self.changes.add(slot),
            Revisit::NextScan => _ = self.unsettled.insert(slot),
        }
    }
}
