// SPDX-License-Identifier: Apache-2.0
//! The log cleaner of this broker, driven as the server's `log_cleaner` drives it: one log at a time, the one with the
//! highest dirty ratio first. Other events happen between its steps.

use odradek_log::{CleanerOptions, CleaningPass, CleaningState, CleaningStep, LogError};
use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::{Isolation, MaintenanceJob};

use super::replicas::OpenReplicas;
use super::{Output, Process, ProcessObservation, READ_BYTES};
use crate::Random;
use crate::cluster::profile::Planted;
use crate::cluster::workload::visible_records;

/// `log.cleaner.backoff.ms`, far shorter than the default.
const BACKOFF_MS: u64 = 500;
/// Longest pause between two events of a pass.
const PAUSE_MS: u64 = 60;
/// Most steps in one event.
const STEPS: u64 = 6;
/// A map for ten keys.
const SMALL_MAP_BYTES: usize = 300;

#[derive(Debug)]
pub(super) struct LogCleaner {
    options: CleanerOptions,
    running: Option<(TopicIdPartition, CleaningPass)>,
    /// When it does its next steps.
    pub(super) due: u64,
}

impl LogCleaner {
    pub(super) fn new(random: &mut Random, now: u64) -> Self {
        // In half of the processes the map is full after a few keys, so that a log needs several passes.
        let offset_map_bytes = random.pick(&[SMALL_MAP_BYTES, 64 << 10]);
        let options = CleanerOptions { offset_map_bytes, hash_secret: [random.number(), random.number()] };
        Self { options, running: None, due: now + BACKOFF_MS }
    }

    /// Ends the pass over this log, or over any.
    pub(super) fn stop(&mut self, key: Option<TopicIdPartition>) {
        self.running.take_if(|(running, _)| key.is_none_or(|key| key == *running));
    }
}

impl Process {
    /// Does the next steps of a pass, or begins one if a log is due.
    pub(super) fn run_log_cleaner(&mut self) {
        match self.cleaner.running.take() {
            Some((key, pass)) => self.continue_compaction(key, pass),
            None => self.start_compaction(),
        }
        let pause = if self.cleaner.running.is_some() { self.random.between(1, PAUSE_MS) } else { BACKOFF_MS };
        self.cleaner.due = self.now + pause;
    }

    /// The number of a replica, which is unique in a run, and its first dirty offset.
    pub(in crate::cluster) fn cleaning_state(&self, key: TopicIdPartition) -> Option<(u64, Offset)> {
        self.replicas.get(&key).map(|replica| (replica.number, replica.partition.first_dirty_offset()))
    }

    /// Whether a replica has fsynced the records below `end`, and is going to truncate some of them.
    pub(in crate::cluster) fn plans_truncation_below(&self, key: TopicIdPartition, end: Offset) -> bool {
        let partition = self.replicas.get(&key).map(|replica| &replica.partition);
        partition.is_some_and(|partition| partition.checkpointed_recovery_point() < end.min(partition.recovery_point()))
    }

    /// Whether the cleaner needs one pass for each log. With a small map it falls behind the producers by minutes.
    pub(in crate::cluster) fn has_fast_cleaner(&self) -> bool {
        self.cleaner.options.offset_map_bytes > SMALL_MAP_BYTES
    }

    /// Whether a replica has committed records of a transaction whose end is not committed.
    pub(in crate::cluster) fn has_open_transaction(&self) -> bool {
        let mut partitions = self.replicas.values().map(|replica| &replica.partition);
        partitions.any(|partition| partition.last_stable_offset() < partition.high_watermark())
    }

    /// The records that a consumer with `read_committed` gets from a replica.
    pub(in crate::cluster) fn read_committed(&self, key: TopicIdPartition) -> Option<Vec<(Offset, u64)>> {
        let view = self.replicas.get(&key)?.partition.replica_view(None).ok()?;
        let (mut offset, mut records) = (view.log_start_offset(), Vec::new());
        loop {
            let fetched = view.read(offset, READ_BYTES, Isolation::ReadCommitted, true).ok()?;
            if fetched.records.is_empty() {
                return Some(records);
            }
            records.extend(visible_records(&fetched.records, fetched.aborted_transactions?, offset));
            offset = fetched.next_offset;
        }
    }

    pub(super) fn maintain_log<T>(
        &mut self,
        key: TopicIdPartition,
        work: impl FnOnce(&mut MaintenanceJob) -> Result<T, LogError>,
    ) -> Option<Result<T, LogError>> {
        self.finish_job(key);
        let partition = &mut self.replicas.get_mut(&key)?.partition;
        let mut job = partition.start_maintenance()?;
        let outcome = work(&mut job);
        partition.complete_maintenance(job);
        Some(outcome)
    }

    fn start_compaction(&mut self) {
        let (wall_ms, options) = (self.wall_ms(), self.cleaner.options);
        let mut dirtiest: Option<(f64, TopicIdPartition)> = None;
        for key in self.replicas.keys().copied().collect::<Vec<_>>() {
            // A log that cannot be read is tried again later.
            let Some(Ok(Some(log))) = self.maintain_log(key, |job| job.cleanable(wall_ms)) else { continue };
            if log.is_due && dirtiest.is_none_or(|(highest, _)| log.dirty_ratio() > highest) {
                dirtiest = Some((log.dirty_ratio(), key));
            }
        }
        let Some((_, key)) = dirtiest else { return };
        if let Some(Ok(Some(pass))) = self.maintain_log(key, |job| job.start_cleaning(wall_ms, options))
            && self.checkpoint_before_pass()
        {
            self.cleaner.running = Some((key, pass));
            let high_watermark = self.high_watermark(key);
            let started = ProcessObservation::CompactionStarted { key, high_watermark, wall_ms };
            self.out.push(Output::Observed(started));
        }
    }

    fn checkpoint_before_pass(&mut self) -> bool {
        if self.planted == Some(Planted::RecoveryPointNotStored) {
            return self.folder.checkpoint_high_watermarks(&OpenReplicas(&self.replicas)).is_ok();
        }
        self.write_checkpoints()
    }

    fn high_watermark(&self, key: TopicIdPartition) -> Offset {
        self.replicas.get(&key).map_or(0, |replica| replica.partition.high_watermark())
    }

    fn continue_compaction(&mut self, key: TopicIdPartition, mut pass: CleaningPass) {
        for _ in 0..self.random.between(1, STEPS) {
            let step = pass.run_step();
            let state = match step {
                Ok(CleaningStep::Continue { .. }) => continue,
                Ok(CleaningStep::Commit) => self.maintain_log(key, |job| job.commit_cleaning(&mut pass)),
                Err(error) => Some(Err(error)),
            };
            match state {
                Some(Ok(CleaningState::Running)) => {}
                Some(Ok(CleaningState::Complete)) => {
                    let high_watermark = self.high_watermark(key);
                    let completed = ProcessObservation::CompactionCompleted { key, high_watermark };
                    self.out.push(Output::Observed(completed));
                    return;
                }
                Some(Ok(CleaningState::Abandoned)) | None => {
                    self.out.push(Output::Observed(ProcessObservation::CompactionAbandoned(key)));
                    return;
                }
                Some(Err(_)) => {
                    self.check_log(key);
                    return;
                }
            }
        }
        self.cleaner.running = Some((key, pass));
    }
}
