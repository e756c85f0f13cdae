// SPDX-License-Identifier: Apache-2.0
//! The scrubber and the repairs of this broker, driven as `scrubber.rs` and `repair.rs` of `broker/replication-tasks` drive them. Other
//! events happen between their steps.

use std::collections::{BTreeMap, VecDeque};

use odradek_log::{LogError, ReadError, SegmentRepair, VerificationStep};
use odradek_metadata::{ControllerCommand, Image, RegisterBroker};
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, TopicIdPartition};
use odradek_partition::PartitionEffect;
use odradek_replication::{
    LogCondition, RepairFacts, RepairOutcome, RepairStep, ReplicaRepair, ScrubProgress, ScrubStep, Scrubber,
    ScrubberSettings,
};
use odradek_replication_tasks::folder::{MovedReplica, MovedStep};
use odradek_replication_tasks::repair_steps::{self, DamagedLog, ReadReplicaResponse};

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

#[derive(Debug)]
pub(super) struct Repairs {
    scrubber: Scrubber,
    replicas: BTreeMap<TopicIdPartition, ReplicaRepair>,
    /// The repair whose steps run, with its unfinished segment.
    running: Option<(TopicIdPartition, Option<SegmentRepair>)>,
    /// Whether it waits for another broker.
    is_reading: bool,
    /// The replicas that have moved away, whose leaders are asked in turn.
    pub(super) moved: VecDeque<MovedReplica>,
    pub(super) due: u64,
}

impl Repairs {
    pub(super) fn new(now: u64) -> Self {
        let scrubber = Scrubber::new(None, MonotonicTime(now as i64));
        Self {
            scrubber,
            replicas: BTreeMap::new(),
            running: None,
            is_reading: false,
            moved: VecDeque::new(),
            due: now + POLL_MS,
        }
    }

    /// Drops the unfinished segment of a replica that is closed.
    pub(super) fn stop(&mut self, key: Option<TopicIdPartition>) {
        self.running.take_if(|(running, _)| key.is_none_or(|key| key == *running));
    }
}

struct Writer<'a>(&'a mut Process, TopicIdPartition);

impl DamagedLog for Writer<'_> {
    fn start_repair(&mut self, from: Offset) -> Result<Option<SegmentRepair>, LogError> {
        let wall_ms = self.0.wall_ms();
        let started = self.0.maintain_log(self.1, |job| job.start_repair(from, wall_ms));
        self.0.apply_effects(self.1, vec![PartitionEffect::Flush]);
        started.unwrap_or(Ok(None))
    }

    fn commit_repair(&mut self, repair: &mut SegmentRepair) -> Result<bool, LogError> {
        self.0.maintain_log(self.1, |job| job.commit_repair(repair)).unwrap_or(Ok(false))
    }
}

impl Process {
    pub(super) fn run_repairs(&mut self) {
        self.repairs.due = self.now + POLL_MS;
        if !self.is_serving {
            return;
        }
        self.scrub();
        self.ask_about_moved_replica();
        self.refresh_repairs();
        if self.planted == Some(Planted::DamageNotRepaired) {
            return;
        }
        let running = self.repairs.running.as_ref().map(|(key, _)| *key);
        for key in running.into_iter().chain(self.repairs.replicas.keys().copied()).collect::<Vec<_>>() {
            if self.repairs.is_reading || self.advance_repair(key) {
                self.repairs.due = self.now + self.random.between(1, PAUSE_MS);
                break;
            }
        }
    }

    fn ask_about_moved_replica(&mut self) {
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

    fn scrub(&mut self) {
        for key in self.replicas.keys().copied().collect::<Vec<_>>() {
            let Some(partition) = self.replicas.get(&key).map(|replica| &replica.partition) else { continue };
            if let Some(offset) = partition.reader().take_suspected_offset() {
                self.verify_segment(key, offset, partition.log_end_offset());
            }
        }
        let now = self.monotonic();
        loop {
            match self.repairs.scrubber.next_step(SCRUBBER, now, || self.replicas.keys().copied().collect()) {
                ScrubStep::Wait(_) => return,
                ScrubStep::Store(_) | ScrubStep::EndRound => {}
                ScrubStep::Verify { position, .. } => {
                    let (_, end) = self.ends(position.key).unwrap_or_default();
                    let next = self.verify_segment(position.key, position.offset, end);
                    self.repairs.scrubber.complete(
                        next.map_or(ScrubProgress::LogEnd, ScrubProgress::Segment),
                        0,
                        end,
                        now,
                    );
                }
            }
        }
    }

    /// Verifies a whole segment, and returns where the next one starts.
    fn verify_segment(&mut self, key: TopicIdPartition, from: Offset, up_to: Offset) -> Option<Offset> {
        let partition = &self.replicas.get(&key)?.partition;
        let (reader, epochs) = (partition.reader(), partition.leader_epochs());
        let verify = || -> Result<_, ReadError> {
            let Some(mut verification) = reader.verify_segment(from, up_to, epochs)? else { return Ok(None) };
            loop {
                if let VerificationStep::Done(verified) = verification.run_step(u64::MAX)? {
                    return Ok(Some(verified));
                }
            }
        };
        let verified = verify().ok()??;
        if !verified.damage.is_empty() {
            self.out.push(Output::Observed(ProcessObservation::DamageVerified(key)));
        }
        if !verified.wrong_files.is_empty() {
            self.maintain_log(key, |job| job.rebuild_files(&verified));
            self.check_log(key);
        }
        Some(verified.next_offset)
    }

    fn repair_facts<'a>(&self, image: &'a Image, key: TopicIdPartition) -> Option<RepairFacts<'a>> {
        let (replica, partition) = self.replicas.get(&key).zip(image.partition(key))?;
        let is_damaged = replica.partition.reader().is_damaged();
        Some(RepairFacts {
            local: self.id,
            image,
            partition,
            condition: if is_damaged { LogCondition::Damaged } else { LogCondition::Intact },
            damaged_ranges: replica.partition.reader().damage().len(),
            high_watermark: replica.partition.high_watermark(),
            last_fetch_epoch: replica.last_fetch_epoch,
        })
    }

    /// Adds newly damaged replicas, and stops and resumes their fetching.
    fn refresh_repairs(&mut self) {
        let (image, now) = (self.applied.clone(), self.monotonic());
        for (key, replica) in &self.replicas {
            if replica.partition.reader().is_damaged() || replica.max_fetch_epoch < LeaderEpoch::MAX {
                self.repairs.replicas.entry(*key).or_insert_with(|| ReplicaRepair::new(now));
            }
        }
        for key in self.repairs.replicas.keys().copied().collect::<Vec<_>>() {
            match self.repair_facts(&image, key) {
                Some(facts) => self.limit_fetching(key, self.repairs.replicas[&key].max_fetch_epoch(&facts)),
                None => drop(self.repairs.replicas.remove(&key)),
            }
        }
    }

    fn limit_fetching(&mut self, key: TopicIdPartition, epoch: LeaderEpoch) {
        let Some(replica) = self.replicas.get_mut(&key) else { return };
        if std::mem::replace(&mut replica.max_fetch_epoch, epoch) != epoch {
            self.restart_fetching(key);
        }
    }

    /// The repeated registration that takes damaged replicas out of the ISR, if there are any. Sent with each heartbeat.
    pub(super) fn damage_report(&mut self) -> Option<ControllerCommand> {
        if self.repairs.replicas.is_empty() {
            return None;
        }
        self.refresh_repairs();
        let needs_report = |(key, repair): (&TopicIdPartition, &ReplicaRepair)| {
            repair.needs_report(&self.repair_facts(&self.applied, *key)?).then_some(*key)
        };
        let damaged_logs: Vec<_> = self.repairs.replicas.iter().filter_map(needs_report).collect();
        (!damaged_logs.is_empty())
            .then(|| ControllerCommand::RegisterBroker(RegisterBroker { damaged_logs, ..self.registration.clone() }))
    }

    /// Executes one step of a repair. Returns false if it has to wait.
    fn advance_repair(&mut self, key: TopicIdPartition) -> bool {
        let (image, now) = (self.applied.clone(), self.monotonic());
        let mut segment =
            self.repairs.running.take().filter(|(running, _)| *running == key).and_then(|(_, segment)| segment);
        let Some((facts, repair)) = self.repair_facts(&image, key).zip(self.repairs.replicas.get_mut(&key)) else {
            return false;
        };
        let outcome = match repair.next_step(&facts, now) {
            RepairStep::Wait => return false,
            RepairStep::Done => {
                self.repairs.replicas.remove(&key);
                self.limit_fetching(key, LeaderEpoch::MAX);
                // After a failure the directory only takes space.
                let _ = self.folder.remove_damaged_directories(key);
                self.out.push(Output::Observed(ProcessObservation::Repaired(key)));
                return false;
            }
            RepairStep::Rewrite { from } => {
                let outcome = repair_steps::rewrite(&mut Writer(self, key), from, &mut segment);
                self.check_log(key);
                Some(outcome.unwrap_or(RepairOutcome::Failed))
            }
            RepairStep::Fetch { source, offset } => self.read_replica(source, key, offset, false),
            RepairStep::VerifyLeader { leader, offset } => self.read_replica(leader, key, offset, true),
            RepairStep::ReplaceLog => {
                segment = None;
                Some(if self.replace_log(key) { RepairOutcome::Progress } else { RepairOutcome::Failed })
            }
        };
        self.repairs.running = Some((key, segment));
        if let Some((outcome, repair)) = outcome.zip(self.repairs.replicas.get_mut(&key)) {
            repair.complete(outcome, &facts, now);
        }
        true
    }

    /// Sends a read, whose outcome is known only later.
    fn read_replica(
        &mut self,
        to: BrokerId,
        key: TopicIdPartition,
        offset: Offset,
        verify_only: bool,
    ) -> Option<RepairOutcome> {
        self.repairs.is_reading = true;
        self.call(
            to,
            Request::ReadReplica { key, offset, verify_only },
            Purpose::Repair { key, verify_only },
            READ_TIMEOUT_MS,
        );
        None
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
        let (image, now) = (self.applied.clone(), self.monotonic());
        if let Some((facts, repair)) = self.repair_facts(&image, key).zip(self.repairs.replicas.get_mut(&key)) {
            repair.complete(outcome, &facts, now);
        }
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
