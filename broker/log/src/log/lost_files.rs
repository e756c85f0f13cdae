// SPDX-License-Identifier: Apache-2.0
//! Keeps a log usable after its files were deleted or damaged while it was open (docs/protocol/log.md, "Damage while the
//! broker runs").
//!
//! The writer's state in memory is still correct then. So the log does not fail: it records the lost batches as damaged ranges,
//! and writes the files again that describe the log as a whole.

use crate::damage::{DamageKind, LogDamage};
use crate::damaged_ranges::write_damaged_segments;
use crate::error::{LogError, is_unreadable};
use crate::file_names::FileKind;
use crate::log::{Log, create_directory};
use crate::partition_metadata::write_topic_id;
use crate::reader::LogReader;
use odradek_disk::{DiskError, OpenMode};
use odradek_model::Offset;
use std::collections::BTreeSet;
use std::ops::Range;

impl LogReader {
    /// Asks for a verification if damage can explain the failure of a write or a flush. If the error names no segment, for
    /// example because the directory is missing, the active segment is suspected.
    pub fn suspect_file(&self, error: &DiskError) {
        if is_unreadable(error) {
            let segments = self.shared.segments();
            let named = segments.iter().find(|segment| segment.path == error.path);
            self.suspect_offset(named.map_or(Offset::MAX, |segment| segment.base_offset));
        }
    }
}

impl Log {
    /// Records each segment whose file is missing as damaged, and creates an empty file for it. If there is such a segment, also
    /// creates the directory and the other files that a start needs to recognise the log and its loss. Blocks.
    ///
    /// # Errors
    /// Fails if the log is read-only, if the whole data directory is missing, or on an I/O error. The call may be repeated.
    pub fn replace_lost_files(&mut self) -> Result<(), LogError> {
        self.check_writable()?;
        let entries = match self.disk.list(&self.dir) {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed?,
        };
        let files = entries.iter().filter_map(|entry| FileKind::parse(&entry.name));
        let present: BTreeSet<Offset> =
            files.filter(|(kind, _)| *kind == FileKind::Log).map(|(_, base)| base).collect();
        // A failed deletion may have removed the files of segments below the log start.
        let first = self.segments.partition_point(|segment| segment.base_offset <= self.local_start().0);
        let live = first.saturating_sub(1)..self.segments.len();
        let lost: Vec<usize> = live.filter(|at| !present.contains(&self.segments[*at].base_offset)).collect();
        if lost.is_empty() {
            return Ok(());
        }
        // The damage is recorded even if nothing can be written.
        let rewritten = self.rewrite_log_files();
        for at in &lost {
            self.record_whole_segment(*at, DamageKind::Missing, "the file is missing")?;
        }
        rewritten?;
        for segment in lost.into_iter().map(|at| &self.segments[at]) {
            self.disk.open(&segment.path, OpenMode::Create)?;
            if let Some(file) = segment.active_file() {
                file.mark_damaged();
            }
        }
        self.dir_version += 1;
        Ok(())
    }

    /// Writes the files that belong to no segment, and the snapshot of an empty active segment.
    fn rewrite_log_files(&mut self) -> Result<(), LogError> {
        // Without its data directory, the broker may have lost the whole volume.
        if self.dir.parent().map_or(Ok(true), |data| self.disk.exists(data))? {
            create_directory(&*self.disk, &self.dir, self.shared.reserve.as_deref())?;
        }
        write_topic_id(&*self.disk, &self.dir, self.topic_id)?;
        self.store_all_seals();
        self.epochs.mark_file_stale();
        self.epochs.store(&*self.disk, &self.dir)?;
        if let Some(offset) = self.removals.stored {
            self.store_removal_offset(offset)?;
        }
        self.rewrite_confirmation()?;
        self.closed_end = None;
        if self.snapshots.remove(&self.end) {
            self.try_write_snapshot();
        }
        Ok(())
    }

    /// The offsets of the segment with this index.
    fn offsets_of(&self, at: usize) -> Range<Offset> {
        self.segments[at].base_offset..self.segments.get(at + 1).map_or(self.end, |next| next.base_offset)
    }

    fn record_whole_segment(&self, at: usize, kind: DamageKind, reason: &str) -> Result<(), LogError> {
        let (file, offsets) = (self.segments[at].path.clone(), self.offsets_of(at));
        if !offsets.is_empty() {
            let damage = LogDamage { file, offsets: offsets.clone(), kind, reason: reason.to_owned() };
            self.shared.record_damage(&offsets, vec![damage.into()], || Ok(()))?;
        }
        Ok(())
    }

    /// Flushes the log for a clean shutdown. If the flush finds damage, the next start verifies that segment. A damaged active
    /// segment is sealed, since a start would cut the last segment at its damage.
    pub(super) fn flush_to_close(&mut self) -> Result<(), LogError> {
        let mut found = BTreeSet::new();
        // Each further round has found damage in another file.
        loop {
            if self.shared.damage.has_any_from(self.active().base_offset) {
                self.replace_lost_files()?;
                match self.roll(self.end, self.active().last_append_ms()) {
                    Err(error) if error.is_no_space() && !self.has_failed() => {}
                    rolled => rolled?,
                }
            }
            let Some(Err(error)) = self.needs_flush_to_close().then(|| self.flush()) else { break };
            if !error.is_damage() || !found.insert(error.0.path.clone()) {
                return Err(LogError::Disk(error.0));
            }
            self.replace_lost_files()?;
            if let Some(at) = self.segments.iter().position(|segment| segment.path == error.0.path) {
                self.record_whole_segment(at, DamageKind::Corrupt, &error.0.source.to_string())?;
            }
        }
        if !found.is_empty() {
            // The readers are closed by now, which has stopped the automatic updates of this file.
            let offsets: Vec<Offset> = self.reader().damage().iter().map(|damage| damage.offsets.end - 1).collect();
            write_damaged_segments(&self.shared.directory, &offsets)?;
        }
        Ok(())
    }
}
