// SPDX-License-Identifier: Apache-2.0
//! Reads the groups of this broker for the metrics.
//!
//! These reads skip the read barrier, so a coordinator that has been replaced returns stale offsets. Each coordinator's
//! lock is held only briefly, because the threads that serve clients wait for the same lock.
use odradek_groups::{CommittedTopic, GroupSize};

use super::GroupCoordinators;

/// The lock of a coordinator is released after the topic with which this number of offsets is copied: some 50 µs.
const OFFSETS_PER_LOCK: usize = 2_000;

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct JournalGroups {
    /// The index of the partition.
    pub journal: i32,
    /// Rebalances since its coordinator was loaded.
    pub rebalances: u64,
    pub groups: Vec<GroupSize>,
}

impl GroupCoordinators {
    /// The groups of the coordinators that serve.
    pub fn group_sizes(&self) -> Vec<JournalGroups> {
        let mut journals = Vec::new();
        for hosted in self.all() {
            let state = hosted.lock();
            let machine = state.coordinator.machine();
            if machine.check_serving().is_ok() {
                let (journal, rebalances) = (hosted.replica.index, machine.rebalances());
                journals.push(JournalGroups { journal, rebalances, groups: machine.group_sizes().collect() });
            }
        }
        journals
    }

    /// The committed offsets of a group, ordered by topic. `None` unless this broker coordinates the group.
    pub fn committed_topics(&self, group_id: &str) -> Option<Vec<CommittedTopic>> {
        let hosted = self.coordinator_of(group_id)?;
        let mut topics: Vec<CommittedTopic> = Vec::new();
        loop {
            let after = topics.last().map(|last| last.topic.clone());
            let state = hosted.lock();
            let machine = state.coordinator.machine();
            machine.check_serving().ok()?;
            let mut rest = machine.committed_topics(group_id, after.as_deref());
            let mut copied = 0;
            while copied < OFFSETS_PER_LOCK {
                let Some(topic) = rest.next() else { return Some(topics) };
                copied += topic.offsets.len().max(1);
                topics.push(topic);
            }
        }
    }
}
