// SPDX-License-Identifier: Apache-2.0
//! A fetch session (`FetchSession`): its partitions in the order in which they are read, and the data that the client
//! already has.
use std::collections::{BTreeMap, HashMap};

use odradek_wire::messages::{FetchTopic, ForgottenTopic, PartitionData};
use odradek_wire::{ErrorCode, Records};

use super::watch::PartitionWatch;
use super::{FetchPosition, RequestedPartition, RequestedTopic};

/// Memory of a partition besides its topic's name: its entries in `in_order` (160 bytes), `places` (64) and the
/// follower's watch (96), its waker in the partition (160), and a third for the unused capacity of the collections.
const PARTITION_BYTES: usize = 640;

/// A partition with the data that was last sent to the client (`FetchSession.CachedPartition`).
#[derive(Debug)]
struct CachedPartition {
    requested: RequestedPartition,
    /// -1 if it has to be sent again.
    high_watermark: i64,
    log_start_offset: i64,
}

/// A fetch session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The epoch of the next request; never 0 or -1.
    epoch: i32,
    by_id: bool,
    places: HashMap<(RequestedTopic, i32), u64>,
    /// The partition that returned records last comes last, so that a busy partition does not starve the others.
    in_order: BTreeMap<u64, CachedPartition>,
    next_place: u64,
    /// See [`Self::bytes`].
    bytes: usize,
    /// The watch of a follower's session, between two requests.
    watch: Option<PartitionWatch>,
}

impl Session {
    /// Creates a session from the first response.
    pub(super) fn from_first_response<'a>(
        by_id: bool,
        read: impl Iterator<Item = (&'a RequestedPartition, &'a PartitionData)>,
    ) -> Self {
        let (places, in_order) = (HashMap::new(), BTreeMap::new());
        let mut session = Self { epoch: 1, by_id, places, in_order, next_place: 0, bytes: 0, watch: None };
        let mut topic: Option<RequestedTopic> = None;
        for (requested, data) in read {
            let own = topic.take().filter(|own| *own == requested.topic).unwrap_or_else(|| detached(&requested.topic));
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
        self.in_order.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_order.is_empty()
    }

    /// Estimated memory. Topic names count for each partition, although partitions of one request share them.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Advances the epoch and returns it.
    pub(super) fn advance_epoch(&mut self) -> i32 {
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        self.epoch
    }

    #[cfg(test)]
    pub(super) fn set_epoch(&mut self, epoch: i32) {
        self.epoch = epoch;
    }

    /// Applies the changes in a request. Returns the watch, in which the partitions of the request are marked dirty.
    pub(super) fn update(&mut self, topics: &[FetchTopic], forgotten: &[ForgottenTopic]) -> Option<PartitionWatch> {
        let mut watch = self.watch.take();
        for topic in topics {
            let name = RequestedTopic::of(topic);
            let mut own = None;
            for partition in &topic.partitions {
                let position = FetchPosition::of(partition);
                let index = partition.partition;
                let topic = if let Some(place) = self.places.get(&(name.clone(), index)) {
                    let cached = self.in_order.get_mut(place).expect("each place has a partition");
                    cached.requested.position = position;
                    cached.requested.topic.clone()
                } else {
                    let topic = own.get_or_insert_with(|| detached(&name)).clone();
                    self.add(
                        RequestedPartition { topic: topic.clone(), partition: index, position, resolved: None },
                        -1,
                        -1,
                    );
                    topic
                };
                if let Some(watch) = &mut watch {
                    watch.mark_dirty((topic, index));
                }
            }
        }
        for topic in forgotten {
            let name = RequestedTopic { name: topic.topic.clone(), id: topic.topic_id };
            for partition in &topic.partitions {
                let at = (name.clone(), *partition);
                if let Some(place) = self.places.remove(&at) {
                    let cached = self.in_order.remove(&place).expect("each place has a partition");
                    self.bytes -= memory_of(&cached.requested);
                }
                if let Some(watch) = &mut watch {
                    watch.remove(&at);
                }
            }
        }
        watch
    }

    /// Puts back the watch that [`Self::update`] has returned.
    pub(super) fn set_watch(&mut self, watch: Option<PartitionWatch>) {
        self.watch = watch;
    }

    /// All partitions, in the order in which they are read.
    pub(super) fn requested(&self) -> Vec<RequestedPartition> {
        self.in_order.values().map(|cached| cached.requested.clone()).collect()
    }

    /// The given partitions, in the order in which they are read.
    pub(super) fn select<'a>(&self, names: impl Iterator<Item = &'a (RequestedTopic, i32)>) -> Vec<RequestedPartition> {
        let mut places: Vec<u64> = names.filter_map(|name| self.places.get(name).copied()).collect();
        places.sort_unstable();
        places.into_iter().map(|place| self.in_order[&place].requested.clone()).collect()
    }

    /// Whether the response has to include the partition: it has records, an error or changed offsets
    /// (`CachedPartition.maybeUpdateResponseData`). Stores the data as sent.
    pub(super) fn update_response_data(&mut self, at: &RequestedPartition, data: &PartitionData) -> bool {
        let Some(place) = self.places.get_mut(&(at.topic.clone(), at.partition)) else { return false };
        let cached = self.in_order.get_mut(place).expect("each place has a partition");
        if at.resolved.is_some() && cached.requested.resolved != at.resolved {
            cached.requested.resolved.clone_from(&at.resolved);
        }
        let has_records = data.records.as_ref().map_or(0, Records::len) > 0;
        let has_error = data.error_code != ErrorCode::None.code();
        let must_include = has_records
            || has_error
            || cached.high_watermark != data.high_watermark
            || cached.log_start_offset != data.log_start_offset
            // A follower reports the log start only after a response, and once it has stored it. Consumers send -1.
            || (0..data.log_start_offset).contains(&at.position.log_start_offset)
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.epoch >= 0
            || data.diverging_epoch.end_offset >= 0;
        // The first response after an error includes the partition.
        cached.high_watermark = if has_error { -1 } else { data.high_watermark };
        cached.log_start_offset = data.log_start_offset;
        if has_records {
            let cached = self.in_order.remove(place).expect("each place has a partition");
            *place = self.next_place;
            self.in_order.insert(self.next_place, cached);
            self.next_place += 1;
        }
        must_include
    }

    fn add(&mut self, requested: RequestedPartition, high_watermark: i64, log_start_offset: i64) {
        let place = self.next_place;
        self.next_place += 1;
        self.bytes += memory_of(&requested);
        let before = self.places.insert((requested.topic.clone(), requested.partition), place);
        assert!(before.is_none(), "a session has each partition once");
        self.in_order.insert(place, CachedPartition { requested, high_watermark, log_start_offset });
    }
}

/// A copy of the topic that does not keep the request's frame alive.
fn detached(topic: &RequestedTopic) -> RequestedTopic {
    RequestedTopic { name: topic.name.detached(), id: topic.id }
}

fn memory_of(requested: &RequestedPartition) -> usize {
    PARTITION_BYTES + requested.topic.name.len()
}
