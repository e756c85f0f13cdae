// SPDX-License-Identifier: Apache-2.0
//! The task of the log cleaner. [`LogCleaner`] takes the steps; this file runs them on blocking threads, limits their rate
//! and counts them.
use std::sync::Arc;
use std::time::Duration;

use odradek_log::{CleanerOptions, CleaningStats};
use odradek_metadata::BrokerSettings;
use odradek_platform::simulation;
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::ReplicaTask;
use odradek_replication::jobs::{Compaction, CompactionProgress, LogCleaner};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::deletion_gate::{DeletionGate, DeletionPermit};
use crate::events::{self, ReplicaEvent};
use crate::metrics::ReplicaMetrics;
use crate::replica::Replica;
use crate::replicas::Replicas;

/// Time until a log is tried again after a failure. The disk may have space by then; a corrupt log stays corrupt.
const RETRY_MS: i64 = 600_000;

/// The task that compacts the logs of a broker.
#[derive(Debug)]
pub(crate) struct CleanerTask {
    replicas: Arc<Replicas>,
    gate: Arc<DeletionGate>,
    settings: BrokerSettings,
    metrics: Arc<ReplicaMetrics>,
    hash_secret: [u64; 2],
    /// Memory for the offsets of keys, unless `log.cleaner.dedupe.buffer.size` is configured.
    default_bytes: usize,
    cleaner: LogCleaner,
}

impl CleanerTask {
    /// A cleaner of these replicas.
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        gate: Arc<DeletionGate>,
        settings: BrokerSettings,
        metrics: Arc<ReplicaMetrics>,
        hash_secret: [u64; 2],
        default_bytes: usize,
    ) -> Self {
        Self {
            replicas,
            gate,
            settings,
            metrics,
            hash_secret,
            default_bytes,
            cleaner: simulation::adjusted(LogCleaner::new(RETRY_MS)),
        }
    }

    /// The current value of a setting, which can be changed without a restart.
    fn setting(&self, name: &str) -> i64 {
        self.settings.current_number(&self.replicas.image(), self.replicas.id, name)
    }

    fn options(&self) -> CleanerOptions {
        let offset_map_bytes = match self.setting("log.cleaner.dedupe.buffer.size") {
            ..0 => self.default_bytes,
            configured => configured as usize,
        };
        simulation::adjusted(CleanerOptions { offset_map_bytes, hash_secret: self.hash_secret })
    }

    /// Waits until `time` has passed since `start`, or until the broker stops. `time` may depend on settings and is
    /// computed again when the metadata changes. Returns the end of this time.
    async fn wait(&self, start: Instant, time: impl Fn() -> Duration, stopping: &CancellationToken) -> Instant {
        let mut applied = self.replicas.metadata.applied();
        loop {
            applied.borrow_and_update();
            let end = start + time();
            tokio::select! {
                biased;
                () = stopping.cancelled() => return end,
                () = tokio::time::sleep_until(end) => return end,
                Ok(()) = applied.changed() => {}
            }
        }
    }

    /// Looks for logs to compact, with a pause when there are none.
    pub(crate) async fn run(mut self, stopping: CancellationToken) {
        loop {
            let pause = || Duration::from_millis(self.setting("log.cleaner.backoff.ms") as u64);
            self.wait(Instant::now(), pause, &stopping).await;
            if stopping.is_cancelled() {
                return;
            }
            while let Some(permit) = stopping.run_until_cancelled(self.gate.permit()).await
                && let Some(compaction) = self.start_pass(permit).await
            {
                self.run_pass(compaction, permit, &stopping).await;
                if stopping.is_cancelled() {
                    return;
                }
            }
        }
    }

    /// Runs a step of the pass over `replica`, or the search for the next log. A step that hangs holds up all logs.
    async fn run_blocking<T: Send + 'static>(
        &mut self,
        replica: Option<&Replica>,
        step: impl FnOnce(&mut LogCleaner, &Replicas) -> T + Send + 'static,
    ) -> T {
        let cause = replica.map_or_else(
            || "an operation on the volume has not returned while the cleaner chooses a log".to_owned(),
            |replica| format!("an operation on the log of {}-{} has not returned", replica.topic, replica.index),
        );
        self.replicas.block_task(ReplicaTask::Compaction, cause);
        let (mut cleaner, replicas) = (std::mem::take(&mut self.cleaner), Arc::clone(&self.replicas));
        let (done, cleaner) = on_blocking_thread(move || (step(&mut cleaner, &replicas), cleaner)).await;
        self.cleaner = cleaner;
        self.replicas.stalls.lock().unblock(ReplicaTask::Compaction);
        done
    }

    async fn start_pass(&mut self, permit: DeletionPermit) -> Option<Compaction<Replica>> {
        let (options, repaired) = (self.options(), std::mem::take(&mut *self.replicas.repaired.lock()));
        for key in repaired {
            self.cleaner.retry(key);
        }
        let (compaction, survey) = self
            .run_blocking(None, move |cleaner, mut replicas| {
                if !permit.is_valid(&*replicas.clock) {
                    return None;
                }
                let (compaction, survey) = cleaner.start_pass(&mut replicas, options);
                events::report(|| {
                    compaction.as_ref().map(|started| ReplicaEvent::CompactionStarted(started.replica.key()))
                });
                Some((compaction, survey))
            })
            .await?;
        self.report_failures(compaction.is_none());
        let metrics = &self.metrics.log_cleaner;
        metrics.failures.inc_by(survey.failures as u64);
        metrics.max_dirty_percent.set((100.0 * survey.max_dirty_ratio) as i64);
        metrics.uncleanable_partitions.set(survey.uncleanable as i64);
        metrics.held_partitions.set(survey.held as i64);
        metrics.last_run.set(self.replicas.clock.now_ms() / 1000);
        compaction
    }

    /// A log whose compaction has failed counts as stalled until a pass completes, or until the cleaner has nothing to do for it.
    fn report_failures(&self, is_idle: bool) {
        let (failures, mut stalls) = (self.cleaner.failures(), self.replicas.stalls.lock());
        if is_idle {
            stalls.retain(|key, task| task != ReplicaTask::Compaction || failures.contains_key(&key));
        }
        for (key, (at, error)) in failures {
            stalls.expect(*key, ReplicaTask::Compaction, 0, "the last pass has failed", *at);
            stalls.explain(*key, ReplicaTask::Compaction, error, *at);
        }
    }

    /// Runs a pass to its end, at the limited rate.
    async fn run_pass(
        &mut self,
        mut compaction: Compaction<Replica>,
        mut permit: DeletionPermit,
        stopping: &CancellationToken,
    ) {
        let started = Instant::now();
        let mut next_step = started;
        let (replica, mut counted) = (Arc::clone(&compaction.replica), compaction.pass.stats());
        while !stopping.is_cancelled() {
            if !permit.is_valid(&*self.replicas.clock) {
                let Some(renewed) = stopping.run_until_cancelled(self.gate.permit()).await else { break };
                permit = renewed;
            }
            let progress;
            (progress, compaction) = self
                .run_blocking(Some(&*replica), move |cleaner, mut replicas| {
                    let progress = cleaner.run_step(&mut replicas, &mut compaction);
                    events::report(|| [ReplicaEvent::CompactionAdvanced(compaction.replica.key(), progress)]);
                    (progress, compaction)
                })
                .await;
            let (metrics, stats) = (&self.metrics.log_cleaner, compaction.pass.stats());
            let read = |stats: CleaningStats| stats.bytes_mapped + stats.bytes_read;
            metrics.read_bytes.inc_by(read(stats) - read(counted));
            metrics.written_bytes.inc_by(stats.bytes_written - counted.bytes_written);
            counted = stats;
            let bytes = match progress {
                CompactionProgress::Running(bytes) => bytes,
                CompactionProgress::Complete => {
                    self.replicas.stalls.lock().finish(replica.key(), ReplicaTask::Compaction);
                    metrics.passes.inc();
                    metrics.last_pass_seconds.set(started.elapsed().as_secs_f64());
                    if compaction.pass.has_kept_expired() {
                        tracing::info!(
                            topic = %replica.topic, partition = replica.index,
                            "a replica is not in sync; keeping expired tombstones and transaction markers until it is"
                        );
                    }
                    break;
                }
                CompactionProgress::Abandoned => break,
                CompactionProgress::Failed => {
                    metrics.failures.inc();
                    break;
                }
            };
            next_step = next_step.max(Instant::now() - Duration::from_secs(1));
            let time =
                || Duration::from_secs_f64(bytes as f64 / self.setting("log.cleaner.io.max.bytes.per.second") as f64);
            next_step = self.wait(next_step, time, stopping).await;
        }
        tracing::debug!(topic = %replica.topic, partition = replica.index, stats = ?counted, "end of a compaction");
        // Deletes the temporary files of an interrupted pass.
        self.run_blocking(Some(&*replica), move |_, _| drop(compaction)).await;
    }
}
