// SPDX-License-Identifier: Apache-2.0
//! An exactly-once application like a task of Kafka Streams: it reads a topic, and writes its results and its offset in one transaction.
//!
//! Two processors form a *stream*. The first one copies the input to the repartition topic. The second one copies that topic to the
//! output, and trims it after each commit. Each result names its *origin*, the offset of its record in the input, so an exact output
//! contains the origins 0, 1, 2 and so on.

use std::sync::Arc;

use bytes::Bytes;
use odradek_groups::{GroupError, GroupRequest, GroupResponse, OffsetFetch, TopicFetch};
use odradek_model::{
    OFFSETS_TOPIC, Offset, ProducerIdAndEpoch, TRANSACTIONS_TOPIC, TopicId, TopicIdPartition, TransactionVersion,
};
use odradek_partition::{Acks, Isolation};
use odradek_records::{BatchBuilder, BatchOptions, Batches};
use odradek_transactions::{EndTransaction, InitProducerId, TransactionError, TransactionRequest, TransactionResponse};

use super::producer::TIMESTAMP_MS;
use super::transactions::{TIMEOUT_MS, commit_error, offset_commit};
use super::{ClientMetadata, ClientOutput, Observation, visible_records};
use crate::cluster::message::{
    CallId, ClientError, ConsumerFetch, FetchedRecords, ProducedBatch, Request, Response, TransactionalOffsets,
};
use crate::cluster::record;

pub(in crate::cluster) const STREAM_INPUT: &str = "stream-input";
pub(in crate::cluster) const STREAM_REPARTITION: &str = "stream-repartition";
pub(in crate::cluster) const STREAM_OUTPUT: &str = "stream-output";
/// The processors use only the first partition of each topic.
pub(in crate::cluster) const STREAM_TOPICS: [&str; 3] = [STREAM_INPUT, STREAM_REPARTITION, STREAM_OUTPUT];
/// The name of each processor, which is both its group and its transactional id.
pub(in crate::cluster) const PROCESSORS: [&str; 2] = ["first-processor", "second-processor"];

/// Origins are below this number. The longest history writes about 500 records to the input.
const ORIGINS: u64 = 1 << 10;
const RETRY_MS: u64 = 40;
/// Chance per mille that a transaction is aborted.
const ABORTS: u64 = 100;
/// The longest pause inside a transaction, which exceeds both the transaction's timeout and the wait of a trim.
const MAX_PAUSE_MS: u64 = 3_500;

/// The offset in the input from which the record with this number was computed.
pub(in crate::cluster) fn origin_of(number: u64) -> Offset {
    (record::sequence_of(number) % ORIGINS) as Offset
}

/// The next request of a processor.
#[derive(Clone, Debug)]
enum Step {
    Initialize,
    FetchOffset,
    Read,
    Write(Vec<u64>, Bytes),
    CommitOffset,
    End { is_commit: bool },
}

#[derive(Debug)]
pub(in crate::cluster) struct Processor {
    id: u64,
    /// The index in [`PROCESSORS`], and the index of its input in [`STREAM_TOPICS`].
    index: usize,
    /// Chance per mille of a long pause inside a transaction.
    pauses: u64,
    metadata: ClientMetadata,
    step: Step,
    pending: Option<CallId>,
    due: u64,
    producer: Option<ProducerIdAndEpoch>,
    /// The offset after the last record that it has read.
    position: Offset,
    /// The DeleteRecords request without a response.
    trim: Option<(CallId, TopicIdPartition, Offset)>,
    transactions: u64,
    results: u64,
}

impl Processor {
    pub(in crate::cluster) fn new(client: usize, index: usize, pauses: u64, seed: u64) -> Self {
        Self {
            id: client as u64,
            index,
            pauses,
            metadata: ClientMetadata::with_journals(client, seed),
            step: Step::Initialize,
            pending: None,
            due: 0,
            producer: None,
            position: 0,
            trim: None,
            transactions: 0,
            results: 0,
        }
    }

    fn name(&self) -> Arc<str> {
        PROCESSORS[self.index].into()
    }

    fn transaction(&self) -> u64 {
        (self.id << 32) | self.transactions
    }

    fn partition(&self, index: usize) -> Option<TopicIdPartition> {
        let mut partitions = self.metadata.partitions.values();
        partitions.find(|partition| partition.topic.as_str() == STREAM_TOPICS[index]).map(|partition| partition.key)
    }

    fn coordinator(&self, topic: &str) -> Option<usize> {
        self.metadata.coordinator(self.metadata.journal(topic, PROCESSORS[self.index])?)
    }

    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        self.metadata.refresh(now, brokers, &mut outputs);
        self.send_if_due(now, &mut outputs);
        outputs.push(ClientOutput::Wake(RETRY_MS));
        outputs
    }

    fn send_if_due(&mut self, now: u64, outputs: &mut Vec<ClientOutput>) {
        if self.pending.is_some() || now < self.due {
            return;
        }
        let Some((broker, request)) = self.next_request() else { return self.retry(now) };
        if matches!(self.step, Step::End { is_commit: true }) {
            outputs.push(ClientOutput::Observed(Observation::CommitSent(self.transaction())));
        }
        self.pending = Some(self.metadata.call(broker, request, outputs));
    }

    /// Returns `None` while the metadata lacks the receiver.
    fn next_request(&self) -> Option<(usize, Request)> {
        let (name, version, input) = (self.name(), TransactionVersion::V2, STREAM_TOPICS[self.index]);
        Some(match &self.step {
            Step::Initialize => {
                let request = InitProducerId {
                    transactional_id: name,
                    timeout_ms: TIMEOUT_MS,
                    current: None,
                    spare_producer_id: None,
                };
                let request = Request::Transaction(TransactionRequest::InitProducerId(request));
                (self.coordinator(TRANSACTIONS_TOPIC)?, request)
            }
            Step::FetchOffset => {
                let topics =
                    Some(vec![TopicFetch { topic: input.into(), topic_id: TopicId::ZERO, partitions: vec![0] }]);
                let fetch = OffsetFetch { group_id: Arc::clone(&name), member: None, topics, require_stable: true };
                (self.coordinator(OFFSETS_TOPIC)?, Request::Group(name.to_string(), GroupRequest::Fetch(fetch)))
            }
            Step::Read => {
                let (key, isolation) = (self.partition(self.index)?, Isolation::ReadCommitted);
                let (leader, leader_epoch) = self.metadata.leader(key)?;
                let fetch = ConsumerFetch { key, leader_epoch, offset: self.position, isolation, rack: None };
                (leader, Request::ConsumerFetch(fetch))
            }
            Step::Write(_, batch) => {
                let (key, transaction) = (self.partition(self.index + 1)?, Some((name, version)));
                let request = Request::Produce { key, records: batch.clone(), acks: Acks::All, transaction };
                (self.metadata.leader(key)?.0, request)
            }
            Step::CommitOffset => {
                let commit = offset_commit(self.producer?, Arc::clone(&name), input, self.position);
                let offsets = TransactionalOffsets { transactional_id: name, version, commit };
                (self.coordinator(OFFSETS_TOPIC)?, Request::TransactionalOffsets(offsets))
            }
            Step::End { is_commit } => {
                let request = EndTransaction {
                    transactional_id: name,
                    producer: self.producer?,
                    is_commit: *is_commit,
                    version,
                    spare_producer_id: None,
                };
                let request = Request::Transaction(TransactionRequest::EndTransaction(request));
                (self.coordinator(TRANSACTIONS_TOPIC)?, request)
            }
        })
    }

    fn retry(&mut self, now: u64) {
        (self.metadata.is_stale, self.due) = (true, now + RETRY_MS);
    }

    /// Begins as a new instance, which ends the open transaction, and continues at the committed offset.
    fn restart(&mut self, now: u64) {
        self.step = Step::Initialize;
        self.retry(now);
    }

    pub(super) fn handle_response(&mut self, now: u64, call: CallId, response: Response) -> Vec<ClientOutput> {
        let mut outputs = Vec::new();
        match response {
            Response::Metadata(partitions) => self.metadata.handle_response(call, partitions),
            Response::DeleteRecords(outcome) => {
                if let Some((_, key, offset)) = self.trim.take().filter(|_| outcome.is_ok()) {
                    outputs.push(ClientOutput::Observed(Observation::RecordsDeleted { key, offset }));
                }
            }
            response => {
                self.pending = None;
                self.complete_step(now, response, &mut outputs);
                self.send_if_due(now, &mut outputs);
            }
        }
        outputs
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) {
        if !self.metadata.handle_failure(call) && self.trim.take_if(|(trim, ..)| *trim == call).is_none() {
            self.pending = None;
            self.retry(now);
        }
    }

    fn complete_step(&mut self, now: u64, response: Response, outputs: &mut Vec<ClientOutput>) {
        use TransactionError::{InvalidProducerIdMapping, InvalidTransactionState, ProducerFenced};
        match response {
            Response::Transaction(TransactionResponse::Producer(Ok(producer))) => {
                self.producer = Some(producer);
                if matches!(self.step, Step::End { is_commit: true }) {
                    self.finish_commit(now, outputs);
                } else {
                    self.step = Step::FetchOffset;
                }
            }
            Response::Transaction(TransactionResponse::Producer(Err(
                ProducerFenced | InvalidProducerIdMapping | InvalidTransactionState,
            )))
            | Response::Produce(Err(ClientError::TransactionRefused | ClientError::OutOfOrderSequence { .. })) => {
                self.restart(now);
            }
            Response::Group(Ok(GroupResponse::Fetch(fetched))) => {
                let found = fetched.topics.first().and_then(|topic| topic.partitions.first());
                match found.filter(|found| found.error.is_none()) {
                    Some(found) => (self.position, self.step) = (found.offset.max(0), Step::Read),
                    None => self.retry(now),
                }
            }
            Response::Group(response) if matches!(self.step, Step::CommitOffset) => match commit_error(&response) {
                None => self.step = Step::End { is_commit: !self.metadata.random.per_mille(ABORTS) },
                Some(
                    GroupError::CoordinatorNotAvailable
                    | GroupError::CoordinatorLoadInProgress
                    | GroupError::NotCoordinator,
                ) => self.retry(now),
                Some(_) => self.restart(now),
            },
            Response::ConsumerFetch(Ok(fetched)) => self.process(now, &fetched, outputs),
            // auto.offset.reset=earliest
            Response::ConsumerFetch(Err(ClientError::OffsetOutOfRange { start, .. })) if self.position < start => {
                self.position = start;
            }
            Response::Produce(Ok(produced)) => self.finish_write(now, produced, outputs),
            _ => self.retry(now),
        }
    }

    /// Begins a transaction with the results of the fetched records, if there are any.
    fn process(&mut self, now: u64, fetched: &FetchedRecords, outputs: &mut Vec<ClientOutput>) {
        let batches = || Batches::new(&fetched.records).map_while(Result::ok);
        let is_intact = batches().all(|batch| batch.verify().is_ok());
        let (Some(producer), Some(key), true) = (self.producer, self.partition(self.index + 1), is_intact) else {
            return self.retry(now);
        };
        let records = visible_records(&fetched.records, fetched.aborted.clone(), self.position);
        self.position = batches().map(|batch| batch.header.next_offset()).fold(self.position, Offset::max);
        if records.is_empty() {
            self.due = now + 1;
            return;
        }
        // Each transaction has its own epoch, and so begins with the sequence number 0.
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            base_sequence: 0,
            transactional: true,
            ..BatchOptions::default()
        });
        let mut values = Vec::new();
        for (offset, number) in records {
            let origin = (if self.index == 0 { offset } else { origin_of(number) }) as u64;
            assert!(origin < ORIGINS, "the input has grown to {origin} records");
            self.results += 1;
            let value = record::number(self.id, self.results * ORIGINS + origin, record::key_of(number), false);
            record::append(&mut batch, TIMESTAMP_MS + now as i64, value, 0);
            values.push(value);
        }
        self.transactions += 1;
        outputs.push(ClientOutput::Observed(Observation::Sent { key, values: values.clone() }));
        let sent = Observation::SentInTransaction { transaction: self.transaction(), values: values.clone() };
        outputs.push(ClientOutput::Observed(sent));
        self.step = Step::Write(values, batch.build());
    }

    fn finish_write(&mut self, now: u64, produced: ProducedBatch, outputs: &mut Vec<ClientOutput>) {
        let ProducedBatch { base_offset, leader_epoch } = produced;
        if let Step::Write(values, _) = std::mem::replace(&mut self.step, Step::CommitOffset)
            && let Some(key) = self.partition(self.index + 1)
        {
            outputs.push(ClientOutput::Observed(Observation::Acknowledged { key, base_offset, leader_epoch, values }));
        }
        if self.metadata.random.per_mille(self.pauses) {
            self.due = now + self.metadata.random.between(0, MAX_PAUSE_MS);
        }
    }

    fn finish_commit(&mut self, now: u64, outputs: &mut Vec<ClientOutput>) {
        outputs.push(ClientOutput::Observed(Observation::CommitAcknowledged(self.transaction())));
        // The second processor is slower, so that cuts find unread records in the repartition topic.
        (self.step, self.due) = (Step::Read, now + self.metadata.random.between(0, 100 + 300 * self.index as u64));
        if STREAM_TOPICS[self.index] == STREAM_REPARTITION
            && self.trim.is_none()
            && let Some(key) = self.partition(self.index)
            && let Some((leader, _)) = self.metadata.leader(key)
        {
            let offset = self.position;
            outputs.push(ClientOutput::Observed(Observation::DeleteRecordsSent { key, offset }));
            self.trim =
                Some((self.metadata.call(leader, Request::DeleteRecords { key, offset }, outputs), key, offset));
        }
    }
}
