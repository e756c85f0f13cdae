// SPDX-License-Identifier: Apache-2.0
//! The task that writes the checkpoints after logs have been truncated, or after the log start offset of a follower has
//! risen.
//!
//! Elections and retention change many logs at the same time, so one write covers all of them.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_platform::threads::on_blocking_thread;

use super::{Replication, TaskContext};
use crate::replica::Replicator as _;

/// Back-off after a failed write, for example on a full disk. The truncated replicas fetch nothing meanwhile.
const BACK_OFF: Duration = Duration::from_secs(1);

pub(super) async fn run(replication: Arc<Replication>, context: TaskContext) {
    let mut waiting = BTreeMap::new();
    loop {
        tokio::select! {
            () = replication.truncated.notified(), if waiting.is_empty() => {}
            () = tokio::time::sleep(BACK_OFF), if !waiting.is_empty() => {}
            () = context.stopping.cancelled() => return,
        }
        let added = std::mem::take(&mut *replication.truncated_replicas.lock());
        waiting.extend(added.into_iter().map(|replica| (replica.key(), replica)));
        let Some(all) = context.replicas.upgrade() else { return };
        // A deleted replica would keep the space of its files.
        waiting.retain(|key, replica| all.replica(*key).is_some_and(|current| Arc::ptr_eq(&current, replica)));
        if waiting.is_empty() {
            continue;
        }
        let tickets: Vec<_> = waiting.values().map(|replica| replica.start_checkpoint()).collect();
        match on_blocking_thread(move || all.write_checkpoints()).await {
            Ok(()) => {
                for ((key, replica), ticket) in std::mem::take(&mut waiting).into_iter().zip(tickets) {
                    replica.finish_checkpoint(ticket);
                    replication.resume_fetch(key);
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot write the checkpoints of followers; backing off");
                for (key, replica) in &waiting {
                    replica.postpone_checkpoint();
                    replication.resume_fetch(*key);
                }
            }
        }
    }
}
