// SPDX-License-Identifier: Apache-2.0
//! The lag in time from the first unread records. Reads only the headers of their batches, and takes the largest
//! timestamp of a batch, as the metric `odradek_consumergroup_lag_seconds` does.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use odradek_model::{Offset, Timestamp};
use odradek_records::BatchHeader;
use odradek_wire::messages::{
    EARLIEST_TIMESTAMP, FetchPartition, FetchRequest, FetchTopic, MetadataResponse, MetadataResponseTopic,
};
use odradek_wire::{ErrorCode, Records};

use super::groups::{Group, LagSource, LagTime, PartitionLag};
use super::layout::{find_topic, name_of};
use super::{RESPONSE_TIMEOUT, Survey};
use crate::acl::Operation;
use crate::rights::Rights;

/// Records that one call looks up.
const MAX_RECORDS: usize = 128;
/// Bytes of one partition in a response: twice the producers' default `batch.size`. A call keeps at most 4 MiB.
const PARTITION_BYTES: i32 = 32 << 10;
/// Requests to each leader. Further ones are for large batches, deleted records, and other offsets in a partition.
const ATTEMPTS: usize = 4;

/// The first offset that a group has not read in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unread {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The committed offset.
    pub offset: Offset,
}

impl Unread {
    /// The first unread offset of a partition with a lag.
    pub fn of(partition: &PartitionLag) -> Option<Self> {
        let offset = partition.committed.filter(|_| partition.lag.is_some_and(|lag| lag > 0))?;
        Some(Self { topic: partition.topic.clone(), partition: partition.partition, offset })
    }
}

/// The timestamp of the first record from an offset on. `None` if only transaction markers follow, or nothing.
pub type RecordTimes = HashMap<Unread, Option<Timestamp>>;

/// A record to look up: its leader, and the offset to fetch.
struct Lookup {
    unread: Unread,
    leader: i32,
    offset: Offset,
}

impl Survey<'_> {
    /// Sets the lag in time of the partitions for which `is_wanted` is true, and adds up each group. Needs the right
    /// Read on the topics. Reads at most 128 records, the largest lag of each group first, and returns their times.
    pub async fn read_lag_times(
        &mut self,
        groups: &mut [Group],
        now: Timestamp,
        is_wanted: impl Fn(&Group, &PartitionLag) -> bool,
    ) -> RecordTimes {
        let mut ranked = Vec::new();
        for group in groups.iter() {
            let mut lagging: Vec<_> = group.partitions.iter().filter(|one| is_wanted(group, one)).collect();
            lagging.sort_by_key(|partition| Reverse(partition.lag));
            ranked.extend(lagging.into_iter().filter_map(Unread::of).take(MAX_RECORDS).enumerate());
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let times = self.record_times(ranked.into_iter().take(MAX_RECORDS).map(|(_, unread)| unread).collect()).await;
        for group in groups {
            for partition in &mut group.partitions {
                if let Some(time) = Unread::of(partition).and_then(|unread| times.get(&unread)) {
                    let ms = time.map_or(0, |time| (now - time).max(0));
                    partition.lag_time = Some(LagTime { ms, source: LagSource::Record });
                }
            }
            group.add_up(now);
        }
        times
    }

    async fn record_times(&mut self, wanted: Vec<Unread>) -> RecordTimes {
        let mut times = RecordTimes::new();
        if wanted.is_empty() {
            return times;
        }
        let names: BTreeSet<&str> = wanted.iter().map(|unread| unread.topic.as_str()).collect();
        let Ok(layout) = self.layout_with_rights(names.into_iter().collect()).await else { return times };
        let lookup = |unread: Unread| {
            // A refused Fetch would appear in the broker's log of denied requests.
            let may_read = |bits| Rights::from_bits(bits).allows(Operation::Read);
            let topic = find_topic(&layout, &unread.topic).filter(|one| may_read(one.topic_authorized_operations))?;
            let partitions = &topic.partitions;
            let leader = partitions.get(usize::try_from(unread.partition).ok()?)?.leader_id;
            Some(Lookup { offset: unread.offset, unread, leader })
        };
        let mut open: Vec<Lookup> = wanted.into_iter().filter_map(lookup).collect();
        for _ in 0..ATTEMPTS {
            let (requests, asked) = requests(&open);
            let (mut ended, mut deleted) = (BTreeSet::new(), BTreeSet::new());
            let requests = self.without_silent(requests);
            let outcomes = self.client.fetch_starts_within(RESPONSE_TIMEOUT, PARTITION_BYTES as usize, requests).await;
            for topic in self.note_failures(outcomes).into_values().flat_map(|response| response.responses) {
                for data in topic.partitions {
                    let place = (topic.topic.to_string(), data.partition_index);
                    let Some(&offset) = asked.get(&place) else { continue };
                    let batches = data.records.and_then(Records::into_bytes).unwrap_or_default();
                    match ErrorCode::from_code(data.error_code) {
                        Some(ErrorCode::None) => {
                            let Some(time) = first_time(&batches, offset, data.high_watermark) else { continue };
                            let found = open.iter().filter(|lookup| lookup.is_at(&place) && lookup.offset == offset);
                            // Records of old clients can lack a timestamp.
                            let found = found.filter(|_| time.is_none_or(|time| time >= 0));
                            times.extend(found.map(|lookup| (lookup.unread.clone(), time)));
                            open.retain(|lookup| !lookup.is_at(&place) || lookup.offset != offset);
                        }
                        Some(ErrorCode::OffsetOutOfRange) => drop(deleted.insert(place)),
                        _ => drop(ended.insert(place)),
                    }
                }
            }
            open.retain(|lookup| !ended.iter().any(|place| lookup.is_at(place)));
            self.skip_deleted(&layout, &deleted, &mut open).await;
        }
        times
    }

    /// Continues lookups in these partitions at the first offset: retention has deleted the records before it.
    async fn skip_deleted(&mut self, layout: &MetadataResponse, places: &BTreeSet<(String, i32)>, open: &mut [Lookup]) {
        let mut topics = Vec::new();
        for topic in &layout.topics {
            let name = name_of(topic);
            let is_asked = |index| places.iter().any(|place| place.0 == name && place.1 == index);
            let partitions = topic.partitions.iter().filter(|one| is_asked(one.partition_index)).cloned().collect();
            topics.push(MetadataResponseTopic { name: topic.name.clone(), partitions, ..Default::default() });
        }
        // The topics of the layout and their partitions have the order of `places`.
        let starts = self.offsets(&topics, EARLIEST_TIMESTAMP).await.concat();
        for (place, start) in places.iter().zip(starts) {
            for lookup in open.iter_mut().filter(|lookup| lookup.is_at(place)) {
                lookup.offset = lookup.offset.max(start.unwrap_or(0));
            }
        }
    }
}

impl Lookup {
    fn is_at(&self, (topic, partition): &(String, i32)) -> bool {
        self.unread.topic == *topic && self.unread.partition == *partition
    }
}

/// A request for each leader, and the offset that is asked in each partition: a request can have a partition only once.
fn requests(open: &[Lookup]) -> (BTreeMap<i32, FetchRequest>, BTreeMap<(String, i32), Offset>) {
    let (mut requests, mut asked) = (BTreeMap::<i32, FetchRequest>::new(), BTreeMap::new());
    for Lookup { unread, leader, offset } in open {
        let place = (unread.topic.clone(), unread.partition);
        if asked.contains_key(&place) {
            continue;
        }
        asked.insert(place, *offset);
        let new = || FetchRequest { max_bytes: PARTITION_BYTES * MAX_RECORDS as i32, ..FetchRequest::default() };
        let topics = &mut requests.entry(*leader).or_insert_with(new).topics;
        let index = topics.iter().position(|topic| topic.topic == unread.topic).unwrap_or_else(|| {
            topics.push(FetchTopic { topic: unread.topic.as_str().into(), ..FetchTopic::default() });
            topics.len() - 1
        });
        topics[index].partitions.push(FetchPartition {
            partition: unread.partition,
            fetch_offset: *offset,
            partition_max_bytes: PARTITION_BYTES,
            ..FetchPartition::default()
        });
    }
    (requests, asked)
}

/// The timestamp of the first batch with records from `offset` on, or `Some(None)` if there is none before `end`.
/// `None` if the bytes do not tell.
#[expect(clippy::option_option, reason = "the inner option is the value of `RecordTimes`")]
fn first_time(mut batches: &[u8], mut offset: Offset, end: Offset) -> Option<Option<Timestamp>> {
    while let Ok(header) = BatchHeader::parse(batches) {
        if !header.is_control() && header.record_count > 0 && header.next_offset() > offset {
            return Some(Some(header.max_timestamp));
        }
        offset = offset.max(header.next_offset());
        batches = batches.get(header.size_bytes()..).unwrap_or_default();
    }
    (offset >= end).then_some(None)
}

#[cfg(test)]
mod tests {
    use odradek_records::HEADER_BYTES;

    use super::*;

    /// The header of a batch with one record, without that record.
    fn batch(base_offset: Offset, max_timestamp: Timestamp, is_marker: bool) -> Vec<u8> {
        let header = BatchHeader {
            base_offset,
            batch_length: HEADER_BYTES as i32 - 12,
            partition_leader_epoch: 0,
            crc: 0,
            attributes: if is_marker { 0x30 } else { 0 },
            last_offset_delta: 0,
            base_timestamp: max_timestamp,
            max_timestamp,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 1,
        };
        header.to_prefix().to_vec()
    }

    #[test]
    fn transaction_markers_are_no_unread_records() {
        let (marker, record) = (batch(5, 100, true), batch(6, 200, false));
        assert_eq!(first_time(&[marker.clone(), record].concat(), 5, 7), Some(Some(200)));
        assert_eq!(first_time(&marker, 5, 6), Some(None));
        assert_eq!(first_time(&marker, 5, 7), None, "the next batch did not fit into the response");
        assert_eq!(first_time(&[], 7, 7), Some(None));
    }
}
