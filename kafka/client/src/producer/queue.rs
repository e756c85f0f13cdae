// SPDX-License-Identifier: Apache-2.0
//! Queues the records for one partition, and manages their batches, sequence numbers and retries (KIP-98). It does no
//! I/O, and takes the time as a parameter.
//!
//! A leader recognises a duplicate batch by its producer id and sequence numbers, not by its records. The queue
//! therefore follows these rules:
//!
//! - Only one batch is in flight at a time, and a retry uses the same records, producer id and sequence number.
//! - That sequence number is reused for other records only if every attempt was rejected before the append.
//! - After a batch with an unknown outcome, the partition never uses that producer id again.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{Offset, Timestamp};
use odradek_records::{BatchOptions, Compression, increment_sequence};
use odradek_wire::ErrorCode;
use tokio::time::Instant;

use super::planted::{Planted, PlantedBug};
use super::write::{NewRecord, RECORD_OVERHEAD_BYTES, WriteError, Written, refuses_producer_id};
use crate::error::Error;
use crate::retry::{FIRST_PAUSE, MAX_PAUSE};

/// Uncompressed size of a batch, unless a single record is larger. The default of `max.message.bytes` is 1 MiB.
const MAX_BATCH_BYTES: usize = 1_000_000;
/// Records for which an empty queue keeps its memory.
const IDLE_CAPACITY: usize = 4;

/// The number of a write, and the index of a record in it. Ordered by arrival.
pub(super) type RecordId = (u64, usize);

/// A record without a result.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) id: RecordId,
    pub(super) record: NewRecord,
    pub(super) chosen_partition: Option<i32>,
    pub(super) arrived: Instant,
    pub(super) compression: Compression,
    pub(super) stops_at_failure: bool,
}

const _: () = assert!(2 * size_of::<Pending>() + size_of::<Result<Written, WriteError>>() <= RECORD_OVERHEAD_BYTES);

/// What the queues of a producer have in common.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Producer id and epoch for queues without one. Invariant: their partitions have no batch with it.
    pub(super) fresh_id: Option<(i64, i16)>,
    /// Results that the producer has not passed on yet.
    pub(super) results: Vec<(RecordId, Result<Written, WriteError>)>,
    pub(super) planted: Planted,
}

/// How an attempt has ended.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// Both numbers are -1 if the response does not have them.
    Acknowledged { base_offset: Offset, append_time: Timestamp },
    /// No connection was established.
    Unsent(Arc<Error>),
    /// The response is missing, or has an error. `culprits` are the records that it names, by index (KIP-467).
    Failed { cause: Arc<Error>, culprits: BTreeMap<usize, Arc<Error>> },
}

/// The first records of a queue, from their first attempt on.
#[derive(Clone, Copy, Debug)]
struct Batch {
    records: usize,
    is_in_flight: bool,
    /// Whether an attempt that has ended may have been appended.
    may_be_written: bool,
}

/// The last failure of a queue that backs off.
#[derive(Debug)]
struct Backoff {
    cause: Arc<Error>,
    pause: Duration,
    until: Instant,
}

#[derive(Debug)]
pub(super) struct Queue {
    partition: i32,
    /// In the order of arrival. Bounded by `max_waiting_bytes`.
    records: VecDeque<Pending>,
    batch: Option<Batch>,
    /// `None` until it is needed, and without idempotence.
    producer_id: Option<(i64, i16)>,
    /// Sequence of the first record.
    sequence: i32,
    /// Is halved by a refused batch, which isolates a culprit and adapts to `max.message.bytes`; grows with successes.
    max_batch_records: usize,
    backoff: Option<Backoff>,
}

impl Queue {
    pub(super) fn new(partition: i32) -> Self {
        let (records, max_batch_records) = (VecDeque::new(), usize::MAX);
        Self { partition, records, batch: None, producer_id: None, sequence: 0, max_batch_records, backoff: None }
    }

    pub(super) fn push(&mut self, record: Pending) {
        self.records.push_back(record);
    }

    /// When the oldest record has arrived; `None` if the queue is empty.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.records.front().map(|record| record.arrived)
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.batch.is_some_and(|batch| batch.is_in_flight)
    }

    pub(super) fn is_retrying(&self) -> bool {
        self.backoff.is_some()
    }

    /// Whether records wait for the next batch.
    pub(super) fn is_collecting(&self) -> bool {
        self.records.len() > self.batch.map_or(0, |batch| batch.records)
    }

    /// Whether an attempt is due.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        !self.records.is_empty() && !self.is_in_flight() && self.backoff.as_ref().is_none_or(|last| last.until <= now)
    }

    /// Takes the fresh producer id unless the queue has one. False if there is none.
    pub(super) fn acquire_producer_id(&mut self, ledger: &Ledger) -> bool {
        self.producer_id = self.producer_id.or(ledger.fresh_id);
        self.producer_id.is_some()
    }

    /// Also before the queue is dropped: a later queue of the partition begins with sequence 0.
    pub(super) fn retire_producer_id(&mut self, ledger: &mut Ledger) {
        if self.producer_id.take() == ledger.fresh_id {
            ledger.fresh_id = None;
        }
        self.sequence = 0;
    }

    /// Begins an attempt of a queue that is ready, and returns the batch.
    pub(super) fn begin_attempt(&mut self) -> (BatchOptions, impl Iterator<Item = &NewRecord>) {
        let compression = self.records[0].compression;
        let batch = self.batch.get_or_insert_with(|| {
            let mut bytes = 0;
            let fitting = self.records.iter().take(self.max_batch_records).take_while(|next| {
                bytes += next.record.encoded_bytes();
                bytes <= MAX_BATCH_BYTES && next.compression == compression
            });
            Batch { records: fitting.count().max(1), is_in_flight: false, may_be_written: false }
        });
        assert!(!batch.is_in_flight, "a partition has one attempt at a time");
        batch.is_in_flight = true;
        let mut options = BatchOptions { compression, ..BatchOptions::default() };
        if let Some((producer_id, producer_epoch)) = self.producer_id {
            options = BatchOptions { producer_id, producer_epoch, base_sequence: self.sequence, ..options };
        }
        (options, self.records.iter().take(batch.records).map(|pending| &pending.record))
    }

    pub(super) fn end_attempt(&mut self, outcome: Outcome, now: Instant, ledger: &mut Ledger) {
        let batch = self.batch.as_mut().expect("a batch stays while it is in flight");
        batch.is_in_flight = false;
        let (cause, culprits) = match outcome {
            Outcome::Acknowledged { base_offset, append_time } => {
                return self.acknowledge(base_offset, append_time, ledger);
            }
            Outcome::Unsent(cause) => (cause, BTreeMap::new()),
            Outcome::Failed { cause, culprits } => {
                batch.may_be_written |= !cause.code().is_some_and(precedes_append);
                (cause, culprits)
            }
        };
        let Batch { records, may_be_written, .. } = *batch;
        if cause.code().is_some_and(refuses_records) && records > 1 {
            self.remove_culprits(cause, &culprits, ledger);
        } else if cause.code().is_some_and(refuses_producer_id) {
            self.abandon_batch(&cause, ledger);
            self.back_off(cause, now);
        } else if cause.is_retriable() && !cause.code().is_some_and(refuses_records) {
            self.back_off(cause, now);
        } else if may_be_written {
            self.abandon_batch(&cause, ledger);
        } else {
            self.batch = None;
            self.fail(0..records, false, |_| Some(&cause), ledger);
        }
        self.release_unused();
    }

    /// Fails the records for which `is_late` holds, which are the oldest, except those in flight. `cause` is for a queue
    /// without an error of its own.
    pub(super) fn expire(&mut self, is_late: impl Fn(Instant) -> bool, cause: &Arc<Error>, ledger: &mut Ledger) {
        if !self.oldest().is_some_and(&is_late) {
            return;
        }
        let cause = Arc::clone(self.backoff.as_ref().map_or(cause, |last| &last.cause));
        if !self.is_in_flight() {
            self.abandon_batch(&cause, ledger);
        }
        let start = self.batch.map_or(0, |batch| batch.records);
        let late = self.records.iter().skip(start).take_while(|record| is_late(record.arrived)).count();
        self.fail(start..start + late, false, |_| Some(&cause), ledger);
        self.release_unused();
    }

    /// Removes all records that are not in flight. Returns those that are certainly not written, and fails the others.
    pub(super) fn withdraw(&mut self, cause: &Arc<Error>, ledger: &mut Ledger) -> Vec<Pending> {
        if !self.is_in_flight() {
            self.abandon_batch(cause, ledger);
        }
        let records = self.records.drain(self.batch.map_or(0, |batch| batch.records)..).collect();
        self.release_unused();
        records
    }

    fn acknowledge(&mut self, base_offset: Offset, append_time: Timestamp, ledger: &mut Ledger) {
        let records = self.batch.take().map_or(0, |batch| batch.records);
        for (pending, index) in self.records.drain(..records).zip(0..) {
            let offset = if base_offset < 0 { -1 } else { base_offset.saturating_add(index) };
            let timestamp = if append_time < 0 { pending.record.timestamp } else { append_time };
            ledger.results.push((pending.id, Ok(Written { partition: self.partition, offset, timestamp })));
        }
        self.sequence = increment_sequence(self.sequence, records as i32);
        self.max_batch_records = self.max_batch_records.saturating_add(records.div_ceil(4));
        self.backoff = None;
        self.release_unused();
    }

    /// Handles a batch of several records that the leader has refused for its contents or its size.
    fn remove_culprits(&mut self, cause: Arc<Error>, culprits: &BTreeMap<usize, Arc<Error>>, ledger: &mut Ledger) {
        let Some(Batch { records, may_be_written, .. }) = self.batch else { return };
        // A leader names only the first culprits, so a whole batch for each few of them would take quadratic time.
        self.max_batch_records = (records / 2).max(2 * culprits.range(..records).count());
        let earlier = self.backoff.take().map_or(cause, |last| last.cause);
        if may_be_written {
            // The settings may have changed since an attempt that was appended. The callers can retry.
            self.abandon_batch(&earlier, ledger);
        } else {
            self.batch = None;
            self.fail(0..records, false, |index| culprits.get(&index), ledger);
        }
    }

    /// Ends the retries of the batch. Its records fail if they may be written, and otherwise wait for another batch.
    fn abandon_batch(&mut self, cause: &Arc<Error>, ledger: &mut Ledger) {
        let Some(batch) = self.batch.take() else { return };
        if ledger.planted.has(PlantedBug::ProducerIdKept) && batch.may_be_written {
            return self.fail(0..batch.records, true, |_| Some(cause), ledger);
        }
        self.retire_producer_id(ledger);
        if batch.may_be_written {
            self.fail(0..batch.records, true, |_| Some(cause), ledger);
        }
    }

    /// Fails the records in `range` that have a cause, and their successors in writes that stop at a failure.
    fn fail<'a>(
        &mut self,
        range: std::ops::Range<usize>,
        may_be_written: bool,
        cause_of: impl Fn(usize) -> Option<&'a Arc<Error>>,
        ledger: &mut Ledger,
    ) {
        let (mut kept, mut stopped) = (Vec::new(), None);
        for index in 0.. {
            let Some(record) = self.records.pop_front() else { break };
            let inherited = stopped.filter(|(write, _)| *write == record.id.0).map(|(_, cause)| cause);
            let own = if range.contains(&index) { cause_of(index) } else { None };
            let Some(cause) = own.or(inherited) else {
                kept.push(record);
                if index >= range.end {
                    break;
                }
                continue;
            };
            stopped = record.stops_at_failure.then_some((record.id.0, cause));
            let may_be_written = may_be_written && own.is_some();
            let error = WriteError { partition: self.partition, cause: Arc::clone(cause), may_be_written };
            ledger.results.push((record.id, Err(error)));
        }
        for record in kept.into_iter().rev() {
            self.records.push_front(record);
        }
    }

    fn back_off(&mut self, cause: Arc<Error>, now: Instant) {
        let pause = self.backoff.as_ref().map_or(FIRST_PAUSE / 4, |last| (last.pause * 2).min(MAX_PAUSE));
        self.backoff = Some(Backoff { cause, pause, until: now + pause });
    }

    fn release_unused(&mut self) {
        if self.records.is_empty() {
            (self.backoff, self.max_batch_records) = (None, usize::MAX);
        }
        // The callers' budgets do not cover the space of records that have left.
        if self.records.capacity() > 4 * self.records.len() {
            self.records.shrink_to(IDLE_CAPACITY.max(2 * self.records.len()));
        }
    }
}

/// Whether the leader refuses the size of a batch, or some of its records.
fn refuses_records(code: ErrorCode) -> bool {
    use ErrorCode::{CorruptMessage, InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    matches!(code, CorruptMessage | InvalidRecord | InvalidTimestamp | MessageTooLarge | RecordListTooLarge)
}

/// Whether an attempt with this error has left nothing in the topic. NOT_LEADER_OR_FOLLOWER is not among them: it also
/// ends the wait for the followers (`DelayedProduce` in Kafka).
fn precedes_append(code: ErrorCode) -> bool {
    refuses_records(code)
        || refuses_producer_id(code)
        || matches!(
            code,
            ErrorCode::NotEnoughReplicas
                | ErrorCode::TopicAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::InvalidTopicException
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnsupportedCompressionType
                | ErrorCode::PolicyViolation
        )
}
