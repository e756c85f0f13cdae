// SPDX-License-Identifier: Apache-2.0
//! The task that verifies the logs of this broker in the background. [`LogScrubber`] takes the steps; this file runs them on
//! blocking threads, and waits between them.
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::BrokerSettings;
use odradek_platform::health::{Health, Phase};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::jobs::LogScrubber;
use odradek_replication::{ReplicaTask, ScrubPosition, ScrubStep, ScrubberSettings};
use tokio_util::sync::CancellationToken;

use crate::events::{self, ReplicaEvent};
use crate::metrics::ReplicaMetrics;
use crate::replicas::Replicas;

/// Interval at which the task looks at its settings and for failed reads.
const POLL_INTERVAL_MS: i64 = 500;

/// The dependencies of the task.
pub(crate) struct ScrubberParts {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) settings: BrokerSettings,
    pub(crate) metrics: Arc<ReplicaMetrics>,
    pub(crate) health: Arc<Health>,
}

impl ScrubberParts {
    fn current_settings(&self) -> ScrubberSettings {
        let image = self.replicas.image();
        let number = |name| self.settings.current_number(&image, self.replicas.id, name);
        ScrubberSettings {
            bytes_per_second: number("log.scrubber.bytes.per.second").max(0) as u64,
            interval_ms: Some(number("log.scrubber.interval.ms")).filter(|interval_ms| *interval_ms >= 0),
        }
    }
}

/// Verifies logs until the broker stops.
pub(crate) async fn run(parts: ScrubberParts, stopping: CancellationToken) {
    let pause = |ms: i64| stopping.run_until_cancelled(tokio::time::sleep(Duration::from_millis(ms as u64)));
    while parts.health.phase() == Phase::Starting {
        if pause(POLL_INTERVAL_MS).await.is_none() {
            return;
        }
    }
    let folder = Arc::clone(&parts.replicas.folder);
    let stored = on_blocking_thread(move || folder.read_scrubber_position()).await;
    let mut scrubber = Box::new(LogScrubber::new(stored, parts.replicas.clock.monotonic()));
    while !stopping.is_cancelled() {
        if scrubber.has_new_suspects(&&*parts.replicas) {
            let (replicas, stopping) = (Arc::clone(&parts.replicas), stopping.clone());
            let verify = move || LogScrubber::verify_suspects(&mut &*replicas, || stopping.is_cancelled());
            let damaged = on_blocking_thread(verify).await;
            events::report(|| damaged.into_iter().map(ReplicaEvent::DamageVerified));
        }
        let settings = parts.current_settings();
        if settings.bytes_per_second == 0 {
            parts.replicas.stalls.lock().retain(|_, task| task != ReplicaTask::Verification);
        }
        match scrubber.next_step(&&*parts.replicas, settings) {
            ScrubStep::Wait(until) => {
                let left_ms = until.map(|until| until.millis_since(parts.replicas.clock.monotonic()) + 1);
                pause(left_ms.unwrap_or(POLL_INTERVAL_MS).clamp(1, POLL_INTERVAL_MS)).await;
            }
            ScrubStep::EndRound => _ = parts.metrics.repair.scrubber_rounds.inc(),
            ScrubStep::Store(position) => store_position(&parts.replicas, position).await,
            ScrubStep::Verify { position, max_bytes } => {
                let replicas = Arc::clone(&parts.replicas);
                let result;
                (result, scrubber) =
                    on_blocking_thread(move || (scrubber.verify(&mut &*replicas, position, max_bytes), scrubber)).await;
                if let Some(error) = &result.error {
                    parts.replicas.expect_progress(position.key, ReplicaTask::Verification, 0);
                    parts.replicas.explain_stall(position.key, ReplicaTask::Verification, error);
                } else if result.is_log_end() {
                    parts.replicas.stalls.lock().finish(position.key, ReplicaTask::Verification);
                }
                parts.metrics.repair.scrubber_bytes.inc_by(result.bytes);
                events::report(|| result.has_damage.then_some(ReplicaEvent::DamageVerified(position.key)));
            }
        }
    }
    if let Some(position) = scrubber.position() {
        store_position(&parts.replicas, Some(position)).await;
    }
}

async fn store_position(replicas: &Replicas, position: Option<ScrubPosition>) {
    let folder = Arc::clone(&replicas.folder);
    if let Err(error) = on_blocking_thread(move || folder.store_scrubber_position(position)).await {
        tracing::debug!(%error, "cannot store the scrubber's position; a restart repeats more of its round");
    }
}
