// SPDX-License-Identifier: Apache-2.0
//! The requests and responses on the simulated network. Brokers send each other encoded frames, and clients send values.
//! Must not depend on the network.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_groups::{GroupError, GroupRequest, GroupResponse, TxnOffsetCommit};
use odradek_metadata::{ControllerCommand, ControllerReply, Image};
use odradek_model::{BrokerId, LeaderEpoch, Offset, ProducerId, TopicIdPartition, TopicName, TransactionVersion};
use odradek_net::CloseReason;
use odradek_partition::{Acks, FollowerFetch, Isolation};
use odradek_peers::controller::{CommittedReply, ControllerError};
use odradek_transactions::{Answer, TransactionRequest, TransactionResponse};
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use crate::groups;

/// The rack of a broker or a client by its number.
pub(super) fn rack_name(rack: u8) -> String {
    format!("rack-{rack}")
}

/// The id of a request and its response, unique in a run.
pub(super) type CallId = u64;

#[derive(Debug)]
pub(super) enum Message {
    Request(CallId, Request),
    Response(CallId, Response),
}

/// All partitions that a follower fetches with one request, including the ones that only its session covers.
pub(super) type FetchedPartitions = BTreeMap<TopicIdPartition, FollowerFetch>;

/// What the faults and the checkers know about a broker's request. Its receiver gets only the frame.
#[derive(Clone, Debug)]
pub(super) enum PeerContent {
    Fetch(Arc<FetchedPartitions>),
    /// From the leader of partitions to the coordinator of the transactional ids.
    Verifications(Vec<TransactionRequest>),
    /// From a transaction coordinator to the leader of partitions.
    Markers {
        has_old_protocol: bool,
    },
    /// From the leader of tiered partitions to the controller.
    TieredProposals,
    /// From a follower that has got OFFSET_MOVED_TO_TIERED_STORAGE to its leader.
    TieredRestart,
    /// From the bucket manager to any broker.
    BackupStep,
    Other,
}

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

/// Identifies a worker of a queue. Each start of a worker gets a new number.
pub(super) type WorkerId = u64;

/// The connection on which a worker keeps a share session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct WorkerConnection {
    pub(super) worker: WorkerId,
    pub(super) number: u64,
}

#[derive(Clone, Debug)]
pub(super) enum QueueRequest {
    Heartbeat(ShareGroupHeartbeatRequest),
    Fetch(WorkerConnection, ShareFetchRequest),
    Acknowledge(WorkerConnection, ShareAcknowledgeRequest),
    /// Stands for the end of the connection, which the broker may notice late or never.
    Close(WorkerConnection, CloseReason),
    Reset(AlterShareGroupOffsetsRequest),
    Delete(DeleteShareGroupOffsetsRequest),
    Describe(DescribeShareGroupOffsetsRequest),
}

#[derive(Debug)]
pub(super) enum QueueResponse {
    Heartbeat(ShareGroupHeartbeatResponse),
    Fetch(ShareFetchResponse),
    Acknowledge(ShareAcknowledgeResponse),
    Reset(AlterShareGroupOffsetsResponse),
    Delete(DeleteShareGroupOffsetsResponse),
    Describe(DescribeShareGroupOffsetsResponse),
}

#[derive(Debug)]
pub(super) enum Request {
    /// From one broker to another.
    Peer(Bytes, PeerContent),
    /// A client's command that a broker forwards to the controller.
    Command(ControllerCommand),
    /// From a client to any broker.
    Admin(ControllerCommand),
    Metadata,
    Produce {
        key: TopicIdPartition,
        records: Bytes,
        acks: Acks,
        /// The transactional id and the protocol, for a batch in a transaction.
        transaction: Option<(Arc<str>, TransactionVersion)>,
    },
    ConsumerFetch(ConsumerFetch),
    /// One request for several partitions of a topic, with the isolation and the rack of the first.
    ConsumerFetches(Vec<ConsumerFetch>),
    /// From a client to the coordinator of the group.
    Group(String, GroupRequest),
    /// Offsets in a transaction, from a client to the coordinator of the group.
    TransactionalOffsets(TransactionalOffsets),
    /// From a client to the coordinator of the transactional id.
    Transaction(TransactionRequest),
    Queue(QueueRequest),
    LatestOffset {
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        isolation: Isolation,
    },
    OffsetByTime {
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        timestamp: i64,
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
            Self::Peer(_, PeerContent::Markers { has_old_protocol }) => *has_old_protocol,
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

impl PartitionMetadata {
    /// All partitions of an image.
    pub(super) fn of(image: &Image) -> Vec<Self> {
        let partitions = image.topics().flat_map(|topic| {
            (0..).zip(&topic.partitions).map(move |(index, partition)| Self {
                key: TopicIdPartition { topic: topic.id, partition: index },
                topic: topic.name.clone(),
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replicas.clone(),
            })
        });
        partitions.collect()
    }
}

/// The error of a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientError {
    /// NOT_LEADER_OR_FOLLOWER for a batch. Clients treat it like [`Self::Retriable`].
    NotLeader,
    /// Any other error after which clients refresh their metadata and retry.
    Retriable,
    /// OUT_OF_ORDER_SEQUENCE_NUMBER.
    OutOfOrderSequence {
        /// That of the broker. Only the checkers look at it.
        leader_epoch: LeaderEpoch,
    },
    /// The transaction does not include the partition, the producer has another epoch, or it has used the sequence number in
    /// an earlier transaction. The client has to abort.
    TransactionRefused,
    /// OFFSET_OUT_OF_RANGE, with the log start and the log end.
    OffsetOutOfRange { start: Offset, end: Offset },
}

#[derive(Clone, Debug)]
pub(super) struct FetchedRecords {
    pub(super) records: Bytes,
    /// The producer and the first offset of each aborted transaction among them, for `read_committed`.
    pub(super) aborted: Vec<(ProducerId, Offset)>,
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
    /// `None` if no controller is known to have executed the command.
    Admin(Option<ControllerReply>),
    /// The frames of responses to other brokers.
    Peer(Bytes),
    ReplicaFetch(Bytes),
    Answers(Bytes, Vec<Answer>),
    Metadata(Option<Vec<PartitionMetadata>>),
    Produce(Result<ProducedBatch, ClientError>),
    ConsumerFetch(Result<FetchedRecords, ClientError>),
    /// In the order of the request.
    ConsumerFetches(Vec<Result<FetchedRecords, ClientError>>),
    LatestOffset(Result<Offset, ClientError>),
    /// The offset is -1 if all records are older.
    OffsetByTime(Result<Offset, ClientError>),
    DeleteRecords(Result<(), ClientError>),
    Group(Result<GroupResponse, GroupError>),
    Transaction(TransactionResponse),
    Queue(QueueResponse),
}
