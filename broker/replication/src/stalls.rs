// SPDX-License-Identifier: Apache-2.0
//! Notices the background tasks of replicas that make no progress (docs/protocol/replication.md, "Stalled tasks").
//!
//! A task calls [`Stalls::expect`] *before* it works on a partition, and [`Stalls::finish`] when nothing is left to do. So a
//! task is reported whether it fails, hangs or is never run again. [`Stalls::explain`] only adds the cause.

use std::collections::BTreeMap;
use std::fmt::Display;

use odradek_model::{MonotonicTime, TopicIdPartition};

use crate::planted::{Planted, PlantedBug};

/// Characters of an error that are kept. An error can quote several paths.
const MAX_ERROR_LENGTH: usize = 300;

/// Work that a broker does for a replica in the background.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaTask {
    /// A follower outside the ISR catches up with its leader.
    Replication,
    /// An attempt to repair a damaged log. A repair that waits between attempts reports that itself.
    Repair,
    /// Expired segments are deleted.
    Retention,
    /// The log is compacted.
    Compaction,
    /// The scrubber verifies the log.
    Verification,
}

impl ReplicaTask {
    /// All tasks.
    pub const ALL: [Self; 5] = [Self::Replication, Self::Repair, Self::Retention, Self::Compaction, Self::Verification];

    /// The name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replication => "replication",
            Self::Repair => "repair",
            Self::Retention => "retention",
            Self::Compaction => "compaction",
            Self::Verification => "verification",
        }
    }
}

/// A task that has made no progress for too long.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stall {
    /// The partition.
    pub key: TopicIdPartition,
    /// The task.
    pub task: ReplicaTask,
    /// A sentence for people, with the duration and the cause.
    pub description: String,
}

#[derive(Debug)]
struct PendingTask {
    position: i64,
    since: MonotonicTime,
    situation: &'static str,
    /// The last error since then, with its time.
    error: Option<(String, MonotonicTime)>,
}

/// The unfinished tasks of a broker, at most one of each kind for a replica.
#[derive(Debug, Default)]
pub struct Stalls {
    pending: BTreeMap<(TopicIdPartition, ReplicaTask), PendingTask>,
    planted: Planted,
}

impl Stalls {
    /// Notes that the task has work to do. Only a changed `position`, such as an offset, counts as progress. `situation` is
    /// reported as the cause as long as no error is known.
    pub fn expect(
        &mut self,
        key: TopicIdPartition,
        task: ReplicaTask,
        position: i64,
        situation: &'static str,
        now: MonotonicTime,
    ) {
        if self.planted.has(PlantedBug::RetryCountsAsProgress) {
            self.finish(key, task);
        }
        match self.pending.get_mut(&(key, task)) {
            Some(pending) if pending.position == position => pending.situation = situation,
            _ => drop(self.pending.insert((key, task), PendingTask { position, since: now, situation, error: None })),
        }
    }

    /// Notes why an attempt has failed at that time. Does nothing unless the task is expected to make progress.
    pub fn explain(&mut self, key: TopicIdPartition, task: ReplicaTask, error: &dyn Display, at: MonotonicTime) {
        if let Some(pending) = self.pending.get_mut(&(key, task)) {
            pending.error = Some((error.to_string().chars().take(MAX_ERROR_LENGTH).collect(), at));
        }
    }

    /// Notes that the task has nothing more to do.
    pub fn finish(&mut self, key: TopicIdPartition, task: ReplicaTask) {
        self.pending.remove(&(key, task));
    }

    /// Finishes all tasks for which `is_pending` returns false.
    pub fn retain(&mut self, is_pending: impl Fn(TopicIdPartition, ReplicaTask) -> bool) {
        self.pending.retain(|(key, task), _| is_pending(*key, *task));
    }

    /// The tasks that have made no progress for `timeout_ms`.
    pub fn stalled(&self, timeout_ms: i64, now: MonotonicTime) -> Vec<Stall> {
        let seconds = |time| now.millis_since(time) / 1000;
        let stalled = self.pending.iter().filter(|(_, pending)| now.millis_since(pending.since) >= timeout_ms);
        stalled
            .map(|(&(key, task), pending)| {
                let cause = match &pending.error {
                    Some((error, at)) => format!("{error} ({} s ago)", seconds(*at)),
                    None => pending.situation.to_owned(),
                };
                let description =
                    format!("{} has made no progress for {} s: {cause}", task.name(), seconds(pending.since));
                Stall { key, task, description }
            })
            .collect()
    }
}
