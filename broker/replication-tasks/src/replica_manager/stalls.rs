// SPDX-License-Identifier: Apache-2.0
//! Watches the data directory and the followers that are not in sync, and lists the stalled tasks of all replicas
//! (docs/protocol/replication.md, "Stalled tasks").
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odradek_model::Offset;
use odradek_replication::jobs::ReplicaHandle as _;
use odradek_replication::{FollowerLag, ReplicaTask, Stall};

use super::ReplicaManager;
use crate::replica::Replica;
use crate::replicas::Replicas;

/// Two back-offs of a fetcher, so that a stall has a known cause.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A person should learn of a stall within minutes, however long followers may lag.
const MAX_STALL_TIMEOUT: Duration = Duration::from_mins(3);

const FENCED: &str = "the broker is fenced or shutting down, so its replicas cannot become in-sync";
const THROTTLED: &str = "the replica is throttled (follower.replication.throttled.rate)";

impl ReplicaManager {
    /// The tasks that have made no progress for too long. Does no I/O.
    pub fn stalls(&self) -> Vec<Stall> {
        let (timeout_ms, now) = (self.stall_timeout().as_millis() as i64, self.replicas.clock.monotonic());
        let (mut stalls, blocked) = {
            let stalls = self.replicas.stalls.lock();
            (stalls.stalled(timeout_ms, now), stalls.blocked(timeout_ms, now))
        };
        for (task, description) in blocked {
            stalls.retain(|stall| stall.task != task);
            for replica in self.replicas.all() {
                if task != ReplicaTask::Compaction || replica.settings().cleanup.compact {
                    stalls.push(Stall { key: replica.key(), task, description: description.clone() });
                }
            }
        }
        stalls
    }

    /// One minute by default, which covers a request that times out and its retry.
    pub(super) fn stall_timeout(&self) -> Duration {
        self.settings.time("replica.lag.time.max.ms").saturating_mul(2).clamp(MIN_STALL_TIMEOUT, MAX_STALL_TIMEOUT)
    }
}

/// Reports a data directory that was emptied while the broker was running. Blocks.
pub(super) fn watch_data_directory(replicas: &Replicas) {
    if replicas.folder.was_emptied() {
        let cause = format!(
            "the data directory {} was emptied or unmounted while the broker was running; move its replicas to other \
             brokers before it restarts, because records in deleted files are lost then",
            replicas.folder.path().display()
        );
        replicas.block_task(ReplicaTask::Verification, cause);
    } else {
        replicas.stalls.lock().unblock(ReplicaTask::Verification);
    }
}

/// Expects progress from each follower outside the ISR, and forgets the tasks of replicas that have left this broker. It
/// relies on the metadata and not on the fetchers, so it also finds a follower that no fetcher serves.
pub(super) fn watch_followers(replicas: &Replicas, timeout: Duration) {
    let (image, id) = (replicas.image(), replicas.id);
    let lagging =
        image.partitions_on(id).filter(|(_, _, partition)| partition.leader.is_some() && !partition.isr.contains(&id));
    let lagging: BTreeMap<_, _> =
        lagging.map(|(key, ..)| (key, describe_follower(replicas, replicas.replica(key).as_deref()))).collect();
    let (now, mut stalls) = (replicas.clock.monotonic(), replicas.stalls.lock());
    stalls.retain(|key, task| match task {
        ReplicaTask::Replication => lagging.contains_key(&key),
        _ => image.partition(key).is_some_and(|partition| partition.replicas.contains(&id)),
    });
    for (key, (log_end, situation, lag)) in lagging {
        stalls.expect(key, ReplicaTask::Replication, log_end, situation, now);
        stalls.note_lag(key, lag, timeout.as_millis() as i64, now);
    }
}

/// The log end of a follower, what it waits for, and its lag. The followers of a restore cannot become in-sync before it ends, so
/// their lag does not count.
fn describe_follower(replicas: &Replicas, replica: Option<&Replica>) -> (Offset, &'static str, Option<FollowerLag>) {
    let Some(replica) = replica else { return (-1, "the broker has not been able to open the log", None) };
    let is_fenced = replicas.image().broker(replicas.id).is_none_or(|broker| !broker.is_active());
    let is_throttled = replica.settings().follower_throttled.contains(replica.index, replicas.id);
    let offsets = replica.fetch_lag.load(Ordering::Relaxed);
    let cause = if is_fenced {
        FENCED
    } else if offsets == 0 {
        "the replica has all committed records, but the leader and the controller have not added it to the in-sync replicas"
    } else if is_throttled {
        THROTTLED
    } else {
        "producers write at least as fast as the replica copies; check the network, the volumes and \
         leader.replication.throttled.rate"
    };
    replica.inspect(|partition| {
        let situation = if partition.is_offline() {
            "the replica is offline after a failure"
        } else if replica.fetch_epochs().excludes(partition.leader_epoch()) {
            "the replica does not fetch until its damaged log is repaired"
        } else if partition.is_log_taken() || partition.is_flushing() {
            "an operation on the volume has not returned"
        } else if partition.is_restoring() {
            "the partition's restore from the bucket is not complete"
        } else if is_fenced {
            FENCED
        } else if is_throttled {
            THROTTLED
        } else {
            "the leader has neither sent records nor added the replica to the in-sync replicas"
        };
        (partition.log_end_offset(), situation, (!partition.is_restoring()).then_some(FollowerLag { offsets, cause }))
    })
}
