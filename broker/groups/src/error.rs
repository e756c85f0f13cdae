// SPDX-License-Identifier: Apache-2.0
//! The errors of group operations, and how a failed append to the coordinator's log maps to them. The server's
//! `error_table` translates them to Kafka's error codes.

use odradek_coordinator::AppendError;
use thiserror::Error;

pub(crate) const MEMORY_LIMIT: &str = "The group coordinators have reached their memory limit for the account of this \
    group. Delete unused groups, or give the broker more memory.";

/// Why a request, a member or a partition of a request was refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum GroupError {
    /// The group has no such member (`UNKNOWN_MEMBER_ID`).
    #[error("the member is not part of the group")]
    UnknownMemberId,
    /// The request names another generation than the current one (`ILLEGAL_GENERATION`).
    #[error("the generation is not the group's current one")]
    IllegalGeneration,
    /// No protocol is supported by all members, or the protocol type differs (`INCONSISTENT_GROUP_PROTOCOL`).
    #[error("the protocols do not match the group's")]
    InconsistentGroupProtocol,
    /// The session timeout is outside the bounds in [`GroupSettings`](crate::GroupSettings)
    /// (`INVALID_SESSION_TIMEOUT`).
    #[error("the session timeout is outside the allowed range")]
    InvalidSessionTimeout,
    /// The member has to rejoin (`REBALANCE_IN_PROGRESS`).
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// The member has to rejoin with the member id in this response (`MEMBER_ID_REQUIRED`, KIP-394).
    #[error("rejoin with the given member id")]
    MemberIdRequired,
    /// The group instance id now belongs to another member (`FENCED_INSTANCE_ID`, KIP-345).
    #[error("another member has this group instance id")]
    FencedInstanceId,
    /// The group has its maximum number of members (KIP-389), or of bytes (`GROUP_MAX_SIZE_REACHED`).
    #[error("the group has its maximum size")]
    GroupMaxSizeReached,
    /// The member has to give up its partitions and join again (`FENCED_MEMBER_EPOCH`, KIP-848).
    #[error("the member epoch is fenced")]
    FencedMemberEpoch,
    /// The member retries with the epoch of its next heartbeat (`STALE_MEMBER_EPOCH`).
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// A member that has not left has the instance id (`UNRELEASED_INSTANCE_ID`).
    #[error("the instance id is still in use")]
    UnreleasedInstanceId,
    /// The assignor is not in `group.consumer.assignors` (`UNSUPPORTED_ASSIGNOR`).
    #[error("the assignor is not supported")]
    UnsupportedAssignor,
    /// The regex has a syntax error or exceeds a limit (`INVALID_REGULAR_EXPRESSION`).
    #[error("the regular expression is invalid")]
    InvalidRegularExpression,
    /// The topology is inconsistent or exceeds a limit (`STREAMS_INVALID_TOPOLOGY`).
    #[error("the topology is invalid")]
    StreamsInvalidTopology,
    /// A field is missing, or exceeds its limit (`INVALID_REQUEST`).
    #[error("the request is invalid")]
    InvalidRequest,
    /// The version of the request cannot carry a member epoch (`UNSUPPORTED_VERSION`).
    #[error("the version of the request is too old for the consumer protocol")]
    UnsupportedVersion,
    /// The group id is empty or too long (`INVALID_GROUP_ID`).
    #[error("the group id is invalid")]
    InvalidGroupId,
    /// No such group (`GROUP_ID_NOT_FOUND`).
    #[error("the group does not exist")]
    GroupIdNotFound,
    /// The group has members, so it cannot be deleted (`NON_EMPTY_GROUP`).
    #[error("the group has members")]
    NonEmptyGroup,
    /// Members are subscribed to the topic, so its offsets cannot be deleted (`GROUP_SUBSCRIBED_TO_TOPIC`).
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// The metadata of a committed offset exceeds the limit (`OFFSET_METADATA_TOO_LARGE`).
    #[error("the metadata of the offset is too large")]
    OffsetMetadataTooLarge,
    /// An open transaction may change the offset; the client retries (`UNSTABLE_OFFSET_COMMIT`, KIP-447).
    #[error("an open transaction may change the offset")]
    UnstableOffsetCommit,
    /// The marker is late: the producer has a newer epoch (`INVALID_PRODUCER_EPOCH`).
    #[error("the producer has a newer epoch")]
    ProducerFenced,
    /// The marker is from an earlier transaction coordinator (`TRANSACTION_COORDINATOR_FENCED`).
    #[error("the transaction coordinator has a newer epoch")]
    TransactionCoordinatorFenced,
    /// The coordinator is still reading its journal (`COORDINATOR_LOAD_IN_PROGRESS`).
    #[error("the coordinator is loading the group")]
    CoordinatorLoadInProgress,
    /// Too many bytes of the journal are not committed (`COORDINATOR_LOAD_IN_PROGRESS`, after which clients retry with the
    /// same coordinator).
    #[error("the journal has reached its limit of bytes in flight")]
    JournalBusy,
    /// The broker's coordinators have no memory for more groups, members or offsets (`POLICY_VIOLATION`).
    #[error("the coordinators have reached their memory limit")]
    MemoryLimitReached,
    /// The journal cannot be written now (`COORDINATOR_NOT_AVAILABLE`).
    #[error("the coordinator is not available")]
    CoordinatorNotAvailable,
    /// This broker does not lead the journal's partition (`NOT_COORDINATOR`).
    #[error("this broker is not the coordinator of the group")]
    NotCoordinator,
    /// The change is too large for the journal, or an unexpected error occurred (`UNKNOWN_SERVER_ERROR`).
    #[error("the coordinator could not store the change")]
    UnknownServerError,
}

impl From<AppendError> for GroupError {
    /// Errors that make clients look for the coordinator again (`CoordinatorOperationExceptionHelper`).
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::UnknownPartition | AppendError::NotEnoughReplicas | AppendError::TimedOut => {
                Self::CoordinatorNotAvailable
            }
            AppendError::NotLeader | AppendError::Storage => Self::NotCoordinator,
            // The client sends the offsets again, and the transaction coordinator decides about them.
            AppendError::TransactionUnconfirmed => Self::CoordinatorLoadInProgress,
            AppendError::ProducerFenced => Self::ProducerFenced,
            AppendError::CoordinatorFenced => Self::TransactionCoordinatorFenced,
            AppendError::TooLarge | AppendError::Other => Self::UnknownServerError,
        }
    }
}

/// An error with the text that clients show to their users.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub error: GroupError,
    /// `None` if the error code says it all.
    pub message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(error: GroupError, message: impl Into<String>) -> Self {
        /// A string in a response has at most 32,767 bytes, and so has a group id that a message repeats.
        const MAX_MESSAGE_BYTES: usize = 8_192;
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
        Self { error, message: Some(message) }
    }

    /// For the rejection of a mirror's copy: whether the reason is that clients of this cluster use the group, possibly as a
    /// group of another type. A repetition would not help then.
    pub fn is_used_here(&self) -> bool {
        matches!(self.error, GroupError::NonEmptyGroup | GroupError::GroupIdNotFound)
    }
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        // Its code, `POLICY_VIOLATION`, does not say which limit was reached.
        Self { error, message: (error == GroupError::MemoryLimitReached).then(|| MEMORY_LIMIT.to_owned()) }
    }
}
