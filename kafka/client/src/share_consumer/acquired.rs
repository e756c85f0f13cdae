// SPDX-License-Identifier: Apache-2.0
//! The records in a ShareFetch response that are locked for this member. The batches of the response can contain other
//! records too. A batch stays compressed until a caller reads the jobs in it.

use std::fmt::Debug;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{Offset, TopicPartition};
use odradek_wire::messages::AcquiredRecords;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::consumer::{ConsumedRecord, Fetched};
use crate::error::{Error, Subject};
use crate::memory::{RecordMemory, Reservation};

/// What a header counts in addition to its bytes, so that the number of empty headers is bounded too.
const HEADER_OVERHEAD_BYTES: usize = 32;
/// The largest `share.partition.max.record.locks`. Brokers before Kafka 4.2 lock whole batches.
const MAX_PARTITION_JOBS: usize = 10_000;

/// Memory for batches that wait for a caller, so that they do not occupy a shared [`RecordMemory`].
pub trait RetainBatches: Debug + Send + Sync {
    /// A copy, or `None` if there is no memory for it. Jobs without a caller are then released at once.
    fn retain(&self, batches: &[u8]) -> Option<Bytes>;
}

/// Names one delivery of a record by one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub partition: i32,
    pub offset: Offset,
    /// Numbers the consumer's fetches. The delivery count would not do: it can repeat after a change of the leader.
    pub fetch: u64,
}

/// Batches, and the memory to decompress those that have jobs.
#[derive(Debug)]
struct Source {
    fetched: Fetched,
    memory: RecordMemory,
    batch_bytes: usize,
}

/// A record that stays locked until it is acknowledged, its lock expires or the consumer closes.
#[derive(Debug)]
pub struct Job {
    pub receipt: Receipt,
    /// 1 at the first delivery.
    pub delivery_count: i16,
    /// Size of key, value and headers, with 32 more bytes for each header.
    pub bytes: usize,
    /// The end of the lock, late by the time that the leader's response took.
    pub expires: Instant,
    /// The job is released if no caller has it by then.
    pub(super) kept_until: Instant,
    source: Arc<Source>,
}

impl Job {
    pub fn partition(&self) -> &TopicPartition {
        &self.source.fetched.partition
    }

    /// How long the lock still lasts.
    pub fn lock_time(&self) -> Duration {
        self.expires.saturating_duration_since(Instant::now())
    }
}

/// The jobs of one call. When it is dropped without [`Self::claim`], they go to the consumer's next caller, within the
/// same delivery attempt.
#[derive(Debug, Default)]
pub struct Jobs {
    pub(super) jobs: Vec<Job>,
    pub(super) unclaimed: Option<mpsc::UnboundedSender<Vec<Job>>>,
}

impl Jobs {
    pub fn as_slice(&self) -> &[Job] {
        &self.jobs
    }

    /// Takes the first `count` jobs permanently, and frees their batches.
    pub fn claim(mut self, count: usize) {
        self.jobs.drain(..count.min(self.jobs.len()));
    }

    /// Takes these jobs permanently, and leaves the others.
    pub fn remove(&mut self, receipts: &[Receipt]) {
        self.jobs.retain(|job| !receipts.contains(&job.receipt));
    }

    /// Calls `read` with each job and its record, in order, until it fails. Waits for the memory to decompress.
    ///
    /// # Errors
    /// Returns [`Error::Unreadable`] if a batch is corrupt or cannot be decompressed, and passes on the first error
    /// from `read`.
    pub async fn for_each<E: From<Error>>(
        &self,
        read: impl FnMut(&Job, ConsumedRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(first) = self.jobs.first() else { return Ok(()) };
        self.for_each_within(&first.source.memory.reserve(self.batch_bytes()).await, read)
    }

    /// The size to reserve for [`Self::for_each_within`].
    pub fn batch_bytes(&self) -> usize {
        self.jobs.iter().map(|job| job.source.batch_bytes).max().unwrap_or(0)
    }

    /// As [`Self::for_each`], with a reservation of [`Self::batch_bytes`].
    ///
    /// # Errors
    /// Returns [`Error::Unreadable`] if a batch is corrupt or cannot be decompressed, and passes on the first error
    /// from `read`.
    pub fn for_each_within<E: From<Error>>(
        &self,
        reservation: &Reservation,
        mut read: impl FnMut(&Job, ConsumedRecord<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        for run in self.jobs.chunk_by(is_followed_by) {
            let fetched = Fetched { offset: run[0].receipt.offset, ..run[0].source.fetched.clone() };
            let mut jobs = run.iter().peekable();
            fetched.for_each_within(reservation, |record| {
                if let Some(job) = jobs.next_if(|job| job.receipt.offset == record.offset) {
                    read(job, record)?;
                }
                Ok::<_, E>(if jobs.peek().is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })?;
        }
        Ok(())
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        if let Some(unclaimed) = self.unclaimed.take().filter(|_| !self.jobs.is_empty()) {
            _ = unclaimed.send(std::mem::take(&mut self.jobs));
        }
    }
}

fn is_followed_by(one: &Job, next: &Job) -> bool {
    Arc::ptr_eq(&one.source, &next.source) && one.receipt.offset < next.receipt.offset
}

/// What the jobs of a response have in common. See [`Job`] and [`Receipt`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub(super) fetch: u64,
    pub(super) expires: Instant,
    pub(super) kept_until: Instant,
}

/// The result of a fetch for one partition.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    pub(super) jobs: Vec<Job>,
    /// The acquired offsets without a record: transaction markers, and records that compaction has removed.
    pub(super) gaps: Vec<RangeInclusive<Offset>>,
    /// Why some records are neither jobs nor gaps. Their locks expire, and meanwhile other jobs pass them.
    pub(super) unreadable: Option<Error>,
}

impl Acquired {
    pub(super) async fn read(
        partition: TopicPartition,
        batches: Bytes,
        mut ranges: Vec<AcquiredRecords>,
        terms: Terms,
        memory: &RecordMemory,
    ) -> Self {
        ranges.sort_by_key(|range| range.first_offset);
        let (mut acquired, mut batch_bytes) = (Self::default(), RecordMemory::SMALL_BATCH_BYTES);
        let mut fetched = Fetched { partition, offset: 0, batches, aborted: Vec::new(), received: Instant::now() };
        while let Some(first) = range_from(&ranges, fetched.offset) {
            fetched.offset = fetched.offset.max(first.first_offset);
            let source = Arc::new(Source { fetched: fetched.clone(), memory: memory.clone(), batch_bytes });
            let unreadable =
                |reason| Error::Unreadable { subject: Subject::Partition(source.fetched.partition.clone()), reason };
            let outcome = fetched.for_each_within(&memory.reserve(batch_bytes).await, |record| {
                let Some(range) = range_from(&ranges, record.offset) else { return Ok(ControlFlow::Break(())) };
                if acquired.jobs.len() == MAX_PARTITION_JOBS {
                    return Err(unreadable(format!("the leader has locked more than {MAX_PARTITION_JOBS} records")));
                }
                if range.first_offset <= record.offset {
                    acquired.jobs.push(new_job(&source, &record, range.delivery_count, terms));
                }
                Ok(ControlFlow::Continue(()))
            });
            match outcome {
                Ok((_, None)) => break,
                Ok((start, Some(large))) if batch_bytes < memory.batch_bytes() => {
                    (fetched.offset, batch_bytes) = (start, large.bytes);
                }
                Ok((start, Some(large))) => {
                    if range_from(&ranges, start).is_some_and(|range| range.first_offset < large.end) {
                        let limit = memory.batch_bytes() >> 20;
                        let reason =
                            format!("the batch at offset {start} has more than {limit} MiB, the limit of this reader");
                        acquired.unreadable = Some(unreadable(reason));
                    }
                    fetched.offset = large.end;
                }
                Err(error) => {
                    acquired.unreadable = Some(error);
                    break;
                }
            }
        }
        if acquired.unreadable.is_none() {
            acquired.gaps = gaps(&ranges, &acquired.jobs);
        }
        acquired
    }
}

/// The first of the ascending ranges that does not end before `offset`.
fn range_from(ranges: &[AcquiredRecords], offset: Offset) -> Option<&AcquiredRecords> {
    ranges.get(ranges.partition_point(|range| range.last_offset < offset))
}

fn new_job(source: &Arc<Source>, record: &ConsumedRecord<'_>, delivery_count: i16, terms: Terms) -> Job {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = record.headers.iter().map(|header| HEADER_OVERHEAD_BYTES + header.key.len() + size(header.value));
    Job {
        receipt: Receipt { partition: source.fetched.partition.partition, offset: record.offset, fetch: terms.fetch },
        delivery_count,
        bytes: size(record.key) + size(record.value) + headers.sum::<usize>(),
        expires: terms.expires,
        kept_until: terms.kept_until,
        source: Arc::clone(source),
    }
}

fn gaps(ranges: &[AcquiredRecords], jobs: &[Job]) -> Vec<RangeInclusive<Offset>> {
    let (mut offsets, mut gaps) = (jobs.iter().map(|job| job.receipt.offset).peekable(), Vec::new());
    for range in ranges {
        let mut next = range.first_offset;
        while let Some(offset) = offsets.next_if(|offset| *offset <= range.last_offset) {
            gaps.extend((next < offset).then(|| next..=offset - 1));
            next = offset.saturating_add(1);
        }
        gaps.extend((next <= range.last_offset).then_some(next..=range.last_offset));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicName;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    /// Each batch has its base offset and four values of its size. Also returns the offsets and counts of the jobs.
    async fn acquire(batches: &[(Offset, usize)], ranges: &[(Offset, Offset, i16)]) -> (Acquired, Vec<(Offset, i16)>) {
        let batches = batches.iter().flat_map(|&(offset, size)| {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for _ in 0..4 {
                builder.append(0, None, Some(&vec![0; size]), &[]);
            }
            let mut batch = builder.build().to_vec();
            odradek_records::assign(&mut batch, offset, 0, None);
            batch
        });
        let ranges = ranges.iter().map(|&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        });
        let partition = TopicPartition { topic: TopicName::new("t").unwrap(), partition: 0 };
        let terms = Terms { fetch: 0, expires: Instant::now(), kept_until: Instant::now() };
        let memory = RecordMemory::new(1 << 20);
        let mut acquired = Acquired::read(partition, batches.collect(), ranges.collect(), terms, &memory).await;
        let (jobs, mut read) = (Jobs { jobs: std::mem::take(&mut acquired.jobs), unclaimed: None }, Vec::new());
        let outcome = jobs.for_each(|job, record| {
            read.push((record.offset, job.delivery_count));
            Ok::<_, Error>(())
        });
        outcome.await.unwrap();
        (acquired, read)
    }

    #[tokio::test]
    async fn only_acquired_records_are_read_and_the_other_acquired_offsets_are_gaps() {
        let (acquired, read) = acquire(&[(0, 1), (6, 100_000)], &[(1, 1, 2), (3, 6, 1), (9, 11, 3)]).await;
        assert_eq!(read, [(1, 2), (3, 1), (6, 1), (9, 3)]);
        assert_eq!(acquired.gaps, [4..=5, 10..=11]);
    }

    #[tokio::test]
    async fn a_batch_that_is_too_large_is_no_gap_and_hides_no_other_job() {
        let (acquired, read) = acquire(&[(0, 1), (4, 300_000), (8, 1)], &[(3, 8, 1)]).await;
        assert_eq!(read, [(3, 1), (8, 1)]);
        assert!(acquired.gaps.is_empty() && acquired.unreadable.is_some());
    }
}
