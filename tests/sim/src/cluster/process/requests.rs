// SPDX-License-Identifier: Apache-2.0
//! Passes requests to a simulated broker.
//!
//! The frames of other brokers, and the clients' requests for records and queues, go through the broker's dispatcher and handlers.
//! Other requests for coordinators and for the controller skip their handlers, because the simulated clients use the types of those parts.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_coordinator::journal_partition;
use odradek_disk::{DiskOperation, Fault};
use odradek_groups::{GroupError, GroupRequest, GroupResponse, TypedRequest};
use odradek_metadata::{ControllerCommand, ControllerReply, TypedCommand};
use odradek_model::{
    BrokerId, BrokerIncarnation, DirectoryId, OFFSETS_TOPIC, Offset, ProducerId, TopicIdPartition, TransactionVersion,
};
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_net::{ConnectionContext, RequestOutcome, ResponsePart, Service as _};
use odradek_partition::{Acks, AppendError, Isolation, Partition, TransactionRefusal};
use odradek_peers::controller::{CommittedReply, ControllerError};
use odradek_peers::{PRIVATE_LISTENER, PeerRequest};
use odradek_server::broker::Broker;
use odradek_server::dispatch::Dispatcher;
use odradek_transactions::{TransactionError, TransactionRequest, TransactionResponse};
use odradek_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, FetchPartition, FetchRequest, FetchTopic,
    LATEST_TIMESTAMP, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, PartitionData, PartitionProduceData,
    ProduceRequest, TopicProduceData,
};
use odradek_wire::{ApiKey, ErrorCode, Message, Records, RequestHeader, Text, frame};
use uuid::Uuid;

use super::host::Host;
use super::{Output, Process};
use crate::cluster::message::{
    CallId, ClientError, ConsumerFetch, FetchedRecords, PartitionMetadata, PeerContent, ProducedBatch, QueueRequest,
    QueueResponse, Request, Response, TransactionalOffsets, rack_name,
};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::peer_frames::read_response;
use crate::cluster::workload::{TRANSACTIONAL, producer_software};
use crate::network::Endpoint;

pub(super) const CLIENT_LISTENER: &str = "PLAIN";
/// The timeout in Produce and DeleteRecords requests, which is below the clients' own timeout.
const TIMEOUT_MS: i32 = 3_000;
/// The timeout of a command that is forwarded to the controller.
const FORWARDING_TIMEOUT_MS: u64 = 2_000;
/// `fetch.max.wait.ms` of consumers.
const FETCH_MAX_WAIT_MS: i32 = 400;
/// How long a deferred write waits. A real one waits much less, but this lets other requests and faults occur in between.
const DEFERRED_WRITE_TIME: Duration = Duration::from_millis(3);
/// Producer ids from here on are for transactional ids.
const FIRST_PRODUCER_ID: u64 = 1 << 61;

/// Wraps a request enum, so that it can be passed to a typed call. The response comes back as an enum too.
struct Untyped<R>(R);

impl From<Untyped<Self>> for GroupRequest {
    fn from(request: Untyped<Self>) -> Self {
        request.0
    }
}

impl TypedRequest for Untyped<GroupRequest> {
    type Response = GroupResponse;

    fn response(response: GroupResponse) -> Option<GroupResponse> {
        Some(response)
    }
}

impl From<Untyped<Self>> for ControllerCommand {
    fn from(command: Untyped<Self>) -> Self {
        command.0
    }
}

impl TypedCommand for Untyped<ControllerCommand> {
    type Reply = ControllerReply;

    fn reply(reply: ControllerReply) -> Option<ControllerReply> {
        Some(reply)
    }
}

impl Process {
    pub(super) fn handle_request(&mut self, from: Endpoint, call: CallId, request: Request) {
        let is_client = !matches!(request, Request::Peer(..) | Request::Command(_));
        if is_client && !self.is_serving() {
            return self.host.push(Output::Close(call));
        }
        let fetched =
            if let Request::Peer(_, PeerContent::Fetch(all)) = &request { Some(Arc::clone(all)) } else { None };
        if matches!(request, Request::Produce { .. }) && self.host.per_mille(self.host.profile.refusals.write) {
            // The write fails, as on a nearly full volume.
            self.host.disk.inject(Fault {
                operation: DiskOperation::Write,
                path_suffix: ".log".into(),
                after: 0,
                times: 1,
            });
        }
        let connection = Connection {
            context: self.context_of(from, &request),
            host: Arc::clone(&self.host),
            broker: Arc::clone(&self.broker),
        };
        if let Some((name, version)) = producer_software(&self.host.profile, from, &request) {
            connection.context.set_client_software(name, version);
        }
        let in_flight = is_client.then(|| self.client_requests.token());
        let has_response = !matches!(request, Request::Produce { acks: Acks::None, .. });
        self.host.scheduler.start(Box::pin(async move {
            let response = connection.serve(request).await;
            if has_response {
                connection
                    .host
                    .push(response.map_or(Output::Close(call), |response| Output::Respond(from, call, response)));
            }
            drop(in_flight);
        }));
        self.host.disk.clear_faults();
        if let Some(partitions) = fetched {
            self.report_fetch(&partitions);
        }
    }

    fn context_of(&mut self, from: Endpoint, request: &Request) -> Arc<ConnectionContext> {
        let of_worker = match request {
            Request::Queue(
                QueueRequest::Fetch(connection, _)
                | QueueRequest::Acknowledge(connection, _)
                | QueueRequest::Close(connection, _),
            ) => Some(*connection),
            _ => None,
        };
        let new =
            |listener: &str| ConnectionContext::new(listener.into(), ([127, 0, 0, 1], 1).into(), self.stopping.clone());
        Arc::clone(self.connections.entry((from, of_worker)).or_insert_with(|| {
            let Endpoint::Broker(id) = from else { return Arc::new(new(CLIENT_LISTENER)) };
            let mut context = new(PRIVATE_LISTENER);
            // The private listener stays open until the process ends.
            context.stopping = tokio_util::sync::CancellationToken::new();
            let broker = BrokerIncarnation { broker_id: BrokerId(id as i32), incarnation: String::new() };
            context.auth.set_peer(AuthenticatedPeer { broker, directory_id: DirectoryId(Uuid::nil()) });
            Arc::new(context)
        }))
    }
}

/// Serves one request. Its methods return `None` if the broker closes the connection.
struct Connection {
    host: Arc<Host>,
    broker: Arc<Broker>,
    context: Arc<ConnectionContext>,
}

impl Connection {
    async fn serve(&self, request: Request) -> Option<Response> {
        Some(match request {
            Request::Peer(frame, content) => read_response(&content, self.dispatch(frame).await?),
            Request::Command(command) => Response::Command(Box::pin(self.execute(command)).await),
            Request::Admin(command) => Response::Admin(Box::pin(self.forward(command)).await),
            Request::Metadata => Response::Metadata(Some(PartitionMetadata::of(&self.broker.image()))),
            Request::Produce { key, records, acks, transaction } => {
                Response::Produce(self.produce(key, records, acks, transaction).await?)
            }
            Request::ConsumerFetch(fetch) => Response::ConsumerFetch(self.fetch(&[fetch]).await?.pop()?),
            Request::ConsumerFetches(fetches) => Response::ConsumerFetches(self.fetch(&fetches).await?),
            Request::LatestOffset { key, leader_epoch, isolation } => Response::LatestOffset(
                self.list_offset(key, leader_epoch, isolation, LATEST_TIMESTAMP).await.ok_or(ClientError::Retriable),
            ),
            Request::OffsetByTime { key, leader_epoch, timestamp } => {
                let found = self.list_offset(key, leader_epoch, Isolation::ReadUncommitted, timestamp).await;
                Response::OffsetByTime(found.ok_or(ClientError::Retriable))
            }
            Request::DeleteRecords { key, offset } => {
                Response::DeleteRecords(self.delete_records(key, offset).await.ok_or(ClientError::Retriable))
            }
            Request::Group(_, GroupRequest::Fetch(fetch)) => Response::Group(
                self.broker.groups.coordinators.read(fetch).wait().await.ok()?.map(GroupResponse::Fetch),
            ),
            Request::Group(group, request) => {
                Response::Group(self.broker.groups.coordinators.start(&group, Untyped(request)).wait().await)
            }
            Request::TransactionalOffsets(offsets) => {
                Response::Group(Box::pin(self.commit_in_transaction(offsets)).await)
            }
            Request::Transaction(request) => Response::Transaction(Box::pin(self.coordinate(request)).await),
            Request::Queue(request) => Response::Queue(Box::pin(self.serve_queue(request)).await?),
        })
    }

    async fn serve_queue(&self, request: QueueRequest) -> Option<QueueResponse> {
        use {QueueRequest as In, QueueResponse as Out};
        match request {
            In::Heartbeat(body) => self.call_until_closed(ApiKey::ShareGroupHeartbeat, body).await.map(Out::Heartbeat),
            In::Fetch(_, body) => self.call_until_closed(ApiKey::ShareFetch, body).await.map(Out::Fetch),
            In::Acknowledge(_, body) => {
                self.call_until_closed(ApiKey::ShareAcknowledge, body).await.map(Out::Acknowledge)
            }
            In::Reset(body) => self.call_until_closed(ApiKey::AlterShareGroupOffsets, body).await.map(Out::Reset),
            In::Delete(body) => self.call_until_closed(ApiKey::DeleteShareGroupOffsets, body).await.map(Out::Delete),
            In::Describe(body) => {
                self.call_until_closed(ApiKey::DescribeShareGroupOffsets, body).await.map(Out::Describe)
            }
            In::Close(_, reason) => {
                self.context.end.close(reason);
                None
            }
        }
    }

    /// Drops the request when its connection ends, as the loop of a real connection does.
    async fn call_until_closed<Q: Message, R: Message>(&self, key: ApiKey, body: Q) -> Option<R> {
        let header = RequestHeader { key, version: Q::MAX_VERSION, correlation_id: 0, client_id: None, via: None };
        let request = frame::join(frame::encode_request(&header, &body).expect("a valid request"));
        let response = tokio::select! {
            biased;
            _ = self.context.end.closed() => None,
            response = self.dispatch(request) => response,
        };
        Some(frame::decode_response(response?, key, header.version).expect("a valid response").1)
    }

    async fn dispatch(&self, frame: Bytes) -> Option<Bytes> {
        let may_defer = frame.starts_with(&ApiKey::Produce.code().to_be_bytes()) && self.host.per_mille(300);
        let start = || Dispatcher::new(Arc::clone(&self.broker)).start(frame, &self.context);
        let (started, has_deferred) = self.context.writes.start_request(may_defer, start);
        if has_deferred {
            tokio::time::sleep(DEFERRED_WRITE_TIME).await;
        }
        let RequestOutcome::Reply(response) = started.outcome().await else { return None };
        let parts = response.parts.into_iter().map(|part| match part {
            ResponsePart::Bytes(bytes) => bytes,
            ResponsePart::File(_) => unreachable!("the responses of a simulated broker may keep no file open"),
        });
        Some(frame::join(parts.collect()))
    }

    async fn call<R: PeerRequest>(&self, request: R, version: i16) -> Option<R::Response> {
        let frame = frame::join(request.encode_frame(version, 0, &Text::default()).expect("a valid request"));
        Some(R::decode_frame(self.dispatch(frame).await?, version).expect("a valid response").1)
    }

    fn name_of(&self, key: TopicIdPartition) -> Option<Text> {
        Some(self.broker.image().topic_by_id(key.topic)?.name.as_str().into())
    }

    /// Reads a value that the checkers need, and that a response lacks.
    fn inspect<T>(&self, key: TopicIdPartition, read: impl FnOnce(&Partition) -> T) -> Option<T> {
        Some(self.broker.replicas.replica(key)?.inspect(read))
    }

    async fn execute(&self, command: ControllerCommand) -> Result<CommittedReply, ControllerError> {
        if !matches!(command, ControllerCommand::AlterSettings(_)) {
            return self.broker.cluster.controller.execute(Untyped(command)).await;
        }
        let committed = self.broker.cluster.execute_everywhere(None, Untyped(command)).await?;
        self.host.push(Output::Observed(ProcessObservation::ChangeAcknowledged(committed.end)));
        Ok(committed)
    }

    async fn forward(&self, command: ControllerCommand) -> Option<ControllerReply> {
        let node = &self.broker.cluster.controller;
        let controller = node.status().borrow().controller?;
        if controller == self.broker.id {
            return Some(self.execute(command).await.ok()?.reply);
        }
        match self.host.call(controller, Request::Command(command), FORWARDING_TIMEOUT_MS).await? {
            Response::Command(Ok(committed)) if committed.epoch >= node.status().borrow().epoch => {
                Some(committed.reply)
            }
            _ => None,
        }
    }

    async fn produce(
        &self,
        key: TopicIdPartition,
        mut records: Bytes,
        acks: Acks,
        transaction: Option<(Arc<str>, TransactionVersion)>,
    ) -> Option<Result<ProducedBatch, ClientError>> {
        if self.host.per_mille(self.host.profile.refusals.early) {
            // The checksum is wrong, so the batch does not reach its partition.
            let mut damaged = records.to_vec();
            *damaged.last_mut()? ^= 1;
            records = damaged.into();
        }
        let (version, name, topic_id) = match transaction {
            Some((_, TransactionVersion::V1)) => (11, TRANSACTIONAL, Uuid::nil()),
            _ => (13, "", key.topic.0),
        };
        let partition_data = vec![PartitionProduceData { index: key.partition, records: Some(records) }];
        let request = ProduceRequest {
            transactional_id: transaction.map(|(id, _)| (*id).into()),
            acks: if acks == Acks::All { -1 } else { (acks == Acks::Leader).into() },
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicProduceData { name: name.into(), topic_id, partition_data }],
        };
        let response = self.call(request, version).await?.responses.pop()?.partition_responses.pop()?;
        let leader_epoch = self.inspect(key, Partition::leader_epoch).unwrap_or(-1);
        Some(match ErrorCode::from_code(response.error_code)? {
            ErrorCode::None => Ok(ProducedBatch { base_offset: response.base_offset, leader_epoch }),
            ErrorCode::OutOfOrderSequenceNumber => Err(ClientError::OutOfOrderSequence { leader_epoch }),
            ErrorCode::NotLeaderOrFollower => Err(ClientError::NotLeader),
            ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::TransactionAbortable
            | ErrorCode::InvalidTxnState
            | ErrorCode::InvalidProducerIdMapping => Err(ClientError::TransactionRefused),
            _ => Err(ClientError::Retriable),
        })
    }

    async fn fetch(&self, fetches: &[ConsumerFetch]) -> Option<Vec<Result<FetchedRecords, ClientError>>> {
        let ConsumerFetch { key, isolation, rack, .. } = *fetches.first()?;
        let partition = |fetch: &ConsumerFetch| FetchPartition {
            partition: fetch.key.partition,
            current_leader_epoch: fetch.leader_epoch,
            fetch_offset: fetch.offset,
            partition_max_bytes: self.host.profile.response_bytes as i32,
            ..FetchPartition::default()
        };
        let partitions = fetches.iter().map(partition).collect();
        let request = FetchRequest {
            max_wait_ms: FETCH_MAX_WAIT_MS,
            min_bytes: 1,
            isolation_level: (isolation == Isolation::ReadCommitted).into(),
            topics: vec![FetchTopic { topic_id: key.topic.0, partitions, ..FetchTopic::default() }],
            rack_id: rack.map_or_default(rack_name).into(),
            ..FetchRequest::default()
        };
        let results = self.call(request, FetchRequest::MAX_VERSION).await?.responses.pop()?.partitions;
        let results: Option<Vec<_>> =
            fetches.iter().zip(results).map(|(fetch, data)| self.result_of(fetch, data)).collect();
        results.filter(|results| results.len() == fetches.len())
    }

    fn result_of(&self, fetch: &ConsumerFetch, data: PartitionData) -> Option<Result<FetchedRecords, ClientError>> {
        let ConsumerFetch { key, leader_epoch, .. } = *fetch;
        Some(match ErrorCode::from_code(data.error_code)? {
            ErrorCode::None => Ok(FetchedRecords {
                records: data.records.and_then(Records::into_bytes).unwrap_or_default(),
                aborted: data
                    .aborted_transactions
                    .iter()
                    .flatten()
                    .map(|aborted| (aborted.producer_id, aborted.first_offset))
                    .collect(),
                preferred_read_replica: (data.preferred_read_replica >= 0)
                    .then_some(BrokerId(data.preferred_read_replica)),
                high_watermark: data.high_watermark,
                leader_epoch,
            }),
            ErrorCode::OffsetOutOfRange => {
                let (start, end) =
                    self.inspect(key, |partition| (partition.log_start_offset(), partition.log_end_offset()))?;
                Err(ClientError::OffsetOutOfRange { start, end })
            }
            _ => Err(ClientError::Retriable),
        })
    }

    async fn list_offset(
        &self,
        key: TopicIdPartition,
        epoch: i32,
        isolation: Isolation,
        timestamp: i64,
    ) -> Option<Offset> {
        let partition = ListOffsetsPartition { partition_index: key.partition, current_leader_epoch: epoch, timestamp };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: (isolation == Isolation::ReadCommitted).into(),
            topics: vec![ListOffsetsTopic { name: self.name_of(key)?, partitions: vec![partition] }],
            timeout_ms: TIMEOUT_MS,
        };
        let listed = self.call(request, ListOffsetsRequest::MAX_VERSION).await?.topics.pop()?.partitions.pop()?;
        (listed.error_code == 0).then_some(listed.offset)
    }

    async fn delete_records(&self, key: TopicIdPartition, offset: Offset) -> Option<()> {
        let partitions = vec![DeleteRecordsPartition { partition_index: key.partition, offset }];
        let topics = vec![DeleteRecordsTopic { name: self.name_of(key)?, partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS };
        let deleted = self.call(request, DeleteRecordsRequest::MAX_VERSION).await?.topics.pop()?.partitions.pop()?;
        (deleted.error_code == 0).then_some(())
    }

    /// Passes offsets to the coordinator of the group, once the transaction includes the coordinator's log.
    async fn commit_in_transaction(&self, offsets: TransactionalOffsets) -> Result<GroupResponse, GroupError> {
        let TransactionalOffsets { transactional_id, version, commit } = offsets;
        let (group, logs) = (Arc::clone(&commit.group_id), self.broker.replicas.topic(OFFSETS_TOPIC));
        let log =
            logs.as_ref().and_then(|logs| logs.partition(journal_partition(&group, logs.partitions.len() as i32)));
        match log
            .ok_or(GroupError::NotCoordinator)?
            .confirm_transaction(&transactional_id, commit.producer, version)
            .await
        {
            Ok(()) => self.broker.groups.coordinators.start(&group, Untyped(GroupRequest::from(commit))).wait().await,
            Err(AppendError::Transaction(
                TransactionRefusal::Concurrent | TransactionRefusal::CoordinatorUnavailable,
            )) => Err(GroupError::CoordinatorLoadInProgress),
            // This stands for all errors after which the client has to abort.
            Err(AppendError::Transaction(_)) => Err(GroupError::ProducerFenced),
            Err(_) => Err(GroupError::NotCoordinator),
        }
    }

    async fn coordinate(&self, mut request: TransactionRequest) -> TransactionResponse {
        let (spare, image) = (Some((FIRST_PRODUCER_ID | self.host.unique_number()) as ProducerId), self.broker.image());
        let count = |topic: &str| image.topic(topic).map_or(0, |topic| topic.partitions.len() as i32);
        match &mut request {
            TransactionRequest::InitProducerId(request) => request.spare_producer_id = spare,
            TransactionRequest::EndTransaction(request) => request.spare_producer_id = spare,
            TransactionRequest::AddPartitions(add)
                if add.partitions.iter().any(|(topic, added)| added.last() >= Some(&count(topic))) =>
            {
                return request.error_response(TransactionError::CoordinatorNotAvailable);
            }
            TransactionRequest::AddPartitions(_) | TransactionRequest::VerifyPartitions(_) => {}
        }
        self.broker.transactions.coordinators.execute(request).await
    }
}
