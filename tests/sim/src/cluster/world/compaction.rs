// SPDX-License-Identifier: Apache-2.0
//! Passes the logs that brokers compact to the checkers, as they are on disk. The coordinators' logs are left to
//! `removals`, and to the checkers of what the coordinators' clients see.

use odradek_model::{MANAGED_TOPICS, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, TopicIdPartition};

use super::World;
use crate::Happening;
use crate::cluster::folder::{interrupted_replacements, log_folder};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::oracle::{Entry, entries_on_disk};
use crate::cluster::profile::DELETE_RETENTION;
use crate::cluster::workload::{STREAM_TOPICS, TRANSACTIONAL};

impl World {
    /// Tells the checkers which topics are compacted, and which ones transactions need.
    pub(super) fn note_topics(&mut self) {
        for topic in [TRANSACTIONAL, TRANSACTIONS_TOPIC, OFFSETS_TOPIC].into_iter().chain(STREAM_TOPICS) {
            if let Some(topic) = self.newest_image.topic(topic) {
                self.oracle.add_transaction_topic(topic.id);
            }
        }
        for topic in self.newest_image.topics().filter(|topic| !MANAGED_TOPICS.contains(&topic.name.as_str())) {
            if topic.name.as_str() == TRANSACTIONAL && self.profile.compacts_transactions {
                self.oracle.records.add_compacted_topic_with_transactions(topic.id);
                self.oracle.transactions.is_compacted = true;
            } else if topic.overrides.get("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
                let retention_ms = topic.overrides.get(DELETE_RETENTION).and_then(|value| value.parse().ok());
                self.oracle.records.add_compacted_topic(topic.id, retention_ms.expect("it is set at the creation"));
            }
        }
    }

    pub(super) fn check_compaction(&mut self, id: usize, observation: &ProcessObservation) {
        // Passes start until the scrubber finds the batch, but the checkers cannot read such a log.
        if let ProcessObservation::CompactionStarted { key, .. } | ProcessObservation::CompactionCompleted { key, .. } =
            observation
            && self.has_corrupt_batch(id, *key)
        {
            self.oracle.records.forget_compaction_start(*key, id);
            return;
        }
        self.check_removals(id, observation);
        match observation {
            ProcessObservation::CompactionStarted { key, high_watermark, wall_ms } => {
                self.note_job_compaction(id, *key);
                if let Some(log) = self.log_on_disk(id, *key) {
                    let state = (*high_watermark, *wall_ms);
                    self.sim.check(self.oracle.records.compaction_started(*key, id, log, state));
                }
            }
            ProcessObservation::CompactionCompleted { key, high_watermark } => {
                self.sim.tally.note(Happening::LogCompacted);
                if let Some(log) = self.log_on_disk(id, *key) {
                    let records = &self.oracle.records;
                    self.sim.check(records.compaction_completed(*key, id, &log, *high_watermark));
                }
            }
            ProcessObservation::CompactionAbandoned(_) => self.sim.tally.note(Happening::CompactionAbandoned),
            _ => {}
        }
    }

    fn log_on_disk(&self, id: usize, key: TopicIdPartition) -> Option<Vec<Entry>> {
        let topic =
            self.newest_image.topic_by_id(key.topic).filter(|topic| !MANAGED_TOPICS.contains(&topic.name.as_str()))?;
        Some(entries_on_disk(&self.machines[id].disk, &log_folder(&topic.name, key.partition)))
    }

    /// Counts the replacements of segments that the end of a process has interrupted.
    pub(super) fn note_interrupted_replacements(&mut self, id: usize) {
        let disk = &self.machines[id].disk;
        let folders = self
            .newest_image
            .topics()
            .flat_map(|topic| (0..topic.partitions.len()).map(|partition| log_folder(&topic.name, partition as i32)));
        let interrupted = folders.filter(|folder| !interrupted_replacements(disk, folder).is_empty()).count();
        self.sim.tally.add(Happening::ReplacementInterrupted, interrupted as u64);
    }
}
