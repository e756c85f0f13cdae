// SPDX-License-Identifier: Apache-2.0
//! The group coordinator, as a state machine without I/O. It manages classic, consumer, streams and share groups, and
//! their committed offsets.
//!
//! One [`GroupCoordinator`] holds the groups that belong to one partition of `__consumer_offsets`. That partition is
//! the coordinator's log, which the code calls its *journal*. The type implements
//! [`CoordinatorMachine`](odradek_coordinator::CoordinatorMachine), so the runtime that all coordinators share
//! can drive it. In a broker, the caller is `broker/coordinator-tasks`. In addition to the duties that the runtime lists,
//! the caller must report deleted topics with [`GroupCoordinator::topics_deleted`] and run each [`Job`].
//!
//! Start reading at `messages.rs` for the requests and responses, and then `coordinator.rs`. The module `modern`
//! contains what consumer, streams and share groups have in common.
//!
//! The crate must not depend on the wire protocol, tokio, clocks or randomness, which is why the caller passes the
//! suffix of a new member id as part of the request. Behaviour follows Kafka 4.4 (`GroupMetadataManager`,
//! `ClassicGroup`, `OffsetMetadataManager`) and docs/protocol/client-contract.md, "Consumer groups".

mod assignors;
mod classic;
mod consumer;
mod coordinator;
mod error;
mod group;
mod heartbeat_interval;
mod job;
mod messages;
mod mirror_mark;
mod modern;
mod partitions;
mod planted;
mod records;
mod settings;
mod share;
mod status;
mod stored_offset;
mod streams;
mod subscription;
mod task;
mod topic_changes;
mod topology;
mod unstored;

pub use assignors::Assignor;
pub use consumer::{ConsumerGroupDescription, ConsumerMemberDescription};
pub use coordinator::{
    CommittedTopic, GroupCoordinator, GroupDescription, GroupEffect, GroupSize, GroupSummary, MAX_SHARE_GROUP_ID_BYTES,
    MemberDescription,
};
pub use error::{GroupError, Refusal};
pub use heartbeat_interval::MemberCount;
pub use job::{Job, JobResult};
pub use messages::{
    ChangeShareOffsets, ConsumerHeartbeat, ConsumerHeartbeatResponse, CopyOffsets, DeleteGroup, DeletedOffsets,
    Endpoint, EndpointPartitions, Endpoints, FetchedOffset, GroupRequest, GroupResponse, Heartbeat, JoinGroup,
    JoinGroupResponse, JoinedMember, LeaveGroup, LeaveGroupResponse, LowerRestoredOffsets, MemberIdentity,
    OffsetCommit, OffsetCommitResponse, OffsetDelete, OffsetDeleteResponse, OffsetFetch, OffsetFetchResponse,
    OffsetsChange, PartitionCommit, Protocol, Requester, ShareHeartbeat, Status, StatusCode, StreamsHeartbeat,
    StreamsHeartbeatResponse, SyncGroup, SyncGroupResponse, TopicCommit, TopicCommitResult, TopicFetch, TopicOffsets,
    TopicPermissions, TxnOffsetCommit, TypedRequest,
};
pub use partitions::{Partitions, SortedSet};
pub use planted::PlantedBug;
pub use records::RecordError;
pub use settings::{ConsumerSettings, GroupDefault, GroupSettings, MigrationPolicy, ShareSettings, StreamsSettings};
pub use share::{MAX_SHARE_PARTITIONS, ShareGroupDescription, StateCall};
pub use status::{ClassicState, GroupState, GroupType, ModernState};
pub use stored_offset::StoredOffset;
pub use streams::{StreamsGroupDescription, StreamsMemberDescription};
pub use task::{MAX_SUBTOPOLOGY_ID_BYTES, MAX_TASKS, Task, TaskOffset, TaskRole, Tasks};
pub use topology::{CopartitionGroup, InternalTopic, MAX_TOPOLOGY_TOPICS, Subtopology, Topology};
