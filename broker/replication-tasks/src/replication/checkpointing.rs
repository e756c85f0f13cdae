// SPDX-License-Identifier: Apache-2.0
//! The task that writes the checkpoints after logs have been truncated, or after the log start offset of a follower has
//! risen. [`RequestedCheckpoints`] takes the steps.
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::threads::on_blocking_thread;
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
        (has_failed, requested) =
            on_blocking_thread(move || (requested.write(&mut &*replicas, added).is_err(), requested)).await;
    }
}
