// SPDX-License-Identifier: Apache-2.0
//! Checks that nothing waits in silence: a broker reports each follower that stays out of sync without making progress, and
//! stops reporting it once it is in sync.

use std::collections::BTreeMap;

use odradek_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, TopicIdPartition};
use odradek_replication::ReplicaTask;

use super::World;
use crate::ViolationKind;

const SAMPLE_INTERVAL_MS: u64 = 200;
/// The time that a broker's periodic task may wait for a thread.
const SCHEDULING_MS: u64 = 1_000;

/// What a replica looked like in a sample. Any change may be progress, or hide a change between two samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ReplicaSample {
    incarnation: u64,
    partition_epoch: PartitionEpoch,
    /// `None` if the replica is in sync, or its log is not open. The epoch of the last record shows progress even if the replica
    /// has replaced a truncated batch by one of the same length.
    log_end: Option<(Offset, Option<LeaderEpoch>)>,
}

/// The replicas of the responsive brokers, and since when they are unchanged.
#[derive(Debug, Default)]
pub(super) struct StallWatch {
    next_sample_at: u64,
    replicas: BTreeMap<(usize, TopicIdPartition), (ReplicaSample, u64)>,
}

impl World {
    pub(super) fn check_stall_reports(&mut self) {
        let now = self.sim.now;
        if now < self.stall_watch.next_sample_at {
            return;
        }
        self.stall_watch.next_sample_at = now + SAMPLE_INTERVAL_MS;
        let earlier = std::mem::take(&mut self.stall_watch.replicas);
        // The documented timeout. A broker looks at its followers four times within it.
        let timeout_ms = (2 * self.profile.lag_ms as u64).max(2_000);
        let delay_ms = timeout_ms / 4 + SCHEDULING_MS;
        for (id, machine) in self.machines.iter().enumerate() {
            let process = machine.process.as_ref().filter(|process| process.is_serving() && self.sim.is_responsive(id));
            let Some(process) = process else { continue };
            let (broker, image, stalls) =
                (BrokerId(id as i32), process.image(), process.broker().replica_manager.stalls());
            for (key, _, partition) in image.partitions_on(broker) {
                let is_lagging = partition.leader.is_some() && !partition.isr.contains(&broker);
                let sample = ReplicaSample {
                    incarnation: self.sim.process(id).incarnation,
                    partition_epoch: partition.partition_epoch,
                    log_end: is_lagging
                        .then(|| {
                            process.inspect(key, |replica| (replica.log_end_offset(), replica.last_record_epoch()))
                        })
                        .flatten(),
                };
                let since =
                    earlier.get(&(id, key)).filter(|(seen, _)| *seen == sample).map_or(now, |(_, since)| *since);
                self.stall_watch.replicas.insert((id, key), (sample, since));
                match stalls.iter().find(|stall| stall.key == key && stall.task == ReplicaTask::Replication) {
                    None if is_lagging && now - since > timeout_ms + delay_ms => {
                        let reason = format!("broker {id} does not report {key:?}, which is {sample:?} since {since}");
                        self.sim.violate(ViolationKind::SilentStall, reason);
                    }
                    Some(stall) if !is_lagging && now - since > delay_ms => {
                        let reason = format!("broker {id} reports {stall:?}, which has not lagged since {since}");
                        self.sim.violate(ViolationKind::FalseStall, reason);
                    }
                    _ => {}
                }
            }
        }
    }
}
