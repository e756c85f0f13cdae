// SPDX-License-Identifier: Apache-2.0
//! Producer state outside of a log: in the footer of an uploaded object, or on its way to a new replica.

use odradek_model::{Offset, ProducerId, Timestamp};
use odradek_records::Batches;

use super::ProducerStateManager;
use super::entry::ProducerStateEntry;
use crate::scan::control_record;

/// The state of a partition's producers at one offset.
#[derive(Debug, Clone, Default)]
pub struct ProducerSnapshot(pub(crate) ProducerStateManager);

impl ProducerSnapshot {
    /// The result of a replay that ended at `offset`. In a compacted log, the search for the first batch of an open
    /// transaction may have found a later transaction, which is dropped here.
    pub(crate) fn at(offset: Offset, mut producers: ProducerStateManager) -> Self {
        for state in producers.states.values_mut().filter(|state| state.transaction_first_offset >= offset) {
            state.transaction_first_offset = -1;
        }
        Self(ProducerStateManager::from_states(producers.states))
    }

    /// Decodes the result of [`Self::encode`]. Returns `None` if the bytes are corrupt.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        ProducerStateManager::decode_snapshot(bytes).map(Self)
    }

    /// Encodes the state in the format of a `.snapshot` file. Equal states give equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode_snapshot()
    }

    /// Advances the state over the next batches of the log, which have to be whole and verified.
    pub fn apply(&mut self, batches: &[u8], now_ms: Timestamp) {
        for batch in Batches::new(batches).map_while(Result::ok) {
            // No log accepts a batch whose control record is invalid.
            self.0.update(&batch.header, control_record(&batch).ok().flatten(), now_ms);
        }
        self.0.unstable.ended = Vec::new();
    }

    /// Removes the producers that have been idle for `expiration_ms` and have no open transaction.
    pub fn expire(&mut self, now_ms: Timestamp, expiration_ms: i64) {
        self.0.expire(now_ms, expiration_ms);
    }

    /// Keeps only the open transactions, without their epochs and sequence numbers. A cluster whose metadata went back may
    /// use the same producer ids again, and must neither fence these producers nor take their batches for duplicates.
    pub fn forget_sequences(&mut self) {
        self.0.states.retain(|_, state| state.has_open_transaction());
        for state in self.0.states.values_mut() {
            let before = std::mem::replace(&mut **state, ProducerStateEntry::new(0));
            state.transaction_first_offset = before.transaction_first_offset;
            state.last_append_ms = before.last_append_ms;
        }
    }

    /// The producer and the first offset of each open transaction.
    pub fn open_transactions(&self) -> impl Iterator<Item = (ProducerId, Offset)> {
        let open = self.0.states.iter().filter(|(_, state)| state.has_open_transaction());
        open.map(|(id, state)| (*id, state.transaction_first_offset))
    }

    /// Whether this producer has an open transaction.
    pub fn has_open_transaction(&self, producer: ProducerId) -> bool {
        self.0.has_open_transaction(producer)
    }
}
