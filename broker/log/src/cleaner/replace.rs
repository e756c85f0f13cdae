// SPDX-License-Identifier: Apache-2.0
//! Replaces segments of the log with a cleaned segment, following the steps in `segment_replacement`. Readers that
//! still hold the old segments continue to read the old files.

use crate::cleaner::output::CleanedSegment;
use crate::cleaner::{CleaningPass, Phase};
use crate::error::LogError;
use crate::file_names::{FileKind, aborted_swap_path, swap_path};
use crate::log::Log;
use crate::planted::PlantedBug;
use crate::segment::Segment;
use crate::segment_replacement::complete_replacement;
use odradek_disk::{DiskError, remove_if_exists};
use odradek_model::Offset;
use std::ops::Range;
use std::sync::Arc;

/// State of a pass after [`Log::commit_cleaning`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CleaningState {
    /// Call [`CleaningPass::run_step`] again.
    Running,
    /// The pass is complete.
    Complete,
    /// The log was truncated or found damaged meanwhile, its compaction settings have changed, or the pass has failed. Drop it.
    Abandoned,
}

impl Log {
    /// Replaces segments with the cleaned one that the pass has prepared, or records the end of the pass. Takes a few
    /// milliseconds: it renames and deletes files, and fsyncs the directory.
    ///
    /// If retention has deleted one of the segments, the log does not change, and the pass cleans the remaining ones
    /// again.
    ///
    /// # Errors
    /// Fails if the log is read-only, or on an I/O error, which may make it read-only ([`Log::has_failed`]).
    pub fn commit_cleaning(&mut self, pass: &mut CleaningPass) -> Result<CleaningState, LogError> {
        self.check_writable()?;
        // The new settings may keep records that the pass has dropped.
        let has_new_settings = self.settings.compaction != pass.settings.compaction;
        if has_new_settings || self.truncations != pass.truncations || self.shared.is_damaged() {
            return Ok(CleaningState::Abandoned);
        }
        match std::mem::replace(&mut pass.phase, Phase::Failed) {
            Phase::Replace(cleaned) => {
                self.removals.extend_compacted(pass.filter.mapped_end.max(cleaned.end_offset));
                self.record_removals(pass.filter.removal_offset)?;
                let is_replaced = self.replace_segments(&cleaned)?;
                pass.phase = Phase::Group(if is_replaced { cleaned.end_offset } else { cleaned.base_offset });
                pass.replaced = Some(cleaned);
                Ok(CleaningState::Running)
            }
            Phase::Complete => {
                // After a kill, the checkpointed first dirty offset may lie before a tombstone that was held. This pass has
                // then only compared it with earlier records, and the next one removes it.
                let is_pending =
                    pass.filter.has_kept_expired || (self.removals.is_pending && pass.filter.has_kept_dirty);
                let is_pending = is_pending && !self.planted.has(PlantedBug::NoPassAfterHold);
                self.removals.set_pending(is_pending);
                self.record_removals(0)?;
                self.first_dirty_offset = pass.filter.mapped_end;
                pass.phase = Phase::Complete;
                Ok(CleaningState::Complete)
            }
            Phase::Failed => Ok(CleaningState::Abandoned),
            running @ (Phase::Map(..) | Phase::Group(_) | Phase::Copy(_)) => {
                pass.phase = running;
                Ok(CleaningState::Running)
            }
        }
    }

    /// Returns false if a segment is no longer there.
    fn replace_segments(&mut self, cleaned: &CleanedSegment) -> Result<bool, LogError> {
        let sources = &cleaned.sources;
        let first = self.segments.iter().position(|segment| Arc::ptr_eq(segment, &sources[0].0));
        // Retention deletes only the oldest segments, so all others are there if the first one is.
        let Some(first) = first else { return Ok(false) };
        self.swap_segments(first..first + sources.len(), cleaned)?;
        // The pass has dropped the damage below the log start.
        self.shared
            .forget_damage(cleaned.base_offset..cleaned.end_offset.min(self.local_start().0).max(cleaned.base_offset));
        Ok(true)
    }

    /// Replaces the sealed segments with these indexes in the list by a cleaned or repaired one.
    pub(crate) fn swap_segments(&mut self, replaced: Range<usize>, cleaned: &CleanedSegment) -> Result<(), LogError> {
        let (sources, old) = (&cleaned.sources, self.segments[replaced.clone()].to_vec());
        // The fsyncs of the directory open it.
        self.check_free_files(2)?;
        let (base, end) = (cleaned.base_offset, cleaned.end_offset);
        let swap = swap_path(&self.dir, base, end);
        let renamed = self.prepare_aborted_index(cleaned).and_then(|()| self.disk.rename(&cleaned.log.path, &swap));
        if let Err(error) = renamed {
            // Usually the disk is full. If the name is certainly not there, nothing has happened.
            let aborted = aborted_swap_path(&self.dir, base);
            if let Err(error) = [&swap, &aborted].into_iter().try_for_each(|path| remove_if_exists(&*self.disk, path)) {
                return self.fail_replacement(error);
            }
            return Err(error.into());
        }
        // Before the files change: a reader with the old segment list may open them any time.
        for (segment, loaded) in sources {
            segment.keep_replaced(Arc::clone(loaded));
        }
        if sources.is_empty() {
            // Readers of a repaired segment may open the new file, whose batches are at the same positions.
            old[0].mark_deleted(&self.cache);
        }
        let completed = self.disk.sync_dir(&self.dir).and_then(|()| {
            let covered = old.iter().map(|segment| segment.base_offset);
            complete_replacement(&*self.disk, &self.dir, (base, end), covered)
        });
        if let Err(error) = completed {
            return self.fail_replacement(error);
        }
        let renamed = cleaned
            .indexes
            .iter()
            .try_for_each(|(kind, index)| self.disk.rename(&index.path, &kind.path(&self.dir, base)));
        if let Err(error) = renamed {
            tracing::warn!(%error, "cannot rename the indexes of a cleaned segment; readers will rebuild them");
        }
        let last_append_ms = old[old.len() - 1].last_append_ms();
        let segment = Segment::sealed(&self.dir, base, cleaned.size, self.cache.next_id(), last_append_ms);
        self.segments.splice(replaced, [Arc::new(segment.with_aborted(cleaned.has_aborted).with_seal(cleaned.seal))]);
        self.shared.set_segments(&self.segments);
        for segment in &old {
            segment.mark_deleted(&self.cache);
        }
        self.store_seal(&cleaned.seal);
        self.remove_snapshots_within(base, end);
        self.dir_version += 1;
        Ok(())
    }

    /// Makes the index of aborted transactions durable under its name for the replacement, before that is decided.
    fn prepare_aborted_index(&self, cleaned: &CleanedSegment) -> Result<(), DiskError> {
        let Some(aborted) = &cleaned.aborted else { return Ok(()) };
        self.disk.rename(&aborted.path, &aborted_swap_path(&self.dir, cleaned.base_offset))?;
        self.disk.sync_dir(&self.dir)
    }

    /// Disk and memory may differ now. Recovery completes the replacement.
    fn fail_replacement(&self, error: DiskError) -> Result<(), LogError> {
        tracing::error!(
            %error, dir = %self.dir.display(),
            "cannot replace segments with a cleaned one; log is read-only until the broker restarts"
        );
        self.shared.directory.mark_failed();
        Err(error.into())
    }

    /// Deletes producer snapshots inside a merged segment, which would otherwise stay for as long as the segment. All
    /// uses start at the beginning of a segment or need only the newest one.
    fn remove_snapshots_within(&mut self, base: Offset, end: Offset) {
        for offset in self.snapshots.range(base + 1..end).copied().collect::<Vec<_>>() {
            match remove_if_exists(&*self.disk, &FileKind::ProducerSnapshot.path(&self.dir, offset)) {
                Ok(()) => drop(self.snapshots.remove(&offset)),
                Err(error) => tracing::warn!(%error, "cannot delete an old producer state snapshot"),
            }
        }
    }
}
