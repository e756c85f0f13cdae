// SPDX-License-Identifier: Apache-2.0
//! Notes the uploads, reads and local deletions that make no progress (docs/protocol/replication.md, "Stalled tasks").
//!
//! An upload that waits for its turn, or whose PUT is running, is not stalled: on a slow link both can take minutes, and
//! each PUT either proceeds or times out.
use std::fmt::Display;

use odradek_model::{Offset, TopicIdPartition};
use odradek_replication_tasks::ReplicaTask;

use super::{Leadership, Scheduler};

/// The position of a failing upload. It differs from all versions, which are the positions of the wait for a commit.
const FAILING: i64 = -1;
const LAST_ATTEMPT_FAILED: &str = "the last attempt has failed";

impl Scheduler {
    pub(super) fn explain_failed_upload(&self, key: TopicIdPartition, error: &dyn Display) {
        let (now, mut stalls) = (self.now(), self.context.replicas.stalls.lock());
        stalls.expect(key, ReplicaTask::Upload, FAILING, LAST_ATTEMPT_FAILED, now);
        stalls.explain(key, ReplicaTask::Upload, error, now);
    }

    /// Expects a failing upload to succeed, and a proposal for the state with this `version` to be committed.
    pub(super) fn watch_upload(&self, key: TopicIdPartition, leadership: Option<&Leadership>, version: i64) {
        let is_failing = self.failed_uploads.object(key).is_some() || self.queues.builds.has_failed(key);
        let (now, mut stalls) = (self.now(), self.context.replicas.stalls.lock());
        // A blocked partition has a report of its own.
        match leadership.filter(|known| known.build_error.is_none() && !known.has_chain_vanished) {
            Some(_) if is_failing => stalls.expect(key, ReplicaTask::Upload, FAILING, LAST_ATTEMPT_FAILED, now),
            Some(known) if known.leader.awaits_commit() => {
                let situation = "the controller has not committed the leader's proposal";
                stalls.expect(key, ReplicaTask::Upload, version, situation, now);
            }
            _ => stalls.finish(key, ReplicaTask::Upload),
        }
    }

    /// Expects the local start to rise until it has reached `wanted`. The objects of one segment can take minutes to read, so
    /// their confirmation counts as progress too.
    pub(super) fn watch_local_deletion(
        &self,
        key: TopicIdPartition,
        local_start: Offset,
        confirmed_end: Offset,
        wanted: Offset,
    ) {
        let (now, mut stalls) = (self.now(), self.context.replicas.stalls.lock());
        if local_start < wanted {
            let situation = "the replica waits for its turn, for the check of the uploaded objects, or for the volume";
            stalls.expect(key, ReplicaTask::LocalDeletion, local_start.saturating_add(confirmed_end), situation, now);
        } else {
            stalls.finish(key, ReplicaTask::LocalDeletion);
        }
    }

    /// Notes the reads that keep failing, whether they serve clients or background work.
    pub(super) fn watch_reads(&self) {
        let mut failing = self.context.bucket.failing_reads();
        // The bucket manager also reads the objects of other brokers' partitions, and reports its failures itself.
        failing.retain(|key, _| self.tracked.contains_key(key));
        let mut stalls = self.context.replicas.stalls.lock();
        stalls.retain(|key, task| task != ReplicaTask::RemoteRead || failing.contains_key(&key));
        for (key, read) in failing {
            stalls.expect(key, ReplicaTask::RemoteRead, read.since.0, LAST_ATTEMPT_FAILED, read.since);
            for task in [ReplicaTask::RemoteRead, ReplicaTask::LocalDeletion] {
                stalls.explain(key, task, &read.error, read.failed_at);
            }
        }
    }

    /// Forgets the tasks of a replica that is gone, or no longer uses the bucket.
    pub(super) fn finish_tasks(&self, key: TopicIdPartition) {
        let mut stalls = self.context.replicas.stalls.lock();
        stalls.finish(key, ReplicaTask::Upload);
        stalls.finish(key, ReplicaTask::LocalDeletion);
    }
}
