// SPDX-License-Identifier: Apache-2.0
//! The basic types that the broker, the operator and the clients share: ids, principals, offsets, epochs and topic
//! settings.
//!
//! The crate only validates, parses and counts, and does no I/O. It must not depend on the wire protocol, the disk,
//! clocks or any other crate of the workspace. Start reading at `identity.rs` for the ids, `topic_settings.rs` for the
//! settings, or `allowances.rs` for limits that accounts share.

mod account;
mod allowances;
mod audit_topic;
mod broker_settings;
mod coordinator_kind;
mod end_recovery;
mod format;
mod identity;
mod mirror;
mod offset_reset;
mod operator_settings;
mod planted;
mod principal;
mod producer;
mod quorum;
mod setting_kind;
mod throttled_replicas;
mod tiered;
mod time;
mod topic_name;
mod topic_settings;

pub use account::Account;
pub use allowances::{AllowanceExceeded, AllowanceHolder, Allowances};
pub use audit_topic::{AUDIT_TOPIC, AUDIT_TOPIC_SETTINGS};
pub use broker_settings::{
    ADOPT_STALL_ID, BACKUP_ENABLE, BACKUP_HISTORY, BALANCE_MIN_LOAD, BALANCE_TIME_DIVISOR, BROKER_SETTINGS,
    BrokerSetting, CORDONED_LOG_DIRS, DEAD_LETTER_TOPIC, DELETED_TOPIC_RETENTION, DynamicScope, GROUP_SETTINGS,
    GroupSetting, PURGE_TOPIC, RESTORE_TOPIC, RESUME_STALL_ID, RETENTION_PAUSED, SPARSE_HISTORY, SPARSE_INTERVAL,
    SettingNotice, ShareGroupConfig, TIERED_STORAGE_ENABLE, Treatment, UnusedSetting, check_broker_settings,
    check_group_settings, dynamic_broker_setting,
};
pub use coordinator_kind::{
    CoordinatorKind, MANAGED_REPLICATION_FACTOR, MANAGED_TOPICS, OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
pub use end_recovery::EndRecovery;
pub use format::{FORMAT_VERSION, OtherFormat, check_format};
pub use identity::{
    BrokerId, ClusterId, ClusterIdError, DirectoryId, NamedPartition, TopicId, TopicIdPartition, TopicPartition,
};
pub use mirror::{
    InvalidMirror, MAX_MIRROR_NAMES, MAX_MIRRORS, MIRROR_SOURCE_SETTING, MirrorId, MirrorSource, MirrorSpec,
    NamePatterns, SourceAuthentication, check_mirror_name, mirror_account,
};
pub use offset_reset::OffsetReset;
pub use operator_settings::{LOG_LEVEL, OPERATOR_RESOURCE, UPLOADS_PAUSED, operator_setting};
pub use planted::Planted;
pub use principal::{InvalidPrincipal, Principal};
pub use producer::{
    NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, PRODUCER_ID_JUMP, ProducerEpoch, ProducerId, ProducerIdAndEpoch,
    TransactionVersion,
};
pub use quorum::{BrokerIncarnation, LogPosition, ProbeOutcome, Promise, QuorumIdentityError, Voter};
pub use setting_kind::{SettingKind, SettingSupport};
pub use throttled_replicas::ThrottledReplicas;
pub use tiered::{
    BackupPhase, BucketPhase, BucketState, LocalStart, LogStart, ObjectEntry, ObjectName, PARTITION_EPOCH_JUMP,
    SnapshotName, TieredObjects, TieredPhase,
};
pub use time::MonotonicTime;
pub use topic_name::{MAX_TOPIC_NAME_LENGTH, METADATA_TOPIC, TopicName, TopicNameError};
pub use topic_settings::{
    BrokerSynonym, CleanupPolicy, LEADER_RACK, MirrorPhase, PINNED, SettingDescription, SettingError,
    StoredCompression, TieringSettings, TimestampType, TopicDefaults, TopicOverrides, TopicSettings,
};

/// Offset of a record in a partition, starting at 0.
pub type Offset = i64;

/// Leader epoch of a partition (KIP-101). In messages, -1 stands for unknown.
pub type LeaderEpoch = i32;

/// Partition epoch: increases with each change of the partition (`PartitionRegistration.partitionEpoch` in Kafka).
pub type PartitionEpoch = i32;

/// Controller epoch: `leaseTransitions` of the controller Lease (coordination.md, "Stored state").
pub type ControllerEpoch = i64;

/// Broker epoch: given at each registration, always increasing. Fences earlier registrations of the broker.
pub type BrokerEpoch = i64;

/// Milliseconds since the Unix epoch. -1 stands for none in Kafka's formats.
pub type Timestamp = i64;
