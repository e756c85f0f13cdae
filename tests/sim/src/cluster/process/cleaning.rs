// SPDX-License-Identifier: Apache-2.0
//! Runs the product's log cleaner in small steps, between which other events happen.

use odradek_log::CleanerOptions;
use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_replication::jobs::{Compaction, CompactionProgress, LogCleaner};

use super::replicas::Handle;
use super::{Output, Process, ProcessObservation, READ_BYTES};
use crate::Random;
use crate::cluster::profile::Planted;
use crate::cluster::workload::visible_records;

/// `log.cleaner.backoff.ms`, far shorter than the default.
const BACKOFF_MS: u64 = 500;
/// Time until a log is tried again after a failure, far shorter than in a broker.
const RETRY_MS: i64 = 1_000;
/// Longest pause between two events of a pass.
const PAUSE_MS: u64 = 60;
/// Most steps in one event.
const STEPS: u64 = 6;
/// A map for ten keys.
const SMALL_MAP_BYTES: usize = 300;

#[derive(Debug)]
pub(super) struct CleanerTask {
    options: CleanerOptions,
    job: LogCleaner,
    pub(super) running: Option<Compaction<Handle>>,
    /// When it does its next steps.
    pub(super) due: u64,
}

impl CleanerTask {
    pub(super) fn new(random: &mut Random, now: u64, planted: Option<Planted>) -> Self {
        // In half of the processes the map is full after a few keys, so that a log needs several passes.
        let offset_map_bytes = random.pick(&[SMALL_MAP_BYTES, 64 << 10]);
        let options = CleanerOptions { offset_map_bytes, hash_secret: [random.number(), random.number()] };
        let mut job = LogCleaner::new(RETRY_MS);
        if let Some(Planted::Replication(bug)) = planted {
            job.plant(bug);
        }
        Self { options, job, running: None, due: now + BACKOFF_MS }
    }
}

impl Process {
    /// Does the next steps of a pass, or begins one if a log is due.
    pub(super) fn run_log_cleaner(&mut self) {
        let mut job = std::mem::take(&mut self.cleaner.job);
        self.cleaner.running = match self.cleaner.running.take() {
            Some(compaction) => self.continue_compaction(&mut job, compaction),
            None => self.start_compaction(&mut job),
        };
        let pause = if self.cleaner.running.is_some() { self.random.between(1, PAUSE_MS) } else { BACKOFF_MS };
        (self.cleaner.job, self.cleaner.due) = (job, self.now + pause);
    }

    fn start_compaction(&mut self, job: &mut LogCleaner) -> Option<Compaction<Handle>> {
        let options = self.cleaner.options;
        let compaction = job.start_pass(self, options).0?;
        let (key, wall_ms) = (compaction.replica.key, self.wall_ms());
        let high_watermark = self.replicas[&key].partition.high_watermark();
        self.out.push(Output::Observed(ProcessObservation::CompactionStarted { key, high_watermark, wall_ms }));
        Some(compaction)
    }

    fn continue_compaction(
        &mut self,
        job: &mut LogCleaner,
        mut compaction: Compaction<Handle>,
    ) -> Option<Compaction<Handle>> {
        let key = compaction.replica.key;
        for _ in 0..self.random.between(1, STEPS) {
            let observation = match job.run_step(self, &mut compaction) {
                CompactionProgress::Running(_) => continue,
                CompactionProgress::Complete => {
                    let high_watermark = self.replicas[&key].partition.high_watermark();
                    ProcessObservation::CompactionCompleted { key, high_watermark }
                }
                CompactionProgress::Abandoned => ProcessObservation::CompactionAbandoned(key),
                CompactionProgress::Failed => return None,
            };
            self.out.push(Output::Observed(observation));
            return None;
        }
        Some(compaction)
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
}
