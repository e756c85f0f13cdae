// SPDX-License-Identifier: Apache-2.0
//! Compacts the logs of this broker one at a time, starting with the dirtiest (`LogCleaner` in Kafka).
//!
//! If the compaction of a log fails, that log is skipped for ten minutes, and the other logs are still compacted.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::{CleanerOptions, CleaningPass, CleaningState, CleaningStats, CleaningStep, LogError};
use odradek_metadata::BrokerSettings;
use odradek_model::{MonotonicTime, TopicIdPartition};
use odradek_platform::threads::on_blocking_thread;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::metrics::ReplicaMetrics;
use crate::replica::Replica;
use crate::replicas::Replicas;
use crate::worklists::PeriodicTask;

/// Time until a log is tried again after a failure. The disk may have space by then; a corrupt log stays corrupt.
const RETRY_MS: i64 = 600_000;

/// The log cleaner of a broker.
#[derive(Debug)]
pub(crate) struct LogCleaner {
    replicas: Arc<Replicas>,
    settings: BrokerSettings,
    metrics: Arc<ReplicaMetrics>,
    hash_secret: [u64; 2],
    /// Memory for the offsets of keys, unless `log.cleaner.dedupe.buffer.size` is configured.
    default_bytes: usize,
    /// When the compaction of a log has failed.
    failed: BTreeMap<TopicIdPartition, MonotonicTime>,
}

/// What a step of a pass has led to.
enum Progress {
    /// It read and wrote this many bytes.
    Running(u64),
    /// The pass is complete.
    Complete,
    /// The log was truncated or closed.
    Abandoned,
}

impl LogCleaner {
    /// A cleaner of these replicas.
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        settings: BrokerSettings,
        metrics: Arc<ReplicaMetrics>,
        hash_secret: [u64; 2],
        default_bytes: usize,
    ) -> Self {
        Self { replicas, settings, metrics, hash_secret, default_bytes, failed: BTreeMap::new() }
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
        CleanerOptions { offset_map_bytes, hash_secret: self.hash_secret }
    }

    /// Waits until `time` has passed since `start`, or until the broker stops. `time` may depend on settings and is
    /// computed again when the metadata changes. Returns the end of this time.
    async fn wait(&self, start: Instant, time: impl Fn() -> Duration, stopping: &CancellationToken) -> Instant {
        let mut applied = self.replicas.metadata.applied();
        loop {
            applied.borrow_and_update();
            let end = start + time();
            tokio::select! {
                () = tokio::time::sleep_until(end) => return end,
                () = stopping.cancelled() => return end,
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
            while let Some((replica, pass)) = self.start_dirtiest().await {
                if let Err(error) = self.run_pass(&replica, pass, &stopping).await {
                    self.note_failure(&replica, &error);
                }
                if stopping.is_cancelled() {
                    return;
                }
            }
        }
    }

    /// Starts a pass over the log with the highest dirty ratio, if one is due.
    async fn start_dirtiest(&mut self) -> Option<(Arc<Replica>, CleaningPass)> {
        let now = self.replicas.clock.monotonic();
        self.failed.retain(|_, at| now.millis_since(*at) < RETRY_MS);
        let (replicas, failed, options) = (Arc::clone(&self.replicas), self.failed.clone(), self.options());
        let (started, Survey { failures, max_ratio, held }) =
            on_blocking_thread(move || start_dirtiest(&replicas, &failed, options)).await;
        for (replica, error) in failures {
            self.note_failure(&replica, &error);
        }
        let metrics = &self.metrics.log_cleaner;
        metrics.max_dirty_percent.set((100.0 * max_ratio) as i64);
        metrics.uncleanable_partitions.set(self.failed.len() as i64);
        metrics.held_partitions.set(held);
        metrics.last_run.set(self.replicas.clock.now_ms() / 1000);
        started
    }

    fn note_failure(&mut self, replica: &Replica, error: &LogError) {
        tracing::warn!(
            topic = %replica.topic, partition = replica.index, %error,
            "cannot compact the log; trying again in ten minutes"
        );
        self.metrics.log_cleaner.failures.inc();
        self.failed.insert(replica.key(), self.replicas.clock.monotonic());
    }

    /// Runs a pass to its end, at the limited rate.
    async fn run_pass(
        &self,
        replica: &Arc<Replica>,
        mut pass: CleaningPass,
        stopping: &CancellationToken,
    ) -> Result<(), LogError> {
        let started = Instant::now();
        let mut next_step = started;
        let mut outcome = Ok(());
        let (metrics, mut counted) = (&self.metrics.log_cleaner, pass.stats());
        let is_current = || self.replicas.replica(replica.key()).is_some_and(|current| Arc::ptr_eq(&current, replica));
        while !stopping.is_cancelled() && is_current() {
            let log = Arc::clone(replica);
            let (progress, returned) = on_blocking_thread(move || {
                let progress = run_step(&log, &mut pass);
                (progress, pass)
            })
            .await;
            pass = returned;
            let stats = pass.stats();
            let read = |stats: CleaningStats| stats.bytes_mapped + stats.bytes_read;
            metrics.read_bytes.inc_by(read(stats) - read(counted));
            metrics.written_bytes.inc_by(stats.bytes_written - counted.bytes_written);
            counted = stats;
            let bytes = match progress {
                Ok(Progress::Running(bytes)) => bytes,
                Ok(Progress::Complete) => {
                    metrics.passes.inc();
                    metrics.last_pass_seconds.set(started.elapsed().as_secs_f64());
                    if pass.has_kept_expired() {
                        tracing::info!(
                            topic = %replica.topic, partition = replica.index,
                            "a replica is not in sync; keeping expired tombstones and transaction markers until it is"
                        );
                    }
                    break;
                }
                Ok(Progress::Abandoned) => break,
                Err(error) => {
                    outcome = Err(error);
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
        on_blocking_thread(move || drop(pass)).await;
        outcome
    }
}

fn run_step(replica: &Arc<Replica>, pass: &mut CleaningPass) -> Result<Progress, LogError> {
    match pass.run_step()? {
        CleaningStep::Continue { bytes } => Ok(Progress::Running(bytes)),
        CleaningStep::Commit => match replica.commit_cleaning(pass)? {
            Some(CleaningState::Running) => Ok(Progress::Running(0)),
            Some(CleaningState::Complete) => Ok(Progress::Complete),
            Some(CleaningState::Abandoned) | None => Ok(Progress::Abandoned),
        },
    }
}

/// What a look at all compacted logs has found.
#[derive(Default)]
struct Survey {
    failures: Vec<(Arc<Replica>, LogError)>,
    /// The highest dirty ratio.
    max_ratio: f64,
    /// Number of logs that keep expired tombstones or markers for another replica.
    held: i64,
}

fn start_dirtiest(
    replicas: &Replicas,
    failed: &BTreeMap<TopicIdPartition, MonotonicTime>,
    options: CleanerOptions,
) -> (Option<(Arc<Replica>, CleaningPass)>, Survey) {
    let now_ms = replicas.clock.now_ms();
    let mut dirtiest: Option<(f64, Arc<Replica>)> = None;
    let mut survey = Survey::default();
    for replica in replicas.take_worklist(PeriodicTask::Compaction) {
        if !replica.settings().cleanup.compact {
            continue;
        }
        if failed.contains_key(&replica.key()) {
            replica.worklists.join(PeriodicTask::Compaction);
            continue;
        }
        match replica.cleanable(now_ms) {
            Ok(Some(cleanable)) => {
                let ratio = cleanable.dirty_ratio();
                survey.max_ratio = survey.max_ratio.max(ratio);
                survey.held += i64::from(cleanable.is_held);
                if cleanable.is_due && dirtiest.as_ref().is_none_or(|(highest, _)| ratio > *highest) {
                    dirtiest = Some((ratio, replica));
                }
            }
            Ok(None) => {}
            Err(error) => survey.failures.push((replica, error)),
        }
    }
    let Some((_, replica)) = dirtiest else { return (None, survey) };
    match replica.start_cleaning(now_ms, options) {
        Ok(pass) => {
            // After a crash and an unclean election, the high watermark tells which records may have replaced earlier ones.
            // The recovery point tells that the loss of such records is damage, and not the work of a loss of power.
            if let Err(error) = replicas.write_checkpoints() {
                survey.failures.push((replica, error.into()));
                return (None, survey);
            }
            (pass.map(|pass| (replica, pass)), survey)
        }
        Err(error) => {
            survey.failures.push((replica, error));
            (None, survey)
        }
    }
}
