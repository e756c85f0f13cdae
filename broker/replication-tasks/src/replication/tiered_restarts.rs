// SPDX-License-Identifier: Apache-2.0
//! Restarts the logs of followers whose next records are in the bucket (OFFSET_MOVED_TO_TIERED_STORAGE).
//!
//! The leader may have to read a segment for its answer, so these requests run beside the fetchers. Nothing is retried here:
//! until its log has restarted, a follower gets the same error after each back-off, which lists it again.
//!
//! A restart discards the old log, which may have the last copy of records whose objects are lost. So a follower with uploaded
//! records first *secures* them. That needs the store, and therefore runs in a task for which empty followers do not wait.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::EpochEntry;
use odradek_model::{BrokerId, Offset, TopicIdPartition};
use odradek_partition::{FetchPlan, TieredRestart};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::{PartitionRequest, ReplicaTask};
use odradek_wire::private::{ReadTieredStateRequest, ReadTieredStateResponse};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::TaskContext;
use super::ports::ReplicaClientError;
use crate::replica::TieredFacts;

/// Timeout of a request, within which a slow volume reads a segment of one gibibyte.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// The logs that are secured at a time, each with one request to the store in flight.
const MAX_SECURING: usize = 4;

/// How long a secured log may be discarded. Its follower asks again after a back-off of a second.
const SECURED_FOR: Duration = Duration::from_secs(30);

type RejectedFetches = BTreeMap<TopicIdPartition, FetchPlan>;

/// The objects of this generation were found to contain a follower's records below `end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Secured {
    generation: u32,
    end: Offset,
}

#[derive(Debug)]
pub(super) struct TieredRestarts {
    /// The latest rejected fetch of each partition, by leader. A leader has an entry while its task runs, and that task has one
    /// request in flight.
    by_leader: Mutex<BTreeMap<BrokerId, RejectedFetches>>,
    /// The followers with a task that secures their logs, and its result once it has succeeded.
    secured: Mutex<BTreeMap<TopicIdPartition, Option<Secured>>>,
    turns: Semaphore,
}

impl Default for TieredRestarts {
    fn default() -> Self {
        Self { by_leader: Mutex::default(), secured: Mutex::default(), turns: Semaphore::new(MAX_SECURING) }
    }
}

impl TieredRestarts {
    pub(super) fn add(
        self: &Arc<Self>,
        context: &TaskContext,
        PartitionRequest { key, plan }: PartitionRequest<FetchPlan>,
    ) {
        let mut by_leader = self.by_leader.lock();
        let has_task = by_leader.contains_key(&plan.leader);
        by_leader.entry(plan.leader).or_default().insert(key, plan);
        drop(by_leader);
        if !has_task {
            context.spawn("restart of tiered followers", Arc::clone(self).run(context.clone(), plan.leader));
        }
    }

    /// The next round for the task of a leader. The task has to end if there is none.
    fn take_round(&self, leader: BrokerId) -> Option<RejectedFetches> {
        let mut by_leader = self.by_leader.lock();
        let round = by_leader.remove(&leader).filter(|round| !round.is_empty())?;
        by_leader.insert(leader, RejectedFetches::new());
        Some(round)
    }

    async fn run(self: Arc<Self>, context: TaskContext, leader: BrokerId) {
        while let Some(round) = self.take_round(leader) {
            for (key, plan) in round {
                if !self.may_discard_log(&context, key) {
                    continue;
                }
                let Some(asked) = context.stopping.run_until_cancelled(restart_log(&context, key, plan)).await else {
                    return;
                };
                if let Err(error) = asked {
                    tracing::info!(
                        %leader, %error,
                        "cannot read the leader's state of a tiered partition; backing off"
                    );
                }
            }
        }
    }

    /// Whether the follower's log has no uploaded records, or has just been secured. Otherwise starts to secure it.
    fn may_discard_log(self: &Arc<Self>, context: &TaskContext, key: TopicIdPartition) -> bool {
        let Some(facts) = facts_of(context, key) else { return false };
        let (state, end) = (&facts.state, facts.log_end.min(facts.state.tiered_end()));
        let first = facts.local_start.0.max(state.log_start.0);
        // Without a switch, the leader has deleted only uploaded records. So this broker's metadata lacks their commit.
        if state.generation == 1 && first.max(end) < facts.log_end {
            return false;
        }
        if first >= end {
            return true;
        }
        let mut secured = self.secured.lock();
        match secured.get(&key) {
            Some(None) => return false,
            Some(Some(known)) if known.generation == state.generation && known.end >= end => return true,
            // An earlier result does not cover a follower that has restarted its log, and has fallen behind again.
            Some(Some(_)) | None => {}
        }
        secured.insert(key, None);
        drop(secured);
        let (task, stopping) = (Arc::clone(self).secure_log(context.clone(), key), context.stopping.clone());
        context.spawn("securing of a follower's log", async move {
            stopping.run_until_cancelled(Box::pin(task)).await.unwrap_or_default();
        });
        false
    }

    async fn secure_log(self: Arc<Self>, context: TaskContext, key: TopicIdPartition) {
        let turn = self.turns.acquire().await.expect("the semaphore is never closed");
        let reached = secure(&context, key).await;
        drop(turn);
        if reached.is_some() {
            self.secured.lock().insert(key, reached);
            tokio::time::sleep(SECURED_FOR).await;
        }
        let mut secured = self.secured.lock();
        // A later task may have replaced the entry.
        if secured.get(&key) == Some(&reached) {
            secured.remove(&key);
        }
    }
}

fn facts_of(context: &TaskContext, key: TopicIdPartition) -> Option<TieredFacts> {
    context.replicas.upgrade()?.replica(key)?.tiered_facts()
}

/// Returns `None` if the log has to be kept.
async fn secure(context: &TaskContext, key: TopicIdPartition) -> Option<Secured> {
    let (facts, uploaded) = (facts_of(context, key)?, Arc::clone(&context.replicas.upgrade()?.uploaded));
    let secured = Secured { generation: facts.state.generation, end: facts.log_end.min(facts.state.tiered_end()) };
    let request = on_blocking_thread(move || facts.secure_request(key)).await;
    let Err(error) = uploaded.secure(request).await else { return Some(secured) };
    context.replicas.upgrade()?.explain_stall(key, ReplicaTask::Replication, &error);
    None
}

/// Fails if the leader does not respond.
async fn restart_log(context: &TaskContext, key: TopicIdPartition, plan: FetchPlan) -> Result<(), ReplicaClientError> {
    let Some(replica) = context.replicas.upgrade().and_then(|replicas| replicas.replica(key)) else { return Ok(()) };
    if !replica.inspect(|partition| partition.accepts_tiered_restart(&plan)) {
        return Ok(());
    }
    let request =
        ReadTieredStateRequest { topic_id: key.topic.0, partition: key.partition, leader_epoch: plan.leader_epoch };
    let ReadTieredStateResponse { error_code, generation, offset, producers, epochs } =
        context.client.read_tiered_state(plan.leader, request, REQUEST_TIMEOUT).await?;
    if error_code != 0 {
        tracing::debug!(
            topic = %replica.topic, partition = replica.index, error_code,
            "ReadTieredState rejected; retrying"
        );
        return Ok(());
    }
    let epochs =
        epochs.iter().map(|entry| EpochEntry { epoch: entry.epoch, start_offset: entry.start_offset }).collect();
    let restart = TieredRestart { generation, offset, producers, epochs };
    on_blocking_thread(move || {
        if let Err(error) = replica.restart_after_tiered(&plan, restart) {
            tracing::warn!(
                topic = %replica.topic, partition = replica.index, %error,
                "cannot restart the log after the records in tiered storage; backing off"
            );
        }
    })
    .await;
    Ok(())
}
