// SPDX-License-Identifier: Apache-2.0
//! The group coordinator: classic groups, consumer groups (KIP-848) and committed offsets, as a state machine without I/O.
//!
//! One [`GroupCoordinator`] holds the groups of one partition of `__consumer_offsets`, which is its journal. It is the
//! [`CoordinatorMachine`](odradek_coordinator_runtime::CoordinatorMachine) that the runtime of all coordinators drives.
//! Besides its duties, the caller reports deleted topics by [`GroupCoordinator::topics_deleted`], and runs each [`Job`].
//!
//! The crate must not depend on the wire protocol, tokio, clocks or randomness (the suffix of a new member id is
//! part of the request). Behaviour follows Kafka 4.4 (`GroupMetadataManager`, `ClassicGroup`,
//! `OffsetMetadataManager`) and docs/protocol/client-contract.md, "Consumer groups".

mod assignors;
mod classic;
mod consumer;
mod coordinator;
mod error;
mod group;
mod heartbeat_interval;
mod messages;
mod partitions;
mod planted;
mod records;
mod settings;
mod status;
mod subscription;
mod topic_changes;
mod unstored;

pub use assignors::Assignor;
pub use consumer::{ConsumerGroupDescription, ConsumerMemberDescription, Job, JobResult};
pub use coordinator::{
    CommittedTopic, GroupCoordinator, GroupDescription, GroupEffect, GroupSize, GroupSummary, MemberDescription,
};
pub use error::GroupError;
pub use heartbeat_interval::MemberCount;
pub use messages::{
    ConsumerHeartbeat, ConsumerHeartbeatResponse, DeleteGroup, DeletedOffsets, FetchedOffset, GroupRequest,
    GroupResponse, Heartbeat, JoinGroup, JoinGroupResponse, JoinedMember, LeaveGroup, LeaveGroupResponse,
    MemberIdentity, OffsetCommit, OffsetCommitResponse, OffsetDelete, OffsetDeleteResponse, OffsetFetch,
    OffsetFetchResponse, PartitionCommit, Protocol, Refusal, Requester, SyncGroup, SyncGroupResponse, TopicCommit,
    TopicCommitResult, TopicFetch, TopicOffsets, TopicPermissions, TxnOffsetCommit, TypedRequest,
};
pub use partitions::Partitions;
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use records::RecordError;
pub use settings::{ConsumerSettings, GroupDefault, GroupSettings, MigrationPolicy};
pub use status::{ClassicState, ConsumerState, GroupState, GroupType};
