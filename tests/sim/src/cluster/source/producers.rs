// SPDX-License-Identifier: Apache-2.0
//! The source's producers: a plain one, an idempotent one, a transactional one, and an application that reads one topic, writes to
//! another, and commits its offsets in the same transaction.
//!
//! As in Kafka, a transaction's markers arrive one by one after the decision, and so does the one that makes its offsets visible.

use odradek_model::{Offset, ProducerId, TopicIdPartition};
use odradek_records::BatchOptions;

use super::history::{BatchId, Content};
use super::{Commit, Source};
use crate::cluster::profile::MirrorProfile;
use crate::cluster::record;

/// The producer within the numbers of the source's records. No client has this index.
pub(in crate::cluster) const WRITER: u64 = 1_000;
/// The id of the idempotent producer, with which the mirroring cluster's producer begins too.
const IDEMPOTENT: ProducerId = 0;
/// So few keys that the cleaner removes most batches.
const KEYS: u64 = 6;

#[derive(Debug)]
struct Transaction {
    producer: ProducerId,
    batches: Vec<BatchId>,
    /// The partition of the input, and the end of the processed offsets, until the group's coordinator has its marker.
    processed: Option<(i32, Offset)>,
    decides_at: u64,
    /// Whether it commits.
    decision: Option<bool>,
    /// When each missing marker is due. `None` stands for the group's coordinator.
    markers: Vec<(u64, Option<TopicIdPartition>)>,
}

#[derive(Debug, Default)]
pub(super) struct Producers {
    /// The transactions of the application and of the other producer.
    transactions: [Option<Transaction>; 2],
    /// How often each of the two has taken a new producer id.
    restarts: [ProducerId; 2],
    records: u64,
}

impl Producers {
    pub(super) fn is_idle(&self) -> bool {
        self.transactions.iter().all(Option::is_none)
    }

    /// The partition of the input for which the application has an offset in an unfinished transaction.
    pub(super) fn pending_partition(&self) -> Option<i32> {
        Some(self.transactions[0].as_ref()?.processed?.0)
    }
}

impl Source {
    pub(super) fn step_producers(&mut self) {
        if self.accepts_writes {
            let topics = [MirrorProfile::INPUT, MirrorProfile::TABLE, MirrorProfile::EVENTS, MirrorProfile::REUSED];
            for topic in topics {
                if self.random.per_mille(300)
                    && let Some(key) = self.pick_partition(topic)
                {
                    self.write_plain_batch(key);
                }
            }
        }
        if self.last_writes.pop_if(|at| *at <= self.now).is_some() {
            for key in self.topics.keys().flat_map(|topic| self.keys_of(topic)).collect::<Vec<_>>() {
                self.write_plain_batch(key);
                self.logs.get_mut(&key).expect("each partition has a log").commit(&mut self.history, self.now);
            }
        }
        for slot in 0..2 {
            let transaction = self.producers.transactions[slot].take().or_else(|| self.begin_transaction(slot));
            self.producers.transactions[slot] = transaction.and_then(|open| self.continue_transaction(slot, open));
        }
    }

    pub(super) fn write_plain_batch(&mut self, key: TopicIdPartition) {
        let producer = self.random.pick(&[BatchOptions::default(), BatchOptions::idempotent(IDEMPOTENT, 0, 0)]);
        self.write_records(key, producer);
    }

    /// Aborts all transactions after a loss of records, since their batches and markers may be among the lost ones.
    pub(super) fn abort_all_transactions(&mut self) {
        for transaction in std::mem::take(&mut self.producers.transactions).into_iter().flatten() {
            // The coordinator has survived, and completes what it has decided.
            for (_, target) in transaction.markers.iter().filter(|_| transaction.decision == Some(true)) {
                self.write_marker(&transaction, *target);
            }
        }
        for log in self.logs.values_mut() {
            for producer in log.open_producers() {
                let abort = Content::Marker { is_commit: false };
                log.append(&mut self.history, BatchOptions::transactional(producer, 0, 0), abort, self.now);
            }
        }
    }

    pub(super) fn pick_partition(&mut self, topic: &str) -> Option<TopicIdPartition> {
        let keys = self.keys_of(topic);
        (!keys.is_empty()).then(|| self.random.pick(&keys))
    }

    fn write_records(&mut self, key: TopicIdPartition, producer: BatchOptions) -> BatchId {
        let numbers = (0..self.random.pick(&[1, 1, 2, 3])).map(|_| {
            self.producers.records += 1;
            record::number(WRITER, self.producers.records, self.random.between(0, KEYS - 1), self.random.per_mille(150))
        });
        let content = Content::Records(numbers.collect());
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        log.append(&mut self.history, producer, content, self.now)
    }

    fn begin_transaction(&mut self, slot: usize) -> Option<Transaction> {
        if !self.accepts_writes || !self.random.per_mille(500) {
            return None;
        }
        self.producers.restarts[slot] += ProducerId::from(self.random.per_mille(300));
        let producer = 1 + slot as ProducerId + 3 * self.producers.restarts[slot];
        let decides_at = self.now + self.random.pick(&[0, 100, 300, 1_000]);
        let mut transaction = Transaction {
            producer,
            batches: Vec::new(),
            processed: None,
            decides_at,
            decision: None,
            markers: Vec::new(),
        };
        if slot == 0 {
            let input = self.pick_partition(MirrorProfile::INPUT)?;
            let (from, to) =
                (self.offsets.get(&input.partition).copied().unwrap_or(0), self.logs[&input].high_watermark);
            transaction.processed = Some((from < to).then_some((input.partition, to))?);
        }
        Some(transaction)
    }

    /// Returns `None` once all markers are written.
    fn continue_transaction(&mut self, slot: usize, mut transaction: Transaction) -> Option<Transaction> {
        if transaction.decision.is_some() {
            let due: Vec<_> = transaction.markers.extract_if(.., |(due, _)| *due <= self.now).collect();
            for (_, target) in due {
                self.write_marker(&transaction, target);
                transaction.processed.take_if(|_| target.is_none());
            }
            return Some(transaction).filter(|transaction| !transaction.markers.is_empty());
        }
        let may_write = self.accepts_writes && self.now < transaction.decides_at;
        let is_committed =
            |id: &BatchId| self.history[*id].offsets.end <= self.logs[&self.history[*id].key].high_watermark;
        if transaction.batches.is_empty() || (may_write && self.random.per_mille(250)) {
            let others = [
                MirrorProfile::TABLE,
                MirrorProfile::TABLE,
                MirrorProfile::INPUT,
                MirrorProfile::OUTPUT,
                MirrorProfile::EVENTS,
            ];
            let topic = if slot == 0 { MirrorProfile::OUTPUT } else { self.random.pick(&others) };
            let key = self
                .pick_partition(topic)
                .or_else(|| self.pick_partition(MirrorProfile::TABLE))
                .expect("the table always exists");
            transaction.batches.push(self.write_records(key, BatchOptions::transactional(transaction.producer, 0, 0)));
        } else if self.now >= transaction.decides_at && transaction.batches.iter().all(is_committed) {
            self.decide(&mut transaction);
        }
        Some(transaction)
    }

    fn decide(&mut self, transaction: &mut Transaction) {
        let is_commit = self.random.per_mille(if transaction.processed.is_some() { 800 } else { 600 });
        transaction.decision = Some(is_commit);
        let mut targets: Vec<_> = transaction.batches.iter().map(|id| Some(self.history[*id].key)).collect();
        targets.extend(transaction.processed.map(|_| None));
        targets.sort_unstable();
        targets.dedup();
        for target in targets {
            // A promotion waits for the partitions anyway, so only a much later marker tests whether it waits for the group.
            let is_last_offset = target.is_none() && !self.accepts_writes;
            let longest_ms = if is_last_offset { 5 * MirrorProfile::QUIET_MS } else { self.profile.marker_delay_ms };
            let delay_ms =
                if is_last_offset || self.random.per_mille(400) { self.random.between(0, longest_ms) } else { 0 };
            transaction.markers.push((self.now + delay_ms, target));
        }
        for &output in transaction.batches.iter().filter(|_| is_commit) {
            self.history[output].acknowledged_at = Some(self.now);
        }
    }

    fn write_marker(&mut self, transaction: &Transaction, target: Option<TopicIdPartition>) {
        let is_commit = transaction.decision == Some(true);
        let Some(key) = target else {
            if let Some((partition, offset)) = transaction.processed.filter(|_| is_commit) {
                self.offsets.insert(partition, offset);
                self.commits.push(Commit { partition, offset, at: self.now });
                self.trace(|| format!("the application has committed {offset} for partition {partition}"));
            }
            return;
        };
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        let producer = BatchOptions::transactional(transaction.producer, 0, 0);
        log.append(&mut self.history, producer, Content::Marker { is_commit }, self.now);
        for &id in &transaction.batches {
            if self.history[id].key == key {
                self.history[id].needed_end = log.end;
            }
        }
    }
}
