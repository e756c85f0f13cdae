// SPDX-License-Identifier: Apache-2.0
//! The operations of a replica for tiered storage. Must not decide what is uploaded or deleted, or call the store.
use std::sync::Arc;

use odradek_log::{LeaderEpochs, LogError, LogReader, ReadError};
use odradek_model::{BucketState, LeaderEpoch, LocalStart, Offset, Timestamp, TopicIdPartition};
use odradek_partition::{
    DownloadJob, DownloadStep, DownloadedObject, FetchPlan, FollowError, HeadState, MaintenanceJob, Partition,
    PartitionEffect, RestoreError, RestoreJob, RestoreStep, TieredRestart,
};
use odradek_wire::ErrorCode;
use odradek_wire::private::{ReadTieredStateResponse, TieredEpoch};

use super::Replica;
use crate::repair_source::{LocalLog, SecureRequest};
use crate::worklists::PeriodicTask;

/// Size limit of the producers for a follower. A response may have 64 MiB, and a log's epochs take less than 4 MiB.
const MAX_PRODUCER_BYTES: usize = 60 << 20;

/// The state of a replica at one moment, from which uploads and retention are planned.
#[derive(Debug, Clone)]
pub struct TieredFacts {
    /// The committed state that the replica has applied, which may describe a backup.
    pub state: Arc<BucketState>,
    /// The leader epoch, while the replica serves as the leader.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Whether the replica waits for [`ReplicaManager::restore_from_head`](crate::ReplicaManager::restore_from_head).
    pub needs_head: bool,
    /// The first offset on this volume.
    pub local_start: LocalStart,
    /// The offset from which this volume has all records, even after a restart.
    pub intact_start: Offset,
    /// Whether the replica waits for [`Replica::start_backfill`].
    pub needs_backfill: bool,
    /// Records below this offset are committed.
    pub high_watermark: Offset,
    /// All transactions below this offset are decided.
    pub last_stable_offset: Offset,
    /// The offset after the last record.
    pub log_end: Offset,
    /// Compaction may have removed tombstones and markers below this offset.
    pub removal_offset: Offset,
    /// Passes over this log have changed it below this offset, or are about to. It is 0 if no pass is known, and `None` if the
    /// log cannot have gaps from compaction.
    pub compacted_end: Option<Offset>,
    /// The leader epochs of the log.
    pub epochs: LeaderEpochs,
    /// A reader of the log as of these offsets. Its reads fail after a truncation.
    pub reader: LogReader,
}

impl TieredFacts {
    /// The request to secure all local records of the replica with this key. Blocks.
    pub fn secure_request(&self, key: TopicIdPartition) -> SecureRequest {
        SecureRequest {
            key,
            state: Arc::clone(&self.state),
            offsets: self.local_start.0..self.log_end,
            verify_end: self.reader.unreadable_objects_end().unwrap_or(Offset::MAX),
            log: Some(LocalLog { reader: self.reader.clone(), epochs: self.epochs.clone(), end: self.log_end }),
        }
    }
}

impl Replica {
    /// Applies the tiered state of new metadata, in which the partition has `leader_epoch`. Blocks only if the phase or the
    /// generation changes.
    pub fn set_bucket_state(self: &Arc<Self>, state: Option<Arc<BucketState>>, leader_epoch: LeaderEpoch) {
        let phase = |state: &Arc<BucketState>| (state.phase, state.generation);
        // The leader settles a switch at its local start, which a running job may be about to raise by the old rules.
        let mut partition = self.lock_after(|partition| {
            partition.is_log_taken() && partition.bucket_state().map(phase) != state.as_ref().map(phase)
        });
        // Admits the replica to that list, which the change then makes it join.
        self.worklists.leave(PeriodicTask::Tiering);
        let effects = partition.set_bucket_state(state, leader_epoch);
        self.release(partition);
        self.execute(effects);
    }

    /// The facts about the replica, taken under one lock. `None` if it is closed or has no tiered state. Does no I/O.
    pub fn tiered_facts(&self) -> Option<TieredFacts> {
        let partition = self.lock();
        let state = partition.bucket_state().filter(|_| !partition.is_closed())?;
        Some(TieredFacts {
            state: Arc::clone(state),
            leader_epoch: partition.leadership().map(|led| led.leader_epoch),
            needs_head: partition.needs_head(),
            local_start: partition.local_start(),
            intact_start: self
                .reader
                .damage()
                .iter()
                .fold(partition.durable_local_start(), |start, damage| start.max(damage.offsets.end)),
            needs_backfill: partition.backfill_start().is_some(),
            high_watermark: partition.high_watermark(),
            last_stable_offset: partition.last_stable_offset(),
            log_end: partition.log_end_offset(),
            removal_offset: self.reader.removal_offset(),
            compacted_end: partition.compacted_end(),
            epochs: partition.leader_epochs(),
            reader: partition.snapshot_reader(),
        })
    }

    /// See [`odradek_partition::Partition::hold_removals_for_backup`]. Does no I/O.
    pub fn hold_removals_for_backup(&self, leader_epoch: LeaderEpoch, is_held: bool) {
        let mut partition = self.lock();
        // A change makes all periodic tasks visit the replica. That starts a pending pass, but must not keep an idle log busy.
        if partition.holds_removals_for_backup() != is_held {
            partition.hold_removals_for_backup(leader_epoch, is_held);
        }
    }

    /// See [`odradek_partition::Partition::limit_compaction`]. Does no I/O.
    pub fn limit_compaction(&self, leader_epoch: LeaderEpoch, limit: Option<Offset>) {
        let mut partition = self.lock();
        if partition.compaction_limit() != limit {
            partition.limit_compaction(leader_epoch, limit);
        }
    }

    /// See [`LogReader::compacted_end`].
    pub fn compacted_end(&self) -> Offset {
        self.reader.compacted_end()
    }

    /// Deletes the local records below `offset`, as far as they are
    /// [known to be uploaded or deleted](odradek_partition::Partition::local_deletion_limit). Appends go on during the fsyncs.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error. A failed fsync also stops the broker.
    pub fn delete_local_below(self: &Arc<Self>, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        let (before, limit) = self.inspect(|partition| (partition.local_start(), partition.local_deletion_limit()));
        if offset.min(limit) <= before.0 {
            return Ok(());
        }
        let deleted = self.run_local_deletion(offset, now_ms);
        if self.reader.local_start() > before {
            self.mark_changed();
            // A follower reports its new start to the leader once that is stored.
            self.execute(vec![PartitionEffect::Checkpoint]);
        }
        deleted
    }

    /// Rolls the active segment if it contains uploaded records, so that it can be deleted after the next upload. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn seal_uploaded(self: &Arc<Self>, now_ms: Timestamp) -> Result<(), LogError> {
        let sealed = self.borrow_log(|job| job.seal_uploaded(now_ms));
        self.mark_changed();
        sealed.unwrap_or(Ok(()))
    }

    /// Lowers the local start to the log start after tiered storage was switched off, so that a repair copies the records in
    /// between. If the checkpoints are too old for that, it only requests new ones, and the call has to be repeated. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error.
    pub fn start_backfill(self: &Arc<Self>) -> Result<(), LogError> {
        if !self.inspect(Partition::has_checkpointed_local_start) {
            self.flush();
        }
        let started = self.borrow_log(MaintenanceJob::start_backfill);
        self.mark_changed();
        self.execute(vec![PartitionEffect::Checkpoint]);
        started.unwrap_or(Ok(()))
    }

    fn run_local_deletion(self: &Arc<Self>, offset: Offset, now_ms: Timestamp) -> Result<(), LogError> {
        let mut next = self.borrow_log(|job| job.start_local_deletion(offset, now_ms));
        while let Some(step) = next.unwrap_or(Ok(None))? {
            let deletion = step.run().map_err(|error| {
                if !error.is_retriable() {
                    self.fail(&error);
                }
                LogError::Disk(error.0)
            })?;
            next = self.borrow_log(|job| job.continue_local_deletion(deletion));
        }
        Ok(())
    }

    /// See [`odradek_partition::Partition::next_restore_step`]. Blocks.
    pub(crate) fn next_restore_step(self: &Arc<Self>, head: Option<&HeadState>) -> Result<RestoreStep, RestoreError> {
        self.with_log(|partition| {
            // The followers' time to fetch begins when the replica leads.
            partition.advance_time(self.context.clock.monotonic());
            partition.set_time_of_day(self.context.clock.now_ms());
            partition.next_restore_step(head)
        })
    }

    /// Runs the job of such a step. Blocks.
    pub(crate) fn run_restore(self: &Arc<Self>, job: RestoreJob) -> Result<(), RestoreError> {
        let Some(completed) = self.run_job(|| job.run(self.context.clock.now_ms())) else { return Ok(()) };
        let mut partition = self.lock();
        let (effects, result) = partition.complete_restore(completed);
        self.release(partition);
        self.execute(effects);
        result
    }

    /// See [`odradek_partition::Partition::is_downloaded`]. Does no I/O.
    pub fn is_downloaded(&self) -> bool {
        self.lock().is_downloaded()
    }

    /// See [`odradek_partition::Partition::begin_refill`]. Blocks.
    pub fn begin_refill(self: &Arc<Self>, leader_epoch: LeaderEpoch) {
        self.with_log(|partition| partition.begin_refill(leader_epoch));
    }

    /// See [`odradek_partition::Partition::refill_epoch`]. Does no I/O.
    pub fn refill_epoch(&self) -> Option<LeaderEpoch> {
        self.lock().refill_epoch()
    }

    /// See [`odradek_partition::Partition::download_position`]. Does no I/O.
    pub fn download_position(&self) -> Option<Offset> {
        self.lock().download_position()
    }

    /// See [`odradek_partition::Partition::next_download_step`]. Blocks.
    pub(crate) fn next_download_step(
        self: &Arc<Self>,
        object: &DownloadedObject,
        first_local_epoch: LeaderEpoch,
    ) -> DownloadStep {
        self.with_log(|partition| partition.next_download_step(object, first_local_epoch))
    }

    /// Runs the job of such a step. A failed fsync stops the broker. Blocks.
    pub(crate) fn run_download(self: &Arc<Self>, job: DownloadJob) -> Result<(), RestoreError> {
        let Some(completed) = self.run_job(|| job.run(self.context.clock.now_ms())) else { return Ok(()) };
        let mut partition = self.lock();
        let (effects, result) = partition.complete_download(completed);
        let has_failed = partition.has_failed();
        self.release(partition);
        self.execute(effects);
        if has_failed && let Err(error) = &result {
            self.fail(error);
        }
        result
    }

    /// Answers a follower's ReadTieredState request. Blocks.
    pub(crate) fn read_tiered_state(&self, leader_epoch: LeaderEpoch) -> Result<ReadTieredStateResponse, ErrorCode> {
        let (generation, offset, epochs, reader) = {
            let partition = self.lock();
            partition.view(Some(leader_epoch)).map_err(|_| ErrorCode::NotLeaderOrFollower)?;
            let (state, offset) =
                partition.tiered().zip(partition.follower_restart_offset()).ok_or(ErrorCode::OffsetOutOfRange)?;
            (i64::from(state.generation), offset, partition.leader_epochs(), partition.snapshot_reader())
        };
        let producers = match reader.producers_at(offset, self.context.clock.now_ms()) {
            // A transaction whose marker compaction has removed would stay open on the follower.
            Ok(_) if reader.removal_offset() > offset => None,
            Ok(producers) => Some(producers.encode()).filter(|encoded| encoded.len() <= MAX_PRODUCER_BYTES),
            Err(ReadError::Outdated | ReadError::OffsetOutOfRange { .. }) => {
                return Err(ErrorCode::ReplicaNotAvailable);
            }
            Err(ReadError::Disk(error)) if error.is_lack_of_resources() => return Err(ErrorCode::ReplicaNotAvailable),
            Err(error) => {
                tracing::info!(
                    topic = %self.topic, partition = self.index, offset, %error,
                    "cannot rebuild the producer state for a follower; it will read the state from the bucket"
                );
                None
            }
        };
        let earlier = epochs.entries().iter().filter(|entry| entry.start_offset < offset);
        Ok(ReadTieredStateResponse {
            error_code: ErrorCode::None.code(),
            generation,
            offset,
            producers: producers.unwrap_or_default().into(),
            epochs: earlier.map(|entry| TieredEpoch { epoch: entry.epoch, start_offset: entry.start_offset }).collect(),
        })
    }

    /// Restarts the log of a follower whose fetch `plan` asked for records in the bucket. Blocks.
    pub(crate) fn restart_after_tiered(
        self: &Arc<Self>,
        plan: &FetchPlan,
        restart: TieredRestart,
    ) -> Result<(), FollowError> {
        let Some(job) = self.with_log(|partition| partition.start_tiered_restart(plan, restart))? else {
            return Ok(());
        };
        self.run_response(Ok(Some(job)))?;
        // Ends the back-off that the leader's error has caused.
        self.context.replicator.restart_fetch(self.key());
        Ok(())
    }
}
