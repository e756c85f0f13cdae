// SPDX-License-Identifier: Apache-2.0
//! The replicas of this broker. Metadata images change their roles, and their effects are applied, as in the server.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_log::{FlushHandle, LogReader, LogSettings};
use odradek_metadata::{Image, TopicImage};
use odradek_model::{
    LeaderEpoch, MonotonicTime, PartitionEpoch, TopicDefaults, TopicIdPartition, TopicName, TopicOverrides,
    TopicPartition, TopicSettings,
};
use odradek_partition::{FollowerStep, Partition, PartitionEffect, RoleChange};
use odradek_platform::health::Health;
use odradek_replication::jobs::{
    self, CHECKPOINT_BACKOFF_MS, FetchEpochs, LocalReplicas as _, ReplicaHandle, RequestedCheckpoints,
};
use odradek_replication::{
    AlterPartitionItem, CheckpointReason, LocalReplica, MetadataApplier, MetadataDelta, PartitionDelta, ReplicaAction,
    role_change,
};
use odradek_replication_tasks::folder::{FolderReplicas, OpenedLog, ReplicaOffsets, ReplicaSpec};
use uuid::Uuid;

use super::fetching::FETCHERS_PER_LEADER;
use super::log_jobs::LogJob;
use super::replica_fetches::ReplicaWatchers;
use super::{Input, Output, Process, ProcessObservation};
use crate::cluster::profile::Planted;

/// Segments are closed after a few batches, so that there are several.
const SEGMENT_BYTES: u32 = 4_096;

#[derive(Debug)]
pub(super) struct Replica {
    /// Distinguishes it from earlier replicas of the partition.
    pub(super) number: u64,
    pub(super) partition: Partition,
    pub(super) watchers: ReplicaWatchers,
    pub(super) topic: TopicName,
    pub(super) settings: TopicSettings,
    /// The job that has the log.
    pub(super) job: Option<LogJob>,
    /// The flush that runs.
    flushing: Option<FlushHandle>,
    /// Whether a flush waits for a thread.
    is_flush_queued: bool,
    /// Whether the last role change failed, and is to be retried.
    has_failed_change: bool,
    pub(super) handle: Arc<Handle>,
}

impl Replica {
    pub(super) fn next_step(&mut self) -> FollowerStep {
        let is_admitted = self.handle.fetch_epochs.admit(self.partition.leader_epoch());
        if is_admitted { self.partition.next_step() } else { FollowerStep::Nothing }
    }
}

/// What the background jobs keep of a replica.
#[derive(Debug)]
pub(in crate::cluster) struct Handle {
    pub(super) key: TopicIdPartition,
    topic: TopicName,
    pub(super) reader: LogReader,
    fetch_epochs: FetchEpochs,
}

impl ReplicaHandle for Handle {
    fn key(&self) -> TopicIdPartition {
        self.key
    }

    fn topic(&self) -> &TopicName {
        &self.topic
    }

    fn reader(&self) -> &LogReader {
        &self.reader
    }

    fn fetch_epochs(&self) -> &FetchEpochs {
        &self.fetch_epochs
    }
}

/// Writes the checkpoints that followers request.
#[derive(Debug, Default)]
pub(super) struct CheckpointTask {
    job: RequestedCheckpoints<Handle>,
    /// The requests since the last attempt.
    added: Vec<Arc<Handle>>,
    is_scheduled: bool,
}

pub(super) struct OpenReplicas<'a>(pub(super) &'a BTreeMap<TopicIdPartition, Replica>);

impl FolderReplicas for OpenReplicas<'_> {
    fn open_replicas(&self) -> Vec<(TopicPartition, ReplicaOffsets)> {
        let offsets = |(key, replica): (&TopicIdPartition, &Replica)| {
            let at = TopicPartition { topic: replica.topic.clone(), partition: key.partition };
            (at, ReplicaOffsets::of(&replica.partition))
        };
        self.0.iter().map(offsets).collect()
    }

    fn offline_replicas(&self) -> Vec<TopicPartition> {
        Vec::new()
    }
}

/// Applies one image.
struct Applier<'a> {
    process: &'a mut Process,
    image: &'a Arc<Image>,
    is_new: bool,
}

impl MetadataApplier for Applier<'_> {
    type Closed = TopicPartition;

    fn action(&self, change: &PartitionDelta<'_>) -> ReplicaAction {
        let settings = self.process.replicas.get(&change.key).map(|replica| &replica.settings);
        change.action(settings.map_or(LocalReplica::Absent, LocalReplica::Open))
    }

    fn refuses_truncation(&self, key: TopicIdPartition) -> bool {
        self.process.replicas.get(&key).is_some_and(|replica| replica.partition.refused_truncation().is_some())
    }

    fn confirmed_epoch(&self, key: TopicIdPartition) -> Option<LeaderEpoch> {
        self.process.replicas.get(&key)?.partition.confirmed_epoch()
    }

    fn close_replicas(
        &mut self,
        deleted_topics: &[&Arc<TopicImage>],
        reassigned: &[&PartitionDelta<'_>],
    ) -> Vec<(TopicIdPartition, TopicPartition)> {
        let process = &mut *self.process;
        let is_deleted = |key: &&TopicIdPartition| deleted_topics.iter().any(|topic| topic.id == key.topic);
        let deleted: Vec<_> = process.replicas.keys().filter(is_deleted).copied().collect();
        let mut closed = Vec::new();
        for key in deleted.into_iter().chain(reassigned.iter().map(|change| change.key)) {
            closed.extend(
                process.close_replica(key).map(|topic| (key, TopicPartition { topic, partition: key.partition })),
            );
        }
        closed
    }

    fn write_checkpoints(&mut self, reason: CheckpointReason) {
        if let Err(error) = jobs::write_checkpoints(self.process)
            && !reason.tolerates(&error)
        {
            self.process.fail(error.to_string());
        }
    }

    fn set_aside_folder(&mut self, at: TopicPartition) {
        let unique = Uuid::from_u128(self.process.random.number().into());
        let set_aside = self.process.folder.set_aside_last_copy(&at, unique);
        self.process.remove_renamed(set_aside.map(|()| None));
    }

    fn keep_as_moved(&mut self, closed: Vec<TopicPartition>) {
        let Process { folder, random, .. } = &mut *self.process;
        let kept = folder.keep_as_moved(closed.into_iter().map(|at| (at, Uuid::from_u128(random.number().into()))));
        self.process.remove_renamed(kept.map(|()| None));
    }

    fn delete_folders(&mut self, closed: Vec<TopicPartition>) {
        for at in closed {
            self.process.delete_folder(&at.topic, at.partition);
        }
    }

    fn update_replicas(&mut self, changes: &[(&PartitionDelta<'_>, ReplicaAction)]) -> bool {
        let mut has_stale_checkpoints = false;
        for (change, action) in changes {
            if *action == ReplicaAction::Open && !self.process.has_ended {
                has_stale_checkpoints |= self.process.open(change, self.is_new);
            }
            if *action != ReplicaAction::Keep {
                self.process.change_role(change.key, change.role_change(), Some(&change.settings));
            }
        }
        has_stale_checkpoints
    }

    fn update_coordinators(&mut self) {
        self.process.set_coordinator_metadata(self.image);
        self.process.update_coordinators();
    }

    fn publish(&mut self) {
        *self.process.applied_brokers.0.lock().expect("no panic while it is locked") = Arc::clone(self.image);
        self.process.applied = Arc::clone(self.image);
    }

    fn assign_fetcher(&mut self, change: &PartitionDelta<'_>) {
        if self.process.replicas.contains_key(&change.key) {
            self.process.assign_fetcher(change.key, change.fetcher(FETCHERS_PER_LEADER), change.has_new_leader_epoch);
        }
    }

    fn handle_broker_changes(&mut self) {
        self.process.each_replica(Partition::handle_broker_changes);
    }
}

fn small_segments(settings: &TopicSettings) -> TopicSettings {
    TopicSettings { segment_bytes: SEGMENT_BYTES, ..settings.clone() }
}

/// The defaults of a broker without configuration.
fn topic_defaults() -> TopicDefaults {
    TopicDefaults { overrides: TopicOverrides::new() }
}

impl Process {
    pub(super) fn begin_recovery(&mut self, image: &Image) {
        let (id, random) = (self.id, &mut self.random);
        let strays = self.folder.begin_recovery((image, id), || {}, || Uuid::from_u128(random.number().into()));
        let removed = strays.and_then(|strays| {
            self.damaged.extend(strays.displaced);
            strays.deleted.iter().try_for_each(|stray| self.folder.remove(stray))
        });
        if let Err(error) = removed {
            self.fail(error.to_string());
        }
    }

    /// Applies the difference between an image and the one before. `is_new` is false at the start, for replicas that
    /// earlier processes had.
    pub(super) fn apply_image(&mut self, image: &Arc<Image>, is_new: bool) {
        let before = Arc::clone(&self.applied);
        let delta = MetadataDelta::new(self.id, &before, image, &topic_defaults());
        delta.apply(&mut Applier { process: self, image, is_new });
        self.delete_offsets_of(&delta.deleted_topics);
    }

    /// Closes a replica, and returns the name of its topic.
    fn close_replica(&mut self, key: TopicIdPartition) -> Option<TopicName> {
        self.assign_fetcher(key, None, true);
        self.finish_job(key);
        let mut replica = self.replicas.remove(&key)?;
        let effects = replica.partition.close();
        replica.watchers.publish(&mut replica.partition);
        self.apply_effects(key, effects);
        Some(replica.topic)
    }

    /// Keeps the directory of a damaged log, and opens an empty one.
    pub(super) fn replace_log(&mut self, key: TopicIdPartition, epoch: PartitionEpoch) -> bool {
        let (image, folder) = (Arc::clone(&self.applied), Arc::clone(&self.folder));
        if !folder.make_room_for_copy(&image, key, epoch, || drop(self.close_replica(key))) {
            if !self.replicas.contains_key(&key) {
                self.fail(format!("the closed log of {key:?} was not replaced"));
            }
            return false;
        }
        let delta = MetadataDelta::repeat(self.id, &image, &[key], &topic_defaults());
        delta.apply(&mut Applier { process: self, image: &image, is_new: true });
        true
    }

    /// Opens a replica. Returns whether the checkpoints on the disk are wrong about it. A failure ends the process.
    fn open(&mut self, change: &PartitionDelta<'_>, is_new: bool) -> bool {
        let PartitionDelta { key, topic, .. } = change;
        let (settings, wall_ms) = (change.settings.clone(), self.wall_ms());
        if is_new {
            let unique = Uuid::from_u128(self.random.number().into());
            self.remove_renamed(self.folder.free_name(&self.newest, topic, key.partition, unique));
        }
        let spec = ReplicaSpec {
            topic: &topic.name,
            topic_id: topic.id,
            index: key.partition,
            settings: &small_segments(&settings),
            producer_id_expiration_ms: LogSettings::default().producer_id_expiration_ms,
            local: self.local.clone(),
            is_new,
        };
        let opened = self.folder.open_partition(&spec, wall_ms, &mut Health::default().recovery(0));
        let OpenedLog { mut partition, report, has_stale_checkpoint } = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.fail(format!("failed to open a log: {error}"));
                return false;
            }
        };
        if let Some(reason) = report.damage {
            self.damaged.push(*key);
            self.repairs.found.insert(*key, reason);
        }
        if let Some(Planted::Partition(bug)) = self.planted {
            partition.plant(bug);
        }
        let (topic, flushing, reader) = (topic.name.clone(), None, partition.reader());
        let replica = Replica {
            number: self.number(),
            handle: Arc::new(Handle {
                key: *key,
                topic: topic.clone(),
                fetch_epochs: FetchEpochs::new(&reader),
                reader,
            }),
            partition,
            watchers: ReplicaWatchers::new(self.planted),
            topic,
            settings,
            job: None,
            flushing,
            is_flush_queued: false,
            has_failed_change: false,
        };
        self.replicas.insert(*key, replica);
        has_stale_checkpoint
    }

    fn change_role(&mut self, key: TopicIdPartition, change: RoleChange, settings: Option<&TopicSettings>) {
        let now = self.monotonic();
        // Only these changes have to wait for a job in progress.
        let needs_log = self.replicas.get(&key).is_some_and(|replica| {
            let has_new_settings = settings.is_some_and(|settings| *settings != replica.settings);
            has_new_settings || replica.partition.epoch_to_store(&change).is_some()
        });
        if needs_log {
            self.finish_job(key);
        }
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        let changed = settings.filter(|settings| **settings != replica.settings);
        let (effects, outcome) = replica.partition.change_role(change, changed.map(small_segments).as_ref(), now);
        replica.has_failed_change = outcome.is_err();
        if let Some(settings) = changed {
            replica.settings = settings.clone();
        }
        self.apply_effects(key, effects);
        self.check_log(key);
        self.write_queued(key);
    }

    pub(super) fn retry_role_changes(&mut self) {
        let failed = self.replicas.iter().filter(|(_, replica)| replica.has_failed_change).map(|(key, _)| *key);
        let failed: Vec<_> = failed.collect();
        for key in failed.iter().copied() {
            if let Some(change) = self.applied.partition(key).map(|partition| role_change(self.id, partition)) {
                self.change_role(key, change, None);
            }
        }
        // A journal may have a leader only now.
        if !failed.is_empty() {
            self.update_coordinators();
        }
    }

    /// Deletes a partition's folder, if there is one.
    fn delete_folder(&mut self, topic: &TopicName, index: i32) {
        let unique = Uuid::from_u128(self.random.number().into());
        let renamed = self
            .folder
            .has_partition(topic, index)
            .and_then(|is_there| is_there.then(|| self.folder.rename_deleted(topic, index, unique)).transpose());
        self.remove_renamed(renamed);
    }

    fn remove_renamed(&mut self, renamed: Result<Option<std::path::PathBuf>, odradek_disk::DiskError>) {
        let deleted = renamed.and_then(|renamed| renamed.map_or(Ok(()), |renamed| self.folder.remove(&renamed)));
        if let Err(error) = deleted
            && !error.is_no_space()
        {
            self.fail(error.to_string());
        }
    }

    pub(super) fn tick_replicas(&mut self) {
        self.each_replica(Partition::tick);
    }

    fn each_replica(&mut self, call: fn(&mut Partition, MonotonicTime) -> Vec<PartitionEffect>) {
        let now = self.monotonic();
        for key in self.replicas.keys().copied().collect::<Vec<_>>() {
            if let Some(replica) = self.replicas.get_mut(&key) {
                let effects = call(&mut replica.partition, now);
                self.apply_effects(key, effects);
            }
        }
    }

    /// Ends the process if a log's state is unknown after a failure: a restart recovers it.
    pub(super) fn check_log(&mut self, key: TopicIdPartition) {
        if self.replicas.get(&key).is_some_and(|replica| replica.partition.has_failed()) {
            self.fail(format!("the log of {key:?} has failed"));
        }
    }

    /// Lets the followers that refuse a truncation give up their records, as an administrator does by allowing unclean
    /// elections for a while. Returns their partitions.
    pub(in crate::cluster) fn give_up_refused_records(&mut self) -> Vec<TopicIdPartition> {
        let refusing = self.replicas.iter_mut().filter(|(_, replica)| replica.partition.refused_truncation().is_some());
        let give_up = |(key, replica): (&TopicIdPartition, &mut Replica)| {
            let settings = TopicSettings { unclean_leader_election: true, ..replica.settings.clone() };
            // A follower has no waiting producers, so there are no effects.
            drop(replica.partition.update_settings(&settings));
            *key
        };
        refusing.map(give_up).collect()
    }

    // === effects ===

    pub(super) fn apply_effects(&mut self, key: TopicIdPartition, effects: Vec<PartitionEffect>) {
        let now = self.monotonic();
        if let Some(replica) = self.replicas.get_mut(&key) {
            replica.watchers.publish(&mut replica.partition);
        }
        for effect in effects {
            match effect {
                PartitionEffect::WakeFetch(token) => {
                    if let Some(operation) = self.tokens.remove(&token) {
                        self.woken.push_back(operation);
                    }
                }
                PartitionEffect::WakeProduce { token, outcome } => {
                    if let Some(operation) = self.tokens.remove(&token) {
                        self.complete_append(operation, Ok(outcome));
                    }
                }
                // As in the server, a request sees the outcome only after its own steps have ended.
                PartitionEffect::WakeDeletion { token, outcome } => {
                    self.out.push(Output::After(0, Input::DeletionWoken(token, outcome)));
                }
                PartitionEffect::Flush => {
                    let (chance, longest_ms) = self.flush_delay;
                    let after = if self.random.per_mille(chance) { self.random.between(20, longest_ms) } else { 1 };
                    if let Some(replica) = self.replicas.get_mut(&key)
                        && !std::mem::replace(&mut replica.is_flush_queued, true)
                    {
                        self.out.push(Output::After(after, Input::StartFlush(key)));
                    }
                }
                PartitionEffect::Checkpoint => {
                    self.checkpoints.added.extend(self.find_replica(key));
                    let after = self.random.between(1, 4);
                    self.schedule_checkpoint(after);
                }
                PartitionEffect::ProposeIsr(change) => {
                    self.observe_shrink(key, &change);
                    self.proposals.submit(key, change, now);
                }
            }
        }
    }

    pub(super) fn start_flush(&mut self, key: TopicIdPartition) {
        let after = self.random.between(1, 12);
        self.finish_job(key);
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        replica.is_flush_queued = false;
        if let Some(job) = replica.partition.start_flush() {
            replica.flushing = Some(job);
            self.out.push(Output::After(after, Input::FinishFlush(key)));
        }
    }

    pub(super) fn finish_flush(&mut self, key: TopicIdPartition) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        let Some(job) = replica.flushing.take() else { return };
        let result = job.run();
        self.finish_job(key);
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        let failed = result.as_ref().err().map(ToString::to_string);
        let effects = replica.partition.complete_flush(result);
        self.apply_effects(key, effects);
        self.resume_fetching(key);
        self.write_queued(key);
        if let Some(reason) = failed {
            self.fail(format!("a flush failed: {reason}"));
        }
    }

    fn schedule_checkpoint(&mut self, after: u64) {
        if !std::mem::replace(&mut self.checkpoints.is_scheduled, true) {
            self.out.push(Output::After(after, Input::Checkpoint));
        }
    }

    pub(super) fn write_requested_checkpoints(&mut self) {
        let CheckpointTask { mut job, added, .. } = std::mem::take(&mut self.checkpoints);
        if job.write(self, added).is_err() {
            self.schedule_checkpoint(CHECKPOINT_BACKOFF_MS);
        }
        self.checkpoints.job = job;
    }

    /// Sends the ISR changes that are due to the controller; returns false if there are none.
    pub(super) fn propose_isr_changes(&mut self) -> bool {
        let now = self.monotonic();
        let Some(batch) = self.proposals.next_batch(now) else { return false };
        for AlterPartitionItem { key, change } in &batch.items {
            self.out.push(Output::Observed(ProcessObservation::Proposed(*key, change.clone())));
        }
        // Without a registration in the applied metadata nothing is sent.
        let command = self.applied.broker(self.id).map(|own| {
            let controller_epoch = self.node.member().controller.epoch;
            batch.command(self.id, own.epoch, controller_epoch)
        });
        match command {
            Some(command) => self.send_isr_changes(command, batch),
            None => self.handle_isr_reply(batch, None),
        }
        true
    }
}
