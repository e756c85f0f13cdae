// SPDX-License-Identifier: Apache-2.0
//! The writer's part in detecting and repairing damage.
//!
//! The writer keeps `segment-seals` up to date, records the damage that recovery has found, and replaces the files that
//! a verification has found to be wrong.

use crate::epochs::LeaderEpochs;
use crate::error::LogError;
use crate::log::Log;
use crate::partition_files::replace_indexes;
use crate::planted::PlantedBug;
use crate::recovery::Integrity;
use crate::seals::{SegmentSeal, StoredSeals};
use crate::verification::{VerificationStep, VerifiedSegment};
use odradek_disk::DiskError;
use std::sync::Arc;

/// The file is rewritten once it has `2 * segments + SPARE_ENTRIES` entries. So a roll writes less than three
/// entries on average, and a short log rewrites the file only after 64 rolls.
const SPARE_ENTRIES: usize = 64;

impl Log {
    /// Replaces the [wrong files](VerifiedSegment::wrong_files) of a verification with those that it has derived from the
    /// batches. Does nothing if the segment has left the log since. Blocks for a few fsyncs.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if a file cannot be written. Each file is then either unchanged or correct.
    pub fn rebuild_files(&mut self, verified: &VerifiedSegment) -> Result<(), LogError> {
        self.check_writable()?;
        let VerifiedSegment { segment, next_offset, .. } = verified;
        let is_listed = self.segments.iter().any(|listed| Arc::ptr_eq(listed, segment));
        if !is_listed || self.shared.guard.check(verified.generation).is_err() {
            return Ok(());
        }
        if let Some(indexes) = &verified.indexes {
            replace_indexes(&*self.disk, &self.dir, segment.base_offset, indexes)?;
            let mut seal = SegmentSeal::of(segment.base_offset, *next_offset, segment.size(), indexes);
            seal.is_rewritten = segment.stored_seal().is_some_and(|stored| stored.is_rewritten);
            segment.adopt_indexes(seal, indexes, &self.cache);
            self.store_seal(&seal);
        }
        if let Some(found) = &verified.epochs {
            self.epochs.correct(found, *next_offset);
            self.trim_epochs();
            self.dir_version += 1;
            self.epochs.store(&*self.disk, &self.dir)?;
        }
        for file in &verified.wrong_files {
            tracing::warn!(file = %file.display(), "file was missing or contradicted the batches; rebuilt it");
        }
        Ok(())
    }

    /// Stores the seals and records the damage that recovery has found, and verifies the suspected segments.
    pub(super) fn adopt_integrity(&mut self, integrity: Integrity) -> Result<(), LogError> {
        let Integrity { stored_seals, damaged_before, suspected, damage } = integrity;
        self.adopt_seals(&stored_seals)?;
        if damage.is_empty() && suspected.is_empty() {
            return Ok(());
        }
        self.shared.damage.hold_file();
        self.shared.add_damage(damage);
        let mut verified_end = 0;
        // An offset below the log start counts too: recovery has not validated the later batches of its segment.
        for offset in suspected {
            let segment = self.segments.iter().rfind(|segment| segment.base_offset <= offset);
            let Some(base) = segment.map(|segment| segment.base_offset).filter(|_| offset >= verified_end) else {
                continue;
            };
            let epochs = LeaderEpochs::clone(&self.epochs);
            let Some(mut verification) = self.reader().verify_segment(base, self.end, epochs)? else { break };
            let verified = loop {
                if let VerificationStep::Done(verified) = verification.run_step(u64::MAX)? {
                    break verified;
                }
            };
            verified_end = verified.next_offset;
            match self.rebuild_files(&verified) {
                // The log must open, so that retention can free space. The scrubber tries again.
                Err(error) if error.is_no_space() => tracing::warn!(%error, "disk full; cannot rebuild a wrong file"),
                rebuilt => rebuilt?,
            }
        }
        self.shared.damage.release_file(&self.shared.directory, damaged_before);
        Ok(())
    }

    /// Makes the file of the seals match the log after recovery. Writes nothing if it does.
    fn adopt_seals(&mut self, stored: &StoredSeals) -> Result<(), DiskError> {
        self.seals = stored.writer();
        // A seal of the active segment would suggest to the next start that a later segment is lost.
        let is_stale = stored.latest.range(self.active().base_offset..).next().is_some();
        // A power loss must not bring back a higher log start, which would hide the records that are appended from now on.
        let has_other_start = stored.log_start.is_none_or(|start| start > self.local_start().0);
        if is_stale || has_other_start {
            self.discard_seals_outside_truncation()?;
            self.store_all_seals();
            return Ok(());
        }
        let mut changed = self.present_seals();
        changed.retain(|seal| stored.latest.get(&seal.base_offset) != Some(seal));
        report_failure(self.seals.append((&*self.disk, &self.dir), &changed));
        if stored.log_start == Some(self.local_start().0) { Ok(()) } else { self.store_log_start(false) }
    }

    /// Stores the seal of a segment that has just entered the list.
    pub(crate) fn store_seal(&mut self, seal: &SegmentSeal) {
        // The entries of replaced segments are the only evidence of an outdated one, so they stay while the log is damaged.
        let has_room = |entries| entries < 2 * self.segments.len() + SPARE_ENTRIES || self.shared.is_damaged();
        if self.seals.entries().is_some_and(has_room) {
            match self.seals.append((&*self.disk, &self.dir), &[*seal]) {
                // The earlier segments may be gone too. Without the seals, a start would take their loss for a deletion.
                Err(error) if error.is_not_found() => {
                    self.reader().suspect_file(&error);
                    self.store_all_seals();
                }
                appended => report_failure(appended),
            }
        } else {
            self.store_all_seals();
        }
    }

    /// Stores the log start offset. If segments are to be deleted, it has to be durable first: a start takes a first
    /// segment above the stored offset for the loss of earlier ones. Works on a full disk.
    pub(super) fn store_log_start(&mut self, precedes_deletion: bool) -> Result<(), DiskError> {
        if self.planted.has(PlantedBug::LogStartNotStored) {
            return Ok(());
        }
        if self.seals.entries().is_none() {
            self.store_all_seals();
        }
        match self.seals.write_log_start((&*self.disk, &self.dir), self.local_start().0, precedes_deletion) {
            Ok(()) => Ok(()),
            failed @ Err(_) => {
                report_failure(failed);
                self.discard_seals_outside_truncation()
            }
        }
    }

    /// To be called before a truncation that unseals a segment or lowers the log start. [`Self::store_all_seals`] follows it.
    pub(super) fn discard_seals(&mut self) -> Result<(), DiskError> {
        self.seals.discard((&*self.disk, &self.dir))
    }

    /// The marker makes the next start fsync the directory if this process is killed before it has done that.
    pub(super) fn discard_seals_outside_truncation(&mut self) -> Result<(), DiskError> {
        if self.seals.entries().is_some() {
            self.with_truncation_marker(Self::discard_seals)??;
        }
        Ok(())
    }

    /// A log with one segment and no deleted records needs no file, and most logs of an idle broker are like that.
    pub(super) fn store_all_seals(&mut self) {
        let log_start = self.local_start().0;
        if self.segments.len() > 1 || log_start > self.segments[0].base_offset {
            let seals = self.present_seals();
            report_failure(self.seals.write_all((&*self.disk, &self.dir), log_start, &seals));
        }
    }

    fn present_seals(&self) -> Vec<SegmentSeal> {
        self.segments.iter().filter_map(|segment| segment.stored_seal()).collect()
    }
}

fn report_failure(written: Result<(), DiskError>) {
    if let Err(error) = written {
        tracing::warn!(%error, "cannot update the seals of a log; the next start reads the ends of its segments instead");
    }
}
