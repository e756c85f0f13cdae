// SPDX-License-Identifier: Apache-2.0
//! The coordinator's entry for one share partition. It decides whether an operation is fenced, what the operation
//! changes, and which record to write next.

use odradek_coordinator::JournalRecord;
use odradek_model::{Account, LeaderEpoch, Timestamp};

use crate::history::{self, MAX_HISTORY_EPOCHS};
use crate::messages::{
    EpochOffset, Loaded, LogEpochs, NO_LEADER_EPOCH, Operation, Outcome, ShareKey, StateEpoch, StateError, Summary,
    Writer,
};
use crate::packed::PackedState;
use crate::planted::PlantedBug;
use crate::records::{RecordType, Value, encode_key};
use crate::settings::ShareStateSettings;
use crate::state::{MAX_STORED_RANGES, ShareState, StateChange, StoredRange, overlay};

/// An entry with its places in the coordinator's maps, whose nodes are half full. The longest history is included,
/// so that a load never fails for lack of memory.
const ENTRY_BYTES: usize = 512 + MAX_HISTORY_EPOCHS * size_of::<EpochOffset>();
/// Each state is charged for this many ranges, so that a queue with few workers goes on when the budget is used up.
const PREPAID_RANGES: usize = 16;

/// The newest state of a share partition, committed or not.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) writer: Writer,
    /// Of the writer's last write.
    pub(crate) sequence: i64,
    /// `None` after a deletion.
    pub(crate) state: Option<PackedState>,
    /// The epochs of the log that `state` describes. Empty if they are unknown.
    pub(crate) history: Vec<EpochOffset>,
    pub(crate) snapshot_epoch: i32,
    /// All writes since the last snapshot. `None` if the next record must be a snapshot.
    pub(crate) update: Option<StateChange>,
    /// The ranges in the updates since the last snapshot, plus one for each update.
    pub(crate) update_cost: usize,
    /// The account that its memory is charged to. The coordinator sets it in each entry that [`Self::decide`] returns.
    pub(crate) account: Account,
}

/// The answer to an operation, and the new entry if it changes.
type Decision = Result<(Outcome, Option<Entry>), StateError>;

impl Entry {
    /// A share partition that was never initialised.
    pub(crate) const ABSENT: Self = Self {
        writer: Writer { state_epoch: -1, leader_epoch: NO_LEADER_EPOCH, load_id: 0 },
        sequence: 0,
        state: None,
        history: Vec::new(),
        snapshot_epoch: -1,
        update: None,
        update_cost: 0,
        account: Account::COMMON,
    };

    pub(crate) fn decide(&self, operation: Operation, settings: &ShareStateSettings, wall_ms: Timestamp) -> Decision {
        match operation {
            Operation::Initialize { state_epoch: ..0, .. } | Operation::Delete { state_epoch: ..0 } => {
                Err(StateError::Invalid)
            }
            Operation::Initialize { state_epoch, start, log } => self.initialize(state_epoch, start, &log, settings),
            Operation::Load { leader_epoch, epoch_end, log } => {
                self.load(leader_epoch, epoch_end, &log, settings, wall_ms)
            }
            Operation::Preview { leader_epoch, epoch_end, log } => {
                Ok((self.load(leader_epoch, epoch_end, &log, settings, wall_ms)?.0, None))
            }
            Operation::Write { writer, sequence, change } => self.write(writer, sequence, change, settings),
            Operation::Read => Ok((Outcome::Summary(self.summary()?), None)),
            Operation::Delete { state_epoch } if state_epoch < self.writer.state_epoch => Err(self.fenced()),
            Operation::Delete { .. } if settings.planted.has(PlantedBug::DeletionForgetsEpoch) => {
                Ok((Outcome::Done, Some(Self::ABSENT)))
            }
            Operation::Delete { state_epoch } => {
                Ok((Outcome::Done, Some(self.replaced(Writer { state_epoch, ..self.writer }, None))))
            }
        }
    }

    fn fenced(&self) -> StateError {
        StateError::FencedStateEpoch { current: self.writer.state_epoch }
    }

    fn replaced(&self, writer: Writer, state: Option<ShareState>) -> Self {
        Self { writer, state: state.map(PackedState::new), snapshot_epoch: self.snapshot_epoch, ..Self::ABSENT }
    }

    /// A copy of the state. A start at offset 0 that no leader has looked up stands for the start of `log`: the records
    /// before it may have been deleted long before the group existed, and must not count as removed jobs.
    fn state_in(&self, log: &LogEpochs) -> Option<ShareState> {
        let state = self.state.as_ref()?.unpack();
        let starts_with_log = self.history.is_empty() && state.end_offset == 0 && log.start > 0;
        Some(if starts_with_log { state.reset(log.start) } else { state.into_owned() })
    }

    fn initialize(
        &self,
        state_epoch: StateEpoch,
        start: EpochOffset,
        log: &LogEpochs,
        settings: &ShareStateSettings,
    ) -> Decision {
        if start.offset < 0 {
            return Err(StateError::Invalid);
        }
        if state_epoch == self.writer.state_epoch && self.state.is_some() {
            return Ok((Outcome::Done, None));
        }
        if state_epoch <= self.writer.state_epoch {
            return Err(self.fenced());
        }
        let old = self.state_in(log).unwrap_or_else(|| ShareState::starting_at(log.start));
        // Without workers, no leader has stored the jobs that the log has deleted.
        let removed = old.removed.saturating_add(old.available_below(log.start));
        let state = ShareState { removed, ..old.reset(start.offset) };
        // No cut moves offset 0, so the epoch can stay that of the pending dead letters.
        let leader_epoch = if start == EpochOffset::EARLIEST { self.writer.leader_epoch } else { start.leader_epoch };
        // The letters are offsets of the stored leader epoch. The leader's next load cuts them, and then the retry succeeds.
        let awaits_cut = leader_epoch != self.writer.leader_epoch && state.pending_dead_letters() > 0;
        let awaits_cut = awaits_cut && !settings.planted.has(PlantedBug::ResetSkipsCut);
        if awaits_cut {
            return Err(StateError::Unavailable);
        }
        let finished_below = old.start_offset.min(state.start_offset);
        let history = history::continued(&self.history, finished_below, log);
        let writer = Writer { state_epoch, leader_epoch, ..self.writer };
        Ok((Outcome::Done, Some(Self { history, ..self.replaced(writer, Some(state)) })))
    }

    fn load(
        &self,
        leader_epoch: LeaderEpoch,
        epoch_end: Option<EpochOffset>,
        log: &LogEpochs,
        settings: &ShareStateSettings,
        wall_ms: Timestamp,
    ) -> Decision {
        let mut state = self.state_in(log).ok_or(StateError::NotInitialized)?;
        let stored_epoch = self.writer.leader_epoch;
        if leader_epoch < stored_epoch {
            return Err(StateError::FencedLeaderEpoch);
        }
        let needs_cut = (0..leader_epoch).contains(&stored_epoch);
        let needs_cut = needs_cut && !settings.planted.has(PlantedBug::StateNotCut);
        if needs_cut {
            let end = epoch_end.filter(|end| end.leader_epoch == stored_epoch && end.offset >= 0);
            let end = end.ok_or(StateError::EpochEndNeeded { leader_epoch: stored_epoch })?;
            let divergence = history::divergence(&self.history, log);
            let divergence = if settings.planted.has(PlantedBug::StateCutAtOneEpoch) { None } else { divergence };
            state.cut(divergence.unwrap_or(end.offset));
        }
        // The new leader will count the unfinished jobs below its log start as removed, which finishes them too.
        let finished_below = state.start_offset.max(log.start.min(state.end_offset));
        let history = history::continued(&self.history, finished_below, log);
        // The time keeps ids apart if the entry was lost in between.
        let load_id = self.writer.load_id.saturating_add(1).max(wall_ms);
        let writer = Writer { leader_epoch, load_id, ..self.writer };
        let entry = Self { history, ..self.replaced(writer, Some(state.clone())) };
        Ok((Outcome::Loaded(Loaded { writer, state }), Some(entry)))
    }

    fn write(&self, writer: Writer, sequence: i64, mut change: StateChange, settings: &ShareStateSettings) -> Decision {
        let state = self.state.as_ref().ok_or(StateError::NotInitialized)?;
        if writer.state_epoch != self.writer.state_epoch {
            return Err(self.fenced());
        }
        let sequence = if writer == self.writer && sequence >= self.sequence {
            sequence
        } else if writer.leader_epoch == self.writer.leader_epoch
            && writer.load_id < self.writer.load_id
            && self.sequence == 0
        {
            return Err(StateError::UnusedLoad { load_id: self.writer.load_id });
        } else if writer.leader_epoch >= self.writer.leader_epoch {
            return Err(StateError::FencedWriter);
        } else if settings.planted.has(PlantedBug::OldLeaderWriteAccepted) {
            self.sequence
        } else {
            return Err(StateError::FencedLeaderEpoch);
        };
        if !change.is_valid() {
            return Err(StateError::Invalid);
        }
        if settings.planted.has(PlantedBug::NotBeforeNotStored) {
            change.ranges.iter_mut().for_each(|range| range.not_before = 0);
        }
        if settings.planted.has(PlantedBug::LargestTimestampNotStored) {
            change.largest_timestamp = 0;
        }
        let changed = state.unpack().changed(&change);
        if changed.ranges.len() > MAX_STORED_RANGES.max(state.range_count()) {
            return Err(StateError::Full);
        }
        let update = self.update.as_ref().map(|update| {
            let earlier = &update.ranges[..];
            let earlier = if settings.planted.has(PlantedBug::UpdatesNotCumulative) { &[] } else { earlier };
            let ranges = overlay(earlier.iter().copied(), &change.ranges, changed.start_offset);
            StateChange { start_offset: changed.start_offset, ranges, removed: changed.removed, ..change }
        });
        // A snapshot follows when the updates have cost as much as it does. For n ranges, a small write then costs about
        // the square root of n, and an update in memory is at most a quarter of the state.
        let ranges = changed.ranges.len();
        let update = update.filter(|update| self.update_cost < 2 * ranges && update.ranges.len() <= ranges / 4);
        let history = self.history.clone();
        let account = Account::COMMON;
        Ok((
            Outcome::Done,
            Some(Self { sequence, state: Some(PackedState::new(changed)), update, history, account, ..*self }),
        ))
    }

    fn summary(&self) -> Result<Summary, StateError> {
        let state = self.state.as_ref().ok_or(StateError::NotInitialized)?.unpack();
        Ok(Summary {
            state_epoch: self.writer.state_epoch,
            leader_epoch: self.writer.leader_epoch,
            start_offset: state.start_offset,
            finished: state.finished(),
            dead: state.dead,
            pending_dead_letters: state.pending_dead_letters(),
        })
    }

    /// Its memory if the state is not packed, with room for the largest update.
    pub(crate) fn bytes(&self, key: &ShareKey) -> usize {
        let range_bytes = |ranges: usize| (ranges + ranges / 4) * size_of::<StoredRange>();
        let state = self.state.as_ref().map_or(0, |state| {
            // Even the longest payer fits into the prepaid bytes, so a full budget does not stop dead letters.
            (range_bytes(state.range_count()) + state.payer_bytes()).max(range_bytes(PREPAID_RANGES))
        });
        let names = key.group.len() + self.account.name().map_or(0, str::len);
        ENTRY_BYTES + names + state
    }

    /// The record that brings the journal up to date.
    pub(crate) fn next_record(&mut self, key: &ShareKey, wall_ms: Timestamp) -> JournalRecord {
        let (record_type, change) = if let Some(update) = &self.update {
            self.update_cost += update.ranges.len() + 1;
            (RecordType::Update, Some(update.clone()))
        } else {
            self.snapshot_epoch = self.snapshot_epoch.wrapping_add(1);
            (self.update, self.update_cost) = (Some(StateChange::default()), 0);
            (RecordType::Snapshot, self.state.as_ref().map(|state| state.unpack().as_change()))
        };
        let account = if record_type == RecordType::Snapshot { self.account.clone() } else { Account::COMMON };
        let history = if record_type == RecordType::Snapshot { self.history.clone() } else { Vec::new() };
        let value = Value {
            snapshot_epoch: self.snapshot_epoch,
            writer: self.writer,
            sequence: self.sequence,
            change,
            account,
            history,
        };
        let finished = self.state.as_ref().map_or(0, PackedState::finished);
        JournalRecord { key: encode_key(record_type, key), value: Some(value.encode(record_type, finished, wall_ms)) }
    }
}
