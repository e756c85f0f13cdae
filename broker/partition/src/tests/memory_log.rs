// SPDX-License-Identifier: Apache-2.0
//! An in-memory log that is cheap to copy, and that replaces `odradek_log::Log` and its reader in unit tests.
//!
//! It stores only the leader epoch of each record. That is enough, because an epoch has only one leader, so the epoch
//! and the offset identify a record. Each batch has one offset. Only the batches of mirrors have a [`BatchKind`] too.

#![allow(clippy::unnecessary_wraps, clippy::unused_self, reason = "the signatures are those of odradek_log")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use bytes::Bytes;
use odradek_disk::{DiskError, DiskOperation};
use odradek_log::{
    AbortedTransaction, AppendError, AppendResults, CleanableLog, CleanerOptions, CleaningPass, CleaningState,
    CompletedFlush, CountedGaps, DeletedFiles, DeletedSegments, DeletionStep, DiskAccess, EpochEntry, FileRegion,
    FlushHandle, LeaderEpochs, LocalDeletion, LogAppendInfo, LogError, LogSlice, LogState, ProducerDescription,
    ProducerSnapshot, ReadError, TimestampAndOffset, UnstableTransactions,
};
use odradek_model::{LeaderEpoch, LocalStart, Offset, ProducerIdAndEpoch, Timestamp, TopicSettings};
use odradek_records::{Batch, BatchBuilder, BatchOptions, Batches, ValidatedBatch};

/// What a batch contains. Its timestamp has this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum BatchKind {
    /// No record, since the source of a mirror had a gap here.
    Filler = -1,
    /// A record of a client.
    Produced = 0,
    /// A record of the source.
    Copied = 1,
    /// No record, since compaction has removed it in this cluster.
    Removed = 2,
}

/// What is on the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Contents {
    /// Leader epoch of each record, from offset 0 on.
    pub(super) records: Vec<LeaderEpoch>,
    /// Start offset of each leader epoch.
    pub(super) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The batches that are not [`BatchKind::Produced`].
    kinds: BTreeMap<Offset, BatchKind>,
    pub(super) removal_offset: Offset,
    /// Whether the next write of a leader fails.
    pub(super) next_write_fails: bool,
}

/// Clones share the contents.
#[derive(Clone, Debug, Default)]
pub struct MemoryLog(Arc<Mutex<Contents>>);

impl Contents {
    fn end(&self) -> Offset {
        self.records.len() as Offset
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            self.limit_removal_offset();
            self.epochs.retain(|(_, other)| *other < start_offset);
            self.epochs.push((epoch, start_offset));
        }
    }

    pub(super) fn truncate(&mut self, offset: Offset) {
        self.records.truncate(offset as usize);
        let end = self.end();
        self.epochs.retain(|(_, start)| *start < end);
        self.kinds.retain(|offset, _| *offset < end);
    }

    pub(super) fn kind(&self, offset: Offset) -> BatchKind {
        self.kinds.get(&offset).copied().unwrap_or(BatchKind::Produced)
    }

    /// Compaction removes a tombstone.
    pub(super) fn remove(&mut self, offset: Offset) {
        self.kinds.insert(offset, BatchKind::Removed);
        self.removal_offset = self.removal_offset.max(offset + 1);
    }

    fn limit_removal_offset(&mut self) {
        self.removal_offset = self.removal_offset.min(self.end());
    }

    fn fail_if_planned(&mut self) -> Result<(), AppendError> {
        if std::mem::take(&mut self.next_write_fails) {
            return Err(DiskError::new(DiskOperation::Write, Path::new("0.log"), io::Error::other("injected")).into());
        }
        Ok(())
    }
}

static NO_TRANSACTIONS: LazyLock<UnstableTransactions> = LazyLock::new(UnstableTransactions::default);

thread_local! {
    static STORED_BATCHES: RefCell<BTreeMap<(LeaderEpoch, Offset, BatchKind), Bytes>> = const { RefCell::new(BTreeMap::new()) };
    static PRODUCED_BATCH: ValidatedBatch = build_batch(BatchKind::Produced);
}

fn build_batch(kind: BatchKind) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(kind as Timestamp, None, None, &[]);
    builder.build_validated()
}

/// A batch of one record, as a client sends it.
pub(super) fn produced_batch() -> ValidatedBatch {
    PRODUCED_BATCH.with(Clone::clone)
}

/// The batch at an offset, as the leader of that epoch stored it.
pub(super) fn stored_batch(epoch: LeaderEpoch, offset: Offset, kind: BatchKind) -> Bytes {
    STORED_BATCHES.with_borrow_mut(|batches| {
        let stored = batches.entry((epoch, offset, kind)).or_insert_with(|| {
            let mut batch = build_batch(kind);
            batch.assign(offset, epoch, None);
            let whole = batch.to_vec();
            match kind {
                BatchKind::Produced | BatchKind::Copied => whole.into(),
                BatchKind::Filler | BatchKind::Removed => {
                    Batch::parse(&whole).expect("a batch").without_records().to_vec().into()
                }
            }
        });
        stored.clone()
    })
}

impl MemoryLog {
    pub(super) fn new(contents: Contents) -> Self {
        Self(Arc::new(Mutex::new(contents)))
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("no test panics while it holds the lock")
    }
}

// === as `odradek_log::Log` ===

impl MemoryLog {
    pub fn append_all(
        &mut self,
        batches: impl IntoIterator<Item = (ValidatedBatch, Timestamp)>,
        leader_epoch: LeaderEpoch,
    ) -> AppendResults {
        let mut contents = self.contents();
        if let Err(error) = contents.fail_if_planned() {
            return [Err(error)].into();
        }
        let append = |_| {
            let offset = contents.end();
            contents.assign_epoch(leader_epoch, offset);
            contents.records.push(leader_epoch);
            Ok(LogAppendInfo {
                base_offset: offset,
                last_offset: offset,
                log_append_time_ms: None,
                duplicate: false,
                may_differ_from_original: false,
                may_have_other_records: false,
                log_start_offset: 0,
            })
        };
        batches.into_iter().map(append).collect()
    }

    pub fn is_ready_to_append(&self) -> bool {
        true
    }

    pub fn state(&self) -> LogState {
        let contents = self.contents();
        let epochs = contents
            .epochs
            .iter()
            .map(|(epoch, start_offset)| EpochEntry { epoch: *epoch, start_offset: *start_offset });
        LogState { end: contents.end(), epochs: LeaderEpochs::new(epochs.collect()), ..LogState::default() }
    }

    pub fn append_copied(
        &mut self,
        batches: &[u8],
        committed: Offset,
        counted: CountedGaps,
        _now_ms: Timestamp,
    ) -> Result<Offset, AppendError> {
        let mut contents = self.contents();
        contents.fail_if_planned()?;
        contents.limit_removal_offset();
        for batch in Batches::new(batches) {
            let header = batch.expect("the network damages no batches").header;
            let (found, end) = (header.base_offset, contents.end());
            if found != end {
                return Err(AppendError::UnexpectedAppendOffset { found, end });
            }
            contents.assign_epoch(header.partition_leader_epoch, found);
            contents.records.push(header.partition_leader_epoch);
            let kinds = [BatchKind::Filler, BatchKind::Copied, BatchKind::Removed];
            let kind = kinds.into_iter().find(|kind| *kind as Timestamp == header.max_timestamp);
            contents.kinds.extend(kind.map(|kind| (found, kind)));
            if header.record_count == 0 && (counted == CountedGaps::All || found < committed) {
                contents.removal_offset = found + 1;
            }
        }
        Ok(contents.end())
    }

    pub fn truncate_to(&mut self, offset: Offset, _now_ms: Timestamp) -> Result<Offset, LogError> {
        let mut contents = self.contents();
        contents.truncate(offset);
        Ok(contents.end())
    }

    pub fn truncate_fully(&mut self, _offset: Offset, _now_ms: Timestamp) -> Result<(), LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn restart_at(
        &mut self,
        _offset: Offset,
        _producers: Option<&ProducerSnapshot>,
        _epochs: &LeaderEpochs,
        _now_ms: Timestamp,
    ) -> Result<(), LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn restore_producers(
        &mut self,
        _offset: Offset,
        _producers: &ProducerSnapshot,
        _now_ms: Timestamp,
    ) -> Result<(), LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn restore_epochs(&mut self, _remote: &LeaderEpochs) -> Result<(), LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn producers_known_from(&self) -> Offset {
        0
    }

    pub fn assign_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> Result<(), LogError> {
        self.contents().assign_epoch(epoch, start_offset);
        Ok(())
    }

    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let contents = self.contents();
        let after = contents.epochs.partition_point(|(known, _)| *known <= epoch);
        let Some((_, end)) = contents.epochs.get(after) else {
            let (last, _) = contents.epochs.last()?;
            return (*last == epoch).then_some((epoch, contents.end()));
        };
        Some((after.checked_sub(1).map_or(epoch, |at| contents.epochs[at].0), *end))
    }

    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.contents().epochs.last().map(|(epoch, _)| *epoch)
    }

    /// The search counts each election as unclean, so a confirmation would never protect a record.
    pub fn confirmed_in(&self) -> Option<LeaderEpoch> {
        None
    }

    pub fn confirm_in(&mut self, _: LeaderEpoch) -> Result<(), DiskError> {
        Ok(())
    }

    pub fn confirm_without_sync(&mut self, epoch: LeaderEpoch) -> Result<(), DiskError> {
        self.confirm_in(epoch)
    }

    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.contents().epochs.iter().rev().find(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }

    pub fn local_start(&self) -> LocalStart {
        LocalStart(0)
    }

    pub fn log_end_offset(&self) -> Offset {
        self.contents().end()
    }

    pub fn unstable_transactions(&self) -> &UnstableTransactions {
        &NO_TRANSACTIONS
    }

    pub fn forget_committed_transactions(&mut self, _high_watermark: Offset) {}

    pub fn open_transactions(&self) -> impl Iterator<Item = ProducerIdAndEpoch> {
        std::iter::empty()
    }

    pub fn producers(&self) -> impl Iterator<Item = ProducerDescription> {
        std::iter::empty()
    }

    pub fn has_open_transaction(&self, _producer: ProducerIdAndEpoch) -> bool {
        false
    }

    pub fn is_exact_retry(&self, _batch: &ValidatedBatch) -> bool {
        false
    }

    pub fn next_sequence(&self, _producer: ProducerIdAndEpoch) -> Option<i32> {
        None
    }

    pub fn may_follow_gap(&self, _batch: &ValidatedBatch) -> bool {
        false
    }

    pub fn producer_id_expiration_ms(&self) -> i64 {
        i64::MAX
    }

    pub fn open_transaction_count(&self) -> usize {
        0
    }

    pub fn producer_count(&self) -> usize {
        0
    }

    pub fn oldest_transaction_timestamp(&self) -> Option<Timestamp> {
        None
    }

    pub fn recovery_point(&self) -> Offset {
        0
    }

    pub fn first_dirty_offset(&self) -> Offset {
        0
    }

    pub fn removal_offset(&self) -> Offset {
        self.contents().removal_offset
    }

    pub fn may_have_gaps(&self) -> bool {
        self.removal_offset() > 0
    }

    pub fn hold_removals(&mut self, _is_held: bool) {}

    pub fn size_bytes(&self) -> u64 {
        0
    }

    pub fn has_failed(&self) -> bool {
        false
    }

    pub fn has_unflushed_segments(&self) -> bool {
        false
    }

    pub fn set_topic_settings(&mut self, _settings: &TopicSettings) {}

    pub fn reader(&self) -> Self {
        self.clone()
    }

    pub fn flush_handle(&self) -> FlushHandle {
        unreachable!("the search does not flush")
    }

    pub fn flush(&mut self) -> Result<(), odradek_log::FlushError> {
        Ok(())
    }

    pub fn record_flush(&mut self, _flush: CompletedFlush) {}

    pub fn advance_log_start(&mut self, _offset: Offset) -> Result<DeletedSegments, LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn skip_uploaded_below(&mut self, _offset: Offset) -> Result<DeletedSegments, LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn start_local_deletion(
        &mut self,
        _offset: Offset,
        _now_ms: Timestamp,
    ) -> Result<Option<DeletionStep>, LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn continue_local_deletion(&mut self, _deletion: LocalDeletion) -> Result<Option<DeletionStep>, LogError> {
        unreachable!("all logs start at 0")
    }

    pub fn take_deleted_files(&mut self) -> DeletedFiles {
        DeletedFiles::default()
    }

    pub fn apply_retention(&mut self, _now_ms: Timestamp, _up_to: Offset) -> Result<DeletedSegments, LogError> {
        unreachable!("the search has no retention")
    }

    pub fn cleanable(&self, _now_ms: Timestamp, _committed: Offset) -> Result<Option<CleanableLog>, LogError> {
        unreachable!("the search has no compaction")
    }

    pub fn start_cleaning(
        &self,
        _now_ms: Timestamp,
        _committed: Offset,
        _options: CleanerOptions,
    ) -> Result<Option<CleaningPass>, LogError> {
        unreachable!("the search has no compaction")
    }

    pub fn commit_cleaning(&mut self, _pass: &mut CleaningPass) -> Result<CleaningState, LogError> {
        unreachable!("the search has no compaction")
    }

    pub fn close_clean(&mut self) -> Result<(), LogError> {
        Ok(())
    }
}

// === as `odradek_log::LogReader` ===

impl MemoryLog {
    pub fn generation(&self) -> u64 {
        0
    }

    pub fn is_damaged(&self) -> bool {
        false
    }

    pub fn snapshot(&self, _generation: u64) -> Self {
        self.clone()
    }

    pub fn close(&self) {}

    pub fn set_remote_offsets(&self, _offsets: Option<Range<Offset>>) {}

    pub fn set_tiered_generation(&self, _generation: u32) {}

    pub fn is_damaged_at(&self, _offset: Offset) -> bool {
        false
    }

    pub fn is_hot(&self, _from: Offset) -> bool {
        true
    }

    pub fn read(
        &self,
        from: Offset,
        _max_bytes: usize,
        up_to: Offset,
        _min_one_batch: bool,
    ) -> Result<LogSlice, ReadError> {
        let contents = self.contents();
        let next_offset = up_to.min(contents.end());
        let batches: Vec<_> = (from..next_offset)
            .map(|offset| stored_batch(contents.records[offset as usize], offset, contents.kind(offset)))
            .collect();
        let bytes = if let [one] = &batches[..] { one.clone() } else { batches.concat().into() };
        Ok(LogSlice { bytes, base_offset: from, next_offset })
    }

    pub fn read_with(
        &self,
        from: Offset,
        max_bytes: usize,
        up_to: Offset,
        min_one_batch: bool,
        _access: DiskAccess,
    ) -> Result<LogSlice, ReadError> {
        self.read(from, max_bytes, up_to, min_one_batch)
    }

    pub fn locate(
        &self,
        _from: Offset,
        _max_bytes: usize,
        _up_to: Offset,
        _least: usize,
    ) -> Option<(FileRegion, Offset)> {
        None
    }

    pub fn locate_for_follower(
        &self,
        _from: Offset,
        _max_bytes: usize,
        _up_to: Offset,
        _least: usize,
    ) -> Option<(FileRegion, Offset)> {
        None
    }

    pub fn aborted_transactions(&self, _from: Offset, _to: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        Ok(Vec::new())
    }

    pub fn loaded_aborted_transactions(&self, _from: Offset, _to: Offset) -> Option<Vec<AbortedTransaction>> {
        Some(Vec::new())
    }

    pub fn offset_for_time_in(
        &self,
        _timestamp: Timestamp,
        _offsets: Range<Offset>,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        Ok(None)
    }

    pub fn max_timestamp_in(&self, _offsets: Range<Offset>) -> Result<Option<TimestampAndOffset>, ReadError> {
        Ok(None)
    }
}
