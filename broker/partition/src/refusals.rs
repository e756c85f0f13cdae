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
//! The same retry protects the transactions of a producer that uses sequence numbers again
//! (docs/protocol/transactions.md, "Sequence numbers that are used again").

use std::collections::BTreeMap;

use odradek_log::AppendError as LogAppendError;
use odradek_model::{MonotonicTime, ProducerId, ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{BatchHeader, BatchOrigin, ValidatedBatch, increment_sequence};

use crate::Log;
use crate::error::AppendError;

/// How long a refusal is remembered, and how long a leader reckons with refusals that it has missed. Java's producer may
/// send a batch to an old leader for 5 minutes (`metadata.max.age.ms`), and gives it up after 2 (`delivery.timeout.ms`).
const REFUSAL_TIMEOUT_MS: i64 = 10 * 60_000;
/// How long a leader waits for the retry that it has asked for. Clients retry within a second (`retry.backoff.max.ms`). Without
/// a retry, the batch came from a closed connection, and may have been acknowledged long ago.
const PROBE_TIMEOUT_MS: i64 = 10_000;
/// Refusals of one partition, some 80 KB. Beyond that, the leader has missed a refusal, and makes producers retry.
const MAX_PARTITION_REFUSALS: usize = 1_024;
/// Refusals of one broker before a partition is reached, some 1.6 MB. Beyond that, the same follows for the
/// producers on the connection of the refused batch.
const MAX_EARLY_REFUSALS: usize = 16_384;

/// The software that a transactional producer has named (KIP-511). It decides which retries the leader asks for as a precaution.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProducerSoftware {
    /// librdkafka repeats a batch byte for byte, but may give its sequence number to other records after an abort. It gets all
    /// of these retries.
    Librdkafka,
    /// Any other name. Such a client retries only a batch that would open its transaction, or for which the log has no state.
    Other,
    /// A client without a name, such as KafkaJS, gets none of these retries. KafkaJS would repeat its whole request and choose
    /// the partitions again, and so lose or repeat records. It needs no precaution, because it waits for each response of a broker
    /// before it sends the next batch there.
    Unnamed,
}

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

    /// The error that makes the client begin again with its oldest batch.
    fn retry_error(self) -> AppendError {
        AppendError::FirstSequenceUnconfirmed { producer_id: self.producer.id, sequence: self.first }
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
    /// The value of `Refusals::count` since which the partition has remembered a refusal of this producer. A batch that has
    /// arrived before is no retry, so it need not be the producer's oldest batch.
    since: u64,
    /// Whether the batch was refused only to make the client retry.
    is_probe: bool,
    is_transactional: bool,
}

impl Refusal {
    fn new(batch: BatchSequence, at: MonotonicTime) -> Self {
        Self { sequence: batch.first, at, since: 0, is_probe: false, is_transactional: batch.is_transactional }
    }

    fn probe(batch: BatchSequence, at: MonotonicTime) -> Self {
        Self { is_probe: true, ..Self::new(batch, at) }
    }
}

fn is_recent(at: MonotonicTime, now: MonotonicTime) -> bool {
    now.millis_since(at) < REFUSAL_TIMEOUT_MS
}

/// At most `MAX` refusals. A new one never displaces another producer's refusal.
#[derive(Debug)]
struct RefusalTable<K, const MAX: usize> {
    lowest: BTreeMap<K, Refusal>,
}

impl<K, const MAX: usize> Default for RefusalTable<K, MAX> {
    fn default() -> Self {
        Self { lowest: BTreeMap::new() }
    }
}

impl<K: Ord, const MAX: usize> RefusalTable<K, MAX> {
    fn is_full(&self) -> bool {
        self.lowest.len() >= MAX
    }

    /// Returns false if there is no room for the refusal.
    fn record(&mut self, key: K, refusal: Refusal) -> bool {
        if self.is_full() && !self.lowest.contains_key(&key) {
            return false;
        }
        let lowest = self.lowest.entry(key).or_insert(refusal);
        if !is_after(refusal.sequence, lowest.sequence) {
            *lowest = Refusal { since: lowest.since, ..refusal };
        }
        true
    }

    fn expire(&mut self, now: MonotonicTime) {
        self.lowest.retain(|_, refusal| is_recent(refusal.at, now));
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
    pub(crate) taken_at: MonotonicTime,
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
    /// Whether no refusal is remembered.
    pub fn is_empty(&self) -> bool {
        self.table.lowest.is_empty()
    }

    /// Remembers a refused batch. Returns false if the table is full. The caller then has to pass this time to [`Self::take`] for
    /// all later batches of the same connection. A client begins a new connection with its oldest batch, so a flood of refusals
    /// does not affect other connections.
    #[must_use = "later batches may overtake a refusal that is not remembered"]
    pub fn record(&mut self, destination: u64, batch: BatchSequence, now: MonotonicTime) -> bool {
        self.expire(now);
        self.table.record((batch.producer, destination), Refusal::new(batch, now))
    }

    /// Removes the refusal that concerns a batch which has reached its partition. `missed_at` is the last time at which
    /// [`Self::record`] has returned false for the batch's connection.
    pub fn take(
        &mut self,
        destination: u64,
        batch: BatchSequence,
        missed_at: Option<MonotonicTime>,
        now: MonotonicTime,
    ) -> Option<EarlyRefusal> {
        self.expire(now);
        let lowest = self.table.lowest.remove(&(batch.producer, destination));
        let missed_at = missed_at.filter(|at| is_recent(*at, now));
        let refusal = EarlyRefusal { producer: batch.producer, lowest, missed_at, taken_at: now };
        (lowest.is_some() || missed_at.is_some()).then_some(refusal)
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
    /// When a refusal may last have been missed, if that is recent.
    missed_at: Option<MonotonicTime>,
    /// The transactional producers of KIP-98 that `missed_at` does not concern: each has been asked to retry, or has
    /// begun with its oldest batch, and none of its refusals has been missed since. A flood cannot displace these entries.
    /// Only a batch that the coordinator has confirmed adds one, so the limit on transactional ids bounds them.
    tracked: BTreeMap<ProducerId, Refusal>,
    /// The number of refusals so far.
    count: u64,
    /// When the table was last emptied because it was full.
    emptied_at: Option<MonotonicTime>,
    /// When the replica last became leader.
    leads_since: Option<MonotonicTime>,
}

impl Refusals {
    /// Whether [`Self::admit`] admits all batches outside transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.table.lowest.is_empty() && self.missed_at.is_none()
    }

    /// Whether [`Self::expire`] may free memory.
    pub(crate) fn has_batches(&self) -> bool {
        !self.table.lowest.is_empty() || !self.tracked.is_empty()
    }

    /// The position of an arriving batch among the refusals, for [`Self::admit`].
    pub(crate) fn arrival(&self) -> u64 {
        self.count
    }

    /// Remembers a refused batch. Producers with state are included, since it may expire before their next batch.
    pub(crate) fn record(&mut self, batch: Option<BatchSequence>, now: MonotonicTime) {
        if let Some(batch) = batch {
            self.remember(batch.producer, Refusal::new(batch, now));
        }
    }

    fn remember(&mut self, producer: ProducerIdAndEpoch, refusal: Refusal) {
        self.count += 1;
        if !self.table.record(producer, Refusal { since: self.count, ..refusal }) {
            self.forget(producer, refusal.at);
        }
    }

    /// Notes that a refusal of this producer is missing. An earlier request to retry then proves nothing, since the missing
    /// refusal may concern the first batch of that retry.
    fn forget(&mut self, producer: ProducerIdAndEpoch, at: MonotonicTime) {
        self.table.lowest.remove(&producer);
        self.tracked.remove(&producer.id);
        self.missed_at = self.missed_at.max(Some(at));
    }

    pub(crate) fn add_early(&mut self, early: EarlyRefusal) {
        let EarlyRefusal { producer, lowest, missed_at, .. } = early;
        self.missed_at = self.missed_at.max(missed_at);
        if let Some(missed_at) = missed_at {
            let is_outdated = |known: Option<&Refusal>| known.is_some_and(|known| known.at <= missed_at);
            if is_outdated(self.table.lowest.get(&producer)) || is_outdated(self.tracked.get(&producer.id)) {
                self.forget(producer, missed_at);
            }
        }
        if let Some(lowest) = lowest {
            self.remember(producer, lowest);
        }
    }

    /// A leader epoch begins. `has_predecessor`: clients may have sent batches to another broker or process.
    pub(crate) fn start_epoch(&mut self, has_predecessor: bool, log: &Log, now: MonotonicTime) {
        self.expire(Some(log), now);
        self.leads_since = Some(now);
        if has_predecessor {
            self.missed_at = Some(now);
            self.tracked.clear();
        }
    }

    /// Forgets old refusals, and the refusals of batches that are in the log by now. For a transactional batch, the log
    /// may contain other records with its sequence number, so its producer still has to retry once.
    pub(crate) fn expire(&mut self, log: Option<&Log>, now: MonotonicTime) {
        self.table.expire(now);
        self.tracked.retain(|_, tracked| is_recent(tracked.at, now));
        self.missed_at.take_if(|at| !is_recent(*at, now));
        self.table.lowest.retain(|producer, lowest| {
            let next = log.and_then(|log| log.next_sequence(*producer));
            let is_in_log = next.is_some_and(|next| is_after(next, lowest.sequence));
            lowest.is_probe |= is_in_log;
            !is_in_log || lowest.is_transactional
        });
        // A producer without state needs room for its probe, which a client that never retries must not occupy for ever.
        if self.table.is_full() && self.emptied_at.is_none_or(|at| now.millis_since(at) >= PROBE_TIMEOUT_MS) {
            self.emptied_at = Some(now);
            for producer in std::mem::take(&mut self.table.lowest).into_keys() {
                self.forget(producer, now);
            }
        }
    }

    /// Checks a batch right before its append. `admitted` contains the next sequence number of each producer whose
    /// batches precede it in the same write.
    pub(crate) fn admit(
        &mut self,
        batch: &ValidatedBatch,
        arrival: u64,
        software: ProducerSoftware,
        log: &Log,
        admitted: &mut BTreeMap<ProducerId, i32>,
        now: MonotonicTime,
    ) -> Result<(), AppendError> {
        let Some(sequence) = BatchSequence::of(batch.header()) else { return Ok(()) };
        let BatchSequence { producer, first, is_transactional } = sequence;
        // The log itself requires that such a transaction begins with 0.
        let has_own_epoch = is_transactional && batch.origin() == BatchOrigin::Client(TransactionVersion::V2);
        let may_reuse_sequences = is_transactional
            && !has_own_epoch
            && match software {
                ProducerSoftware::Librdkafka => true,
                ProducerSoftware::Other => !log.has_open_transaction(producer) && !admitted.contains_key(&producer.id),
                ProducerSoftware::Unnamed => false,
            };
        let in_log = || log.next_sequence(producer).filter(|_| !log.may_follow_gap(batch));
        let next = admitted.get(&producer.id).copied().or_else(in_log);
        if may_reuse_sequences && let Some(next) = next {
            if !is_after(next, first) {
                self.check_transactional_batch(sequence, next, arrival, software, now)?;
            } else if !log.is_exact_retry(batch) {
                // The client may get an error for this batch, but the log would accept the one behind it.
                self.remember(producer, Refusal::probe(sequence, now));
                return Ok(());
            }
        }
        if has_own_epoch || next.is_some() {
            if self.table.lowest.get(&producer).is_some_and(|lowest| !is_after(first, lowest.sequence)) {
                self.table.lowest.remove(&producer);
            }
            if next != Some(first) {
                return Ok(());
            }
        } else {
            self.check_batch_without_state(sequence, arrival, software, log, now)?;
        }
        // The batches behind it in this write skip nothing.
        admitted.insert(producer.id, increment_sequence(batch.header().last_sequence(), 1));
        if may_reuse_sequences && software == ProducerSoftware::Librdkafka && self.missed_at.is_some() {
            self.tracked.entry(producer.id).or_insert(Refusal { since: arrival, ..Refusal::new(sequence, now) });
        }
        Ok(())
    }

    /// Makes the client send a batch again if it may follow a rejected batch with a sequence number below `next`, which the log
    /// expects. The client would take its acknowledgement for an acknowledgement of both. If there was no such batch, or only an
    /// outdated retry, the client repeats this batch, and that is admitted.
    fn check_transactional_batch(
        &mut self,
        batch: BatchSequence,
        next: i32,
        arrival: u64,
        software: ProducerSoftware,
        now: MonotonicTime,
    ) -> Result<(), AppendError> {
        let BatchSequence { producer, first, .. } = batch;
        let (lowest, tracked) = (self.table.lowest.get(&producer).copied(), self.tracked.get(&producer.id).copied());
        let follows_refusal = lowest.is_some_and(|lowest| is_after(next, lowest.sequence));
        let may_follow_refusal = software == ProducerSoftware::Librdkafka
            && tracked.map_or(self.missed_at.is_some(), |tracked| tracked.since > arrival);
        if follows_refusal || (may_follow_refusal && first == next && first != 0) {
            let probe = Refusal::probe(BatchSequence { first: next, ..batch }, now);
            self.table.lowest.remove(&producer);
            self.remember(producer, probe);
            self.tracked.insert(producer.id, Refusal { since: self.count, ..probe });
            return Err(batch.retry_error());
        }
        // After OUT_OF_ORDER_SEQUENCE_NUMBER for the batches behind that one, librdkafka would abort its transaction.
        let is_behind_probe = [lowest, tracked].into_iter().flatten().any(|known| {
            let is_awaited = !is_after(next, known.sequence) && now.millis_since(known.at) < PROBE_TIMEOUT_MS;
            known.is_probe && is_awaited && is_after(first, known.sequence)
        });
        if is_behind_probe { Err(batch.retry_error()) } else { Ok(()) }
    }

    /// Admits only the oldest batch in flight of a producer from which the log would accept any sequence number.
    fn check_batch_without_state(
        &mut self,
        batch: BatchSequence,
        arrival: u64,
        software: ProducerSoftware,
        log: &Log,
        now: MonotonicTime,
    ) -> Result<(), AppendError> {
        let BatchSequence { producer, first, is_transactional } = batch;
        // The leadership may have moved away and back without this replica knowing it yet. A transaction would fail if
        // its first batch had gone to the other leader, so it always pays the retry, unless its client is unnamed.
        let needs_no_retry =
            first == 0 || software == ProducerSoftware::Unnamed || (self.missed_at.is_none() && !is_transactional);
        let is_oldest = match self.table.lowest.get(&producer) {
            None => needs_no_retry,
            Some(lowest) if !is_after(first, lowest.sequence) => lowest.since <= arrival || needs_no_retry,
            Some(lowest) if self.may_be_appended(lowest, log, now) => software == ProducerSoftware::Unnamed,
            Some(lowest) if lowest.is_probe && now.millis_since(lowest.at) >= PROBE_TIMEOUT_MS => false,
            // After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would abort its transaction.
            Some(lowest) if lowest.is_probe => return Err(batch.retry_error()),
            Some(lowest) => {
                let (producer_id, expected) = (producer.id, lowest.sequence);
                return Err(LogAppendError::OutOfOrderSequence { producer_id, found: first, expected }.into());
            }
        };
        self.table.lowest.remove(&producer);
        if !is_oldest {
            self.remember(producer, Refusal::probe(batch, now));
            return Err(batch.retry_error());
        }
        Ok(())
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
            assert!(early.record(1, batch(7, first), now));
        }
        assert!(early.take(2, batch(7, 4), None, now).is_none(), "another principal or partition");
        let lowest = early.take(1, batch(7, 4), None, now).and_then(|early| early.lowest);
        assert_eq!(lowest.map(|lowest| lowest.sequence), Some(i32::MAX - 1));
        assert!(early.is_empty());
    }

    #[test]
    fn a_full_table_reports_that_it_has_missed_refusals() {
        let (mut early, now) = (EarlyRefusals::default(), MonotonicTime(0));
        for id in 0..=MAX_EARLY_REFUSALS {
            assert_eq!(early.record(1, batch(id as ProducerId, 1), now), id < MAX_EARLY_REFUSALS);
        }
        assert!(early.record(1, batch(0, 0), now), "a known producer needs no room");
        assert_eq!(early.table.lowest.len(), MAX_EARLY_REFUSALS);
        let successor = batch(MAX_EARLY_REFUSALS as ProducerId, 2);
        let missed = early.take(1, successor, Some(now), now).expect("it may have been refused");
        assert!(missed.lowest.is_none() && missed.missed_at.is_some());
        assert!(early.take(1, successor, None, now).is_none(), "another connection");
        let kept = early.take(1, batch(0, 2), None, now).and_then(|early| early.lowest);
        assert_eq!(kept.map(|lowest| lowest.sequence), Some(0));
        assert!(early.take(1, batch(1, 2), Some(now), MonotonicTime(REFUSAL_TIMEOUT_MS)).is_none());
        assert!(early.is_empty());
    }
}
