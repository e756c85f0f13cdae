// SPDX-License-Identifier: Apache-2.0
//! Decides what each leader is asked, and computes the lag from the responses. Has no I/O and no clock.
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use odradek_model::{BrokerId, MonotonicTime, Offset, Timestamp, TopicId, TopicIdPartition};
use odradek_records::record_age;
use odradek_wire::private::{ConsumerLagRequest, ConsumerLagResponse, LedPartition, ReadableRange, UnreadOffset};

use super::report::{LagReport, Lookup, PartitionLag};
use crate::report_limits::in_turns;

/// Maximum timestamps that one request asks for: what a leader finds in its page cache within its time.
pub(super) const MAX_LOOKUPS: usize = 20_000;
/// The timestamps of groups with more offsets are looked up last, so that such a group delays only itself.
const LARGE_GROUP: usize = 1_000;
/// Compaction changes a count but no offset, so a lookup is repeated after this many measurements: 5 minutes by default.
const MAX_REUSES: u8 = 20;

/// A leader's response.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) request: Arc<ConsumerLagRequest>,
    pub(super) response: ConsumerLagResponse,
    pub(super) received: MonotonicTime,
    /// The same moment as the time of day.
    pub(super) received_ms: Timestamp,
}

/// One request for each leader of a partition of the report's topics.
pub(super) fn requests(
    report: &LagReport,
    leader_of: impl Fn(TopicIdPartition) -> Option<BrokerId>,
) -> BTreeMap<BrokerId, ConsumerLagRequest> {
    let mut requests: BTreeMap<BrokerId, ConsumerLagRequest> = BTreeMap::new();
    // The leader of a partition, and the position in its request.
    let mut positions: HashMap<TopicIdPartition, Option<(BrokerId, i32)>> = HashMap::new();
    let mut add_partition = |key: TopicIdPartition| {
        *positions.entry(key).or_insert_with(|| {
            let leader = leader_of(key)?;
            let partitions = &mut requests.entry(leader).or_default().partitions;
            partitions.push(LedPartition { topic_id: key.topic.0, partition: key.partition });
            Some((leader, partitions.len() as i32 - 1))
        })
    };
    let (mut lookups, mut whole_topics) = (Vec::new(), HashSet::new());
    for group in &report.groups {
        let rank = (group.offset_count() > LARGE_GROUP, group.members == 0);
        for topic in &group.topics {
            if topic.uncommitted > 0 && whole_topics.insert(topic.id) {
                for partition in (0..).take(topic.partitions.len() + topic.uncommitted) {
                    add_partition(TopicIdPartition { topic: topic.id, partition });
                }
            }
            for partition in &topic.partitions {
                let key = TopicIdPartition { topic: topic.id, partition: partition.index };
                let position = add_partition(key);
                let is_known = partition.lookup.is_some_and(|lookup| lookup.timestamp >= 0 && !lookup.is_outdated);
                if let Some(position) = position.filter(|_| !is_known) {
                    // Of equal ones the oldest measurement first, so that each gets its turn.
                    let urgency = (rank, partition.millis.is_some(), partition.measured_at);
                    lookups.push((urgency, &group.account, position, partition.committed));
                }
            }
        }
    }
    lookups.sort_by_key(|(urgency, ..)| *urgency);
    let mut asked = HashSet::new();
    for (_, _, (leader, position), offset) in in_turns(lookups, |(_, account, (leader, _), _)| ((*leader, *account), 1))
    {
        let offsets = &mut requests.entry(leader).or_default().offsets;
        if offsets.len() < MAX_LOOKUPS && asked.insert((leader, position, offset)) {
            offsets.push(UnreadOffset { position, offset });
        }
    }
    requests
}

/// Updates the lag of the partitions that the leaders have answered for.
pub(super) fn apply_answers(report: &mut LagReport, answers: &[Answer]) {
    let key_of = |led: &LedPartition| TopicIdPartition { topic: TopicId(led.topic_id), partition: led.partition };
    let mut ranges = HashMap::new();
    let mut found: HashMap<(TopicIdPartition, Offset), (Timestamp, i64)> = HashMap::new();
    for answer in answers {
        let (request, response) = (&answer.request, &answer.response);
        let led = request.partitions.iter().zip(&response.partitions).filter(|(_, range)| range.high_watermark >= 0);
        ranges.extend(led.map(|(partition, range)| (key_of(partition), (range, answer))));
        let skipped = response.skipped.iter().copied();
        for (unread, result) in request.offsets.iter().zip(response.timestamps.iter().copied().zip(skipped)) {
            found.insert((key_of(&request.partitions[unread.position as usize]), unread.offset), result);
        }
    }
    let is_empty = |range: &ReadableRange| range.log_start_offset >= range.high_watermark;
    let mut empty_partitions: HashMap<TopicId, usize> = HashMap::new();
    for (key, (range, _)) in &ranges {
        *empty_partitions.entry(key.topic).or_default() += usize::from(is_empty(range));
    }
    for topic in report.groups.iter_mut().flat_map(|group| &mut group.topics) {
        let mut empty_uncommitted = empty_partitions.get(&topic.id).copied().unwrap_or(0);
        for partition in &mut topic.partitions {
            let key = TopicIdPartition { topic: topic.id, partition: partition.index };
            if let Some((range, answer)) = ranges.get(&key) {
                update(partition, range, found.get(&(key, partition.committed)).copied(), answer);
                empty_uncommitted -= usize::from(is_empty(range));
            }
        }
        topic.lacks_offset = empty_uncommitted < topic.uncommitted;
    }
}

/// `found` has the timestamp and the skipped offsets, if the leader has looked up the committed offset.
fn update(partition: &mut PartitionLag, range: &ReadableRange, found: Option<(Timestamp, i64)>, answer: &Answer) {
    let (from, end) = (partition.committed.max(range.log_start_offset), range.high_watermark);
    // Retention may have deleted the known record.
    let known = partition.lookup.filter(|lookup| lookup.from == from && lookup.end <= end);
    partition.lookup = match found {
        None | Some((ConsumerLagResponse::UNREADABLE, _)) => known.map(|known| {
            let reuses = known.reuses.saturating_add(1);
            Lookup { reuses, is_outdated: known.end < end || reuses >= MAX_REUSES, ..known }
        }),
        Some((timestamp, skipped)) => Some(Lookup { from, end, timestamp, skipped, reuses: 0, is_outdated: false }),
    };
    // A client may commit any offset, and an unclean election lowers the end. Beyond the end, the lag depends on the
    // consumer's `auto.offset.reset`.
    let skipped = partition.lookup.map_or(0, |lookup| lookup.skipped);
    partition.records = (partition.committed <= end).then(|| (end - from - skipped).max(0));
    partition.millis = match (partition.records, partition.lookup) {
        (Some(0), _) => Some(0),
        (Some(_), Some(Lookup { timestamp: timestamp @ 0.., .. })) => record_age(timestamp, answer.received_ms),
        (None, _) | (_, Some(Lookup { is_outdated: false, .. })) => None,
        _ => {
            // The last age stays until the next lookup, unless it says that the group has read all records.
            partition.millis = partition.millis.filter(|millis| *millis > 0);
            return;
        }
    };
    partition.measured_at = answer.received;
}
