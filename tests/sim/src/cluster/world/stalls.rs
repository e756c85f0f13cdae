// SPDX-License-Identifier: Apache-2.0
//! Stalls partitions, one after another, in some of the runs with [`Emphasis::Faultless`].
//!
//! The followers of a stalled partition receive no records, so it commits nothing, while all other partitions on the
//! same brokers keep working.

use odradek_model::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicIdPartition};

use super::World;
use crate::Happening;
use crate::cluster::message::{Message, Response};
use crate::cluster::peer_frames::fail_partition;
use crate::cluster::profile::Emphasis;
use crate::cluster::workload::{Observation, TRANSACTIONAL};

/// How long a partition is stalled: well above the time that a transaction on healthy partitions may take.
const STALL_MS: (u64, u64) = (7_000, 10_000);

impl World {
    /// Stalls a partition that transactions need, unless the previous stall lasts.
    pub(in crate::cluster) fn stall_partition(&mut self) {
        let topic = self.sim.random.pick(&[TRANSACTIONAL, TRANSACTIONAL, OFFSETS_TOPIC, TRANSACTIONS_TOPIC]);
        let Some(topic) = self.newest_image.topic(topic) else { return };
        let key = TopicIdPartition {
            topic: topic.id,
            partition: self.sim.random.between(0, topic.partitions.len() as u64 - 1) as i32,
        };
        // Brokers wait longer for a partition that was slow a moment ago.
        if self.stall.is_some_and(|(previous, until)| previous == key || until > self.sim.now) {
            return;
        }
        let until = self.sim.end_of_fault(STALL_MS);
        self.sim.trace(|| format!("{key:?} is stalled until {until}"));
        self.sim.tally.note(Happening::PartitionStalled);
        self.stall = Some((key, until));
        self.oracle.progress.stalled(key, until);
    }

    /// Replaces the records of the stalled partition by an error.
    pub(super) fn withhold_records(&self, message: &mut Message) {
        if let Some((key, until)) = self.stall
            && until > self.sim.now
            && let Message::Response(_, Response::ReplicaFetch(frame)) = message
        {
            fail_partition(frame, key);
        }
    }

    pub(super) fn check_progress(&mut self, client: usize, observation: &Observation) {
        if self.profile.stalls {
            self.sim.check(self.oracle.progress.check_durations(self.sim.now));
        }
        if let (Emphasis::Faultless, Observation::Transaction(event)) = (self.profile.emphasis, observation) {
            self.sim.check(self.oracle.progress.observe(client, event, self.sim.now));
        }
    }
}
