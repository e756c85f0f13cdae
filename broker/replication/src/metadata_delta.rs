// SPDX-License-Identifier: Apache-2.0
//! Works out what a new metadata image changes for the replicas of one broker, by comparing it with the image that was
//! applied last (`TopicsDelta`, `ReplicaManager.applyDelta`).
//!
//! Unchanged topics cost nothing, and an unchanged partition of a changed topic costs one pointer comparison. This
//! module only makes decisions, and must not depend on logs, directories, or how images arrive.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_metadata::{
    BrokerSettings, Image, MirrorCheck, MirrorState, PartitionImage, TopicImage, effective_min_isr,
};
use odradek_model::{
    BrokerId, BucketState, CleanupPolicy, LeaderEpoch, MirrorPhase, RETENTION_PAUSED, ThrottledReplicas, TopicDefaults,
    TopicIdPartition, TopicSettings,
};
use odradek_partition::{Followership, HandOverRequest, LeaderInput, Leadership, RoleChange};

use crate::planted::{Planted, PlantedBug};
use crate::{FetcherId, fetcher_of};

/// The difference of two images for one broker. [`Self::apply`] applies it, one image at a time.
#[derive(Debug)]
pub struct MetadataDelta<'a> {
    /// Topics that no longer exist.
    pub deleted_topics: Vec<&'a Arc<TopicImage>>,
    /// The new and changed partitions, by topic and index; all partitions of a topic whose settings have changed.
    pub changes: Vec<PartitionDelta<'a>>,
    /// The partitions with a replica on this broker whose tiered state has changed. The commit of an upload appears only here,
    /// so that it disturbs neither the log nor the fetcher.
    pub tiered: Vec<TieredDelta<'a>>,
    /// Whether a status that replicas look up ([`odradek_partition::Brokers`]) has changed.
    pub brokers_changed: bool,
}

/// A new or changed partition, or one of a topic with changed settings.
#[derive(Debug)]
pub struct PartitionDelta<'a> {
    /// The partition.
    pub key: TopicIdPartition,
    pub topic: &'a Arc<TopicImage>,
    /// Its state in the new image.
    pub partition: &'a Arc<PartitionImage>,
    /// The topic's settings. `min.insync.replicas` is the controller's effective value for this partition, since
    /// the controller keeps eligible leader replicas by it. The throttled replicas are all or none, depending on whether
    /// the topic lists the replica on this broker.
    /// While `log.retention.paused` is set, the limits of retention and compaction are lifted.
    pub settings: TopicSettings,
    /// Whether the partition itself has changed, and not only its topic's settings.
    pub is_changed: bool,
    /// Whether the partition is new or has another leader epoch. Only then does a follower give up its fetch in flight.
    /// Over a slow link each fetch may cause an ISR change before its response arrives.
    pub has_new_leader_epoch: bool,
    /// This broker.
    local: BrokerId,
}

/// The tiered state of a partition in a new image.
#[derive(Clone, Copy, Debug)]
pub struct TieredDelta<'a> {
    /// The partition.
    pub key: TopicIdPartition,
    /// Its state, if it has ever been tiered.
    pub state: Option<&'a Arc<BucketState>>,
    /// Its leader epoch in the same image.
    pub leader_epoch: LeaderEpoch,
}

/// What this broker has of a partition.
#[derive(Clone, Copy, Debug)]
pub enum LocalReplica<'a> {
    /// No replica.
    Absent,
    /// A replica whose log could not be opened. No image causes another attempt.
    Offline,
    /// A replica, with the settings that it applies.
    Open(&'a TopicSettings),
}

/// What to do with a partition's replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaAction {
    /// Nothing.
    Keep,
    /// Open its log, then apply [`PartitionDelta::role_change`].
    Open,
    /// Apply [`PartitionDelta::role_change`] and the settings.
    Update,
    /// Close the replica and delete its log: it was reassigned. An offline replica is only forgotten.
    Delete,
}

impl<'a> MetadataDelta<'a> {
    /// The difference between `before`, which broker `local` has applied, and `after`, a later image of the same log.
    /// `configured` are the settings in the broker's configuration.
    pub fn new(local: BrokerId, before: &'a Image, after: &'a Image, configured: &BrokerSettings) -> Self {
        Self::with_planted(local, before, after, configured, Planted::default())
    }

    /// Like [`Self::new`], for tests that switch a planted bug on.
    pub(crate) fn with_planted(
        local: BrokerId,
        before: &'a Image,
        after: &'a Image,
        configured: &BrokerSettings,
        planted: Planted,
    ) -> Self {
        let defaults = &LocalDefaults::new(local, after, configured);
        let has_new_defaults = *defaults != LocalDefaults::new(local, before, configured);
        let mut deleted_topics = Vec::new();
        let mut changes = Vec::new();
        let mut tiered = Vec::new();
        let mut changed = after.topics_changed_since(before);
        if has_new_defaults {
            changed.extend(after.topics().map(|topic| topic.id));
        }
        for id in changed {
            let known = before.topic_by_id(id);
            let Some(topic) = after.topic_by_id(id) else {
                deleted_topics.extend(known);
                continue;
            };
            if !has_new_defaults && known.is_some_and(|known| Arc::ptr_eq(known, topic)) {
                continue;
            }
            let has_new_settings = has_new_defaults
                || known.is_none_or(|known| {
                    known.overrides != topic.overrides || mirror_phase(known) != mirror_phase(topic)
                });
            let settings = LocalSettings::new(local, topic, defaults, planted);
            for (index, partition) in topic.partitions.iter().enumerate() {
                let key = TopicIdPartition { topic: id, partition: index as i32 };
                let state = topic.bucket_state(key.partition);
                let known_state = known.and_then(|known| known.bucket_state(key.partition));
                if state.map(Arc::as_ptr) != known_state.map(Arc::as_ptr) && partition.replicas.contains(&local) {
                    tiered.push(TieredDelta { key, state, leader_epoch: partition.leader_epoch });
                }
                let previous = known.and_then(|known| known.partitions.get(index));
                let is_changed = !previous.is_some_and(|previous| Arc::ptr_eq(previous, partition));
                if is_changed || has_new_settings {
                    let has_new_leader_epoch =
                        previous.is_none_or(|known| known.leader_epoch != partition.leader_epoch);
                    let delta = settings.delta(index as i32, partition, is_changed);
                    changes.push(PartitionDelta { has_new_leader_epoch, ..delta });
                }
            }
        }
        Self { deleted_topics, changes, tiered, brokers_changed: broker_statuses(before).ne(broker_statuses(after)) }
    }

    /// Some partitions of an image that broker `local` has applied, as if they had changed: for another attempt to open
    /// their replicas. `keys` are sorted.
    pub fn repeat(local: BrokerId, image: &'a Image, keys: &[TopicIdPartition], configured: &BrokerSettings) -> Self {
        let defaults = LocalDefaults::new(local, image, configured);
        let mut changes = Vec::new();
        for keys in keys.chunk_by(|one, other| one.topic == other.topic) {
            let Some(topic) = image.topic_by_id(keys[0].topic) else { continue };
            let settings = LocalSettings::new(local, topic, &defaults, Planted::default());
            changes.extend(
                keys.iter().filter_map(|key| Some(settings.delta(key.partition, image.partition(*key)?, true))),
            );
        }
        Self { deleted_topics: Vec::new(), changes, tiered: Vec::new(), brokers_changed: false }
    }
}

/// The settings of one broker that affect all its topics.
#[derive(PartialEq)]
struct LocalDefaults {
    topics: TopicDefaults,
    is_retention_paused: bool,
}

impl LocalDefaults {
    fn new(local: BrokerId, image: &Image, configured: &BrokerSettings) -> Self {
        Self {
            topics: image.topic_defaults(&configured.topic_defaults, Some(local)),
            is_retention_paused: configured.current_number(image, local, RETENTION_PAUSED) != 0,
        }
    }
}

/// Lifts the limits by which retention deletes records. Uploaded segments still leave the volume as before, since their
/// records stay in the bucket.
fn lift_retention(settings: &mut TopicSettings) {
    settings.tiering.local_retention_ms = settings.local_retention_ms().unwrap_or(-1);
    settings.tiering.local_retention_bytes =
        settings.local_retention_bytes().and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(-1);
    (settings.retention_ms, settings.retention_bytes) = (None, None);
}

/// Lifts the limits by which retention and compaction delete records.
fn pause_retention(settings: &mut TopicSettings) {
    lift_retention(settings);
    // A longer `delete.retention.ms` would outlast the pause, since a pass writes the time of their removal into the tombstones.
    settings.min_compaction_lag_ms = i64::MAX;
}

/// The settings of a topic on one broker, resolved once for all partitions.
///
/// A list of throttled replicas has up to 64 KB in memory, so no replica gets a copy: it learns only whether it is in the
/// list. The settings of a replica then own no memory, and a Fetch searches no list.
struct LocalSettings<'a, 'b> {
    local: BrokerId,
    topic: &'a Arc<TopicImage>,
    defaults: &'b TopicDefaults,
    /// The lists of throttled replicas are sorted.
    settings: TopicSettings,
    planted: Planted,
}

impl<'a, 'b> LocalSettings<'a, 'b> {
    fn new(local: BrokerId, topic: &'a Arc<TopicImage>, of_broker: &'b LocalDefaults, planted: Planted) -> Self {
        let defaults = &of_broker.topics;
        let mut settings = TopicSettings::resolve(&topic.overrides, defaults).unwrap_or_else(|error| {
            tracing::error!(topic = %topic.name, %error, "ignoring the stored topic settings that are invalid");
            TopicSettings::resolve_readable(&topic.overrides, defaults)
        });
        if topic.name.is_internal() {
            // The controller rejects any other policy. This is a second guard, since retention would delete committed state.
            settings.cleanup = CleanupPolicy { delete: false, compact: true };
        } else if of_broker.is_retention_paused {
            pause_retention(&mut settings);
        } else if topic.is_mirrored() && !planted.has(PlantedBug::MirrorAppliesRetention) {
            // The mirror deletes records after the source has done so.
            lift_retention(&mut settings);
        }
        settings.mirror_phase = mirror_phase(topic);
        for throttled in [&mut settings.leader_throttled, &mut settings.follower_throttled] {
            if let ThrottledReplicas::These(replicas) = throttled {
                replicas.sort_unstable();
            }
        }
        Self { local, topic, defaults, settings, planted }
    }

    fn delta(&self, index: i32, partition: &'a Arc<PartitionImage>, is_changed: bool) -> PartitionDelta<'a> {
        let Self { local, topic, .. } = *self;
        let of_replica = |throttled: &ThrottledReplicas| match throttled {
            _ if self.planted.has(PlantedBug::ListsCopiedForEachPartition) => throttled.clone(),
            ThrottledReplicas::These(all) if all.binary_search(&(index, local)).is_err() => ThrottledReplicas::NONE,
            ThrottledReplicas::These(_) | ThrottledReplicas::All => ThrottledReplicas::All,
        };
        let settings = TopicSettings {
            min_insync_replicas: effective_min_isr(topic, partition, self.defaults) as i32,
            leader_throttled: of_replica(&self.settings.leader_throttled),
            follower_throttled: of_replica(&self.settings.follower_throttled),
            ..self.settings
        };
        let key = TopicIdPartition { topic: topic.id, partition: index };
        PartitionDelta { key, topic, partition, settings, is_changed, has_new_leader_epoch: is_changed, local }
    }
}

/// A broker that applies metadata. [`MetadataDelta::apply`] calls the methods in the order on which recovery and readers
/// of the metadata rely.
pub trait MetadataApplier {
    /// A closed replica whose folder is to be deleted.
    type Closed;

    /// What to do with this broker's replica of a changed partition.
    fn action(&self, change: &PartitionDelta<'_>) -> ReplicaAction;

    /// Whether the replica is open, and keeps committed records that its leader has told it to truncate.
    fn refuses_truncation(&self, key: TopicIdPartition) -> bool;

    /// [`odradek_partition::Partition::confirmed_epoch`] of the replica, or `None` if it is not open.
    fn confirmed_epoch(&self, key: TopicIdPartition) -> Option<LeaderEpoch>;

    /// Closes the replicas of deleted topics and the reassigned ones. Requests no longer find them.
    fn close_replicas(
        &mut self,
        deleted_topics: &[&Arc<TopicImage>],
        reassigned: &[&PartitionDelta<'_>],
    ) -> Vec<(TopicIdPartition, Self::Closed)>;

    /// Writes the checkpoints of the current replicas.
    fn write_checkpoints(&mut self, reason: CheckpointReason);

    /// Keeps the directory of a closed replica under another name, until an administrator deletes it.
    fn set_aside_folder(&mut self, closed: Self::Closed);

    /// Keeps the directories of closed replicas under other names, until their leaders have shown that they have the records.
    fn keep_as_moved(&mut self, closed: Vec<Self::Closed>);

    /// Deletes the folders of closed replicas.
    fn delete_folders(&mut self, closed: Vec<Self::Closed>);

    /// Calls [`odradek_partition::Partition::set_bucket_state`] if the replica is open.
    fn update_tiered_state(&mut self, change: TieredDelta<'_>);

    /// Opens and changes replicas, concurrently if wanted. Returns whether the checkpoints are wrong about a new one.
    fn update_replicas(&mut self, changes: &[(&PartitionDelta<'_>, ReplicaAction)]) -> bool;

    /// Starts and stops coordinators, whose journals may have other leaders.
    fn update_coordinators(&mut self);

    /// Publishes the image to all readers.
    fn publish(&mut self);

    /// Calls [`crate::FetcherManager::assign`] for a partition that has or had a replica here.
    fn assign_fetcher(&mut self, change: &PartitionDelta<'_>);

    /// Calls [`odradek_partition::Partition::handle_broker_changes`] on all leaders.
    fn handle_broker_changes(&mut self);
}

/// Why checkpoints are written while metadata is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckpointReason {
    /// Replicas were closed.
    ClosedReplicas,
    /// The checkpoints have offsets of an earlier replica for a new one. With these a restart would lose records.
    StaleOffsets,
}

impl CheckpointReason {
    /// Whether the broker may continue after the checkpoints have failed with this error. Deletions free space and open files,
    /// and an entry of a deleted topic affects only a topic with the same name.
    pub fn tolerates(self, error: &DiskError) -> bool {
        self == Self::ClosedReplicas && error.is_lack_of_resources()
    }
}

impl MetadataDelta<'_> {
    /// Applies the changes to a broker.
    pub fn apply(&self, broker: &mut impl MetadataApplier) {
        let actions: Vec<_> = self.changes.iter().map(|change| (change, broker.action(change))).collect();
        let (reassigned, kept): (Vec<_>, Vec<_>) =
            actions.into_iter().partition(|(_, action)| *action == ReplicaAction::Delete);
        // First, since a new topic may have the name of a deleted one.
        let reassigned: Vec<_> = reassigned.into_iter().map(|(change, _)| change).collect();
        // Such a replica has committed records that the leader lacks, so its directory may be their last copy.
        let last_copies: BTreeSet<_> =
            reassigned.iter().map(|change| change.key).filter(|key| broker.refuses_truncation(*key)).collect();
        // The move itself starts one leader epoch. In any other epoch in which this log was not compared with the leader's, a
        // restored leader may have won the election.
        let is_unconfirmed = |change: &&&PartitionDelta<'_>| {
            broker.confirmed_epoch(change.key).is_some_and(|epoch| epoch < change.partition.leader_epoch - 1)
        };
        let unconfirmed: BTreeSet<_> = reassigned.iter().filter(is_unconfirmed).map(|change| change.key).collect();
        let closed = broker.close_replicas(&self.deleted_topics, &reassigned);
        if !closed.is_empty() {
            // A start takes a log that is only in the checkpoints for lost.
            broker.write_checkpoints(CheckpointReason::ClosedReplicas);
            let (mut moved, mut deleted) = (Vec::new(), Vec::new());
            for (key, replica) in closed {
                if last_copies.contains(&key) {
                    broker.set_aside_folder(replica);
                } else if unconfirmed.contains(&key) {
                    moved.push(replica);
                } else {
                    deleted.push(replica);
                }
            }
            if !moved.is_empty() {
                broker.keep_as_moved(moved);
            }
            broker.delete_folders(deleted);
        }
        // Before the roles, since an elected replica compares its log with the state.
        for change in &self.tiered {
            broker.update_tiered_state(*change);
        }
        if broker.update_replicas(&kept) {
            broker.write_checkpoints(CheckpointReason::StaleOffsets);
        }
        // Clients that read the image send requests to the new leaders and coordinators.
        broker.update_coordinators();
        broker.publish();
        // A fetch names the broker epoch in the published image.
        for (change, _) in &kept {
            broker.assign_fetcher(change);
        }
        if self.brokers_changed {
            // A fenced follower no longer holds back the high watermark; an unfenced one may rejoin the ISR.
            broker.handle_broker_changes();
        }
    }
}

impl PartitionDelta<'_> {
    /// What to do, given the local replica.
    pub fn action(&self, local_replica: LocalReplica<'_>) -> ReplicaAction {
        let is_local = self.partition.replicas.contains(&self.local);
        match local_replica {
            LocalReplica::Open(_) | LocalReplica::Offline if !is_local => ReplicaAction::Delete,
            LocalReplica::Open(settings) if self.is_changed || *settings != self.settings => ReplicaAction::Update,
            LocalReplica::Absent if is_local => ReplicaAction::Open,
            LocalReplica::Absent | LocalReplica::Offline | LocalReplica::Open(_) => ReplicaAction::Keep,
        }
    }

    /// The role of this broker's replica.
    pub fn role_change(&self) -> RoleChange {
        role_change(self.local, self.topic, self.key.partition, self.partition)
    }

    /// The fetcher of this broker's replica; `None` unless it is a follower. A change of the topic's settings may
    /// move the partition into or out of the throttled lane. `lanes` is the number to each leader.
    pub fn fetcher(&self, lanes: u8) -> Option<FetcherId> {
        let (partition, local) = (self.partition, self.local);
        let leader = partition.leader.filter(|leader| *leader != local && partition.replicas.contains(&local))?;
        let throttled = &self.settings.follower_throttled;
        let is_throttled = partition.adding.contains(&local) || throttled.contains(self.key.partition, local);
        let is_added = is_throttled && !partition.isr.contains(&local);
        Some(fetcher_of(leader, self.key, is_added, lanes))
    }
}

fn mirror_phase(topic: &TopicImage) -> MirrorPhase {
    match topic.mirror.as_ref().map(|mirror| mirror.state) {
        None | Some(MirrorState::Refused | MirrorState::Ended(_)) => MirrorPhase::Writable,
        Some(MirrorState::Checking(MirrorCheck::Empty | MirrorCheck::Reuse)) => MirrorPhase::CheckingLocal,
        Some(MirrorState::Checking(MirrorCheck::Restored)) => MirrorPhase::CheckingRestored,
        Some(MirrorState::Copying | MirrorState::Mirroring) => MirrorPhase::Copying,
        Some(MirrorState::Promoting) => MirrorPhase::Promoting,
    }
}

/// See [`Leadership::ended_epoch`]. A partition that was added after the end has none.
fn ended_epoch(topic: &TopicImage, index: i32) -> Option<LeaderEpoch> {
    topic.mirror.as_ref()?.ended_epochs.get(usize::try_from(index).ok()?).copied()
}

/// The argument of [`odradek_partition::Partition::next_download_step`] for the partition with this index.
pub fn first_local_epoch(topic: &TopicImage, index: i32) -> LeaderEpoch {
    if mirror_phase(topic).has_source_producers() { LeaderEpoch::MAX } else { ended_epoch(topic, index).unwrap_or(0) }
}

/// The role of the replica on broker `local`, for the `partition` with this index in `topic`.
pub fn role_change(local: BrokerId, topic: &TopicImage, index: i32, partition: &PartitionImage) -> RoleChange {
    let input = if topic.is_mirrored() { LeaderInput::Mirror } else { LeaderInput::Producers };
    let PartitionImage { leader_epoch, partition_epoch, unclean_epoch, .. } = *partition;
    match partition.leader {
        Some(leader) if leader == local => {
            let (replicas, in_sync) = (partition.replicas.clone(), partition.isr.clone());
            let hand_over = partition.hand_over.as_ref().map(|hand_over| {
                Box::new(HandOverRequest {
                    successors: hand_over.successors.clone(),
                    is_required: hand_over.is_required,
                })
            });
            RoleChange::Leader(Leadership {
                leader_epoch,
                partition_epoch,
                unclean_epoch,
                input,
                ended_epoch: ended_epoch(topic, index),
                replicas,
                in_sync,
                hand_over,
            })
        }
        Some(leader) => {
            let is_fully_replicated = partition.isr.len() == partition.replicas.len();
            RoleChange::Follower(Followership {
                leader,
                leader_epoch,
                partition_epoch,
                is_fully_replicated,
                unclean_epoch,
                input,
            })
        }
        None => RoleChange::Leaderless,
    }
}

/// The statuses that replicas look up.
fn broker_statuses(image: &Image) -> impl Iterator<Item = (i32, i64, bool, bool)> {
    image.brokers().map(|broker| (broker.id.0, broker.epoch, broker.fenced, broker.shutting_down_at.is_some()))
}

#[cfg(test)]
mod tests;
