// SPDX-License-Identifier: Apache-2.0
//! Keeps a broker from applying the metadata while a setting changes.

use odradek_metadata::SettingsResource;

use super::Fault;
use crate::Happening;
use crate::cluster::process::Input;
use crate::cluster::world::World;

/// The longest stalls outlast the time for which the controller waits with its acknowledgement.
const STALL_MS: (u64, u64) = (500, 12_000);
/// Long enough for the broker to be fenced as silent.
const SILENCE_MS: (u64, u64) = (2_000, 5_000);

impl World {
    pub(super) fn stall_metadata(&mut self) {
        let id = self.sim.random.between(0, self.profile.brokers as u64 - 1) as usize;
        let until = self.sim.end_of_fault(STALL_MS);
        self.sim.trace(|| format!("{id} applies no metadata until {until}"));
        self.sim.tally.note(Happening::MetadataStalled);
        self.note_fault_after_damage();
        self.metadata_lag.stalled_until = until;
        self.sim.schedule_input(0, self.sim.process(id), Input::StallMetadata(until));
        // The change is acknowledged without a fenced broker, which then continues with its old metadata.
        match self.sim.random.between(0, 2) {
            0 => self.sim.pause(id, SILENCE_MS),
            1 => self.sim.isolate(id, SILENCE_MS),
            _ => {}
        }
        let value = self.sim.random.between(1, 1_000).to_string();
        let settings = vec![("share.retry.backoff.ms".to_owned(), Some(value))];
        self.alter_settings(SettingsResource::Group("unused".to_owned()), settings);
        let stall_ms = until.saturating_sub(self.sim.now);
        self.schedule_fault((stall_ms + 1_000, stall_ms + 10_000), Fault::StallMetadata);
    }
}
