// SPDX-License-Identifier: Apache-2.0
//! Reads ranges of offsets from one topic, and returns each record once even while leaders change. The end offsets are
//! known before the first Fetch, so no request waits for records that do not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use odradek_client::{
    BucketWait, Client, ConsumedRecord, Consumer, Error, Fetched, Isolation, Position, RecordMemory, Subject,
};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::time::{Instant, sleep};

use super::mask::{Masked, TopicMask};
use super::ranges::Ranges;

/// Size of a response. Small responses occupy a broker only briefly.
const RESPONSE_BYTES: i32 = 1 << 20;
/// Pause before an unknown topic is requested again.
const UNKNOWN_TOPIC_PAUSE: Duration = Duration::from_millis(500);
/// How long an unknown topic is requested again. A broker that starts may not have its metadata yet.
const UNKNOWN_TOPIC_TIMEOUT: Duration = Duration::from_secs(3);
/// How long records from the bucket may take. It is below the console's timeouts, whose messages name other causes.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(20);

/// Reads committed records, like `odradek consume`.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) client: Client,
    pub(super) topic: TopicName,
    consumer: Consumer,
    unread: Ranges,
    skipped: i64,
    /// When records arrived last, or the ranges were assigned.
    moved: Instant,
}

impl Scan {
    /// A scan with nothing to read.
    pub(super) fn new(mut client: Client, topic: TopicName) -> Self {
        client.set_isolation(Isolation::ReadCommitted);
        let mut consumer = Consumer::new(BTreeMap::new());
        consumer.limit_responses(RESPONSE_BYTES);
        Self { client, topic, consumer, unread: Ranges::default(), skipped: 0, moved: Instant::now() }
    }

    pub(super) fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: self.topic.clone(), partition }
    }

    /// The partitions of the topic, each with whether it has a leader.
    pub(super) async fn partitions(&mut self) -> Result<BTreeMap<i32, bool>, Error> {
        let topics = self.client.topics(Some(std::slice::from_ref(&self.topic))).await?;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.map(|partition| (partition.partition_index, partition.leader_id >= 0)).collect())
    }

    /// The offset of a position in each of these partitions.
    pub(super) async fn offsets(&mut self, partitions: &[i32], at: Position) -> Result<BTreeMap<i32, Offset>, Error> {
        let partitions: BTreeSet<_> = partitions.iter().map(|index| self.partition(*index)).collect();
        let offsets = self.client.offsets(&partitions, at).await?;
        Ok(offsets.into_iter().map(|(partition, offset)| (partition.partition, offset)).collect())
    }

    /// The offsets from a position to the current end of each of these partitions.
    pub(super) async fn ranges(&mut self, partitions: &[i32], from: Position) -> Result<Ranges, Error> {
        let starts = self.offsets(partitions, from).await?;
        let ends = self.offsets(partitions, Position::End).await?;
        Ok(starts.into_iter().filter_map(|(index, start)| Some((index, start..*ends.get(&index)?))).collect())
    }

    /// Reads these ranges instead of the current ones.
    pub(super) fn assign(&mut self, ranges: Ranges) {
        self.consumer.assign(ranges.iter().map(|(index, range)| (self.partition(index), range.start)).collect());
        (self.unread, self.moved) = (ranges, Instant::now());
    }

    pub(super) fn unread(&self) -> &Ranges {
        &self.unread
    }

    /// See [`Consumer::is_waiting`].
    pub(super) fn is_waiting(&self) -> bool {
        self.consumer.is_waiting()
    }

    /// See [`Consumer::bucket_wait`].
    pub(super) fn bucket_wait(&self) -> Option<BucketWait> {
        self.consumer.bucket_wait()
    }

    /// Fails if a partition has waited for the object store for too long, and no other partition has had records meanwhile.
    fn check_bucket_wait(&self) -> Result<(), Error> {
        let is_late = |wait: &BucketWait| wait.duration.min(self.moved.elapsed()) > BUCKET_TIMEOUT;
        let Some(wait) = self.bucket_wait().filter(is_late) else { return Ok(()) };
        let (message, code) = (Some(wait.to_string()), ErrorCode::RequestTimedOut.code());
        Err(Error::Refused { subject: Subject::Partition(wait.partition), code, message })
    }

    /// Number of offsets that were gone when they should have been read.
    pub(super) fn skipped(&self) -> i64 {
        self.skipped
    }

    /// Continues a partition at this offset. The partition is done if that is at or behind the end of its range.
    pub(super) fn advance(&mut self, index: i32, offset: Offset) {
        let Some(Range { end, .. }) = self.unread.get(index) else { return };
        self.unread.set(index, offset..end);
        let partition = self.partition(index);
        if offset < end {
            self.consumer.advance(&partition, offset);
        } else {
            self.consumer.remove(&partition);
        }
    }

    /// Waits for the next response, which may be empty. Goes on after a retriable error of the consumer, unless no
    /// partition has had records for the time `patience`. Fails if the bucket delivers nothing for too long, unless
    /// the patience is unlimited. Can be cancelled without losing records.
    pub(super) async fn fetch(&mut self, patience: Duration) -> Result<Vec<Fetched>, Error> {
        let begun = Instant::now();
        loop {
            let outcome = self.consumer.next(&mut self.client).await;
            for skipped in self.consumer.take_skipped() {
                let index = skipped.partition.partition;
                let end = self.unread.get(index).map_or(skipped.from, |range| range.end.min(skipped.to));
                self.skipped = self.skipped.saturating_add((end - skipped.from).max(0));
                self.advance(index, skipped.to);
            }
            let error = match outcome {
                Ok(fetched) if fetched.is_empty() && patience == Duration::MAX => return Ok(fetched),
                Ok(fetched) if fetched.is_empty() => return self.check_bucket_wait().map(|()| fetched),
                Ok(fetched) => {
                    self.moved = Instant::now();
                    return Ok(fetched);
                }
                Err(error) => error,
            };
            let is_unknown = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
            let is_late =
                if is_unknown { begun.elapsed() > UNKNOWN_TOPIC_TIMEOUT } else { self.moved.elapsed() > patience };
            if !error.is_retriable() || is_late {
                return Err(error);
            }
            if is_unknown {
                sleep(UNKNOWN_TOPIC_PAUSE).await;
            }
        }
    }

    /// Calls `visit` with each unread record of a response, and marks it as read, until `visit` breaks. Then another
    /// call continues behind that record. Waits for the memory to decompress, and for schemas.
    /// Can be cancelled without losing records.
    pub(super) async fn read(
        &mut self,
        fetched: &mut Fetched,
        mask: &TopicMask,
        mut visit: impl FnMut(Masked<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        self.read_unmasked(fetched, mask, move |record| visit(mask.apply(record))).await
    }

    /// As [`Self::read`], but `visit` gets the stored record. The schemas that `mask` needs for that record are loaded.
    pub(super) async fn read_unmasked(
        &mut self,
        fetched: &mut Fetched,
        mask: &TopicMask,
        mut visit: impl FnMut(ConsumedRecord<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let (index, memory) = (fetched.partition.partition, self.client.memory().clone());
        let (mut flow, mut reserved) = (ControlFlow::Continue(()), RecordMemory::SMALL_BATCH_BYTES);
        // One lookup for each record, so that the scan advances also if the schemas are not kept.
        let (mut lookup, mut looked_up) = (None, None);
        while let Some(Range { start: mut next, end }) = self.unread.get(index) {
            fetched.offset = next;
            let outcome = fetched.for_each_within(&memory.reserve(reserved).await, |record| {
                if record.offset >= end {
                    return Ok::<_, Error>(ControlFlow::Break(()));
                }
                lookup = mask.load_schemas(&record).filter(|_| looked_up != Some(record.offset));
                if lookup.is_some() {
                    looked_up = Some(record.offset);
                    return Ok(ControlFlow::Break(()));
                }
                next = record.offset + 1;
                flow = visit(record);
                Ok(if next < end { flow } else { ControlFlow::Break(()) })
            });
            if let Some(lookup) = lookup.take() {
                self.advance(index, next);
                lookup.await;
                continue;
            }
            self.advance(index, outcome.as_ref().map_or(next, |(next, _)| *next));
            let (start, Some(large)) = outcome? else { break };
            if reserved >= memory.batch_bytes() && start < end {
                let reason = format!(
                    "the batch at offset {start} has more than {} MiB, the limit of this reader; start at offset {}, or \
                     read it with `odradek consume`",
                    memory.batch_bytes() >> 20,
                    large.end
                );
                return Err(Error::Unreadable { subject: Subject::Partition(fetched.partition.clone()), reason });
            }
            reserved = large.bytes;
        }
        Ok(flow)
    }
}
