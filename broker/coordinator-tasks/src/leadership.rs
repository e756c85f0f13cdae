// SPDX-License-Identifier: Apache-2.0
//! Loads a coordinator when this broker becomes the leader of its partition, and unloads it when that leadership ends.
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use odradek_coordinator::{Coordinator, CoordinatorMachine, LoadError, load};
use odradek_model::{LeaderEpoch, MonotonicTime};
use odradek_partition::ProduceOutcome;
use odradek_platform::failure::catch_panic;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication_tasks::Replica;
use odradek_replication_tasks::events::{self, ReplicaEvent};
use odradek_replication_tasks::folder::ReplicaOffsets;

use super::{Coordinators, HostedCoordinator, MetadataChange, State};

/// Pause after the first failed read of a journal. It doubles with each failure.
const MIN_LOAD_BACKOFF_MS: i64 = 500;
/// Six times: 32 s, so that a disk that keeps failing causes two reads and log lines a minute.
const MAX_LOAD_BACKOFF_DOUBLINGS: u32 = 6;

/// When journals are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadMode {
    /// Before the call returns, if the whole journal is known to be committed. Used at startup, before the listeners
    /// open.
    Blocking,
    /// In the background, except for empty journals.
    Background,
}

impl<M: CoordinatorMachine> Coordinators<M> {
    /// Passes new metadata to the coordinators. Call it before [`Self::apply_leadership`] and before deleted topics are
    /// reported: a coordinator then learns of each deletion in one of the two ways.
    pub(super) fn set_metadata(self: &Arc<Self>, change: &MetadataChange) {
        // Stored first: a coordinator that still loads in the loop below reads it when it starts to serve.
        *self.metadata.lock() = Some(Arc::clone(&change.metadata));
        for hosted in self.all() {
            let mut state = self.lock(&hosted);
            let set = |machine: &mut M| machine.set_metadata(Arc::clone(&change.metadata), Some(&change.topics));
            state.coordinator.change(self.clock.monotonic(), self.clock.now_ms(), set);
            self.carry_out(&hosted, &mut state);
        }
    }

    /// Applies a change of leadership. `replicas` are this broker's replicas of the topic by partition. Unloads the
    /// coordinators of old leader epochs and loads those of new ones.
    ///
    /// If a journal cannot be read, it has no coordinator here (`NOT_COORDINATOR`, as in Kafka) and nothing is appended to
    /// it. So nothing is lost. A failed read is retried; a damaged journal is loaded at the next start after its repair.
    /// Blocks with [`LoadMode::Blocking`].
    pub fn apply_leadership(self: &Arc<Self>, replicas: &[Option<Arc<Replica>>], mode: LoadMode) {
        let epoch_of = |replica: &Option<Arc<Replica>>| Some(replica.as_ref()?.view(None).ok()?.leader_epoch());
        let led: Vec<Option<LeaderEpoch>> = replicas.iter().map(epoch_of).collect();
        // Before the list is locked, since a coordinator may be busy.
        let mut present = self.partitions.read().clone();
        for ((hosted, replica), led) in present.iter_mut().zip(replicas).zip(&led) {
            let stays = |hosted: &Arc<HostedCoordinator<M>>| {
                let has_journal = replica.as_ref().is_some_and(|replica| Arc::ptr_eq(replica, &hosted.replica));
                has_journal && hosted.lock().coordinator.follow(*led)
            };
            *hosted = hosted.take().filter(stays);
        }
        let (mut started, mut ended) = (Vec::new(), Vec::new());
        {
            let mut partitions = self.partitions.write();
            let mut before = std::mem::take(&mut *partitions).into_iter();
            let mut staying = present.into_iter();
            for (replica, led) in replicas.iter().zip(led) {
                let (before, staying) = (before.next().flatten(), staying.next().flatten());
                let is_current = |staying: &Arc<_>| before.as_ref().is_some_and(|before| Arc::ptr_eq(before, staying));
                let now = staying.filter(is_current);
                if now.is_some() {
                    partitions.push(now);
                    continue;
                }
                ended.extend(before);
                let new = replica.as_ref().zip(led).map(|(replica, epoch)| self.new_coordinator(replica, epoch, 0));
                started.extend(new.clone());
                partitions.push(new);
            }
            ended.extend(before.flatten());
        }
        for hosted in &ended {
            self.unload_one(hosted);
        }
        for hosted in started {
            let ReplicaOffsets { high_watermark, log_start, .. } = hosted.replica.checkpointed_offsets();
            let log_end = hosted.replica.log_end();
            let is_committed = high_watermark >= log_end;
            if is_committed && (mode == LoadMode::Blocking || log_start == log_end) {
                self.load_one(&hosted);
            } else {
                self.start_loading(hosted);
            }
        }
    }

    /// Replaces a coordinator after a panic in it or a failed load, unless it was removed meanwhile. The new one reads the
    /// journal.
    pub(super) fn replace(self: &Arc<Self>, failed: &Arc<HostedCoordinator<M>>) {
        let has_panicked = failed.lock().coordinator.has_panicked();
        let failed_loads = if has_panicked { 0 } else { failed.failed_loads.saturating_add(1) };
        let hosted = self.new_coordinator(&failed.replica, failed.leader_epoch(), failed_loads);
        {
            let mut partitions = self.partitions.write();
            let mut all = partitions.iter_mut().flatten();
            let Some(current) = all.find(|current| Arc::ptr_eq(current, failed)) else { return };
            *current = Arc::clone(&hosted);
        }
        if has_panicked {
            let (topic, partition) = (M::TOPIC, failed.replica.index);
            tracing::error!(topic, partition, "panic in a coordinator; reading its journal again");
            // What was queued belongs to the journal.
            failed.replica.write_queued();
        }
        self.start_loading(hosted);
    }

    fn start_loading(self: &Arc<Self>, hosted: Arc<HostedCoordinator<M>>) {
        let failure = Arc::clone(hosted.replica.failure());
        let load = Arc::clone(self).load_in_background(hosted);
        failure.spawn(&self.runtime, "loading a journal", load);
    }

    fn new_coordinator(
        &self,
        replica: &Arc<Replica>,
        leader_epoch: LeaderEpoch,
        failed_loads: u32,
    ) -> Arc<HostedCoordinator<M>> {
        let state = State {
            coordinator: Coordinator::new(self.settings.clone(), leader_epoch),
            must_write: false,
            uncommitted: VecDeque::new(),
            awaits_commits: false,
            retry_load_at: None,
        };
        Arc::new(HostedCoordinator { replica: Arc::clone(replica), failed_loads, state: Mutex::new(state) })
    }

    /// Waits until the whole log is committed before it is read: the previous leader may have acknowledged records
    /// above the high watermark. They become committed unless this broker loses the leadership.
    async fn load_in_background(self: Arc<Self>, hosted: Arc<HostedCoordinator<M>>) {
        let replica = &hosted.replica;
        // Another thread may still write the last batches of a coordinator that has panicked.
        if replica.has_unwritten_batches() {
            return self.retry_load_later(&hosted);
        }
        let outcome = match replica.wait_committed(replica.log_end()) {
            Ok(Ok(outcome)) => Some(outcome),
            Ok(Err(mut pending)) => Some(pending.outcome().await),
            // Too many requests wait for the partition.
            Err(_) => None,
        };
        match outcome {
            Some(ProduceOutcome::Committed | ProduceOutcome::NotEnoughReplicasAfterAppend) => {}
            Some(ProduceOutcome::NotLeader) => return self.remove_one(&hosted),
            Some(ProduceOutcome::StorageFailed) | None => return self.retry_load_later(&hosted),
        }
        let this = Arc::clone(&self);
        let loaded = catch_panic(on_blocking_thread(move || this.load_one(&hosted)));
        if let Err(error) = loaded.await {
            tracing::error!(topic = M::TOPIC, %error, "loading a journal failed");
        }
    }

    /// Reads a journal and starts to serve. Blocks.
    fn load_one(self: &Arc<Self>, hosted: &Arc<HostedCoordinator<M>>) {
        let (topic, partition) = (M::TOPIC, hosted.replica.index);
        let begun = self.clock.monotonic();
        let view = match hosted.replica.view(Some(hosted.leader_epoch())) {
            Ok(view) => view,
            Err(error) => {
                tracing::debug!(topic, partition, %error, "lost leadership before the journal was loaded");
                self.remove_one(hosted);
                return;
            }
        };
        let machine: M = match load(&view, self.settings.clone()) {
            Ok(machine) => machine,
            Err(error) if error.is_transient() => {
                tracing::error!(topic, partition, %error, "cannot read the journal; retrying later");
                return self.retry_load_later(hosted);
            }
            Err(error) => {
                tracing::error!(topic, partition, %error, "cannot read the journal; it has no coordinator");
                events::report(|| [ReplicaEvent::Unreadable(hosted.replica.key(), error.to_string())]);
                if let LoadError::Batch { offset, .. } = error {
                    // Another replica takes over once the damage is confirmed.
                    hosted.replica.suspect_batch(offset);
                }
                self.remove_one(hosted);
                return;
            }
        };
        self.load_times.record(self.clock.monotonic().millis_since(begun));
        // Checked under the lock, so that a coordinator that was unloaded meanwhile does not start to serve.
        let partitions = self.partitions.read();
        if !partitions.iter().flatten().any(|current| Arc::ptr_eq(current, hosted)) {
            return;
        }
        let mut state = self.lock(hosted);
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
        state.coordinator.start(machine, now, wall_ms);
        drop(partitions);
        // Read under the lock: a later change is reported to the coordinator that serves.
        let metadata = self.metadata.lock().clone();
        if let Some(metadata) = metadata {
            state.coordinator.change(now, wall_ms, |machine| machine.set_metadata(metadata, None));
        }
        self.carry_out(hosted, &mut state);
    }

    /// Unloads a coordinator that has not loaded its journal. [`Self::run_timers`] replaces it after a pause.
    fn retry_load_later(self: &Arc<Self>, hosted: &Arc<HostedCoordinator<M>>) {
        self.unload_one(hosted);
        let backoff_ms = MIN_LOAD_BACKOFF_MS << hosted.failed_loads.min(MAX_LOAD_BACKOFF_DOUBLINGS);
        hosted.lock().retry_load_at = Some(MonotonicTime(self.clock.monotonic().0.saturating_add(backoff_ms)));
        self.wakeup_changed.notify_one();
    }

    /// Removes and unloads a coordinator that cannot serve.
    fn remove_one(self: &Arc<Self>, hosted: &Arc<HostedCoordinator<M>>) {
        {
            let mut partitions = self.partitions.write();
            for partition in &mut *partitions {
                if partition.as_ref().is_some_and(|current| Arc::ptr_eq(current, hosted)) {
                    *partition = None;
                }
            }
        }
        self.unload_one(hosted);
    }
}
