// SPDX-License-Identifier: Apache-2.0
//! The unit of work of Kafka Streams: one partition of each input of a subtopology.

use std::sync::Arc;

use crate::partitions::SortedSet;

/// Tasks of a topology, without standbys. The active and two standby copies of all take some 20 ms to index.
pub const MAX_TASKS: usize = 20_000;
/// Kafka Streams numbers its subtopologies. The records of each member repeat the ids.
pub const MAX_SUBTOPOLOGY_ID_BYTES: usize = 64;

/// What a member does with a task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TaskRole {
    /// Processes the records.
    Active,
    /// Keeps a copy of the state.
    Standby,
    /// Restores the state before it becomes active. No assignor uses it.
    Warmup,
}

impl TaskRole {
    /// In the order of the lists in messages and records.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A task in one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Task {
    pub role: TaskRole,
    /// The id of a [`Subtopology`](crate::Subtopology).
    pub subtopology: Arc<str>,
    pub partition: i32,
}

impl Task {
    /// The same task in another role.
    #[must_use]
    pub fn in_role(&self, role: TaskRole) -> Self {
        Self { role, ..self.clone() }
    }
}

/// Ordered by role, subtopology and partition.
pub type Tasks = SortedSet<Task>;

impl Tasks {
    /// Each subtopology with the partitions of its tasks in this role.
    pub fn by_subtopology(&self, role: TaskRole) -> impl Iterator<Item = (&Arc<str>, Vec<i32>)> {
        self.as_slice()
            .chunk_by(|one, other| one.role == other.role && one.subtopology == other.subtopology)
            .filter(move |tasks| tasks[0].role == role)
            .map(|tasks| (&tasks[0].subtopology, tasks.iter().map(|task| task.partition).collect()))
    }
}

/// The sum of the offsets in the changelogs of a task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TaskOffset {
    pub subtopology: Arc<str>,
    pub partition: i32,
    pub offset: i64,
}

impl TaskOffset {
    /// Its memory with its own copy of the longest id.
    pub(crate) const MAX_BYTES: usize = size_of::<Self>() + size_of::<[usize; 2]>() + MAX_SUBTOPOLOGY_ID_BYTES;
}
