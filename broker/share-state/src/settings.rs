// SPDX-License-Identifier: Apache-2.0
//! The settings of a share coordinator.

use odradek_coordinator::MemoryBudget;

use crate::planted::PlantedBug;

/// Settings of a [`ShareCoordinator`](crate::ShareCoordinator).
#[derive(Clone, Debug, Default)]
pub struct ShareStateSettings {
    /// The memory that all share coordinators of a broker share.
    pub memory: MemoryBudget,
    /// In the settings, since each load of a journal creates a new coordinator.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub planted_bug: Option<PlantedBug>,
}

impl ShareStateSettings {
    /// With a budget of this size.
    pub fn new(memory_bytes: usize) -> Self {
        Self {
            memory: MemoryBudget::new(memory_bytes),
            #[cfg(any(test, feature = "planted-bugs"))]
            planted_bug: None,
        }
    }

    #[cfg(any(test, feature = "planted-bugs"))]
    pub(crate) fn has_bug(&self, bug: PlantedBug) -> bool {
        self.planted_bug == Some(bug)
    }

    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub(crate) const fn has_bug(&self, _bug: PlantedBug) -> bool {
        false
    }
}
