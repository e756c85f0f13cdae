// SPDX-License-Identifier: Apache-2.0
//! Estimates the memory of transactional ids, for the budget of the broker's coordinators.

use odradek_coordinator::Growth;

use super::{Decision, Timer, TransactionCoordinator};
use crate::TransactionError;
use crate::metadata::TransactionMetadata;

/// An id that is not in use, beside its name: 128 bytes in the map, which is at least half full, and the name's allocation.
const BYTES_PER_ID: usize = 288;
/// A topic of a transaction, beside its name: its entry, and the first node of its partitions.
const BYTES_PER_TOPIC: usize = 192;
/// A partition of a transaction, in a set that is at least half full.
const BYTES_PER_PARTITION: usize = 12;

impl TransactionCoordinator {
    /// Returns the decision if there is memory for its change. A transaction can always end, since that adds nothing.
    pub(super) fn reserve_memory(&mut self, id: &str, decision: Decision) -> Result<Decision, TransactionError> {
        let Decision::Change(changed, _) = &decision else { return Ok(decision) };
        let (growth, error) = match self.committed(id) {
            None => (Growth::NewKey(BYTES_PER_ID + id.len()), TransactionError::MemoryLimitReached),
            // Clients retry, and other transactions end.
            Some(present) => (
                Growth::Transient(partitions_memory(changed).saturating_sub(partitions_memory(present))),
                TransactionError::CoordinatorLoadInProgress,
            ),
        };
        if self.memory.reserve(growth, self.now) { Ok(decision) } else { Err(error) }
    }

    /// Measures the state now or soon, if that is necessary after an event.
    pub(super) fn plan_measurement(&mut self) {
        if self.memory.plan_measurement(&mut self.timers, Timer::Measurement, self.now) {
            self.measure_memory();
        }
    }

    /// Takes time in proportion to the number of ids.
    pub(super) fn measure_memory(&mut self) {
        let (mut ids, mut partitions) = (0, 0);
        for (id, value) in &self.transactions {
            ids += BYTES_PER_ID + id.len();
            partitions += value.latest().map_or(0, partitions_memory);
        }
        self.memory.set_measured(ids + partitions, partitions);
    }
}

fn partitions_memory(metadata: &TransactionMetadata) -> usize {
    let topics = metadata.partitions.iter();
    topics.map(|(topic, indexes)| BYTES_PER_TOPIC + topic.len() + BYTES_PER_PARTITION * indexes.len()).sum()
}
