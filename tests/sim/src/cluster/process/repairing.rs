// SPDX-License-Identifier: Apache-2.0
//! Runs the product's scrubber and repairs in small steps, between which other events happen.

use std::collections::{BTreeMap, VecDeque};

use odradek_log::SegmentRepair;
use odradek_metadata::{ControllerCommand, RegisterBroker};
use odradek_model::{Offset, TopicIdPartition};
use odradek_replication::jobs::{DamageReport, LogScrubber, RepairAction, Repairs, rewrite_segment};
use odradek_replication::{RepairOutcome, ScrubStep, ScrubberSettings};
use odradek_replication_tasks::folder::{MovedReplica, MovedStep};
use odradek_replication_tasks::repair_steps::{self, ReadReplicaResponse};

use super::control::Purpose;
use super::{Output, Process, ProcessObservation};
use crate::cluster::message::Request;
use crate::cluster::profile::Planted;

/// Interval of the looks for damage, as in the server.
const POLL_MS: u64 = 500;
/// Longest pause between two steps of a repair.
const PAUSE_MS: u64 = 20;
const READ_TIMEOUT_MS: u64 = 2_000;
/// A hundred segments a second, and a round every few seconds.
const SCRUBBER: ScrubberSettings = ScrubberSettings { bytes_per_second: 1_600 << 10, interval_ms: Some(3_000) };

#[derive(Debug, Default)]
pub(super) struct RepairTasks {
    /// `None` until the broker serves.
    scrubber: Option<LogScrubber>,
    job: Repairs,
    pub(super) damage_at_start: DamageReport,
    /// The replicas that have lost the end of their log, until the job takes them.
    pub(super) found: BTreeMap<TopicIdPartition, String>,
    to_report: Vec<TopicIdPartition>,
    /// The repair whose actions run, with its unfinished segment.
    pub(super) running: Option<(TopicIdPartition, Option<SegmentRepair>)>,
    /// Whether it waits for another broker.
    is_reading: bool,
    /// The replicas that have moved away, whose leaders are asked in turn.
    pub(super) moved: VecDeque<MovedReplica>,
    pub(super) due: u64,
}

impl RepairTasks {
    pub(super) fn new(now: u64, planted: Option<Planted>) -> Self {
        let mut tasks = Self { due: now + POLL_MS, ..Self::default() };
        if let Some(Planted::Replication(bug)) = planted {
            tasks.job.plant(bug);
            tasks.damage_at_start.plant(bug);
        }
        tasks
    }
}

impl Process {
    pub(super) fn run_repairs(&mut self) {
        self.repairs.due = self.now + POLL_MS;
        if !self.is_serving {
            return;
        }
        let mut job = std::mem::take(&mut self.repairs.job);
        let mut scrubber = self.repairs.scrubber.take().unwrap_or_else(|| {
            for (key, _) in self.folder.damaged_directories().unwrap_or_default() {
                job.resume_copy(self, key);
            }
            LogScrubber::new(self.folder.read_scrubber_position(), self.monotonic())
        });
        self.scrub(&mut scrubber);
        self.ask_about_moved_replica();
        let found = std::mem::take(&mut self.repairs.found);
        self.repairs.to_report = job.refresh(self, found).to_report;
        let running = self.repairs.running.as_ref().map(|(key, _)| *key);
        for key in running.into_iter().chain(job.keys()) {
            if self.repairs.is_reading || self.advance_repair(&mut job, key) {
                self.repairs.due = self.now + self.random.between(1, PAUSE_MS);
                break;
            }
        }
        (self.repairs.job, self.repairs.scrubber) = (job, Some(scrubber));
    }

    fn ask_about_moved_replica(&mut self) {
        for name in self.folder.take_moved() {
            self.repairs.moved.extend(self.folder.read_moved_replica(&name).ok().flatten());
        }
        let Some(moved) = self.repairs.moved.pop_front() else { return };
        let key = moved.key;
        match moved.next_step(&self.applied) {
            MovedStep::Delete => self.settle_moved_replica(moved, true),
            MovedStep::Wait => self.settle_moved_replica(moved, false),
            MovedStep::Ask(leader, offset) if leader == self.id => {
                let is_covered = moved.is_covered_by(&self.answer_replica_read(key, offset, false));
                self.settle_moved_replica(moved, is_covered);
            }
            MovedStep::Ask(leader, offset) => {
                let request = Request::ReadReplica { key, offset, verify_only: false };
                self.call(leader, request, Purpose::Moved(moved), READ_TIMEOUT_MS);
            }
        }
    }

    /// Deletes the directory of a moved replica, or keeps it for a later question.
    pub(super) fn settle_moved_replica(&mut self, moved: MovedReplica, is_dispensable: bool) {
        if !is_dispensable || self.folder.delete_moved_replica(&moved).is_err() {
            self.repairs.moved.push_back(moved);
        }
    }

    fn scrub(&mut self, scrubber: &mut LogScrubber) {
        let mut damaged =
            if scrubber.has_new_suspects(self) { LogScrubber::verify_suspects(self, || false) } else { Vec::new() };
        loop {
            match scrubber.next_step(self, SCRUBBER) {
                ScrubStep::Wait(_) => break,
                ScrubStep::EndRound => {}
                // After a failure, a restart only repeats more of the round.
                ScrubStep::Store(position) => drop(self.folder.store_scrubber_position(position)),
                ScrubStep::Verify { position, max_bytes } => {
                    damaged.extend(scrubber.verify(self, position, max_bytes).has_damage.then_some(position.key));
                }
            }
        }
        self.out.extend(damaged.into_iter().map(|key| Output::Observed(ProcessObservation::DamageVerified(key))));
    }

    /// The repeated registration that takes damaged replicas out of the ISR, if there are any. Sent with each heartbeat.
    pub(super) fn damage_report(&self) -> Option<ControllerCommand> {
        let damaged_logs = self.repairs.to_report.clone();
        (!damaged_logs.is_empty())
            .then(|| ControllerCommand::RegisterBroker(RegisterBroker { damaged_logs, ..self.registration.clone() }))
    }

    /// Executes one action of a repair. Returns false if the repair has to wait.
    fn advance_repair(&mut self, job: &mut Repairs, key: TopicIdPartition) -> bool {
        let mut segment =
            self.repairs.running.take().filter(|(running, _)| *running == key).and_then(|(_, segment)| segment);
        match job.next_action(self, key) {
            RepairAction::Wait => return false,
            RepairAction::End { is_repaired, has_old_directories } => {
                if has_old_directories {
                    // After a failure the directory only takes space.
                    let _ = self.folder.remove_damaged_directories(key);
                }
                self.out.extend(is_repaired.then_some(Output::Observed(ProcessObservation::Repaired(key))));
            }
            RepairAction::Rewrite(from) => {
                let outcome = rewrite_segment(self, key, from, &mut segment).unwrap_or(RepairOutcome::Failed);
                job.complete(self, key, outcome);
            }
            RepairAction::Read { source, offset, verify_only } => {
                self.repairs.is_reading = true;
                let request = Request::ReadReplica { key, offset, verify_only };
                self.call(source, request, Purpose::Repair { key, verify_only }, READ_TIMEOUT_MS);
            }
            RepairAction::ReplaceLog(epoch) => {
                let outcome =
                    if self.replace_log(key, epoch) { RepairOutcome::Progress } else { RepairOutcome::Failed };
                job.complete(self, key, outcome);
            }
        }
        self.repairs.running = Some((key, segment));
        true
    }

    /// `response` is `None` if the call has failed.
    pub(super) fn handle_replica_read(
        &mut self,
        key: TopicIdPartition,
        verify_only: bool,
        response: Option<&ReadReplicaResponse>,
    ) {
        self.repairs.is_reading = false;
        let outcome = match (response, &mut self.repairs.running) {
            (Some(response), _) if verify_only => repair_steps::verified(response),
            (Some(response), Some((_, Some(segment)))) => {
                repair_steps::patch(segment, response).unwrap_or(RepairOutcome::Failed)
            }
            _ => RepairOutcome::Failed,
        };
        let mut job = std::mem::take(&mut self.repairs.job);
        job.complete(self, key, outcome);
        self.repairs.job = job;
    }

    pub(super) fn answer_replica_read(
        &self,
        key: TopicIdPartition,
        offset: Offset,
        verify_only: bool,
    ) -> ReadReplicaResponse {
        let log =
            self.replicas.get(&key).map(|replica| (replica.partition.reader(), replica.partition.leader_epochs()));
        repair_steps::answer_read(log, offset, verify_only)
    }
}
