// SPDX-License-Identifier: Apache-2.0
//! Verifies the logs of a broker. [`Scrubber`] decides what is read and when. In addition, any segment in which a read has
//! failed is verified immediately, regardless of the rate limit.

use std::ops::Range;
use std::sync::Arc;

use odradek_log::{ReadError, SegmentVerification, VerificationStep};
use odradek_model::{MonotonicTime, Offset, TopicIdPartition};
use odradek_partition::{MaintenanceJob, Partition};

use super::port::{LocalReplicas, ReplicaHandle};
use crate::scrubber::{ScrubPosition, ScrubProgress, ScrubStep, Scrubber, ScrubberSettings};

/// Bytes of a suspect segment that are read between two checks whether the broker stops.
const SUSPECT_STEP_BYTES: u64 = 4 << 20;

/// The scrubber of a broker, with the segment that it is reading.
#[derive(Debug)]
pub struct LogScrubber {
    schedule: Scrubber,
    running: Option<(ScrubPosition, SegmentVerification)>,
    /// The number of damage events when all replicas were last asked for failed reads.
    seen_events: u64,
}

/// The result of [`LogScrubber::verify`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScrubResult {
    /// The bytes that were read.
    pub bytes: u64,
    /// Whether the step has completed a segment and found it damaged. The log has recorded the damage.
    pub has_damage: bool,
    /// Why the log could not be verified, if the step has failed.
    pub error: Option<String>,
    progress: ScrubProgress,
}

impl ScrubResult {
    const LOG_END: Self = Self { bytes: 0, has_damage: false, error: None, progress: ScrubProgress::LogEnd };

    /// Whether the log's turn in this round has ended.
    pub fn is_log_end(&self) -> bool {
        self.progress == ScrubProgress::LogEnd
    }
}

impl LogScrubber {
    /// Creates a scrubber that continues at the position which an earlier process has stored.
    pub fn new(stored: Option<ScrubPosition>, now: MonotonicTime) -> Self {
        Self { schedule: Scrubber::new(stored, now), running: None, seen_events: 0 }
    }

    /// The position to store when the broker stops. `None` between rounds.
    pub fn position(&self) -> Option<ScrubPosition> {
        self.schedule.position()
    }

    /// Whether a read may have failed since the last call. If so, [`Self::verify_suspects`] has to follow.
    pub fn has_new_suspects(&mut self, broker: &impl LocalReplicas) -> bool {
        let events = broker.damage_events();
        std::mem::replace(&mut self.seen_events, events) != events
    }

    /// Verifies the segments in which reads have failed, so that their damage is recorded. Returns the partitions in which it
    /// has found damage. Blocks.
    pub fn verify_suspects(broker: &mut impl LocalReplicas, is_stopping: impl Fn() -> bool) -> Vec<TopicIdPartition> {
        let mut damaged = Vec::new();
        for replica in broker.all_replicas() {
            let Some(offset) = replica.reader().take_suspected_offset() else { continue };
            if let Some(Err(error)) = broker.change_log(&replica, MaintenanceJob::replace_lost_files) {
                tracing::warn!(
                    topic = %replica.topic(), partition = replica.key().partition, %error,
                    "cannot replace the lost files of the log; retrying later"
                );
            }
            let (offsets, mut running) = (offset..broker.inspect(&replica, Partition::log_end_offset), None);
            while !is_stopping() {
                let result = verify(broker, &replica, offsets.clone(), SUSPECT_STEP_BYTES, &mut running);
                damaged.extend(result.has_damage.then(|| replica.key()));
                if running.is_none() {
                    break;
                }
            }
        }
        damaged
    }

    /// The next step. [`Self::verify`] executes [`ScrubStep::Verify`], and the caller executes the other steps.
    pub fn next_step(&mut self, broker: &impl LocalReplicas, settings: ScrubberSettings) -> ScrubStep {
        if settings.bytes_per_second == 0 {
            // Its open file would keep the space of a deleted segment.
            self.running = None;
        }
        let logs = || broker.all_replicas().iter().map(|replica| replica.key()).collect();
        self.schedule.next_step(settings, broker.now(), logs)
    }

    /// Executes [`ScrubStep::Verify`] on the committed records of a log. Blocks.
    pub fn verify(&mut self, broker: &mut impl LocalReplicas, position: ScrubPosition, max_bytes: u64) -> ScrubResult {
        let mut running = self.running.take().filter(|(at, _)| *at == position).map(|(_, running)| running);
        let (mut result, mut log_end) = (ScrubResult::LOG_END, 0);
        if let Some(replica) = broker.find_replica(position.key) {
            log_end = broker.inspect(&replica, Partition::high_watermark);
            result = verify(broker, &replica, position.offset..log_end, max_bytes, &mut running);
        }
        self.running = running.map(|running| (position, running));
        self.schedule.complete(result.progress, result.bytes, log_end, broker.now());
        result
    }
}

/// Verifies the next part of the first segment within `offsets`. An error ends the log's turn in this round. Blocks.
fn verify<B: LocalReplicas>(
    broker: &mut B,
    replica: &Arc<B::Replica>,
    offsets: Range<Offset>,
    max_bytes: u64,
    running: &mut Option<SegmentVerification>,
) -> ScrubResult {
    try_verify(broker, replica, offsets, max_bytes, running).unwrap_or_else(|error| {
        // An outdated read only means that the log was closed or truncated.
        if !matches!(error, ReadError::Outdated) {
            tracing::warn!(
                topic = %replica.topic(), partition = replica.key().partition, %error,
                "cannot verify the log; the next round of the scrubber retries"
            );
            return ScrubResult { error: Some(error.to_string()), ..ScrubResult::LOG_END };
        }
        ScrubResult::LOG_END
    })
}

/// The log records the damage that is found. Wrong indexes are rebuilt at once, since that needs no other replica.
fn try_verify<B: LocalReplicas>(
    broker: &mut B,
    replica: &Arc<B::Replica>,
    offsets: Range<Offset>,
    max_bytes: u64,
    running: &mut Option<SegmentVerification>,
) -> Result<ScrubResult, ReadError> {
    let verification = if let Some(verification) = running.take() {
        Some(verification)
    } else {
        let (epochs, log_end) =
            broker.inspect(replica, |partition| (partition.leader_epochs(), partition.log_end_offset()));
        replica.reader().verify_segment(offsets.start, offsets.end.min(log_end), epochs)?
    };
    let Some(mut verification) = verification else { return Ok(ScrubResult::LOG_END) };
    match verification.run_step(max_bytes) {
        // Retention or compaction has deleted or rewritten the segment. To start again could take for ever: a busy log loses
        // its oldest segment faster than the scrubber reads it.
        Err(ReadError::Outdated) => {
            Ok(ScrubResult { progress: ScrubProgress::Segment(verification.end_offset()), ..ScrubResult::LOG_END })
        }
        Err(error) => Err(error),
        Ok(VerificationStep::Continue { bytes }) => {
            *running = Some(verification);
            Ok(ScrubResult { bytes, has_damage: false, error: None, progress: ScrubProgress::Partial })
        }
        Ok(VerificationStep::Done(verified)) => {
            if !verified.wrong_files.is_empty()
                && let Some(Err(error)) = broker.change_log(replica, |job| job.rebuild_files(&verified))
            {
                tracing::warn!(
                    topic = %replica.topic(), partition = replica.key().partition, %error,
                    "cannot rebuild a damaged index; the next round of the scrubber retries"
                );
            }
            if verified.needs_sealing {
                seal_damaged_segment(broker, replica);
            }
            let progress = ScrubProgress::Segment(verified.next_offset);
            Ok(ScrubResult { bytes: verified.bytes, has_damage: !verified.damage.is_empty(), error: None, progress })
        }
    }
}

/// A start after a crash cuts the last segment at its first invalid batch, even if only deleted records are damaged. Blocks.
fn seal_damaged_segment<B: LocalReplicas>(broker: &mut B, replica: &Arc<B::Replica>) {
    let now_ms = broker.now_ms();
    match broker.change_log(replica, |job| job.seal_deleted(now_ms)) {
        Some(Ok(())) => broker.flush_log(replica),
        Some(Err(error)) => tracing::warn!(
            topic = %replica.topic(), partition = replica.key().partition, %error,
            "cannot seal a damaged segment; the next round of the scrubber retries"
        ),
        None => {}
    }
}
