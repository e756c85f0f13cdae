// SPDX-License-Identifier: Apache-2.0
//! Selects the partitions of a follower's session that a request has to read.
//!
//! A follower with thousands of partitions sends a request after each record, so the cost of a request must not depend
//! on the size of the session. A request therefore reads only the partitions that it names, the partitions whose
//! replicas have changed ([`ChangeList`]), and the partitions that an earlier response has marked to be read again
//! ([`Revisit`]).
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerEpoch, BrokerId, MonotonicTime, Offset};
use odradek_partition::PartitionView;

use super::SessionHost;
use crate::follower_watch::{ChangeList, Watcher};

/// When a partition has to be read again although it does not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revisit {
    /// There is an error, or more for the follower.
    NextRequest,
    /// The same fetch may have an effect later, such as the retry of a refused ISR change.
    NextScan,
}

impl Revisit {
    /// When to read a partition again after a follower has read `view` from `fetch_offset`; `None` if only after a change.
    pub fn after_read(view: &PartitionView, fetch_offset: Offset) -> Option<Self> {
        if view.is_follower_settled() {
            None
        } else if fetch_offset < view.log_end_offset() || view.awaits_log_start() {
            Some(Self::NextRequest)
        } else {
            Some(Self::NextScan)
        }
    }
}

/// The watched partitions of a follower's session. Each collection has at most one entry for a slot of the session.
#[derive(Debug)]
pub struct PartitionWatch<H: SessionHost> {
    /// Of the follower's requests. With another one, the leader has to record the fetch of each partition again.
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) changes: Arc<ChangeList>,
    /// By slot.
    replicas: Vec<Option<H::Watch>>,
    /// The slots for the next scan.
    unsettled: BTreeSet<usize>,
    last_scan: MonotonicTime,
}

impl<H: SessionHost> PartitionWatch<H> {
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

    /// Watches the replica of a slot. To be called before it is read. `is_current` says whether an existing watch belongs to
    /// that replica rather than to an earlier one of the partition, and `register` registers a watcher with the replica.
    pub fn add(
        &mut self,
        slot: usize,
        follower: BrokerId,
        is_current: impl FnOnce(&H::Watch) -> bool,
        register: impl FnOnce(Watcher) -> H::Watch,
    ) {
        if slot >= self.replicas.len() {
            self.replicas.resize_with(slot + 1, || None);
        }
        if !self.replicas[slot].as_ref().is_some_and(is_current) {
            let watcher = Watcher { follower: (follower, self.broker_epoch), list: Arc::clone(&self.changes), slot };
            self.replicas[slot] = Some(register(watcher));
        }
    }

    /// Ends the watch of a slot that becomes free.
    pub(super) fn remove(&mut self, slot: usize) {
        if let Some(watch) = self.replicas.get_mut(slot) {
            *watch = None;
        }
    }

    /// Leaves a slot for a later request.
    pub fn revisit(&mut self, slot: usize, when: Revisit) {
        match when {
            Revisit::NextRequest => self.changes.add(slot),
            Revisit::NextScan => _ = self.unsettled.insert(slot),
        }
    }
}
