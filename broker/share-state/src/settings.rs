// SPDX-License-Identifier: Apache-2.0
//! The settings of a share coordinator.

use odradek_coordinator::MemoryBudget;

use crate::planted::Planted;

/// Settings of a [`ShareCoordinator`](crate::ShareCoordinator).
#[derive(Clone, Debug, Default)]
pub struct ShareStateSettings {
    /// The memory that all share coordinators of a broker share.
    pub memory: MemoryBudget,
    /// The planted bug, which only tests can switch on. It is a setting because each load creates a new coordinator.
    pub planted: Planted,
}

impl ShareStateSettings {
    /// With a budget of this size.
    pub fn new(memory_bytes: usize) -> Self {
        Self { memory: MemoryBudget::new(memory_bytes), planted: Planted::default() }
    }
}
