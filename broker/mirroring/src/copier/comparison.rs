// SPDX-License-Identifier: Apache-2.0
//! Finds out whether the source still continues the log (docs/protocol/mirrors.md, "Copying a partition").
//!
//! Usually the source has the log's last batch, and one fetch compares it. The rest of this file is for a source that has deleted
//! that batch, or has compacted it away.

use odradek_metadata::MirrorCheck;
use odradek_model::{LeaderEpoch, MonotonicTime, Offset};
use odradek_records::BatchHeader;

use super::{LocalLog, PartitionCopier, Phase};
use crate::fetch_plan::{Comparison, Remaining};
use crate::planted::PlantedBug;
use crate::problem::{Problem, Reason};

/// The offsets in the first window of a [`Search`], and the factor by which each further window is larger. Eleven windows
/// cover 2^42 offsets, and a search reads at most about 16 times as many offsets as the gap has.
const FIRST_WINDOW: Offset = 16;
const WINDOW_FACTOR: Offset = 16;
/// Records that could not be compared are deleted after this part of the usual delay, which is 10 s. Nothing is appended until then,
/// so the full delay would hold back all groups. The other partitions have this time to fetch the results of those records.
const UNPROVEN_DELAY_DIVISOR: i64 = 30;

/// Looks for the source's last batch with a value below our log end. A fetch only reads forwards, so the search reads one window
/// of offsets after the other, each before the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Search {
    start: Offset,
    pub(super) end: Offset,
    /// The next offset to read in the window.
    pub(super) offset: Offset,
    /// The end of the last such batch so far.
    found: Option<Offset>,
}

impl Search {
    /// The window of this size below `end`, unless no offset from `lowest` on is left.
    fn below(end: Offset, size: Offset, lowest: Offset) -> Option<Self> {
        let start = end.saturating_sub(size).max(lowest);
        (start < end).then_some(Self { start, end, offset: start, found: None })
    }
}

impl PartitionCopier {
    /// Takes the outcome of [`super::CopierAction::ReadLastBatch`].
    pub fn on_last_batch(&mut self, outcome: Result<Option<BatchHeader>, String>, now: MonotonicTime) {
        let Phase::Reading { below, .. } = self.phase else { return };
        let last = match outcome {
            Ok(last) => last,
            Err(reason) => return self.on_error(Problem::new(Reason::Blocked, reason), now),
        };
        if self.last_batch_end.is_some() {
            match last.filter(|batch| batch.next_offset() == below) {
                Some(batch) => self.phase = Phase::Comparing(batch),
                None => self.diverged(&format!("the source has a batch at offset {} that is not here", below - 1)),
            }
            return;
        }
        self.first_timestamp.get_or_insert(last.map_or(i64::MAX, |batch| batch.max_timestamp));
        self.last_batch_end = last.map(|batch| batch.next_offset());
        match last {
            Some(_) if self.planted.has(PlantedBug::NoComparison) && self.check().is_none() => self.verified(),
            Some(batch) => self.phase = Phase::Comparing(batch),
            // Continuing an emptied log must not skip records that the source still has.
            None if self.check() == Some(MirrorCheck::Reuse) && self.end > 0 => {
                self.phase = Phase::Locating { offset: self.end - 1, is_asked: false };
            }
            None => self.verified(),
        }
    }

    /// Takes the comparison of `ours`, and the source's leader epoch of the batch that it has returned.
    pub(super) fn on_comparison(
        &mut self,
        ours: &BatchHeader,
        (comparison, source_epoch): (Comparison, LeaderEpoch),
        source_start: Offset,
        log: &LocalLog,
    ) {
        match comparison {
            Comparison::Equal if Some(ours.next_offset()) == self.last_batch_end => {
                // After fillers, the source would take our end for a divergence if a later epoch begins among them.
                self.source_epoch = Some((ours.next_offset(), source_epoch));
                self.verified();
            }
            Comparison::Equal => self.continue_in_epoch(source_epoch, log),
            Comparison::Removed if self.check().is_some() => {
                self.diverged(&format!("the source has no batch at offset {}", ours.base_offset));
            }
            Comparison::Removed if self.planted.has(PlantedBug::CompactedHistoryBelieved) => self.verified(),
            Comparison::Removed => {
                self.search(Search::below(ours.next_offset(), FIRST_WINDOW, source_start.max(log.log_start)), log);
            }
            Comparison::Different => {
                self.diverged(&format!("the source has another batch at offset {}", ours.base_offset));
            }
        }
    }

    /// Takes what the source has returned from the search's offset on.
    pub(super) fn on_remaining(&mut self, search: Search, remaining: Remaining, source_start: Offset, log: &LocalLog) {
        let found = remaining.last_value_end.or(search.found);
        self.empty_since = None;
        if remaining.read_end < search.end {
            self.phase = Phase::Searching(Search { offset: remaining.read_end, found, ..search });
        } else if let Some(below) = found {
            self.phase = Phase::Reading { below, is_asked: false };
        } else {
            let size = (search.end - search.start).saturating_mul(WINDOW_FACTOR);
            self.search(Search::below(search.start, size, source_start.max(log.log_start)), log);
        }
    }

    fn search(&mut self, window: Option<Search>, log: &LocalLog) {
        match window {
            Some(window) => self.phase = Phase::Searching(window),
            // Each restore and each election begins a later epoch than the first one.
            None => self.continue_in_epoch(0, log),
        }
    }

    /// The source has compacted our last records away, and both logs are the same in an earlier part of this leader epoch. They are the
    /// same up to our end if the epoch lasts that far at the source, which the next fetch asks.
    fn continue_in_epoch(&mut self, epoch: LeaderEpoch, log: &LocalLog) {
        if epoch < 0 || self.source_epoch.is_some_and(|(end, known)| end == self.end && known != epoch) {
            return self.continue_without_proof(log);
        }
        self.is_epoch_inferred = self.source_epoch.replace((self.end, epoch)) != Some((self.end, epoch));
        self.verified();
    }

    /// The log has each value that the source has below its end. But nothing shows whether later records have replaced its last ones
    /// there, or a restore has lost them. An ordinary election at the source is enough to get here, so this is no divergence.
    fn continue_without_proof(&mut self, log: &LocalLog) {
        let cause = "the source has changed its leader and has compacted the last copied records away, so they cannot be compared";
        if log.open_transactions > 0 && !self.planted.has(PlantedBug::MissingMarkerIgnored) {
            return self.fail(Reason::MissingMarker, &format!("{cause}, and their transaction may have been lost"));
        }
        let advice = "If the source has been restored or has lost records meanwhile, keys that it no longer has may remain \
                      here; delete the topic here to copy it again";
        self.warning = Some(Problem::new(Reason::MayMissDeletions, format!("{cause}. {advice}")));
        self.verified();
    }

    /// Takes a `diverging_epoch` for the current plan.
    pub fn on_diverging_epoch(&mut self, end_offset: Offset, log: &LocalLog, now: MonotonicTime) {
        if std::mem::take(&mut self.is_epoch_inferred) {
            self.source_epoch = None;
            return self.continue_without_proof(log);
        }
        let cause = format!("the source has truncated its log to offset {end_offset}, below the copied records");
        self.source_is_shorter(&cause, now);
    }

    /// Takes the source's log start, after it has rejected a fetch from `offset` as out of range.
    pub(super) fn on_located(&mut self, offset: Offset, log_start: Offset, now: MonotonicTime) {
        let end = self.end;
        match self.last_batch_end {
            None if log_start <= offset && self.check().is_some() => {
                self.diverged(&format!(
                    "the log here is empty up to offset {end}, but the source has records below it"
                ));
            }
            _ if log_start <= offset => {
                self.source_is_shorter(
                    &format!("the source's log ends below offset {end}, where the log here ends"),
                    now,
                );
            }
            Some(_) if self.check().is_some() => {
                self.diverged("the source has deleted the last batch of the log here, so the two cannot be compared");
            }
            _ if offset >= end => self.skip_to(log_start, now),
            // The log start has risen during a search.
            Some(last_batch_end) if log_start < last_batch_end => self.start_over(),
            Some(last_batch_end) => {
                if !self.planted.has(PlantedBug::UnprovenRecordsKept) {
                    self.unproven_end = last_batch_end;
                    let due = MonotonicTime(now.0 + self.rules.deletion_delay_ms / UNPROVEN_DELAY_DIVISOR);
                    self.unproven_due.get_or_insert(due);
                }
                self.source_epoch = None;
                self.verified();
            }
            None => self.verified(),
        }
    }

    pub(super) fn verified(&mut self) {
        self.phase = if self.check().is_some() { Phase::Checked } else { Phase::Fetching };
        if self.check().is_some() {
            self.succeeded();
        }
    }

    /// A former leader that is cut off from its cluster lacks the newest records too, so only a confirmed one proves a divergence.
    pub(super) fn source_is_shorter(&mut self, cause: &str, now: MonotonicTime) {
        if self.source_leader.is_confirmed() {
            return self.diverged(cause);
        }
        let message = format!("{cause}; waiting until a second broker of the source confirms that leader");
        self.on_error(Problem::new(Reason::SourceUnavailable, message), now);
    }
}
