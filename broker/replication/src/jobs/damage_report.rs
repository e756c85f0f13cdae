// SPDX-License-Identifier: Apache-2.0
//! Tracks the damaged logs that a start has found, until a registration has reported them to the controller.

use odradek_model::TopicIdPartition;

use crate::planted::{Planted, PlantedBug};

/// The logs that recovery has found damaged or missing. The controller must know them before it elects this broker.
#[derive(Debug, Default)]
pub struct DamageReport {
    unreported: Vec<TopicIdPartition>,
    /// Whether the registration in flight names them. One that was sent before the end of the recovery does not.
    is_in_flight: bool,
    planted: Planted,
}

impl DamageReport {
    /// Records the result of the recovery. Returns whether the broker has to register again before it asks to be unfenced.
    pub fn complete_recovery(&mut self, damaged: Vec<TopicIdPartition>) -> bool {
        if self.planted.has(PlantedBug::DamageNotReported) {
            return false;
        }
        self.unreported = damaged;
        !self.unreported.is_empty()
    }

    /// Returns the damaged logs for a registration that is about to be sent.
    pub fn start_registration(&mut self) -> Vec<TopicIdPartition> {
        self.is_in_flight = !self.unreported.is_empty();
        self.unreported.clone()
    }

    /// Records that the controller has accepted the registration, and returns the logs that it has reported. They are
    /// reported only once, since they may be complete and in sync again later.
    pub fn complete_registration(&mut self) -> Vec<TopicIdPartition> {
        if std::mem::take(&mut self.is_in_flight) { std::mem::take(&mut self.unreported) } else { Vec::new() }
    }
}
