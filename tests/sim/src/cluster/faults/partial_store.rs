// SPDX-License-Identifier: Apache-2.0
//! The faults of the object store that the probe does not see: a slow link, and the refusal of some requests.

use odradek_model::TopicIdPartition;
use odradek_tiering::keys::{SNAPSHOT_PREFIX, topic_prefix};

use crate::Happening;
use crate::cluster::profile::PartialFault;
use crate::cluster::store::Refusal;
use crate::cluster::world::World;

/// About the size of a footer. A slow link needs two seconds for a full object, which is three times the timeout of a request.
const FOOTER_BYTES: usize = 2_000;

impl World {
    /// Begins a fault for all machines, which lasts until [`Self::repair_store`]. Returns the partition that it aims at, or
    /// `None` if no partition uses the bucket yet.
    pub(in crate::cluster) fn begin_partial_fault(&mut self, fault: PartialFault) -> Option<TopicIdPartition> {
        let states = self.newest_image.topics().flat_map(|topic| topic.bucket_states());
        let keys: Vec<TopicIdPartition> = states.map(|(key, _)| key).collect();
        let object_bytes = self.profile.tiered.filter(|_| !keys.is_empty())?.object_bytes;
        let victim = self.sim.random.pick(&keys);
        let refusal = match fault {
            PartialFault::SlowUplink | PartialFault::SlowDownlink => None,
            PartialFault::LargeUploads => {
                Some(Refusal::LargeUploads(self.sim.random.between(500, (object_bytes + FOOTER_BYTES) as u64) as usize))
            }
            PartialFault::DeniedTopic => Some(Refusal::Prefix(topic_prefix(victim.topic))),
            PartialFault::HangingTopic => Some(Refusal::HangingPrefix(topic_prefix(victim.topic))),
            PartialFault::ArchivedObject => {
                let live = self.oracle.tiered.partitions.get(&victim)?.live_objects();
                let (key, _) = if self.sim.random.per_mille(250) { live.last()? } else { live.first()? };
                Some(Refusal::ArchivedObject((*key).to_owned()))
            }
            PartialFault::DeniedSnapshots => Some(Refusal::Prefix(SNAPSHOT_PREFIX.to_owned())),
            PartialFault::DeniedDeletions => Some(Refusal::Deletions),
        };
        self.sim.trace(|| format!("store: {fault:?} begins, and the store refuses {refusal:?}"));
        self.sim.tally.note(Happening::PartialStoreFault);
        let rate = (object_bytes + FOOTER_BYTES) as u64 / 2;
        for limits in self.machines.iter().map(|machine| &machine.store.limits) {
            limits.uplink.lock().bytes_per_second = (fault == PartialFault::SlowUplink).then_some(rate);
            limits.downlink.lock().bytes_per_second = (fault == PartialFault::SlowDownlink).then_some(rate);
            limits.refusal.lock().clone_from(&refusal);
        }
        Some(victim)
    }
}
