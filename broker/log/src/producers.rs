// SPDX-License-Identifier: Apache-2.0
//! The state of idempotent and transactional producers (KIP-98, KIP-890; `ProducerStateManager` in Kafka).
//!
//! The state is used to detect duplicates, sequence gaps and fenced epochs, and it tracks the open transactions. Only
//! the leader checks batches against it; followers and recovery accept whatever the log contains. This module must not
//! do I/O.

mod detached;
mod entry;
mod replay;
mod snapshot;
mod unstable;

pub use self::detached::ProducerSnapshot;
pub(crate) use self::entry::{BatchMetadata, ProducerStateEntry};
pub(crate) use self::replay::ProducerReplay;
pub use self::unstable::UnstableTransactions;

use crate::aborted::AbortedTransaction;
use crate::error::AppendError;
use crate::planted::{Planted, PlantedBug};
use odradek_model::{
    NO_SEQUENCE, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, Timestamp, TimestampType, TransactionVersion,
};
use odradek_records::{BatchHeader, BatchOrigin, ControlRecord, TransactionMarker, ValidatedBatch};
use std::collections::BTreeMap;

/// A producer id, and its state before a batch; `None` if there was none.
pub(crate) type ReplacedProducer = (ProducerId, Option<ProducerStateEntry>);

/// The last batch of a producer, which compaction keeps because of its sequence number or epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LastBatch {
    /// The last offset of the batch with the last sequence number.
    Data(Offset),
    /// There is only a marker, with this epoch.
    Marker(ProducerEpoch),
}

/// A producer that has written to the log, as tools show it (`DescribeProducersResponse.ProducerState`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerDescription {
    /// Id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// Sequence number of the last record with this epoch, or -1.
    pub last_sequence: i32,
    /// When the last batch was appended.
    pub last_timestamp: Timestamp,
    /// Epoch of the transaction coordinator that wrote the last marker, or -1.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction.
    pub transaction_start: Option<Offset>,
}

/// Producer state of one log. About 280 bytes per producer that was active within `producer.id.expiration.ms`, up to
/// 800 if it has written to several leaders. The server limits how many producers an account adds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerStateManager {
    /// Boxed, since a node has room for eleven values: 1.7 KB for a log with one producer.
    states: BTreeMap<ProducerId, Box<ProducerStateEntry>>,
    /// The producers with an open transaction by its first offset.
    open: BTreeMap<Offset, ProducerId>,
    unstable: UnstableTransactions,
}

impl ProducerStateManager {
    fn from_states(states: BTreeMap<ProducerId, Box<ProducerStateEntry>>) -> Self {
        let mut producers = Self { states, ..Self::default() };
        producers.find_open_transactions();
        producers
    }

    fn find_open_transactions(&mut self) {
        let open = self.states.iter().filter(|(_, state)| state.has_open_transaction());
        self.open = open.map(|(id, state)| (state.transaction_first_offset, *id)).collect();
        self.update_first_open();
    }

    fn update_first_open(&mut self) {
        self.unstable.first_open = self.open.first_key_value().map(|(first_offset, _)| *first_offset);
    }

    pub(crate) fn len(&self) -> usize {
        self.states.len()
    }

    pub(crate) fn open_transaction_count(&self) -> usize {
        self.open.len()
    }

    /// The sequence number that [`Self::check`] expects; `None` if it accepts any.
    pub(crate) fn next_sequence(&self, producer: ProducerIdAndEpoch) -> Option<i32> {
        let state = self.states.get(&producer.id).filter(|state| !state.has_unknown_epoch())?;
        Some(state.next_sequence(producer.epoch))
    }

    /// Whether a client's batch skips sequence numbers whose batches compaction may have removed below `gap_end`. It removes
    /// the last batch of a producer that has expired, and a replica that copies the log gets the state of an earlier one.
    pub(crate) fn may_follow_gap(&self, origin: BatchOrigin, header: &BatchHeader, gap_end: Offset) -> bool {
        // Each transaction of version 2 has its own epoch, and begins with 0.
        let continues = match origin {
            BatchOrigin::Client(version) => !header.is_transactional() || version != TransactionVersion::V2,
            BatchOrigin::Coordinator | BatchOrigin::Marker(_) => false,
        };
        if gap_end == 0 || !continues {
            return false;
        }
        let Some(state) = self.states.get(&header.producer_id) else { return false };
        let skipped = entry::sequence_distance(state.next_sequence(header.producer_epoch), header.base_sequence);
        state.batches().last().is_none_or(|last| last.last_offset + 1 < gap_end)
            && !state.has_open_transaction()
            && header.producer_epoch >= state.epoch
            && (1..1 << 30).contains(&skipped)
    }

    /// Whether a client's batch starts a new sequence, although the log contains batches of its producer. A restored topic
    /// *inherits* the batches of its original, and a producer that is still running begins with 0 in the new topic.
    ///
    /// # Errors
    /// Fails for a later batch that shares only its sequence numbers with an inherited one, since its first batch is missing.
    pub(crate) fn restarts_inherited_sequence(
        &self,
        batch: &ValidatedBatch,
        is_inherited: impl Fn(Offset) -> bool,
    ) -> Result<bool, AppendError> {
        let header = batch.header();
        let Some(state) = self.states.get(&header.producer_id) else { return Ok(false) };
        let is_from_client = matches!(batch.origin(), BatchOrigin::Client(_));
        if !is_from_client || state.epoch != header.producer_epoch || state.has_open_transaction() {
            return Ok(false);
        }
        let is_first = header.base_sequence == 0;
        match state.find_batch(header.base_sequence, header.last_sequence()) {
            Some(known) if !is_inherited(known.last_offset) || known.may_be_repeated_by(batch) => Ok(false),
            Some(_) if !is_first => Err(out_of_order(header, 0)),
            Some(_) => Ok(true),
            None => Ok(is_first && state.batches().last().is_some_and(|last| is_inherited(last.last_offset))),
        }
    }

    pub(crate) fn unstable(&self) -> &UnstableTransactions {
        &self.unstable
    }

    /// See [`UnstableTransactions::remove_committed`].
    pub(crate) fn remove_committed(&mut self, high_watermark: Offset) {
        self.unstable.remove_committed(high_watermark);
    }

    /// Takes over what a replay cannot know, after the log was truncated to `end`: the transactions that ended below it,
    /// and the times of appends.
    pub(crate) fn keep_ended(&mut self, before: &Self, end: Offset) {
        for (id, state) in &mut self.states {
            if let Some(known) = before.states.get(id) {
                state.last_append_ms = state.last_append_ms.min(known.last_append_ms);
            }
        }
        self.unstable.ended.clone_from(&before.unstable.ended);
        self.unstable.ended.retain(|(_, marker)| *marker < end);
    }

    pub(crate) fn has_open_transaction(&self, producer: ProducerId) -> bool {
        self.states.get(&producer).is_some_and(|state| state.has_open_transaction())
    }

    /// The producers with an open transaction in this log.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = ProducerIdAndEpoch> {
        let open = self.states.iter().filter(|(_, state)| state.has_open_transaction());
        open.map(|(id, state)| ProducerIdAndEpoch { id: *id, epoch: state.epoch })
    }

    /// When the producer of the oldest open transaction has last written.
    pub(crate) fn oldest_transaction_timestamp(&self) -> Option<Timestamp> {
        let (_, producer) = self.open.first_key_value()?;
        self.states.get(producer).map(|state| state.last_append_ms)
    }

    /// The producers that have not expired.
    pub(crate) fn describe(&self) -> impl Iterator<Item = ProducerDescription> {
        self.states.iter().map(|(id, state)| ProducerDescription {
            producer: ProducerIdAndEpoch { id: *id, epoch: state.epoch },
            last_sequence: state.batches().last().map_or(NO_SEQUENCE, |batch| batch.last_sequence),
            last_timestamp: state.last_append_ms,
            coordinator_epoch: state.coordinator_epoch,
            transaction_start: state.has_open_transaction().then_some(state.transaction_first_offset),
        })
    }

    /// Checks a batch of the leader before it is appended (`ProducerAppendInfo`). For a duplicate, returns the earlier
    /// batch.
    pub(crate) fn check(
        &self,
        origin: BatchOrigin,
        header: &BatchHeader,
        planted: Planted,
    ) -> Result<Option<BatchMetadata>, AppendError> {
        if !header.has_producer_id() {
            return Ok(None);
        }
        let state = self.states.get(&header.producer_id);
        match (origin, state) {
            (BatchOrigin::Marker(marker), Some(state)) => check_marker(state, &marker, planted).map(|()| None),
            (BatchOrigin::Coordinator, Some(state)) => check_epoch(state, header).map(|()| None),
            (BatchOrigin::Client(_), Some(state)) => check_client_batch(state, header, planted),
            (BatchOrigin::Client(TransactionVersion::V2), None)
                if header.is_transactional() && header.base_sequence != 0 =>
            {
                // Each transaction has its own epoch, so an earlier batch of it is missing.
                Err(out_of_order(header, 0))
            }
            // The state may have expired, or retention has deleted all batches of the producer. Only the caller can know
            // whether an earlier batch was refused.
            (_, None) => Ok(None),
        }
    }

    /// Updates the state from a batch in the log, without checks. `control` is its control record, if it has one.
    /// `appended_ms` is the time of the append, or a later one if that is unknown. Returns the transaction that the batch
    /// aborts.
    pub(crate) fn update(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
        appended_ms: Timestamp,
    ) -> Option<AbortedTransaction> {
        if !header.has_producer_id() {
            if control == Some(ControlRecord::ClearProducers) {
                self.clear(header.base_offset);
            }
            return None;
        }
        // The leader's time is exact, and a snapshot has one field for this time and for the response to a duplicate.
        let has_append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        let appended_ms = if has_append_time { header.max_timestamp } else { appended_ms };
        let (coordinator_epoch, is_abort) = match control {
            Some(ControlRecord::Abort { coordinator_epoch }) => (coordinator_epoch, true),
            Some(ControlRecord::Commit { coordinator_epoch }) => (coordinator_epoch, false),
            // Compaction has emptied a marker, and kept it because its epoch fences the producer.
            None if header.is_control() => {
                let state = self.states.entry(header.producer_id);
                let state = state.or_insert_with(|| Box::new(ProducerStateEntry::new(header.producer_epoch)));
                state.set_epoch(header.producer_epoch);
                state.last_append_ms = appended_ms;
                return None;
            }
            // No broker writes such a record with a producer id.
            Some(ControlRecord::ClearProducers | ControlRecord::Other { .. }) => return None,
            None => {
                self.add_data(header, appended_ms);
                return None;
            }
        };
        let state = self.states.entry(header.producer_id);
        let state = state.or_insert_with(|| Box::new(ProducerStateEntry::new(header.producer_epoch)));
        state.set_epoch(header.producer_epoch);
        state.last_append_ms = appended_ms;
        state.coordinator_epoch = coordinator_epoch;
        let first_offset = std::mem::replace(&mut state.transaction_first_offset, -1);
        if first_offset < 0 {
            return None;
        }
        self.open.remove(&first_offset);
        self.update_first_open();
        let marker = header.base_offset;
        self.unstable.ended.push((first_offset, marker));
        is_abort.then(|| AbortedTransaction {
            producer_id: header.producer_id,
            first_offset,
            last_offset: marker,
            last_stable_offset: self.unstable.first_open.unwrap_or(marker + 1),
        })
    }

    /// Forgets all producers at a clearing record. Their open transactions stay unstable until that record is committed.
    fn clear(&mut self, offset: Offset) {
        self.states.clear();
        let open = std::mem::take(&mut self.open).into_keys();
        self.unstable.ended.extend(open.map(|first_offset| (first_offset, offset)));
        self.update_first_open();
    }

    fn add_data(&mut self, header: &BatchHeader, appended_ms: Timestamp) {
        let state = self.states.entry(header.producer_id);
        let state = state.or_insert_with(|| Box::new(ProducerStateEntry::new(header.producer_epoch)));
        state.set_epoch(header.producer_epoch);
        state.last_append_ms = appended_ms;
        if header.base_sequence != NO_SEQUENCE {
            state.set_leader_epoch(header.partition_leader_epoch);
            state.push(BatchMetadata {
                last_sequence: header.last_sequence(),
                last_offset: header.last_offset(),
                offset_delta: header.last_offset_delta,
                timestamp: header.max_timestamp,
                checksum: entry::StoredChecksum::of(header),
            });
        }
        if header.is_transactional() && !state.has_open_transaction() {
            state.transaction_first_offset = header.base_offset;
            self.open.insert(header.base_offset, header.producer_id);
            self.update_first_open();
        }
    }

    /// As [`Self::update`], and returns the state that it replaces.
    pub(crate) fn replace(
        &mut self,
        header: &BatchHeader,
        control: Option<ControlRecord>,
        appended_ms: Timestamp,
    ) -> (Option<ReplacedProducer>, Option<AbortedTransaction>) {
        let replaced = header
            .has_producer_id()
            .then(|| (header.producer_id, self.states.get(&header.producer_id).map(Box::as_ref).cloned()));
        (replaced, self.update(header, control, appended_ms))
    }

    /// Undoes calls of [`Self::replace`], given in their order: the batches from `end` on were not written.
    pub(crate) fn restore(&mut self, replaced: Vec<ReplacedProducer>, end: Offset) {
        if replaced.is_empty() {
            return;
        }
        for (producer_id, state) in replaced.into_iter().rev() {
            match state {
                Some(state) => self.states.insert(producer_id, Box::new(state)),
                None => self.states.remove(&producer_id),
            };
        }
        self.find_open_transactions();
        self.unstable.ended.retain(|(_, marker)| *marker < end);
    }

    /// Removes producers that have been idle for `expiration_ms`, except those with an open transaction. Returns their
    /// number.
    pub(crate) fn expire(&mut self, now_ms: Timestamp, expiration_ms: i64) -> usize {
        let before = self.states.len();
        self.states.retain(|_, state| {
            state.has_open_transaction() || now_ms.saturating_sub(state.last_append_ms) < expiration_ms
        });
        before - self.states.len()
    }

    /// When the producer that expires first has last written.
    pub(crate) fn oldest_append_ms(&self) -> Option<Timestamp> {
        self.states.values().map(|state| state.last_append_ms).min()
    }

    /// The last batch of each producer.
    pub(crate) fn last_batches(&self) -> impl Iterator<Item = (ProducerId, LastBatch)> {
        self.states.iter().map(|(id, state)| {
            let data = state.batches().last().map(|last| LastBatch::Data(last.last_offset));
            (*id, data.unwrap_or(LastBatch::Marker(state.epoch)))
        })
    }
}

fn check_epoch(state: &ProducerStateEntry, header: &BatchHeader) -> Result<(), AppendError> {
    if header.producer_epoch < state.epoch {
        return Err(AppendError::InvalidProducerEpoch {
            producer_id: header.producer_id,
            found: header.producer_epoch,
            current: state.epoch,
        });
    }
    Ok(())
}

fn check_client_batch(
    state: &ProducerStateEntry,
    header: &BatchHeader,
    planted: Planted,
) -> Result<Option<BatchMetadata>, AppendError> {
    let (first, last) = (header.base_sequence, header.last_sequence());
    let is_reused = state.is_sequence_reused(header);
    let is_reused = is_reused && !planted.has(PlantedBug::EndedTransactionsHaveDuplicates);
    if is_reused {
        return Err(AppendError::SequenceReused { producer_id: header.producer_id, sequence: first });
    }
    if state.epoch == header.producer_epoch
        && let Some(duplicate) = state.find_batch(first, last)
    {
        return Ok(Some(*duplicate));
    }
    check_epoch(state, header)?;
    let expected = state.next_sequence(header.producer_epoch);
    if first != expected && !state.has_unknown_epoch() {
        return Err(out_of_order(header, expected));
    }
    if state.has_open_transaction() && !header.is_transactional() {
        return Err(AppendError::TransactionOpen { producer_id: header.producer_id });
    }
    Ok(None)
}

fn out_of_order(header: &BatchHeader, expected: i32) -> AppendError {
    AppendError::OutOfOrderSequence { producer_id: header.producer_id, found: header.base_sequence, expected }
}

/// A marker of [`TransactionVersion::V2`] has a higher epoch than the transaction. An equal one is a repetition, which is
/// written again (KAFKA-19999), unless the next transaction has begun.
fn check_marker(state: &ProducerStateEntry, marker: &TransactionMarker, planted: Planted) -> Result<(), AppendError> {
    let ProducerIdAndEpoch { id, epoch } = marker.producer;
    let is_late = match marker.version {
        TransactionVersion::V1 => epoch < state.epoch,
        TransactionVersion::V2 => {
            let is_refused = state.has_open_transaction();
            let is_refused = is_refused || planted.has(PlantedBug::RepeatedMarkersRefused);
            epoch < state.epoch || epoch == state.epoch && is_refused && epoch != ProducerEpoch::MAX
        }
    };
    if is_late {
        return Err(AppendError::InvalidProducerEpoch { producer_id: id, found: epoch, current: state.epoch });
    }
    if planted.has(PlantedBug::OldCoordinatorsAccepted) {
        return Ok(());
    }
    if marker.coordinator_epoch < state.coordinator_epoch {
        return Err(AppendError::CoordinatorFenced {
            producer_id: id,
            found: marker.coordinator_epoch,
            current: state.coordinator_epoch,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
