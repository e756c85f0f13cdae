// SPDX-License-Identifier: Apache-2.0
//! Applies a metadata image to the replicas. [`MetadataDelta::apply`](odradek_replication::MetadataDelta::apply) decides
//! the order of the steps.
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::DiskError;
use odradek_log::{LogError, ReadError};
use odradek_metadata::{Image, TopicImage};
use odradek_model::{LeaderEpoch, TopicIdPartition, TopicPartition, TopicSettings};
use odradek_partition::RoleChange;
use odradek_platform::health::VitalThread;
use odradek_replication::{
    CheckpointReason, LocalReplica, MetadataApplier, PartitionDelta, ReplicaAction, ReplicaTask, TieredDelta,
    role_change,
};

use super::ReplicaManager;
use super::shortages::is_shortage;
use crate::events::{self, ReplicaEvent};
use crate::folder::{OpenedLog, ReplicaSpec};
use crate::parallel::in_parallel;
use crate::replica::{Replica, ReplicaParts};
use crate::replicas::TopicReplicas;

/// Logs that are created together. They take less than a second, far from the time after which this thread counts as stuck,
/// and their two syncs of the volume a tenth of that.
const LOGS_PER_STEP: usize = 5_000;

/// Applies one image.
pub(super) struct Applier<'a, F> {
    manager: &'a ReplicaManager,
    image: &'a Arc<Image>,
    /// Whether opened replicas are new on this broker.
    is_new: bool,
    /// Whether offline replicas are opened.
    is_retry: bool,
    update_coordinators: F,
}

/// A replica after a change.
#[derive(Debug, Default)]
struct UpdatedReplica {
    replica: Option<Arc<Replica>>,
    is_offline: bool,
    /// Whether the checkpoints on disk have wrong offsets for it.
    has_stale_checkpoint: bool,
}

impl<'a, F> Applier<'a, F> {
    pub(super) fn new(
        manager: &'a ReplicaManager,
        image: &'a Arc<Image>,
        is_new: bool,
        update_coordinators: F,
    ) -> Self {
        Self { manager, image, is_new, is_retry: false, update_coordinators }
    }

    /// For another attempt to open offline replicas.
    pub(super) fn for_retry(self) -> Self {
        Self { is_retry: true, ..self }
    }

    /// Passes directories to the task for moved replicas. `is_proven` says that their logs agreed with their leaders.
    fn rename_moved(&self, closed: &[Arc<Replica>], is_proven: bool) {
        let manager = self.manager;
        let partitions = closed.iter().map(|replica| {
            manager.health.begin_step(VitalThread::MetadataPublisher);
            let proven_in = self.image.partition(replica.key()).filter(|_| is_proven).map(|after| after.leader_epoch);
            (
                TopicPartition { topic: replica.topic.clone(), partition: replica.index },
                manager.random.uuid(),
                proven_in,
            )
        });
        if let Err(error) = manager.replicas.folder.keep_as_moved(partitions) {
            tracing::warn!(%error, "cannot rename the directory of a replica that has moved away; the next start retries");
        }
    }
}

impl<F: Fn()> MetadataApplier for Applier<'_, F> {
    type Closed = Arc<Replica>;

    fn action(&self, change: &PartitionDelta<'_>) -> ReplicaAction {
        let topic = self.manager.replicas.topic_by_id(change.key.topic);
        let replica = topic.as_ref().and_then(|topic| topic.partition(change.key.partition));
        let settings = replica.map(|replica| replica.settings());
        change.action(match &settings {
            Some(settings) => LocalReplica::Open(settings),
            None if self.is_retry => LocalReplica::Absent,
            None if topic.is_some_and(|topic| topic.offline.contains(&change.key.partition)) => LocalReplica::Offline,
            None => LocalReplica::Absent,
        })
    }

    fn refuses_truncation(&self, key: TopicIdPartition) -> bool {
        self.manager.replicas.replica(key).is_some_and(|replica| replica.status().refuses_truncation)
    }

    fn confirmed_epoch(&self, key: TopicIdPartition) -> Option<LeaderEpoch> {
        self.manager.replicas.replica(key)?.confirmed_epoch()
    }

    fn close_replicas(
        &mut self,
        deleted_topics: &[&Arc<TopicImage>],
        reassigned: &[&PartitionDelta<'_>],
    ) -> Vec<(TopicIdPartition, Arc<Replica>)> {
        let manager = self.manager;
        let mut closed = Vec::new();
        for topic in deleted_topics {
            if let Some(replicas) = manager.replicas.remove(topic.id) {
                closed.extend(replicas.partitions.iter().flatten().cloned());
            }
            manager.metrics.forget_topic(&topic.name);
        }
        // The next start removes the folders of offline replicas as strays.
        closed.extend(reassigned.iter().filter_map(|change| manager.replicas.replica(change.key)));
        manager.set_replicas(reassigned.iter().map(|change| (*change, UpdatedReplica::default())));
        for replica in &closed {
            manager.replication.assign_fetcher(replica.key(), None, true, manager.replicas.clock.monotonic());
            replica.delete();
        }
        closed.into_iter().map(|replica| (replica.key(), replica)).collect()
    }

    /// The checkpoints identify partitions by name: after a kill, a topic that was created again must not inherit log
    /// start and recovery point of the deleted one. A name that the checkpoints lack can wait for the periodic ones: three
    /// durable writes take 20 ms on a usual disk.
    fn write_checkpoints(&mut self, reason: CheckpointReason) {
        if let Err(error) = self.manager.replicas.write_checkpoints() {
            if reason.tolerates(&error) {
                tracing::warn!(%error, "cannot write checkpoints after topics were deleted; retrying later");
            } else {
                let failure = &self.manager.replica_context.failure;
                failure.fail(format!("cannot write checkpoints after a change of topics: {error}"));
            }
        }
    }

    fn set_aside_folder(&mut self, replica: Arc<Replica>) {
        let manager = self.manager;
        manager.health.begin_step(VitalThread::MetadataPublisher);
        let at = TopicPartition { topic: replica.topic.clone(), partition: replica.index };
        if let Err(error) = manager.replicas.folder.set_aside_last_copy(&at, manager.random.uuid()) {
            tracing::warn!(
                partition = %at, %error,
                "cannot set aside a directory with committed records that the leader lacks; copy it now, because the next \
                 start decides again whether to keep it"
            );
        }
    }

    fn keep_as_moved(&mut self, closed: Vec<Arc<Replica>>) {
        self.rename_moved(&closed, false);
    }

    fn delete_folders(&mut self, closed: Vec<Arc<Replica>>) {
        // The new replicas may have skipped uploaded records, whose objects have to be checked first.
        let (uploaded, closed): (Vec<_>, Vec<_>) = closed.into_iter().partition(|replica| {
            self.image
                .bucket_state(replica.key())
                .is_some_and(|state| state.phase.is_tiered() && state.objects.is_some())
        });
        if !uploaded.is_empty() {
            self.rename_moved(&uploaded, true);
        }
        let manager = self.manager;
        let folder = &manager.replicas.folder;
        let deleted = closed.iter().filter(|replica| self.image.topic_by_id(replica.key().topic).is_none());
        folder.mark_stale_checkpoints(deleted.map(|replica| {
            manager.health.begin_step(VitalThread::MetadataPublisher);
            TopicPartition { topic: replica.topic.clone(), partition: replica.index }
        }));
        let renamed = closed.iter().filter_map(|replica| {
            manager.health.begin_step(VitalThread::MetadataPublisher);
            let renamed = folder.rename_without_sync(&replica.topic, replica.index, manager.random.uuid());
            let log = |error: &DiskError| {
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, %error,
                    "cannot rename the folder of a deleted partition; the next start removes it"
                );
            };
            renamed.inspect_err(log).ok()
        });
        let renamed = renamed.collect();
        // After a lack of open files, the removal repeats the fsync.
        if let Err(error) = folder.sync()
            && !error.is_lack_of_resources()
        {
            tracing::warn!(%error, "cannot fsync the data folder; the next start removes the deleted partitions");
            return;
        }
        let name = "log.segment.delete.delay.ms";
        let delay = manager.settings.current_number(self.image, manager.replicas.id, name);
        manager.remove_folders_later(renamed, Duration::from_millis(delay.max(0) as u64));
    }

    fn update_tiered_state(&mut self, change: TieredDelta<'_>) {
        if let Some(replica) = self.manager.replicas.replica(change.key) {
            replica.set_bucket_state(change.state.cloned(), change.leader_epoch);
        }
    }

    fn update_replicas(&mut self, changes: &[(&PartitionDelta<'_>, ReplicaAction)]) -> bool {
        let (manager, is_new, is_retry) = (self.manager, self.is_new, self.is_retry);
        let changes = &if is_new && !is_retry { manager.defer_creations(changes) } else { changes.to_vec() };
        let opened: Vec<_> = changes.iter().filter(|(_, action)| *action == ReplicaAction::Open).collect();
        let is_checkpointed = |change: &PartitionDelta<'_>| {
            let at = TopicPartition { topic: change.topic.name.clone(), partition: change.key.partition };
            manager.replicas.folder.is_checkpointed(&at)
        };
        if is_new && !is_retry && opened.iter().any(|(change, _)| is_checkpointed(change)) {
            // Otherwise a start after a crash would expect a new log to reach the end of an earlier log with its name.
            self.write_checkpoints(CheckpointReason::StaleOffsets);
        }
        for step in opened.chunks(LOGS_PER_STEP).filter(|step| step.len() > 1 && !is_retry) {
            manager.health.begin_step(VitalThread::MetadataPublisher);
            manager.replicas.folder.create_logs(step.iter().map(|(change, _)| (&change.topic.name, change.key)));
        }
        let image = self.image;
        let update = |(change, action): &(&PartitionDelta<'_>, ReplicaAction)| {
            manager.update(image, change, *action, is_new, is_retry)
        };
        let updates = changes.iter().filter(|(_, action)| *action != ReplicaAction::Keep).count();
        let updated = if updates > 1 { in_parallel(changes, update) } else { changes.iter().map(update).collect() };
        let any_stale_checkpoint = updated.iter().any(|updated| updated.has_stale_checkpoint);
        manager.set_replicas(changes.iter().map(|(change, _)| *change).zip(updated));
        any_stale_checkpoint
    }

    fn update_coordinators(&mut self) {
        // With a backup, a coordinator's replica may have to restart at the log start before it leads.
        self.manager.restore_waiting_leaders();
        (self.update_coordinators)();
    }

    fn publish(&mut self) {
        self.manager.replicas.metadata.publish(Arc::clone(self.image));
    }

    fn assign_fetcher(&mut self, change: &PartitionDelta<'_>) {
        let ReplicaManager { replicas, replication, .. } = self.manager;
        if replicas.replica(change.key).is_some() {
            let fetcher = change.fetcher(replication.lanes(self.image));
            replication.assign_fetcher(change.key, fetcher, change.has_new_leader_epoch, replicas.clock.monotonic());
        }
    }

    fn handle_broker_changes(&mut self) {
        self.manager.replication.limit_lanes(self.image, self.manager.replicas.clock.monotonic());
        for replica in self.manager.replicas.all() {
            replica.brokers_changed();
        }
    }
}

impl ReplicaManager {
    /// Applies a change to this broker's replica. Blocks on the disk.
    fn update(
        &self,
        image: &Image,
        change: &PartitionDelta<'_>,
        action: ReplicaAction,
        is_new: bool,
        is_retry: bool,
    ) -> UpdatedReplica {
        self.health.begin_step(VitalThread::MetadataPublisher);
        if action == ReplicaAction::Open {
            let (replica, has_stale_checkpoint) = self.open_replica(image, change, is_new, is_retry);
            return UpdatedReplica { is_offline: replica.is_none(), has_stale_checkpoint, replica };
        }
        let topic = self.replicas.topic_by_id(change.key.topic);
        let replica = topic.as_ref().and_then(|topic| topic.partition(change.key.partition));
        if let (ReplicaAction::Update, Some(replica)) = (action, replica) {
            if self.is_no_longer_lost(change) {
                replica.retire_cut_files();
            }
            self.change_role(replica, change.role_change(), &change.settings);
        }
        let is_offline = topic.as_ref().is_some_and(|topic| topic.offline.contains(&change.key.partition));
        UpdatedReplica { replica: replica.cloned(), is_offline, has_stale_checkpoint: false }
    }

    /// Whether the published image lists this broker's log as lost, and the change ends that: the replica has rejoined the ISR,
    /// or has won an unclean election.
    fn is_no_longer_lost(&self, change: &PartitionDelta<'_>) -> bool {
        let (id, published) = (self.replicas.id, self.replicas.image());
        !change.partition.lost_logs.contains(&id)
            && published.partition(change.key).is_some_and(|before| before.lost_logs.contains(&id))
    }

    /// Makes new replicas visible to requests, and closed ones invisible. The changes are ordered by topic.
    fn set_replicas<'a>(&self, changes: impl Iterator<Item = (&'a PartitionDelta<'a>, UpdatedReplica)>) {
        let is_new = |(change, updated): &(&PartitionDelta<'_>, UpdatedReplica)| {
            let known = self.replicas.topic_by_id(change.key.topic);
            known.is_none_or(|known| !known.is(change.key.partition, updated.replica.as_ref(), updated.is_offline))
        };
        let mut changes = changes.filter(is_new).peekable();
        while let Some((first, _)) = changes.peek() {
            let topic = first.topic;
            let known = self.replicas.topic_by_id(topic.id);
            let mut replicas = known.as_deref().cloned().unwrap_or_else(|| TopicReplicas {
                name: topic.name.clone(),
                id: topic.id,
                partitions: Vec::new(),
                offline: Vec::new(),
            });
            while let Some((change, updated)) = changes.next_if(|(change, _)| change.key.topic == topic.id) {
                replicas.set(change.key.partition, updated.replica, updated.is_offline);
            }
            self.replicas.insert(Arc::new(replicas));
        }
    }

    /// Changes a replica's role. A failed change is retried later.
    fn change_role(&self, replica: &Arc<Replica>, role: RoleChange, settings: &TopicSettings) {
        self.note_role_change(replica, replica.change_role(role, &self.share_settings(settings)));
    }

    /// One copy for consecutive replicas with equal settings. That saves memory, and a cache miss for each partition of a
    /// request.
    fn share_settings(&self, settings: &TopicSettings) -> Arc<TopicSettings> {
        let mut last = self.last_settings.lock();
        if **last != *settings {
            *last = Arc::new(settings.clone());
        }
        Arc::clone(&last)
    }

    fn note_role_change(&self, replica: &Replica, outcome: Result<(), LogError>) {
        self.note_waiting_leader(replica);
        let mut failed_role_changes = self.failed_role_changes.lock();
        match outcome {
            Ok(()) => {
                failed_role_changes.remove(&replica.key());
            }
            Err(error) => {
                tracing::error!(
                    topic = %replica.topic, partition = replica.index, %error,
                    "role change failed; retrying later"
                );
                failed_role_changes.insert(replica.key());
            }
        }
    }

    /// Retries failed role changes, and returns their partitions. No image may be applied meanwhile. Blocks on the disk.
    pub fn retry_role_changes(&self) -> Vec<TopicIdPartition> {
        let keys = self.failed_role_changes.lock().clone();
        let image = self.replicas.image();
        for key in keys.iter().copied() {
            match (self.replicas.replica(key), image.topic_by_id(key.topic), image.partition(key)) {
                (Some(replica), Some(topic), Some(partition)) => {
                    let role = role_change(self.replicas.id, topic, key.partition, partition);
                    self.change_role(&replica, role, &replica.settings());
                }
                _ => {
                    self.failed_role_changes.lock().remove(&key);
                }
            }
        }
        self.restore_waiting_leaders();
        keys.into_iter().collect()
    }

    /// Opens a replica. Returns it, and whether the checkpoints on disk have wrong offsets for it. `None` if it
    /// cannot be opened: it is offline then, without effect on other replicas.
    fn open_replica(
        &self,
        image: &Image,
        change: &PartitionDelta<'_>,
        is_new: bool,
        is_retry: bool,
    ) -> (Option<Arc<Replica>>, bool) {
        let (topic, index, settings) = (change.topic, change.key.partition, &self.share_settings(&change.settings));
        let at = TopicPartition { topic: topic.name.clone(), partition: index };
        let spec = ReplicaSpec {
            topic: &topic.name,
            topic_id: topic.id,
            index,
            account: topic.account.clone(),
            settings,
            bucket_state: topic.bucket_state(index).map(Arc::as_ref),
            producer_id_expiration_ms: self.settings.number("producer.id.expiration.ms"),
            local: self.local.clone(),
            is_new,
            is_lost: change.partition.lost_logs.contains(&self.replicas.id),
            leader_epoch: change.partition.leader_epoch,
            is_sole: change.partition.replicas.len() == 1,
        };
        let may_have_stray = is_new && !self.replicas.folder.is_prepared(&spec);
        let freed = if may_have_stray { self.remove_stray_folder(image, topic, &spec) } else { Ok(()) };
        let bytes = if is_new { 0 } else { self.replicas.folder.bytes_to_recover(&topic.name, index) };
        let mut recovery = self.health.recovery(bytes);
        let folder = &self.replicas.folder;
        let checked = folder.check_space_for_log(&spec).map_err(LogError::from).and(freed);
        let opened = checked.and_then(|()| folder.open_partition(&spec, self.replicas.clock.now_ms(), &mut recovery));
        let OpenedLog { partition, report, has_stale_checkpoint } = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.fail_open(change, error, is_new, is_retry);
                return (None, is_new && folder.is_checkpointed(&at));
            }
        };
        self.note_attempt(change.key, is_new, None);
        if let Some(truncation) = &report.truncation {
            tracing::warn!(
                topic = %topic.name, partition = index, truncation, bytes = report.bytes_truncated,
                "log truncated by recovery"
            );
        }
        if let Some(damage) = &report.damage {
            self.record_damage(change, damage);
            if is_retry {
                // The controller may have elected this replica meanwhile. The next start reports the damage before that.
                tracing::error!(
                    topic = %topic.name, partition = index,
                    "a retry has opened a damaged log; restart this broker before you give up any of its records"
                );
                return (None, false);
            }
        }
        if !is_new {
            recovery.finish();
        }
        let parts = ReplicaParts {
            topic: topic.name.clone(),
            topic_id: topic.id,
            index,
            settings: Arc::clone(settings),
            metrics: self.metrics.topic(&topic.name),
            partition,
        };
        let replica = Replica::new(parts, Arc::clone(&self.replica_context));
        if let Some(state) = topic.bucket_state(index) {
            replica.set_bucket_state(Some(Arc::clone(state)), change.partition.leader_epoch);
        }
        match replica.change_role(change.role_change(), settings) {
            Ok(()) => self.note_waiting_leader(&replica),
            Err(error) if is_shortage(&error) => self.note_role_change(&replica, Err(error)),
            Err(error) => {
                tracing::error!(topic = %topic.name, partition = index, %error, "cannot open the replica; it is offline");
                events::report(|| [ReplicaEvent::Unreadable(change.key, error.to_string())]);
                return (None, has_stale_checkpoint);
            }
        }
        (Some(replica), has_stale_checkpoint)
    }

    /// Handles the error of a log that could not be opened.
    fn fail_open(&self, change: &PartitionDelta<'_>, error: LogError, is_new: bool, is_retry: bool) {
        if matches!(&error, LogError::Disk(error) | LogError::Read(ReadError::Disk(error)) if error.is_gate_closed()) {
            // `odradek dev` has killed this broker, which says nothing about the log.
            return;
        }
        let (topic, partition) = (&change.topic.name, change.key.partition);
        self.replicas.explain_stall(
            change.key,
            ReplicaTask::Replication,
            &format_args!("cannot open the log: {error}"),
        );
        if is_shortage(&error) {
            if !is_retry {
                tracing::error!(%topic, partition, %error, "cannot open the replica; it is offline until a retry succeeds");
            }
            return self.note_attempt(change.key, is_new, Some(error));
        }
        tracing::error!(%topic, partition, %error, "cannot open the replica; it is offline");
        events::report(|| [ReplicaEvent::Unreadable(change.key, error.to_string())]);
        self.note_attempt(change.key, is_new, None);
        if !is_new {
            self.record_damage(change, &format!("cannot open the log: {error}"));
        }
    }

    fn record_damage(&self, change: &PartitionDelta<'_>, reason: &str) {
        tracing::error!(
            topic = %change.topic.name, partition = change.key.partition, reason,
            directory = format!("{}-{}", change.topic.name, change.key.partition),
            "the replica's log is damaged; it cannot lead before it has caught up with the leader"
        );
        self.damaged.lock().push(change.key);
        self.repairs.lock().found.insert(change.key, reason.to_owned());
    }

    /// Removes or sets aside a folder with the name of a new replica. Usually it is left from a deleted topic or a moved
    /// replica whose folder could not be renamed. Fails if a log remains that the new replica would adopt.
    fn remove_stray_folder(&self, image: &Image, topic: &TopicImage, spec: &ReplicaSpec<'_>) -> Result<(), LogError> {
        let index = spec.index;
        match self.replicas.folder.free_name(image, topic, index, self.random.uuid()) {
            Ok(Some(path)) => {
                tracing::warn!(topic = %topic.name, partition = index, "removing the folder of a deleted partition");
                self.remove_folders_later(vec![path], Duration::ZERO);
            }
            Ok(None) => {}
            // Opening the log fails if the folder has another topic id.
            Err(error) => {
                tracing::warn!(
                    topic = %topic.name, partition = index, %error,
                    "cannot rename the folder of a deleted partition"
                );
                self.replicas.folder.reject_unidentified_log(spec)?;
            }
        }
        Ok(())
    }
}
