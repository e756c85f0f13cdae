// SPDX-License-Identifier: Apache-2.0
//! The requests, responses and effects of a group coordinator. The server translates Kafka's messages into these types.
//! Where the versions of a message differ, the comment on the field says how.

mod consumer;
mod errors;
mod sender;
mod share;
mod streams;

use std::sync::Arc;

use bytes::Bytes;
pub use consumer::{ConsumerHeartbeat, ConsumerHeartbeatResponse, Requester, TopicPermissions};
pub(crate) use errors::{fetch_error, join_error, offset_delete_error, refused_commit, sync_error, with_error};
use odradek_model::{LeaderEpoch, MirrorId, Offset, ProducerIdAndEpoch, TopicId, TopicIdPartition};
use odradek_records::TransactionMarker;
pub(crate) use sender::Sender;
pub use share::{ChangeShareOffsets, OffsetsChange, ShareHeartbeat};
pub(crate) use streams::EndpointSource;
pub use streams::{
    Endpoint, EndpointPartitions, Endpoints, Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatResponse,
};

use crate::error::{GroupError, Refusal};

/// A request for one group. Its type determines that of the response.
pub trait TypedRequest: Into<GroupRequest> {
    type Response;

    /// The response to a request of this type; `None` if it belongs to another type.
    fn response(response: GroupResponse) -> Option<Self::Response>;
}

/// Declares the types of requests with those of their responses.
macro_rules! requests {
    ($($(#[$doc:meta])* $kind:ident($request:ty) -> $response:ty,)*) => {
        /// A request for one group.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum GroupRequest {
            $($(#[$doc])* $kind($request),)*
        }

        /// The response to the [`GroupRequest`] of the same kind.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub enum GroupResponse {
            $($(#[$doc])* $kind($response),)*
        }

        $(
            impl From<$request> for GroupRequest {
                fn from(request: $request) -> Self {
                    Self::$kind(request)
                }
            }

            impl TypedRequest for $request {
                type Response = $response;

                fn response(response: GroupResponse) -> Option<$response> {
                    if let GroupResponse::$kind(response) = response { Some(response) } else { None }
                }
            }
        )*
    };
}

requests! {
    /// JoinGroup.
    Join(JoinGroup) -> JoinGroupResponse,
    /// SyncGroup.
    Sync(SyncGroup) -> SyncGroupResponse,
    /// Heartbeat; `None` is success.
    Heartbeat(Heartbeat) -> Option<GroupError>,
    /// LeaveGroup.
    Leave(LeaveGroup) -> LeaveGroupResponse,
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(ConsumerHeartbeat) -> Result<ConsumerHeartbeatResponse, Refusal>,
    /// StreamsGroupHeartbeat.
    StreamsHeartbeat(StreamsHeartbeat) -> Result<StreamsHeartbeatResponse, Refusal>,
    /// ShareGroupHeartbeat.
    ShareHeartbeat(ShareHeartbeat) -> Result<ConsumerHeartbeatResponse, Refusal>,
    /// AlterShareGroupOffsets and DeleteShareGroupOffsets.
    ShareOffsets(ChangeShareOffsets) -> Result<(), Refusal>,
    /// OffsetCommit.
    Commit(OffsetCommit) -> OffsetCommitResponse,
    /// TxnOffsetCommit.
    CommitInTransaction(TxnOffsetCommit) -> OffsetCommitResponse,
    /// WriteTxnMarkers for one producer: commits or drops the offsets of its transaction in all groups of the partition.
    /// `None` is success. After an error nothing has changed, and the sender retries.
    EndTransaction(TransactionMarker) -> Option<GroupError>,
    /// OffsetFetch of one group; the server splits requests for several.
    Fetch(OffsetFetch) -> OffsetFetchResponse,
    /// DeleteGroups of one group; the server splits requests for several. `None` is success.
    DeleteGroup(DeleteGroup) -> Option<GroupError>,
    /// OffsetDelete.
    DeleteOffsets(OffsetDelete) -> OffsetDeleteResponse,
    /// A mirror's copy of the offsets of one group.
    CopyOffsets(CopyOffsets) -> Result<(), Refusal>,
    /// A step of a cluster's restore, for all groups of the partition. `None` is success.
    LowerOffsets(LowerRestoredOffsets) -> Option<GroupError>,
}

/// Requests of a kind that is known only at run time.
impl TypedRequest for GroupRequest {
    type Response = GroupResponse;

    fn response(response: GroupResponse) -> Option<GroupResponse> {
        Some(response)
    }
}

impl GroupRequest {
    /// The member that sends a request about its own membership.
    pub(crate) fn member_id(&self) -> Option<&Arc<str>> {
        match self {
            Self::Join(JoinGroup { member_id, .. })
            | Self::Sync(SyncGroup { member_id, .. })
            | Self::Heartbeat(Heartbeat { member_id, .. }) => Some(member_id),
            _ => Some(self.sender()?.member_id),
        }
    }

    /// Of a heartbeat for a modern group.
    pub(crate) fn sender(&self) -> Option<Sender<'_>> {
        match self {
            Self::ConsumerHeartbeat(request) => Some(request.sender()),
            Self::StreamsHeartbeat(request) => Some(request.sender()),
            Self::ShareHeartbeat(request) => Some(request.sender()),
            _ => None,
        }
    }

    /// The memory of the lists in a request about members.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let text = |text: &Arc<str>| 2 * size_of_val(text) + text.len();
        match self {
            Self::Join(request) => protocols_bytes(&request.protocols),
            Self::Sync(request) => request.assignments.iter().map(|(id, assignment)| text(id) + assignment.len()).sum(),
            Self::Leave(request) => request
                .members
                .iter()
                .flat_map(|one| one.group_instance_id.iter().chain([&one.member_id]))
                .map(text)
                .sum(),
            Self::ConsumerHeartbeat(request) => {
                let owned = request.owned.iter().map(|owned| owned.len() * size_of::<TopicIdPartition>());
                request.topic_names.iter().flatten().map(text).chain(owned).sum()
            }
            Self::StreamsHeartbeat(request) => request.approximate_bytes(),
            Self::ShareHeartbeat(request) => request.topic_names.iter().flatten().map(text).sum(),
            Self::ShareOffsets(request) => request.change.approximate_bytes(),
            _ => 0,
        }
    }
}

/// A group protocol that a member supports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protocol {
    /// Its name, e.g. that of a partition assignor.
    pub name: Arc<str>,
    /// The member's metadata, e.g. its subscription. Opaque, except for the topics of protocol type `consumer`.
    pub metadata: Bytes,
}

pub(crate) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len()).sum()
}

/// Joins the next generation, or rejoins it. The response comes when that generation begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinGroup {
    /// The group.
    pub group_id: Arc<str>,
    /// Empty for a new member.
    pub member_id: Arc<str>,
    /// Of a static member (KIP-345).
    pub group_instance_id: Option<Arc<str>>,
    /// A member without a heartbeat for this time is removed.
    pub session_timeout_ms: i32,
    /// How long a rebalance waits for this member. Version 0 has no such field and uses the session timeout.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// In the order of preference.
    pub protocols: Vec<Protocol>,
    /// From the request header, empty if null.
    pub client_id: Arc<str>,
    /// Address of the client as Kafka writes it, e.g. `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// Version 4 and above: a new dynamic member first gets its id and then joins again (KIP-394).
    pub requires_known_member_id: bool,
    /// Version 9 and above: a static leader that returns can skip the assignment (KIP-814).
    pub supports_skipping_assignment: bool,
    /// A random string that is never used again, e.g. a UUID. A new member's id is the client or instance id, `-` and
    /// this suffix.
    pub new_member_suffix: Arc<str>,
}

impl JoinGroup {
    pub(crate) fn new_member_id(&self) -> Arc<str> {
        let owner = self.group_instance_id.as_ref().unwrap_or(&self.client_id);
        Arc::from(format!("{owner}-{}", self.new_member_suffix))
    }
}

/// A member in the response to the group leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinedMember {
    /// Its id.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Its metadata for the selected protocol.
    pub metadata: Bytes,
}

/// Response to [`JoinGroup`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinGroupResponse {
    /// `None` is success.
    pub error: Option<GroupError>,
    /// -1 on most errors.
    pub generation_id: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol. Below version 7 null is sent as an empty string.
    pub protocol_name: Option<Arc<str>>,
    /// Member id of the leader; empty on errors.
    pub leader: Arc<str>,
    /// See [`JoinGroup::supports_skipping_assignment`].
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: Arc<str>,
    /// All members if this member is the leader; otherwise empty.
    pub members: Vec<JoinedMember>,
}

/// Requests the member's assignment. The leader's request also contains the assignments of all members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncGroup {
    /// The group.
    pub group_id: Arc<str>,
    /// The generation that the member joined.
    pub generation_id: i32,
    /// The member.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Version 5 and above: must match the group's.
    pub protocol_type: Option<Arc<str>>,
    /// Version 5 and above: must match the group's.
    pub protocol_name: Option<Arc<str>>,
    /// Member ids and assignments; only from the leader.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// Response to [`SyncGroup`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncGroupResponse {
    /// `None` is success.
    pub error: Option<GroupError>,
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The group's protocol.
    pub protocol_name: Option<Arc<str>>,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// Renews the member's session. The response announces a rebalance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    /// The group.
    pub group_id: Arc<str>,
    /// The generation that the member joined.
    pub generation_id: i32,
    /// The member.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
}

/// A member that leaves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberIdentity {
    /// Empty if an administrator removes a static member by its instance id.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
}

/// Removes members. Below version 3 there is exactly one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveGroup {
    /// The group.
    pub group_id: Arc<str>,
    pub members: Vec<MemberIdentity>,
}

/// Response to [`LeaveGroup`]. Below version 3 the member's error is the error of the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaveGroupResponse {
    /// Error of the whole request.
    pub error: Option<GroupError>,
    /// Per member, in the order of the request; empty if the whole request failed.
    pub members: Vec<(MemberIdentity, Option<GroupError>)>,
}

/// An offset to commit for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionCommit {
    /// The partition's index.
    pub partition: i32,
    /// The next offset to read.
    pub offset: Offset,
    /// Leader epoch of the last record read, -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Opaque text of the client.
    pub metadata: Option<Arc<str>>,
}

/// Offsets of one topic to commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicCommit {
    /// The topic's name. The server has already resolved ids and refused unknown topics.
    pub topic: Arc<str>,
    /// The topic's id, [`TopicId::ZERO`] if unknown.
    pub topic_id: TopicId,
    pub partitions: Vec<PartitionCommit>,
}

/// Commits offsets of a member, or of a consumer without group management (empty member id, generation -1).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetCommit {
    /// The group. May be empty.
    pub group_id: Arc<str>,
    /// The member epoch in a consumer group; -1 without group management.
    pub generation_id: i32,
    /// Empty without group management.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Retention of these offsets, in versions 2 to 4. -1, as in all other versions, is the coordinator's retention.
    pub retention_time_ms: i64,
    /// Version 9 and above: the error for an unknown group is `GROUP_ID_NOT_FOUND`, not `ILLEGAL_GENERATION`. Members with
    /// the consumer protocol need this version.
    pub knows_group_id_not_found: bool,
    /// The offsets.
    pub topics: Vec<TopicCommit>,
}

/// Adds offsets to the transaction of a producer. They are committed or dropped with it ([`GroupRequest::EndTransaction`]).
///
/// The caller has already checked with the transaction coordinator that the transaction is open, and must not check the
/// member before that (KAFKA-15784).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnOffsetCommit {
    pub producer: ProducerIdAndEpoch,
    /// The group.
    pub group_id: Arc<str>,
    /// -1 without group management, and from clients that do not send their member (versions 0 to 2).
    pub generation_id: i32,
    /// Empty if the generation is -1.
    pub member_id: Arc<str>,
    /// Of a static member.
    pub group_instance_id: Option<Arc<str>>,
    /// Version 6 and above: `GROUP_ID_NOT_FOUND` and `STALE_MEMBER_EPOCH` are not reported as `ILLEGAL_GENERATION`.
    pub knows_group_id_not_found: bool,
    /// The offsets.
    pub topics: Vec<TopicCommit>,
}

/// Outcome for the partitions of one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicCommitResult {
    /// As in the request.
    pub topic: Arc<str>,
    /// As in the request.
    pub topic_id: TopicId,
    /// Partition and outcome, in the order of the request.
    pub partitions: Vec<(i32, Option<GroupError>)>,
}

/// Response to [`OffsetCommit`] and [`TxnOffsetCommit`]. As in Kafka, an error of the whole request is set on each partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetCommitResponse {
    /// Per topic, in the order of the request.
    pub topics: Vec<TopicCommitResult>,
}

/// A topic and the partitions whose offsets are requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicFetch {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic's current id; [`TopicId::ZERO`] matches any stored id.
    pub topic_id: TopicId,
    pub partitions: Vec<i32>,
}

/// Reads committed offsets of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetFetch {
    /// The group.
    pub group_id: Arc<str>,
    /// Version 9 and above: the id and epoch of a consumer group's member. `None` for a null id with a negative epoch.
    pub member: Option<(Arc<str>, i32)>,
    /// `None` stands for all topics.
    pub topics: Option<Vec<TopicFetch>>,
    /// Whether to wait for offset commits in flight, and to refuse partitions with offsets in open transactions (KIP-447).
    pub require_stable: bool,
}

/// The committed offset of a partition. Without one, offset and leader epoch are -1 and the metadata is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchedOffset {
    /// The partition's index.
    pub partition: i32,
    /// [`GroupError::UnstableOffsetCommit`], or `None`.
    pub error: Option<GroupError>,
    /// -1 if there is none.
    pub offset: Offset,
    /// -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Opaque text of the client.
    pub metadata: Arc<str>,
    /// The id that the topic had at the commit; zero if unknown.
    pub topic_id: TopicId,
}

/// Offsets of one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicOffsets {
    /// As in the request, or the stored name if all topics were requested.
    pub topic: Arc<str>,
    /// As in the request, or zero if all topics were requested: the server sets the current id.
    pub topic_id: TopicId,
    pub partitions: Vec<FetchedOffset>,
}

/// Response to [`OffsetFetch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetFetchResponse {
    /// Error of the whole group.
    pub error: Option<GroupError>,
    /// The offsets; empty on an error.
    pub topics: Vec<TopicOffsets>,
}

/// Deletes a group without members, and its offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteGroup {
    /// The group. May be empty.
    pub group_id: Arc<str>,
}

/// Deletes committed offsets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetDelete {
    /// The group.
    pub group_id: Arc<str>,
    /// Topics and their partitions. The server has already refused unknown ones.
    pub topics: Vec<(Arc<str>, Vec<i32>)>,
}

/// Partitions and what became of the deletion of their offsets.
pub type DeletedOffsets = Vec<(i32, Option<GroupError>)>;

/// Response to [`OffsetDelete`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetDeleteResponse {
    /// Error of the whole request.
    pub error: Option<GroupError>,
    /// Topic, partition and outcome, in the order of the request; empty on an error.
    pub topics: Vec<(Arc<str>, DeletedOffsets)>,
}

/// Stores the offsets that a group has at the source of a mirror, and creates an empty classic group if necessary.
///
/// Nothing is stored for a group with members. An offset is left out if the mirror is not copying its topic, or if a client has
/// committed it while the topic was mirrored or has it in an open transaction. The other offsets are stored nevertheless, and
/// the response is a [`Refusal`] with the reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyOffsets {
    /// The group.
    pub group_id: Arc<str>,
    pub mirror_id: MirrorId,
    /// The offsets. Their leader epochs are ignored.
    pub topics: Vec<TopicCommit>,
}

/// Lowers each committed offset that lies above the end of its restored partition. Fails unless a restore is running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LowerRestoredOffsets;
