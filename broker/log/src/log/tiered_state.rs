// SPDX-License-Identifier: Apache-2.0
//! The leader epochs and the producer state of records that exist only in the bucket.
//!
//! A log cannot rebuild these from its segments. It receives them from its leader or from the newest uploaded object when
//! it starts in the middle of a partition, and when it has lost their files.

use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::{LogError, ReadError};
use crate::file_names::FileKind;
use crate::log::Log;
use crate::producers::{ProducerSnapshot, ProducerStateManager};
use odradek_disk::{DiskError, write_file_durably};
use odradek_model::{Offset, Timestamp};

impl Log {
    /// The producer state lacks the batches below this offset, because recovery or a truncation found no snapshot. It is 0 if
    /// nothing is known to be missing.
    pub fn producers_known_from(&self) -> Offset {
        self.producers_known_from
    }

    /// Whether the producer state lacks batches that may still be in the bucket.
    pub(crate) fn lacks_remote_producers(&self) -> bool {
        self.shared.follows_remote_record(self.producers_known_from)
    }

    /// Removes the epochs of deleted records.
    pub(super) fn trim_epochs(&mut self) {
        let local_start = self.local_start().0;
        let remote_start = self.shared.remote_offsets.lock().as_ref().map_or(local_start, |remote| remote.start);
        self.epochs.trim(remote_start, local_start);
    }

    /// Deletes all records and restarts the log at `offset`, with the producers and the epochs of the records below that
    /// offset. Both are durable before the log starts there, unless the volume is full. A crash in between leaves a prefix of
    /// the old log, so the caller has to lower its checkpoints first.
    ///
    /// # Errors
    /// Fails if the log is already read-only, or on an I/O error. An error after the first change makes the log read-only.
    pub fn restart_at(
        &mut self,
        offset: Offset,
        producers: Option<&ProducerSnapshot>,
        epochs: &LeaderEpochs,
        now_ms: Timestamp,
    ) -> Result<(), LogError> {
        assert!(epochs.entries().last().is_none_or(|last| last.start_offset < offset), "the epochs precede the log");
        self.check_writable()?;
        self.note_skipped_below(offset)?;
        self.restart_with(offset, producers, epochs, now_ms)
    }

    /// Restarts a writable log, whether the earlier records are deleted or uploaded.
    pub(super) fn restart_with(
        &mut self,
        offset: Offset,
        producers: Option<&ProducerSnapshot>,
        epochs: &LeaderEpochs,
        now_ms: Timestamp,
    ) -> Result<(), LogError> {
        self.run_truncation(|log| {
            log.begin_restart()?;
            // The old records go first, since the new epochs could make diverging ones look valid.
            let first = &log.segments[0];
            if log.segments.len() > 1 || first.size() > 0 || first.base_offset > offset {
                let base = first.base_offset.min(offset);
                log.start_empty_at(base, now_ms)?;
            }
            log.epochs.replace(epochs.clone());
            log.epochs.store_unless_disk_full(&*log.disk, &log.dir)?;
            match producers.map_or(Ok(()), |producers| log.store_snapshot(offset, producers)) {
                Err(error) if error.is_no_space() => {
                    tracing::warn!(
                        %error,
                        "disk full; the producer state of the restarted log will be read from the bucket"
                    );
                }
                stored => stored?,
            }
            log.start_empty_at(offset, now_ms)?;
            log.producers = ProducerStateManager::default();
            log.reload_producers(now_ms)
        })
    }

    /// Rebuilds the producer state from the state at `offset` and the local batches after it.
    ///
    /// # Errors
    /// Fails if `offset` is outside the log, the log is read-only, the snapshot cannot be stored, or a batch is corrupt. The
    /// state in memory is unchanged then.
    pub fn restore_producers(
        &mut self,
        offset: Offset,
        producers: &ProducerSnapshot,
        now_ms: Timestamp,
    ) -> Result<(), LogError> {
        self.check_writable()?;
        self.shared.check(offset)?;
        // A replay would take a lost segment for a gap.
        if let Some(damage) = self.shared.damage.within(&(offset..self.end)).pop() {
            return Err(ReadError::Damaged(Box::new(damage)).into());
        }
        self.store_snapshot(offset, producers)?;
        self.reload_producers(now_ms)
    }

    /// Replaces the epochs below the local start with `remote`, which has to cover the offsets up to there. Changes nothing if
    /// the local records cannot follow these epochs: such a log diverges, and its leader will truncate it.
    ///
    /// # Errors
    /// Fails if the log is read-only, or if the epochs cannot be stored.
    pub fn restore_epochs(&mut self, remote: &LeaderEpochs) -> Result<(), LogError> {
        self.check_writable()?;
        let start = self.local_start().0;
        let mut entries: Vec<_> = remote.entries().iter().copied().filter(|entry| entry.start_offset < start).collect();
        let Some(last_remote) = entries.last().map(|last| last.epoch) else { return Ok(()) };
        let first_local = self.epochs.epoch_at(start);
        if start < self.end && first_local.is_some_and(|epoch| epoch < last_remote) {
            return Ok(());
        }
        let first = first_local.map(|epoch| EpochEntry { epoch, start_offset: start });
        let later = self.epochs.entries().iter().copied().filter(|entry| entry.start_offset > start);
        entries.extend(first.into_iter().chain(later).filter(|entry| entry.epoch > last_remote));
        self.epochs.replace(LeaderEpochs::new(entries));
        self.trim_epochs();
        self.dir_version += 1;
        Ok(self.epochs.store(&*self.disk, &self.dir)?)
    }

    fn store_snapshot(&mut self, offset: Offset, producers: &ProducerSnapshot) -> Result<(), DiskError> {
        // Listed first, since the file may exist after an error, and a truncation has to delete it then.
        self.snapshots.insert(offset);
        write_file_durably(&*self.disk, &FileKind::ProducerSnapshot.path(&self.dir, offset), &producers.encode())
    }
}
