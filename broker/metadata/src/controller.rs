// SPDX-License-Identifier: Apache-2.0
//! The controller's decisions, as pure functions that take an image, a command and the time, and return records and a
//! reply.
//!
//! A decision does no I/O, reads no clock and generates no random numbers. The random values that it needs (topic ids
//! and the seed for replica placement) come with the command. A decision is final once its records are committed, and
//! only then may its reply be sent (docs/protocol/coordination.md, "Committed reads"). This module must not depend on
//! Kafka's error codes, so the documentation of each error variant names the matching code instead.
//!
//! Every change to a partition goes through `PartitionChange`, which elects leaders, maintains the ELR and raises
//! epochs. [`BrokerSessions`] detects failed brokers, and the resulting state changes are decided as commands too.
//! [`ActiveController`] combines these parts into a state machine that takes events and returns effects.

mod account_usage;
mod acls;
mod active;
mod advance_mirror;
mod allocate_producer_ids;
mod alter_backup;
mod alter_bucket;
mod alter_client_quotas;
mod alter_mirror;
mod alter_partition;
mod alter_scram_credentials;
mod alter_settings;
mod alter_tiered;
mod broker_loads;
mod broker_state;
mod capacity;
mod cluster_restore;
mod command_size;
mod confirmation;
mod cordoning;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod elect_leaders;
mod feature_level;
mod hand_over;
mod heartbeat;
mod internal_topics;
mod kept_topics;
mod log_reports;
mod maintenance;
mod manual_assignment;
mod may_stop;
mod min_isr;
mod mirror_states;
mod partition_change;
mod partition_health;
mod partition_updates;
mod placement;
mod planted;
mod previous_process;
mod reassignment;
mod refill;
mod register_broker;
mod restored_partitions;
mod sessions;
mod tiering_switch;
mod topic_settings;
mod transition;
mod typed_command;
mod unclean_elections;
mod unclean_recovery;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use acls::{AclError, CreateAcls, DeleteAcls};
pub use active::{ActiveController, ControllerEffect, ControllerEvent, CorrelationId, MAX_PENDING_REPLIES};
pub use advance_mirror::{AdvanceMirror, COPIED_SETTINGS, MirrorStep};
pub use allocate_producer_ids::{
    AllocateProducerIds, AllocateProducerIdsError, PRODUCER_ID_BLOCK_SIZE, ProducerIdBlock,
};
pub use alter_backup::{AlterBackup, DownloadedPartition, MAX_DOWNLOADED_PARTITIONS};
pub use alter_bucket::{AdoptedPartition, AlterBucket, MAX_FORGOTTEN_TOPICS};
pub use alter_client_quotas::{AlterClientQuotas, AlterClientQuotasError};
pub use alter_mirror::{AlterMirror, AlterMirrorError, MirrorChange};
pub use alter_partition::{
    AlterPartition, AlterPartitionError, AlterPartitionRefusal, AlterPartitionReply, AlteredPartition,
    ProposedHandOver, ProposedPartition, ProposedReplica,
};
pub use alter_scram_credentials::{AlterScramCredentials, AlterScramCredentialsError, ScramCredentialChange};
pub use alter_settings::{
    AlterSettings, AlterSettingsError, ResourceChanges, SettingOperation, SettingsResource, TENANT_OPTION,
};
pub use alter_tiered::{AlterTiered, MAX_TIERED_PROPOSALS, TieredChange, TieredProposal};
pub use broker_loads::PlacementLoads;
pub use broker_state::{BrokerState, BrokerStateError, ChangeBrokerState, UnregisterBroker};
pub use capacity::{CapacityError, MAX_METADATA_BYTES};
pub use cluster_restore::RestoreRecords;
use create_partitions::Requester;
pub use create_partitions::{CreatePartitions, CreatePartitionsError, NewPartitions};
pub use create_topics::{CreateTopicError, CreateTopics, CreatedTopic, NewTopic, default_replication_factor};
pub use delete_topics::{DeleteTopicError, DeleteTopics, DeletedTopic, TopicReference};
pub use elect_leaders::{ElectLeaders, ElectLeadersError, ElectionKind};
pub use feature_level::{UpdateFeatureLevel, UpdateFeatureLevelError};
pub use hand_over::EndHandOvers;
pub use heartbeat::{Heartbeat, HeartbeatLoad, LeaderlessLog, ReplicaLog, ReplicaLogEnd};
pub use log_reports::leaderless_logs;
pub use may_stop::{AffectedPartition, AffectedPartitions, MayStop, StopReason, StopVerdict, may_stop};
pub use min_isr::{default_min_isr, default_min_isr_for_replicas, effective_min_isr};
pub use mirror_states::MAX_MIRRORED_PARTITIONS;
use odradek_model::{Account, BrokerEpoch, BrokerId, ClusterId, Timestamp, TopicDefaults, TopicOverrides};
use odradek_security::acl::Acl;
pub use partition_health::PartitionHealth;
use planted::Planted;
pub use planted::PlantedBug;
pub use reassignment::{
    AlterReassignments, OngoingReassignment, Reassignment, ReassignmentError, ongoing_reassignments,
};
pub use register_broker::{RegisterBroker, RegisterBrokerError};
pub use sessions::{
    BrokerSessions, BrokerStateChange, HeartbeatOutcome, HeartbeatReply, Probe, SESSION_TIMEOUT_MS, StaleHeartbeat,
};
pub use transition::BrokerStateReason;
pub use typed_command::{TypedCommand, typed_reply};
pub use unclean_recovery::{RecoveredPartition, UNCLEAN_RECOVERY_TIMEOUT_MS};

use crate::{Image, Record, SUPPORTED_FEATURE_LEVEL};

/// Monotonic time in milliseconds, with an arbitrary origin.
pub type MonotonicMs = i64;

/// Maximum number of partitions that one request may create (`ReplicationControlManager.MAX_PARTITIONS_PER_BATCH`).
/// With records of under 100 bytes a batch is about 1 MB.
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;

/// Configuration of the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerSettings {
    /// `num.partitions`: partitions of a topic created with -1.
    pub default_partitions: i32,
    /// `default.replication.factor`: replicas of a topic created with -1; `None` is min(3, registered brokers).
    pub default_replication_factor: Option<i16>,
    /// Defaults for topic settings in the configuration; [`decide`] applies the dynamic ones. `min.insync.replicas`
    /// must be the same on all brokers, because partition leaders apply it too ([`effective_min_isr`]).
    pub topic_defaults: TopicDefaults,
    /// The broker settings in the configuration. They have the defaults and bounds of the settings of groups.
    pub configured: Arc<BTreeMap<String, String>>,
    /// `unclean.recovery.timeout.ms`: how long to wait for all replicas of a partition after a loss of power.
    pub unclean_recovery_timeout_ms: i64,
    /// The brokers' loads. [`ActiveController`] fills them in for each command that creates partitions.
    pub loads: PlacementLoads,
    /// The active brokers that have asked to stop, in the order of their requests. They are given no leaderships that another
    /// broker can take. [`ActiveController`] fills them in.
    pub stopping: Vec<BrokerId>,
    /// The planted bug, which only tests can switch on.
    pub planted: Planted,
}

impl ControllerSettings {
    /// Whether the configuration sets this boolean broker setting to true.
    fn is_enabled(&self, name: &str) -> bool {
        self.configured.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}

impl Default for ControllerSettings {
    fn default() -> Self {
        Self {
            default_partitions: 1,
            default_replication_factor: None,
            topic_defaults: TopicDefaults { overrides: TopicOverrides::new() },
            configured: Arc::default(),
            unclean_recovery_timeout_ms: UNCLEAN_RECOVERY_TIMEOUT_MS,
            loads: PlacementLoads::default(),
            stopping: Vec::new(),
            planted: Planted::default(),
        }
    }
}

/// A request for a decision of the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ControllerCommand {
    /// Registers a broker that starts.
    RegisterBroker(RegisterBroker),
    /// Creates topics.
    CreateTopics(CreateTopics),
    /// Deletes topics.
    DeleteTopics(DeleteTopics),
    /// Allocates a block of producer ids to a broker.
    AllocateProducerIds(AllocateProducerIds),
    /// Fences or unfences a broker, or begins its controlled shutdown.
    ChangeBrokerState(ChangeBrokerState),
    /// Removes the registration of a broker that will not return.
    UnregisterBroker(UnregisterBroker),
    /// Changes ISRs, as proposed by a partition leader.
    AlterPartition(AlterPartition),
    /// Changes the states of tiered partitions, as proposed by their leader.
    AlterTiered(AlterTiered),
    /// Records what the bucket manager has found in the bucket, or is about to upload.
    AlterBucket(AlterBucket),
    /// Switches or resets backups, releases deleted topics, or advances a restore.
    AlterBackup(AlterBackup),
    /// Creates, changes or deletes a mirror, or ends the mirroring of topics.
    AlterMirror(AlterMirror),
    /// Takes the steps that a mirror's planner has found necessary.
    AdvanceMirror(AdvanceMirror),
    /// Runs preferred or unclean leader elections.
    ElectLeaders(ElectLeaders),
    /// Adds partitions to topics.
    CreatePartitions(CreatePartitions),
    /// Changes settings of topics and brokers.
    AlterSettings(AlterSettings),
    /// Creates access control lists.
    CreateAcls(CreateAcls),
    /// Deletes access control lists.
    DeleteAcls(DeleteAcls),
    /// Changes SCRAM credentials of users.
    AlterScramCredentials(AlterScramCredentials),
    /// Changes client quotas.
    AlterClientQuotas(AlterClientQuotas),
    /// Starts, changes or cancels partition reassignments.
    AlterReassignments(AlterReassignments),
    /// Raises the finalised feature level.
    UpdateFeatureLevel(UpdateFeatureLevel),
    /// Checks whether a broker can stop without harm to its partitions.
    MayStop(MayStop),
    /// Retries the election for partitions without a leader: periodically, and after a change of settings.
    ElectLeaderless,
    /// Moves leadership to preferred leaders that are in sync: periodically.
    BalanceLeaders,
    /// Ends hand-overs without their leaders, which have not responded in time.
    EndHandOvers(EndHandOvers),
    /// Adapts the replication factor of internal topics to the number of brokers: periodically, after brokers joined or
    /// left, and after a change of settings, which may cordon brokers.
    ResizeInternalTopics {
        /// Random seed of replica placement.
        placement_seed: u64,
    },
    /// A command that may use only this account's allowance of the cluster's capacity. It has the reply of
    /// that command.
    ForAccount(Account, Box<ControllerCommand>),
}

impl ControllerCommand {
    /// Charges the topics, partitions and settings that this command adds to `account`. Other commands stay as they are.
    #[must_use]
    pub fn for_account(self, account: Account) -> Self {
        let is_charged = matches!(self, Self::CreateTopics(_) | Self::CreatePartitions(_) | Self::AlterSettings(_));
        if is_charged && !account.is_common() { Self::ForAccount(account, Box::new(self)) } else { self }
    }

    fn without_account(&self) -> &Self {
        if let Self::ForAccount(_, command) = self { command } else { self }
    }
}

/// Whether a decision covered the whole command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandProgress {
    /// All changes were decided.
    Complete,
    /// One batch could not hold all changes. Send the command again once these records are applied.
    Incomplete,
}

/// The reply to the [`ControllerCommand`] of the same name.
#[derive(PartialEq, Debug)]
pub enum ControllerReply {
    /// The new broker epoch.
    RegisterBroker(Result<BrokerEpoch, RegisterBrokerError>),
    /// Per topic name in the order of the request, duplicates once.
    CreateTopics(Vec<(String, Result<CreatedTopic, CreateTopicError>)>),
    /// Per entry of the request.
    DeleteTopics(Vec<(TopicReference, Result<DeletedTopic, DeleteTopicError>)>),
    /// The allocated block.
    AllocateProducerIds(Result<ProducerIdBlock, AllocateProducerIdsError>),
    /// Reply to [`ControllerCommand::ChangeBrokerState`] and [`ControllerCommand::UnregisterBroker`].
    BrokerState(Result<CommandProgress, BrokerStateError>),
    /// Per partition in the order of the request.
    AlterPartition(AlterPartitionReply),
    /// Empty, since the leader learns the outcomes from the metadata.
    AlterTiered(()),
    /// The reason if the command was rejected.
    AlterBucket(Result<(), &'static str>),
    /// Whether the command has to be repeated, or why it was rejected.
    AlterBackup(Result<CommandProgress, String>),
    /// Whether the command has to be repeated, or why it was rejected.
    AlterMirror(Result<CommandProgress, AlterMirrorError>),
    /// Per step in the order of the command.
    AdvanceMirror(Vec<Result<(), String>>),
    /// Per partition, by topic name and index.
    ElectLeaders(Vec<((String, i32), Result<(), ElectLeadersError>)>),
    /// Per topic name, duplicates once.
    CreatePartitions(Vec<(String, Result<(), CreatePartitionsError>)>),
    /// Per resource in the order of the request.
    AlterSettings(Vec<(SettingsResource, Result<(), AlterSettingsError>)>),
    /// Per ACL in the order of the request.
    CreateAcls(Vec<Result<(), AclError>>),
    /// The deleted ACLs of each filter, in the order of the request.
    DeleteAcls(Vec<Result<Vec<Acl>, AclError>>),
    /// Per user, by name.
    AlterScramCredentials(Vec<(String, Result<(), AlterScramCredentialsError>)>),
    /// Per entity in the order of the request.
    AlterClientQuotas(Vec<Result<(), AlterClientQuotasError>>),
    /// Per entry of the request.
    AlterReassignments(Vec<Result<(), ReassignmentError>>),
    /// The feature level now in force.
    UpdateFeatureLevel(Result<u32, UpdateFeatureLevelError>),
    /// The partitions that the stop would affect; `None` if no such broker is registered.
    MayStop(Option<StopVerdict>),
    /// Reply to [`ControllerCommand::ElectLeaderless`], [`ControllerCommand::BalanceLeaders`],
    /// [`ControllerCommand::EndHandOvers`] and [`ControllerCommand::ResizeInternalTopics`].
    Progress(CommandProgress),
}

/// The outcome of a command: records to append as one batch, and the reply to send once they are committed. Without
/// records, the reply may be sent once everything in the image is committed.
#[derive(PartialEq, Debug)]
pub struct Decision<R> {
    /// The records; may be empty.
    pub records: Vec<Record>,
    pub reply: R,
}

impl<R> Decision<R> {
    fn map<S>(self, f: impl FnOnce(R) -> S) -> Decision<S> {
        Decision { records: self.records, reply: f(self.reply) }
    }
}

/// Decides one command. `image` must reflect the controller's whole log, including uncommitted records.
pub fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &ControllerCommand,
    now_ms: Timestamp,
) -> Decision<ControllerReply> {
    decide_for(image, settings, &Account::COMMON, command, now_ms)
}

fn decide_for(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    command: &ControllerCommand,
    now_ms: Timestamp,
) -> Decision<ControllerReply> {
    let configured = settings;
    let topic_defaults = image.topic_defaults(&configured.topic_defaults, None);
    let settings = &ControllerSettings { topic_defaults, ..configured.clone() };
    match command {
        ControllerCommand::ForAccount(account, command) => decide_for(image, configured, account, command, now_ms),
        ControllerCommand::RegisterBroker(command) => {
            register_broker::decide(image, settings, command).map(ControllerReply::RegisterBroker)
        }
        ControllerCommand::CreateTopics(command) => {
            create_topics::decide(image, settings, account, command).map(ControllerReply::CreateTopics)
        }
        ControllerCommand::DeleteTopics(command) => {
            delete_topics::decide(image, command, now_ms).map(ControllerReply::DeleteTopics)
        }
        ControllerCommand::AllocateProducerIds(command) => {
            allocate_producer_ids::decide(image, command).map(ControllerReply::AllocateProducerIds)
        }
        ControllerCommand::ChangeBrokerState(command) => {
            broker_state::change_state(image, settings, command).map(ControllerReply::BrokerState)
        }
        ControllerCommand::UnregisterBroker(command) => {
            broker_state::unregister(image, settings, command).map(ControllerReply::BrokerState)
        }
        ControllerCommand::AlterPartition(command) => {
            alter_partition::decide(image, settings, command).map(ControllerReply::AlterPartition)
        }
        ControllerCommand::AlterTiered(command) => {
            alter_tiered::decide(image, settings, command).map(ControllerReply::AlterTiered)
        }
        ControllerCommand::AlterBucket(command) => {
            alter_bucket::decide(image, settings, command).map(ControllerReply::AlterBucket)
        }
        ControllerCommand::AlterBackup(command) => {
            alter_backup::decide(image, settings, command, now_ms).map(ControllerReply::AlterBackup)
        }
        ControllerCommand::AlterMirror(command) => {
            alter_mirror::decide(image, settings, command).map(ControllerReply::AlterMirror)
        }
        ControllerCommand::AdvanceMirror(command) => {
            advance_mirror::decide(image, settings, command, now_ms).map(ControllerReply::AdvanceMirror)
        }
        ControllerCommand::ElectLeaders(command) => {
            elect_leaders::decide(image, settings, None, command).map(ControllerReply::ElectLeaders)
        }
        ControllerCommand::CreatePartitions(command) => {
            create_partitions::decide(image, settings, account, Requester::Client, command)
                .map(ControllerReply::CreatePartitions)
        }
        ControllerCommand::AlterSettings(command) => {
            alter_settings::decide(image, configured, account, command).map(ControllerReply::AlterSettings)
        }
        ControllerCommand::CreateAcls(command) => {
            acls::create(image, settings, command).map(ControllerReply::CreateAcls)
        }
        ControllerCommand::DeleteAcls(command) => acls::delete(image, command).map(ControllerReply::DeleteAcls),
        ControllerCommand::AlterScramCredentials(command) => {
            alter_scram_credentials::decide(image, settings, command).map(ControllerReply::AlterScramCredentials)
        }
        ControllerCommand::AlterClientQuotas(command) => {
            alter_client_quotas::decide(image, settings, command).map(ControllerReply::AlterClientQuotas)
        }
        ControllerCommand::AlterReassignments(command) => {
            reassignment::decide(image, settings, command).map(ControllerReply::AlterReassignments)
        }
        ControllerCommand::MayStop(command) => {
            may_stop::decide(image, settings, *command).map(ControllerReply::MayStop)
        }
        ControllerCommand::UpdateFeatureLevel(command) => {
            feature_level::decide(image, command).map(ControllerReply::UpdateFeatureLevel)
        }
        ControllerCommand::ElectLeaderless => {
            maintenance::elect_leaderless(image, settings).map(ControllerReply::Progress)
        }
        ControllerCommand::BalanceLeaders => {
            maintenance::balance_leaders(image, settings).map(ControllerReply::Progress)
        }
        ControllerCommand::EndHandOvers(command) => {
            hand_over::end(image, settings, command).map(ControllerReply::Progress)
        }
        ControllerCommand::ResizeInternalTopics { placement_seed } => {
            internal_topics::resize(image, settings, *placement_seed).map(ControllerReply::Progress)
        }
    }
}

/// Maximum length of the records of one request whose settings have no shorter limit. The rest of a batch is its
/// header.
const MAX_RECORDS_BYTES: usize = crate::MAX_BATCH_BYTES - 1024;

/// The records that follow the first epoch record in a new log.
pub fn bootstrap(image: &Image, cluster_id: &ClusterId) -> Vec<Record> {
    use crate::records::{ClusterRecord, FeatureLevelRecord};
    if image.cluster_id().is_some() {
        return Vec::new();
    }
    vec![
        ClusterRecord { cluster_id: cluster_id.as_str().to_owned(), ..ClusterRecord::default() }.into(),
        FeatureLevelRecord { level: SUPPORTED_FEATURE_LEVEL }.into(),
    ]
}

#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod tests;
