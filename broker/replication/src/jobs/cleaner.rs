// SPDX-License-Identifier: Apache-2.0
//! Compacts the logs of a broker one at a time, starting with the dirtiest (`LogCleaner` in Kafka).
//!
//! The caller calls [`LogCleaner::start_pass`], and then [`LogCleaner::run_step`] until the pass ends. If the compaction
//! of a log fails, that log is skipped for a while, and the other logs are still compacted.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_disk::DiskError;
use odradek_log::{CleanerOptions, CleaningPass, CleaningState, CleaningStep, LogError};
use odradek_model::{MonotonicTime, Timestamp, TopicIdPartition};

use super::checkpoints::write_checkpoints;
use super::port::{Checkpoint, LocalReplicas, ReplicaHandle};
use crate::planted::{Planted, PlantedBug};

/// The log cleaner of a broker.
#[derive(Debug, Default)]
pub struct LogCleaner {
    retry_ms: i64,
    /// When the compaction of a log has failed, and why.
    failed: BTreeMap<TopicIdPartition, (MonotonicTime, String)>,
    planted: Planted,
}

/// A running pass over one log. Dropping it deletes its temporary files, which blocks.
#[derive(Debug)]
pub struct Compaction<R> {
    /// The replica whose log is compacted.
    pub replica: Arc<R>,
    /// The pass, with its statistics.
    pub pass: CleaningPass,
}

/// The result of a step of a pass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CompactionProgress {
    /// The step has read and written this number of bytes, and the pass needs further steps.
    Running(u64),
    /// The pass is complete.
    Complete,
    /// The log was truncated or closed.
    Abandoned,
    /// The log could not be read or written.
    Failed,
}

/// What [`LogCleaner::start_pass`] has found, for the metrics.
#[derive(Clone, Copy, Default, Debug)]
pub struct CleanerSurvey {
    /// The highest dirty ratio.
    pub max_dirty_ratio: f64,
    /// The number of logs that keep expired tombstones or markers for another replica.
    pub held: usize,
    /// The number of logs that have failed in this call.
    pub failures: usize,
    /// The number of logs that are skipped after a failure.
    pub uncleanable: usize,
}

impl LogCleaner {
    /// Creates a cleaner that skips a log for `retry_ms` after a failure.
    pub fn new(retry_ms: i64) -> Self {
        Self { retry_ms, ..Self::default() }
    }

    /// The logs that are skipped after a failure, each with the time and the error.
    pub fn failures(&self) -> &BTreeMap<TopicIdPartition, (MonotonicTime, String)> {
        &self.failed
    }

    /// Stops skipping a log, because a repair has removed the likely cause of its failure.
    pub fn retry(&mut self, key: TopicIdPartition) {
        self.failed.remove(&key);
    }

    /// Starts a pass over the log with the highest dirty ratio, if any log is due. Blocks.
    pub fn start_pass<B: LocalReplicas>(
        &mut self,
        broker: &mut B,
        options: CleanerOptions,
    ) -> (Option<Compaction<B::Replica>>, CleanerSurvey) {
        let (now, now_ms, retry_ms) = (broker.now(), broker.now_ms(), self.retry_ms);
        self.failed.retain(|_, (at, _)| now.millis_since(*at) < retry_ms);
        let (skipped, mut survey) = (self.failed.len(), CleanerSurvey::default());
        let compaction = self.find_dirtiest(broker, now_ms, &mut survey).and_then(|replica| {
            match self.start_cleaning(broker, &replica, now_ms, options) {
                Ok(pass) => pass.map(|pass| Compaction { replica, pass }),
                Err(error) => {
                    self.note_failure(&*replica, &error, broker.now());
                    None
                }
            }
        });
        let uncleanable = self.failed.len();
        (compaction, CleanerSurvey { failures: uncleanable - skipped, uncleanable, ..survey })
    }

    fn find_dirtiest<B: LocalReplicas>(
        &mut self,
        broker: &mut B,
        now_ms: Timestamp,
        survey: &mut CleanerSurvey,
    ) -> Option<Arc<B::Replica>> {
        let mut dirtiest: Option<(f64, Arc<B::Replica>)> = None;
        for replica in broker.take_compaction_worklist() {
            if self.failed.contains_key(&replica.key()) {
                broker.revisit_for_compaction(&replica);
                continue;
            }
            let found = broker.borrow_log(&replica, |job| (job.cleanable(now_ms), job.has_sealed_segments()));
            let Some((cleanable, has_sealed_segments)) = found else { continue };
            // Time alone can make sealed segments cleanable (`min.compaction.lag.ms`).
            if has_sealed_segments || !matches!(cleanable, Ok(None)) {
                broker.revisit_for_compaction(&replica);
            }
            match cleanable {
                Ok(Some(log)) => {
                    let ratio = log.dirty_ratio();
                    survey.max_dirty_ratio = survey.max_dirty_ratio.max(ratio);
                    survey.held += usize::from(log.is_held);
                    if log.is_due && dirtiest.as_ref().is_none_or(|(highest, _)| ratio > *highest) {
                        dirtiest = Some((ratio, replica));
                    }
                }
                Ok(None) => {}
                Err(error) => self.note_failure(&*replica, &error, broker.now()),
            }
        }
        dirtiest.map(|(_, replica)| replica)
    }

    fn start_cleaning<B: LocalReplicas>(
        &self,
        broker: &mut B,
        replica: &Arc<B::Replica>,
        now_ms: Timestamp,
        options: CleanerOptions,
    ) -> Result<Option<CleaningPass>, LogError> {
        let pass = broker.change_log(replica, |job| job.start_cleaning(now_ms, options)).unwrap_or(Ok(None))?;
        self.checkpoint_before_pass(broker)?;
        Ok(pass)
    }

    /// Stores the offsets up to which a pass compacts, before it removes a record. After a crash and an unclean election,
    /// the high watermark shows which records may have replaced earlier ones. The recovery point shows that the loss of such
    /// records is damage, and not the result of a loss of power.
    fn checkpoint_before_pass(&self, broker: &mut impl LocalReplicas) -> Result<(), DiskError> {
        if self.planted.has(PlantedBug::RecoveryPointNotStored) {
            return broker.write_checkpoint(Checkpoint::HighWatermarks);
        }
        write_checkpoints(broker)
    }

    /// Runs the next step of a pass. Blocks.
    pub fn run_step<B: LocalReplicas>(
        &mut self,
        broker: &mut B,
        compaction: &mut Compaction<B::Replica>,
    ) -> CompactionProgress {
        let Compaction { replica, pass } = compaction;
        if !broker.is_current(replica) {
            return CompactionProgress::Abandoned;
        }
        let state = match pass.run_step() {
            Ok(CleaningStep::Continue { bytes }) => return CompactionProgress::Running(bytes),
            Ok(CleaningStep::Commit) => broker.change_log(replica, |job| job.commit_cleaning(pass)).transpose(),
            Err(error) => Err(error),
        };
        match state {
            Ok(Some(CleaningState::Running)) => CompactionProgress::Running(0),
            Ok(Some(CleaningState::Complete)) => CompactionProgress::Complete,
            Ok(Some(CleaningState::Abandoned) | None) => CompactionProgress::Abandoned,
            Err(error) => {
                self.note_failure(&**replica, &error, broker.now());
                CompactionProgress::Failed
            }
        }
    }

    fn note_failure(&mut self, replica: &impl ReplicaHandle, error: &LogError, now: MonotonicTime) {
        tracing::warn!(
            topic = %replica.topic(), partition = replica.key().partition, %error, backoff_ms = self.retry_ms,
            "cannot compact the log; backing off"
        );
        self.failed.insert(replica.key(), (now, error.to_string()));
    }
}
