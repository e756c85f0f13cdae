// SPDX-License-Identifier: Apache-2.0
//! Destroys a cluster while it mirrors, and restores it from its backup. The restored mirror has to check its topics again, and
//! then either continues them or reports that they differ.
//!
//! The checkers of backups examine each upload, cut and deletion, and the restored moment. They assume that a restored log does not
//! change and has no open transaction, so the mirror's checkers read the restored records instead.

use crate::Happening;
use crate::cluster::oracle::mirror::CopyChecker;
use crate::cluster::profile::{BackupProfile, MirrorProfile};
use crate::cluster::source::STEP_MS;
use crate::cluster::workload::{Client, MirrorClient};
use crate::cluster::world::connections::Connections;
use crate::cluster::world::{Event, World};

/// The source's producers go on for this time after the restore.
const WRITES_MS: u64 = 2_000;

impl World {
    /// Runs everything that follows the creation of the cluster.
    pub(in crate::cluster) fn restore_mirror(&mut self, mirror: MirrorProfile, backup: BackupProfile) {
        let outcome = self.destroy_cluster(backup.target);
        self.sim.check(outcome);
        self.may_stay_leaderless.clear();
        (self.mirror.output_covered_since, self.mirror.is_restoring) = (None, true);
        self.mirror.checked.clear();
        self.mirror.offsets.clear();
        self.mirror.checkers.values_mut().for_each(CopyChecker::restore);
        // The new client counts its calls from the start, and must not release the old one's unread batches.
        self.connections = Connections::default();
        self.clients[1] = Client::Mirror(Box::new(MirrorClient::new(1, &mirror, self.sim.random.number())));
        self.sim.schedule(STEP_MS - self.sim.now % STEP_MS, Event::WatchMirror);
        let outcome = self.await_restore().and_then(|()| self.check_restored_ends());
        self.sim.check(outcome);
        self.sim.tally.note(Happening::MirrorRestored);
        self.mirror.is_restoring = false;
        self.sim.schedule(1, Event::WakeClient(1));
        self.run_until(self.sim.now + WRITES_MS);
        self.stop_mirror_writes();
        self.end_mirror(mirror);
        self.run_until(self.sim.now + WRITES_MS);
        self.check_mirrored_replicas();
    }
}
