// SPDX-License-Identifier: Apache-2.0
//! Restores the leader epochs and the producer state when a log is opened: loads their files, and then replays the
//! batches that those files do not cover.

use crate::aborted::AbortedTransaction;
use crate::batch_order::BatchOrder;
use crate::epochs::{EpochEntry, LeaderEpochCache, LeaderEpochs, may_be_bit_flip};
use crate::error::LogError;
use crate::file_names::FileKind;
use crate::partition_files::{read_indexes, read_producer_snapshot, write_producer_snapshot};
use crate::planted::PlantedBug;
use crate::producers::ProducerReplay;
use crate::recovery::{ListedFiles, LogLoader, ProgressReporter};
use crate::recovery_report::LogRecoveryReport;
use crate::salvage::{BaseOffset, visit_batches};
use crate::scan::{BatchScanner, ScanError};
use crate::segment::Segment;
use odradek_disk::{DiskError, OpenMode};
use odradek_model::{LeaderEpoch, Offset, ProducerId};
use odradek_records::{BatchHeader, ControlRecord};
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// Leader epochs and producer state, up to the last replayed batch.
pub(super) struct ReplayedState {
    pub(super) epochs: LeaderEpochCache,
    /// Whether the file of the epochs is missing or corrupt, so that all batches must be replayed.
    pub(super) epochs_missing: bool,
    /// The latest epoch in the file.
    latest_stored: Option<LeaderEpoch>,
    /// The epochs in the file.
    stored: LeaderEpochs,
    /// The offsets for which no crash can have made the file outdated.
    trusted: Range<Offset>,
    /// The stored epoch and the own epoch of the last two batches with a trusted one.
    last_epochs: [Option<(LeaderEpoch, LeaderEpoch)>; 2],
    /// The epoch of the batch after these two.
    next_epoch: Option<LeaderEpoch>,
    /// The highest epoch that the metadata or the file knows.
    max_epoch: LeaderEpoch,
    /// The previous batch, if it claimed to begin an epoch that the file lacks.
    unconfirmed: Option<EpochEntry>,
    /// The batch before that, if the previous one has disproved such a claim.
    disproved: Option<EpochEntry>,
    /// The offset of the last batch whose epoch may be corrupt. A verification decides whether the batch or the file is wrong.
    pub(super) doubtful: Option<Offset>,
    pub(super) producers: ProducerReplay,
}

impl ReplayedState {
    /// Base offset of the first segment with batches that the files lack.
    pub(super) fn first_segment_to_replay(&self, bases: &[Offset]) -> Offset {
        let from = if self.epochs_missing { bases[0] } else { self.producers.from };
        let after = bases.partition_point(|base| *base <= from);
        bases[after.saturating_sub(1)]
    }

    /// Whether the file of the epochs has to be rebuilt, because it is an older copy or corrupt. A neighbour with the same epoch
    /// confirms the last batch with a trusted epoch.
    pub(super) fn contradicts_epochs(&self) -> bool {
        let [previous, Some((stored, epoch))] = self.last_epochs else { return false };
        let is_confirmed = previous.is_some_and(|(_, previous)| previous == epoch) || self.next_epoch == Some(epoch);
        let is_credible = if self.trusted.end == Offset::MAX {
            epoch <= self.max_epoch && !may_be_bit_flip(stored, epoch)
        } else {
            // After a loss of power the lower epoch wins, since one that is too high would let a short log win the election. But
            // either neighbour can confirm the file.
            epoch < stored && self.next_epoch < Some(stored) && previous.is_none_or(|(_, previous)| previous != stored)
        };
        epoch >= 0 && stored != epoch && (is_confirmed || is_credible)
    }

    /// The epoch that the file has for a batch, unless a crash can have made that outdated.
    fn trusted_epoch(&self, header: &BatchHeader) -> Option<LeaderEpoch> {
        self.stored.epoch_at(header.last_offset()).filter(|_| self.trusted.contains(&header.last_offset()))
    }

    /// Removes the epochs that contradict a batch: a power loss has brought back the file from before a truncation.
    pub(super) fn remove_stale_epochs(&mut self, header: &BatchHeader) {
        if self.trusted_epoch(header).is_some() {
            return;
        }
        let (epoch, stored) = (header.partition_leader_epoch, self.epochs.epoch_at(header.last_offset()));
        if epoch >= 0 && stored.is_some_and(|stored| stored != epoch) && self.epochs.latest() >= Some(epoch) {
            self.epochs.truncate_from_end(header.base_offset - 1);
            self.epochs.mark_file_stale();
        }
    }

    /// Updates leader epochs and producer state from a batch in the log. An epoch starts with its first batch, which
    /// compaction therefore keeps.
    ///
    /// Returns the transaction that the batch aborts.
    pub(super) fn replay(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
    ) -> Option<AbortedTransaction> {
        let epoch = header.partition_leader_epoch;
        if let Some(stored) = self.trusted_epoch(header) {
            self.last_epochs = [self.last_epochs[1], Some((stored, epoch))];
            self.doubtful = (stored != epoch).then(|| header.last_offset()).or(self.doubtful);
        } else if epoch >= 0 && !self.is_trimmed(header) {
            self.next_epoch = self.next_epoch.or(self.last_epochs[1].map(|_| epoch));
            self.learn_epoch(EpochEntry { epoch, start_offset: header.base_offset });
        }
        self.producers.apply(header, control)
    }

    /// Whether the file omits the epoch of this batch only because its records are deleted.
    fn is_trimmed(&self, header: &BatchHeader) -> bool {
        self.latest_stored.is_some() && header.last_offset() < self.trusted.start.min(self.trusted.end)
    }

    /// Takes the epoch of a batch for which the file may be outdated. No checksum covers it, and an epoch that is too high would let a
    /// short log win an election. So the next batch can disprove it, and has to confirm it if no leader is known to have had it.
    fn learn_epoch(&mut self, batch: EpochEntry) {
        // Among the epochs 2, 1 and 2, the majority decides.
        let outvoted = self.disproved.take().filter(|first| first.epoch == batch.epoch);
        let previous = self.unconfirmed.take();
        if let Some(first) = outvoted.or(previous) {
            let earlier = self.epochs.epoch_at(first.start_offset - 1).unwrap_or(0);
            if batch.epoch == first.epoch {
                self.epochs.assign(first.epoch, first.start_offset);
            } else if (earlier..first.epoch).contains(&batch.epoch) {
                self.epochs.truncate_from_end(first.start_offset - 1);
                (self.disproved, self.doubtful) = (Some(first), Some(first.start_offset));
            }
        }
        let latest = self.epochs.latest();
        if latest >= Some(batch.epoch) {
            return;
        }
        self.unconfirmed = Some(batch);
        if batch.epoch <= self.max_epoch {
            self.epochs.assign(batch.epoch, batch.start_offset);
        } else {
            // Even the first batch gets an epoch, since no leader could tell otherwise whether this log diverges.
            self.epochs.assign(latest.unwrap_or(0), batch.start_offset);
            self.doubtful = Some(batch.start_offset);
        }
    }
}

/// Verifies the checksums of the batches in a sealed segment that may begin a transaction. A corrupt producer id or flag would
/// hide that transaction, or open one that never ends.
#[derive(Default)]
pub(super) struct TransactionVerifier {
    /// Producers with an intact batch outside a transaction, which therefore have none. The producer state has each of them too.
    idempotent: BTreeSet<ProducerId>,
}

impl TransactionVerifier {
    pub(super) fn verify(&mut self, scanner: &mut BatchScanner<'_>, header: &BatchHeader) -> Result<(), ScanError> {
        if header.is_transactional() {
            scanner.batch(header)?.verify()?;
        } else if header.producer_id >= 0 && !self.idempotent.contains(&header.producer_id) {
            scanner.batch(header)?.verify()?;
            self.idempotent.insert(header.producer_id);
        }
        Ok(())
    }
}

impl LogLoader<'_> {
    /// Loads the leader epochs, and the newest valid producer snapshot with one of the `usable` offsets.
    pub(super) fn load_state(
        &self,
        usable: RangeInclusive<Offset>,
        files: &mut ListedFiles,
        report: &mut LogRecoveryReport,
    ) -> Result<ReplayedState, LogError> {
        let stored = self.load_epochs(files)?;
        let epochs_missing = stored.is_none();
        if epochs_missing {
            report.rebuilt.push("leader-epoch-checkpoint".to_owned());
        }
        let epochs = stored.unwrap_or_else(LeaderEpochCache::empty);
        let latest_stored = epochs.latest();
        let producers = self.load_producer_snapshot(usable, &mut files.snapshots, report)?;
        let stored = LeaderEpochs::clone(&epochs);
        let is_complete = self.had_clean_shutdown || self.has_all_writes(files);
        let trusted = self.log_start..if is_complete { Offset::MAX } else { self.recovery_point };
        let max_epoch = self.expected.map_or(LeaderEpoch::MAX, |expected| expected.max_epoch);
        Ok(ReplayedState {
            epochs,
            epochs_missing,
            latest_stored,
            stored,
            trusted,
            last_epochs: [None; 2],
            next_epoch: None,
            max_epoch: max_epoch.max(latest_stored.unwrap_or(0)),
            unconfirmed: None,
            disproved: None,
            doubtful: None,
            producers,
        })
    }

    /// `None` if the file is lost or corrupt. A log without batches needs none.
    pub(super) fn load_epochs(&self, files: &ListedFiles) -> Result<Option<LeaderEpochCache>, DiskError> {
        if files.has_epoch_checkpoint {
            return LeaderEpochCache::load(self.disk, self.dir);
        }
        Ok(files.sizes.values().all(|size| *size == 0).then(LeaderEpochCache::without_file))
    }

    /// Makes the epochs match the log, and writes the file if it may differ. Returns whether it did.
    pub(super) fn store_epochs(
        &self,
        state: &mut ReplayedState,
        segments: &[Arc<Segment>],
        (log_start, log_end): (Offset, Offset),
    ) -> Result<bool, DiskError> {
        // Store epochs found in batches before a flush raises the recovery point: later recoveries do not read those
        // batches.
        let has_new = state.epochs.latest() != state.latest_stored;
        let is_truncated = state.epochs.truncate_from_end(log_end);
        let has_earlier = self.restore_oldest_epochs(&mut state.epochs, segments, (log_start, log_end))?;
        state.epochs.trim(if self.is_tiered { 0 } else { log_start }, log_start);
        let differs = state.epochs_missing || has_new || is_truncated || has_earlier || state.epochs.needs_store();
        if differs {
            state.epochs.store_unless_disk_full(self.disk, self.dir)?;
        }
        Ok(differs)
    }

    /// Starts a replay at the newest valid producer snapshot, or at the first segment. Deletes the snapshots that are not
    /// `usable`. Those below the first segment lack deleted batches, so valid sequence numbers would be rejected
    /// (`ProducerStateManager.truncateAndReload`).
    fn load_producer_snapshot(
        &self,
        usable: RangeInclusive<Offset>,
        snapshots: &mut BTreeSet<Offset>,
        report: &mut LogRecoveryReport,
    ) -> Result<ProducerReplay, LogError> {
        for stale in snapshots.iter().copied().filter(|at| !usable.contains(at)).collect::<Vec<_>>() {
            self.remove_snapshot(stale, snapshots)?;
        }
        while let Some(offset) = snapshots.last().copied() {
            if let Some(producers) = read_producer_snapshot(self.disk, self.dir, offset)? {
                return Ok(ProducerReplay::new(producers, offset));
            }
            let path = FileKind::ProducerSnapshot.path(self.dir, offset);
            tracing::warn!(path = %path.display(), "producer state snapshot is corrupt; using an older one");
            report.rebuilt.push(format!("{offset:020}.snapshot"));
            self.remove_snapshot(offset, snapshots)?;
        }
        let from = *usable.start();
        let from = if self.planted.has(PlantedBug::BatchAtLogStartSkipped) { self.log_start } else { from };
        Ok(ProducerReplay::without_snapshot(from))
    }

    /// Writes the snapshot before a checked segment again. It is all that remains of the producers once retention has deleted
    /// the earlier segments.
    pub(super) fn restore_snapshot(&self, base: Offset, replay: &ProducerReplay, snapshots: &mut BTreeSet<Offset>) {
        let would_hide_loss = self.is_tiered && replay.known_from > 0;
        if would_hide_loss || !replay.unconfirmed_transactions().is_empty() {
            return;
        }
        match write_producer_snapshot(self.disk, self.dir, base, &replay.producers) {
            Ok(_) => drop(snapshots.insert(base)),
            Err(error) => {
                tracing::warn!(%error, "failed to write producer state snapshot; recovery will replay batches");
            }
        }
    }

    /// Replays the segments with these base offsets, which were fsynced.
    ///
    /// # Errors
    /// Fails on an I/O error, and with `UnknownProducerState` if the producer snapshot does not cover a corrupt batch.
    pub(super) fn replay_fsynced(
        &self,
        files: &ListedFiles,
        bases: Range<Offset>,
        state: &mut ReplayedState,
        progress: &mut ProgressReporter<'_>,
    ) -> Result<(), LogError> {
        let sizes = &files.sizes;
        for (&base, &size) in sizes.range(bases) {
            let before = progress.progress.done;
            let order = BatchOrder::of_listed(base, sizes);
            let skipped_to = self.replay_segment(order, state.producers.from, &mut |header, control, position| {
                state.replay(header, control);
                progress.set_done(before + position);
            })?;
            progress.set_done(before + size);
            let has_hole = files.has_damage_within(state.producers.from.max(base)..order.end_offset);
            if skipped_to > Some(state.producers.from) || (has_hole && state.producers.from < order.end_offset) {
                return Err(LogError::UnknownProducerState { segment: FileKind::Log.path(self.dir, base) });
            }
        }
        Ok(())
    }

    /// Calls `replay` with each batch of an fsynced segment that a read can reach, and its position. Reads fail at a corrupt
    /// header, and work again from the next index entry on. Returns the offset after the last batch that it had to skip.
    ///
    /// Applies a [`TransactionVerifier`] to the batches from `verify_from` on.
    pub(super) fn replay_segment(
        &self,
        order: BatchOrder,
        verify_from: Offset,
        replay: &mut dyn FnMut(&BatchHeader, Option<ControlRecord>, u64),
    ) -> Result<Option<Offset>, LogError> {
        let base = order.next_offset;
        let file = self.disk.open(&FileKind::Log.path(self.dir, base), OpenMode::Read)?;
        let mut scanner = BatchScanner::headers(&*file, 0, order.size);
        let mut skipped_to: Option<Offset> = None;
        let mut stored = None;
        let mut verifier = TransactionVerifier::default();
        // The last position that is known to start a batch. A corrupt length leads the scanner beyond later ones.
        let mut known = 0;
        loop {
            // The end of a batch with a valid header and a wrong checksum: reads work again from there.
            let mut corrupt_end = None;
            let replayed = visit_batches(&mut scanner, order, |scanner, header, base_offset| {
                known = scanner.position();
                let mut verify = || {
                    if header.base_offset >= verify_from {
                        verifier.verify(scanner, header)?;
                    }
                    scanner.verified_control(header, order.end_offset)
                };
                let control = verify().inspect_err(|_| corrupt_end = Some(known + header.size_bytes() as u64))?;
                if base_offset == BaseOffset::Stored {
                    skipped_to = skipped_to.map(|offset| offset.min(header.base_offset));
                }
                replay(header, control, known);
                Ok(())
            });
            match replayed {
                Ok(()) => return Ok(skipped_to),
                Err(ScanError::Disk(error)) => return Err(error.into()),
                Err(ScanError::Batch(error)) if stored.is_none() => {
                    tracing::error!(
                        dir = %self.dir.display(), base_offset = base, position = scanner.position(), %error,
                        "fsynced segment is corrupt; reads at this position will fail"
                    );
                    stored = read_indexes(self.disk, self.dir, base, order.size)?;
                }
                Err(ScanError::Batch(_)) => {}
            }
            skipped_to = Some(order.end_offset);
            let indexed = stored.as_ref().and_then(|indexes| indexes.position_after(known));
            let Some(next) = indexed.into_iter().chain(corrupt_end).min() else { return Ok(skipped_to) };
            known = next;
            scanner.seek(next);
        }
    }
}
