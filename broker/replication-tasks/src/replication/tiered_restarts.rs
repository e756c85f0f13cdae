// SPDX-License-Identifier: Apache-2.0
//! Restarts the logs of followers whose next records are in the bucket (OFFSET_MOVED_TO_TIERED_STORAGE).
//!
//! The leader may have to read a segment for its answer, so these requests run beside the fetchers. Nothing is retried here:
//! until its log has restarted, a follower gets the same error after each back-off, which lists it again.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::EpochEntry;
use odradek_model::{BrokerId, TopicIdPartition};
use odradek_partition::{FetchPlan, TieredRestart};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::PartitionRequest;
use odradek_wire::private::{ReadTieredStateRequest, ReadTieredStateResponse};
use parking_lot::Mutex;

use super::TaskContext;
use super::ports::ReplicaClientError;

/// Timeout of a request, within which a slow volume reads a segment of one gibibyte.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

type RejectedFetches = BTreeMap<TopicIdPartition, FetchPlan>;

/// The latest rejected fetch of each partition, by leader. A leader has an entry while its task runs, and that task has one
/// request in flight.
#[derive(Debug, Default)]
pub(super) struct TieredRestarts(Mutex<BTreeMap<BrokerId, RejectedFetches>>);

impl TieredRestarts {
    pub(super) fn add(
        self: &Arc<Self>,
        context: &TaskContext,
        PartitionRequest { key, plan }: PartitionRequest<FetchPlan>,
    ) {
        let mut by_leader = self.0.lock();
        let has_task = by_leader.contains_key(&plan.leader);
        by_leader.entry(plan.leader).or_default().insert(key, plan);
        drop(by_leader);
        if !has_task {
            context.spawn("restart of tiered followers", Arc::clone(self).run(context.clone(), plan.leader));
        }
    }

    /// The next round for the task of a leader. The task has to end if there is none.
    fn take_round(&self, leader: BrokerId) -> Option<RejectedFetches> {
        let mut by_leader = self.0.lock();
        let round = by_leader.remove(&leader).filter(|round| !round.is_empty())?;
        by_leader.insert(leader, RejectedFetches::new());
        Some(round)
    }

    async fn run(self: Arc<Self>, context: TaskContext, leader: BrokerId) {
        while let Some(round) = self.take_round(leader) {
            for (key, plan) in round {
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
