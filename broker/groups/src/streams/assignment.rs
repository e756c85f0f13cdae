// SPDX-License-Identifier: Apache-2.0
//! Computes the target assignment of a streams group.

use std::sync::Arc;

use super::configured::ConfiguredTopology;
use super::reported_offsets::ReportedOffsets;
use super::sticky::{self, GroupSpec, MemberSpec, SubtopologySpec};
use super::{Draft, Snapshot, Streams};
use crate::modern::{ComputedTarget, MAX_INLINE_WORK, TargetAssignment};
use crate::task::MAX_TASKS;

/// Active and standby tasks of a group. `group.streams.max.standby.replicas` may be raised above its default of 2.
const MAX_COPIES: usize = 3 * MAX_TASKS;

/// Takes constant time to get.
#[derive(Clone, Debug)]
pub(crate) struct AssignmentInput {
    group: Snapshot,
    configured: Arc<ConfiguredTopology>,
    offsets: ReportedOffsets,
    standby_replicas: usize,
    metadata_hash: i64,
}

impl AssignmentInput {
    pub(super) fn new(Draft { group, memory, .. }: &Draft<'_, '_>) -> Self {
        Self {
            group: group.clone(),
            configured: Arc::clone(&memory.configured),
            offsets: memory.offsets.clone(),
            standby_replicas: usize::try_from(memory.standby_replicas).unwrap_or(0).min(group.size().saturating_sub(1)),
            metadata_hash: memory.metadata_hash(),
        }
    }

    /// Whether [`Self::compute`] is fast enough for a thread that serves clients.
    pub(super) fn is_small(&self) -> bool {
        self.group.size() + self.offsets.len() + self.max_copies().max(self.group.item_count()) <= MAX_INLINE_WORK
    }

    fn max_copies(&self) -> usize {
        self.configured.total_tasks().saturating_mul(1 + self.standby_replicas)
    }

    pub(crate) fn compute(self) -> ComputedTarget<Streams> {
        if self.configured.total_tasks() > MAX_TASKS || self.max_copies() > MAX_COPIES {
            return Err(format!("The topology exceeds the limit of {MAX_TASKS} tasks, or {MAX_COPIES} with standbys. Split the application.").into());
        }
        let subtopologies = self.configured.task_counts().map(|(subtopology, tasks)| SubtopologySpec {
            id: &subtopology.id,
            tasks,
            has_state: !subtopology.changelog_topics.is_empty(),
        });
        let members = self.group.members().map(|(id, member)| {
            let [offsets, _] = self.offsets.of(id);
            MemberSpec { process_id: &member.process_id, target: self.group.target(id), offsets }
        });
        let targets = sticky::assign(&GroupSpec {
            subtopologies: subtopologies.collect(),
            members: members.collect(),
            standby_replicas: self.standby_replicas,
        });
        Ok(TargetAssignment { input: self.group, metadata_hash: self.metadata_hash, targets })
    }
}
