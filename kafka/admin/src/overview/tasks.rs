// SPDX-License-Identifier: Apache-2.0
//! The tasks of members of streams groups (KIP-1071).

use odradek_wire::messages::{DescribedTasks, TaskIds};
use schemars::JsonSchema;
use serde::Serialize;

/// One partition of each input of a subtopology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct Task {
    /// `active` processes the records, `standby` keeps a copy of the state, and `warmup` restores it before a move.
    pub role: &'static str,
    pub subtopology: String,
    pub partition: i32,
}

pub(super) fn with_roles(tasks: &DescribedTasks) -> impl Iterator<Item = (&'static str, &TaskIds)> {
    let lists = [("active", &tasks.active_tasks), ("standby", &tasks.standby_tasks), ("warmup", &tasks.warmup_tasks)];
    lists.into_iter().flat_map(|(role, list)| list.iter().map(move |ids| (role, ids)))
}

pub(super) fn sorted_tasks(described: &DescribedTasks) -> Vec<Task> {
    let mut tasks = Vec::new();
    for (role, ids) in with_roles(described) {
        let task = |&partition: &i32| Task { role, subtopology: ids.subtopology_id.to_string(), partition };
        tasks.extend(ids.partitions.iter().map(task));
    }
    tasks.sort_unstable();
    tasks
}

/// Ordered tasks as `active 0_0–3, 1_2; standby 1_0`, with the ids that Kafka Streams logs. `None` if there are none.
pub fn format_tasks(tasks: &[Task]) -> Option<String> {
    let range = |run: &[Task]| match run {
        [first, .., last] => format!("{}_{}–{}", first.subtopology, first.partition, last.partition),
        _ => format!("{}_{}", run[0].subtopology, run[0].partition),
    };
    let roles = tasks.chunk_by(|one, next| one.role == next.role).map(|tasks| {
        let runs = tasks.chunk_by(|one, next| {
            one.subtopology == next.subtopology && one.partition.checked_add(1) == Some(next.partition)
        });
        format!("{} {}", tasks[0].role, runs.map(range).collect::<Vec<_>>().join(", "))
    });
    roles.reduce(|text, next| text + "; " + &next)
}
