// SPDX-License-Identifier: Apache-2.0
//! Sends the calls of [`crate::queues::client`] to the brokers that they are meant for, and answers the calls for this
//! broker (docs/protocol/share-state.md).
mod answers;
mod group_jobs;
mod lanes;

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use self::answers::answer_all;
use crate::broker::Broker;
use crate::queues::client;

/// How soon a new leader learns of pending dead letters if the group has no workers.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);
/// Far below the length of a lane's queue, which the questions of administrators need too.
const MAX_RESUMING: usize = 256;

/// Starts the tasks for share partitions and their stored state, until `stopping`. Further calls have no effect.
pub fn spawn_tasks(broker: &Arc<Broker>, runtime: &Handle, tasks: &TaskTracker, stopping: &CancellationToken) {
    let Some((queue, jobs)) = broker.share_state.take_queues() else { return };
    crate::queues::leader::spawn_tasks(broker, runtime, tasks, stopping);
    let carry = until(stopping.clone(), lanes::run(Arc::clone(broker), queue));
    broker.failure.spawn(runtime, "calls for share groups", tasks.track_future(carry));
    let change = until(stopping.clone(), group_jobs::run(Arc::clone(broker), jobs));
    broker.failure.spawn(runtime, "jobs of share groups", tasks.track_future(change));
    let resume = until(stopping.clone(), resume_dead_letters(Arc::clone(broker)));
    broker.failure.spawn(runtime, "pending dead letters", tasks.track_future(resume));
}

async fn until(stopping: CancellationToken, task: impl Future<Output = ()>) {
    stopping.run_until_cancelled(task).await;
}

/// Makes leaders load the share partitions with pending dead letters. Only their coordinator knows which these are.
async fn resume_dead_letters(broker: Arc<Broker>) {
    loop {
        tokio::time::sleep(RESUME_INTERVAL).await;
        let mut calls = JoinSet::new();
        for key in broker.share_state.coordinators.pending_dead_letters() {
            if calls.len() >= MAX_RESUMING {
                calls.join_next().await;
            }
            let broker = Arc::clone(&broker);
            calls.spawn(async move { _ = client::counts(&broker, key).await });
        }
        calls.join_all().await;
    }
}
