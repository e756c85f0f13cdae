// SPDX-License-Identifier: Apache-2.0
//! The state machine of one replica: its log, role and high watermark, and the requests that are waiting for it.
//!
//! Its methods take messages and the current time, and return [`PartitionEffect`]s. The log's I/O is done by separate
//! jobs. This file contains the API for clients' requests, and the files in `partition/` contain the API for each role.

mod appends;
mod checkpoints;
mod deletion;
mod download;
mod fetches;
mod follower_job;
#[cfg(test)]
mod fork;
mod hand_over;
mod maintenance;
mod mirror_end;
mod mirroring;
#[cfg(any(test, feature = "planted-bugs"))]
mod planted;
mod read_quorum;
mod replicating;
mod restore;
mod roles;
mod tiered;
mod transactions;

use std::sync::Arc;

use odradek_log::{CompletedFlush, FlushError, FlushHandle, ProducerDescription};
use odradek_model::{
    BrokerId, BucketState, EndRecovery, LeaderEpoch, LocalStart, MonotonicTime, NamedPartition, Offset, PartitionEpoch,
    ProducerIdAndEpoch, Timestamp, TopicPartition, TopicSettings,
};

use self::appends::QueuedBatch;
pub use self::appends::{AppendOutcome, CompletedWrite, WriteJob};
pub use self::checkpoints::CheckpointTicket;
use self::checkpoints::StoredLogStart;
pub use self::deletion::DeleteOutcome;
use self::download::DownloadStage;
pub use self::download::{CompletedDownload, DownloadJob, DownloadStep, DownloadedObject};
pub use self::fetches::{FetchedState, FollowerFetch, FollowerFetchOutcome};
pub use self::follower_job::{CompletedResponse, FollowerJob};
pub use self::maintenance::MaintenanceJob;
pub use self::mirror_end::ENDING_COORDINATOR_EPOCH;
pub use self::mirroring::MirrorPosition;
pub use self::read_quorum::ReadQuorum;
pub use self::restore::{CompletedRestore, HeadState, RestoreError, RestoreJob, RestoreStep};
pub use self::roles::RoleChange;
use self::transactions::Transactions;
pub use self::transactions::{CheckVerdict, CompletedCheck, HeldProducer, TransactionCheck};
use crate::brokers::LocalBroker;
use crate::error::LeadershipError;
use crate::follower::{Follower, RefusedTruncation};
use crate::isolation::Isolation;
use crate::leader::{HandOverEnd, IsrChange, Leader, LeaderInput, Leadership};
use crate::log_slot::LogSlot;
use crate::planted::{Planted, PlantedBug};
use crate::refusals::Refusals;
use crate::view::{LastBatch, PartitionView, check_epoch};
use crate::waits::{WaitError, WaitToken, Waiting, Waits};
use crate::{Log, LogReader};

/// `acks` of a Produce request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// 0: no response.
    None,
    /// 1: the leader has appended the records.
    Leader,
    /// -1: all in-sync replicas have them, and there are at least `min.insync.replicas`.
    All,
}

/// Topic settings that the replica itself applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSettings {
    /// `min.insync.replicas`. The effective minimum is never above the number of replicas.
    pub min_insync_replicas: i32,
    /// `flush.messages`. With 1, only flushed records become visible and are acknowledged to `acks=all`. With more,
    /// a flush is requested after that many records. `None` leaves it to the operating system.
    pub flush_messages: Option<u64>,
    /// `unclean.leader.election.enable`. With it a follower gives up committed records that its leader lacks.
    pub unclean_leader_election: bool,
}

impl PartitionSettings {
    /// The settings of a topic.
    pub fn new(settings: &TopicSettings) -> Self {
        Self {
            min_insync_replicas: settings.min_insync_replicas,
            flush_messages: settings.flush_messages,
            unclean_leader_election: settings.unclean_leader_election,
        }
    }
}

/// Outcome of a produce with `acks=all`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProduceOutcome {
    /// The records are committed.
    Committed,
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND 20: the records are in the log, but the ISR has shrunk below the minimum.
    NotEnoughReplicasAfterAppend,
    /// NOT_LEADER_OR_FOLLOWER 6: the replica lost its leadership or was closed. The records may be in the log.
    NotLeader,
    /// KAFKA_STORAGE_ERROR 56: the log failed. The records may be in the log.
    StorageFailed,
}

/// Result of [`Partition::wait_produce`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProduceWait {
    /// The token will be woken with an outcome, once.
    Registered,
    /// No need to wait.
    Done(ProduceOutcome),
}

/// What the caller has to do after a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PartitionEffect {
    /// Look again for records: there are more, or the replica's role has changed.
    WakeFetch(WaitToken),
    /// Respond to a produce.
    WakeProduce {
        /// The waiting request.
        token: WaitToken,
        outcome: ProduceOutcome,
    },
    /// Respond to a DeleteRecords request.
    WakeDeletion {
        /// The waiting request.
        token: WaitToken,
        outcome: DeleteOutcome,
    },
    /// Call [`Partition::start_flush`], run the flush without the partition's lock, then call
    /// [`Partition::complete_flush`].
    Flush,
    /// The log was or will be truncated, or a follower's log start has risen. Call [`Partition::start_checkpoint`], write
    /// the checkpoints of recovery point, high watermark and log start, then call [`Partition::finish_checkpoint`]. After a
    /// truncation the replica appends nothing before.
    Checkpoint,
    /// Send this change to the controller and pass the response to [`Partition::handle_isr_outcome`]. Attempts
    /// after the first back off for 50 ms.
    ProposeIsr(IsrChange),
    /// Call [`Partition::tick`] every 100 ms while [`Partition::is_handing_over`].
    HandOverBegan,
    /// Call [`Partition::next_write`], since the leader may have held batches back.
    HandOverEnded(HandOverEnd),
}

#[derive(Debug)]
enum Role {
    /// The partition has no leader, is being restored from a backup, or no metadata has arrived yet.
    Idle,
    Leader(Leader),
    Follower(Follower),
    /// The metadata names this replica as the leader, but its log does not continue the records in the bucket yet.
    Elected(Elected),
}

/// The progress of an elected replica that waits to lead.
#[derive(Clone, Debug)]
struct Elected {
    leadership: Leadership,
    /// Whether the log is about to restart, so that the checkpoints must not promise any of its records.
    plans_restart: bool,
    /// Whether the local batch before the tiered end has the committed epoch, although the log's list of epochs differs.
    has_matching_batch: bool,
    /// Whether the markers for the head's open transactions are written.
    has_markers: bool,
}

/// One replica of one partition. Jobs write to the log, and reads use a [`PartitionView`], both without the lock that
/// protects the partition. So other calls return quickly, except for changes of role and the calls that do the work of
/// a job at once.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Partition {
    id: NamedPartition,
    local: LocalBroker,
    settings: PartitionSettings,
    log: LogSlot,
    /// Whether [`FollowerStep::AwaitWrite`](crate::FollowerStep::AwaitWrite) was returned.
    awaits_log: bool,
    /// See [`Self::lost_log_end`].
    lost_log_end: Option<(LeaderEpoch, Offset)>,
    /// See [`Self::end_recovery`].
    end_recovery: Option<EndRecovery>,
    /// Batches of the leader that no job writes yet, in the order of the log.
    queue: Vec<QueuedBatch>,
    /// The same for the leader of a mirror. Boxed, since other replicas have none.
    queued_copy: Option<Box<mirroring::QueuedCopy>>,
    /// Producers whose transactions include the partition, and batches that wait for such a confirmation.
    transactions: Transactions,
    /// Refused batches, which later ones of their producers must not overtake.
    refusals: Refusals,
    /// Size of the batches of the running [`WriteJob`].
    writing_bytes: usize,
    /// Kept until it is committed or the role changes. Boxed, since an idle replica has none.
    last_batch: Option<Box<LastBatch>>,
    reader: LogReader,
    /// The generation of the log to which the watermarks belong. A running truncation has changed that of the log.
    generation: u64,
    role: Role,
    /// See [`Self::tiered_state`].
    tiered_state: Option<Arc<BucketState>>,
    /// The committed state, if it describes a backup.
    backup: Option<Arc<BucketState>>,
    download: DownloadStage,
    /// See [`Self::refill_epoch`].
    refill_epoch: Option<LeaderEpoch>,
    /// Whether the log has received the leader epochs of a head since its last truncation. No other source has more.
    has_head_epochs: bool,
    /// Epochs of the last applied role change. Older ones are ignored.
    epochs: (LeaderEpoch, PartitionEpoch),
    /// See [`Self::confirmed_epoch`].
    confirmed_epoch: LeaderEpoch,
    /// See [`Self::refused_truncation`]. Boxed, since it is rare and every idle replica would pay for its size.
    refused: Option<Box<RefusedTruncation>>,
    /// The latest time that a call brought, for calls without one.
    now: MonotonicTime,
    /// See [`Self::set_time_of_day`].
    now_ms: Timestamp,
    high_watermark: Offset,
    flush_running: bool,
    /// Whether a flush was requested during the running one, which may not cover the newest records.
    is_flush_deferred: bool,
    /// No higher offset may be checkpointed while the running job truncates the log.
    checkpointed_max: Option<Offset>,
    /// Whether [`PartitionEffect::Checkpoint`] was returned for a truncation and is not complete.
    checkpoint_due: bool,
    /// Number of such requests.
    truncation_checkpoints: u64,
    stored_start: StoredLogStart,
    /// Number of the next request to the leader.
    next_request_number: u64,
    /// Set by a failed flush or by [`Partition::close`]. A closed replica appends nothing.
    closed: Option<ProduceOutcome>,
    waits: Waits,
    planted: Planted,
}

impl Partition {
    /// A replica without a role. `checkpointed_high_watermark` is the last one stored, or 0. Records above it do
    /// not count as committed before a leader says so.
    pub fn new(
        id: NamedPartition,
        local: LocalBroker,
        settings: PartitionSettings,
        log: Log,
        checkpointed_high_watermark: Offset,
    ) -> Self {
        let reader = log.reader();
        // From now on the tiered state decides, and not the settings with which the log was opened.
        reader.set_remote_offsets(None);
        let high_watermark = checkpointed_high_watermark.clamp(log.local_start().0, log.log_end_offset());
        let mut waits = Waits::default();
        if log.log_end_offset() > high_watermark {
            // The size of these records is unknown. Too much wakes requests early, but never late.
            waits.record_append(log.log_end_offset(), usize::try_from(log.size_bytes()).unwrap_or(usize::MAX >> 1));
        }
        Self {
            id,
            local,
            settings,
            generation: reader.generation(),
            reader,
            role: Role::Idle,
            tiered_state: None,
            backup: None,
            download: DownloadStage::NotStarted,
            refill_epoch: None,
            has_head_epochs: false,
            epochs: (-1, -1),
            confirmed_epoch: -1,
            refused: None,
            now: MonotonicTime(i64::MIN),
            now_ms: 0,
            high_watermark,
            flush_running: false,
            is_flush_deferred: false,
            checkpointed_max: None,
            checkpoint_due: false,
            truncation_checkpoints: 0,
            stored_start: StoredLogStart::new(log.local_start().0),
            next_request_number: 0,
            closed: None,
            waits,
            planted: Planted::default(),
            log: LogSlot::new(log),
            awaits_log: false,
            lost_log_end: None,
            end_recovery: None,
            queue: Vec::new(),
            queued_copy: None,
            transactions: Transactions::default(),
            refusals: Refusals::default(),
            writing_bytes: 0,
            last_batch: None,
        }
    }

    /// The partition.
    pub fn id(&self) -> &NamedPartition {
        &self.id
    }

    /// The settings in force.
    pub fn settings(&self) -> PartitionSettings {
        self.settings
    }

    /// A reader of the log, which needs no lock of the partition.
    #[cfg(not(test))]
    pub fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    /// A reader of the records to which the current watermarks belong. It fails if the log is truncated, now or later.
    #[cfg(not(test))]
    pub fn snapshot_reader(&self) -> LogReader {
        self.reader.snapshot(self.generation)
    }

    /// The log end offset of a follower; `None` unless this replica leads, and the follower has fetched in its epoch.
    pub fn follower_log_end(&self, follower: BrokerId) -> Option<Offset> {
        self.leader_state()?.followers.get(&follower)?.log_end
    }

    /// Records below this offset are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The first offset that clients can read, from the volume or from the bucket.
    pub fn log_start_offset(&self) -> Offset {
        let local = self.local_start();
        let start = self.tiered_state.as_ref().map_or(local.0, |state| state.effective_start(local).0);
        let start =
            if let Role::Follower(follower) = &self.role { start.max(follower.tiered_log_start) } else { start };
        if self.planted.has(PlantedBug::LogStartFromLocalLog) { start.max(local.0) } else { start }
    }

    /// The first offset on this volume.
    pub fn local_start(&self) -> LocalStart {
        self.log.local_start()
    }

    /// The offset after the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.log.log_end_offset()
    }

    /// The leader epoch of the last record; `None` without records.
    pub fn last_record_epoch(&self) -> Option<LeaderEpoch> {
        // After retention has deleted all records, the log still has the latest epoch.
        self.log.epoch_at(self.log_end_offset() - 1).or_else(|| self.log.latest_epoch())
    }

    /// The largest leader epoch in the log at or below `epoch`, and the offset at which it ends. `None` if `epoch` is negative or
    /// above the latest one.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if epoch < 0 { None } else { self.log.epoch_end_offset(epoch) }
    }

    /// Notes that the log has lost its last records.
    pub fn set_lost_end(&mut self, end: odradek_log::LostEnd) {
        self.lost_log_end = Some((end.last_epoch, end.offset));
        self.end_recovery = end.has_cut_files.then_some(EndRecovery::Running);
    }

    /// The leader epoch and the offset of [`Self::set_lost_end`]. They apply until this replica leads, or a leader has answered its
    /// fetch. A role alone changes nothing, since the metadata may still list a leader that has died.
    pub fn lost_log_end(&self) -> Option<(LeaderEpoch, Offset)> {
        self.lost_log_end.filter(|_| self.confirmed_epoch < 0)
    }

    /// How far the log has recovered its end from its cut files; `None` if it has none, or has been repaired since.
    pub fn end_recovery(&self) -> Option<EndRecovery> {
        self.end_recovery
    }

    /// Records the progress of the repair, if the log has cut files.
    pub fn update_end_recovery(&mut self, progress: Option<EndRecovery>) {
        self.end_recovery = self.end_recovery.and(progress);
    }

    /// Records below this offset survive a loss of power.
    pub fn recovery_point(&self) -> Offset {
        self.log.recovery_point()
    }

    /// The high watermark to be checkpointed periodically.
    pub fn checkpointed_high_watermark(&self) -> Offset {
        self.within_planned_end(self.high_watermark)
    }

    /// The recovery point to be checkpointed periodically.
    pub fn checkpointed_recovery_point(&self) -> Offset {
        self.within_planned_end(self.log.recovery_point())
    }

    /// A truncation goes on if the role changes meanwhile. With higher offsets in the checkpoints, the next start would take
    /// the log for damaged.
    fn within_planned_end(&self, offset: Offset) -> Offset {
        if self.download == DownloadStage::Restarting && self.is_restoring() {
            return 0;
        }
        let offset = self.checkpointed_max.map_or(offset, |max| offset.min(max));
        match &self.role {
            Role::Follower(Follower { planned_end: Some(end), .. }) => offset.min(*end),
            Role::Elected(Elected { plans_restart: true, .. }) => 0,
            Role::Follower(_) | Role::Leader(_) | Role::Elected(_) | Role::Idle => offset,
        }
    }

    /// All records below this offset were compacted. To be checkpointed periodically.
    pub fn first_dirty_offset(&self) -> Offset {
        self.log.first_dirty_offset()
    }

    /// Bytes in the log, including all batches that are not written yet.
    pub fn size_bytes(&self) -> u64 {
        let queued = self.queued_bytes();
        // The reader sees the batches of a job before the job is complete.
        let is_written = self.reader.log_end_offset() > self.log.log_end_offset();
        self.reader.size_bytes() + (queued + if is_written { 0 } else { self.writing_bytes }) as u64
    }

    /// Whether a failure left the log's files in doubt. It accepts no more writes before a restart.
    pub fn has_failed(&self) -> bool {
        self.log.has_failed()
    }

    /// Number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.waits.len()
    }

    /// Number of waiting fetches of consumers; at most [`crate::MAX_WAITS`].
    pub fn waiting_fetches(&self) -> usize {
        self.waits.fetches()
    }

    /// Number of waiting produces and deletions; at most [`crate::MAX_WAITS`].
    pub fn waiting_writes(&self) -> usize {
        self.waits.writes()
    }

    /// The producers that have written to the log and have not expired. Requires that no job has the log
    /// ([`Self::is_log_taken`]).
    ///
    /// # Errors
    /// Fails if the replica is closed.
    pub fn producers(&mut self) -> Result<Vec<ProducerDescription>, LeadershipError> {
        self.check_open(None)?;
        Ok(self.log.get().producers().collect())
    }

    /// Whether the log has state for a producer. `None` if that is unknown until the running job or the queued batches are done.
    ///
    /// # Errors
    /// Fails if this replica is closed or does not lead.
    pub fn knows_producer(&mut self, producer: ProducerIdAndEpoch) -> Result<Option<bool>, LeadershipError> {
        self.leader(None)?;
        let is_known = self.log.present().map(|log| log.next_sequence(producer).is_some());
        Ok(is_known.filter(|is_known| *is_known || !self.has_unwritten_batches()))
    }

    /// The number of producers that [`Self::producers`] returns, also while a job has the log.
    pub fn producer_count(&self) -> usize {
        self.log.producer_count()
    }

    /// When the producer of the oldest open transaction has last written; `None` unless this replica leads, and may end
    /// the transaction. Only the source ends those of a mirror.
    pub fn oldest_transaction_timestamp(&self) -> Option<Timestamp> {
        let leadership = self.leadership().filter(|leadership| leadership.input == LeaderInput::Producers);
        leadership.and_then(|_| self.log.oldest_transaction_timestamp())
    }

    /// Applies new topic settings. A smaller `min.insync.replicas` may commit records.
    pub fn update_settings(&mut self, settings: &TopicSettings) -> Vec<PartitionEffect> {
        self.settings = PartitionSettings::new(settings);
        if let Some(log) = self.log.present() {
            log.set_topic_settings(settings);
        }
        self.advance_high_watermark()
    }

    /// Whether a job has the log. These calls must wait for the end of the job: the start of another job, flushes,
    /// changes of settings, and the start of a leader epoch ([`Self::epoch_to_store`]).
    pub fn is_log_taken(&self) -> bool {
        self.log.is_taken()
    }

    /// Whether a flush was started and is not complete.
    pub fn is_flushing(&self) -> bool {
        self.flush_running
    }

    /// Waits until all records below `required_offset` are committed.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests of this kind already wait for the partition.
    pub fn wait_produce(&mut self, token: WaitToken, required_offset: Offset) -> Result<ProduceWait, WaitError> {
        if let Some(outcome) = self.closed {
            return Ok(ProduceWait::Done(outcome));
        }
        let Some(leader) = self.leader_state() else {
            return Ok(ProduceWait::Done(ProduceOutcome::NotLeader));
        };
        if self.high_watermark >= required_offset {
            return Ok(ProduceWait::Done(self.committed_outcome(leader)));
        }
        self.waits.wait_committed(token, required_offset)?;
        Ok(ProduceWait::Registered)
    }

    /// Waits for records to read. The caller has read up to `seen_end`, the visible end of its [`PartitionView`];
    /// if more is visible by now, there is no need to wait. Otherwise the token is woken once a record at or above
    /// `fetch_offset` is visible and `wanted_bytes` have become visible. A request that needs a sum over several
    /// partitions waits on each for its share, and checks the sum itself.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests of this kind already wait for the partition.
    pub fn wait_fetch(
        &mut self,
        token: WaitToken,
        fetch_offset: Offset,
        seen_end: Offset,
        wanted_bytes: u64,
        isolation: Isolation,
    ) -> Result<Waiting, WaitError> {
        let visible_end = self.visible_end(isolation);
        if matches!(self.role, Role::Idle | Role::Elected(_)) || visible_end > seen_end.max(fetch_offset) {
            return Ok(Waiting::Ready);
        }
        if wanted_bytes <= 1 || fetch_offset > visible_end {
            self.waits.wait_visible(token, isolation, seen_end.max(fetch_offset))?;
        } else {
            self.waits.wait_bytes(token, isolation, wanted_bytes)?;
        }
        Ok(Waiting::Registered)
    }

    /// Stops waiting, after a timeout or when the client has disconnected. Returns false if the token does not
    /// wait.
    pub fn cancel(&mut self, token: WaitToken) -> bool {
        self.waits.cancel(token)
    }

    /// A view for reads without the lock.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn view(&self, requested_epoch: Option<LeaderEpoch>) -> Result<PartitionView, LeadershipError> {
        let leader = self.leader(requested_epoch)?;
        Ok(self.view_from(leader.epoch_start_offset))
    }

    /// As [`Self::view`], but also on a follower, for consumers that may read from one up to its own high watermark
    /// (KIP-392).
    ///
    /// # Errors
    /// Fails if this replica is closed, is neither leader nor follower, or is not in the requested leader epoch.
    pub fn replica_view(&self, requested_epoch: Option<LeaderEpoch>) -> Result<PartitionView, LeadershipError> {
        self.check_open(requested_epoch)?;
        match &self.role {
            Role::Leader(leader) => Ok(self.view_from(leader.epoch_start_offset)),
            // Only a new leader withholds offsets until its epoch has committed records.
            Role::Follower(_) => Ok(self.view_from(self.log_start_offset())),
            Role::Idle | Role::Elected(_) => Err(LeadershipError::NotLeader),
        }
    }

    fn view_from(&self, epoch_start_offset: Offset) -> PartitionView {
        let log_start_offset = self.log_start_offset();
        PartitionView {
            reader: self.reader.snapshot(self.generation),
            leader_epoch: self.epochs.0,
            epoch_start_offset,
            log_start_offset,
            log_start_epoch: self.log.epoch_at(log_start_offset),
            local_start: self.local_start(),
            tiered: self.tiered_view(),
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
            log_end_offset: self.log.log_end_offset(),
            removal_offset: self.reader.removal_offset(),
            awaits_log_start: false,
            is_follower_settled: false,
            awaits_records: false,
            last_batch: None,
            planted: self.planted,
        }
    }

    /// The largest known leader epoch at or below `epoch`, and the offset at which it ends
    /// (`LeaderEpochFileCache`). `None` (-1 on the wire) for an epoch above the latest, or if no epoch is known.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn epoch_end(
        &self,
        epoch: LeaderEpoch,
        requested_epoch: Option<LeaderEpoch>,
    ) -> Result<Option<(LeaderEpoch, Offset)>, LeadershipError> {
        self.leader(requested_epoch)?;
        Ok(if epoch < 0 { None } else { self.log.epoch_end_offset(epoch) })
    }

    /// The flush that [`PartitionEffect::Flush`] requests. `None` if nothing is unflushed, or if a flush is
    /// running; its completion then requests the next one, unless it has covered all records.
    pub fn start_flush(&mut self) -> Option<FlushHandle> {
        self.is_flush_deferred = self.flush_running;
        if self.flush_running || self.closed.is_some() || !self.has_unflushed() {
            return None;
        }
        self.flush_running = true;
        Some(self.log.get().flush_handle())
    }

    /// Completes the flush of [`Self::start_flush`]. A failed flush closes the replica: unflushed records may be
    /// lost, and only recovery at the next start can tell. After a retriable error the caller flushes again later.
    pub fn complete_flush(&mut self, result: Result<CompletedFlush, FlushError>) -> Vec<PartitionEffect> {
        self.flush_running = false;
        let is_deferred = std::mem::take(&mut self.is_flush_deferred);
        match result {
            Ok(flush) => {
                if let Some(log) = self.log.present() {
                    log.record_flush(flush);
                }
                let mut effects = self.advance_high_watermark();
                if is_deferred && self.has_unflushed() && !effects.contains(&PartitionEffect::Flush) {
                    effects.push(PartitionEffect::Flush);
                }
                effects
            }
            // With `flush.messages=1`, a later flush would acknowledge the records that this one has found to be lost.
            Err(error) if error.is_retriable() && !(error.is_damage() && self.awaits_flush_to_commit()) => Vec::new(),
            Err(error) => {
                let TopicPartition { topic, partition } = &self.id.topic_partition;
                tracing::error!(%topic, partition, %error, "log flush failed; closing the replica");
                self.close_with(ProduceOutcome::StorageFailed)
            }
        }
    }

    /// The leader's state, if this replica leads.
    fn leader_state(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Idle | Role::Elected(_) | Role::Follower(_) => None,
        }
    }

    /// Compares the leader epoch first, so that a replica that does not know its new role yet returns
    /// UNKNOWN_LEADER_EPOCH (client-contract.md, "Leader epochs").
    fn check_open(&self, requested_epoch: Option<LeaderEpoch>) -> Result<(), LeadershipError> {
        if self.closed.is_some() {
            return Err(LeadershipError::Closed);
        }
        if self.is_restoring() {
            return Err(LeadershipError::NotLeader);
        }
        check_epoch(self.epochs.0, requested_epoch)
    }

    fn leader(&self, requested_epoch: Option<LeaderEpoch>) -> Result<&Leader, LeadershipError> {
        self.check_open(requested_epoch)?;
        self.leader_state().ok_or(LeadershipError::NotLeader)
    }

    /// The end offset for consumers.
    fn visible_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset(),
        }
    }

    /// All transactions below this offset have ended, and their end is committed.
    pub fn last_stable_offset(&self) -> Offset {
        let committed = self.high_watermark;
        let committed = if self.planted.has(PlantedBug::UncommittedMarkersStable) { Offset::MAX } else { committed };
        let stable = self.log.unstable_transactions().last_stable_offset(committed);
        // Retention ignores open transactions.
        stable.min(self.high_watermark).max(self.log_start_offset().min(self.high_watermark))
    }

    /// Whether committed records count as acknowledged: the maximal ISR must have its minimum.
    fn committed_outcome(&self, leader: &Leader) -> ProduceOutcome {
        if leader.maximal_isr_len() < leader.min_in_sync(self.settings.min_insync_replicas) {
            ProduceOutcome::NotEnoughReplicasAfterAppend
        } else {
            ProduceOutcome::Committed
        }
    }

    /// Whether records must be flushed before they become visible and are acknowledged.
    fn flushes_every_record(&self) -> bool {
        self.settings.flush_messages.is_some_and(|messages| messages <= 1)
    }

    fn awaits_flush_to_commit(&self) -> bool {
        self.flushes_every_record() && self.log.log_end_offset() > self.log.recovery_point().max(self.high_watermark)
    }

    fn has_unflushed(&self) -> bool {
        self.log.log_end_offset() > self.log.recovery_point() || self.log.has_unflushed_segments()
    }

    fn is_flush_due(&self) -> bool {
        let unflushed = self.log.log_end_offset() - self.log.recovery_point();
        let many = |messages: u64| unflushed >= i64::try_from(messages.max(1)).unwrap_or(i64::MAX);
        self.log.has_unflushed_segments() || self.settings.flush_messages.is_some_and(many)
    }

    /// Requests a flush if one is due, raises a leader's high watermark as far as possible, and wakes the requests
    /// that waited for that (`maybeIncrementLeaderHW`). A hand-over may have waited for these requests.
    fn advance_high_watermark(&mut self) -> Vec<PartitionEffect> {
        let mut effects = Vec::new();
        if !matches!(self.role, Role::Idle | Role::Elected(_)) && !self.flush_running && self.is_flush_due() {
            effects.push(PartitionEffect::Flush);
        }
        let Some(leader) = self.leader_state() else {
            return effects;
        };
        let log_end = self.log.log_end_offset();
        let own_end = if self.flushes_every_record() { log_end.min(self.log.recovery_point()) } else { log_end };
        let may_move = leader.has_enough_in_sync(self.settings.min_insync_replicas);
        let may_move = may_move || self.planted.has(PlantedBug::HighWatermarkMovesUnderMinIsr);
        let committed = leader.new_high_watermark(own_end, log_end, &self.local, self.now, self.planted);
        if self.planted.has(PlantedBug::HighWatermarkFalls) {
            self.high_watermark = committed.unwrap_or(0).min(self.high_watermark);
        }
        if let Some(committed) = committed.filter(|committed| may_move && *committed > self.high_watermark) {
            self.raise_high_watermark(committed, &mut effects);
        }
        self.advance_hand_over(&mut effects);
        effects
    }

    /// Raises the high watermark and wakes the requests that waited for that.
    fn raise_high_watermark(&mut self, to: Offset, effects: &mut Vec<PartitionEffect>) {
        assert!(to > self.high_watermark, "the high watermark only rises");
        assert!(to <= self.log.log_end_offset(), "the high watermark is within the log");
        self.high_watermark = to;
        self.last_batch.take_if(|batch| batch.offsets.end <= to);
        let mut woken = Vec::new();
        if let Some(log) = self.log.present() {
            log.forget_committed_transactions(to);
        }
        self.waits.take_visible(Isolation::ReadUncommitted, to, &mut woken);
        self.waits.take_visible(Isolation::ReadCommitted, self.last_stable_offset(), &mut woken);
        effects.extend(woken.drain(..).map(PartitionEffect::WakeFetch));
        if let Role::Leader(leader) = &self.role {
            let outcome = self.committed_outcome(leader);
            self.waits.take_committed(to, &mut woken);
            effects.extend(woken.into_iter().map(|token| PartitionEffect::WakeProduce { token, outcome }));
        }
    }

    /// Wakes followers' fetches after an append.
    fn wake_followers(&mut self, effects: &mut Vec<PartitionEffect>) {
        let mut woken = Vec::new();
        self.waits.take_appended(self.log.log_end_offset(), &mut woken);
        effects.extend(woken.into_iter().map(PartitionEffect::WakeFetch));
    }

    /// Wakes all waiting requests after a change of role or when the replica is closed.
    fn wake_all(&mut self, outcome: ProduceOutcome) -> Vec<PartitionEffect> {
        let mut effects = Vec::new();
        self.refuse_queue(outcome, &mut effects);
        self.last_batch = None;
        let drained = self.waits.drain();
        let produces = drained.produces.into_iter().map(|token| PartitionEffect::WakeProduce { token, outcome });
        let deletion = DeleteOutcome::NotLeader;
        let deletions =
            drained.deletions.into_iter().map(|token| PartitionEffect::WakeDeletion { token, outcome: deletion });
        effects.extend(drained.fetches.into_iter().map(PartitionEffect::WakeFetch).chain(produces).chain(deletions));
        effects
    }
}
