// SPDX-License-Identifier: Apache-2.0
//! A producer with a transactional id. It writes short transactions to several partitions, some of which include a
//! group's offset, and commits or aborts them.
//!
//! Sometimes it pauses for longer than its transaction timeout, or is replaced by a new instance. Other clients use the
//! same transactional id, and fence it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use odradek_groups::{GroupError, GroupResponse, PartitionCommit, TopicCommit, TxnOffsetCommit};
use odradek_model::{
    OFFSETS_TOPIC, Offset, ProducerIdAndEpoch, TRANSACTIONS_TOPIC, TopicId, TopicIdPartition, TransactionVersion,
};
use odradek_partition::Acks;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_transactions::{
    AddPartitions, EndTransaction, InitProducerId, TopicPartitions, TransactionError, TransactionRequest,
    TransactionResponse,
};

use super::offset_reader::{OFFSET_TOPIC, group_of};
use super::pipeline::{MAX_IN_FLIGHT, Pipeline};
use super::{ClientMetadata, ClientOutput, Habits, Observation, TransactionEvent};
use crate::cluster::message::{CallId, ClientError, Request, Response, TransactionalOffsets};
use crate::cluster::record;

/// The topic with transactions.
pub(in crate::cluster) const TRANSACTIONAL: &str = "transactional";
/// `retry.backoff.ms`.
const RETRY_MS: u64 = 60;
/// `transaction.timeout.ms`, far shorter than the default.
pub(in crate::cluster) const TIMEOUT_MS: i32 = 3_000;
/// `delivery.timeout.ms`: then the transaction is aborted.
const DELIVERY_TIMEOUT_MS: u64 = 12_000;
const TIMESTAMP_MS: i64 = 1_700_000_000_000;
/// Chance per mille that a transaction is aborted.
const ABORTS: u64 = 250;
/// Chance per mille that a producer that reuses sequence numbers aborts after an error, although it could retry.
const ABORTS_BEFORE_RETRY: u64 = 700;
/// Chance per mille that such a producer's short request timeout expires just before an acknowledgement.
const MISSED_ACKNOWLEDGEMENTS: u64 = 40;
/// Chance per mille that one more batch follows at once, for the same partition.
const BURSTS: u64 = 500;
/// Chance per mille that it looks for its coordinator again after a batch, as after a lost connection.
const COORDINATOR_LOOKUPS: u64 = 300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// InitProducerId is next.
    Starting,
    /// It has no transaction.
    Idle,
    /// It writes records; the number is that of the batches that follow.
    Open(u64),
    /// It sends no more batches, and aborts once all that it has sent have a response.
    Draining,
    Ending {
        is_commit: bool,
        /// Whether a request without a certain outcome was sent.
        is_uncertain: bool,
    },
    /// Another instance continues.
    Fenced,
}

#[derive(Debug)]
enum Content {
    Records(Bytes),
    /// The number of the transaction.
    Offset(u64),
}

#[derive(Debug)]
struct Batch {
    content: Content,
    expires: u64,
}

#[derive(Debug)]
pub(in crate::cluster) struct TransactionalProducer {
    id: u64,
    transactional_id: Arc<str>,
    version: TransactionVersion,
    /// Chance per mille that a new instance begins before a transaction or in it.
    restarts: u64,
    pub(in crate::cluster) habits: Habits,
    metadata: ClientMetadata,
    phase: Phase,
    producer: Option<ProducerIdAndEpoch>,
    /// The request to the coordinator without a response.
    pending: Option<CallId>,
    /// When it sends the next request to the coordinator, or the next batch.
    due: u64,
    next_sequences: BTreeMap<TopicIdPartition, i32>,
    /// The partitions that have batches without an acknowledgement.
    batches: BTreeMap<TopicIdPartition, Pipeline<Batch>>,
    /// The partition of the next batch, if that follows at once.
    burst: Option<TopicIdPartition>,
    /// Whether each instance takes a new transactional id, so that no partition has state of it.
    pub(in crate::cluster) changes_id: bool,
    /// Partitions that it has added to its transaction.
    added: BTreeSet<TopicIdPartition>,
    /// The partition that it adds now.
    adding: Option<TopicIdPartition>,
    /// Whether a batch may be appended without its knowledge, so that it needs a new epoch.
    has_lost_batch: bool,
    /// Number of transactions.
    transactions: u64,
    next_value: u64,
    /// Whether it begins new transactions.
    pub(in crate::cluster) is_active: bool,
}

impl TransactionalProducer {
    pub(in crate::cluster) fn new(client: usize, transactional_id: &str, restarts: u64, seed: u64) -> Self {
        Self {
            id: client as u64,
            transactional_id: transactional_id.into(),
            version: TransactionVersion::V2,
            restarts,
            habits: Habits::default(),
            metadata: ClientMetadata::with_journals(client, seed),
            phase: Phase::Fenced,
            producer: None,
            pending: None,
            due: 0,
            next_sequences: BTreeMap::new(),
            batches: BTreeMap::new(),
            burst: None,
            changes_id: false,
            added: BTreeSet::new(),
            adding: None,
            has_lost_batch: false,
            transactions: 0,
            next_value: 0,
            is_active: true,
        }
    }

    /// The journal of its coordinator, while it has a transaction.
    pub(in crate::cluster) fn unfinished(&self) -> Option<TopicIdPartition> {
        self.journal().filter(|_| matches!(self.phase, Phase::Open(_) | Phase::Draining | Phase::Ending { .. }))
    }

    fn journal(&self) -> Option<TopicIdPartition> {
        self.metadata.journal(TRANSACTIONS_TOPIC, &self.transactional_id)
    }

    /// The partitions to which it writes records.
    fn partitions(&self) -> impl Iterator<Item = TopicIdPartition> {
        let topic = self.metadata.partitions.values().filter(|partition| partition.topic.as_str() == TRANSACTIONAL);
        topic
            .map(|partition| partition.key)
            .filter(|key| self.habits.partition.is_none_or(|only| only == key.partition))
    }

    /// The journal of the group whose offsets it commits.
    fn offsets_journal(&self) -> Option<TopicIdPartition> {
        self.metadata.journal(OFFSETS_TOPIC, &group_of(&self.transactional_id))
    }

    /// The number of the current transaction.
    fn transaction(&self) -> u64 {
        (self.id << 32) | self.transactions
    }

    /// A new instance begins, which knows nothing of the earlier one.
    fn restart(&mut self) {
        let is_first = self.metadata.random.per_mille(self.habits.first_protocol);
        self.version = if is_first { TransactionVersion::V1 } else { TransactionVersion::V2 };
        if self.changes_id {
            // With the second protocol, a transaction begins with sequence number 0 in any case.
            self.version = TransactionVersion::V1;
            self.transactional_id = format!("client-{}-{}", self.id, self.transactions).into();
        }
        (self.phase, self.producer, self.pending) = (Phase::Starting, None, None);
        self.end_transaction();
    }

    /// Forgets the records of the transaction.
    fn end_transaction(&mut self) {
        self.batches.clear();
        self.added.clear();
        self.adding = None;
        self.has_lost_batch = false;
    }

    fn fence(&mut self, now: u64) {
        self.phase = Phase::Fenced;
        self.end_transaction();
        self.due = now + self.metadata.random.between(500, 8_000);
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.is_stale |= self.habits.always_looks_up;
        self.metadata.refresh(now, brokers, &mut outputs);
        if now >= self.due && self.pending.is_none() {
            self.continue_transaction(now, &mut outputs);
        }
        self.send_batches(now, &mut outputs);
        let pause = match (self.phase, self.burst) {
            (Phase::Fenced, _) => 100,
            (Phase::Open(_), Some(_)) => self.metadata.random.between(1, 6),
            _ => 15,
        };
        outputs.push(ClientOutput::Wake(pause));
        outputs
    }

    fn continue_transaction(&mut self, now: u64, outputs: &mut Vec<ClientOutput>) {
        let random = &mut self.metadata.random;
        let restarts = matches!(self.phase, Phase::Idle | Phase::Open(_)) && random.per_mille(self.restarts)
            || self.changes_id && self.phase == Phase::Idle && !self.next_sequences.is_empty();
        if self.is_active && (restarts || self.phase == Phase::Fenced) {
            return self.restart();
        }
        match self.phase {
            Phase::Starting => {
                let request = InitProducerId {
                    transactional_id: Arc::clone(&self.transactional_id),
                    timeout_ms: TIMEOUT_MS,
                    current: self.producer,
                    spare_producer_id: None,
                };
                self.call_coordinator(now, TransactionRequest::InitProducerId(request), outputs);
            }
            Phase::Idle if self.is_active => {
                self.transactions += 1;
                let needs = self.partitions().chain(self.journal()).chain(self.offsets_journal()).collect();
                outputs.push(ClientOutput::Observed(Observation::Transaction(TransactionEvent::Begun(needs))));
                self.phase = Phase::Open(self.metadata.random.between(1, 5));
            }
            Phase::Fenced | Phase::Idle => {}
            Phase::Open(left) => self.write(now, left, outputs),
            Phase::Draining => self.abort_and_reuse_sequences(),
            Phase::Ending { is_commit, .. } => {
                let Some(producer) = self.producer else { return };
                let request = EndTransaction {
                    transactional_id: Arc::clone(&self.transactional_id),
                    producer,
                    is_commit,
                    version: self.version,
                    spare_producer_id: None,
                };
                if is_commit {
                    outputs.push(ClientOutput::Observed(Observation::CommitSent(self.transaction())));
                }
                self.call_coordinator(now, TransactionRequest::EndTransaction(request), outputs);
            }
        }
    }

    /// Writes the next batch of the transaction, or ends it.
    fn write(&mut self, now: u64, left: u64, outputs: &mut Vec<ClientOutput>) {
        if self.batches.values().filter_map(Pipeline::oldest).any(|batch| batch.expires <= now) {
            return self.abort();
        }
        if left == 0 {
            let aborts = if self.batches.is_empty() { ABORTS } else { self.habits.aborts_with_batches };
            if self.metadata.random.per_mille(aborts) {
                if !self.batches.is_empty() {
                    // A batch without a response makes it look for leaders and coordinator again.
                    self.retry(now);
                }
                self.abort();
            } else if self.batches.is_empty() {
                self.phase = Phase::Ending { is_commit: true, is_uncertain: false };
            }
            return;
        }
        let mut keys: Vec<_> = self.partitions().collect();
        if keys.is_empty() {
            self.metadata.is_stale = true;
            return;
        }
        let offsets_journal = self.offsets_journal();
        keys.extend(offsets_journal);
        let key = self.adding.or(self.burst.take()).unwrap_or_else(|| self.metadata.random.pick(&keys));
        let limit = if offsets_journal == Some(key) { 1 } else { MAX_IN_FLIGHT };
        if self.batches.get(&key).is_some_and(|batches| batches.len() >= limit) {
            return;
        }
        if self.version == TransactionVersion::V1 && !self.added.contains(&key) {
            let Some(producer) = self.producer else { return };
            self.adding = Some(key);
            let topic = if offsets_journal == Some(key) { OFFSETS_TOPIC } else { TRANSACTIONAL };
            let partitions: TopicPartitions = BTreeMap::from([(topic.into(), BTreeSet::from([key.partition]))]);
            let transactional_id = Arc::clone(&self.transactional_id);
            let request = AddPartitions { transactional_id, producer, partitions };
            return self.call_coordinator(now, TransactionRequest::AddPartitions(request), outputs);
        }
        self.adding = None;
        self.added.insert(key);
        let (values, content) = if offsets_journal == Some(key) {
            let (transaction, group) = (self.transaction(), group_of(&self.transactional_id));
            outputs.push(ClientOutput::Observed(Observation::OffsetInTransaction { transaction, group }));
            (Vec::new(), Content::Offset(transaction))
        } else {
            self.new_records(now, key, outputs)
        };
        self.batches.entry(key).or_default().push(values, Batch { content, expires: now + DELIVERY_TIMEOUT_MS });
        if limit > 1 && self.metadata.random.per_mille(BURSTS) {
            self.burst = Some(key);
            return;
        }
        self.phase = Phase::Open(left - 1);
        self.metadata.is_stale |= self.metadata.random.per_mille(COORDINATOR_LOOKUPS);
        let is_long = self.is_active && self.metadata.random.per_mille(self.habits.pauses);
        self.due = now + self.metadata.random.between(1, if is_long { 6_000 } else { 60 });
    }

    fn abort_after(&mut self, error: &dyn Debug, outputs: &mut Vec<ClientOutput>) {
        outputs.push(failure(error, true));
        self.abort();
    }

    fn reuses_sequences(&self) -> bool {
        self.habits.reuses_sequences && self.version == TransactionVersion::V1
    }

    /// Takes back the sequence numbers of the batches that wait for a retry, although a leader may have appended them.
    fn abort_and_reuse_sequences(&mut self) {
        if self.batches.values().any(|batches| batches.awaited_brokers().next().is_some()) {
            return;
        }
        for (key, batches) in std::mem::take(&mut self.batches) {
            self.next_sequences.entry(key).and_modify(|next| *next -= batches.records() as i32);
        }
        self.abort();
    }

    fn abort(&mut self) {
        self.has_lost_batch |= !self.batches.is_empty();
        self.batches.clear();
        self.adding = None;
        self.phase =
            if self.added.is_empty() { Phase::Idle } else { Phase::Ending { is_commit: false, is_uncertain: false } };
    }

    fn new_records(&mut self, now: u64, key: TopicIdPartition, outputs: &mut Vec<ClientOutput>) -> (Vec<u64>, Content) {
        let ProducerIdAndEpoch { id, epoch } = self.producer.expect("it has a transaction");
        let count = self.metadata.random.between(1, 3);
        let next_sequence = self.next_sequences.entry(key).or_default();
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: id,
            producer_epoch: epoch,
            base_sequence: *next_sequence,
            transactional: true,
            ..BatchOptions::default()
        });
        *next_sequence += count as i32;
        let mut values = Vec::new();
        for _ in 0..count {
            self.next_value += 1;
            let value =
                record::number(self.id, self.next_value, self.metadata.random.between(0, record::KEYS - 1), false);
            record::append(&mut builder, TIMESTAMP_MS + now as i64, value, 0);
            values.push(value);
        }
        let transaction = self.transaction();
        outputs.push(ClientOutput::Observed(Observation::Sent { key, values: values.clone() }));
        let sent = Observation::SentInTransaction { transaction, values: values.clone() };
        outputs.push(ClientOutput::Observed(sent));
        (values, Content::Records(builder.build()))
    }

    fn send_batches(&mut self, now: u64, outputs: &mut Vec<ClientOutput>) {
        let Some(producer) = self.producer.filter(|_| self.phase != Phase::Draining) else { return };
        // librdkafka waits for the responses of the old leader before it writes to a new one.
        let awaits_old_leader = self.reuses_sequences();
        for (&key, batches) in &mut self.batches {
            let Some((leader, _)) = self.metadata.leader(key) else {
                self.metadata.is_stale = true;
                continue;
            };
            if awaits_old_leader && batches.awaited_brokers().any(|broker| broker != leader) {
                continue;
            }
            batches.send(now, leader, |batch| {
                let (transactional_id, version) = (Arc::clone(&self.transactional_id), self.version);
                let request = match &batch.content {
                    Content::Records(bytes) => {
                        let transaction = Some((transactional_id, version));
                        Request::Produce { key, records: bytes.clone(), acks: Acks::All, transaction }
                    }
                    Content::Offset(transaction) => {
                        let commit = offset_commit(
                            producer,
                            group_of(&transactional_id),
                            OFFSET_TOPIC,
                            transaction.cast_signed(),
                        );
                        Request::TransactionalOffsets(TransactionalOffsets { transactional_id, version, commit })
                    }
                };
                self.metadata.call(leader, request, outputs)
            });
        }
    }

    fn call_coordinator(&mut self, now: u64, request: TransactionRequest, outputs: &mut Vec<ClientOutput>) {
        let coordinator = self.journal().and_then(|key| self.metadata.coordinator(key));
        match coordinator {
            Some(coordinator) => {
                self.pending = Some(self.metadata.call(coordinator, Request::Transaction(request), outputs));
            }
            None => self.retry(now),
        }
    }

    fn retry(&mut self, now: u64) {
        self.metadata.is_stale = true;
        self.due = now + RETRY_MS;
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        match response {
            Response::Metadata(partitions) => self.metadata.handle_response(call, partitions),
            Response::Produce(outcome) => {
                let Some(key) = self.batch_of(call) else { return outputs };
                let is_missed = outcome.is_ok()
                    && self.reuses_sequences()
                    && self.metadata.random.per_mille(MISSED_ACKNOWLEDGEMENTS);
                let outcome = if is_missed { Err(ClientError::Retriable) } else { outcome };
                let batches = self.batches.get_mut(&key).expect("it has the batch");
                let was_oldest = batches.batch(call).is_some_and(|batch| batch.was_oldest);
                match outcome {
                    Ok(produced) => {
                        outputs = batches.acknowledge(call, key, produced);
                        self.batches.retain(|_, batches| !batches.is_empty());
                    }
                    Err(ClientError::Retriable | ClientError::NotLeader) => {
                        self.retry_batch(now, key, call);
                        if self.reuses_sequences() && self.metadata.random.per_mille(ABORTS_BEFORE_RETRY) {
                            self.phase = Phase::Draining;
                        }
                    }
                    Err(ClientError::OutOfOrderSequence { .. }) if !was_oldest => self.retry_batch(now, key, call),
                    Err(error) => self.abort_after(&error, &mut outputs),
                }
            }
            Response::Group(response) => {
                let Some(key) = self.batch_of(call) else { return outputs };
                match commit_error(&response) {
                    None => _ = self.batches.remove(&key),
                    Some(
                        GroupError::CoordinatorNotAvailable
                        | GroupError::CoordinatorLoadInProgress
                        | GroupError::NotCoordinator,
                    ) => self.retry_batch(now, key, call),
                    Some(error) => self.abort_after(&error, &mut outputs),
                }
            }
            Response::Transaction(response) => {
                if self.pending.take_if(|pending| *pending == call).is_some() {
                    self.handle_coordinator_response(now, &response, &mut outputs);
                }
            }
            other => unreachable!("{other:?}"),
        }
        outputs
    }

    fn handle_coordinator_response(
        &mut self,
        now: u64,
        response: &TransactionResponse,
        outputs: &mut Vec<ClientOutput>,
    ) {
        let error = match (response, self.phase) {
            (TransactionResponse::Producer(Ok(producer)), phase) => {
                if let Phase::Ending { is_commit: true, .. } = phase {
                    outputs.push(ClientOutput::Observed(Observation::CommitAcknowledged(self.transaction())));
                }
                outputs.push(ClientOutput::Observed(Observation::Transaction(TransactionEvent::Settled)));
                if self.producer.replace(*producer) != Some(*producer) {
                    self.next_sequences.clear();
                }
                // With the first protocol only InitProducerId raises the epoch.
                let needs_epoch = self.has_lost_batch && self.version == TransactionVersion::V1;
                self.phase = if needs_epoch { Phase::Starting } else { Phase::Idle };
                // Applications pause between transactions, and longer after a failure.
                self.due = now + self.metadata.random.between(0, if needs_epoch { 1_500 } else { 150 });
                return self.end_transaction();
            }
            (TransactionResponse::Added(Ok(())), _) => {
                self.added.extend(self.adding);
                return;
            }
            (TransactionResponse::Added(Err(TransactionError::ConcurrentTransactions)), _)
                if self.metadata.random.per_mille(self.habits.aborts_behind_adds) =>
            {
                self.abort();
                self.phase = Phase::Ending { is_commit: false, is_uncertain: false };
                return;
            }
            (TransactionResponse::Producer(Err(error)) | TransactionResponse::Added(Err(error)), _) => *error,
            (other, phase) => unreachable!("{other:?} in {phase:?}"),
        };
        let has_no_effect = matches!(
            error,
            TransactionError::ProducerFenced
                | TransactionError::InvalidProducerIdMapping
                | TransactionError::InvalidTransactionState
                | TransactionError::ConcurrentTransactions
                | TransactionError::CoordinatorLoadInProgress
        );
        if let Phase::Ending { is_uncertain, .. } = &mut self.phase {
            *is_uncertain |= !has_no_effect;
        }
        match error {
            TransactionError::ProducerFenced
            | TransactionError::InvalidProducerIdMapping
            | TransactionError::InvalidTransactionState => {
                if let Phase::Ending { is_commit: true, is_uncertain: false } = self.phase {
                    outputs.push(ClientOutput::Observed(Observation::CommitRefused(self.transaction())));
                }
                let is_abort = matches!(self.phase, Phase::Ending { is_commit: false, .. });
                outputs.push(failure(&error, !(is_abort && error == TransactionError::InvalidTransactionState)));
                self.fence(now);
            }
            _ => self.retry(now),
        }
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        if self.metadata.handle_failure(call) {
            return Vec::new();
        }
        if self.pending.take_if(|pending| *pending == call).is_some() {
            if let Phase::Ending { is_uncertain, .. } = &mut self.phase {
                *is_uncertain = true;
            }
            self.retry(now);
        }
        if let Some(key) = self.batch_of(call) {
            let is_offset = matches!(self.batches[&key].oldest(), Some(Batch { content: Content::Offset(_), .. }));
            if (is_offset && self.version == TransactionVersion::V1) || self.reuses_sequences() {
                // No sequence number would keep a late request out of the next transaction with this epoch (transactions.md,
                // "Known limitations"). This abort raises the epoch.
                self.abort();
            } else {
                self.retry_batch(now, key, call);
            }
        }
        Vec::new()
    }

    /// The partition of the batch that was sent by this call, unless it is complete.
    fn batch_of(&self, call: CallId) -> Option<TopicIdPartition> {
        let sent = self.batches.iter().find(|(_, batches)| batches.batch(call).is_some());
        sent.map(|(key, _)| *key)
    }

    fn retry_batch(&mut self, now: u64, key: TopicIdPartition, call: CallId) {
        self.metadata.is_stale = true;
        if let Some(batches) = self.batches.get_mut(&key) {
            batches.retry(now, call);
        }
    }
}

fn failure(error: &dyn Debug, may_be_timeout: bool) -> ClientOutput {
    let failed = TransactionEvent::Failed { error: format!("{error:?}"), may_be_timeout };
    ClientOutput::Observed(Observation::Transaction(failed))
}

/// The commit of an offset for the first partition of a topic.
pub(super) fn offset_commit(
    producer: ProducerIdAndEpoch,
    group_id: Arc<str>,
    topic: &str,
    offset: Offset,
) -> TxnOffsetCommit {
    let partition = PartitionCommit { partition: 0, offset, leader_epoch: -1, metadata: None };
    TxnOffsetCommit {
        producer,
        group_id,
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        knows_group_id_not_found: true,
        topics: vec![TopicCommit { topic: topic.into(), topic_id: TopicId::ZERO, partitions: vec![partition] }],
    }
}

pub(super) fn commit_error(response: &Result<GroupResponse, GroupError>) -> Option<GroupError> {
    match response {
        Ok(GroupResponse::CommitInTransaction(response)) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).find_map(|(_, error)| *error)
        }
        Ok(other) => unreachable!("{other:?}"),
        Err(error) => Some(*error),
    }
}
