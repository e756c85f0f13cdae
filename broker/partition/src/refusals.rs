// SPDX-License-Identifier: Apache-2.0
//! Prevents a rejected batch from being overtaken by a later batch of the same producer
//! (docs/protocol/client-contract.md, "Producers without state").
//!
//! A log accepts any sequence number from a producer for which it holds no state, since that state may have expired.
//! Suppose that such a producer has two batches in flight, and the first is rejected. If the log accepted the second,
//! the first could never be appended, and some clients would nevertheless report it as delivered.
//!
//! Brokers therefore remember the lowest sequence number that they have rejected, and reject higher ones too. A leader
//! that may have missed such a rejection makes the client retry once. This restores the order, because clients begin
//! their retries with the oldest unacknowledged batch.
//!
//! The same retry protects the start of a transaction whose producer uses sequence numbers again
//! (docs/protocol/transactions.md, "Sequence numbers that are used again").

use std::collections::{BTreeMap, BTreeSet};

use odradek_log::AppendError as LogAppendError;
use odradek_model::{MonotonicTime, ProducerId, ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchHeader, BatchOrigin, ValidatedBatch};

use crate::Log;
use crate::error::AppendError;

/// How long a refusal is remembered, and how long a leader reckons with refusals that it has missed. Java's producer may
/// send a batch to an old leader for 5 minutes (`metadata.max.age.ms`), and gives it up after 2 (`delivery.timeout.ms`).
const REFUSAL_TIMEOUT_MS: i64 = 10 * 60_000;
/// How long a leader waits for the retry that it has asked for. Clients retry within a second (`retry.backoff.max.ms`). Without
/// a retry, the batch came from a closed connection, and may have been acknowledged long ago.
const PROBE_TIMEOUT_MS: i64 = 10_000;
/// Refusals of one partition, some 60 KB. Beyond that, producers without state need one more retry.
const MAX_PARTITION_REFUSALS: usize = 1_024;
/// Refusals of one broker before a partition is reached, some 1.3 MB. The same follows beyond that.
const MAX_EARLY_REFUSALS: usize = 16_384;

/// The position of a client's batch among those of its producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchSequence {
    producer: ProducerIdAndEpoch,
    first: i32,
    is_transactional: bool,
}

impl BatchSequence {
    /// `None` for a batch without sequence numbers.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        let producer = ProducerIdAndEpoch { id: header.producer_id, epoch: header.producer_epoch };
        (header.has_producer_id() && header.base_sequence >= 0).then_some(Self {
            producer,
            first: header.base_sequence,
            is_transactional: header.is_transactional(),
        })
    }

    pub(crate) fn has_same_producer(self, other: Self) -> bool {
        self.producer == other.producer
    }

    /// The earlier of two batches of one producer.
    pub(crate) fn earlier(self, other: Self) -> Self {
        if is_after(self.first, other.first) { other } else { self }
    }
}

/// Whether a sequence number is after another one. After 2^31 - 1 comes 0.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(sequence.wrapping_sub(other) & i32::MAX))
}

/// The lowest refused sequence number of a producer.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    sequence: i32,
    at: MonotonicTime,
    /// Whether the batch was refused only to make the client retry.
    is_probe: bool,
    is_transactional: bool,
}

impl Refusal {
    fn new(batch: BatchSequence, at: MonotonicTime) -> Self {
        Self { sequence: batch.first, at, is_probe: false, is_transactional: batch.is_transactional }
    }

    fn probe(batch: BatchSequence, at: MonotonicTime) -> Self {
        Self { is_probe: true, ..Self::new(batch, at) }
    }
}

fn is_recent(at: MonotonicTime, now: MonotonicTime) -> bool {
    now.millis_since(at) < REFUSAL_TIMEOUT_MS
}

/// At most `MAX` refusals.
#[derive(Debug)]
struct RefusalTable<K, const MAX: usize> {
    lowest: BTreeMap<K, Refusal>,
    /// When a refusal may last have been missed, if that is recent.
    missed_at: Option<MonotonicTime>,
}

impl<K, const MAX: usize> Default for RefusalTable<K, MAX> {
    fn default() -> Self {
        Self { lowest: BTreeMap::new(), missed_at: None }
    }
}

impl<K: Ord, const MAX: usize> RefusalTable<K, MAX> {
    fn is_empty(&self) -> bool {
        self.lowest.is_empty() && self.missed_at.is_none()
    }

    fn record(&mut self, key: K, refusal: Refusal) {
        let lowest = self.lowest.entry(key).or_insert(refusal);
        if !is_after(refusal.sequence, lowest.sequence) {
            *lowest = refusal;
        }
        // The highest keys stay until their retry, so some producers always get ahead.
        if self.lowest.len() > MAX {
            self.lowest.pop_first();
            self.missed_at = self.missed_at.max(Some(refusal.at));
        }
    }

    fn expire(&mut self, now: MonotonicTime) {
        self.lowest.retain(|_, refusal| is_recent(refusal.at, now));
        self.missed_at.take_if(|at| !is_recent(*at, now));
    }
}

/// The batches that a broker has refused before they reached a partition: the topic or the replica was unknown, the client
/// had no permission, or the batch was not valid. The next batch takes the refusal to the partition.
///
/// A `destination` stands for the partition and the client's principal, so that no client can stop the producers of another.
#[derive(Debug, Default)]
pub struct EarlyRefusals {
    table: RefusalTable<(ProducerIdAndEpoch, u64), MAX_EARLY_REFUSALS>,
    expired_at: Option<MonotonicTime>,
}

/// What a broker knows about the earlier batches of a producer. Pass it to
/// [`Partition::add_early_refusal`](crate::Partition::add_early_refusal) before the batch.
#[derive(Clone, Copy, Debug)]
#[must_use = "the batch may overtake a refused one"]
pub struct EarlyRefusal {
    producer: ProducerIdAndEpoch,
    lowest: Option<Refusal>,
    missed_at: Option<MonotonicTime>,
}

impl EarlyRefusal {
    /// The rejected batch, if the broker still knows it.
    pub(crate) fn batch(&self) -> Option<BatchSequence> {
        self.lowest.map(|lowest| BatchSequence {
            producer: self.producer,
            first: lowest.sequence,
            is_transactional: lowest.is_transactional,
        })
    }
}

impl EarlyRefusals {
    /// Whether [`Self::take`] returns `None` for all batches.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Remembers a refused batch.
    pub fn record(&mut self, destination: u64, batch: BatchSequence, now: MonotonicTime) {
        self.expire(now);
        self.table.record((batch.producer, destination), Refusal::new(batch, now));
    }

    /// Removes the refusal that concerns a batch which has reached its partition.
    pub fn take(&mut self, destination: u64, batch: BatchSequence, now: MonotonicTime) -> Option<EarlyRefusal> {
        self.expire(now);
        let (lowest, missed_at) = (self.table.lowest.remove(&(batch.producer, destination)), self.table.missed_at);
        (lowest.is_some() || missed_at.is_some()).then_some(EarlyRefusal {
            producer: batch.producer,
            lowest,
            missed_at,
        })
    }

    /// Reads the table at most once a second.
    fn expire(&mut self, now: MonotonicTime) {
        if self.expired_at.is_none_or(|at| now.millis_since(at) >= 1_000) {
            self.expired_at = Some(now);
            self.table.expire(now);
        }
    }
}

/// The batches that a replica has refused, in any role.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    table: RefusalTable<ProducerIdAndEpoch, MAX_PARTITION_REFUSALS>,
    /// When the replica last became leader.
    leads_since: Option<MonotonicTime>,
}

impl Refusals {
    /// Whether [`Self::admit`] admits all batches outside transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Whether [`Self::expire`] may free memory.
    pub(crate) fn has_batches(&self) -> bool {
        !self.table.lowest.is_empty()
    }

    /// Remembers a refused batch. Producers with state are included, since it may expire before their next batch.
    pub(crate) fn record(&mut self, batch: Option<BatchSequence>, now: MonotonicTime) {
        if let Some(batch) = batch {
            self.table.record(batch.producer, Refusal::new(batch, now));
        }
    }

    pub(crate) fn add_early(&mut self, early: EarlyRefusal) {
        self.table.missed_at = self.table.missed_at.max(early.missed_at);
        if let Some(lowest) = early.lowest {
            self.table.record(early.producer, lowest);
        }
    }

    /// A leader epoch begins. `has_predecessor`: clients may have sent batches to another broker or process.
    pub(crate) fn start_epoch(&mut self, has_predecessor: bool, log: &Log, now: MonotonicTime) {
        self.expire(Some(log), now);
        self.leads_since = Some(now);
        if has_predecessor {
            self.table.missed_at = Some(now);
        }
    }

    /// Forgets old refusals, and those of batches that are in the log by now. For a transactional batch, the log may contain
    /// other records with its sequence number, so its producer still has to retry once.
    pub(crate) fn expire(&mut self, log: Option<&Log>, now: MonotonicTime) {
        self.table.expire(now);
        self.table.lowest.retain(|producer, lowest| {
            let next = log.and_then(|log| log.next_sequence(*producer));
            let is_in_log = next.is_some_and(|next| is_after(next, lowest.sequence));
            lowest.is_probe |= is_in_log;
            !is_in_log || lowest.is_transactional
        });
    }

    /// Whether an arriving batch follows a rejection of its producer. A batch that is already queued when its successor is
    /// rejected is no retry, so it need not be the producer's oldest batch.
    pub(crate) fn may_be_retry(&self, batch: &ValidatedBatch) -> bool {
        BatchSequence::of(batch.header()).is_some_and(|batch| self.table.lowest.contains_key(&batch.producer))
    }

    /// Checks a batch right before its append. `admitted` has the producers whose batches precede it in the
    /// same write.
    pub(crate) fn admit(
        &mut self,
        batch: &ValidatedBatch,
        may_be_retry: bool,
        log: &Log,
        admitted: &mut BTreeSet<ProducerId>,
        now: MonotonicTime,
    ) -> Result<(), AppendError> {
        let Some(sequence) = BatchSequence::of(batch.header()) else { return Ok(()) };
        let BatchSequence { producer, first, is_transactional } = sequence;
        let retry = AppendError::FirstSequenceUnconfirmed { producer_id: producer.id, sequence: first };
        // The log itself requires that such a transaction begins with 0.
        let has_own_epoch = is_transactional && batch.origin() == BatchOrigin::Client(TransactionVersion::V2);
        let has_state = log.next_sequence(producer).is_some() && !log.may_follow_gap(batch);
        let opens_transaction =
            is_transactional && !log.has_open_transaction(producer) && !admitted.contains(&producer.id);
        if opens_transaction
            && has_state
            && !has_own_epoch
            && let Some(next) = log.next_sequence(producer)
        {
            if is_after(next, first) {
                // The log rejects this batch, but would accept the one behind it.
                self.table.record(producer, Refusal::probe(sequence, now));
                return Ok(());
            }
            if self.demand_retry_at_transaction_start(sequence, next, now) {
                return Err(retry);
            }
        }
        if has_own_epoch || has_state || admitted.contains(&producer.id) {
            if self.table.lowest.get(&producer).is_some_and(|lowest| !is_after(first, lowest.sequence)) {
                self.table.lowest.remove(&producer);
            }
            // The batches behind it in this write skip nothing.
            if log.next_sequence(producer) == Some(first) {
                admitted.insert(producer.id);
            }
            return Ok(());
        }
        // The leadership may have moved away and back without this replica knowing it yet. A transaction would fail if
        // its first batch had gone to the other leader, so it always pays the retry.
        let needs_no_retry = first == 0 || (self.table.missed_at.is_none() && !is_transactional);
        let is_oldest = match self.table.lowest.get(&producer) {
            None => needs_no_retry,
            Some(lowest) if !is_after(first, lowest.sequence) => may_be_retry || needs_no_retry,
            Some(lowest) if self.may_be_appended(lowest, log, now) => false,
            Some(lowest) if lowest.is_probe && now.millis_since(lowest.at) >= PROBE_TIMEOUT_MS => false,
            // After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would abort its transaction.
            Some(lowest) if lowest.is_probe => return Err(retry),
            Some(lowest) => {
                let (producer_id, expected) = (producer.id, lowest.sequence);
                return Err(LogAppendError::OutOfOrderSequence { producer_id, found: first, expected }.into());
            }
        };
        self.table.lowest.remove(&producer);
        if !is_oldest {
            self.table.record(producer, Refusal::probe(sequence, now));
            return Err(retry);
        }
        admitted.insert(producer.id);
        Ok(())
    }

    /// Returns whether a batch that would open a transaction has to be sent again, because it may follow a rejected batch with a
    /// sequence number below `next`, which the log expects. The client would take its acknowledgement for an acknowledgement of
    /// both. If the rejected batch was only an outdated retry, the client repeats this batch, and that is admitted.
    fn demand_retry_at_transaction_start(&mut self, batch: BatchSequence, next: i32, now: MonotonicTime) -> bool {
        let Some(lowest) = self.table.lowest.get_mut(&batch.producer) else { return false };
        if is_after(next, lowest.sequence) {
            *lowest = Refusal::probe(BatchSequence { first: next, ..batch }, now);
            return true;
        }
        // After OUT_OF_ORDER_SEQUENCE_NUMBER for the batches behind that one, librdkafka would abort its transaction.
        lowest.is_probe && is_after(batch.first, lowest.sequence) && now.millis_since(lowest.at) < PROBE_TIMEOUT_MS
    }

    /// Whether another leader may have appended the refused batch since, and the log has lost the state of its producer.
    /// OUT_OF_ORDER_SEQUENCE_NUMBER for the next batch would then be fatal for librdkafka.
    fn may_be_appended(&self, refusal: &Refusal, log: &Log, now: MonotonicTime) -> bool {
        let may_have_expired = now.millis_since(refusal.at) >= log.producer_id_expiration_ms();
        Some(refusal.at) < self.leads_since && (log.local_start().0 > 0 || may_have_expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(id: ProducerId, first: i32) -> BatchSequence {
        BatchSequence { producer: ProducerIdAndEpoch { id, epoch: 0 }, first, is_transactional: false }
    }

    #[test]
    fn the_lowest_sequence_is_kept_across_the_wrap() {
        let (mut early, now) = (EarlyRefusals::default(), MonotonicTime(0));
        for first in [0, i32::MAX - 1, 3, i32::MAX] {
            early.record(1, batch(7, first), now);
        }
        assert!(early.take(2, batch(7, 4), now).is_none(), "another principal or partition");
        let lowest = early.take(1, batch(7, 4), now).and_then(|early| early.lowest);
        assert_eq!(lowest.map(|lowest| lowest.sequence), Some(i32::MAX - 1));
        assert!(early.is_empty());
    }

    #[test]
    fn a_full_table_reports_that_it_has_missed_refusals() {
        let (mut early, now) = (EarlyRefusals::default(), MonotonicTime(0));
        for id in 0..=MAX_EARLY_REFUSALS {
            early.record(1, batch(id as ProducerId, 0), now);
        }
        assert_eq!(early.table.lowest.len(), MAX_EARLY_REFUSALS);
        let evicted = early.take(1, batch(0, 1), now).expect("it may have been refused");
        assert!(evicted.lowest.is_none() && evicted.missed_at.is_some());
        assert!(early.take(1, batch(1, 1), MonotonicTime(REFUSAL_TIMEOUT_MS)).is_none());
        assert!(early.is_empty());
    }
}
