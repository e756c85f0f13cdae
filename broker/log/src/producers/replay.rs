// SPDX-License-Identifier: Apache-2.0
//! Rebuilds producer state from a snapshot and the batches after it.
//!
//! Compaction removes a marker once no batch of its transaction is left. A snapshot taken before that marker still
//! lists the transaction as open, and no later batch would end it. So if the replay finds signs of compaction, a
//! transaction from the snapshot stays open only if the log still contains one of its batches.

use super::ProducerStateManager;
use crate::aborted::AbortedTransaction;
use odradek_model::{Offset, ProducerId, Timestamp};
use odradek_records::{BatchHeader, ControlRecord};
use std::collections::BTreeMap;

/// Producer state up to the last replayed batch.
#[derive(Debug)]
pub(crate) struct ProducerReplay {
    pub(crate) producers: ProducerStateManager,
    /// Offset of the snapshot; without one, the base offset of the first segment. Batches below the log start count too,
    /// as they did when they were appended.
    pub(crate) from: Offset,
    /// The state lacks the batches below this offset. It is 0 if the replay began with a snapshot.
    pub(crate) known_from: Offset,
    /// The offset after the last replayed batch.
    next_offset: Offset,
    /// Whether a marker may be missing among the replayed batches.
    may_lack_marker: bool,
    /// See [`Self::set_times`].
    modified_ms: Timestamp,
    now_ms: Timestamp,
}

impl ProducerReplay {
    /// Starts with the state before the offset `from`.
    pub(crate) fn new(producers: ProducerStateManager, from: Offset) -> Self {
        Self {
            producers,
            from,
            known_from: 0,
            next_offset: from,
            may_lack_marker: false,
            modified_ms: -1,
            now_ms: Timestamp::MAX,
        }
    }

    /// Starts at `from` without knowing the state there.
    pub(crate) fn without_snapshot(from: Offset) -> Self {
        Self { known_from: from, ..Self::new(ProducerStateManager::default(), from) }
    }

    /// Sets when a segment was last written, and the current time. The log does not say when a batch was appended, but it
    /// was not later.
    pub(crate) fn set_times(&mut self, modified_ms: Timestamp, now_ms: Timestamp) {
        (self.modified_ms, self.now_ms) = (modified_ms, now_ms);
    }

    /// Replays a batch, unless the snapshot covers it. Returns the transaction that the batch aborts.
    pub(crate) fn apply(&mut self, header: &BatchHeader, control: Option<ControlRecord>) -> Option<AbortedTransaction> {
        if header.base_offset < self.from {
            return None;
        }
        self.may_lack_marker |= header.base_offset > self.next_offset || (header.is_control() && control.is_none());
        self.next_offset = header.next_offset();
        // A restore from a backup may have changed the times of files.
        self.producers.update(header, control, self.modified_ms.max(header.max_timestamp).min(self.now_ms))
    }

    /// The first offset of the oldest open transaction.
    pub(crate) fn first_open_offset(&self) -> Option<Offset> {
        self.producers.unstable.first_open
    }

    /// The first offsets of open transactions that compaction may have removed with their markers, by producer.
    pub(crate) fn unconfirmed_transactions(&self) -> BTreeMap<ProducerId, Offset> {
        let inherited = self.producers.open.range(..self.from).filter(|_| self.may_lack_marker);
        inherited.map(|(first_offset, producer)| (*producer, *first_offset)).collect()
    }

    /// Sets the first offset of a producer's open transaction; `None` ends it.
    pub(crate) fn correct_transaction(&mut self, producer: ProducerId, first_offset: Option<Offset>) {
        let Some(state) = self.producers.states.get_mut(&producer) else { return };
        self.producers.open.remove(&state.transaction_first_offset);
        state.transaction_first_offset = first_offset.unwrap_or(-1);
        self.producers.open.extend(first_offset.map(|first_offset| (first_offset, producer)));
        self.producers.update_first_open();
    }
}
