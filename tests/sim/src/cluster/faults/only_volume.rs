// SPDX-License-Identifier: Apache-2.0
//! The loss of records of which no other broker has a copy. Only the bucket can bring them back.

use odradek_disk::Outage;

use crate::cluster::world::World;

impl World {
    /// Takes the broker's volume, or else all writes that it has not fsynced. Does nothing and returns false while the metadata
    /// depends on the broker.
    pub(in crate::cluster) fn lose_only_copies(&mut self, id: usize, loses_volume: bool) -> bool {
        if !self.metadata_survives_loss_of(id) {
            return false;
        }
        if loses_volume {
            self.replace_machine(id);
        } else {
            self.kill(id, Outage::PowerLossOfAllUnsynced);
        }
        self.restart_later(id);
        true
    }
}
