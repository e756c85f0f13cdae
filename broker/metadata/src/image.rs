// SPDX-License-Identifier: Apache-2.0
//! The cluster metadata as of one offset of the metadata log. An image is immutable, and cheap to clone because
//! successive versions share their unchanged parts.
//!
//! Readers hold a clone (or an `Arc`) and need no lock. This module makes no decisions, and must not depend on the log.

mod account_totals;
mod apply;
mod bucket;
mod client_quotas;
mod deleted_topics;
mod file_defaults;
mod group_settings;
mod indexes;
mod kept_topic;
mod mirrored_topic;
mod mirrors;
mod recent_changes;
mod restores;
mod scram_credentials;
mod size;
mod snapshot;
mod subscriptions;
mod tiered_topics;
mod voter_exclusion;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

pub(crate) use account_totals::AccountTotals;
use account_totals::TotalsByAccount;
pub use apply::{ApplyError, apply};
pub use bucket::{BucketConflict, BucketImage, ConflictReason, MAX_SNAPSHOT_NAMES};
use bytes::Bytes;
pub(crate) use client_quotas::client_quota_record;
use deleted_topics::DeletedTopics;
pub(crate) use file_defaults::FILE_PREFIX;
use indexes::Indexes;
pub use kept_topic::{KeptTopic, OriginalTopic};
pub use mirrored_topic::{MirrorCheck, MirrorEnd, MirrorState, MirroredTopic};
pub use mirrors::MirrorImage;
use mirrors::Mirrors;
use odradek_model::{
    Account, BrokerEpoch, BrokerId, BucketState, ClusterId, ControllerEpoch, DirectoryId, LEADER_RACK, LeaderEpoch,
    LogPosition, Offset, PINNED, PartitionEpoch, ProducerId, TopicDefaults, TopicId, TopicIdPartition, TopicName,
    TopicOverrides,
};
use odradek_security::acl::AclIndex;
use odradek_security::quota::QuotaIndex;
use recent_changes::RecentChanges;
pub use restores::{
    ClusterRestore, MAX_RESTORE_MESSAGE_CHARS, MAX_RESTORE_MESSAGES, PastMoment, RestoreClient, RestoreOrigin,
    RestoreStage, TopicRestore, begin_restore,
};
use rpds::{RedBlackTreeMapSync, VectorSync};
pub use scram_credentials::ScramUsers;
use scram_credentials::UserCredentials;
pub(crate) use scram_credentials::scram_credential_record;
pub(crate) use snapshot::{acl_record, doubted_record, last_known_record, partition_record};
pub use tiered_topics::DeletedTieredTopic;
pub(crate) use tiered_topics::{first_bucket_state, switched_state};
use uuid::Uuid;

use crate::records::BrokerSettingRecord;

/// An advertised address of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The listener's name, e.g. `PLAIN`.
    pub listener: String,
    pub host: String,
    pub port: u16,
    /// Kafka's id of the security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// What a broker can hold, given its memory limit and the inodes of its volume. 0 stands for unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BrokerCapacity {
    /// Maximum number of its replicas.
    pub max_replicas: u32,
    /// Maximum [size](Image::size) of the metadata.
    pub max_metadata_bytes: u32,
}

/// A registered broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerImage {
    /// The broker id.
    pub id: BrokerId,
    /// The epoch of the current registration.
    pub epoch: BrokerEpoch,
    /// Identifies the process.
    pub incarnation: Uuid,
    /// Identifies the data folder.
    pub directory_id: DirectoryId,
    /// Advertised addresses.
    pub endpoints: Vec<Endpoint>,
    pub rack: Option<String>,
    /// The kernel's boot id at registration; empty if unknown.
    pub boot_id: String,
    /// Whether the broker is fenced: excluded from leadership and ISRs.
    pub fenced: bool,
    /// The offset of the registration record. The broker is caught up once it has applied it.
    pub registered_at: Offset,
    /// The offset at which the controlled shutdown began. Until its next registration the broker is excluded from
    /// leadership and ISRs.
    pub shutting_down_at: Option<Offset>,
    /// No new replicas are placed on this broker.
    pub cordoned: bool,
    /// The highest feature level that the broker's version supports.
    pub supported_feature_level: u32,
    /// The version of the broker's software; empty if unknown.
    pub version: String,
    /// The path of its log directory; empty if unknown.
    pub log_dir: String,
    /// What the broker's process can hold.
    pub capacity: BrokerCapacity,
    /// The offset of the latest registration of this data directory under which the broker was unfenced. A broker is unfenced
    /// only after it has stored that record, so a data directory that lacks the record is an older copy.
    pub last_unfenced_registration: Option<Offset>,
    /// Encoded fields that this version does not know.
    unknown: Bytes,
}

impl BrokerImage {
    /// Whether the broker is eligible for leadership and ISRs: neither fenced nor shutting down.
    pub fn is_active(&self) -> bool {
        !self.fenced && self.shutting_down_at.is_none()
    }
}

/// A replica that has left the ISR. It had all records that were committed until then.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastKnownReplica {
    pub broker: BrokerId,
    /// Whether it was the leader.
    pub was_leader: bool,
    /// The position after the metadata record with which it left the ISR, and later the ELR. Only a broker that has
    /// applied that record can have committed records without this replica.
    pub left_at: LogPosition,
}

impl LastKnownReplica {
    /// A replica that leaves with the record that names it.
    pub(crate) fn leaving(broker: BrokerId, was_leader: bool) -> Self {
        Self { broker, was_leader, left_at: LogPosition::default() }
    }
}

/// Why the log of a replica is not trusted to be complete (replication.md, "Older copies of a volume").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Doubt {
    /// The broker restarted without a clean stop. A snapshot of its volume from the same run would look the same, so the
    /// replica is elected only after its log was compared with the logs of other replicas.
    Unconfirmed {
        /// The volume knows nothing about the replicas that left the ISR at this metadata offset or later. Only they can
        /// have committed records that it lacks.
        since: Offset,
    },
    /// The volume was restored from a copy that is older than the broker's last run.
    OlderCopy,
}

/// The controller's request that a leader hands its partition over (replication.md, "Planned changes of leader").
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HandOver {
    /// The in-sync followers that may take over, the best one first; never empty.
    pub successors: Vec<BrokerId>,
    /// Whether the leader has to hand over even if no successor catches up, for example because its broker is stopping.
    pub is_required: bool,
}

/// The state of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionImage {
    /// All replicas, the preferred leader first; never empty.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas; empty while there is no leader.
    pub isr: Vec<BrokerId>,
    /// Eligible leader replicas outside the ISR. They have all committed records and may be elected while the ISR is
    /// empty (KIP-966).
    pub elr: Vec<BrokerId>,
    /// The leader, if any.
    pub leader: Option<BrokerId>,
    /// See [`LeaderEpoch`].
    pub leader_epoch: LeaderEpoch,
    /// See [`PartitionEpoch`].
    pub partition_epoch: PartitionEpoch,
    /// The replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// The replicas that a reassignment removes when it completes.
    pub removing: Vec<BrokerId>,
    /// The leader was elected although it may lack committed records, and has not recovered yet.
    pub recovering: bool,
    /// Replicas whose log was lost or found damaged since they were last in sync. Only an unclean election elects
    /// them, even if they are the only replica.
    pub lost_logs: Vec<BrokerId>,
    /// The replicas that have left the ISR since its leader last changed it, in the order in which they left
    /// (replication.md, "Loss of power").
    pub last_known_isr: Vec<LastKnownReplica>,
    /// The replicas outside the ISR whose volume is, or may be, an older copy.
    pub doubted: Box<[(BrokerId, Doubt)]>,
    /// The leader epoch of the latest election that gave up committed records permanently. A follower does not truncate records
    /// that were committed in this epoch or after it.
    pub unclean_epoch: LeaderEpoch,
    /// The leader epoch in which [`Self::leader`] last changed. The epoch can also rise while the leader stays.
    pub leader_since: LeaderEpoch,
    /// The hand-over that the leader has neither completed nor cancelled yet. Boxed, since few partitions have one.
    pub hand_over: Option<Box<HandOver>>,
    /// Encoded fields that this version does not know.
    unknown: Bytes,
}

impl PartitionImage {
    /// The preferred leader: the first replica.
    pub fn preferred_leader(&self) -> BrokerId {
        self.replicas[0]
    }

    /// Whether the preferred leader is the leader.
    pub fn has_preferred_leader(&self) -> bool {
        self.leader == Some(self.preferred_leader())
    }

    /// Why the log of the broker's replica is not trusted to be complete, if there is such a reason.
    pub fn doubt(&self, broker: BrokerId) -> Option<Doubt> {
        self.doubted.iter().find(|(doubted, _)| *doubted == broker).map(|(_, doubt)| *doubt)
    }

    /// Whether the replica is in the ELR, but is elected only after its log was compared with the logs of other replicas.
    pub fn is_unconfirmed(&self, broker: BrokerId) -> bool {
        self.elr.contains(&broker) && self.doubt(broker).is_some()
    }

    /// Whether the replica's volume was restored from an older copy, and the replica has not been in sync since.
    pub fn is_older_copy(&self, broker: BrokerId) -> bool {
        self.doubt(broker) == Some(Doubt::OlderCopy)
    }

    /// Whether a partition with several replicas has no leader because each log that may have been complete is listed as lost.
    /// The controller then elects no leader by itself, and the lost replicas recover their ends, even without cut files
    /// (docs/protocol/log.md, "Ends that were cut off").
    pub fn has_lost_all_ends(&self) -> bool {
        let is_lost = |broker: &BrokerId| self.lost_logs.contains(broker);
        let has_lost_candidates = self.elr.is_empty()
            && !self.last_known_isr.is_empty()
            && self.last_known_isr.iter().all(|replica| is_lost(&replica.broker));
        self.leader.is_none() && self.replicas.len() > 1 && (has_lost_candidates || self.replicas.iter().all(is_lost))
    }

    /// Whether a partition with several replicas has no leader, and a log that may have been complete is listed as lost. The
    /// most advanced log can then be on any replica, or in the cut files of a lost one.
    pub fn has_lost_candidate(&self) -> bool {
        let is_any_lost = self.last_known_isr.iter().any(|replica| self.lost_logs.contains(&replica.broker));
        (self.leader.is_none() && self.replicas.len() > 1 && is_any_lost) || self.has_lost_all_ends()
    }

    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas without those that a reassignment adds. Cancelling the reassignment restores them.
    pub fn original_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|broker| !self.adding.contains(broker))
    }

    /// Whether the broker has a replica that has yet to catch up with the leader. Without a leader no replica can, and
    /// a replica that a reassignment adds may take hours: neither counts.
    pub fn is_out_of_sync(&self, broker: BrokerId) -> bool {
        self.leader.is_some() && !self.isr.contains(&broker) && self.original_replicas().any(|other| other == broker)
    }
}

/// The topic setting that controls fsyncs.
pub(crate) const FLUSH_MESSAGES: &str = "flush.messages";
/// The value of [`FLUSH_MESSAGES`] with which each record is fsynced before it is acknowledged.
pub(crate) const FLUSH_EACH: &str = "1";

/// A topic with its partitions and settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicImage {
    pub name: TopicName,
    pub id: TopicId,
    /// The partitions by index. Versions of the topic share the unchanged ones.
    pub partitions: VectorSync<Arc<PartitionImage>>,
    /// The settings that override the brokers' defaults, as text: the topic's own ones, and those that a mirror has copied.
    pub overrides: Arc<TopicOverrides>,
    /// See [`Self::own_overrides`]. It is present together with [`Self::mirror`].
    own_overrides: Option<Arc<TopicOverrides>>,
    /// What the latest mirror that took the topic has stored. The topic may be writable again ([`Self::is_mirrored`]).
    pub mirror: Option<Arc<MirroredTopic>>,
    /// [`FLUSH_MESSAGES`] has been [`FLUSH_EACH`] since the topic was created. So no replica ever acknowledged a
    /// record before its fsync.
    pub always_flushed: bool,
    /// The account that has created the topic.
    pub account: Account,
    /// The tiered states by index. Unless the topic is tiered, its newest partitions may have none.
    tiered: Option<VectorSync<Arc<BucketState>>>,
    /// Encoded fields that this version does not know.
    unknown: Bytes,
}

impl TopicImage {
    /// The rack in which the topic's leaders should be (`placement.leader.rack`).
    pub fn leader_rack(&self) -> Option<&str> {
        leader_rack(&self.overrides)
    }

    /// Whether the topic is excluded from balancing (`placement.pinned`).
    pub fn is_pinned(&self) -> bool {
        self.overrides.get(PINNED).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}

/// The preferred rack in a topic's settings, whose values are stored with their surrounding spaces.
pub(crate) fn leader_rack(overrides: &TopicOverrides) -> Option<&str> {
    overrides.get(LEADER_RACK).map(|rack| rack.trim()).filter(|rack| !rack.is_empty())
}

/// The scope of dynamic broker settings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum BrokerSettingsScope {
    /// The default for all brokers without a value of their own.
    AllBrokers,
    /// One broker, which need not be registered.
    Broker(BrokerId),
    /// The operator's settings, for all brokers. The other scopes take precedence.
    Operator,
    /// Holds the subscriptions to client metrics, not settings of brokers ([`Image::subscription`]).
    ClientMetrics,
}

/// The name prefix of the operator's settings in metadata records.
const OPERATOR_PREFIX: &str = "operator/";
/// The name prefix of subscriptions in records.
const CLIENT_METRICS_PREFIX: &str = "client-metrics/";

impl BrokerSettingsScope {
    /// The record that changes a setting in this scope.
    pub(crate) fn record(self, name: &str, value: Option<String>) -> BrokerSettingRecord {
        let (broker_id, prefix) = match self {
            Self::AllBrokers => (-1, ""),
            Self::Broker(id) => (id.0, ""),
            Self::Operator => (-1, OPERATOR_PREFIX),
            Self::ClientMetrics => (-1, CLIENT_METRICS_PREFIX),
        };
        BrokerSettingRecord { broker_id, name: format!("{prefix}{name}"), value }
    }

    /// The scope and the name of the setting that a record changes; `None` if its broker id is invalid.
    pub(crate) fn of_record(record: &BrokerSettingRecord) -> Option<(Self, &str)> {
        if let (-1, Some(name)) = (record.broker_id, record.name.strip_prefix(CLIENT_METRICS_PREFIX)) {
            return Some((Self::ClientMetrics, name));
        }
        match (record.broker_id, record.name.strip_prefix(OPERATOR_PREFIX)) {
            (-1, Some(name)) => Some((Self::Operator, name)),
            (-1, None) => Some((Self::AllBrokers, &record.name)),
            (id, _) => (id >= 0).then_some((Self::Broker(BrokerId(id)), &record.name)),
        }
    }
}

/// The controller named by the newest epoch record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerImage {
    pub broker_id: BrokerId,
    /// Identifies the process, as in the Lease.
    pub incarnation: String,
    /// The controller epoch.
    pub epoch: ControllerEpoch,
}

/// The state after applying all records below [`Image::end_offset`]. Clones share their data.
#[derive(Clone, Debug, Default)]
pub struct Image {
    end_offset: Offset,
    epoch: ControllerEpoch,
    cluster_id: Option<ClusterId>,
    feature_level: u32,
    controller: Option<Arc<ControllerImage>>,
    brokers: RedBlackTreeMapSync<BrokerId, Arc<BrokerImage>>,
    highest_broker_epoch: BrokerEpoch,
    topics: RedBlackTreeMapSync<TopicId, Arc<TopicImage>>,
    topic_ids: RedBlackTreeMapSync<TopicName, TopicId>,
    /// Topics by [`TopicName::collision_form`].
    collision_forms: RedBlackTreeMapSync<String, TopicName>,
    deleted_topics: DeletedTopics,
    partition_count: usize,
    /// Number of partitions with a tiered state.
    bucket_state_count: usize,
    /// Number of partitions in the phase `Restoring`.
    restoring_count: usize,
    deleted_tiered_topics: RedBlackTreeMapSync<TopicId, DeletedTieredTopic>,
    bucket: Arc<BucketImage>,
    cluster_restore: Option<Arc<ClusterRestore>>,
    topic_restore: Option<Arc<TopicRestore>>,
    mirrors: Mirrors,
    /// See [`Self::size`].
    size: usize,
    indexes: Indexes,
    recent_changes: RecentChanges,
    broker_settings: RedBlackTreeMapSync<BrokerSettingsScope, Arc<BTreeMap<String, String>>>,
    group_settings: RedBlackTreeMapSync<String, BTreeMap<String, String>>,
    /// The first account that has set a value, for each group with settings. Does not list the common account.
    group_accounts: RedBlackTreeMapSync<String, Account>,
    account_totals: TotalsByAccount,
    acls: AclIndex,
    scram_credentials: RedBlackTreeMapSync<String, UserCredentials>,
    client_quotas: QuotaIndex,
    next_producer_id: ProducerId,
    /// Unknown fields of records that have no image type of their own, by name of the record kind and key.
    unknown: RedBlackTreeMapSync<(&'static str, String), Bytes>,
}

impl Image {
    /// The image of the empty log.
    pub fn empty() -> Self {
        Self::default()
    }

    /// The offset after the last applied record.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The controller epoch of the last applied record.
    pub fn epoch(&self) -> ControllerEpoch {
        self.epoch
    }

    /// The cluster id; `None` before the first controller has written it.
    pub fn cluster_id(&self) -> Option<&ClusterId> {
        self.cluster_id.as_ref()
    }

    /// The finalised feature level; 0 before the first record that sets it.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// The newest controller.
    pub fn controller(&self) -> Option<&ControllerImage> {
        self.controller.as_deref()
    }

    /// The registered brokers in the order of their ids.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// A registered broker.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// Whether the partition's leader has won an unclean election, no follower has caught up since, and another active replica
    /// has an intact log. If that leader's log is offline, it resigns, since it may have won only as the first replica to return.
    pub fn has_alternative_to_unclean_leader(&self, partition: &PartitionImage) -> bool {
        let is_alternative = |id: &BrokerId| {
            Some(*id) != partition.leader
                && !partition.lost_logs.contains(id)
                && self.broker(*id).is_some_and(|broker| broker.is_active())
        };
        partition.recovering
            && partition.unclean_epoch == partition.leader_since
            && partition.replicas.iter().any(is_alternative)
    }

    /// The highest broker epoch ever assigned.
    pub fn highest_broker_epoch(&self) -> BrokerEpoch {
        self.highest_broker_epoch
    }

    /// The topics in the order of their names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topic_ids.values().filter_map(|id| self.topics.get(id))
    }

    /// The names of topics above `after`, in ascending order.
    pub fn topic_names_after<'a>(&'a self, after: &'a str) -> impl Iterator<Item = &'a str> {
        self.topic_ids.range::<str, _>((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name.as_str())
    }

    /// The topics that have been created, changed or deleted since an earlier image. The cost is proportional to their
    /// number, unless the earlier image is much older.
    pub fn topics_changed_since(&self, earlier: &Self) -> BTreeSet<TopicId> {
        let recent = self.recent_changes.since(earlier.end_offset);
        recent.unwrap_or_else(|| earlier.topics.keys().chain(self.topics.keys()).copied().collect())
    }

    /// Topics that were certainly deleted. The list lacks old deletions.
    pub fn deleted_topic_ids(&self) -> impl Iterator<Item = TopicId> {
        self.deleted_topics.iter()
    }

    /// Number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.size()
    }

    /// Number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// A topic by name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_ids.get(name).and_then(|id| self.topics.get(id))
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// An existing topic whose name differs from this one only in `.` and `_` (client-contract.md, "Metadata and
    /// topics").
    pub fn colliding_topic(&self, name: &TopicName) -> Option<&TopicName> {
        self.collision_forms.get(&name.collision_form())
    }

    pub fn partition(&self, key: TopicIdPartition) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(key.topic)?.partitions.get(usize::try_from(key.partition).ok()?)
    }

    /// The partitions with a replica on the broker, by topic id and index, with their topics. The cost is
    /// proportional to their number.
    pub fn partitions_on(
        &self,
        broker: BrokerId,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>)> {
        self.indexes.assigned(broker).map(|key| self.indexed(key))
    }

    /// Number of partitions with a replica on the broker.
    pub fn replica_count(&self, broker: BrokerId) -> usize {
        self.indexes.assigned_count(broker)
    }

    /// Number of partitions that the broker leads.
    pub fn leadership_count(&self, broker: BrokerId) -> usize {
        self.indexes.leaderships(broker)
    }

    /// Number of partitions without a leader.
    pub fn leaderless_count(&self) -> usize {
        self.indexes.leaderless().size()
    }

    /// The partitions without a leader.
    pub fn leaderless_partitions(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>)> {
        self.indexes.leaderless().iter().map(|key| self.indexed(*key))
    }

    /// The partitions whose leader is not the preferred leader, including those without a leader.
    pub fn unbalanced_partitions(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>)> {
        self.indexes.unbalanced().iter().map(|key| self.indexed(*key))
    }

    /// The partitions with a reassignment in progress.
    pub fn reassigning_partitions(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>)> {
        self.indexes.reassigning().iter().map(|key| self.indexed(*key))
    }

    /// The partitions whose leader is asked for a hand-over.
    pub fn partitions_in_hand_over(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>)> {
        self.indexes.in_hand_over().iter().map(|key| self.indexed(*key))
    }

    /// Dynamic broker settings, as text.
    pub fn broker_settings(&self, of: BrokerSettingsScope) -> Option<&BTreeMap<String, String>> {
        self.broker_settings.get(&of).map(Arc::as_ref)
    }

    /// The access control lists.
    pub fn acls(&self) -> &AclIndex {
        &self.acls
    }

    /// The defaults of topic settings: those in the configuration, replaced by the operator's, and by dynamic ones of all
    /// brokers and of one broker. The controller has no broker here, since its decisions must not depend on where it runs.
    pub fn topic_defaults(&self, configured: &TopicDefaults, broker: Option<BrokerId>) -> TopicDefaults {
        let scopes = [BrokerSettingsScope::Operator, BrokerSettingsScope::AllBrokers].into_iter();
        let dynamic =
            scopes.chain(broker.map(BrokerSettingsScope::Broker)).filter_map(|scope| self.broker_settings(scope));
        dynamic.fold(configured.clone(), TopicDefaults::with_broker_settings)
    }

    fn indexed(&self, key: TopicIdPartition) -> (TopicIdPartition, &Arc<TopicImage>, &Arc<PartitionImage>) {
        let topic = self.topics.get(&key.topic).expect("indexes contain only existing topics");
        (key, topic, &topic.partitions[key.partition as usize])
    }

    /// The lowest producer id that is not allocated yet.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }
}

#[cfg(test)]
mod tests;
