// SPDX-License-Identifier: Apache-2.0
//! Notices the background tasks of replicas that make no progress (docs/protocol/replication.md, "Stalled tasks").
//!
//! A task calls [`Stalls::expect`] *before* it works on a partition, and [`Stalls::finish`] when nothing is left to do. So a
//! task is reported whether it fails, hangs or is never run again. [`Stalls::explain`] only adds the cause. What holds up
//! a task for all replicas at once is noted with [`Stalls::block`].

use std::collections::BTreeMap;
use std::fmt::Display;

use odradek_model::{MonotonicTime, TopicIdPartition};

use crate::planted::{Planted, PlantedBug};

/// Characters of an error that are kept. The URL of an object takes about 200, and the store's message follows it.
const MAX_ERROR_LENGTH: usize = 800;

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
    /// The leader stores records in the bucket, and commits them.
    Upload,
    /// Clients or background jobs read the partition's objects.
    RemoteRead,
    /// A tiered replica deletes segments that the bucket has too, or that lie below the log start.
    LocalDeletion,
}

impl ReplicaTask {
    /// All tasks.
    pub const ALL: [Self; 8] = [
        Self::Replication,
        Self::Repair,
        Self::Retention,
        Self::Compaction,
        Self::Verification,
        Self::Upload,
        Self::RemoteRead,
        Self::LocalDeletion,
    ];

    /// Whether the task belongs to tiered storage or backups, whose status reports it.
    pub fn uses_bucket(self) -> bool {
        matches!(self, Self::Upload | Self::RemoteRead | Self::LocalDeletion)
    }

    /// The name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replication => "replication",
            Self::Repair => "repair",
            Self::Retention => "retention",
            Self::Compaction => "compaction",
            Self::Verification => "verification",
            Self::Upload => "upload",
            Self::RemoteRead => "remote read",
            Self::LocalDeletion => "local deletion",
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
    trend: Option<LagTrend>,
}

/// How far a follower is behind its leader.
#[derive(Clone, Copy, Debug)]
pub struct FollowerLag {
    /// The offsets between its log end and the leader's high watermark.
    pub offsets: i64,
    /// What to report if the lag does not shrink.
    pub cause: &'static str,
}

/// Whether a follower that appends records also gains on its leader.
#[derive(Clone, Copy, Debug)]
struct LagTrend {
    /// A smaller lag than this one counts as a gain.
    reference: i64,
    measured_at: MonotonicTime,
    gained_at: MonotonicTime,
    cause: &'static str,
}

impl PendingTask {
    /// What is wrong, if the task is stalled.
    fn describe(&self, task: ReplicaTask, timeout_ms: i64, now: MonotonicTime) -> Option<String> {
        let seconds = |time| now.millis_since(time) / 1000;
        // The timeout allows for a request between brokers and its retry. A store that fails has been retried much sooner.
        let timeout_ms = if task.uses_bucket() && self.error.is_some() { timeout_ms / 4 } else { timeout_ms };
        if now.millis_since(self.since) >= timeout_ms {
            let cause = match &self.error {
                Some((error, at)) => format!("{error} ({} s ago)", seconds(*at)),
                None => self.situation.to_owned(),
            };
            return Some(no_progress(task, seconds(self.since), &cause));
        }
        // After one timeout the reference is measured again, so a follower that gains after a burst of writes is not reported.
        let trend = self.trend.filter(|trend| now.millis_since(trend.gained_at) >= 2 * timeout_ms)?;
        Some(format!(
            "{} has not gained on the leader for {} s: {}",
            task.name(),
            seconds(trend.gained_at),
            trend.cause
        ))
    }
}

fn no_progress(task: ReplicaTask, seconds: i64, cause: &str) -> String {
    format!("{} has made no progress for {seconds} s: {cause}", task.name())
}

/// The unfinished tasks of a broker, at most one of each kind for a replica.
#[derive(Debug, Default)]
pub struct Stalls {
    pending: BTreeMap<(TopicIdPartition, ReplicaTask), PendingTask>,
    /// The tasks that are held up for all replicas, since when, and why.
    blocked: BTreeMap<ReplicaTask, (MonotonicTime, String)>,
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
        let pending = self.pending.entry((key, task)).or_insert(PendingTask {
            position,
            since: now,
            situation,
            error: None,
            trend: None,
        });
        pending.situation = situation;
        if pending.position != position {
            (pending.position, pending.since, pending.error) = (position, now, None);
        }
    }

    /// Notes the lag of a follower that is expected to make progress, or `None` if its lag need not shrink. To be called several
    /// times within `timeout_ms`.
    pub fn note_lag(&mut self, key: TopicIdPartition, lag: Option<FollowerLag>, timeout_ms: i64, now: MonotonicTime) {
        let Some(pending) = self.pending.get_mut(&(key, ReplicaTask::Replication)) else { return };
        // A follower that appends nothing is reported for that reason, and its last lag is outdated.
        let is_appending = now.millis_since(pending.since) < timeout_ms;
        let earlier = pending.trend;
        pending.trend = lag.filter(|_| is_appending).map(|FollowerLag { offsets, cause }| {
            let gained = LagTrend { reference: offsets, measured_at: now, gained_at: now, cause };
            match earlier.filter(|trend| offsets >= trend.reference) {
                Some(trend) if now.millis_since(trend.measured_at) < timeout_ms => LagTrend { cause, ..trend },
                Some(trend) => LagTrend { gained_at: trend.gained_at, ..gained },
                None => gained,
            }
        });
    }

    /// Notes that the task cannot advance for any replica until [`Self::unblock`]. Further calls only replace the cause.
    pub fn block(&mut self, task: ReplicaTask, cause: String, now: MonotonicTime) {
        let since = self.blocked.get(&task).map_or(now, |(since, _)| *since);
        self.blocked.insert(task, (since, cause));
    }

    /// Ends [`Self::block`].
    pub fn unblock(&mut self, task: ReplicaTask) {
        self.blocked.remove(&task);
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

    /// The tasks of single replicas that have made no progress for `timeout_ms`.
    pub fn stalled(&self, timeout_ms: i64, now: MonotonicTime) -> Vec<Stall> {
        self.pending
            .iter()
            .filter_map(|(&(key, task), pending)| {
                pending.describe(task, timeout_ms, now).map(|description| Stall { key, task, description })
            })
            .collect()
    }

    /// The tasks that have been blocked for `timeout_ms`, each with a [`Stall::description`].
    pub fn blocked(&self, timeout_ms: i64, now: MonotonicTime) -> Vec<(ReplicaTask, String)> {
        self.blocked
            .iter()
            .filter(|(_, (since, _))| now.millis_since(*since) >= timeout_ms)
            .map(|(task, (since, cause))| (*task, no_progress(*task, now.millis_since(*since) / 1000, cause)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use uuid::Uuid;

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::nil()), partition: 0 };
    const TIMEOUT_MS: i64 = 60_000;

    /// The report after each of 40 samples, which are 15 s apart. `follower` returns the log end and the lag of a sample.
    fn reports(follower: impl Fn(i64) -> (i64, i64)) -> Vec<Option<String>> {
        let (mut stalls, mut reports) = (Stalls::default(), Vec::new());
        for sample in 0..40 {
            let ((log_end, offsets), now) = (follower(sample), MonotonicTime(sample * TIMEOUT_MS / 4));
            stalls.expect(KEY, ReplicaTask::Replication, log_end, "waiting", now);
            stalls.note_lag(KEY, Some(FollowerLag { offsets, cause: "too slow" }), TIMEOUT_MS, now);
            reports.push(stalls.stalled(TIMEOUT_MS, now).pop().map(|stall| stall.description));
        }
        reports
    }

    #[test]
    fn a_follower_that_appends_but_falls_behind_is_reported_until_it_gains() {
        let reports = reports(|sample| (sample, if sample < 30 { 100 + sample } else { 100 - sample }));
        assert_eq!(reports[8].as_deref(), Some("replication has not gained on the leader for 120 s: too slow"));
        for (sample, report) in reports.iter().enumerate() {
            assert_eq!(report.is_some(), (8..30).contains(&sample), "sample {sample}");
        }
    }

    #[test]
    fn a_long_copy_that_gains_is_not_reported_even_after_a_burst_of_writes() {
        let reports = reports(|sample| (sample, if sample < 10 { 1_000 - sample } else { 1_000_000 - sample }));
        assert!(reports.iter().all(Option::is_none), "{reports:?}");
    }

    #[test]
    fn a_follower_that_appends_nothing_is_reported_for_that_reason_until_it_resumes() {
        let reports = reports(|sample| if sample < 20 { (0, 5) } else { (sample, 1_000 - sample) });
        assert_eq!(reports[19].as_deref(), Some("replication has made no progress for 285 s: waiting"));
        assert!(reports[20..].iter().all(Option::is_none), "{reports:?}");
    }
}
