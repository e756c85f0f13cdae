// SPDX-License-Identifier: Apache-2.0
//! The cluster metadata: its records, the image built from them, the controller's decisions, and the metadata log.
//!
//! The controller is a pure state machine, and the metadata log reaches its files only through `odradek-disk`. The
//! metadata node in `broker/assembly` drives both, and the rest of the broker reads the resulting image. To understand
//! the controller, start with `controller/active.rs`, then read `controller/partition_change.rs`.
//!
//! - [`records`] defines the records of the metadata log, with one file per kind.
//! - [`Image`] is an immutable, shared version of the metadata. [`apply`] creates the next version from a record.
//! - [`decide`] makes the controller's decisions. It is a pure function that takes an image, a command and the time,
//!   and returns records and a reply.
//! - [`ActiveController`] combines those decisions with broker sessions and periodic maintenance. It takes events and
//!   returns effects for its caller to carry out.
//! - [`MetadataLog`] stores batches, epochs, promises and snapshots on disk (docs/protocol/coordination.md, "Stored
//!   state").
//! - [`BrokerSettings`] holds the settings that a broker was configured with. [`setting_values`] works out which values
//!   are in effect and where they come from.
//!
//! The crate must not depend on the wire protocol, Kafka's error codes, Leases, tokio or clocks.

mod broker_settings;
mod controller;
mod dead_letter_topic;
mod feature;
mod image;
mod log;
pub mod records;
pub mod setting_values;

pub use broker_settings::{BrokerSettings, SettingsError};
pub use controller::{
    AclError, ActiveController, AdoptedPartition, AdvanceMirror, AffectedPartition, AffectedPartitions,
    AllocateProducerIds, AllocateProducerIdsError, AlterBackup, AlterBucket, AlterClientQuotas, AlterClientQuotasError,
    AlterMirror, AlterMirrorError, AlterPartition, AlterPartitionError, AlterPartitionRefusal, AlterPartitionReply,
    AlterReassignments, AlterScramCredentials, AlterScramCredentialsError, AlterSettings, AlterSettingsError,
    AlterTiered, AlteredPartition, BrokerSessions, BrokerState, BrokerStateChange, BrokerStateError, BrokerStateReason,
    COPIED_SETTINGS, CapacityError, ChangeBrokerState, CommandProgress, ControllerCommand, ControllerEffect,
    ControllerEvent, ControllerReply, ControllerSettings, CorrelationId, CreateAcls, CreatePartitions,
    CreatePartitionsError, CreateTopicError, CreateTopics, CreatedTopic, Decision, DeleteAcls, DeleteTopicError,
    DeleteTopics, DeletedTopic, DownloadedPartition, ElectLeaders, ElectLeadersError, ElectionKind, EndHandOvers,
    Heartbeat, HeartbeatLoad, HeartbeatOutcome, HeartbeatReply, LeaderlessLog, MAX_DOWNLOADED_PARTITIONS,
    MAX_FORGOTTEN_TOPICS, MAX_METADATA_BYTES, MAX_MIRRORED_PARTITIONS, MAX_PARTITIONS_PER_REQUEST, MAX_PENDING_REPLIES,
    MAX_TIERED_PROPOSALS, MayStop, MirrorChange, MirrorStep, MonotonicMs, NewPartitions, NewTopic, OngoingReassignment,
    PRODUCER_ID_BLOCK_SIZE, PartitionHealth, PlacementLoads, PlantedBug, Probe, ProducerIdBlock, ProposedHandOver,
    ProposedPartition, ProposedReplica, Reassignment, ReassignmentError, RecoveredPartition, RegisterBroker,
    RegisterBrokerError, ReplicaLog, ReplicaLogEnd, ResourceChanges, RestoreRecords, SESSION_TIMEOUT_MS,
    ScramCredentialChange, SettingOperation, SettingsResource, StaleHeartbeat, StopReason, StopVerdict, TENANT_OPTION,
    TieredChange, TieredProposal, TopicReference, TypedCommand, UNCLEAN_RECOVERY_TIMEOUT_MS, UnregisterBroker,
    UpdateFeatureLevel, UpdateFeatureLevelError, bootstrap, decide, default_min_isr, default_min_isr_for_replicas,
    default_replication_factor, effective_min_isr, leaderless_logs, may_stop, ongoing_reassignments, typed_reply,
};
pub use dead_letter_topic::{
    ACCEPTS_DEAD_LETTERS, DEAD_LETTER_AUTHORS, creates_dead_letter_topic, dead_letter_topic, is_compacted,
};
pub use feature::SUPPORTED_FEATURE_LEVEL;
pub use image::{
    ApplyError, BrokerCapacity, BrokerImage, BrokerSettingsScope, BucketConflict, BucketImage, ClusterRestore,
    ConflictReason, ControllerImage, DeletedTieredTopic, Doubt, Endpoint, HandOver, Image, KeptTopic, LastKnownReplica,
    MAX_RESTORE_MESSAGE_CHARS, MAX_RESTORE_MESSAGES, MAX_SNAPSHOT_NAMES, MirrorCheck, MirrorEnd, MirrorImage,
    MirrorState, MirroredTopic, OriginalTopic, PartitionImage, PastMoment, RestoreClient, RestoreOrigin, RestoreStage,
    ScramUsers, TopicImage, TopicRestore, apply, begin_restore,
};
pub use log::{
    ExpectedMetadata, MAX_BATCH_BYTES, MAX_VOTERS_BYTES, MetadataBatch, MetadataLog, MetadataLogError,
    MetadataRecoveryReport, PromiseFile, SnapshotJob, WrittenSnapshot, read_promise,
};
pub use records::Record;
