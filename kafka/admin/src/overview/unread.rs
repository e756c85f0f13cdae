// SPDX-License-Identifier: Apache-2.0
//! Counts unread records and finds their age, from the headers of their batches and from transaction markers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use odradek_client::Isolation;
use odradek_model::{Offset, Timestamp, TopicId};
use odradek_records::{Batch, BatchHeader, COUNTED_OFFSETS, Compression, ControlRecord, UnreadCounter, UnreadRecords};
use odradek_wire::Records;
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchTopic, PartitionData};

use super::groups::Group;
use super::lag::PartitionLag;
use super::layout::find_topic;
use super::{RESPONSE_TIMEOUT, Survey};
use crate::acl::Operation;
use crate::rights::Rights;

/// Committed offsets that one call looks up.
const MAX_LOOKUPS: usize = 128;
/// Bytes of one partition in the first response: twice the producers' default `batch.size`.
const PARTITION_BYTES: i32 = 32 << 10;
/// Bytes of all partitions in the responses of one attempt: 4 MiB.
const ATTEMPT_BYTES: i32 = PARTITION_BYTES * MAX_LOOKUPS as i32;
/// Bytes of one partition in a further response. Three of them have [`COUNTED_OFFSETS`] records of 1.5 KB.
const MAX_PARTITION_BYTES: i32 = 512 << 10;
/// Requests to each leader. Further ones are for large batches, long counts, and other offsets in a partition.
const ATTEMPTS: usize = 4;
/// How long a leader may wait for records that it loads from tiered storage. All attempts together wait at most a second.
const REMOTE_WAIT_MS: i32 = 250;

/// The first offset that a group has not read in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unread {
    /// Name of the topic.
    pub topic: String,
    /// See [`PartitionLag::topic_id`].
    pub topic_id: Option<TopicId>,
    /// Index of the partition.
    pub partition: i32,
    /// See [`PartitionLag::position`].
    pub offset: Offset,
}

impl Unread {
    /// `None` unless the group is before the end of the partition. Also for a share group, whose lag the brokers count.
    pub fn of(partition: &PartitionLag) -> Option<Self> {
        let offset = partition.position().filter(|offset| Some(*offset) < partition.end && !partition.is_shared)?;
        Some(Self {
            topic: partition.topic.clone(),
            topic_id: partition.topic_id,
            partition: partition.partition,
            offset,
        })
    }
}

/// The records from an offset to the end of its partition.
pub type UnreadCounts = HashMap<Unread, UnreadRecords>;

struct Lookup {
    unread: Unread,
    leader: i32,
    counter: UnreadCounter,
}

impl Lookup {
    fn is_in(&self, topic: &str, partition: i32) -> bool {
        self.unread.topic == topic && self.unread.partition == partition
    }
}

impl Survey<'_> {
    /// Corrects the lag of the partitions for which `is_wanted` is true, sets their lag in time, and adds up each group.
    /// Needs the Read permission on the topics. Looks up at most 128 offsets, the largest lag of each group first.
    pub async fn count_unread(
        &mut self,
        groups: &mut [Group],
        now: Timestamp,
        is_wanted: impl Fn(&Group, &PartitionLag) -> bool,
    ) -> UnreadCounts {
        let mut ranked = Vec::new();
        for group in groups.iter() {
            let mut lagging: Vec<_> = group.partitions.iter().filter(|one| is_wanted(group, one)).collect();
            lagging.sort_by_key(|partition| Reverse(partition.lag));
            let wanted = lagging.into_iter().filter_map(|one| Unread::of(one).zip(one.end)).take(MAX_LOOKUPS);
            ranked.extend(wanted.enumerate().map(|(rank, wanted)| ((rank, group.list_position), wanted)));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut seen = HashSet::new();
        ranked.retain(|(_, (unread, _))| seen.len() < MAX_LOOKUPS && seen.insert(unread.clone()));
        let counts = self.count(ranked.into_iter().map(|(_, wanted)| wanted).collect()).await;
        for group in groups {
            for partition in &mut group.partitions {
                if let Some(count) = Unread::of(partition).and_then(|unread| counts.get(&unread)) {
                    partition.set_count(*count, now);
                }
            }
            group.add_up(now);
        }
        counts
    }

    /// `wanted` has each offset with the end of its partition.
    async fn count(&mut self, wanted: Vec<(Unread, Offset)>) -> UnreadCounts {
        if wanted.is_empty() {
            return UnreadCounts::new();
        }
        let names: BTreeSet<&str> = wanted.iter().map(|(unread, _)| unread.topic.as_str()).collect();
        let Ok(layout) = self.layout_with_rights(names.into_iter().collect()).await else { return UnreadCounts::new() };
        let lookup = |(unread, end): (Unread, Offset)| {
            // A refused Fetch would appear in the broker's log of denied requests.
            let may_read = |bits| Rights::from_bits(bits).allows(Operation::Read);
            let topic = find_topic(&layout, &unread.topic).filter(|one| may_read(one.topic_authorized_operations))?;
            let leader = topic.partitions.get(usize::try_from(unread.partition).ok()?)?.leader_id;
            Some(Lookup { counter: UnreadCounter::new(unread.offset..end, COUNTED_OFFSETS), unread, leader })
        };
        let mut lookups: Vec<Lookup> = wanted.into_iter().filter_map(lookup).collect();
        for attempt in 0..ATTEMPTS {
            // An age matters more than an exact count. The batches for a low offset can also serve higher ones.
            lookups.sort_by_key(|lookup| (lookup.counter.result().first.is_some(), lookup.counter.next_offset()));
            let unfinished = lookups.iter().filter(|lookup| lookup.counter.next_offset().is_some()).count();
            let bytes = partition_bytes(attempt, unfinished);
            let fetched = self.fetch(&lookups, UnreadCounter::next_offset, Isolation::ReadUncommitted, bytes).await;
            for (topic, offset, data) in fetched {
                let batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                for Lookup { counter, .. } in lookups.iter_mut().filter(|one| one.is_in(&topic, data.partition_index)) {
                    if counter.next_offset() >= Some(offset) {
                        add_batches(counter, &batches);
                    }
                }
            }
        }
        lookups.retain(|lookup| lookup.counter.next_offset() != Some(lookup.unread.offset));
        self.leave_out_aborted(lookups).await
    }

    /// Only the leader's index tells the outcome of a transaction that is larger than the count. A record whose outcome
    /// remains unknown gives no age.
    async fn leave_out_aborted(&mut self, mut lookups: Vec<Lookup>) -> UnreadCounts {
        let stop = UnreadCounter::stopped_in_transaction;
        let mut counts = UnreadCounts::new();
        lookups.sort_by_key(|lookup| !lookup.counter.is_first_undecided());
        for attempt in 0..ATTEMPTS {
            let bytes = partition_bytes(attempt, lookups.iter().filter_map(|lookup| stop(&lookup.counter)).count());
            let fetched = self.fetch(&lookups, stop, Isolation::ReadCommitted, bytes).await;
            if fetched.is_empty() {
                break;
            }
            for (topic, offset, data) in fetched {
                // A batch that is too large for the response comes without its aborted transactions.
                let batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                if batches.is_empty() && offset < data.last_stable_offset {
                    continue;
                }
                let is_answered = |lookup: &mut Lookup| {
                    lookup.is_in(&topic, data.partition_index) && stop(&lookup.counter) == Some(offset)
                };
                for Lookup { unread, mut counter, .. } in lookups.extract_if(.., is_answered) {
                    for aborted in data.aborted_transactions.iter().flatten() {
                        counter.add_aborted(aborted.producer_id, aborted.first_offset);
                    }
                    // The list is empty from the last stable offset on, where an open transaction begins.
                    let is_open = counter.result().first.is_some_and(|(first, _)| first == data.last_stable_offset);
                    let is_known = offset < data.last_stable_offset || is_open;
                    counts.insert(unread, if is_known { counter.result() } else { counter.undecided_result() });
                }
            }
        }
        counts.extend(lookups.into_iter().map(|lookup| (lookup.unread, lookup.counter.undecided_result())));
        counts
    }

    /// Fetches at one offset in each partition. Returns the topic, that offset and the data of those without an error.
    async fn fetch(
        &mut self,
        lookups: &[Lookup],
        offset_of: fn(&UnreadCounter) -> Option<Offset>,
        isolation: Isolation,
        partition_max_bytes: i32,
    ) -> Vec<(String, Offset, PartitionData)> {
        let (requests, asked) = requests(lookups, offset_of, isolation, partition_max_bytes);
        let requests = self.without_silent(requests);
        let outcomes = self.client.fetch_starts_within(RESPONSE_TIMEOUT, partition_max_bytes as usize, requests).await;
        let mut fetched = Vec::new();
        for topic in self.note_failures(outcomes).into_values().flat_map(|response| response.responses) {
            for data in topic.partitions.into_iter().filter(|data| data.error_code == 0) {
                let place = (topic.topic.to_string(), data.partition_index);
                if let Some(&offset) = asked.get(&place) {
                    fetched.push((place.0, offset, data));
                }
            }
        }
        fetched
    }
}

/// The bytes to ask for in each partition.
fn partition_bytes(attempt: usize, unfinished: usize) -> i32 {
    if attempt == 0 { PARTITION_BYTES } else { (ATTEMPT_BYTES / unfinished.max(1) as i32).min(MAX_PARTITION_BYTES) }
}

/// A request for each leader, and the offset that is asked in each partition: a request can have a partition only once.
fn requests(
    lookups: &[Lookup],
    offset_of: fn(&UnreadCounter) -> Option<Offset>,
    isolation: Isolation,
    partition_max_bytes: i32,
) -> (BTreeMap<i32, FetchRequest>, BTreeMap<(String, i32), Offset>) {
    let (mut requests, mut asked) = (BTreeMap::<i32, FetchRequest>::new(), BTreeMap::new());
    // All offsets are below the high watermark, so local records never make a leader wait. With `read_committed`, an open
    // transaction would.
    let (min_bytes, max_wait_ms) = if isolation == Isolation::ReadUncommitted { (1, REMOTE_WAIT_MS) } else { (0, 0) };
    for Lookup { unread, leader, counter } in lookups {
        let place = (unread.topic.clone(), unread.partition);
        let Some(offset) = offset_of(counter).filter(|_| !asked.contains_key(&place)) else { continue };
        asked.insert(place, offset);
        let new = || FetchRequest {
            max_wait_ms,
            min_bytes,
            max_bytes: ATTEMPT_BYTES,
            isolation_level: isolation.level(),
            ..FetchRequest::default()
        };
        let topics = &mut requests.entry(*leader).or_insert_with(new).topics;
        let index = topics.iter().position(|topic| topic.topic == unread.topic).unwrap_or_else(|| {
            topics.push(FetchTopic { topic: unread.topic.as_str().into(), ..FetchTopic::default() });
            topics.len() - 1
        });
        topics[index].partitions.push(FetchPartition {
            partition: unread.partition,
            fetch_offset: offset,
            partition_max_bytes,
            ..FetchPartition::default()
        });
    }
    (requests, asked)
}

/// The last batch may be incomplete.
fn add_batches(counter: &mut UnreadCounter, mut batches: &[u8]) {
    while let Ok(header) = BatchHeader::parse(batches) {
        let mut control = None;
        if header.is_control() && header.record_count > 0 {
            let Some(record) = control_record(batches) else { return };
            control = Some(record);
        }
        counter.add(&header, control);
        batches = batches.get(header.size_bytes()..).unwrap_or_default();
    }
}

fn control_record(batches: &[u8]) -> Option<ControlRecord> {
    // Brokers do not compress markers, and no memory is reserved for decompression.
    let batch =
        Batch::parse(batches).ok().filter(|batch| matches!(batch.header.compression(), Ok(Compression::None)))?;
    let records = batch.records().ok()?;
    let record = records.iter().next()?.ok()?;
    ControlRecord::parse(record.key, record.value).ok()
}
