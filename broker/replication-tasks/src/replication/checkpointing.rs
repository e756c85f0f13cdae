// SPDX-License-Identifier: Apache-2.0
//! The task that writes the checkpoints after logs have been truncated, or after the log start offset of a follower has
//! risen. [`RequestedCheckpoints`] takes the steps.
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::threads::on_blocking_thread;
use odradek_replication::ReplicaTask;
use odradek_replication::jobs::{CHECKPOINT_BACKOFF_MS, RequestedCheckpoints};

use super::{Replication, TaskContext};

pub(super) async fn run(replication: Arc<Replication>, context: TaskContext) {
    let (mut requested, mut has_failed) = (RequestedCheckpoints::default(), false);
    loop {
        tokio::select! {
            biased;
            () = context.stopping.cancelled() => return,
            () = replication.truncated.notified(), if !has_failed => {}
            () = tokio::time::sleep(Duration::from_millis(CHECKPOINT_BACKOFF_MS)), if has_failed => {}
        }
        let added = std::mem::take(&mut *replication.truncated_replicas.lock());
        let Some(replicas) = context.replicas.upgrade() else { return };
        (has_failed, requested) = on_blocking_thread(move || {
            let Err(error) = requested.write(&mut &*replicas, added) else { return (false, requested) };
            for key in requested.waiting() {
                replicas.explain_stall(
                    key,
                    ReplicaTask::Replication,
                    &format_args!("cannot write the checkpoints: {error}"),
                );
            }
            (true, requested)
        })
        .await;
    }
}
