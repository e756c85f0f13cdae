// SPDX-License-Identifier: Apache-2.0
//! Manages the data directory that contains the logs.
//!
//! This module opens logs, detects damage, writes the offset checkpoints and the clean-shutdown marker, and removes
//! deleted partitions. All its operations block. It must not depend on the wire protocol.
mod check;
mod checkpoint_updates;
mod lost_end;
mod metadata_at_start;
mod moved;
mod partition_dirs;
mod repair_files;
mod replica_ids;
mod set_aside;
mod stale_checkpoints;
mod strays;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, DiskErrorKind, Inodes, read_small_file, write_file_durably};
use odradek_log::{
    CLEANER_CHECKPOINT, ExpectedLog, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, Log, LogError, LogOptions,
    LogRecoveryReport, LogSettings, LogVolume, PartitionOffsets, RECOVERY_POINT_CHECKPOINT, RecoveryProgress,
    SegmentCache, SmallSegments, VolumeReserve, read_offset_checkpoint, read_topic_id, remove_damage_marker,
    write_offset_checkpoint,
};
use odradek_metadata::Image;
use odradek_model::{
    Account, BrokerEpoch, BrokerId, BucketState, LeaderEpoch, NamedPartition, OFFSETS_TOPIC, Offset, Timestamp,
    TopicId, TopicName, TopicPartition, TopicSettings,
};
use odradek_partition::{CommittedEpochs, LocalBroker, Partition, PartitionSettings};
use odradek_platform::health::LogRecovery;
use odradek_platform::simulation;
use odradek_replication::jobs::Checkpoint;
use odradek_replication::{Planted, PlantedBug};
use parking_lot::Mutex;
use uuid::Uuid;

pub use self::check::{Consequence, Finding, FolderCheck};
use self::lost_end::{find_lost_end, recover_own_end};
pub use self::moved::{MovedReplica, MovedStep};
use self::partition_dirs::KnownDir;
pub use self::set_aside::{SetAsideDirectory, delete_set_aside, list_set_aside, set_aside_name};
pub use self::strays::Strays;

pub use odradek_log::prepare_space_for_start;

/// The clean-shutdown marker (`CleanShutdownFileHandler`).
const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// The name of that marker from a start until a registration. It keeps the broker epoch of the clean stop for the controller,
/// even if the start is interrupted. It says nothing about the files, since a starting process already writes metadata.
const CLEAN_SHUTDOWN_AT_START_FILE: &str = "clean-shutdown-at-start";
/// The two copies of the data directory's identity. A broker writes them only when it starts.
const IDENTITY_FILES: [&str; 2] = ["odradek-meta.json", "odradek-meta.copy.json"];
/// Maximum size of the marker, which holds a version and a number.
const MAX_CLEAN_SHUTDOWN_BYTES: usize = 1024;
/// The metadata log grows by at least this much before a snapshot replaces it, however small the image is.
const METADATA_GROWTH_BYTES: u64 = 1 << 20;
/// The file with the boot id of the kernel whose page cache has all writes of the last run.
const BOOT_ID_FILE: &str = "boot-id";
/// Maximum size of the boot id, a UUID in text form.
const MAX_BOOT_ID_BYTES: usize = 256;
/// The content of the marker before the broker epoch, which only a brace follows.
const CLEAN_SHUTDOWN_PREFIX: &str = "{\"version\":0,\"brokerEpoch\":";

/// The data folder.
#[derive(Debug)]
pub struct ReplicaFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cache: Arc<SegmentCache>,
    small_segments: Arc<SmallSegments>,
    volume: LogVolume,
    reserve: Arc<VolumeReserve>,
    /// That of `__consumer_offsets`.
    offsets_reserve: Arc<VolumeReserve>,
    /// See [`Self::max_replicas`].
    max_replicas: Option<u64>,
    /// Whether the directory had an identity when it was opened.
    had_identity: bool,
    /// Whether the last run stopped cleanly.
    had_clean_shutdown: bool,
    /// The broker epoch of the last clean stop, if no process has opened the logs since.
    clean_shutdown_of: Option<BrokerEpoch>,
    /// Whether all writes of the last run survived: it stopped cleanly, or the kernel has not been restarted since.
    writes_survived: bool,
    /// The boot id to be stored once all logs are recovered.
    unstored_boot_id: Mutex<Option<String>>,
    /// The checkpoints of the last run, the only known offsets of a replica that cannot be opened.
    previous: Mutex<Checkpoints>,
    /// For each such replica, the leader epochs of its last committed record.
    committed_epochs: Mutex<BTreeMap<TopicPartition, CommittedEpochs>>,
    /// The checkpoints on disk, so that an idle broker does not write them again.
    written: Mutex<Checkpoints>,
    /// The deleted partitions that are marked because they could not be removed from the checkpoints, until their names are used
    /// again or the broker restarts.
    stale_checkpoints: Mutex<BTreeSet<TopicPartition>>,
    /// Held while the folder of a partition is created.
    creating: Mutex<()>,
    /// The folders that this process has listed or created, until their logs are open.
    known_dirs: Mutex<BTreeMap<TopicPartition, KnownDir>>,
    /// See [`Self::set_aside`].
    set_aside: Mutex<Arc<[SetAsideDirectory]>>,
    /// See [`Self::take_moved`].
    moved: Mutex<Vec<(String, Option<LeaderEpoch>)>>,
    /// For each moved or replaced directory that was checked, whether the bucket contains its uploaded records, or why
    /// that is not certain.
    secured: Mutex<BTreeMap<String, Result<(), String>>>,
    planted: Planted,
}

/// The offset checkpoints, by topic name and partition.
#[derive(Debug, Default, Clone)]
struct Checkpoints {
    high_watermarks: PartitionOffsets,
    recovery_points: PartitionOffsets,
    log_starts: PartitionOffsets,
    /// Only of logs that were compacted.
    first_dirty: PartitionOffsets,
}

/// The offsets of an open replica that are checkpointed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaOffsets {
    /// Records below it are committed.
    pub high_watermark: Offset,
    /// Records below it survive a loss of power.
    pub recovery_point: Offset,
    /// The first offset on this volume.
    pub log_start: Offset,
    /// Records below it were compacted.
    pub first_dirty: Offset,
}

impl ReplicaOffsets {
    /// Those of this replica.
    pub fn of(partition: &Partition) -> Self {
        Self {
            high_watermark: partition.checkpointed_high_watermark(),
            recovery_point: partition.checkpointed_recovery_point(),
            log_start: partition.local_start().0,
            first_dirty: partition.first_dirty_offset(),
        }
    }
}

/// The replicas in the folder.
pub trait FolderReplicas {
    /// The open ones.
    fn open_replicas(&self) -> Vec<(TopicPartition, ReplicaOffsets)>;

    /// Those that could not be opened. They keep their last known offsets.
    fn offline_replicas(&self) -> Vec<TopicPartition>;
}

/// The space on the folder's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The size of the volume.
    pub total_bytes: u64,
    /// The bytes that this process can still write.
    pub free_bytes: u64,
    /// `None` if the file system reports no inodes.
    pub inodes: Option<Inodes>,
}

/// The replica whose log is to be opened.
#[derive(Debug)]
pub struct ReplicaSpec<'a> {
    /// The topic name.
    pub topic: &'a TopicName,
    pub topic_id: TopicId,
    /// The partition index.
    pub index: i32,
    /// The account of the topic.
    pub account: Account,
    /// The settings of the topic.
    pub settings: &'a TopicSettings,
    /// The partition's state in the bucket; `None` if it was never tiered or backed up.
    pub bucket_state: Option<&'a BucketState>,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// The metadata of brokers that the replica needs.
    pub local: LocalBroker,
    /// Whether the replica was assigned while this process was running, so that no checkpoint of the last run is
    /// about it. A replica that was assigned while the broker was down is recognised by its folder.
    pub is_new: bool,
    /// Whether the metadata lists the replica's log as lost.
    pub is_lost: bool,
    /// The partition's leader epoch in the metadata.
    pub leader_epoch: LeaderEpoch,
    /// Whether the partition has no other replica.
    pub is_sole: bool,
}

#[derive(Debug)]
pub struct OpenedLog {
    /// The partition's state machine with the log.
    pub partition: Partition,
    /// What recovery found and changed.
    pub report: LogRecoveryReport,
    /// Whether the checkpoints on disk have wrong offsets for this log: the offsets of another topic with the same name, offsets
    /// above the log end, or a log start that was lowered since. The checkpoints must be written before anything is appended.
    pub has_stale_checkpoint: bool,
}

impl ReplicaFolder {
    /// Reads the state of the last run and renames its clean-shutdown marker, so that a crash from now on is
    /// recognised.
    ///
    /// # Errors
    /// Fails if an I/O error prevents reading the markers and checkpoints, renaming the marker, or measuring the
    /// volume. A corrupt checkpoint is only logged.
    pub fn open(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, DiskError> {
        let marker = path.join(CLEAN_SHUTDOWN_FILE);
        let (had_clean_shutdown, kept_marker) = (disk.exists(&marker)?, path.join(CLEAN_SHUTDOWN_AT_START_FILE));
        if had_clean_shutdown {
            disk.rename(&marker, &kept_marker)?;
            disk.sync_dir(&path)?;
        }
        let clean_shutdown_of = match read_small_file(disk.as_ref(), &kept_marker, MAX_CLEAN_SHUTDOWN_BYTES) {
            Err(error) if error.kind == DiskErrorKind::TooLarge => None,
            marked => marked?.as_deref().and_then(clean_shutdown_epoch),
        };
        let read = |name: &str| -> Result<PartitionOffsets, DiskError> {
            let (offsets, damaged) = read_offset_checkpoint(disk.as_ref(), &path.join(name))?;
            if damaged {
                tracing::warn!(checkpoint = name, "ignoring a corrupt checkpoint; recovery takes longer");
            }
            Ok(offsets)
        };
        let previous = Checkpoints {
            high_watermarks: read(HIGH_WATERMARK_CHECKPOINT)?,
            recovery_points: read(RECOVERY_POINT_CHECKPOINT)?,
            log_starts: read(LOG_START_CHECKPOINT)?,
            first_dirty: read(CLEANER_CHECKPOINT)?,
        };
        let (cache, written) = (Arc::default(), Mutex::new(previous.clone()));
        let reserve = Arc::new(VolumeReserve::new(&path));
        let offsets_reserve = Arc::new(reserve.for_offsets());
        let max_replicas = reserve.max_logs(disk.as_ref())?;
        let previous = Mutex::new(previous);
        let (writes_survived, unstored_boot_id) = (had_clean_shutdown, Mutex::default());
        Ok(Self {
            volume: LogVolume::open(Arc::clone(&disk), &path, had_clean_shutdown)?,
            had_identity: disk.exists(&path.join(IDENTITY_FILES[0]))?,
            disk,
            path,
            cache,
            small_segments: SmallSegments::new(usize::MAX),
            reserve,
            offsets_reserve,
            max_replicas,
            had_clean_shutdown,
            clean_shutdown_of,
            writes_survived,
            unstored_boot_id,
            previous,
            committed_epochs: Mutex::default(),
            written,
            stale_checkpoints: Mutex::default(),
            creating: Mutex::default(),
            known_dirs: Mutex::default(),
            set_aside: Mutex::default(),
            moved: Mutex::default(),
            secured: Mutex::default(),
            planted: Planted::default(),
        })
    }

    /// Limits the files of active and of sealed segments that stay open. To be called before a log is opened.
    pub fn limit_open_segments(&mut self, active: usize, sealed: usize) {
        self.cache = Arc::new(SegmentCache::with_at_most(sealed).with_active_files(active));
    }

    /// Limits the small segments of all logs. To be called before a log is opened.
    pub fn limit_small_segments(&mut self, limit: usize) {
        self.small_segments = SmallSegments::new(limit);
    }

    /// The small segments of all logs.
    pub fn small_segments(&self) -> &SmallSegments {
        &self.small_segments
    }

    /// The open files of all logs.
    pub fn cache(&self) -> &SegmentCache {
        &self.cache
    }

    /// The volume of all logs.
    pub fn volume(&self) -> &LogVolume {
        &self.volume
    }

    /// Sets the boot id of the running kernel (empty if unknown) and stores it for the next start. If the writes of
    /// the last run did not all survive, it is stored only by [`store_boot_id`](Self::store_boot_id): a log that no
    /// start has recovered yet may be incomplete after a loss of power, which is not damage.
    ///
    /// # Errors
    /// Fails if the stored boot id cannot be read, or if the new one cannot be written.
    pub fn set_boot_id(&mut self, boot_id: &str) -> Result<(), DiskError> {
        let stored = read_small_file(self.disk.as_ref(), &self.path.join(BOOT_ID_FILE), MAX_BOOT_ID_BYTES)?;
        let is_same_boot = stored.as_deref() == Some(boot_id.as_bytes());
        self.writes_survived |= is_same_boot && !boot_id.is_empty();
        self.unstored_boot_id = Mutex::new((!is_same_boot).then(|| boot_id.to_owned()));
        if self.writes_survived { self.store_boot_id() } else { Ok(()) }
    }

    /// Prepares the directory for the first image of a process, which has registered by now, and returns the directories
    /// without a replica on this broker. `progress` is called for each directory. No log may be opened unless this succeeds.
    ///
    /// # Errors
    /// Fails if a file or directory cannot be read, renamed or removed.
    pub fn begin_recovery(
        &self,
        (image, broker): (&Image, BrokerId),
        progress: impl Fn(),
        unique: impl FnMut() -> Uuid,
    ) -> Result<Strays, DiskError> {
        self.remove_metadata_at_start()?;
        self.rename_strays((image, broker), progress, unique)
    }

    /// Stores the boot id after all logs are recovered.
    ///
    /// # Errors
    /// Fails if the file cannot be written or fsynced, for example because the volume is full.
    pub fn store_boot_id(&self) -> Result<(), DiskError> {
        let mut unstored = self.unstored_boot_id.lock();
        if let Some(boot_id) = &*unstored {
            write_file_durably(self.disk.as_ref(), &self.path.join(BOOT_ID_FILE), boot_id.as_bytes())?;
            *unstored = None;
        }
        Ok(())
    }

    /// Frees the checkpoints of the last run after the recovery, except for the replicas that are still to be opened.
    pub(crate) fn release_previous_offsets(&self, offline: Vec<TopicPartition>) {
        let offline = BTreeSet::from_iter(offline);
        let mut previous = self.previous.lock();
        let Checkpoints { high_watermarks, recovery_points, log_starts, first_dirty } = &mut *previous;
        for offsets in [high_watermarks, recovery_points, log_starts, first_dirty] {
            offsets.retain(|at, _| offline.contains(at));
        }
    }

    /// Removes the marker of a damaged log after it was reported to the controller, so that the next start does not
    /// report it again.
    ///
    /// # Errors
    /// Fails if the marker cannot be removed, or if the partition's directory cannot be fsynced.
    pub(crate) fn clear_damage_marker(&self, at: &TopicPartition) -> Result<(), DiskError> {
        remove_damage_marker(self.disk.as_ref(), &self.dir(&at.topic, at.partition))
    }

    /// The broker epoch under which the last run stopped cleanly, if it did and the marker has one. Starts that were interrupted
    /// before they opened a log do not count as runs.
    pub fn clean_shutdown_of(&self) -> Option<BrokerEpoch> {
        self.clean_shutdown_of
    }

    /// Opens or creates a log and its partition; `recovery` counts the progress.
    ///
    /// # Errors
    /// Fails if the partition's directory cannot be created, or if the log cannot be recovered because of an I/O error
    /// or of damage that hides the outcome of transactions.
    pub fn open_partition(
        &self,
        spec: &ReplicaSpec<'_>,
        now_ms: Timestamp,
        recovery: &mut LogRecovery<'_>,
    ) -> Result<OpenedLog, LogError> {
        // Whichever step has failed, the repair needs the epochs to tell whether a leader has this log's committed records.
        self.recover_partition(spec, now_ms, recovery).inspect_err(|_| self.note_committed_epochs(spec))
    }

    fn recover_partition(
        &self,
        spec: &ReplicaSpec<'_>,
        now_ms: Timestamp,
        recovery: &mut LogRecovery<'_>,
    ) -> Result<OpenedLog, LogError> {
        let at = TopicPartition { topic: spec.topic.clone(), partition: spec.index };
        let dir = self.dir(spec.topic, spec.index);
        self.clear_stale_checkpoints(&at)?;
        // After a failed attempt, only the name of the folder is still known.
        let known = self.known_dirs().get_mut(&at).map(|known| std::mem::replace(known, KnownDir::Present));
        let is_created = known == Some(KnownDir::Created(spec.topic_id));
        let is_identified = is_created || (!spec.is_new && known == Some(KnownDir::Identified(spec.topic_id)));
        // The checkpoints identify partitions by name. If the topic was deleted and created again while this broker
        // was down, the old log start offset would hide new records, and the old high watermark would commit them.
        let is_new = spec.is_new || (!is_identified && read_topic_id(self.disk.as_ref(), &dir)? != Some(spec.topic_id));
        if is_new && !is_created {
            self.create_partition_dir(spec)?;
        }
        // Without its high watermark, a follower would let any leader truncate its committed records.
        let is_listed = is_new && !spec.is_new && known == Some(KnownDir::Present) && self.is_listed(spec)?;
        let is_listed = is_listed && !self.planted.has(PlantedBug::HighWatermarkLostWithTopicId);
        let (expected, end_at_stop, first_dirty, (high_watermark, recovery_point, log_start_offset)) = {
            let mut previous = self.previous.lock();
            // The end is checked even without a topic id, since the damage that removed the id may have removed records too.
            // Unlike the other offsets, the end of an earlier topic can only cause a needless report of damage.
            let (committed, fsynced, _) = previous.offsets(&at);
            let expected = ExpectedLog {
                existed: previous.contains(&at),
                // Without the page cache, only what was fsynced: a follower outside the ISR may not have fsynced all
                // records below its high watermark.
                end_offset: if self.writes_survived { committed.max(fsynced) } else { fsynced },
                writes_survived: self.writes_survived,
                may_be_lost: spec.is_lost,
                max_epoch: spec.leader_epoch,
            };
            if spec.is_new {
                previous.remove(&at);
            }
            let known = if is_new { &Checkpoints::default() } else { &*previous };
            // A clean stop writes the log end as the recovery point.
            let end_at_stop = previous.recovery_points.get(&at).copied().filter(|_| self.had_clean_shutdown);
            let (high_watermark, recovery_point, log_start) = known.offsets(&at);
            let offsets = (if is_listed { committed } else { high_watermark }, recovery_point, log_start);
            (expected, end_at_stop, known.first_dirty.get(&at).copied().unwrap_or(0), offsets)
        };
        let options = LogOptions {
            dir,
            topic_id: spec.topic_id,
            settings: LogSettings {
                producer_id_expiration_ms: spec.producer_id_expiration_ms,
                is_tiered: spec.settings.tiering.is_enabled
                    || spec.bucket_state.is_some_and(|state| state.phase.is_switching_off()),
                ..LogSettings::new(&simulation::adjusted(spec.settings.clone()))
            },
            had_clean_shutdown: (self.had_clean_shutdown && known != Some(KnownDir::TakenBack))
                || spec.is_new
                || is_created,
            recovery_point,
            log_start_offset,
            expected: (!spec.is_new).then_some(expected),
            reserve: Some(self.reserve_for(spec.topic)),
        };
        let (mut log, report) = self.open_log(options, is_identified, now_ms, recovery)?;
        let lost_end = find_lost_end(&log, &report, spec.is_lost, end_at_stop)?;
        if spec.is_sole && lost_end.is_some_and(|end| end.has_cut_files) {
            recover_own_end(&mut log, spec.leader_epoch, now_ms)?;
        }
        self.committed_epochs.lock().remove(&at);
        if self.planted.has(PlantedBug::DamageForgotten) {
            self.clear_damage_marker(&at)?;
        }
        log.set_first_dirty_offset(first_dirty);
        // Before the replica has a role, since its followers would adopt a wrong log start at once.
        let high_watermark = high_watermark.max(log.local_start().0);
        let is_start_lowered = match spec.bucket_state {
            Some(_) if self.planted.has(PlantedBug::SkippedRecordsTakenForDeleted) => false,
            Some(state) => log.reclaim_skipped_records(state)?,
            None => false,
        };
        self.known_dirs().remove(&at);
        if is_new {
            // Not before the log is open: only this entry tells another attempt that a missing log has existed.
            self.previous.lock().remove(&at);
        }
        log.charge_segments_to(Arc::clone(&self.small_segments), spec.account.clone());
        // A process that was killed between a truncation and its checkpoint leaves a recovery point above the log
        // end, a loss of power also a high watermark. The next start would take the log for damaged.
        let has_stale_checkpoint = is_start_lowered
            || (is_new && self.is_checkpointed(&at))
            || recovery_point.max(high_watermark).max(first_dirty) > report.log_end_offset;
        let id = NamedPartition { id: spec.topic_id, topic_partition: at };
        let (local, settings) = (spec.local.clone(), PartitionSettings::new(spec.settings));
        let mut partition = Partition::new(id, local, settings, log, high_watermark);
        if let Some(end) = lost_end {
            partition.set_lost_end(end);
        }
        Ok(OpenedLog { partition, report, has_stale_checkpoint })
    }

    /// The free space that the logs of this topic must leave unused.
    fn reserve_for(&self, topic: &TopicName) -> Arc<VolumeReserve> {
        Arc::clone(if topic.as_str() == OFFSETS_TOPIC { &self.offsets_reserve } else { &self.reserve })
    }

    fn open_log(
        &self,
        options: LogOptions,
        is_identified: bool,
        now_ms: Timestamp,
        recovery: &mut LogRecovery<'_>,
    ) -> Result<(Log, LogRecoveryReport), LogError> {
        let (disk, cache) = (Arc::clone(&self.disk), Arc::clone(&self.cache));
        let open = if is_identified { Log::open_identified } else { Log::open };
        open(disk, cache, options, now_ms, &mut |progress: RecoveryProgress| recovery.advance(progress.done))
    }

    /// The path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory has lost its identity since it was opened. Open files keep working after they were deleted, so
    /// nothing else may show this until the next start.
    pub(crate) fn was_emptied(&self) -> bool {
        self.had_identity
            && IDENTITY_FILES.iter().all(|name| self.disk.exists(&self.path.join(name)).is_ok_and(|exists| !exists))
    }

    /// The size and the free space of the folder's volume.
    ///
    /// # Errors
    /// Fails if the volume's file system cannot be queried.
    pub fn space(&self) -> Result<VolumeSpace, DiskError> {
        let (free_bytes, inodes) = (self.disk.free_bytes(&self.path)?, self.disk.inodes(&self.path)?);
        Ok(VolumeSpace { total_bytes: self.disk.total_bytes(&self.path)?, free_bytes, inodes })
    }

    /// The number of replicas for which the volume had inodes at the start. `None` if its file system reports none.
    pub fn max_replicas(&self) -> Option<u64> {
        self.max_replicas
    }

    /// Keeps space free for the metadata log and its next snapshot. Beyond the least growth between snapshots,
    /// they are smaller together than the image is in memory.
    pub(crate) fn reserve_for_metadata(&self, image_bytes: usize) {
        self.reserve.set_metadata_bytes(image_bytes as u64 + METADATA_GROWTH_BYTES);
    }

    /// The size of a partition's folder in bytes, for the progress of recovery. 0 after a clean stop.
    pub fn bytes_to_recover(&self, topic: &TopicName, index: i32) -> u64 {
        if self.had_clean_shutdown {
            return 0;
        }
        let dir = self.dir(topic, index);
        self.disk.list(&dir).map_or(0, |entries| entries.iter().map(|entry| entry.len).sum())
    }

    /// Removes partitions from the checkpoints, before their folders are deleted: a start takes a log that is only in the
    /// checkpoints for lost, and the partition may return to this broker.
    fn forget(&self, strays: &[TopicPartition]) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        let mut previous = self.previous.lock();
        let mut now = written.clone();
        for stray in strays {
            previous.remove(stray);
            now.remove(stray);
        }
        let write = |name: &str, written: &mut PartitionOffsets, now: PartitionOffsets| {
            if *written != now {
                match write_offset_checkpoint(self.disk.as_ref(), &self.path.join(name), &now) {
                    Ok(()) => *written = now,
                    // The next checkpoint tries again. Meanwhile the deletion of the folders frees space.
                    Err(error) if error.is_no_space() => {
                        tracing::warn!(%error, checkpoint = name, "cannot remove deleted partitions from a checkpoint");
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        };
        write(HIGH_WATERMARK_CHECKPOINT, &mut written.high_watermarks, now.high_watermarks)?;
        write(RECOVERY_POINT_CHECKPOINT, &mut written.recovery_points, now.recovery_points)?;
        write(LOG_START_CHECKPOINT, &mut written.log_starts, now.log_starts)?;
        write(CLEANER_CHECKPOINT, &mut written.first_dirty, now.first_dirty)
    }

    /// Writes a checkpoint of all replicas if their offsets have changed.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write_checkpoint(&self, checkpoint: Checkpoint, replicas: &impl FolderReplicas) -> Result<(), DiskError> {
        match checkpoint {
            Checkpoint::Logs => self.checkpoint_logs(replicas),
            Checkpoint::HighWatermarks => self.checkpoint_high_watermarks(replicas),
        }
    }

    /// Writes the high watermarks if they have changed. Offline replicas keep their last known ones.
    ///
    /// # Errors
    /// Fails if the file cannot be written or fsynced, for example because the volume is full.
    pub fn checkpoint_high_watermarks(&self, replicas: &impl FolderReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        let (open, offline) = (replicas.open_replicas(), replicas.offline_replicas());
        let now = self.offsets(&open, &offline, |previous| &previous.high_watermarks, |now| now.high_watermark);
        if now != written.high_watermarks {
            write_offset_checkpoint(self.disk.as_ref(), &self.path.join(HIGH_WATERMARK_CHECKPOINT), &now)?;
            written.high_watermarks = now;
        }
        Ok(())
    }

    /// Writes the recovery points, log start offsets and first dirty offsets if they have changed. Offline replicas
    /// keep their last known ones.
    ///
    /// # Errors
    /// Fails if a checkpoint file cannot be written or fsynced, for example because the volume is full.
    pub fn checkpoint_logs(&self, replicas: &impl FolderReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock();
        let (open, offline) = (replicas.open_replicas(), replicas.offline_replicas());
        let recovery_points =
            self.offsets(&open, &offline, |previous| &previous.recovery_points, |now| now.recovery_point);
        let log_starts = self.offsets(&open, &offline, |previous| &previous.log_starts, |now| now.log_start);
        let mut first_dirty = self.offsets(&open, &offline, |previous| &previous.first_dirty, |now| now.first_dirty);
        first_dirty.retain(|_, offset| *offset > 0);
        if recovery_points != written.recovery_points {
            let path = self.path.join(RECOVERY_POINT_CHECKPOINT);
            write_offset_checkpoint(self.disk.as_ref(), &path, &recovery_points)?;
            written.recovery_points = recovery_points;
        }
        if log_starts != written.log_starts {
            write_offset_checkpoint(self.disk.as_ref(), &self.path.join(LOG_START_CHECKPOINT), &log_starts)?;
            written.log_starts = log_starts;
        }
        if first_dirty != written.first_dirty {
            write_offset_checkpoint(self.disk.as_ref(), &self.path.join(CLEANER_CHECKPOINT), &first_dirty)?;
            written.first_dirty = first_dirty;
        }
        Ok(())
    }

    /// Whether the checkpoints on disk have an entry for the partition.
    pub fn is_checkpointed(&self, at: &TopicPartition) -> bool {
        self.written.lock().contains(at)
    }

    /// One offset of all replicas. They must be listed under the lock of `written`: older offsets, written last, would bring
    /// back entries of a deleted topic.
    fn offsets(
        &self,
        open: &[(TopicPartition, ReplicaOffsets)],
        offline: &[TopicPartition],
        select_previous: impl Fn(&Checkpoints) -> &PartitionOffsets,
        select: impl Fn(&ReplicaOffsets) -> Offset,
    ) -> PartitionOffsets {
        let previous = self.previous.lock();
        let known = |at: &TopicPartition| select_previous(&previous).get(at).map(|offset| (at.clone(), *offset));
        let present = open.iter().map(|(at, offsets)| (at.clone(), select(offsets)));
        offline.iter().filter_map(known).chain(present).collect()
    }

    /// Writes the clean-shutdown marker, so that the next start trusts the logs. Must follow the checkpoints. The
    /// marker has the broker epoch, as in Kafka (KIP-966), by which the controller knows that nothing was lost since.
    ///
    /// # Errors
    /// Fails if the file cannot be written or fsynced, for example because the volume is full.
    pub fn mark_clean_shutdown(&self, epoch: Option<BrokerEpoch>) -> Result<(), DiskError> {
        let text = epoch.map_or_default(|epoch| format!("{CLEAN_SHUTDOWN_PREFIX}{epoch}}}"));
        write_file_durably(self.disk.as_ref(), &self.path.join(CLEAN_SHUTDOWN_FILE), text.as_bytes())
    }

    fn dir(&self, topic: &TopicName, index: i32) -> PathBuf {
        self.path.join(format!("{topic}-{index}"))
    }
}

/// The broker epoch in the clean-shutdown marker of a data folder that is not open yet; `None` without a readable one.
pub fn read_clean_shutdown_epoch(disk: &dyn Disk, path: &Path) -> Option<BrokerEpoch> {
    clean_shutdown_epoch(&read_small_file(disk, &path.join(CLEAN_SHUTDOWN_FILE), MAX_CLEAN_SHUTDOWN_BYTES).ok()??)
}

/// The broker epoch in a marker. A marker without one still stands for a clean stop.
fn clean_shutdown_epoch(marker: &[u8]) -> Option<BrokerEpoch> {
    let text = std::str::from_utf8(marker).ok()?;
    text.trim().strip_prefix(CLEAN_SHUTDOWN_PREFIX)?.strip_suffix('}')?.parse().ok()
}

impl Checkpoints {
    /// High watermark, recovery point and log start offset; 0 if unknown.
    fn offsets(&self, at: &TopicPartition) -> (Offset, Offset, Offset) {
        let of = |offsets: &PartitionOffsets| offsets.get(at).copied().unwrap_or(0);
        (of(&self.high_watermarks), of(&self.recovery_points), of(&self.log_starts))
    }

    fn contains(&self, at: &TopicPartition) -> bool {
        let Self { high_watermarks, recovery_points, log_starts, first_dirty } = self;
        [high_watermarks, recovery_points, log_starts, first_dirty].iter().any(|offsets| offsets.contains_key(at))
    }

    fn remove(&mut self, at: &TopicPartition) {
        let Self { high_watermarks, recovery_points, log_starts, first_dirty } = self;
        for offsets in [high_watermarks, recovery_points, log_starts, first_dirty] {
            offsets.remove(at);
        }
    }
}
