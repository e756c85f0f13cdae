// SPDX-License-Identifier: Apache-2.0
//! Checks that an acknowledged change of settings is in force, whichever setting it is: unfenced brokers have applied it, and a
//! broker that lacks it deletes no records.

use std::collections::BTreeMap;

use odradek_model::{BrokerId, Offset};

use super::World;
use crate::cluster::observation::ProcessObservation;
use crate::{Happening, ViolationKind};

/// A deletion may rely on a catch-up that began this long before.
const DELETION_GRACE_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(in crate::cluster) struct MetadataLag {
    /// The end of the latest stall of any broker's metadata.
    pub(in crate::cluster) stalled_until: u64,
    /// When each change was acknowledged, by the end of the metadata that contains the change.
    acknowledged: BTreeMap<Offset, u64>,
    /// For each broker, the end of the newest image in which it was fenced or not registered.
    fenced_at: BTreeMap<usize, Offset>,
}

impl MetadataLag {
    pub(super) fn has_acknowledged_change(&self) -> bool {
        !self.acknowledged.is_empty()
    }
}

impl World {
    /// The time of the first acknowledged change that a serving broker has not applied.
    fn missed_change(&self, id: usize) -> Option<u64> {
        let process = self.machines[id].process.as_ref().filter(|process| process.is_serving())?;
        self.metadata_lag.acknowledged.range(process.image().end_offset() + 1..).next().map(|(_, at)| *at)
    }

    pub(super) fn check_metadata_lag(&mut self, id: usize, observation: &ProcessObservation) {
        match observation {
            _ if self.backup.has_had_disaster => {}
            ProcessObservation::Image(image) => {
                let is_fenced = |id: &usize| image.broker(BrokerId(*id as i32)).is_none_or(|broker| broker.fenced);
                for fenced in (0..self.machines.len()).filter(is_fenced) {
                    let end = self.metadata_lag.fenced_at.entry(fenced).or_default();
                    *end = image.end_offset().max(*end);
                }
            }
            ProcessObservation::ChangeAcknowledged(end) => self.check_acknowledged_change(*end),
            ProcessObservation::CompactionStarted { key, .. }
            | ProcessObservation::LogStartRaised { key, left: Some(_), .. } => {
                if let Some(at) = self.missed_change(id).filter(|at| at + DELETION_GRACE_MS < self.sim.now) {
                    let reason = format!("{id} deletes records of {key:?} without the change acknowledged at {at}");
                    self.sim.violate(ViolationKind::DecidedByOldMetadata, reason);
                }
            }
            _ => {}
        }
    }

    fn check_acknowledged_change(&mut self, end: Offset) {
        self.metadata_lag.acknowledged.entry(end).or_insert(self.sim.now);
        for (id, machine) in self.machines.iter().enumerate() {
            if !machine
                .process
                .as_ref()
                .is_some_and(|process| process.is_serving() && process.image().end_offset() < end)
            {
                continue;
            }
            if self.metadata_lag.fenced_at.get(&id).is_some_and(|fenced_at| *fenced_at >= end) {
                self.sim.tally.note(Happening::ChangeMissedByFencedBroker);
            } else {
                let reason = format!("the settings up to {end} are acknowledged, but the unfenced {id} lacks them");
                self.sim.violate(ViolationKind::ChangeNotInForce, reason);
            }
        }
    }
}
