// SPDX-License-Identifier: Apache-2.0
//! The task that verifies the logs of this broker in the background.
//!
//! [`Scrubber`] decides what is read and when, and this file executes its steps. In addition, any segment in which a
//! read has failed is verified immediately, regardless of the rate limit.
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::{LogError, ReadError, SegmentVerification, VerificationStep};
use odradek_metadata::BrokerSettings;
use odradek_model::Offset;
use odradek_platform::health::{Health, Phase};
use odradek_platform::threads::on_blocking_thread;
use odradek_replication::{ScrubPosition, ScrubProgress, ScrubStep, Scrubber, ScrubberSettings};
use tokio_util::sync::CancellationToken;

use crate::metrics::ReplicaMetrics;
use crate::replica::Replica;
use crate::replicas::Replicas;

/// Interval at which the task looks at its settings and for failed reads.
const POLL_INTERVAL_MS: i64 = 500;
/// Bytes of a suspect segment that are read between two checks whether the broker stops.
const SUSPECT_STEP_BYTES: u64 = 4 << 20;

/// The dependencies of the task.
pub(crate) struct ScrubberParts {
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) settings: BrokerSettings,
    pub(crate) metrics: Arc<ReplicaMetrics>,
    pub(crate) health: Arc<Health>,
}

struct ScrubberTask {
    parts: ScrubberParts,
    scrubber: Scrubber,
    /// The segment that is being verified.
    running: Option<(ScrubPosition, SegmentVerification)>,
    /// The number of damage events when all replicas were last asked for failed reads.
    seen_events: u64,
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
    let scrubber = Scrubber::new(stored, parts.replicas.clock.monotonic());
    let mut task = Box::new(ScrubberTask { parts, scrubber, running: None, seen_events: 0 });
    while !stopping.is_cancelled() {
        let events = task.parts.replicas.folder.cache().damage_events();
        if std::mem::replace(&mut task.seen_events, events) != events {
            let (replicas, stopping) = (Arc::clone(&task.parts.replicas), stopping.clone());
            on_blocking_thread(move || verify_suspects(&replicas, &stopping)).await;
        }
        match task.next_step() {
            ScrubStep::Wait(until) => {
                let left_ms = until.map(|until| until.millis_since(task.parts.replicas.clock.monotonic()) + 1);
                pause(left_ms.unwrap_or(POLL_INTERVAL_MS).clamp(1, POLL_INTERVAL_MS)).await;
            }
            ScrubStep::EndRound => _ = task.parts.metrics.repair.scrubber_rounds.inc(),
            ScrubStep::Store(position) => store_position(&task.parts.replicas, position).await,
            ScrubStep::Verify { position, max_bytes } => {
                task = on_blocking_thread(move || {
                    task.verify(position, max_bytes);
                    task
                })
                .await;
            }
        }
    }
    if let Some(position) = task.scrubber.position() {
        store_position(&task.parts.replicas, Some(position)).await;
    }
}

async fn store_position(replicas: &Replicas, position: Option<ScrubPosition>) {
    let folder = Arc::clone(&replicas.folder);
    if let Err(error) = on_blocking_thread(move || folder.store_scrubber_position(position)).await {
        tracing::debug!(%error, "cannot store the scrubber's position; a restart repeats more of its round");
    }
}

impl ScrubberTask {
    fn next_step(&mut self) -> ScrubStep {
        let ScrubberParts { replicas, settings, .. } = &self.parts;
        let image = replicas.image();
        let number = |name| settings.current_number(&image, replicas.id, name);
        let settings = ScrubberSettings {
            bytes_per_second: number("log.scrubber.bytes.per.second").max(0) as u64,
            interval_ms: Some(number("log.scrubber.interval.ms")).filter(|interval_ms| *interval_ms >= 0),
        };
        if settings.bytes_per_second == 0 {
            // Its open file would keep the space of a deleted segment.
            self.running = None;
        }
        let logs = || replicas.all().iter().map(|replica| replica.key()).collect();
        self.scrubber.next_step(settings, replicas.clock.monotonic(), logs)
    }

    /// Executes [`ScrubStep::Verify`]. Blocks.
    fn verify(&mut self, position: ScrubPosition, max_bytes: u64) {
        let ScrubberParts { replicas, metrics, .. } = &self.parts;
        let mut running = self.running.take().filter(|(at, _)| *at == position).map(|(_, running)| running);
        let (mut step, mut log_end) = ((ScrubProgress::LogEnd, 0), 0);
        if let Some(replica) = replicas.replica(position.key) {
            log_end = replica.status().high_watermark;
            step = verify(&replica, position.offset..log_end, max_bytes, &mut running);
        }
        self.running = running.map(|running| (position, running));
        let (progress, bytes) = step;
        metrics.repair.scrubber_bytes.inc_by(bytes);
        self.scrubber.complete(progress, bytes, log_end, replicas.clock.monotonic());
    }
}

/// Verifies the segments in which reads have failed, so that their damage is recorded. Blocks.
fn verify_suspects(replicas: &Replicas, stopping: &CancellationToken) {
    for replica in replicas.all() {
        let Some(offset) = replica.take_suspected_offset() else { continue };
        let (offsets, mut running) = (offset..replica.log_end(), None);
        while !stopping.is_cancelled() {
            verify(&replica, offsets.clone(), SUSPECT_STEP_BYTES, &mut running);
            if running.is_none() {
                break;
            }
        }
    }
}

/// Verifies the next part of the first segment within `offsets`, and returns the bytes that were read. The log records the
/// damage that is found. Wrong indexes are rebuilt at once, since that needs no other replica. Blocks.
fn verify(
    replica: &Arc<Replica>,
    offsets: Range<Offset>,
    max_bytes: u64,
    running: &mut Option<SegmentVerification>,
) -> (ScrubProgress, u64) {
    let step = (|| -> Result<_, LogError> {
        let verification = match running.take() {
            Some(verification) => Some(verification),
            None => replica.verify_segment(offsets)?,
        };
        let Some(mut verification) = verification else { return Ok((ScrubProgress::LogEnd, 0)) };
        let step = match verification.run_step(max_bytes) {
            // Retention or compaction has deleted or rewritten the segment. To start again could take for ever: a busy log loses
            // its oldest segment faster than the scrubber reads it.
            Err(ReadError::Outdated) => return Ok((ScrubProgress::Segment(verification.end_offset()), 0)),
            step => step?,
        };
        match step {
            VerificationStep::Continue { bytes } => {
                *running = Some(verification);
                Ok((ScrubProgress::Partial, bytes))
            }
            VerificationStep::Done(verified) => {
                if !verified.wrong_files.is_empty()
                    && let Err(error) = replica.rebuild_files(&verified)
                {
                    tracing::warn!(
                        topic = %replica.topic, partition = replica.index, %error,
                        "cannot rebuild a damaged index; the next round of the scrubber retries"
                    );
                }
                Ok((ScrubProgress::Segment(verified.next_offset), verified.bytes))
            }
        }
    })();
    match step {
        Ok(step) => step,
        // The log was closed or truncated.
        Err(LogError::Read(ReadError::Outdated)) => (ScrubProgress::LogEnd, 0),
        Err(error) => {
            tracing::warn!(
                topic = %replica.topic, partition = replica.index, %error,
                "cannot verify the log; the next round of the scrubber retries"
            );
            (ScrubProgress::LogEnd, 0)
        }
    }
}
