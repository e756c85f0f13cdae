// SPDX-License-Identifier: Apache-2.0
//! The data folder with the logs: opens logs, detects damage, writes checkpoints of offsets and the clean-shutdown
//! marker, removes deleted partitions. All operations block. Must not depend on the wire protocol.
//!
//! A deleted partition's folder is renamed to `<topic>-<partition>.<unique>-delete`, which frees the name at once;
//! the files are removed after `log.segment.delete.delay.ms`. A folder whose topic id the metadata does not have, or
//! whose partition has no replica on this broker, is a stray and is removed in the same way.
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use odradek_disk::{Disk, DiskError, read_small_file, write_file_durably};
use odradek_log::{
    CLEANER_CHECKPOINT, ExpectedLog, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, Log, LogError, LogOptions,
    LogRecoveryReport, LogSettings, PartitionOffsets, RECOVERY_POINT_CHECKPOINT, RecoveryProgress, SegmentCache,
    VolumeReserve, read_offset_checkpoint, read_topic_id, remove_damage_marker, write_offset_checkpoint,
};
use odradek_model::{
    BrokerEpoch, NamedPartition, OFFSETS_TOPIC, Offset, Timestamp, TopicId, TopicName, TopicPartition, TopicSettings,
};
use odradek_partition::{LocalBroker, Partition, PartitionSettings};
use odradek_process::health::LogRecovery;
use uuid::Uuid;

/// The clean-shutdown marker (`CleanShutdownFileHandler`).
const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// Maximum size of the marker, which holds a version and a number.
const MAX_CLEAN_SHUTDOWN_BYTES: usize = 1024;
/// The file with the boot id of the kernel whose page cache has all writes of the last run.
const BOOT_ID_FILE: &str = "boot-id";
/// Maximum size of the boot id, a UUID in text form.
const MAX_BOOT_ID_BYTES: usize = 256;
/// The content of the marker before the broker epoch, which only a brace follows.
const CLEAN_SHUTDOWN_PREFIX: &str = "{\"version\":0,\"brokerEpoch\":";
/// Suffix of folders that are to be removed.
const DELETED_SUFFIX: &str = "-delete";
/// Space of a log without records: a block of 4 KiB each for its folder, its topic id and its leader epochs.
const EMPTY_LOG_BYTES: u64 = 12 << 10;
/// Maximum length of a file name in bytes.
const MAX_FILE_NAME_BYTES: usize = 255;

/// The data folder.
#[derive(Debug)]
pub struct ReplicaFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cache: Arc<SegmentCache>,
    reserve: Arc<VolumeReserve>,
    /// That of `__consumer_offsets`.
    offsets_reserve: Arc<VolumeReserve>,
    /// Whether the last run stopped cleanly.
    had_clean_shutdown: bool,
    /// The broker epoch of that clean stop, if the marker has one.
    clean_shutdown_of: Option<BrokerEpoch>,
    /// Whether all writes of the last run survived: it stopped cleanly, or the kernel has not been restarted since.
    writes_survived: bool,
    /// The boot id to be stored once all logs are recovered.
    unstored_boot_id: Mutex<Option<String>>,
    /// The checkpoints of the last run, the only known offsets of a replica that cannot be opened.
    previous: Mutex<Checkpoints>,
    /// The checkpoints on disk, so that an idle broker does not write them again.
    written: Mutex<Checkpoints>,
    /// Held while the folder of a partition is created.
    creating: Mutex<()>,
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
    /// The first offset.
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
            log_start: partition.log_start_offset(),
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
}

/// The replica whose log is to be opened.
#[derive(Debug)]
pub struct ReplicaSpec<'a> {
    /// The topic name.
    pub topic: &'a TopicName,
    pub topic_id: TopicId,
    /// The partition index.
    pub index: i32,
    /// The settings of the topic.
    pub settings: &'a TopicSettings,
    /// Whether the topic has had `flush.messages=1` since its creation.
    pub always_flushed: bool,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// The metadata of brokers that the replica needs.
    pub local: LocalBroker,
    /// Whether the replica was assigned while this process was running, so that no checkpoint of the last run is
    /// about it. A replica that was assigned while the broker was down is recognised by its folder.
    pub is_new: bool,
}

#[derive(Debug)]
pub struct OpenedLog {
    /// The partition's state machine with the log.
    pub partition: Partition,
    /// What recovery found and changed.
    pub report: LogRecoveryReport,
    /// Whether the checkpoints on disk have wrong offsets for it: those of another topic with its name, or offsets
    /// above the log end. They must be written before anything is appended.
    pub has_stale_checkpoint: bool,
}

impl ReplicaFolder {
    /// Reads the state of the last run and removes its clean-shutdown marker, so that a crash from now on is
    /// recognised.
    pub fn open(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, DiskError> {
        let marker = path.join(CLEAN_SHUTDOWN_FILE);
        let marked = read_small_file(disk.as_ref(), &marker, MAX_CLEAN_SHUTDOWN_BYTES)?;
        let had_clean_shutdown = marked.is_some();
        let clean_shutdown_of = marked.as_deref().and_then(clean_shutdown_epoch);
        if had_clean_shutdown {
            disk.remove_file(&marker)?;
            disk.sync_dir(&path)?;
        }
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
        let offsets_reserve = Arc::new(VolumeReserve::for_offsets(&path));
        let previous = Mutex::new(previous);
        let (writes_survived, unstored_boot_id) = (had_clean_shutdown, Mutex::default());
        Ok(Self {
            disk,
            path,
            cache,
            reserve,
            offsets_reserve,
            had_clean_shutdown,
            clean_shutdown_of,
            writes_survived,
            unstored_boot_id,
            previous,
            written,
            creating: Mutex::default(),
        })
    }

    /// Limits the sealed segments that stay open after a read. To be called before a log is opened.
    pub fn limit_open_segments(&mut self, segments: usize) {
        self.cache = Arc::new(SegmentCache::with_at_most(segments));
    }

    /// Sets the boot id of the running kernel (empty if unknown) and stores it for the next start. If the writes of
    /// the last run did not all survive, it is stored only by [`store_boot_id`](Self::store_boot_id): a log that no
    /// start has recovered yet may be incomplete after a loss of power, which is not damage.
    pub fn set_boot_id(&mut self, boot_id: &str) -> Result<(), DiskError> {
        let stored = read_small_file(self.disk.as_ref(), &self.path.join(BOOT_ID_FILE), MAX_BOOT_ID_BYTES)?;
        let is_same_boot = stored.as_deref() == Some(boot_id.as_bytes());
        self.writes_survived |= is_same_boot && !boot_id.is_empty();
        self.unstored_boot_id = Mutex::new((!is_same_boot).then(|| boot_id.to_owned()));
        if self.writes_survived { self.store_boot_id() } else { Ok(()) }
    }

    /// Stores the boot id after all logs are recovered.
    pub fn store_boot_id(&self) -> Result<(), DiskError> {
        let mut unstored = self.unstored_boot_id.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(boot_id) = &*unstored {
            write_file_durably(self.disk.as_ref(), &self.path.join(BOOT_ID_FILE), boot_id.as_bytes())?;
            *unstored = None;
        }
        Ok(())
    }

    /// Removes the marker of a damaged log after it was reported to the controller, so that the next start does not
    /// report it again.
    pub fn clear_damage_marker(&self, at: &TopicPartition) -> Result<(), DiskError> {
        remove_damage_marker(self.disk.as_ref(), &self.dir(&at.topic, at.partition))
    }

    /// The broker epoch under which the last run stopped cleanly, if it did and the marker has one.
    pub fn clean_shutdown_of(&self) -> Option<BrokerEpoch> {
        self.clean_shutdown_of
    }

    /// Opens or creates a log and its partition; `recovery` counts the progress.
    pub fn open_partition(
        &self,
        spec: &ReplicaSpec<'_>,
        now_ms: Timestamp,
        recovery: &mut LogRecovery<'_>,
    ) -> Result<OpenedLog, LogError> {
        let at = TopicPartition { topic: spec.topic.clone(), partition: spec.index };
        let dir = self.dir(spec.topic, spec.index);
        // The checkpoints identify partitions by name. If the topic was deleted and created again while this broker
        // was down, the old log start offset would hide new records, and the old high watermark would commit them.
        let is_new = spec.is_new || read_topic_id(self.disk.as_ref(), &dir)? != Some(spec.topic_id);
        if is_new {
            self.create_partition_dir(spec)?;
        }
        let (existed, first_dirty, (high_watermark, recovery_point, log_start_offset)) = {
            let mut previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
            let existed = previous.contains(&at);
            if spec.is_new {
                previous.remove(&at);
            }
            let known = if is_new { &Checkpoints::default() } else { &*previous };
            (existed, known.first_dirty.get(&at).copied().unwrap_or(0), known.offsets(&at))
        };
        let expected = ExpectedLog {
            existed,
            // Without the page cache, only what was fsynced: a follower outside the ISR may not have fsynced all
            // records below its high watermark.
            end_offset: if self.writes_survived { high_watermark.max(recovery_point) } else { recovery_point },
            writes_survived: self.writes_survived,
            is_fsynced: spec.always_flushed,
        };
        let options = LogOptions {
            dir,
            topic_id: spec.topic_id,
            settings: LogSettings {
                producer_id_expiration_ms: spec.producer_id_expiration_ms,
                ..LogSettings::new(spec.settings)
            },
            had_clean_shutdown: self.had_clean_shutdown || spec.is_new,
            recovery_point,
            log_start_offset,
            expected: (!spec.is_new).then_some(expected),
            reserve: Some(Arc::clone(if spec.topic.as_str() == OFFSETS_TOPIC {
                &self.offsets_reserve
            } else {
                &self.reserve
            })),
        };
        let mut progress = |progress: RecoveryProgress| recovery.advance(progress.done);
        let (mut log, report) =
            Log::open(Arc::clone(&self.disk), Arc::clone(&self.cache), options, now_ms, &mut progress)?;
        if is_new {
            // Not before the log is open: only this entry tells another attempt that a missing log has existed.
            self.previous.lock().unwrap_or_else(PoisonError::into_inner).remove(&at);
        }
        log.set_first_dirty_offset(first_dirty);
        // A process that was killed between a truncation and its checkpoint leaves a recovery point above the log
        // end, a loss of power also a high watermark. The next start would take the log for damaged.
        let has_stale_checkpoint = (is_new && self.is_checkpointed(&at))
            || recovery_point.max(high_watermark).max(first_dirty) > report.log_end_offset;
        let id = NamedPartition { id: spec.topic_id, topic_partition: at };
        let (local, settings) = (spec.local.clone(), PartitionSettings::new(spec.settings));
        let partition = Partition::new(id, local, settings, log, high_watermark);
        Ok(OpenedLog { partition, report, has_stale_checkpoint })
    }

    /// Checks that the volume has space for the folder of a partition, unless that exists. Empty logs may use as much of
    /// the reserve as committed offsets, so a volume that records have filled still takes a new topic.
    pub fn check_space_for_log(&self, spec: &ReplicaSpec<'_>) -> Result<(), DiskError> {
        if spec.is_new {
            // If the check fails, the offline replica must not keep the offsets of an earlier one with its name.
            let at = TopicPartition { topic: spec.topic.clone(), partition: spec.index };
            self.previous.lock().unwrap_or_else(PoisonError::into_inner).remove(&at);
        }
        let dir = self.dir(spec.topic, spec.index);
        if self.disk.exists(&dir)? {
            Ok(())
        } else {
            self.offsets_reserve.check(self.disk.as_ref(), &dir, EMPTY_LOG_BYTES)
        }
    }

    /// The path of the folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The size and the free space of the folder's volume.
    pub fn space(&self) -> Result<VolumeSpace, DiskError> {
        let free_bytes = self.disk.free_bytes(&self.path)?;
        Ok(VolumeSpace { total_bytes: self.disk.total_bytes(&self.path)?, free_bytes })
    }

    /// The size of a partition's folder in bytes, for the progress of recovery.
    pub fn partition_size(&self, topic: &TopicName, index: i32) -> u64 {
        let dir = self.dir(topic, index);
        self.disk.list(&dir).map_or(0, |entries| entries.iter().map(|entry| entry.len).sum())
    }

    /// Whether the partition has a folder with exactly its name. On a file system that ignores case, the path of `Orders`
    /// also leads to the folder of `orders`.
    pub fn has_partition(&self, topic: &TopicName, index: i32) -> Result<bool, DiskError> {
        let dir = self.dir(topic, index);
        Ok(self.disk.exists(&dir)? && self.disk.list(&self.path)?.iter().any(|entry| dir.ends_with(&entry.name)))
    }

    /// Creates the folder of a partition, unless it has one. Fails if its path leads to the folder of another topic, which
    /// may not have its topic id yet.
    fn create_partition_dir(&self, spec: &ReplicaSpec<'_>) -> Result<(), LogError> {
        let dir = self.dir(spec.topic, spec.index);
        let _creating = self.creating.lock().unwrap_or_else(PoisonError::into_inner);
        if self.disk.exists(&dir)? && !self.has_partition(spec.topic, spec.index)? {
            let found = "of a topic whose name differs only in case, which this file system ignores".to_owned();
            return Err(LogError::TopicIdMismatch { dir, found, expected: spec.topic_id.to_string() });
        }
        Ok(self.disk.create_dir_all(&dir)?)
    }

    /// Renames the folder of a deleted partition. Returns the new path, which is to be removed later.
    pub fn rename_deleted(&self, topic: &TopicName, index: i32, unique: Uuid) -> Result<PathBuf, DiskError> {
        let suffix = format!(".{}{DELETED_SUFFIX}", unique.simple());
        let mut name = format!("{topic}-{index}");
        name.truncate(MAX_FILE_NAME_BYTES - suffix.len());
        name.push_str(&suffix);
        let to = self.path.join(name);
        self.disk.rename(&self.dir(topic, index), &to)?;
        self.disk.sync_dir(&self.path)?;
        Ok(to)
    }

    /// Removes a renamed folder.
    pub fn remove(&self, renamed: &Path) -> Result<(), DiskError> {
        self.disk.remove_dir_all(renamed)
    }

    /// Renames the folders of partitions without a replica on this broker. Returns all folders that are to be
    /// removed.
    pub fn rename_strays(
        &self,
        is_wanted: impl Fn(&TopicName, TopicId, i32) -> bool,
        mut unique: impl FnMut() -> Uuid,
    ) -> Result<Vec<PathBuf>, DiskError> {
        let (mut deleted, mut strays) = (Vec::new(), Vec::new());
        for entry in self.disk.list(&self.path)?.iter().filter(|entry| entry.is_dir) {
            if entry.name.ends_with(DELETED_SUFFIX) {
                deleted.push(self.path.join(&entry.name));
                continue;
            }
            let Some((topic, index)) = entry.name.rsplit_once('-') else { continue };
            let (Ok(topic), Ok(index)) = (TopicName::new(topic), index.parse::<i32>()) else { continue };
            let Some(id) = read_topic_id(self.disk.as_ref(), &self.path.join(&entry.name))? else { continue };
            if !is_wanted(&topic, id, index) {
                tracing::warn!(
                    folder = %entry.name, topic_id = %id,
                    "removing a folder without a replica on this broker"
                );
                strays.push(TopicPartition { topic, partition: index });
            }
        }
        self.forget(&strays)?;
        for stray in strays {
            deleted.push(self.rename_deleted(&stray.topic, stray.partition, unique())?);
        }
        Ok(deleted)
    }

    /// Removes partitions from the checkpoints, before their folders are deleted: a start takes a log that is only in the
    /// checkpoints for lost, and the partition may return to this broker.
    fn forget(&self, strays: &[TopicPartition]) -> Result<(), DiskError> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        let mut previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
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

    /// Writes the high watermarks if they have changed. Offline replicas keep their last known ones.
    pub fn checkpoint_high_watermarks(&self, replicas: &impl FolderReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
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
    pub fn checkpoint_logs(&self, replicas: &impl FolderReplicas) -> Result<(), DiskError> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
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
        self.written.lock().unwrap_or_else(PoisonError::into_inner).contains(at)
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
        let previous = self.previous.lock().unwrap_or_else(PoisonError::into_inner);
        let known = |at: &TopicPartition| select_previous(&previous).get(at).map(|offset| (at.clone(), *offset));
        let present = open.iter().map(|(at, offsets)| (at.clone(), select(offsets)));
        offline.iter().filter_map(known).chain(present).collect()
    }

    /// Writes the clean-shutdown marker, so that the next start trusts the logs. Must follow the checkpoints. The
    /// marker has the broker epoch, as in Kafka (KIP-966), by which the controller knows that nothing was lost since.
    pub fn mark_clean_shutdown(&self, epoch: Option<BrokerEpoch>) -> Result<(), DiskError> {
        let text = epoch.map(|epoch| format!("{CLEAN_SHUTDOWN_PREFIX}{epoch}}}")).unwrap_or_default();
        write_file_durably(self.disk.as_ref(), &self.path.join(CLEAN_SHUTDOWN_FILE), text.as_bytes())
    }

    fn dir(&self, topic: &TopicName, index: i32) -> PathBuf {
        self.path.join(format!("{topic}-{index}"))
    }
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
