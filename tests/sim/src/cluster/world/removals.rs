// SPDX-License-Identifier: Apache-2.0
//! Passes the logs of all compacted partitions to the checker of tombstones and markers, at each compaction pass and at
//! the end of the run.

use std::sync::Arc;

use odradek_metadata::TopicImage;
use odradek_model::{MANAGED_TOPICS, Offset, TopicIdPartition};

use super::World;
use crate::cluster::folder::{log_folder, stored_recovery_point};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::oracle::{CommittedLog, segments_on_disk};
use crate::cluster::process::Process;
use crate::cluster::workload::{Observation, TRANSACTIONAL};
use crate::{Happening, Violation, ViolationKind};

fn is_compacted(topic: &TopicImage) -> bool {
    topic.overrides.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

impl World {
    pub(super) fn check_removals(&mut self, id: usize, observation: &ProcessObservation) {
        match *observation {
            ProcessObservation::CompactionStarted { key, high_watermark, wall_ms } => {
                let Some((replica, first_dirty)) = self.cleaning_state(id, key) else { return };
                let Some(log) = self.committed_log(id, key, high_watermark) else { return };
                self.oracle.removals.pass_started(replica, &log, first_dirty, wall_ms);
                self.check_committed_log(key, &log);
            }
            ProcessObservation::CompactionCompleted { key, high_watermark } => {
                let Some((replica, first_dirty)) = self.cleaning_state(id, key) else { return };
                self.check_stored_recovery_point(id, key, first_dirty);
                let Some(log) = self.committed_log(id, key, high_watermark) else { return };
                let removed = self.oracle.removals.pass_completed(key, replica, &log);
                self.sim.tally.add(Happening::TombstoneRemoved, removed.tombstones);
                self.sim.tally.add(Happening::MarkerRemoved, removed.markers);
                self.sim.tally.add(Happening::RemovalHeld, removed.kept);
            }
            _ => {}
        }
    }

    /// After a loss of power, recovery truncates a log at a corrupt batch above the stored recovery point. If that batch had
    /// replaced an earlier record, the log would lack both. Few histories have all these faults, so this checks the precondition.
    fn check_stored_recovery_point(&mut self, id: usize, key: TopicIdPartition, compacted_end: Offset) {
        let Some(topic) = self.newest_image.topic_by_id(key.topic) else { return };
        let Some(process) = &self.machines[id].process else { return };
        // The first dirty offset is never below the log start, which retention may have moved past the recovery point. A follower
        // that is about to copy the log again lowers its checkpoints first.
        if process.log_start(key) >= Some(compacted_end) || process.plans_truncation_below(key, compacted_end) {
            return;
        }
        let stored = stored_recovery_point(&self.machines[id].disk, &topic.name, key.partition);
        if let Some(stored) = stored.filter(|stored| *stored < compacted_end) {
            self.sim.violate(ViolationKind::CompactedAboveRecoveryPoint, format!(
                "{key:?}: broker {id} has compacted below {compacted_end}, but has stored the recovery point {stored}"
            ));
        }
    }

    /// Whether no replica of a partition with a leader keeps an expired tombstone or marker. Brokers whose cleaner is
    /// behind are left out: dirtier logs go first.
    pub(in crate::cluster) fn check_expired_removed(&self) -> Result<(), Violation> {
        for (key, brokers) in self.compacted_partitions() {
            let is_fast = |id: &usize| self.machines[*id].process.as_ref().is_some_and(Process::has_fast_cleaner);
            for id in brokers.into_iter().filter(is_fast) {
                let replica = self.cleaning_state(id, key);
                if let Some(offset) = replica.and_then(|(replica, _)| self.oracle.removals.kept(replica)) {
                    let reason = format!("{key:?}: broker {id} keeps the expired tombstone or marker at {offset}");
                    return Err(Violation::new(ViolationKind::ExpiredTombstoneKept, reason));
                }
            }
        }
        Ok(())
    }

    /// Checks what consumers get from each replica, once the cluster has recovered.
    pub(in crate::cluster) fn check_compacted_replicas(&mut self, may_have_open_transactions: bool) {
        let image = Arc::clone(&self.newest_image);
        for (key, brokers) in self.compacted_partitions() {
            for id in brokers.iter().copied() {
                let ends = self.machines[id].process.as_ref().and_then(|process| process.ends(key));
                if let Some(log) = ends.and_then(|(_, high_watermark)| self.committed_log(id, key, high_watermark)) {
                    self.check_committed_log(key, &log);
                }
            }
            let topic = image.topic_by_id(key.topic).map_or("", |topic| topic.name.as_str());
            if MANAGED_TOPICS.contains(&topic)
                || self.oracle.records.may_have_lost(key)
                // The source's transactions may be open.
                || image.topic_by_id(key.topic).is_some_and(|topic| topic.is_mirrored())
                || topic == TRANSACTIONAL && may_have_open_transactions
            {
                continue;
            }
            for id in brokers {
                let consumed = self.read_committed(id, key);
                self.sim.check(self.oracle.removals.check_consumed(key, id, &consumed.unwrap_or_default()));
            }
            if topic == TRANSACTIONAL {
                // Compaction may remove a record before a consumer reads it, but its transaction has to be whole.
                let records = self.oracle.removals.visible(key);
                let read = Observation::ReadCommitted { key, from: 0, to: 0, records };
                self.sim.check(self.oracle.observe_client(0, &read));
            }
        }
    }

    fn check_committed_log(&mut self, key: TopicIdPartition, log: &CommittedLog) {
        // After a loss of records, other ones have their offsets.
        if !self.oracle.records.may_have_lost(key) {
            self.sim.check(self.oracle.removals.check_log(key, log));
        }
    }

    /// The compacted partitions that have a leader, and their brokers.
    fn compacted_partitions(&self) -> Vec<(TopicIdPartition, Vec<usize>)> {
        let mut found = Vec::new();
        for topic in self.newest_image.topics().filter(|topic| is_compacted(topic)) {
            for (index, partition) in (0..).zip(&topic.partitions).filter(|(_, partition)| partition.leader.is_some()) {
                let brokers = partition.replicas.iter().map(|broker| broker.0 as usize).collect();
                found.push((TopicIdPartition { topic: topic.id, partition: index }, brokers));
            }
        }
        found
    }

    fn cleaning_state(&self, id: usize, key: TopicIdPartition) -> Option<(u64, Offset)> {
        self.machines[id].process.as_ref()?.cleaning_state(key)
    }

    fn committed_log(&self, id: usize, key: TopicIdPartition, high_watermark: Offset) -> Option<CommittedLog> {
        let (topic, machine) = (self.newest_image.topic_by_id(key.topic)?, &self.machines[id]);
        // Below the log start of its leader, a follower may keep records that were never committed.
        let start = machine.process.as_ref()?.log_start(key)?.max(self.oracle.records.highest_log_start(key));
        let segments = segments_on_disk(&machine.disk, &log_folder(&topic.name, key.partition));
        Some(CommittedLog::new(id, &segments, start, high_watermark))
    }
}
