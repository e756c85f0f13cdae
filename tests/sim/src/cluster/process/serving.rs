// SPDX-License-Identifier: Apache-2.0
//! Serves requests from other brokers and from clients. Fetch and produce requests wait as they do in the server
//! (`api/fetch.rs`, `api/produce.rs`), like Kafka's `DelayedFetch` and `DelayedProduce`.

use std::sync::Arc;

use odradek_model::{BrokerId, Offset, TopicIdPartition, TransactionVersion};
use odradek_partition::{
    Acks, BatchSequence, FetchPlan, FollowerFetch, FollowerFetchError, FollowerFetchOutcome, LeaderFetchResponse,
    LeadershipError, OffsetSpec, PartitionEffect, ProduceOutcome, ReadError, WaitToken, Waiting,
};
use odradek_records::{BatchHeader, ProduceRules, validate_produced};
use odradek_replication::PartitionRequest;

use super::control::Requester;
use super::coordinators::{self, JournalWait};
use super::markers::MarkerWrite;
use super::{AcceptedFetch, Input, Output, Process, ProcessObservation};
use crate::cluster::message::{
    CallId, ClientError, ConsumerFetch, FetchedRecords, PartitionMetadata, ReplicaFetch, Request, Response, rack_name,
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
    ReplicaFetch {
        from: Endpoint,
        call: CallId,
        fetch: ReplicaFetch,
        tokens: Vec<(TopicIdPartition, WaitToken)>,
        until: u64,
    },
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

/// The partitions of a follower's fetch, as they are now.
struct FollowerRead {
    partitions: Vec<(PartitionRequest<FetchPlan>, Option<LeaderFetchResponse>)>,
    log_ends: Vec<Offset>,
    /// Whether the response is worth sending before the wait is over.
    is_complete: bool,
}

impl Process {
    pub(super) fn handle_request(&mut self, from: Endpoint, call: CallId, request: Request) {
        match request {
            Request::Command(command) => self.execute_command(Requester::Broker(from, call), command),
            Request::Heartbeat(heartbeat) => self.handle_heartbeat(from, call, heartbeat),
            Request::Admin(command) => self.handle_admin_command(from, call, command),
            Request::ReplicaFetch(fetch) => {
                let until = self.now + fetch.wait_ms.max(0) as u64;
                self.serve_replica_fetch(from, call, fetch, until, true);
            }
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

    fn cancel_wait(&mut self, key: TopicIdPartition, token: WaitToken) {
        self.tokens.remove(&token);
        if let Some(replica) = self.replicas.get_mut(&key) {
            replica.partition.cancel(token);
        }
    }

    /// Retries a fetch whose condition may hold now.
    pub(super) fn wake(&mut self, operation: u64) {
        match self.operations.remove(&operation) {
            Some(DelayedOperation::ReplicaFetch { from, call, fetch, tokens, until }) => {
                for (key, token) in tokens {
                    self.cancel_wait(key, token);
                }
                self.serve_replica_fetch(from, call, fetch, until, false);
            }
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
            None => {}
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

    // === followers ===

    /// `is_first` is true for a new request: the follower's state in it counts once.
    fn serve_replica_fetch(&mut self, from: Endpoint, call: CallId, fetch: ReplicaFetch, until: u64, is_first: bool) {
        for attempt in 0..READ_ATTEMPTS {
            let read = self.read_for_follower(&fetch, is_first && attempt == 0);
            if read.is_complete || self.now >= until {
                self.respond(from, call, Response::ReplicaFetch(read.partitions));
                return;
            }
            let operation = self.number();
            let mut tokens = Vec::new();
            let mut is_ready = false;
            for (PartitionRequest { key, plan }, log_end) in fetch.partitions.iter().zip(read.log_ends) {
                let token = self.new_token(operation);
                let Some(replica) = self.replicas.get_mut(key) else { continue };
                match replica.partition.wait_follower_fetch(token, plan.log_start_offset..plan.fetch_offset, log_end) {
                    Ok(Waiting::Registered) => tokens.push((*key, token)),
                    Ok(Waiting::Ready) | Err(_) => {
                        self.tokens.remove(&token);
                        is_ready = true;
                    }
                }
            }
            if !is_ready {
                self.operations.insert(operation, DelayedOperation::ReplicaFetch { from, call, fetch, tokens, until });
                self.out.push(Output::After(until - self.now, Input::OperationExpired(operation)));
                return;
            }
            for (key, token) in tokens {
                self.cancel_wait(key, token);
            }
        }
        let read = self.read_for_follower(&fetch, false);
        self.respond(from, call, Response::ReplicaFetch(read.partitions));
    }

    /// Lets the partition record the follower's progress. `None` without a replica.
    fn record_fetch(
        &mut self,
        key: TopicIdPartition,
        fetch: FollowerFetch,
    ) -> Option<Result<FollowerFetchOutcome, FollowerFetchError>> {
        let now = self.monotonic();
        let partition = &mut self.replicas.get_mut(&key)?.partition;
        let before = partition.high_watermark();
        let (fetched, effects) = match partition.follower_fetch(&fetch, now) {
            Ok(accepted) => accepted,
            Err(error) => return Some(Err(error)),
        };
        if let (FollowerFetchOutcome::Read(_), Some(leadership)) = (&fetched, partition.leadership()) {
            let high_watermark = partition.high_watermark();
            let committed = (high_watermark > before).then(|| (high_watermark, leadership.in_sync.clone()));
            let proposed = effects.iter().find_map(|effect| match effect {
                PartitionEffect::ProposeIsr(change) => Some(change.clone()),
                _ => None,
            });
            let accepted = AcceptedFetch { key, fetch, leader_epoch: leadership.leader_epoch, committed, proposed };
            self.out.push(Output::Observed(ProcessObservation::FetchAccepted(accepted)));
        }
        self.apply_effects(key, effects);
        Some(Ok(fetched))
    }

    fn read_for_follower(&mut self, fetch: &ReplicaFetch, is_first: bool) -> FollowerRead {
        let mut read = FollowerRead { partitions: Vec::new(), log_ends: Vec::new(), is_complete: false };
        let mut left = fetch.request_bytes;
        for asked in &fetch.partitions {
            let plan = &asked.plan;
            let request = FollowerFetch {
                replica: fetch.from,
                broker_epoch: fetch.broker_epoch,
                leader_epoch: plan.leader_epoch,
                fetch_offset: plan.fetch_offset,
                last_fetched_epoch: plan.last_fetched_epoch,
                log_start_offset: plan.log_start_offset,
            };
            let fetched = match self.replicas.get_mut(&asked.key) {
                Some(_) if is_first => self.record_fetch(asked.key, request),
                Some(replica) => Some(replica.partition.follower_view(&request)),
                None => None,
            };
            let mut log_end = -1;
            let response = match fetched {
                Some(Ok(FollowerFetchOutcome::Read(view))) => {
                    log_end = view.log_end_offset();
                    let bytes = self.response_bytes.min(left);
                    let is_empty = read.partitions.is_empty();
                    match view.read_for_follower(plan.fetch_offset, bytes, is_empty || left == fetch.request_bytes) {
                        Ok(fetched) => {
                            left = left.saturating_sub(fetched.records.len());
                            read.is_complete |= !fetched.records.is_empty() || view.awaits_log_start();
                            Some(LeaderFetchResponse::Records {
                                records: fetched.records,
                                high_watermark: fetched.high_watermark,
                                log_start_offset: fetched.log_start_offset,
                            })
                        }
                        Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { .. })) => {
                            Some(LeaderFetchResponse::OutOfRange)
                        }
                        Err(_) => None,
                    }
                }
                Some(Ok(FollowerFetchOutcome::Diverging { epoch, end_offset })) => {
                    Some(LeaderFetchResponse::Diverging { epoch, end_offset })
                }
                Some(Err(FollowerFetchError::OffsetOutOfRange { .. })) => Some(LeaderFetchResponse::OutOfRange),
                Some(Err(FollowerFetchError::Leadership(LeadershipError::Fenced { .. }))) => {
                    Some(LeaderFetchResponse::Fenced)
                }
                Some(Err(_)) | None => None,
            };
            read.is_complete |= !matches!(response, Some(LeaderFetchResponse::Records { .. }));
            read.log_ends.push(log_end);
            read.partitions.push((*asked, response));
        }
        read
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
