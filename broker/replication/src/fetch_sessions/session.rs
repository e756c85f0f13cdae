// SPDX-License-Identifier: Apache-2.0
//! A fetch session (`FetchSession`): its partitions in the order in which they are read, and the data that the client
//! already has.
use std::collections::HashMap;

use super::watch::PartitionWatch;
use super::{FetchPosition, ReadStatus, ReadSummary, RequestedPartition, SessionHost};

/// Memory of a partition besides its topic's name: its entries in `partitions` (160 bytes), `slots` (64) and the
/// follower's watch (96), its watcher in the replica (32), and the rest for the unused capacity of the collections.
const PARTITION_BYTES: usize = 640;

/// A partition with the data that was last sent to the client (`FetchSession.CachedPartition`).
#[derive(Debug)]
struct CachedPartition<Topic> {
    requested: RequestedPartition<Topic>,
    /// Orders the reads. The partition that returned records last comes last, so that a busy one does not starve the others.
    place: u64,
    /// -1 if it has to be sent again.
    high_watermark: i64,
    log_start_offset: i64,
}

/// A fetch session.
#[derive(Debug)]
pub(super) struct Session<H: SessionHost> {
    /// The epoch of the next request; never 0 or -1.
    epoch: i32,
    by_id: bool,
    slots: HashMap<(H::Topic, i32), usize>,
    /// By slot. Boxed, so that free slots take little memory.
    partitions: Vec<Option<Box<CachedPartition<H::Topic>>>>,
    free_slots: Vec<usize>,
    next_place: u64,
    /// See [`Self::bytes`].
    bytes: usize,
    /// The watch of a follower's session, between two requests.
    watch: Option<PartitionWatch<H>>,
    /// Wakes the request of the current epoch, if it has waited.
    waiting: Option<H::Waiter>,
}

impl<H: SessionHost> Session<H> {
    /// Creates a session from the first response.
    pub(super) fn from_first_response<'a>(
        by_id: bool,
        read: impl Iterator<Item = (&'a RequestedPartition<H::Topic>, ReadSummary)>,
    ) -> Self
    where
        H::Topic: 'a,
    {
        let (slots, partitions, free_slots) = (HashMap::new(), Vec::new(), Vec::new());
        let mut session = Self {
            epoch: 1,
            by_id,
            slots,
            partitions,
            free_slots,
            next_place: 0,
            bytes: 0,
            watch: None,
            waiting: None,
        };
        let mut topic: Option<H::Topic> = None;
        for (requested, data) in read {
            let own = topic.take().filter(|own| *own == requested.topic).unwrap_or_else(|| H::detach(&requested.topic));
            let requested = RequestedPartition { topic: own.clone(), ..requested.clone() };
            session.add(requested, data.high_watermark, data.log_start_offset);
            topic = Some(own);
        }
        session
    }

    /// The epoch of the next request.
    pub(super) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Whether requests identify topics by id.
    pub(super) fn by_id(&self) -> bool {
        self.by_id
    }

    /// Number of partitions.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Estimated memory. Topic names count for each partition, although partitions of one request share them.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Lets the next call of [`Self::advance_epoch`] wake a request.
    pub(super) fn set_waiting(&mut self, waiter: H::Waiter) {
        self.waiting = Some(waiter);
    }

    /// Advances the epoch and returns it. Wakes the previous request, whose response can only be an error now.
    pub(super) fn advance_epoch(&mut self) -> i32 {
        if let Some(previous) = self.waiting.take() {
            H::wake(previous);
        }
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        self.epoch
    }

    #[cfg(test)]
    pub(super) fn set_epoch(&mut self, epoch: i32) {
        self.epoch = epoch;
    }

    /// Applies the changes in a request. Returns the watch, in which the partitions of the request are listed.
    pub(super) fn update<P: IntoIterator<Item = (i32, FetchPosition)>>(
        &mut self,
        named: impl Iterator<Item = (H::Topic, P)>,
        forgotten: impl Iterator<Item = (H::Topic, i32)>,
    ) -> Option<PartitionWatch<H>> {
        let mut watch = self.watch.take();
        for (topic, partitions) in named {
            let mut key = (topic, 0);
            let mut own = None;
            for (partition, position) in partitions {
                key.1 = partition;
                let slot = if let Some(slot) = self.slots.get(&key) {
                    self.partitions[*slot].as_mut().expect("the slot has a partition").requested.position = position;
                    *slot
                } else {
                    let topic = own.get_or_insert_with(|| H::detach(&key.0)).clone();
                    self.add(RequestedPartition { topic, partition: key.1, position, resolved: None, slot: 0 }, -1, -1)
                };
                if let Some(watch) = &watch {
                    watch.changes.add(slot);
                }
            }
        }
        for key in forgotten {
            let Some(slot) = self.slots.remove(&key) else { continue };
            let cached = self.partitions[slot].take().expect("the slot has a partition");
            self.bytes -= memory_of::<H>(&cached.requested);
            self.free_slots.push(slot);
            if let Some(watch) = &mut watch {
                watch.remove(slot);
            }
        }
        watch
    }

    /// Puts back the watch that [`Self::update`] has returned.
    pub(super) fn set_watch(&mut self, watch: Option<PartitionWatch<H>>) {
        self.watch = watch;
    }

    /// All partitions, in the order in which they are read.
    pub(super) fn requested(&self) -> Vec<RequestedPartition<H::Topic>> {
        self.select(0..self.partitions.len())
    }

    /// The partitions in these slots, in the order in which they are read.
    pub(super) fn select(&self, slots: impl ExactSizeIterator<Item = usize>) -> Vec<RequestedPartition<H::Topic>> {
        let mut selected = Vec::with_capacity(slots.len());
        selected.extend(slots.filter_map(|slot| self.partitions.get(slot)?.as_deref()));
        selected.sort_by_key(|cached| cached.place);
        selected.into_iter().map(|cached| cached.requested.clone()).collect()
    }

    /// Whether the response has to include the partition: it has records, an error or changed offsets
    /// (`CachedPartition.maybeUpdateResponseData`). Stores the data as sent. A partition with any records is read last
    /// the next time: a batch above the partition's limit is sent only once no records precede it.
    pub(super) fn update_response_data(&mut self, at: &RequestedPartition<H::Topic>, data: ReadSummary) -> bool {
        let Some(Some(cached)) = self.partitions.get_mut(at.slot) else { return false };
        if at.resolved.is_some() && cached.requested.resolved != at.resolved {
            cached.requested.resolved.clone_from(&at.resolved);
        }
        let must_include = data.status != ReadStatus::Empty
            || cached.high_watermark != data.high_watermark
            || cached.log_start_offset != data.log_start_offset
            // A follower reports the log start only after a response, and once it has stored it. Consumers send -1.
            || (0..data.log_start_offset).contains(&at.position.log_start_offset);
        // The first response after an error includes the partition.
        cached.high_watermark = if data.status == ReadStatus::Failed { -1 } else { data.high_watermark };
        cached.log_start_offset = data.log_start_offset;
        if data.status == ReadStatus::Records {
            cached.place = self.next_place;
            self.next_place += 1;
        }
        must_include
    }

    /// Returns the slot.
    fn add(
        &mut self,
        mut requested: RequestedPartition<H::Topic>,
        high_watermark: i64,
        log_start_offset: i64,
    ) -> usize {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.partitions.push(None);
            self.partitions.len() - 1
        });
        requested.slot = slot;
        let place = self.next_place;
        self.next_place += 1;
        self.bytes += memory_of::<H>(&requested);
        let before = self.slots.insert((requested.topic.clone(), requested.partition), slot);
        assert!(before.is_none(), "a session has each partition once");
        self.partitions[slot] = Some(Box::new(CachedPartition { requested, place, high_watermark, log_start_offset }));
        slot
    }
}

fn memory_of<H: SessionHost>(requested: &RequestedPartition<H::Topic>) -> usize {
    PARTITION_BYTES + H::name_bytes(&requested.topic)
}
