// SPDX-License-Identifier: Apache-2.0
//! The requests and responses that brokers exchange with each other and with clients, as values instead of encoded
//! bytes. Must not depend on the network.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_groups::{GroupError, GroupRequest, GroupResponse, TxnOffsetCommit};
use odradek_log::AbortedTransaction;
use odradek_metadata::{ControllerCommand, ControllerReply, Heartbeat};
use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicIdPartition, TopicName, TransactionVersion};
use odradek_partition::{Acks, FetchPlan, Isolation, LeaderFetchResponse, LeaderOffsets, OffsetsPlan};
use odradek_peers::controller::{CommittedReply, ControllerError, HeartbeatResult};
use odradek_records::TransactionMarker;
use odradek_replication::{FetcherRequest, PartitionFetchOutcome, PartitionRequest, SessionError};
use odradek_replication_tasks::repair_steps::ReadReplicaResponse;
use odradek_transactions::{Answer, MarkerResponse, TopicPartitions, TransactionRequest, TransactionResponse};

use crate::groups;

/// The rack of a broker or a client by its number.
pub(super) fn rack_name(rack: u8) -> String {
    format!("rack-{rack}")
}

/// The id of a request and its response, unique in a run.
pub(super) type CallId = u64;
/// Where the response to a request goes.
pub(super) type Caller = (crate::network::Endpoint, CallId);

#[derive(Debug)]
pub(super) enum Message {
    Request(CallId, Request),
    Response(CallId, Response),
}

/// A fetch of a follower.
#[derive(Clone, Debug)]
pub(super) struct ReplicaFetch {
    pub(super) from: BrokerId,
    pub(super) broker_epoch: BrokerEpoch,
    pub(super) request: FetcherRequest,
    /// All partitions that the follower fetches with this request, including the ones that only its session covers. A real
    /// request lacks this list, so it serves only for faults and checks.
    pub(super) partitions: Vec<PartitionRequest<FetchPlan>>,
}

/// The leader's response for one partition, or the outcome that its error has for the fetcher.
pub(super) type PartitionResponse = Result<LeaderFetchResponse, PartitionFetchOutcome>;

/// A fetch of a consumer.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConsumerFetch {
    pub(super) key: TopicIdPartition,
    /// The newest that the consumer knows.
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) offset: Offset,
    pub(super) isolation: Isolation,
    /// That of the consumer.
    pub(super) rack: Option<u8>,
}

/// TxnOffsetCommit.
#[derive(Clone, Debug)]
pub(super) struct TransactionalOffsets {
    pub(super) transactional_id: Arc<str>,
    pub(super) version: TransactionVersion,
    pub(super) commit: TxnOffsetCommit,
}

#[derive(Debug)]
pub(super) enum Request {
    /// From a broker to the controller.
    Command(ControllerCommand),
    /// From a broker to the controller.
    Heartbeat(Heartbeat),
    /// From a client to any broker.
    Admin(ControllerCommand),
    ReplicaFetch(ReplicaFetch),
    LeaderOffsets(Vec<PartitionRequest<OffsetsPlan>>),
    Metadata,
    Produce {
        key: TopicIdPartition,
        records: Bytes,
        acks: Acks,
        /// The transactional id and the protocol, for a batch in a transaction.
        transaction: Option<(Arc<str>, TransactionVersion)>,
    },
    ConsumerFetch(ConsumerFetch),
    /// From a client to the coordinator of the group.
    Group(String, GroupRequest),
    /// Offsets in a transaction, from a client to the coordinator of the group.
    TransactionalOffsets(TransactionalOffsets),
    /// From a client to the coordinator of the transactional id.
    Transaction(TransactionRequest),
    /// From the leader of partitions to the coordinator of the transactional ids.
    Verifications(Vec<TransactionRequest>),
    /// From a transaction coordinator to the leader of the partitions.
    WriteMarkers(Vec<(TransactionMarker, TopicPartitions)>),
    /// From the leader of journals: it asks for the newest leader epochs that the broker knows.
    ConfirmLeadership(Vec<TopicIdPartition>),
    /// From a damaged replica to another one.
    ReadReplica {
        key: TopicIdPartition,
        offset: Offset,
        verify_only: bool,
    },
    LatestOffset {
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
    },
    DeleteRecords {
        key: TopicIdPartition,
        offset: Offset,
    },
}

impl Request {
    /// Whether it would end the next transaction of its producer if it arrived after its sender has given it up and
    /// repeated it. With [`TransactionVersion::V1`] these look the same (KIP-890). So do some requests of group members.
    pub(super) fn is_ambiguous_when_late(&self) -> bool {
        match self {
            Self::Transaction(TransactionRequest::EndTransaction(end)) => end.version == TransactionVersion::V1,
            Self::WriteMarkers(markers) => markers.iter().any(|(marker, _)| marker.version == TransactionVersion::V1),
            Self::Group(group, request) => group == groups::GROUP && groups::is_ambiguous_when_late(request),
            _ => false,
        }
    }
}

/// A partition in the response to a metadata request.
#[derive(Clone, Debug)]
pub(super) struct PartitionMetadata {
    pub(super) key: TopicIdPartition,
    pub(super) topic: TopicName,
    pub(super) leader: Option<BrokerId>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) replicas: Vec<BrokerId>,
}

/// The error of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientError {
    /// Any error after which clients refresh their metadata and retry.
    Retriable,
    /// OUT_OF_ORDER_SEQUENCE_NUMBER.
    OutOfOrderSequence {
        /// That of the broker. Only the checkers look at it.
        leader_epoch: LeaderEpoch,
    },
    /// The transaction does not include the partition, or the producer has another epoch. The client has to abort.
    TransactionRefused,
    /// OFFSET_OUT_OF_RANGE, with the log start and the log end.
    OffsetOutOfRange { start: Offset, end: Offset },
}

#[derive(Clone, Debug)]
pub(super) struct FetchedRecords {
    pub(super) records: Bytes,
    /// The aborted transactions among them, for `read_committed`.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The consumer should fetch from this replica in its rack; then there are no records (KIP-392).
    pub(super) preferred_read_replica: Option<BrokerId>,
    pub(super) high_watermark: Offset,
    pub(super) leader_epoch: LeaderEpoch,
}

/// A batch that was appended.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProducedBatch {
    pub(super) base_offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
}

#[derive(Debug)]
pub(super) enum Response {
    Command(Result<CommittedReply, ControllerError>),
    Heartbeat(Result<HeartbeatResult, ControllerError>),
    /// `None` if no controller is known to have executed the command.
    Admin(Option<ControllerReply>),
    /// The session id, and the partitions that the session includes.
    ReplicaFetch(Result<i32, SessionError>, Vec<(PartitionRequest<FetchPlan>, PartitionResponse)>),
    LeaderOffsets(Vec<(PartitionRequest<OffsetsPlan>, Option<LeaderOffsets>)>),
    /// `None` from a broker that does not serve clients.
    Metadata(Option<Vec<PartitionMetadata>>),
    Produce(Result<ProducedBatch, ClientError>),
    ConsumerFetch(Result<FetchedRecords, ClientError>),
    LatestOffset(Result<Offset, ClientError>),
    DeleteRecords(Result<(), ClientError>),
    /// The leader epochs of the broker's replicas.
    ConfirmLeadership(BTreeMap<TopicIdPartition, LeaderEpoch>),
    ReadReplica(ReadReplicaResponse),
    Group(Result<GroupResponse, GroupError>),
    Transaction(TransactionResponse),
    Answers(Vec<Answer>),
    MarkersWritten(Vec<MarkerResponse>),
}
