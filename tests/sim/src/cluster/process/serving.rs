// SPDX-License-Identifier: Apache-2.0
//! Serves requests from other brokers and from clients. Fetch and produce requests wait as they do in the server
//! (`api/fetch.rs`, `api/produce.rs`), like Kafka's `DelayedFetch` and `DelayedProduce`.

use std::sync::Arc;

use odradek_model::{BrokerId, Offset, TopicIdPartition, TransactionVersion};
use odradek_partition::{
    Acks, BatchSequence, LeadershipError, OffsetSpec, ProduceOutcome, ReadError, WaitToken, Waiting,
};
use odradek_records::{BatchHeader, ProduceRules, validate_produced};

use super::control::Requester;
use super::coordinators::{self, JournalWait};
use super::markers::MarkerWrite;
use super::{Input, Output, Process};
use crate::cluster::message::{
    CallId, ClientError, ConsumerFetch, FetchedRecords, PartitionMetadata, Request, Response, rack_name,
};
use crate::network::Endpoint;

/// `request.timeout.ms` of producers.
const PRODUCE_TIMEOUT_MS: u64 = 3_000;
/// `fetch.max.wait.ms` of consumers.
const FETCH_MAX_WAIT_MS: u64 = 400;
/// How often a fetch reads again at once, because new records arrived before it began to wait.
const READ_ATTEMPTS: usize = 3;

/// A request, or a group coordinator, that waits.
#[derive(Debug)]
pub(super) enum DelayedOperation {
    ConsumerFetch {
        from: Endpoint,
        call: CallId,
        fetch: ConsumerFetch,
        token: WaitToken,
        until: u64,
    },
    Produce {
        from: Endpoint,
        call: CallId,
        key: TopicIdPartition,
        token: WaitToken,
        /// Known once the batch is written.
        base_offset: Option<Offset>,
        /// Whether the client gets a response.
        is_answered: bool,
    },
    Journal {
        key: TopicIdPartition,
        /// The number of the coordinator.
        coordinator: u64,
        wait: JournalWait,
    },
    Marker(MarkerWrite),
}

impl Process {
    pub(super) fn handle_request(&mut self, from: Endpoint, call: CallId, request: Request) {
        match request {
            Request::Command(command) => self.execute_command(Requester::Broker(from, call), command),
            Request::Heartbeat(heartbeat) => self.handle_heartbeat(from, call, heartbeat),
            Request::Admin(command) => self.handle_admin_command(from, call, command),
            Request::ReplicaFetch(fetch) => self.handle_replica_fetch((from, call), fetch),
            Request::LeaderOffsets(partitions) => {
                let offsets = partitions.into_iter().map(|asked| {
                    let view = self.replicas.get(&asked.key).map(|r| r.partition.view(Some(asked.plan.leader_epoch)));
                    let offsets = view.and_then(Result::ok).map(|view| view.leader_offsets());
                    (asked, offsets)
                });
                let offsets = offsets.collect();
                self.respond(from, call, Response::LeaderOffsets(offsets));
            }
            Request::Metadata => {
                let metadata = self.is_serving.then(|| self.partition_metadata());
                self.respond(from, call, Response::Metadata(metadata));
            }
            Request::Produce { key, records, acks, transaction } => {
                self.produce((from, call), key, &records, acks, transaction.as_ref());
            }
            Request::ConsumerFetch(fetch) => {
                let until = self.now + FETCH_MAX_WAIT_MS;
                self.serve_consumer_fetch(from, call, fetch, until);
            }
            Request::Group(group, request) => self.handle_group_request(from, call, &group, request),
            Request::TransactionalOffsets(offsets) => self.commit_in_transaction((from, call), offsets),
            Request::Transaction(request) => {
                self.handle_transaction_request(coordinators::Waiting::Call(from, call), request);
            }
            Request::Verifications(requests) => self.handle_verifications(from, call, &requests),
            Request::WriteMarkers(markers) => self.write_markers(from, call, markers),
            Request::ConfirmLeadership(partitions) => self.report_leader_epochs(from, call, &partitions),
            Request::ReadReplica { key, offset, verify_only } => {
                let response = self.answer_replica_read(key, offset, verify_only);
                self.respond(from, call, Response::ReadReplica(response));
            }
            Request::DeleteRecords { key, offset } => self.delete_records(from, call, key, offset),
            Request::LatestOffset { key, leader_epoch, isolation } => {
                let view = self.replicas.get(&key).map(|replica| replica.partition.view(Some(leader_epoch)));
                let listed = view.and_then(Result::ok).filter(|_| self.is_serving);
                let listed = listed.and_then(|view| view.list_offset(OffsetSpec::Latest, isolation).ok());
                let offset = listed.map(|listed| listed.offset).ok_or(ClientError::Retriable);
                self.respond(from, call, Response::LatestOffset(offset));
            }
        }
    }

    fn partition_metadata(&self) -> Vec<PartitionMetadata> {
        let of = |topic: &Arc<odradek_metadata::TopicImage>| {
            let (id, name) = (topic.id, topic.name.clone());
            let partitions = topic.partitions.iter().enumerate();
            let metadata = partitions.map(move |(index, partition)| PartitionMetadata {
                key: TopicIdPartition { topic: id, partition: index as i32 },
                topic: name.clone(),
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replicas.clone(),
            });
            metadata.collect::<Vec<_>>()
        };
        self.applied.topics().flat_map(of).collect()
    }

    pub(super) fn new_token(&mut self, operation: u64) -> WaitToken {
        let token = WaitToken(self.number());
        self.tokens.insert(token, operation);
        token
    }

    pub(super) fn cancel_wait(&mut self, key: TopicIdPartition, token: WaitToken) {
        self.tokens.remove(&token);
        if let Some(replica) = self.replicas.get_mut(&key) {
            replica.partition.cancel(token);
        }
    }

    /// Retries a fetch whose condition may hold now.
    pub(super) fn wake(&mut self, operation: u64) {
        match self.operations.remove(&operation) {
            Some(DelayedOperation::ConsumerFetch { from, call, fetch, until, .. }) => {
                self.serve_consumer_fetch(from, call, fetch, until);
            }
            Some(
                other @ (DelayedOperation::Produce { .. }
                | DelayedOperation::Journal { .. }
                | DelayedOperation::Marker(_)),
            ) => {
                self.operations.insert(operation, other);
            }
            None => self.resume_replica_fetch(operation),
        }
    }

    pub(super) fn expire_operation(&mut self, operation: u64) {
        if let Some(DelayedOperation::Produce { key, token, .. }) = self.operations.get(&operation) {
            let (key, token) = (*key, *token);
            self.cancel_wait(key, token);
            self.complete_append(operation, Ok(ProduceOutcome::NotLeader));
        } else {
            if let Some(DelayedOperation::ConsumerFetch { fetch, token, .. }) = self.operations.get(&operation) {
                let (key, token) = (fetch.key, *token);
                self.cancel_wait(key, token);
            }
            self.wake(operation);
        }
    }

    // === clients ===

    /// Whether a batch reaches its partition. Some are refused on the way, as for a wrong checksum.
    fn reaches_partition(&mut self, key: TopicIdPartition, records: &[u8]) -> bool {
        let is_accepted = self.is_serving && !self.random.per_mille(self.refusals.early);
        let destination = key.topic.0.as_u64_pair().1 ^ ((key.partition as u64) << 56);
        let now = self.monotonic();
        let replica = self.replicas.get_mut(&key).filter(|_| is_accepted);
        let Some(batch) = BatchSequence::of(&BatchHeader::parse(records).expect("clients send valid batches")) else {
            return replica.is_some();
        };
        let Some(replica) = replica else {
            self.early_refusals.record(destination, batch, now);
            return false;
        };
        if let Some(refusal) = self.early_refusals.take(destination, batch, now) {
            replica.partition.add_early_refusal(refusal);
        }
        true
    }

    fn produce(
        &mut self,
        (from, call): (Endpoint, CallId),
        key: TopicIdPartition,
        records: &bytes::Bytes,
        acks: Acks,
        transaction: Option<&(Arc<str>, TransactionVersion)>,
    ) {
        let (wall_ms, operation) = (self.wall_ms(), self.number());
        let token = self.new_token(operation);
        let waiting =
            DelayedOperation::Produce { from, call, key, token, base_offset: None, is_answered: acks != Acks::None };
        self.operations.insert(operation, waiting);
        let is_accepted = self.reaches_partition(key, records);
        let replica = self.replicas.get_mut(&key).filter(|_| is_accepted);
        let enqueued = replica.ok_or(LeadershipError::NotLeader.into()).and_then(|replica| {
            let version = if matches!(transaction, Some((_, TransactionVersion::V1))) { 11 } else { 13 };
            let rules = ProduceRules { transactions: true, ..ProduceRules::new(&replica.settings, version) };
            let batch = validate_produced(records, &rules, wall_ms, &mut 0).expect("clients send valid batches");
            match transaction {
                Some((id, _)) => replica.partition.enqueue_in_transaction(token, batch, id, acks, wall_ms),
                None => replica.partition.enqueue(token, batch, acks, None, wall_ms).map(|()| None),
            }
        });
        match enqueued {
            Ok(check) => {
                self.out.push(Output::After(PRODUCE_TIMEOUT_MS, Input::OperationExpired(operation)));
                if let Some(check) = check {
                    self.ask_coordinator(key, check, None);
                }
                self.write_produced(key);
            }
            Err(error) => {
                self.tokens.remove(&token);
                self.complete_append(operation, Err(error));
            }
        }
    }

    fn preferred_read_replica(&self, fetch: &ConsumerFetch, rack: &str) -> Option<BrokerId> {
        let partition = &self.replicas.get(&fetch.key)?.partition;
        let rack_of = |id| self.applied.broker(id).filter(|broker| !broker.fenced)?.rack.as_deref();
        partition.preferred_read_replica(rack, fetch.offset, Some(fetch.leader_epoch), rack_of).ok()?
    }

    fn serve_consumer_fetch(&mut self, from: Endpoint, call: CallId, fetch: ConsumerFetch, until: u64) {
        for _ in 0..READ_ATTEMPTS {
            let view = match self.replicas.get(&fetch.key) {
                Some(replica) if self.is_serving => {
                    let preferred = fetch.rack.and_then(|rack| self.preferred_read_replica(&fetch, &rack_name(rack)));
                    match (preferred, fetch.rack) {
                        (None, None) => replica.partition.view(Some(fetch.leader_epoch)),
                        (None, Some(_)) => replica.partition.replica_view(Some(fetch.leader_epoch)),
                        (Some(preferred), _) => {
                            let fetched = FetchedRecords {
                                records: bytes::Bytes::new(),
                                aborted: Vec::new(),
                                preferred_read_replica: Some(preferred),
                                high_watermark: replica.partition.high_watermark(),
                                leader_epoch: fetch.leader_epoch,
                            };
                            self.respond(from, call, Response::ConsumerFetch(Ok(fetched)));
                            return;
                        }
                    }
                }
                _ => Err(LeadershipError::NotLeader),
            };
            let read = view.map_err(|_| ClientError::Retriable).and_then(|view| {
                let read = view.read(fetch.offset, self.response_bytes, fetch.isolation, true);
                match read {
                    Ok(fetched) => Ok((fetched, view.leader_epoch(), view.visible_end(fetch.isolation))),
                    Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { start, end, .. })) => {
                        Err(ClientError::OffsetOutOfRange { start, end })
                    }
                    Err(_) => Err(ClientError::Retriable),
                }
            });
            let (fetched, leader_epoch, visible_end) = match read {
                Ok(read) => read,
                Err(error) => {
                    self.respond(from, call, Response::ConsumerFetch(Err(error)));
                    return;
                }
            };
            if !fetched.records.is_empty() || self.now >= until {
                let (records, high_watermark) = (fetched.records, fetched.high_watermark);
                let aborted = fetched.aborted_transactions.unwrap_or_default();
                let fetched =
                    FetchedRecords { records, aborted, preferred_read_replica: None, high_watermark, leader_epoch };
                self.respond(from, call, Response::ConsumerFetch(Ok(fetched)));
                return;
            }
            let operation = self.number();
            let token = self.new_token(operation);
            let Some(replica) = self.replicas.get_mut(&fetch.key) else { continue };
            match replica.partition.wait_fetch(token, fetch.offset, visible_end, 1, fetch.isolation) {
                Ok(Waiting::Registered) => {
                    self.operations
                        .insert(operation, DelayedOperation::ConsumerFetch { from, call, fetch, token, until });
                    self.out.push(Output::After(until - self.now, Input::OperationExpired(operation)));
                    return;
                }
                Ok(Waiting::Ready) | Err(_) => {
                    self.tokens.remove(&token);
                }
            }
        }
        self.respond(from, call, Response::ConsumerFetch(Err(ClientError::Retriable)));
    }
}
