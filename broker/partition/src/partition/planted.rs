// SPDX-License-Identifier: Apache-2.0
//! Switches planted bugs on, and holds the wrong algorithms that they run. Compiled only for tests.

use super::Partition;
use crate::planted::PlantedBug;

impl Partition {
    /// Switches a planted bug on.
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Switches a planted bug of the log on.
    #[cfg(not(test))]
    pub fn plant_in_log(&mut self, bug: odradek_log::PlantedBug) {
        self.log.get().plant(bug);
    }

    /// Implements [`PlantedBug::TruncateToHighWatermark`].
    pub(super) fn truncate_to_high_watermark(&mut self) {
        if !self.log.is_taken() {
            let truncated = self.log.get().truncate_to(self.high_watermark, 0);
            self.generation = self.reader.generation();
            tracing::debug!(?truncated, "planted bug");
        }
    }
}
