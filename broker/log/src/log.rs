// SPDX-License-Identifier: Apache-2.0
//! The writer of a log. This file opens and flushes the log; the submodules append to it, delete from it, and assign
//! leader epochs. Must not depend on readers or on when flushes run.

mod append;
mod backfill;
pub(crate) mod confirmation;
mod integrity;
mod leader_epochs;
mod local_deletion;
mod lost_files;
mod maintenance;
#[cfg(test)]
mod properties;
pub(crate) mod removals;
mod shorten;
mod skipped_records;
mod tiered_state;

pub use self::append::{AppendResults, LogAppendInfo};
pub use self::local_deletion::{DeletionStep, LocalDeletion};
pub use self::maintenance::{DeletedFiles, DeletedSegments};

use self::removals::Removals;
use crate::active_file::{ActiveFile, BatchEnd};
use crate::cache::SegmentCache;
use crate::damage::ExpectedLog;
use crate::damaged_ranges::DamagedRanges;
use crate::directory::LogDirectory;
use crate::epochs::{LeaderEpochCache, LeaderEpochs};
use crate::error::{FlushError, LogError};
use crate::file_names::{INDEX_CHECKSUM, PARTITION_METADATA};
use crate::flush::{CompletedFlush, FileToSync, FlushHandle};
use crate::index::SegmentIndexes;
use crate::partition_files::{write_aborted_index, write_indexes};
use crate::partition_metadata;
use crate::planted::{Planted, PlantedBug};
use crate::producers::{ProducerDescription, ProducerStateManager, UnstableTransactions};
use crate::read_guard::ReadGuard;
use crate::reader::{LogReader, SharedState};
use crate::recovery::LogLoader;
use crate::recovery_report::{LogRecoveryReport, RecoveryProgress};
use crate::reserved_disk::ReservedDisk;
use crate::seals::SealWriter;
use crate::segment::Segment;
use crate::settings::LogSettings;
use crate::small_segments::{SegmentCharge, SmallSegments};
use crate::start_space::remove_closing_indexes;
use crate::volume_reserve::{BLOCK_BYTES, Space, SpaceUse, VolumeReserve};
use odradek_disk::{Disk, DiskFile, DiskOperation, OpenMode};
use odradek_model::{Account, LeaderEpoch, LocalStart, Offset, ProducerIdAndEpoch, Timestamp, TopicId, TopicSettings};
use odradek_records::ValidatedBatch;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

/// Parameters of [`Log::open`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Directory of the partition, created if missing.
    pub dir: PathBuf,
    /// The topic id. A directory with another id is refused.
    pub topic_id: TopicId,
    /// The settings.
    pub settings: LogSettings,
    /// Whether the previous shutdown of this log was clean ([`Log::close_clean`] succeeded, and nothing wrote
    /// since).
    pub had_clean_shutdown: bool,
    /// From the recovery point checkpoint, or 0. Batches below it are not checked again.
    pub recovery_point: Offset,
    /// The local start from the log start offset checkpoint, or 0.
    pub log_start_offset: Offset,
    /// What the log must contain; `None` for a new log. Recovery reports anything missing as damage.
    pub expected: Option<ExpectedLog>,
    /// Space and inodes that the log must leave free; `None` for all of it to be used.
    pub reserve: Option<Arc<VolumeReserve>>,
}

/// The state of a log at one moment, for callers while another thread writes to it.
#[derive(Debug, Clone, Default)]
pub struct LogState {
    /// See [`Log::local_start`].
    pub start: LocalStart,
    /// Log end offset.
    pub end: Offset,
    /// Records below it survive a power loss.
    pub recovery_point: Offset,
    /// See [`Log::first_dirty_offset`].
    pub first_dirty_offset: Offset,
    /// See [`Log::may_have_gaps`].
    pub may_have_gaps: bool,
    /// See [`Log::has_unflushed_segments`].
    pub has_unflushed_segments: bool,
    /// Leader epochs.
    pub epochs: LeaderEpochs,
    /// See [`Log::confirmed_in`].
    pub confirmed_in: Option<LeaderEpoch>,
    /// See [`Log::unstable_transactions`].
    pub unstable: UnstableTransactions,
    /// See [`Log::producer_count`].
    pub producer_count: usize,
    /// See [`Log::open_transaction_count`].
    pub open_transaction_count: usize,
    /// See [`Log::producers_known_from`].
    pub producers_known_from: Offset,
    /// See [`Log::oldest_transaction_timestamp`].
    pub oldest_transaction_timestamp: Option<Timestamp>,
}

/// A file of a sealed segment that has not been flushed yet.
#[derive(Debug)]
pub(crate) struct UnflushedFile {
    /// Base offset of the segment.
    pub(crate) base_offset: Offset,
    /// `dir_version` when the file was written. A flush handle with a lower version does not include the file.
    pub(crate) dir_version: u64,
    pub(crate) file: FileToSync,
}

/// The single writer of a log. Dropping it without [`close_clean`](Self::close_clean) is an unclean shutdown.
#[derive(Debug)]
pub struct Log {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) cache: Arc<SegmentCache>,
    pub(crate) dir: Arc<Path>,
    pub(crate) topic_id: TopicId,
    pub(crate) settings: LogSettings,
    pub(crate) shared: Arc<SharedState>,
    /// The same segments as in `shared`, for access without the lock.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) active_file: Arc<ActiveFile>,
    /// Largest timestamp of the first batch of the active segment.
    pub(crate) active_first_timestamp: Option<Timestamp>,
    pub(crate) end: Offset,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) producers: ProducerStateManager,
    /// See [`Log::producers_known_from`].
    pub(crate) producers_known_from: Offset,
    /// The generation in which the log has last skipped uploaded records, unless a deletion has raised its start since.
    skipped_in: Option<u32>,
    /// See [`Self::confirmed_in`].
    confirmed_in: Option<LeaderEpoch>,
    pub(crate) snapshots: BTreeSet<Offset>,
    pub(crate) recovery_point: Offset,
    /// See [`Log::first_dirty_offset`].
    pub(crate) first_dirty_offset: Offset,
    pub(crate) removals: Removals,
    pub(crate) seals: SealWriter,
    /// The log end offset of the last clean shutdown, if its files were complete at the start.
    pub(crate) closed_end: Option<Offset>,
    /// Files of sealed segments (batches, indexes, producer snapshots) that have not been flushed, oldest first.
    /// The caller flushes after a roll (see [`Log::has_unflushed_segments`]); if that lags, the next roll does.
    pub(crate) unflushed_files: Vec<UnflushedFile>,
    /// Incremented when a file is created or deleted in the directory, and when a leader epoch is stored.
    pub(crate) dir_version: u64,
    /// `dir_version` at the last fsync of the directory.
    pub(crate) synced_dir_version: u64,
    pub(crate) truncations: u64,
    /// See [`Log::take_deleted_files`].
    pub(crate) deleted_files: DeletedFiles,
    pub(crate) planted: Planted,
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.guard.close();
        self.shared.directory.close();
        if let Some(charge) = self.shared.segment_charge.get() {
            charge.update(&[]);
        }
        // Open files would keep the space of a deleted log.
        for segment in &self.segments {
            segment.mark_deleted(&self.cache);
        }
    }
}

/// Makes the topic id of a recovered log durable, unless the log is known to have been complete before.
fn complete_creation(
    disk: &dyn Disk,
    dir: &Path,
    topic_id: TopicId,
    has_topic_id: bool,
    was_complete: bool,
) -> Result<(), LogError> {
    if !has_topic_id {
        // Last: if the id exists, later starts assume that the names of the directory and of the first segment are
        // durable. Otherwise a log that a loss of power removed would count as damaged.
        partition_metadata::write_topic_id(disk, dir, topic_id)?;
    } else if !was_complete {
        // An earlier attempt may have ended between the id and the fsync of the directory.
        disk.sync_dir(dir)?;
    }
    Ok(())
}

/// Recovery has fsynced the sealed segments above the recovery point, but only a flush raises it. The last one stands for all
/// of them, since there may be thousands.
fn last_unflushed_segment(
    disk: &dyn Disk,
    cache: &SegmentCache,
    segments: &[Arc<Segment>],
    recovery_point: Offset,
) -> Result<Vec<UnflushedFile>, LogError> {
    match segments {
        [.., sealed, active] if active.base_offset > recovery_point => {
            let file = FileToSync::new(disk.open(&sealed.path, OpenMode::ReadWrite)?, sealed.path.clone(), cache);
            Ok(vec![UnflushedFile { base_offset: sealed.base_offset, dir_version: 1, file }])
        }
        _ => Ok(Vec::new()),
    }
}

fn create_directory(disk: &dyn Disk, dir: &Path, reserve: Option<&VolumeReserve>) -> Result<(), LogError> {
    if let Some(reserve) = reserve {
        // For the first segment and the topic id together, so that a failed attempt leaves no file.
        reserve.check_use(disk, dir, SpaceUse::Maintenance, Space { bytes: BLOCK_BYTES, inodes: 2 })?;
    }
    disk.create_dir_all(dir)?;
    Ok(disk.sync_dir(dir.parent().unwrap_or(Path::new(".")))?)
}

// === impl Log: open ===

impl Log {
    /// Opens or creates the log. After an unclean shutdown, recovery checks all batches from the segment with the
    /// recovery point on, truncates an invalid tail with a warning, and calls `progress`. If the log lacks
    /// expected records, this and each later start reports damage until
    /// [`remove_damage_marker`](crate::remove_damage_marker) is called. Damage in the middle of the log truncates nothing,
    /// and is in [`LogReader::damage`] instead of the report.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the directory belongs to another topic id. Damage is an error only if it hides the
    /// outcome of transactions ([`LogError::UnknownProducerState`]).
    pub fn open(
        disk: Arc<dyn Disk>,
        cache: Arc<SegmentCache>,
        options: LogOptions,
        now_ms: Timestamp,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<(Self, LogRecoveryReport), LogError> {
        Self::recover(disk, cache, options, now_ms, progress, false, Planted::default())
    }

    /// Like [`Self::open`], if the directory is known to have the topic id durably: from
    /// [`read_topic_id`](crate::read_topic_id) at the start, or from [`LogVolume::create_logs`](crate::LogVolume::create_logs).
    ///
    /// # Errors
    /// Fails on an I/O error, or if damage hides the outcome of transactions ([`LogError::UnknownProducerState`]).
    pub fn open_identified(
        disk: Arc<dyn Disk>,
        cache: Arc<SegmentCache>,
        options: LogOptions,
        now_ms: Timestamp,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<(Self, LogRecoveryReport), LogError> {
        Self::recover(disk, cache, options, now_ms, progress, true, Planted::default())
    }

    /// Like [`Self::open`], with a bug that recovery has too. For tests of checks.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::open`].
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn open_with_bug(
        disk: Arc<dyn Disk>,
        cache: Arc<SegmentCache>,
        options: LogOptions,
        now_ms: Timestamp,
        bug: PlantedBug,
    ) -> Result<(Self, LogRecoveryReport), LogError> {
        Self::recover(disk, cache, options, now_ms, &mut |_| {}, false, Planted { bug: Some(bug) })
    }

    fn recover(
        disk: Arc<dyn Disk>,
        cache: Arc<SegmentCache>,
        options: LogOptions,
        now_ms: Timestamp,
        progress: &mut dyn FnMut(RecoveryProgress),
        is_identified: bool,
        planted: Planted,
    ) -> Result<(Self, LogRecoveryReport), LogError> {
        let LogOptions {
            dir,
            topic_id,
            settings,
            had_clean_shutdown,
            recovery_point,
            log_start_offset,
            expected,
            reserve,
        } = options;
        let dir = Arc::<Path>::from(dir);
        let disk = ReservedDisk::wrap(disk, reserve.as_ref(), &dir, planted);
        let has_topic_id = is_identified || partition_metadata::has_topic_id(&*disk, &dir, topic_id)?;
        if !has_topic_id {
            create_directory(&*disk, &dir, reserve.as_deref())?;
        }
        let directory = Arc::new(LogDirectory::new(Arc::clone(&disk), Arc::clone(&dir), planted));
        let recovered = LogLoader {
            disk: &*disk,
            cache: &cache,
            dir: &dir,
            directory: &directory,
            had_clean_shutdown,
            expected,
            recovery_point: recovery_point.max(0),
            log_start: log_start_offset.max(0),
            index_interval: settings.index_interval_bytes,
            is_tiered: settings.is_tiered,
            now_ms,
            planted,
        }
        .recover(progress)?;
        complete_creation(&*disk, &dir, topic_id, has_topic_id, expected.map_or(is_identified, |log| log.existed))?;
        let (mut producers, report, end) = (recovered.producers, recovered.report, recovered.log_end);
        producers.expire(now_ms, settings.idle_producer_ms());
        let recovery_point = if had_clean_shutdown { end } else { recovery_point.clamp(0, end) };
        let unflushed_files = last_unflushed_segment(&*disk, &cache, &recovered.segments, recovery_point)?;
        let removals =
            if recovered.has_removal_checkpoint { Removals::load(&*disk, &dir)? } else { Removals::default() };
        let shared = Arc::new(SharedState {
            cache: cache.clone(),
            directory,
            reserve,
            segments: Mutex::new(Arc::from(&*recovered.segments)),
            segment_charge: OnceLock::new(),
            start: AtomicI64::new(report.log_start_offset),
            end: AtomicI64::new(end),
            written_end: AtomicI64::new(end),
            removal_offset: AtomicI64::new(removals.stored.unwrap_or(0).min(end)),
            compacted_end: AtomicI64::new(removals.compacted_end),
            guard: ReadGuard::default(),
            damage: DamagedRanges::new(),
            remote_offsets: Mutex::new(settings.is_tiered.then_some(0..Offset::MAX)),
            tiered_generation: AtomicU32::new(0),
            cut_index: Mutex::default(),
        });
        let mut log = Self {
            disk,
            cache,
            dir,
            topic_id,
            settings,
            shared,
            segments: recovered.segments,
            active_file: recovered.active_file,
            active_first_timestamp: recovered.active_first_timestamp,
            end,
            epochs: recovered.epochs,
            producers,
            producers_known_from: recovered.producers_known_from,
            skipped_in: recovered.skipped_in,
            confirmed_in: recovered.confirmed_in,
            snapshots: recovered.snapshots,
            recovery_point,
            first_dirty_offset: 0,
            removals,
            seals: SealWriter::default(),
            closed_end: recovered.is_as_closed.then_some(end),
            unflushed_files,
            dir_version: 1,
            synced_dir_version: u64::from(recovered.is_as_closed),
            truncations: 0,
            deleted_files: DeletedFiles::default(),
            planted,
        };
        log.adopt_integrity(recovered.integrity)?;
        Ok((log, report))
    }

    /// Switches a planted bug on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Counts the log's small segments against the allowance of its topic's account, until the log is dropped.
    pub fn charge_segments_to(&mut self, limit: Arc<SmallSegments>, account: Account) {
        self.shared.segment_charge.get_or_init(|| SegmentCharge::new(limit, account)).update(&self.segments);
    }

    /// A reader. Cheap to create and to clone.
    pub fn reader(&self) -> LogReader {
        LogReader::new(&self.shared)
    }

    /// Replaces the settings. They apply to the next append and the next retention run.
    pub fn set_settings(&mut self, settings: LogSettings) {
        self.settings = settings;
    }

    /// Applies a topic's settings. Broker settings, such as `producer.id.expiration.ms`, do not change.
    pub fn set_topic_settings(&mut self, settings: &TopicSettings) {
        let producer_id_expiration_ms = self.settings.producer_id_expiration_ms;
        self.settings = LogSettings { producer_id_expiration_ms, ..LogSettings::new(settings) };
    }

    /// The current settings.
    pub fn settings(&self) -> &LogSettings {
        &self.settings
    }

    /// Directory of the partition.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The first offset on this volume. A tiered partition may have earlier records in the bucket.
    pub fn local_start(&self) -> LocalStart {
        LocalStart(self.shared.start.load(Ordering::Acquire))
    }

    /// Log end offset: the offset after the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.end
    }

    /// The transactions that consumers with `read_committed` wait for.
    pub fn unstable_transactions(&self) -> &UnstableTransactions {
        self.producers.unstable()
    }

    /// Forgets transactions whose end is committed. To be called as the high watermark rises.
    pub fn forget_committed_transactions(&mut self, high_watermark: Offset) {
        self.producers.remove_committed(high_watermark);
    }

    /// The producers with an open transaction. A new leader need not ask their coordinator whether they have one.
    pub fn open_transactions(&self) -> impl Iterator<Item = ProducerIdAndEpoch> {
        self.producers.open_transactions()
    }

    /// Whether the log contains a batch of this producer's transaction, but not yet its marker.
    pub fn has_open_transaction(&self, producer: ProducerIdAndEpoch) -> bool {
        self.producers.has_open_transaction(producer.id)
    }

    /// Records below this offset survive a power loss.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point
    }

    /// The present state.
    pub fn state(&self) -> LogState {
        LogState {
            start: self.local_start(),
            end: self.end,
            recovery_point: self.recovery_point,
            first_dirty_offset: self.first_dirty_offset,
            may_have_gaps: self.may_have_gaps(),
            has_unflushed_segments: self.has_unflushed_segments(),
            epochs: LeaderEpochs::clone(&self.epochs),
            confirmed_in: self.confirmed_in,
            unstable: self.producers.unstable().clone(),
            producer_count: self.producer_count(),
            open_transaction_count: self.open_transaction_count(),
            producers_known_from: self.producers_known_from,
            oldest_transaction_timestamp: self.oldest_transaction_timestamp(),
        }
    }

    /// Size of all segments, without indexes.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size()).sum()
    }

    /// Number of segments, including the active one.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Number of producer ids with state.
    pub fn producer_count(&self) -> usize {
        self.producers.len()
    }

    /// The number of producers with an open transaction.
    pub fn open_transaction_count(&self) -> usize {
        self.producers.open_transaction_count()
    }

    /// The first sequence number of the producer's next batch. `None` without state: then an append accepts any.
    pub fn next_sequence(&self, producer: ProducerIdAndEpoch) -> Option<i32> {
        self.producers.next_sequence(producer)
    }

    /// Whether an append accepts the batch although its sequence number is after [`Self::next_sequence`]: the batches between
    /// may have been removed by compaction. The producer then counts as one without state.
    pub fn may_follow_gap(&self, batch: &ValidatedBatch) -> bool {
        self.producers.may_follow_gap(batch.origin(), batch.header(), self.removal_offset())
    }

    /// Whether an append would take the batch for a duplicate, and it is known to repeat the original byte for byte.
    pub fn is_exact_retry(&self, batch: &ValidatedBatch) -> bool {
        let checked = self.producers.check(batch.origin(), batch.header(), self.planted);
        matches!(checked, Ok(Some(original)) if original.is_repeated_by(batch))
    }

    /// `producer.id.expiration.ms`.
    pub fn producer_id_expiration_ms(&self) -> i64 {
        self.settings.producer_id_expiration_ms
    }

    /// The producers that have not expired.
    pub fn producers(&self) -> impl Iterator<Item = ProducerDescription> {
        self.producers.describe()
    }

    /// When the producer of the oldest open transaction has last written; `None` without an open transaction.
    pub fn oldest_transaction_timestamp(&self) -> Option<Timestamp> {
        self.producers.oldest_transaction_timestamp()
    }

    /// Whether the log is read-only after a storage failure, until it is opened again.
    pub fn has_failed(&self) -> bool {
        self.shared.directory.has_failed()
    }

    /// Whether an append needs neither to open the active segment nor to store a leader epoch.
    pub fn is_ready_to_append(&self) -> bool {
        !self.epochs.needs_store() && self.active_file.is_open()
    }

    /// The file of a new active segment, which is empty or fsynced up to its end.
    pub(crate) fn adopt_file(&self, handle: &Arc<dyn DiskFile>, base_offset: Offset, end: BatchEnd) -> Arc<ActiveFile> {
        let file = ActiveFile::new(&self.shared.directory, &self.cache.active_files, base_offset, end);
        file.keep_open(handle);
        file
    }

    pub(crate) fn active(&self) -> &Arc<Segment> {
        self.segments.last().expect("a log always has an active segment")
    }

    /// Fails unless the process can open `count` more files. To be called before a change that leaves the log read-only
    /// if it is interrupted. Other threads may still take the files afterwards.
    pub(crate) fn check_free_files(&self, count: usize) -> Result<(), LogError> {
        let path = self.dir.join(PARTITION_METADATA);
        match (0..count).map(|_| self.disk.open(&path, OpenMode::Read)).collect::<Result<Vec<_>, _>>() {
            Err(error) if error.is_lack_of_resources() => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_writable(&self) -> Result<(), LogError> {
        if self.has_failed() {
            return Err(LogError::Failed { dir: self.dir.to_path_buf() });
        }
        Ok(())
    }
}

// === impl Log: flush ===

impl Log {
    /// Whether sealed segments have not been flushed. A background flush raises the recovery point, which shortens
    /// recovery after a crash.
    pub fn has_unflushed_segments(&self) -> bool {
        !self.unflushed_files.is_empty()
    }

    /// A handle that flushes all records appended so far. Pass its result to [`record_flush`](Self::record_flush).
    pub fn flush_handle(&self) -> FlushHandle {
        let mut files: Vec<_> = self.unflushed_files.iter().map(|unflushed| unflushed.file.clone()).collect();
        files.push(FileToSync::Segment(Arc::clone(&self.active_file)));
        FlushHandle {
            directory: Arc::clone(&self.shared.directory),
            files,
            sync_dir: self.dir_version != self.synced_dir_version,
            dir_version: self.dir_version,
            up_to: self.end,
            truncations: self.truncations,
        }
    }

    /// Raises the recovery point after a flush, unless the log was truncated since the handle was created.
    pub fn record_flush(&mut self, flushed: CompletedFlush) {
        self.synced_dir_version = self.synced_dir_version.max(flushed.dir_version);
        if flushed.truncations != self.truncations {
            return;
        }
        self.recovery_point = self.recovery_point.max(flushed.up_to);
        self.unflushed_files.retain(|unflushed| unflushed.dir_version > flushed.dir_version);
    }

    /// Flushes all records on this thread.
    ///
    /// # Errors
    /// Fails if a file or the directory cannot be opened or fsynced. The log is read-only after a failed fsync.
    pub fn flush(&mut self) -> Result<(), FlushError> {
        let flushed = self.shared.directory.run_sync(|| self.flush_handle().sync())?;
        self.record_flush(flushed);
        Ok(())
    }

    /// Whether [`Self::close_clean`] has to flush the log.
    pub fn needs_flush_to_close(&self) -> bool {
        self.recovery_point < self.end || self.has_unflushed_segments() || self.dir_version > self.synced_dir_version
    }

    /// Flushes the log, and writes indexes and producer state. The next start may then skip recovery.
    ///
    /// Does nothing if the log has not changed since the last clean shutdown. Otherwise it usually needs one fsync, so
    /// that a broker with thousands of logs stops within seconds: producer state and indexes have checksums instead. If
    /// a loss of power destroys them, the next start rebuilds them from the batch headers of the active segment. It also
    /// does so if the volume is too full for them, which is no error.
    ///
    /// # Errors
    /// Returns [`LogError::Failed`] if the log is read-only. Also fails if the flush fails, or if indexes or producer
    /// state cannot be written for a reason other than a full volume.
    pub fn close_clean(&mut self) -> Result<(), LogError> {
        self.check_writable()?;
        self.flush_to_close()?;
        let active = self.active().clone();
        if active.size() == 0 || (self.closed_end == Some(self.end) && self.truncations == 0) {
            return Ok(());
        }
        match self.write_closing_files(&active) {
            Err(LogError::Disk(error)) if error.is_no_space() && error.operation != DiskOperation::Sync => {
                tracing::debug!(%error, "no space for the indexes of a closed log; the next start rebuilds them");
                Ok(remove_closing_indexes(&*self.disk, &self.dir, active.base_offset)?)
            }
            written => written,
        }
    }

    /// Writes the files with which the next start need not read the active segment.
    fn write_closing_files(&mut self, active: &Segment) -> Result<(), LogError> {
        let reserve = self.shared.reserve.as_ref();
        let reserve = if self.planted.has(PlantedBug::ShutdownFillsReserve) { None } else { reserve };
        if let Some(reserve) = reserve {
            reserve.check_use(&*self.disk, &self.dir, SpaceUse::Shutdown, self.space_to_seal())?;
        }
        self.write_snapshot()?;
        let mut indexes = active.with_active(|parts| parts.builder.clone().seal()).expect("the last segment is active");
        if let Some(aborted) = write_aborted_index(&*self.disk, &self.dir, active.base_offset, &indexes)? {
            // Unlike the other indexes, this one decides which records consumers see.
            aborted.sync()?;
            self.disk.sync_dir(&self.dir)?;
        }
        if self.segments.len() == 1 && indexes.last_position() == 0 && indexes.aborted.is_empty() {
            // Without an index entry the next start reads all headers anyway. The checksum shows that no file is lost.
            indexes = SegmentIndexes::new(active.base_offset);
        } else {
            write_indexes(&*self.disk, &self.dir, active.base_offset, &indexes)?;
        }
        let checksum = self.disk.open(&self.dir.join(INDEX_CHECKSUM), OpenMode::Create)?;
        checksum.write_at(&indexes.checksum(active.size()), 0)?;
        Ok(())
    }
}
