// SPDX-License-Identifier: Apache-2.0
//! A producer that sends batches to all partitions, and retries them until they are acknowledged.
//!
//! An idempotent producer keeps up to five batches in flight per partition, and often switches to a new producer id for
//! which the partition holds no state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::TopicIdPartition;
use odradek_partition::Acks;
use odradek_records::{BatchBuilder, BatchOptions};

use super::pipeline::{MAX_IN_FLIGHT, Pipeline};
use super::{ClientMetadata, ClientOutput, Observation};
use crate::cluster::message::{CallId, ClientError, Request, Response};
use crate::cluster::record;

/// Chance per mille that the next batch of an idempotent producer follows at once, for the same partition.
const BURSTS: u64 = 600;
/// Chance per mille that it takes a new producer id for a partition without batches in flight.
const NEW_PRODUCER_IDS: u64 = 300;
/// A broker may still read a request this long after the client has given it up. With a new producer id, nothing would keep
/// that batch from following later ones.
const LATE_MS: u64 = 20_000;
pub(super) const TIMESTAMP_MS: i64 = 1_700_000_000_000;
/// Chance per mille that a record is a tombstone.
const TOMBSTONES: u64 = 150;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum ProducerKind {
    /// acks=all with sequence numbers.
    Idempotent,
    /// acks=all without them: retries may append duplicates.
    All,
    /// acks=1.
    Leader,
    /// acks=0.
    None,
}

#[derive(Debug, Default)]
struct PartitionState {
    next_sequence: i32,
    batches: Pipeline<Bytes>,
    /// Counts its producer ids.
    instance: i64,
    /// Until when a broker may read a request without a response.
    late_until: u64,
}

#[derive(Debug)]
pub(in crate::cluster) struct Producer {
    id: u64,
    kind: ProducerKind,
    metadata: ClientMetadata,
    partitions: BTreeMap<TopicIdPartition, PartitionState>,
    /// Partitions to which it sends no more: their topic is deleted, or their sequence is broken.
    abandoned: BTreeSet<TopicIdPartition>,
    next_value: u64,
    next_batch: u64,
    /// The partition of the next batch, if that follows at once.
    burst: Option<TopicIdPartition>,
    /// Whether it sends new records.
    pub(in crate::cluster) is_active: bool,
}

impl Producer {
    pub(in crate::cluster) fn new(client: usize, kind: ProducerKind, seed: u64) -> Self {
        Self {
            id: client as u64,
            kind,
            metadata: ClientMetadata::new(client, seed),
            partitions: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            next_value: 0,
            next_batch: 0,
            burst: None,
            is_active: true,
        }
    }

    /// Partitions with an unacknowledged batch.
    pub(in crate::cluster) fn unacknowledged(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.partitions.iter().filter(|(_, partition)| !partition.batches.is_empty()).map(|(key, _)| *key)
    }

    /// Whether its records are in the log once and in order.
    pub(in crate::cluster) fn is_idempotent(&self) -> bool {
        self.kind == ProducerKind::Idempotent
    }

    fn acks(&self) -> Acks {
        match self.kind {
            ProducerKind::Idempotent | ProducerKind::All => Acks::All,
            ProducerKind::Leader => Acks::Leader,
            ProducerKind::None => Acks::None,
        }
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        let known = &self.metadata.partitions;
        let deleted: Vec<_> = self.partitions.keys().filter(|key| !known.contains_key(key)).copied().collect();
        for key in deleted {
            self.partitions.remove(&key);
            self.abandoned.insert(key);
        }
        if self.is_active && now >= self.next_batch && !known.is_empty() {
            let index = self.metadata.random.number() as usize % known.len();
            let random_key = known.keys().nth(index).copied().expect("one of them");
            let key = self.burst.take().filter(|key| known.contains_key(key)).unwrap_or(random_key);
            let limit = if self.is_idempotent() { MAX_IN_FLIGHT } else { 1 };
            if !self.abandoned.contains(&key) && self.partitions.entry(key).or_default().batches.len() < limit {
                self.new_batch(now, key, &mut outputs);
                self.burst = (self.is_idempotent() && self.metadata.random.per_mille(BURSTS)).then_some(key);
            }
            let (shortest, longest) = match (self.burst, self.is_idempotent()) {
                (Some(_), _) => (1, 3),
                (None, true) => (5, 350),
                (None, false) => (5, 150),
            };
            self.next_batch = now + self.metadata.random.between(shortest, longest);
        }
        self.send(now, &mut outputs);
        let next = if self.is_active { self.next_batch.max(now + 1) - now } else { 40 };
        outputs.push(ClientOutput::Wake(next.min(40)));
        outputs
    }

    fn new_batch(&mut self, now: u64, key: TopicIdPartition, outputs: &mut Vec<ClientOutput>) {
        let count = self.metadata.random.between(1, 4);
        let partition = self.partitions.entry(key).or_default();
        let may_restart = partition.batches.is_empty() && now >= partition.late_until;
        if may_restart && self.metadata.random.per_mille(NEW_PRODUCER_IDS) {
            (partition.instance, partition.next_sequence) = (partition.instance + 1, 0);
        }
        let options = match self.kind {
            ProducerKind::Idempotent => BatchOptions {
                // Above the ids that coordinators assign.
                producer_id: ((self.id as i64) << 32) | partition.instance,
                producer_epoch: 0,
                base_sequence: partition.next_sequence,
                ..BatchOptions::default()
            },
            _ => BatchOptions::default(),
        };
        let mut builder = BatchBuilder::new(options);
        let mut values = Vec::new();
        for _ in 0..count {
            self.next_value += 1;
            let random = &mut self.metadata.random;
            // Some keys are frequent, others rare.
            let keys = random.pick(&[3, 20, record::KEYS]);
            let (key, is_tombstone) = (random.between(0, keys - 1), random.per_mille(TOMBSTONES));
            let value = record::number(self.id, self.next_value, key, is_tombstone);
            record::append(&mut builder, TIMESTAMP_MS + now as i64, value, random.between(0, 300) as usize);
            values.push(value);
        }
        partition.next_sequence += count as i32;
        outputs.push(ClientOutput::Observed(Observation::Sent { key, values: values.clone() }));
        partition.batches.push(values, builder.build());
    }

    fn send(&mut self, now: u64, outputs: &mut Vec<ClientOutput>) {
        let acks = self.acks();
        for (&key, partition) in self.partitions.iter_mut().filter(|(_, partition)| !partition.batches.is_empty()) {
            let Some((leader, _)) = self.metadata.leader(key) else {
                self.metadata.is_stale = true;
                continue;
            };
            partition.batches.send(now, leader, |records| {
                let request = Request::Produce { key, records: records.clone(), acks, transaction: None };
                self.metadata.call(leader, request, outputs)
            });
            if acks == Acks::None {
                partition.batches = Pipeline::default();
            }
        }
    }

    /// The partition to which the batch of a call was sent.
    fn partition_of(&mut self, call: CallId) -> Option<(TopicIdPartition, &mut PartitionState)> {
        let mut partitions = self.partitions.iter_mut();
        partitions.find(|(_, partition)| partition.batches.batch(call).is_some()).map(|(key, found)| (*key, found))
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        let outcome = match response {
            Response::Metadata(partitions) => {
                self.metadata.handle_response(call, partitions);
                return Vec::new();
            }
            Response::Produce(outcome) => outcome,
            other => unreachable!("{other:?}"),
        };
        let acks = self.acks();
        let Some((key, partition)) = self.partition_of(call) else { return Vec::new() };
        let was_oldest = partition.batches.batch(call).is_some_and(|batch| batch.was_oldest);
        match outcome {
            Ok(produced) => {
                let outputs = partition.batches.acknowledge(call, key, produced);
                if outputs.len() > 1 {
                    partition.late_until = now + LATE_MS;
                }
                if acks == Acks::All { outputs } else { Vec::new() }
            }
            Err(ClientError::OutOfOrderSequence { leader_epoch }) if was_oldest => {
                let has_later_batch = partition.batches.has_sent_later_batch();
                // Java's producer raises its epoch and goes on (KIP-360), librdkafka fails. This one abandons the partition.
                self.partitions.remove(&key);
                self.abandoned.insert(key);
                vec![ClientOutput::Observed(Observation::OutOfOrder { key, leader_epoch, has_later_batch })]
            }
            Err(_) => {
                partition.batches.retry(now, call);
                self.metadata.is_stale = true;
                Vec::new()
            }
        }
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        if !self.metadata.handle_failure(call)
            && let Some((_, partition)) = self.partition_of(call)
        {
            partition.batches.retry(now, call);
            partition.late_until = now + LATE_MS;
            self.metadata.is_stale = true;
        }
        Vec::new()
    }
}
