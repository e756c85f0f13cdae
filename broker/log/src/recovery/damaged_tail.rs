// SPDX-License-Identifier: Apache-2.0
//! Handles damage that recovery finds in the segments it validates, and that cannot be explained by a crash.
//!
//! Where possible, recovery keeps the intact segments after the damage. If it has to truncate the log, it saves the
//! removed bytes in files named `<offset>.log.cut`, since they may be the last copy of those records.

use crate::error::LogError;
use crate::file_names::{CUT_SUFFIX, FileKind};
use crate::partition_files::{read_producer_snapshot, retire_cut_files};
use crate::recovery::{ListedFiles, LogLoader, ValidLog};
use crate::recovery_report::LogRecoveryReport;
use odradek_disk::{DiskError, OpenMode, remove_if_exists};
use odradek_model::Offset;
use std::path::PathBuf;

/// Bytes that are copied at a time.
const COPY_BYTES: u64 = 1 << 20;

impl LogLoader<'_> {
    /// Whether the last process was killed while the kernel kept all of its writes. Then only the last batch can be torn,
    /// and each producer snapshot is as that process wrote it.
    pub(super) fn has_all_writes(&self, files: &ListedFiles) -> bool {
        let writes_survived = self.expected.is_some_and(|expected| expected.writes_survived);
        writes_survived && !self.had_clean_shutdown && !files.was_truncating && !files.had_failed_sync
    }

    /// Whether an invalid batch in the segment that ends at `next` is damage rather than an unfinished write, so that the producer
    /// snapshot at `next` is still right.
    ///
    /// After a loss of power, this holds for an fsynced segment whose damage was known before. Its indexes may not have been
    /// fsynced, so it also needs its seal, which would reveal a lost index of aborted transactions.
    pub(super) fn may_continue_at(&self, files: &ListedFiles, next: Offset) -> bool {
        let is_fsynced =
            next <= self.recovery_point && !self.had_clean_shutdown && !files.was_truncating && !files.had_failed_sync;
        let was_damaged = |(base, _): (&Offset, &u64)| {
            files.stored.latest.get(base).is_some_and(|seal| seal.end_offset == next)
                && files.damaged_before.iter().any(|offset| (*base..next).contains(offset))
        };
        self.has_all_writes(files) || (is_fsynced && files.sizes.range(..next).next_back().is_some_and(was_damaged))
    }

    /// The segment after the damage at which `valid` ends, if recovery can continue there. That needs a producer snapshot,
    /// since the damaged batches cannot be replayed. Fsyncs the damaged segment, which counts as sealed from then on.
    pub(super) fn segment_after_damage(
        &self,
        files: &ListedFiles,
        valid: &ValidLog,
    ) -> Result<Option<Offset>, LogError> {
        let next = files.sizes.range(valid.active_base + 1..).next().map(|(next, _)| *next);
        let Some(next) = next.filter(|next| self.may_continue_at(files, *next)) else { return Ok(None) };
        if read_producer_snapshot(self.disk, self.dir, next)?.is_none() {
            return Ok(None);
        }
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::AbortedIndex] {
            match self.disk.open(&kind.path(self.dir, valid.active_base), OpenMode::ReadWrite) {
                Err(error) if error.is_not_found() => {}
                opened => opened?.sync()?,
            }
        }
        Ok(Some(next))
    }

    /// Describes how the end of the log differs from the expected one, and names the file.
    pub(super) fn find_lost_tail(
        &self,
        files: &ListedFiles,
        valid: &ValidLog,
        report: &LogRecoveryReport,
    ) -> Option<String> {
        let (base, end) = (valid.active_base, valid.active.end_offset);
        let seal = files.stored.latest.get(&base);
        let was_sealed = seal.is_some_and(|seal| (seal.end_offset, seal.size) == (end, files.sizes[&base]));
        let missing = format!("{end:020}.log is missing or empty");
        match self.expected?.damage(self.had_clean_shutdown, end, report) {
            Some(damage) if report.truncation.as_ref() == Some(&damage) => Some(damage),
            Some(damage) if was_sealed || base == end => Some(format!("{damage}: {missing}")),
            Some(damage) => Some(format!("{damage}: {base:020}.log has lost its end, or {missing}")),
            None => (was_sealed && self.has_all_writes(files) && report.truncation.is_none()).then_some(missing),
        }
    }

    /// Retires the cut files of earlier starts if the replica has been in sync since. That is the case if the controller has
    /// learned of the damage, which removes the marker, and no longer lists the log as lost.
    pub(super) fn retire_stale_cut_files(&self, files: &ListedFiles) -> Result<(), DiskError> {
        if !files.has_cut_files || files.was_damaged || self.expected.is_none_or(|expected| expected.may_be_lost) {
            return Ok(());
        }
        match retire_cut_files(self.disk, self.dir) {
            // The broker has to start, even on a full volume.
            Err(error) if error.is_no_space() => {
                tracing::warn!(%error, "cannot rename the log's outdated cut files; the next start retries");
                Ok(())
            }
            retired => retired,
        }
    }

    /// Keeps the leader epochs of a damaged log if it is cut, or if some of them begin after its new `end`. They show which batches
    /// continue the log, and which other logs belong to deposed leaders.
    pub(super) fn keep_cut_epochs(&self, files: &ListedFiles, end: Offset, is_cut: bool) -> Result<(), DiskError> {
        let Some(epochs) = self.load_epochs(files)? else { return Ok(()) };
        if epochs.entries().last().is_none_or(|last| last.start_offset < end && !is_cut) {
            return Ok(());
        }
        match epochs.store_cut(self.disk, self.dir) {
            // The broker has to start, even on a full volume.
            Err(error) if error.is_no_space() => {
                tracing::error!(%error, "no space to keep the leader epochs of a damaged log; discarding them");
                Ok(())
            }
            stored => stored,
        }
    }

    /// Keeps the bytes after the last valid batch, and the later segments, under other names.
    pub(super) fn keep_cut_bytes(&self, files: &ListedFiles, valid: &ValidLog) -> Result<(), DiskError> {
        let (from, to) = (valid.active.valid_bytes, files.sizes[&valid.active_base]);
        let path = self.cut_path(valid.active.end_offset);
        let copy = || {
            let (file, mut chunk) = (self.disk.open(&path, OpenMode::Create)?, Vec::new());
            for position in (from..to).step_by(COPY_BYTES as usize) {
                chunk.clear();
                valid.active_file.read_append(&mut chunk, COPY_BYTES.min(to - position) as usize, position)?;
                file.write_at(&chunk, position - from)?;
            }
            file.truncate(to - from)?;
            file.sync()
        };
        match (from < to).then(copy) {
            // The broker has to start, also on a full volume.
            Some(Err(error)) if error.is_no_space() => {
                tracing::error!(%error, "no space to keep the damaged end of a log; discarding it");
                remove_if_exists(self.disk, &path)?;
            }
            copied => copied.unwrap_or(Ok(()))?,
        }
        for (base, _) in files.sizes.range(valid.active_base + 1..).filter(|(_, size)| **size > 0) {
            self.disk.rename(&FileKind::Log.path(self.dir, *base), &self.cut_path(*base))?;
        }
        self.disk.sync_dir(self.dir)
    }

    fn cut_path(&self, offset: Offset) -> PathBuf {
        self.dir.join(format!("{offset:020}{CUT_SUFFIX}"))
    }
}
