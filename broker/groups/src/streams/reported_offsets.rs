// SPDX-License-Identifier: Apache-2.0
//! The offsets that members report for the task state on their disks. They are only hints for the assignor, and are not
//! written to the coordinator's log.

use std::sync::Arc;

use crate::messages::StreamsHeartbeat;
use crate::modern::{ByName, Context};
use crate::task::{MAX_TASKS, TaskOffset};

/// Of a group: offset and end offset for three copies of each task.
const MAX_OFFSETS: usize = 6 * MAX_TASKS;

/// Cheap to clone.
#[derive(Clone, Default, Debug)]
pub(super) struct ReportedOffsets {
    members: ByName<[Arc<[TaskOffset]>; 2]>,
    len: usize,
}

impl ReportedOffsets {
    /// The offsets and the end offsets of a member.
    pub(super) fn of(&self, id: &str) -> [&[TaskOffset]; 2] {
        self.members.get(id).map_or([&[]; 2], |lists| lists.each_ref().map(Arc::as_ref))
    }

    /// At the limit of the group or of the memory, the member has no offsets afterwards.
    pub(super) fn update(&mut self, request: &StreamsHeartbeat, context: &mut Context<'_>) {
        if request.task_offsets.is_none() && request.task_end_offsets.is_none() {
            return;
        }
        let (id, old_len) = (&request.member_id, self.len);
        let [offsets, ends] = self.members.get(id).cloned().unwrap_or_default();
        let lists = [request.task_offsets.clone().unwrap_or(offsets), request.task_end_offsets.clone().unwrap_or(ends)];
        self.remove(id);
        let len = self.len + lists[0].len() + lists[1].len();
        if len <= MAX_OFFSETS && context.reserve(TaskOffset::MAX_BYTES * len.saturating_sub(old_len)) {
            self.members.insert_mut(Arc::clone(id), lists);
            self.len = len;
        }
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.len -= self.of(id).iter().map(|list| list.len()).sum::<usize>();
        self.members.remove_mut(id);
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        TaskOffset::MAX_BYTES * self.len
    }
}
