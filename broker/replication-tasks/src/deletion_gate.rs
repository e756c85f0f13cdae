// SPDX-License-Identifier: Apache-2.0
//! Keeps retention and compaction from deleting records by outdated settings
//! (docs/decisions/0041-an-acknowledged-change-is-in-force.md).
//!
//! The acknowledgement of a change does not wait for a fenced broker, and a broker cannot tell from its own metadata whether it
//! is fenced. So it catches up with the cluster before it deletes anything.
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use odradek_model::{MonotonicTime, Timestamp};
use odradek_platform::clock::Clock;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::ReplicaTask;
use tokio_util::sync::CancellationToken;

use crate::replicas::Replicas;
use crate::replication::ResponseFuture;

/// How long after the start of a catch-up a deletion may begin. A catch-up normally takes a round trip, so this only stops a
/// process that was paused in between.
const PERMIT_LIFETIME_MS: i64 = 3_000;
const RETRY_BACK_OFF: Duration = Duration::from_millis(500);
/// The failed attempts in a row after which the broker warns. They take at least 9 s, which outlasts an election.
const MAX_FAILED_ATTEMPTS: u32 = 20;

/// Brings this broker's metadata up to date.
pub trait MetadataBarrier: Send + Sync + Debug {
    /// Returns once this broker has applied all metadata that was committed before the call. Otherwise fails within a few
    /// seconds, with the reason.
    fn catch_up(&self) -> ResponseFuture<'_, (), String>;
}

/// Allows a deletion by the settings that this broker has applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeletionPermit {
    /// A moment at which no newer settings were committed. The ages of records are measured against it.
    pub(crate) now_ms: Timestamp,
    issued_at: MonotonicTime,
}

impl DeletionPermit {
    fn new(clock: &dyn Clock) -> Self {
        Self { now_ms: clock.now_ms(), issued_at: clock.monotonic() }
    }

    pub(crate) fn is_valid(self, clock: &dyn Clock) -> bool {
        clock.monotonic().millis_since(self.issued_at) < PERMIT_LIFETIME_MS
    }
}

/// Issues the permits for retention and compaction.
#[derive(Debug)]
pub(crate) struct DeletionGate {
    barrier: Arc<dyn MetadataBarrier>,
    replicas: Arc<Replicas>,
    failed_attempts: AtomicU32,
}

impl DeletionGate {
    pub(crate) fn new(barrier: Arc<dyn MetadataBarrier>, replicas: Arc<Replicas>) -> Self {
        Self { barrier, replicas, failed_attempts: AtomicU32::new(0) }
    }

    /// Waits until the metadata is current, even if the volume fills up meanwhile. A producer can retry a rejected write, but
    /// the other replicas would adopt a log start that was raised by outdated settings once this broker leads again.
    pub(crate) async fn permit(&self) -> DeletionPermit {
        loop {
            let permit = DeletionPermit::new(&*self.replicas.clock);
            let Err(reason) = self.barrier.catch_up().await else {
                if self.failed_attempts.swap(0, Ordering::Relaxed) >= MAX_FAILED_ATTEMPTS {
                    tracing::info!("the metadata is current again; resuming retention and compaction");
                }
                self.replicas.stalls.lock().unblock(ReplicaTask::Retention);
                return permit;
            };
            let failed_attempts = self.failed_attempts.fetch_add(1, Ordering::Relaxed).saturating_add(1);
            if failed_attempts == MAX_FAILED_ATTEMPTS {
                tracing::warn!(%reason, "cannot confirm that the metadata is current; pausing retention and compaction");
            }
            let cause = format!(
                "the broker deletes and compacts nothing until it can confirm that its settings are current, but {reason}"
            );
            self.replicas.block_task(ReplicaTask::Retention, cause);
            tokio::time::sleep(RETRY_BACK_OFF).await;
        }
    }

    /// Applies retention periodically, with a pause before each run, until `stopping`.
    pub(crate) async fn run_retention(self: Arc<Self>, pause: Duration, stopping: CancellationToken) {
        while stopping.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            while let Some(permit) = stopping.run_until_cancelled(self.permit()).await {
                let replicas = Arc::clone(&self.replicas);
                let apply = move || permit.is_valid(&*replicas.clock).then(|| replicas.apply_retention(permit.now_ms));
                if on_blocking_thread(apply).await.is_some() {
                    break;
                }
            }
        }
    }
}
