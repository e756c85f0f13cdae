// SPDX-License-Identifier: Apache-2.0
//! Maps the errors of the domain crates to Kafka's error codes. Each match is exhaustive, so a new error does not
//! compile without its code.
use std::sync::Arc;

use odradek_client_metrics::{SubscriptionError, TelemetryError};
use odradek_groups::GroupError;
use odradek_metadata::{
    AclError, AlterClientQuotasError, AlterMirrorError, AlterScramCredentialsError, AlterSettingsError,
    BrokerStateError, CreatePartitionsError, CreateTopicError, DeleteTopicError, ElectLeadersError, ReassignmentError,
    SettingsResource,
};
use odradek_partition::{
    AppendError, DeleteRecordsError, FollowerFetchError, LeadershipError, ListOffsetsError, ProduceOutcome, ReadError,
    TransactionRefusal,
};
use odradek_peers::controller::ControllerError;
use odradek_records::ProduceError;
use odradek_replication::SessionError;
use odradek_replication::jobs::DeletionError;
use odradek_replication_tasks::{Replica, TopicReplicas};
use odradek_security::quota::InvalidQuotaFilter;
use odradek_share::ShareError;
use odradek_share_state::StateError;
use odradek_tiering_tasks::RaiseStartError;
use odradek_tiering_tasks::bucket::RemoteError;
use odradek_transactions::TransactionError;
use odradek_wire::ErrorCode;

/// The code of a group operation.
pub(crate) fn group_code(error: Option<GroupError>) -> i16 {
    let code = match error {
        None => ErrorCode::None,
        Some(GroupError::UnknownMemberId) => ErrorCode::UnknownMemberId,
        Some(GroupError::IllegalGeneration) => ErrorCode::IllegalGeneration,
        Some(GroupError::InconsistentGroupProtocol) => ErrorCode::InconsistentGroupProtocol,
        Some(GroupError::InvalidSessionTimeout) => ErrorCode::InvalidSessionTimeout,
        Some(GroupError::RebalanceInProgress) => ErrorCode::RebalanceInProgress,
        Some(GroupError::MemberIdRequired) => ErrorCode::MemberIdRequired,
        Some(GroupError::FencedInstanceId) => ErrorCode::FencedInstanceId,
        Some(GroupError::GroupMaxSizeReached) => ErrorCode::GroupMaxSizeReached,
        Some(GroupError::FencedMemberEpoch) => ErrorCode::FencedMemberEpoch,
        Some(GroupError::StaleMemberEpoch) => ErrorCode::StaleMemberEpoch,
        Some(GroupError::UnreleasedInstanceId) => ErrorCode::UnreleasedInstanceId,
        Some(GroupError::UnsupportedAssignor) => ErrorCode::UnsupportedAssignor,
        Some(GroupError::InvalidRegularExpression) => ErrorCode::InvalidRegularExpression,
        Some(GroupError::StreamsInvalidTopology) => ErrorCode::StreamsInvalidTopology,
        Some(GroupError::InvalidRequest) => ErrorCode::InvalidRequest,
        Some(GroupError::UnsupportedVersion) => ErrorCode::UnsupportedVersion,
        Some(GroupError::InvalidGroupId) => ErrorCode::InvalidGroupId,
        Some(GroupError::GroupIdNotFound) => ErrorCode::GroupIdNotFound,
        Some(GroupError::NonEmptyGroup) => ErrorCode::NonEmptyGroup,
        Some(GroupError::GroupSubscribedToTopic) => ErrorCode::GroupSubscribedToTopic,
        Some(GroupError::OffsetMetadataTooLarge) => ErrorCode::OffsetMetadataTooLarge,
        Some(GroupError::UnstableOffsetCommit) => ErrorCode::UnstableOffsetCommit,
        // The code that all clients know.
        Some(GroupError::ProducerFenced) => ErrorCode::InvalidProducerEpoch,
        Some(GroupError::TransactionCoordinatorFenced) => ErrorCode::TransactionCoordinatorFenced,
        Some(GroupError::CoordinatorLoadInProgress | GroupError::JournalBusy) => ErrorCode::CoordinatorLoadInProgress,
        Some(GroupError::MemoryLimitReached) => ErrorCode::PolicyViolation,
        Some(GroupError::CoordinatorNotAvailable) => ErrorCode::CoordinatorNotAvailable,
        Some(GroupError::NotCoordinator) => ErrorCode::NotCoordinator,
        Some(GroupError::UnknownServerError) => ErrorCode::UnknownServerError,
    };
    code.code()
}

/// The code for a command without a reply of its own. Clients retry all of them.
pub(crate) fn controller_code(error: &ControllerError) -> ErrorCode {
    match error {
        ControllerError::NotController { .. } | ControllerError::Stopped => ErrorCode::NotController,
        ControllerError::Busy | ControllerError::TimedOut | ControllerError::NotApplied(_) => {
            ErrorCode::RequestTimedOut
        }
    }
}

/// The code of a failed topic creation.
pub(crate) fn create_topic_code(error: &CreateTopicError) -> ErrorCode {
    match error {
        CreateTopicError::AlreadyExists(_) => ErrorCode::TopicAlreadyExists,
        CreateTopicError::InvalidName(_) | CreateTopicError::Collides { .. } | CreateTopicError::Reserved { .. } => {
            ErrorCode::InvalidTopicException
        }
        CreateTopicError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        CreateTopicError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        CreateTopicError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        CreateTopicError::InvalidAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        CreateTopicError::InvalidSetting(_) | CreateTopicError::NullSetting(_) => ErrorCode::InvalidConfig,
        CreateTopicError::TooManyPartitions | CreateTopicError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a failed topic deletion.
pub(crate) fn delete_topic_code(error: DeleteTopicError) -> ErrorCode {
    match error {
        DeleteTopicError::UnknownName => ErrorCode::UnknownTopicOrPartition,
        DeleteTopicError::UnknownId => ErrorCode::UnknownTopicId,
        DeleteTopicError::NoReference | DeleteTopicError::Duplicate => ErrorCode::InvalidRequest,
    }
}

/// The code of a failed creation of partitions.
pub(crate) fn create_partitions_code(error: &CreatePartitionsError) -> ErrorCode {
    match error {
        CreatePartitionsError::UnknownTopic => ErrorCode::UnknownTopicOrPartition,
        CreatePartitionsError::InvalidPartitions(_) => ErrorCode::InvalidPartitions,
        CreatePartitionsError::InvalidAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        CreatePartitionsError::InvalidReplicationFactor(_) => ErrorCode::InvalidReplicationFactor,
        CreatePartitionsError::Duplicate => ErrorCode::InvalidRequest,
        CreatePartitionsError::TooManyPartitions
        | CreatePartitionsError::Mirrored(_)
        | CreatePartitionsError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a failed change of a mirror.
pub(crate) fn alter_mirror_code(error: &AlterMirrorError) -> ErrorCode {
    match error {
        AlterMirrorError::NotFound(_) => ErrorCode::ResourceNotFound,
        AlterMirrorError::Exists(_) => ErrorCode::DuplicateResource,
        AlterMirrorError::Invalid(_) => ErrorCode::InvalidConfig,
        AlterMirrorError::Rejected(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a failed change of settings. As in Kafka, an invalid change is `INVALID_REQUEST` for a broker and
/// `INVALID_CONFIG` for a topic (`ConfigAdminManager.validateBrokerConfigChange`).
pub(crate) fn alter_settings_code(resource: &SettingsResource, error: &AlterSettingsError) -> ErrorCode {
    match (error, resource) {
        (AlterSettingsError::UnknownTopic, _) => ErrorCode::UnknownTopicOrPartition,
        (AlterSettingsError::UnknownBroker(_), _) => ErrorCode::BrokerIdNotRegistered,
        (AlterSettingsError::InvalidSetting(_) | AlterSettingsError::NotAList(_), _)
        | (
            AlterSettingsError::InvalidChange(_),
            SettingsResource::Topic(_) | SettingsResource::Group(_) | SettingsResource::ClientMetrics(_),
        ) => ErrorCode::InvalidConfig,
        (AlterSettingsError::InvalidChange(_), SettingsResource::Broker(_))
        | (AlterSettingsError::Duplicate(_) | AlterSettingsError::TooMany, _) => ErrorCode::InvalidRequest,
        (AlterSettingsError::InvalidSubscription(error), _) => match error {
            SubscriptionError::UnknownSetting(_) | SubscriptionError::IntervalOutOfRange(_) => {
                ErrorCode::InvalidRequest
            }
            SubscriptionError::IntervalIsNoNumber
            | SubscriptionError::InvalidMatch { .. }
            | SubscriptionError::TooLarge => ErrorCode::InvalidConfig,
        },
        (AlterSettingsError::Capacity(_), _) => ErrorCode::PolicyViolation,
    }
}

/// The code of a rejected GetTelemetrySubscriptions or PushTelemetry (`ClientMetricsManager`).
pub(crate) fn telemetry_code(error: TelemetryError) -> ErrorCode {
    match error {
        TelemetryError::InvalidClient => ErrorCode::InvalidRequest,
        TelemetryError::Throttled => ErrorCode::ThrottlingQuotaExceeded,
        TelemetryError::UnknownSubscription => ErrorCode::UnknownSubscriptionId,
        TelemetryError::UnsupportedCompression => ErrorCode::UnsupportedCompressionType,
        TelemetryError::TooLarge => ErrorCode::TelemetryTooLarge,
        TelemetryError::Malformed => ErrorCode::InvalidRecord,
    }
}

/// The code of a failed creation or deletion of ACLs.
pub(crate) fn acl_code(error: &AclError) -> ErrorCode {
    match error {
        AclError::Invalid(_) | AclError::TooManyDeleted | AclError::TooManyComparisons => ErrorCode::InvalidRequest,
        AclError::TooManyCreated | AclError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a failed change of SCRAM credentials.
pub(crate) fn alter_scram_credentials_code(error: &AlterScramCredentialsError) -> ErrorCode {
    match error {
        AlterScramCredentialsError::Duplicate => ErrorCode::DuplicateResource,
        AlterScramCredentialsError::UnknownMechanism => ErrorCode::UnsupportedSaslMechanism,
        AlterScramCredentialsError::NotFound => ErrorCode::ResourceNotFound,
        AlterScramCredentialsError::Invalid(_) => ErrorCode::UnacceptableCredential,
        AlterScramCredentialsError::TooMany => ErrorCode::InvalidRequest,
        AlterScramCredentialsError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a failed change of client quotas.
pub(crate) fn alter_client_quotas_code(error: &AlterClientQuotasError) -> ErrorCode {
    match error {
        AlterClientQuotasError::Duplicate | AlterClientQuotasError::TooMany => ErrorCode::InvalidRequest,
        AlterClientQuotasError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of an invalid filter for client quotas.
pub(crate) fn quota_filter_code(error: &InvalidQuotaFilter) -> ErrorCode {
    match error {
        InvalidQuotaFilter::UnknownType(_) => ErrorCode::UnsupportedVersion,
        InvalidQuotaFilter::EmptyType | InvalidQuotaFilter::Duplicate(_) | InvalidQuotaFilter::Combination => {
            ErrorCode::InvalidRequest
        }
    }
}

/// The code of a failed reassignment.
pub(crate) fn reassignment_code(error: &ReassignmentError) -> ErrorCode {
    match error {
        ReassignmentError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        ReassignmentError::NoneInProgress => ErrorCode::NoReassignmentInProgress,
        ReassignmentError::InvalidAssignment(_) => ErrorCode::InvalidReplicaAssignment,
        ReassignmentError::ReplicationFactorChanged { .. } => ErrorCode::InvalidReplicationFactor,
        ReassignmentError::Duplicate | ReassignmentError::TooMany => ErrorCode::InvalidRequest,
        ReassignmentError::HandingOver => ErrorCode::RequestTimedOut,
        ReassignmentError::Capacity(_) => ErrorCode::PolicyViolation,
    }
}

/// The code of a leader election (`ReplicationControlManager.electLeaders`).
pub(crate) fn elect_leaders_code(error: &ElectLeadersError) -> ErrorCode {
    match error {
        ElectLeadersError::UnknownTopic | ElectLeadersError::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        ElectLeadersError::NotNeeded => ErrorCode::ElectionNotNeeded,
        ElectLeadersError::PreferredLeaderNotAvailable(_) | ElectLeadersError::HandOverCancelled(_) => {
            ErrorCode::PreferredLeaderNotAvailable
        }
        ElectLeadersError::EligibleLeadersNotAvailable
        | ElectLeadersError::LogNotReported(_)
        | ElectLeadersError::EndNotRecovered(_) => ErrorCode::EligibleLeadersNotAvailable,
        ElectLeadersError::TooMany | ElectLeadersError::HandOverInProgress => ErrorCode::RequestTimedOut,
    }
}

/// The code of a failed unregistration.
pub(crate) fn broker_state_code(error: &BrokerStateError) -> ErrorCode {
    match error {
        BrokerStateError::UnknownBroker(_) => ErrorCode::BrokerIdNotRegistered,
        BrokerStateError::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        BrokerStateError::OnlyInSyncReplica { .. } => ErrorCode::InvalidRequest,
    }
}

/// The code of an invalid batch in a Produce request.
pub(crate) fn produce_code(error: &ProduceError) -> ErrorCode {
    match error {
        ProduceError::IncompleteBatch { .. }
        | ProduceError::MultipleBatches { .. }
        | ProduceError::UnsupportedMagic(_)
        | ProduceError::InvalidMessageSet(_)
        | ProduceError::BaseOffset(_)
        | ProduceError::Count { .. }
        | ProduceError::Control
        | ProduceError::Sequence { .. }
        | ProduceError::TransactionalWithoutProducer
        | ProduceError::Malformed { .. }
        | ProduceError::Decompress(_)
        | ProduceError::RecordTooLarge { .. }
        | ProduceError::InvalidRecords { timestamps: false, .. } => ErrorCode::InvalidRecord,
        ProduceError::InvalidRecords { timestamps: true, .. } => ErrorCode::InvalidTimestamp,
        ProduceError::ZstdNotSupported(_) | ProduceError::UnknownCompression(_) => {
            ErrorCode::UnsupportedCompressionType
        }
        ProduceError::TooLarge { .. }
        | ProduceError::RecompressedTooLarge { .. }
        | ProduceError::ConvertedTooLarge { .. }
        | ProduceError::DecompressedTooLarge { .. } => ErrorCode::MessageTooLarge,
        ProduceError::LargerThanSegment { .. } => ErrorCode::RecordListTooLarge,
        ProduceError::Corrupt(_) | ProduceError::Checksum { .. } => ErrorCode::CorruptMessage,
    }
}

/// The code of a failed append.
pub(crate) fn append_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::Leadership(error) => leadership_code(error),
        AppendError::NotEnoughReplicas { .. }
        | AppendError::FirstSequenceUnconfirmed { .. }
        | AppendError::Mirrored => ErrorCode::NotEnoughReplicas,
        AppendError::Wait(_) => ErrorCode::RequestTimedOut,
        AppendError::Transaction(refusal) => transaction_refusal_code(*refusal),
        AppendError::Log(error) => match error {
            odradek_log::AppendError::TransactionOpen { .. } => ErrorCode::InvalidTxnState,
            odradek_log::AppendError::CoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
            odradek_log::AppendError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            // Clients abort and raise their epoch (KIP-360). OUT_OF_ORDER_SEQUENCE_NUMBER would be fatal for librdkafka.
            odradek_log::AppendError::SequenceReused { .. } => ErrorCode::UnknownProducerId,
            odradek_log::AppendError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
            odradek_log::AppendError::UnexpectedAppendOffset { .. }
            | odradek_log::AppendError::Batch(_)
            | odradek_log::AppendError::Disk(_)
            | odradek_log::AppendError::Failed { .. } => ErrorCode::KafkaStorageError,
        },
    }
}

/// The code of a batch that its transaction does not include. [`older_transaction_code`] replaces it for older clients.
pub(crate) fn transaction_refusal_code(refusal: TransactionRefusal) -> ErrorCode {
    match refusal {
        TransactionRefusal::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        TransactionRefusal::NotIncluded => ErrorCode::TransactionAbortable,
        TransactionRefusal::Ended => ErrorCode::InvalidTxnState,
        TransactionRefusal::OtherProducer => ErrorCode::InvalidProducerIdMapping,
        TransactionRefusal::Concurrent => ErrorCode::ConcurrentTransactions,
        // Clients retry it without new metadata.
        TransactionRefusal::CoordinatorUnavailable => ErrorCode::NotEnoughReplicas,
    }
}

/// The code for clients that do not know the newer ones (KIP-890, KIP-1050).
pub(crate) fn older_transaction_code(code: ErrorCode, knows_abortable: bool, knows_concurrent: bool) -> ErrorCode {
    match code {
        ErrorCode::TransactionAbortable if !knows_abortable => ErrorCode::InvalidTxnState,
        ErrorCode::ConcurrentTransactions if !knows_concurrent => ErrorCode::NotEnoughReplicas,
        code => code,
    }
}

/// The code of a request to a transaction coordinator. Older versions of the requests have `INVALID_PRODUCER_EPOCH` in
/// place of `PRODUCER_FENCED`.
pub(crate) fn transaction_code(error: Option<TransactionError>, knows_fenced: bool) -> ErrorCode {
    match error {
        None => ErrorCode::None,
        Some(TransactionError::InvalidTransactionalId) => ErrorCode::InvalidRequest,
        Some(TransactionError::InvalidTransactionTimeout) => ErrorCode::InvalidTransactionTimeout,
        Some(TransactionError::InvalidProducerIdMapping) => ErrorCode::InvalidProducerIdMapping,
        Some(TransactionError::ProducerFenced) if knows_fenced => ErrorCode::ProducerFenced,
        Some(TransactionError::ProducerFenced) => ErrorCode::InvalidProducerEpoch,
        Some(TransactionError::InvalidTransactionState) => ErrorCode::InvalidTxnState,
        Some(TransactionError::ConcurrentTransactions) => ErrorCode::ConcurrentTransactions,
        Some(TransactionError::MemoryLimitReached) => ErrorCode::PolicyViolation,
        Some(TransactionError::TransactionalIdNotFound) => ErrorCode::TransactionalIdNotFound,
        Some(TransactionError::CoordinatorLoadInProgress) => ErrorCode::CoordinatorLoadInProgress,
        Some(TransactionError::CoordinatorNotAvailable) => ErrorCode::CoordinatorNotAvailable,
        Some(TransactionError::NotCoordinator) => ErrorCode::NotCoordinator,
        Some(TransactionError::TooManyPartitions | TransactionError::UnknownServerError) => {
            ErrorCode::UnknownServerError
        }
    }
}

/// The code of a Produce request that waited for replication.
pub(crate) fn produce_outcome_code(outcome: ProduceOutcome) -> ErrorCode {
    match outcome {
        ProduceOutcome::Committed => ErrorCode::None,
        ProduceOutcome::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
        ProduceOutcome::NotLeader => ErrorCode::NotLeaderOrFollower,
        ProduceOutcome::StorageFailed => ErrorCode::KafkaStorageError,
    }
}

/// The code of a failed deletion of records.
pub(crate) fn delete_records_code(error: &DeletionError) -> ErrorCode {
    match error {
        DeletionError::Partition(DeleteRecordsError::Leadership(error)) => leadership_code(error),
        DeletionError::Partition(DeleteRecordsError::OffsetOutOfRange { .. }) => ErrorCode::OffsetOutOfRange,
        DeletionError::Partition(DeleteRecordsError::Wait(_)) => ErrorCode::RequestTimedOut,
        DeletionError::Partition(DeleteRecordsError::Storage(_)) | DeletionError::NotStored => {
            ErrorCode::KafkaStorageError
        }
    }
}

/// The code of a deletion in a tiered partition whose new log start was not committed.
pub(crate) fn raise_start_code(error: RaiseStartError) -> ErrorCode {
    match error {
        RaiseStartError::NotLeader => ErrorCode::NotLeaderOrFollower,
        RaiseStartError::TimedOut => ErrorCode::RequestTimedOut,
    }
}

/// The code of a failed read or search in tiered storage.
pub(crate) fn remote_code(error: &RemoteError) -> ErrorCode {
    match error {
        RemoteError::Unavailable(_) => ErrorCode::RequestTimedOut,
        RemoteError::Missing { .. } | RemoteError::Damaged { .. } => ErrorCode::KafkaStorageError,
    }
}

/// The code of a request to a replica that is not the leader, or with another leader epoch (KIP-320).
pub(crate) fn leadership_code(error: &LeadershipError) -> ErrorCode {
    match error {
        LeadershipError::NotLeader | LeadershipError::Closed => ErrorCode::NotLeaderOrFollower,
        LeadershipError::Fenced { .. } => ErrorCode::FencedLeaderEpoch,
        LeadershipError::Unknown { .. } => ErrorCode::UnknownLeaderEpoch,
    }
}

/// The code of a failure on the leader of a share partition (`SharePartition.fetchPersisterError` for its state).
pub(crate) fn share_code(error: ShareError) -> ErrorCode {
    match error {
        ShareError::SessionNotFound => ErrorCode::ShareSessionNotFound,
        ShareError::InvalidSessionEpoch => ErrorCode::InvalidShareSessionEpoch,
        ShareError::SessionLimitReached => ErrorCode::ShareSessionLimitReached,
        ShareError::InvalidRecordState | ShareError::RenewalDisabled => ErrorCode::InvalidRecordState,
        ShareError::InvalidRequest(_) => ErrorCode::InvalidRequest,
        ShareError::NotLeader
        | ShareError::State(
            StateError::FencedStateEpoch { .. }
            | StateError::FencedLeaderEpoch
            | StateError::FencedWriter
            | StateError::UnusedLoad { .. },
        ) => ErrorCode::NotLeaderOrFollower,
        ShareError::State(StateError::NotInitialized | StateError::UnknownPartition) => {
            ErrorCode::UnknownTopicOrPartition
        }
        ShareError::State(StateError::Unavailable | StateError::Full | StateError::EpochEndNeeded { .. }) => {
            ErrorCode::CoordinatorNotAvailable
        }
        ShareError::State(StateError::Invalid) => ErrorCode::UnknownServerError,
    }
}

/// The code of a failed read.
pub(crate) fn read_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::Leadership(error) => leadership_code(error),
        ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { .. }) => ErrorCode::OffsetOutOfRange,
        // Not OFFSET_OUT_OF_RANGE, with which a consumer would reset its position.
        ReadError::Log(odradek_log::ReadError::Outdated) => ErrorCode::NotLeaderOrFollower,
        ReadError::NotLocal
        | ReadError::Log(
            odradek_log::ReadError::CorruptBatch { .. }
            | odradek_log::ReadError::CorruptAbortedIndex { .. }
            | odradek_log::ReadError::NotCached
            | odradek_log::ReadError::Damaged(_)
            | odradek_log::ReadError::Disk(_),
        ) => ErrorCode::KafkaStorageError,
    }
}

/// The code of a follower's failed fetch.
pub(crate) fn follower_fetch_code(error: &FollowerFetchError) -> ErrorCode {
    match error {
        FollowerFetchError::Leadership(error) => leadership_code(error),
        FollowerFetchError::NotAReplica { .. } => ErrorCode::UnknownLeaderEpoch,
        FollowerFetchError::StaleBrokerEpoch { .. } => ErrorCode::NotLeaderOrFollower,
        FollowerFetchError::MovedToTieredStorage => ErrorCode::OffsetMovedToTieredStorage,
        FollowerFetchError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
    }
}

/// The code of a Fetch request that its session rejects.
pub(crate) fn fetch_session_code(error: SessionError) -> ErrorCode {
    match error {
        SessionError::NotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicIdMismatch => ErrorCode::FetchSessionTopicIdError,
    }
}

/// The code of a failed ListOffsets lookup. `OFFSET_NOT_AVAILABLE` exists since version 5 (KIP-207).
pub(crate) fn list_offsets_code(error: &ListOffsetsError, version: i16) -> ErrorCode {
    match error {
        ListOffsetsError::Leadership(error) => leadership_code(error),
        ListOffsetsError::NotAvailable if version < 5 => ErrorCode::LeaderNotAvailable,
        ListOffsetsError::NotAvailable => ErrorCode::OffsetNotAvailable,
        ListOffsetsError::Storage(_) => ErrorCode::KafkaStorageError,
    }
}

/// This broker's replica of a partition.
///
/// # Errors
/// Fails if the partition does not exist, its log could not be opened (`HostedPartition.Offline`), or only other
/// brokers have replicas of it.
pub(crate) fn replica_of(topic: Option<&TopicReplicas>, index: i32) -> Result<&Arc<Replica>, ErrorCode> {
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    topic.partition(index).ok_or_else(|| {
        if topic.offline.contains(&index) {
            ErrorCode::KafkaStorageError
        } else if topic.has(index) {
            ErrorCode::NotLeaderOrFollower
        } else {
            ErrorCode::UnknownTopicOrPartition
        }
    })
}
