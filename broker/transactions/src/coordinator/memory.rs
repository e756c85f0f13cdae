// SPDX-License-Identifier: Apache-2.0
//! Estimates the memory of transactional ids, for the budget of the broker's coordinators.

use odradek_coordinator::{Growth, MemoryUsage};
use odradek_model::Account;

use super::{Decision, Timer, TransactionCoordinator};
use crate::TransactionError;
use crate::metadata::TransactionMetadata;

/// An id that is not in use, beside its name: 144 bytes in the map, which is at least half full, and the name's allocation.
const BYTES_PER_ID: usize = 320;
/// A topic of a transaction, beside its name: its entry, and the first node of its partitions.
const BYTES_PER_TOPIC: usize = 192;
/// A partition of a transaction, in a set that is at least half full.
const BYTES_PER_PARTITION: usize = 12;

impl TransactionCoordinator {
    /// Returns the decision if there is memory for its change. A transaction can always end, since that adds nothing.
    pub(super) fn reserve_memory(
        &mut self,
        account: &Account,
        id: &str,
        mut decision: Decision,
    ) -> Result<Decision, TransactionError> {
        let Decision::Change(changed, _) = &mut decision else { return Ok(decision) };
        if !account.is_common() {
            changed.account.clone_from(account);
        }
        let (growth, error) = match self.committed(id) {
            None => (Growth::NewKey(id_memory(id, changed)), TransactionError::MemoryLimitReached),
            // Clients retry, and other transactions end.
            Some(present) => (
                Growth::Transient(partitions_memory(changed).saturating_sub(partitions_memory(present))),
                TransactionError::CoordinatorLoadInProgress,
            ),
        };
        if self.memory.reserve(&changed.account, growth, self.now) { Ok(decision) } else { Err(error) }
    }

    /// Measures the state now or soon, if that is necessary after an event.
    pub(super) fn plan_measurement(&mut self) {
        if self.memory.plan_measurement(&mut self.timers, Timer::Measurement, self.now) {
            self.measure_memory();
        }
    }

    /// Takes time in proportion to the number of ids.
    pub(super) fn measure_memory(&mut self) {
        let mut usage = MemoryUsage::default();
        for (id, value) in &self.transactions {
            if let Some(metadata) = value.latest().or(value.committed()) {
                let partitions = partitions_memory(metadata);
                usage.add(&metadata.account, id_memory(id, metadata) + partitions, partitions);
            }
        }
        self.memory.set_measured(usage);
    }
}

/// After a load, each id holds its own copy of the account's name.
fn id_memory(id: &str, metadata: &TransactionMetadata) -> usize {
    BYTES_PER_ID + id.len() + metadata.account.name().map_or(0, str::len)
}

fn partitions_memory(metadata: &TransactionMetadata) -> usize {
    let topics = metadata.partitions.iter();
    topics.map(|(topic, indexes)| BYTES_PER_TOPIC + topic.len() + BYTES_PER_PARTITION * indexes.len()).sum()
}
