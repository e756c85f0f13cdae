// SPDX-License-Identifier: Apache-2.0
//! The group coordinator: Kafka's classic group protocol and committed offsets, as a state machine without I/O.
//!
//! One [`GroupCoordinator`] holds the groups of one partition of `__consumer_offsets`, which is its journal. It is the
//! [`CoordinatorMachine`](odradek_coordinator_runtime::CoordinatorMachine) that the runtime of all coordinators drives.
//! Besides its duties, the caller reports deleted topics by [`GroupCoordinator::topics_deleted`].
//!
//! The crate must not depend on the wire protocol, tokio, clocks or randomness (the suffix of a new member id is
//! part of the request). Behaviour follows Kafka 4.4 (`GroupMetadataManager`, `ClassicGroup`,
//! `OffsetMetadataManager`) and docs/protocol/client-contract.md, "Consumer groups".

mod coordinator;
mod error;
mod group;
mod messages;
mod planted;
mod records;
mod settings;
mod subscription;
mod unstored;

pub use coordinator::{CommittedTopic, GroupCoordinator, GroupDescription, GroupSize, GroupSummary, MemberDescription};
pub use error::GroupError;
pub use group::GroupState;
pub use messages::{
    DeleteGroup, DeletedOffsets, FetchedOffset, GroupEffect, GroupRequest, GroupResponse, Heartbeat, JoinGroup,
    JoinGroupResponse, JoinedMember, LeaveGroup, LeaveGroupResponse, MemberIdentity, OffsetCommit,
    OffsetCommitResponse, OffsetDelete, OffsetDeleteResponse, OffsetFetch, OffsetFetchResponse, PartitionCommit,
    Protocol, SyncGroup, SyncGroupResponse, TopicCommit, TopicCommitResult, TopicFetch, TopicOffsets, TxnOffsetCommit,
    TypedRequest,
};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use records::RecordError;
pub use settings::GroupSettings;
