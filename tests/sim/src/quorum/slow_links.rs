// SPDX-License-Identifier: Apache-2.0
//! A period in which the links are slow and nothing else is broken.
//!
//! A batch or a snapshot whose transfer takes longer than all timeouts must still reach every broker, and the
//! controller and the voters must stay the same.

use super::world::World;
use crate::{Happening, ViolationKind};

/// The bandwidth of a slow link. The smallest response takes half a second.
pub(super) const BYTES_PER_SECOND: u64 = 250;
/// Records of a batch that takes half a minute on a slow link.
pub(super) const LARGE_BATCH: u64 = 200;
/// Time until a new cluster has all its voters.
const SETTLE_MS: u64 = 10_000;
/// Time for a transfer besides one and a half times that of its bytes: some requests time out.
const MARGIN_MS: u64 = 10_000;

impl World {
    /// To be called before the first fault.
    pub(super) fn check_slow_links(&mut self) {
        self.run_until(SETTLE_MS);
        let brokers = self.profile.brokers;
        let Some((controller, before)) =
            (0..brokers).find_map(|id| Some((id, self.status(id).filter(|status| status.is_active)?)))
        else {
            return self.sim.violate(ViolationKind::ClusterUnavailable, format!("no controller within {SETTLE_MS} ms"));
        };
        let needs_snapshot = brokers > 2 && self.sim.random.per_mille(400);
        if needs_snapshot {
            // One broker misses the batch, and the controller then has it only in its snapshot.
            let links = vec![(controller.into(), ((controller + 1) % brokers).into())];
            self.sim.network.cut(links, self.sim.now, self.sim.now + 200);
            self.append(controller, LARGE_BATCH);
            self.run_until(self.sim.now + 200);
            self.write_snapshot(controller);
        }
        self.sim.slow_down_all(BYTES_PER_SECOND, u64::MAX);
        let count = if needs_snapshot { 1 } else { LARGE_BATCH };
        let Some(end) = self.append(controller, count) else {
            return self.sim.violate(ViolationKind::ClusterUnavailable, "the controller cannot append".to_owned());
        };
        let bytes = self.bytes_to_fetch(controller, before.position.end);
        let deadline = self.sim.now + bytes * 1_500 / BYTES_PER_SECOND + MARGIN_MS;
        while self.sim.violation.is_none()
            && let Some(behind) = (0..brokers).find(|id| self.status(*id).is_none_or(|status| status.commit_end < end))
        {
            self.run_until(self.sim.now + 100);
            let now = self.status(controller).map(|status| (status.controller, status.voters));
            if now != Some((before.controller.clone(), before.voters.clone())) {
                self.sim.violate(
                    ViolationKind::SlowLinksDisruptQuorum,
                    format!("the controller or the voters changed, though links are only slow: {now:?}"),
                );
            } else if self.sim.now > deadline {
                self.sim.violate(
                    ViolationKind::SlowLinksDisruptQuorum,
                    format!("broker {behind} has not got {bytes} bytes in time over a slow link"),
                );
            }
        }
        self.sim.tally.note(if needs_snapshot {
            Happening::SlowSnapshotArrived
        } else {
            Happening::SlowMetadataArrived
        });
        self.sim.network.speed_up();
    }
}
