// SPDX-License-Identifier: Apache-2.0
//! Tells the followers' fetch sessions which replicas have changed, so that a fetch request spends no time on idle
//! replicas.
//!
//! Whenever a thread releases a partition's lock, it compares the partition's [`FetchedState`] with the state that the
//! sessions last saw. So no change can be missed.
//!
//! Locks are taken in this order: the partition, [`Watchers`], [`ChangeList`].
use std::ops::DerefMut;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};

use odradek_model::{BrokerEpoch, BrokerId, MonotonicTime, Offset};
use odradek_partition::{FetchedState, Partition};
use parking_lot::Mutex;

use crate::planted::{Planted, PlantedBug};

/// The changed partitions of a follower's session. The session numbers its partitions with *slots* from 0, and each slot is
/// listed at most once.
#[derive(Debug)]
pub struct ChangeList {
    /// When the last request of the session arrived, a [`MonotonicTime`].
    last_request: AtomicI64,
    changes: Mutex<Changes>,
}

#[derive(Debug, Default)]
struct Changes {
    slots: Vec<usize>,
    /// By slot.
    is_listed: Vec<bool>,
    is_urgent: bool,
    /// The waiting request. Each urgent change wakes it: the thread of the first one may have put that off, and wait for a disk.
    waker: Option<Waker>,
}

impl Changes {
    fn add(&mut self, slot: usize) {
        if slot >= self.is_listed.len() {
            self.is_listed.resize(slot + 1, false);
        }
        if !std::mem::replace(&mut self.is_listed[slot], true) {
            self.slots.push(slot);
        }
    }
}

impl ChangeList {
    /// An empty list for a request that arrives now.
    pub fn new(now: MonotonicTime) -> Self {
        Self { last_request: AtomicI64::new(now.0), changes: Mutex::default() }
    }

    /// Records a request. It counts as a fetch of each watched replica whose log end the follower has.
    pub(crate) fn record_request(&self, now: MonotonicTime) {
        self.last_request.store(now.0, Ordering::Relaxed);
    }

    /// Lists a slot for the next response.
    pub(crate) fn add(&self, slot: usize) {
        self.changes.lock().add(slot);
    }

    fn add_urgent(&self, slot: usize) {
        let mut changes = self.changes.lock();
        changes.add(slot);
        changes.is_urgent = true;
        let waker = changes.waker.clone();
        drop(changes);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Empties the list. The caller reads the replicas afterwards.
    pub fn take(&self) -> Vec<usize> {
        let Changes { slots, is_listed, is_urgent, waker } = &mut *self.changes.lock();
        (*is_urgent, *waker) = (false, None);
        slots.drain(..).inspect(|slot| is_listed[*slot] = false).collect()
    }

    /// Ready if a listed change ends the wait of a fetch.
    pub fn poll_urgent(&self, context: &Context<'_>) -> Poll<()> {
        let mut changes = self.changes.lock();
        if changes.is_urgent {
            return Poll::Ready(());
        }
        changes.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

/// A session that has a replica in one of its slots.
#[derive(Debug, Clone)]
pub struct Watcher {
    pub follower: (BrokerId, BrokerEpoch),
    pub list: Arc<ChangeList>,
    pub slot: usize,
}

impl Watcher {
    fn record_idle_fetch(&self, partition: &mut Partition, log_end: Offset) {
        partition.record_idle_fetch(
            self.follower,
            log_end,
            MonotonicTime(self.list.last_request.load(Ordering::Relaxed)),
        );
    }
}

/// The sessions that watch a replica: usually one for each follower, and at most those of the session cache. Changes only
/// under the partition's lock.
#[derive(Debug, Default)]
pub struct Watchers {
    has_any: AtomicBool,
    /// The state that they know of, and the sessions.
    watched: Mutex<(FetchedState, Vec<Watcher>)>,
    planted: Planted,
}

impl Watchers {
    /// Lists each later change of the partition for the watcher's session.
    pub fn add(&self, partition: &Partition, watcher: Watcher) {
        let (known, watchers) = &mut *self.watched.lock();
        if !self.has_any.swap(true, Ordering::Relaxed) {
            *known = partition.fetched_state();
        }
        watchers.reserve_exact(1);
        watchers.push(watcher);
    }

    /// Ends a watch. The last request of its session still counts as a fetch of the partition.
    pub fn remove(&self, partition: &mut Partition, removed: &Watcher) {
        let (known, watchers) = &mut *self.watched.lock();
        removed.record_idle_fetch(partition, known.log_end);
        watchers.retain(|watcher| watcher.slot != removed.slot || !Arc::ptr_eq(&watcher.list, &removed.list));
        self.has_any.store(!watchers.is_empty(), Ordering::Relaxed);
    }

    /// Reports the changes of the partition. Drops `partition`, which may be the guard of a lock, before it wakes requests.
    pub fn publish(&self, mut partition: impl DerefMut<Target = Partition>) {
        if !self.has_any.load(Ordering::Relaxed) {
            return;
        }
        let (known, watchers) = &mut *self.watched.lock();
        let before = std::mem::replace(known, partition.fetched_state());
        if *known == before {
            return;
        }
        if known.log_end != before.log_end {
            for watcher in &*watchers {
                if self.planted.has(PlantedBug::IdleFetchesNotCounted) {
                    continue;
                }
                watcher.record_idle_fetch(&mut partition, before.log_end);
            }
        }
        drop(partition);
        if self.planted.has(PlantedBug::OnlyUrgentChangesListed) && !known.is_urgent_since(&before) {
            return;
        }
        for Watcher { list, slot, .. } in &*watchers {
            if known.is_urgent_since(&before) {
                list.add_urgent(*slot);
            } else {
                list.add(*slot);
            }
        }
    }
}
