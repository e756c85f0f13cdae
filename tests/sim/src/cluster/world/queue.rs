// SPDX-License-Identifier: Apache-2.0
//! Leads the clients of a queue through their phases, and shows the logs to the queue's checkers. `requests` shows them the
//! requests and responses.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_metadata::{ACCEPTS_DEAD_LETTERS, Image};
use odradek_model::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TopicIdPartition};
use odradek_records::Batches;
use odradek_wire::messages::DescribeShareGroupOffsetsResponsePartition as Described;

use self::requests::OpenRequest;
use super::eligible::changed_partitions;
use super::{Event, World};
use crate::cluster::message::CallId;
use crate::cluster::oracle::queue::{JobLog, QueueChecker};
use crate::cluster::process::Process;
use crate::cluster::profile::{Emphasis, QueueProfile};
use crate::cluster::record::{self, Job};
use crate::cluster::workload::queue::{
    DEAD_LETTERS, GROUP, JOBS, JobProducer, Phase, QueueAdministrator, QueueClient, Role, SUBSCRIPTION, Worker,
};
use crate::cluster::workload::{Client, TRANSACTIONAL};
use crate::{Happening, Tally, Violation, ViolationKind};

const WATCH_INTERVAL_MS: u64 = 250;
/// The time for each phase before and after the faults. The longest timeout of queues is 15 s, and a queue with few ranges
/// takes its delayed jobs one after another.
const PHASE_TIMEOUT_MS: u64 = 60_000;
/// After a change of the metadata, clients need this long to find the leaders, and coordinators to load.
const SETTLING_MS: u64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct QueueRun {
    checkers: BTreeMap<TopicIdPartition, QueueChecker>,
    requests: BTreeMap<CallId, OpenRequest>,
    /// The last response to DescribeShareGroupOffsets.
    described: BTreeMap<TopicIdPartition, Described>,
    /// Whether the administrator has asked to delete the state of the job topic.
    may_be_deleted: bool,
    /// The numbers of the jobs that a compaction may have removed. An unclean election can lose the jobs that replaced them.
    compacted: BTreeSet<u64>,
    is_paused: bool,
    image_changed_at: u64,
}

impl World {
    fn queue_clients(&mut self) -> impl Iterator<Item = &mut QueueClient> {
        self.clients
            .iter_mut()
            .filter_map(|client| if let Client::Queue(client) = client { Some(&mut **client) } else { None })
    }

    fn enter_phase(&mut self, phase: Phase) {
        self.sim.trace(|| format!("the queue is {phase:?}"));
        self.queue_clients().for_each(|client| client.enter(phase));
    }

    /// Runs a phase until the check passes.
    fn run_phase(&mut self, phase: Phase, check: impl Fn(&Self, &mut Tally) -> Result<(), Violation>) {
        self.enter_phase(phase);
        self.queue.described.clear();
        let deadline = self.sim.now + PHASE_TIMEOUT_MS;
        while self.sim.violation.is_none() {
            self.run_until(self.sim.now + WATCH_INTERVAL_MS);
            let mut tally = Tally::default();
            let outcome = check(self, &mut tally);
            if outcome.is_ok() || self.sim.now > deadline {
                self.sim.tally += &tally;
                return self.sim.check(outcome);
            }
        }
    }

    /// Adds the clients of the queue, and waits until the group has its settings and its state.
    pub(in crate::cluster) fn create_queue(&mut self, queue: QueueProfile) {
        let profile = self.profile.clone();
        let others = [Role::Administrator(QueueAdministrator::default()), Role::Producer(JobProducer::default())];
        for role in others.into_iter().chain((0..queue.workers).map(|_| Role::Worker(Worker::default()))) {
            self.add_client(|id, seed| Client::Queue(Box::new(QueueClient::new(id, role, &profile, seed))));
        }
        let unavailable = || Violation::new(ViolationKind::ClusterUnavailable, "cannot create the queue".to_owned());
        self.run_phase(Phase::Configuring, |world, _| {
            // Like a script, the run starts the workers as soon as the settings are acknowledged.
            (world.metadata_lag.has_acknowledged_change() && world.newest_image.group_settings(GROUP).is_some())
                .then_some(())
                .ok_or_else(unavailable)
        });
        self.run_phase(Phase::Joining, |world, _| {
            world
                .queue
                .checkers
                .values()
                .all(|checker| checker.epochs.current().is_some())
                .then_some(())
                .ok_or_else(unavailable)
        });
        self.enter_phase(Phase::Working);
        self.sim.schedule(WATCH_INTERVAL_MS, Event::WatchQueue);
    }

    /// Scales the workers down and up, steps clocks, and checks how long jobs wait.
    pub(super) fn watch_queue(&mut self) {
        let (Some(queue), now) = (self.profile.queue, self.sim.now) else { return };
        self.sim.schedule(WATCH_INTERVAL_MS, Event::WatchQueue);
        if now < self.sim.faults_end {
            if now + WATCH_INTERVAL_MS >= self.sim.faults_end {
                self.enter_phase(Phase::Counting);
            } else if self.sim.random.per_mille(if self.queue.is_paused { 80 } else { 20 }) {
                self.queue.is_paused = !self.queue.is_paused;
                self.enter_phase(if self.queue.is_paused { Phase::Paused } else { Phase::Working });
            }
            if queue.clock_offset_ms > 0 && self.sim.random.per_mille(100) {
                let id = self.sim.random.between(0, self.machines.len() as u64 - 1) as usize;
                self.step_clock_at_random(id);
            }
        }
        let is_healthy =
            self.profile.emphasis == Emphasis::Faultless && now > self.queue.image_changed_at + SETTLING_MS;
        if is_healthy
            && self.queue_clients().any(|client| matches!(&client.role, Role::Worker(worker) if worker.is_idle(now)))
        {
            for key in self.partitions_of(&SUBSCRIPTION) {
                if let Some(log) = self.job_log(key) {
                    self.check_queue(key, |checker| checker.check_waits(&log, now, WATCH_INTERVAL_MS));
                }
            }
        }
    }

    pub(super) fn note_queue_changes(&mut self, before: &Image) {
        let (Some(queue), image) = (self.profile.queue, Arc::clone(&self.newest_image)) else { return };
        for (key, earlier, partition) in changed_partitions(before, &image) {
            self.queue.image_changed_at = self.sim.now;
            if SUBSCRIPTION.contains(&self.topic_name(key)) {
                let checker = self.queue.checkers.entry(key).or_insert_with(|| QueueChecker::new(queue));
                checker.partition_changed(earlier.unwrap_or(partition), partition);
            }
        }
        let accepts = image.topic(DEAD_LETTERS).and_then(|topic| topic.overrides.get(ACCEPTS_DEAD_LETTERS));
        for client in self.queue_clients() {
            if let Role::Administrator(administrator) = &mut client.role {
                administrator.are_letters_blocked = accepts.is_some_and(|value| value == "false");
            }
        }
    }

    /// Passes an event to the checker of a partition. A violation counts unless the topic is deleted, or a coordinator may
    /// have lost records.
    fn check_queue(&mut self, key: TopicIdPartition, check: impl FnOnce(&mut QueueChecker) -> Result<(), Violation>) {
        if let Some(Err(violation)) = self.queue.checkers.get_mut(&key).map(check)
            && self.newest_image.partition(key).is_some()
            && !self
                .partitions_of(&[OFFSETS_TOPIC, SHARE_STATE_TOPIC])
                .iter()
                .any(|log| self.oracle.records.may_have_lost(*log))
        {
            self.sim.check(Err(self.with_partition(key, violation)));
        }
    }

    pub(super) fn with_partition(&self, key: TopicIdPartition, Violation { kind, reason }: Violation) -> Violation {
        Violation::new(kind, format!("{}-{}: {reason}", self.topic_name(key), key.partition))
    }

    /// Once the cluster has recovered, checks the counts without workers, and then lets the workers finish all jobs.
    pub(in crate::cluster) fn drain_queue(&mut self, may_have_open_transactions: bool) {
        let is_whole = self
            .partitions_of(&[OFFSETS_TOPIC, SHARE_STATE_TOPIC, DEAD_LETTERS])
            .into_iter()
            .all(|key| self.leader_of(key).is_some() && !self.oracle.records.may_have_lost(key));
        let is_checked = |world: &Self, key| {
            is_whole
                && world.leader_of(key).is_some()
                && !(may_have_open_transactions && world.topic_name(key) == TRANSACTIONAL)
        };
        for phase in [Phase::Counting, Phase::Draining].into_iter().filter(|_| is_whole) {
            self.run_phase(phase, |world, tally| {
                for key in world.partitions_of(&SUBSCRIPTION).into_iter().filter(|key| is_checked(world, *key)) {
                    world
                        .check_at_rest(key, phase == Phase::Draining, tally)
                        .map_err(|violation| world.with_partition(key, violation))?;
                }
                world.check_stored_topics()
            });
        }
        for key in self.partitions_of(&SUBSCRIPTION) {
            self.sim.tally.note(if is_checked(self, key) { Happening::QueueDrained } else { Happening::QueueExcused });
            self.sim.tally.add(Happening::QueuePartitionAdded, (key.partition > 1).into());
        }
        for (key, checker) in &self.queue.checkers {
            self.sim.tally += &checker.tally;
            self.sim.tally.add(Happening::JobLogDiverged, checker.has_diverged().into());
            self.sim.tally.add(Happening::QueueTopicDeleted, self.newest_image.partition(*key).is_none().into());
        }
        let redriven = self
            .queue_clients()
            .map(|client| if let Role::Producer(producer) = &client.role { producer.redriven } else { 0 })
            .sum();
        self.sim.tally.add(Happening::JobRedriven, redriven);
    }

    fn check_at_rest(&self, key: TopicIdPartition, is_drained: bool, tally: &mut Tally) -> Result<(), Violation> {
        let (checker, topic) = (&self.queue.checkers[&key], self.topic_name(key));
        let unreadable = || Violation::new(ViolationKind::JobLost, "a log cannot be read".to_owned());
        let log = self.job_log(key).ok_or_else(unreadable)?;
        if is_drained {
            checker.check_drained(&log)?;
        } else if checker.epochs.current().is_none() && (topic != JOBS || self.queue.may_be_deleted) {
            // The group learns of this topic from its next worker.
            return Ok(());
        }
        // Letters name their topic, and a temporary topic shares its name with deleted ones.
        if is_drained
            && self.profile.queue.is_some_and(|queue| queue.has_dead_letters)
            && [JOBS, TRANSACTIONAL].contains(&topic)
        {
            let (mut letters, mut may_repeat) =
                (Vec::<record::Letter>::new(), self.profile.emphasis != Emphasis::Faultless);
            for target in self.partitions_of(&[DEAD_LETTERS]) {
                let leader = self.leader_of(target).ok_or_else(unreadable)?;
                letters.extend(record::letters(&leader.read_log(target).ok_or_else(unreadable)?));
                may_repeat |= leader.leader_epoch(target) != Some(0);
            }
            let own: Vec<_> =
                letters.iter().filter(|letter| letter.topic == topic && letter.partition == key.partition).collect();
            checker.check_letters(&log, &own, may_repeat, tally)?;
            // A record that has only moved to the bucket must not be taken for a deleted one.
            let is_intact =
                !checker.has_diverged() && !(0..self.machines.len()).any(|id| self.was_ever_damaged(id, key));
            let empty = own.iter().find(|letter| letter.number.is_none() && letter.offset >= log.highest_start);
            if let Some(letter) = empty.filter(|_| self.profile.tiered.is_some() && is_intact) {
                return Err(Violation::new(
                    ViolationKind::DeadLetterMissing,
                    format!("{letter:?} lacks its job's content"),
                ));
            }
        }
        checker.check_counts(&log, self.queue.described.get(&key), is_drained, tally)
    }

    /// Checks that the share coordinators' logs contain no state of deleted topics. A record's key contains its topic id.
    fn check_stored_topics(&self) -> Result<(), Violation> {
        for deleted in self.queue.checkers.keys().filter(|key| self.newest_image.partition(**key).is_none()) {
            let (mut is_stored, id) = (BTreeMap::<Vec<u8>, bool>::new(), deleted.topic.0.as_bytes());
            for key in self.partitions_of(&[SHARE_STATE_TOPIC]) {
                let log = self.leader_of(key).and_then(|leader| leader.read_log(key)).unwrap_or_default();
                for records in Batches::new(&log).filter_map(|batch| batch.ok()?.records().ok()) {
                    let records = records.iter().map_while(Result::ok);
                    is_stored.extend(records.filter_map(|record| Some((record.key?.to_vec(), record.value.is_some()))));
                }
            }
            if is_stored.iter().any(|(key, is_stored)| *is_stored && key.windows(id.len()).any(|part| part == id)) {
                return Err(Violation::new(
                    ViolationKind::ShareStateLeaked,
                    format!("the deleted {deleted:?} has state"),
                ));
            }
        }
        Ok(())
    }

    pub(super) fn topic_name(&self, key: TopicIdPartition) -> &str {
        self.newest_image.topic_by_id(key.topic).map_or("", |topic| topic.name.as_str())
    }

    pub(in crate::cluster) fn partitions_of(&self, topics: &[&str]) -> Vec<TopicIdPartition> {
        let topics = topics.iter().filter_map(|name| self.newest_image.topic(name));
        topics
            .flat_map(|topic| {
                (0..topic.partitions.len() as i32).map(|partition| TopicIdPartition { topic: topic.id, partition })
            })
            .collect()
    }

    pub(super) fn leader_id(&self, key: TopicIdPartition) -> Option<usize> {
        Some(self.newest_image.partition(key)?.leader?.0 as usize)
    }

    fn leader_of(&self, key: TopicIdPartition) -> Option<&Process> {
        self.machines[self.leader_id(key)?].process.as_ref()
    }

    /// Notes the jobs that a starting compaction may remove.
    pub(super) fn note_job_compaction(&mut self, broker: usize, key: TopicIdPartition) {
        let process = self.machines[broker].process.as_ref().filter(|_| self.queue.checkers.contains_key(&key));
        let jobs = record::jobs(&process.and_then(|process| process.read_log(key)).unwrap_or_default());
        self.queue.compacted.extend(replaced_numbers(&jobs));
    }

    fn job_log(&self, key: TopicIdPartition) -> Option<JobLog> {
        let (id, leader) = (self.leader_id(key)?, self.leader_of(key)?);
        let offsets = leader.log_start(key)?..leader.ends(key)?.1;
        let mut jobs = record::jobs(&self.read_whole_log(id, key)?);
        jobs.retain(|job| job.content.is_some() && offsets.contains(&job.offset));
        let (is_compacted, has_transactions) =
            (self.oracle.records.is_compacted(key), self.topic_name(key) == TRANSACTIONAL);
        if has_transactions {
            let committed: BTreeMap<_, _> = self.read_committed(id, key)?.into_iter().collect();
            jobs.retain(|job| committed.contains_key(&job.offset));
        }
        let numbers = if is_compacted { replaced_numbers(&jobs) } else { BTreeSet::new() };
        let is_replaced = |number| numbers.contains(&number) || self.queue.compacted.contains(&number);
        let replaced = jobs.iter().filter_map(|job| is_replaced(job.content?.0).then_some(job.offset)).collect();
        let highest_start = self.oracle.records.highest_log_start(key).max(offsets.start);
        Some(JobLog { offsets, highest_start, jobs, replaced, has_gaps: is_compacted || has_transactions })
    }
}

/// The numbers of the jobs whose key occurs again in a later job.
fn replaced_numbers(jobs: &[Job]) -> BTreeSet<u64> {
    let (numbers, mut keys) = (jobs.iter().rev().filter_map(|job| Some(job.content?.0)), BTreeSet::new());
    numbers.filter(|number| !keys.insert(record::key_of(*number))).collect()
}
