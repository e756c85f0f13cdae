// SPDX-License-Identifier: Apache-2.0
//! Checks all short histories of a share partition, and random long ones, from the workers' point of view.
//!
//! No job may be lost, delivered again after its acknowledgement, owned by two workers at once, or delivered before it
//! is due.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use odradek_model::{MonotonicTime, Offset, ShareGroupConfig, Timestamp};
use odradek_share_state::{Loaded, Operation, ShareState, StateChange, Writer};

use super::log::Log;
use super::queue::{ACCEPT, POSTPONE, REJECT, RELEASE, RENEW, START, default_config};
use crate::messages::{Attempt, Owner};
use crate::partition::{Context, NextRead, SharePartition};
use crate::planted::Planted;
use crate::{Acknowledgement, Budget, Demand, Limits, Now, PlantedBug, ReadPlan};

/// A lock lasts two steps, so that a renewal matters.
const STEP_MS: i64 = 1000;

type Verdict<T = ()> = Result<T, &'static str>;

fn require(holds: bool, violation: &'static str) -> Verdict {
    if holds { Ok(()) } else { Err(violation) }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Fetch(Owner, i32),
    /// Acquires with the plan of the previous such event.
    SlowFetch(Owner),
    Acknowledge(Owner, Offset, i8),
    Close(Owner, Attempt),
    Tick,
    ClockBack,
    SwitchDelay,
    EndWrite {
        is_applied: bool,
        is_answered: bool,
    },
    WriteLetters(bool),
    Failover,
}

const STORE: Event = Event::EndWrite { is_applied: true, is_answered: true };

#[derive(Clone, Copy, Hash, Default)]
struct Job {
    lock: Option<(Owner, MonotonicTime)>,
    /// The worker whose acknowledgement counts even after the expiry of its lock. A last attempt has none.
    last_owner: Option<Owner>,
    deliveries: i16,
    /// The deliveries that must not count as attempts.
    postponements: i16,
    /// Their number when the leader last had nothing to write. A failover may lose the later ones.
    stored_postponements: i16,
    /// The last ACCEPT or REJECT that a leader took.
    outcome: Option<i8>,
    /// Writes that must end before that is answered.
    awaited_writes: u8,
    is_confirmed: bool,
    has_letter: bool,
}

struct Setup {
    log: Log,
    timestamps: Vec<Timestamp>,
    context: Context,
}

impl Setup {
    /// `delays` are in steps.
    fn new(delays: &[i64], max_waiting_ranges: usize, bug: Option<PlantedBug>) -> Self {
        let timestamps: Vec<_> = delays.iter().map(|delay| START + delay * STEP_MS).collect();
        let mut log = Log::default();
        timestamps.chunks(3).for_each(|batch| log.append(batch));
        let budget = Arc::new(Budget::new(Limits { max_waiting_ranges, ..Limits::default() }));
        Self { log, timestamps, context: Context { budget, planted: Planted { bug }, seed: 0 } }
    }

    fn load(&self, state: &ShareState, config: Arc<ShareGroupConfig>) -> SharePartition {
        SharePartition::new(&Loaded { writer: Writer::default(), state: state.clone() }, config, self.context.clone())
    }
}

#[derive(Clone)]
struct World<'a> {
    setup: &'a Setup,
    partition: SharePartition,
    stored: ShareState,
    write: Option<StateChange>,
    slow_plan: Option<ReadPlan>,
    now: Now,
    jobs: Vec<Job>,
    history: Vec<Event>,
}

impl<'a> World<'a> {
    fn new(setup: &'a Setup, delivery_count_limit: i16, retry_backoff_ms: i32) -> Self {
        let config = ShareGroupConfig {
            record_lock_duration_ms: 2 * STEP_MS as i32,
            delivery_count_limit,
            retry_backoff_ms,
            delay_by_timestamp: true,
            ..default_config()
        };
        Self {
            setup,
            partition: setup.load(&ShareState::default(), Arc::new(config)),
            stored: ShareState::default(),
            write: None,
            slow_plan: None,
            now: Now { monotonic: MonotonicTime(0), wall: START },
            jobs: vec![Job::default(); setup.timestamps.len()],
            history: Vec::new(),
        }
    }

    fn step(&mut self, event: Event) -> Verdict {
        self.history.push(event);
        match event {
            Event::Fetch(owner, records) => {
                let plan = self.plan();
                self.acquire(owner, plan, records)?;
            }
            Event::SlowFetch(owner) => {
                self.acquire(owner, self.slow_plan, 4)?;
                self.slow_plan = self.plan();
            }
            Event::Acknowledge(owner, offset, kind) => self.acknowledge(owner, offset, kind)?,
            Event::Close(owner, attempt) => {
                self.partition.release_all(owner, attempt);
                self.unlock(|holder, _| holder == owner);
                for job in &mut self.jobs {
                    job.last_owner.take_if(|holder| *holder == owner);
                }
            }
            Event::Tick => self.pass(STEP_MS),
            Event::ClockBack => self.now.wall -= 3 * STEP_MS,
            Event::SwitchDelay => Arc::make_mut(&mut self.partition.config).delay_by_timestamp ^= true,
            Event::EndWrite { is_applied, is_answered } => self.end_write(is_applied, is_answered),
            Event::WriteLetters(succeeds) => self.write_letters(succeeds)?,
            Event::Failover => {
                self.partition = self.setup.load(&self.stored, self.partition.config.clone());
                self.write = None;
                for job in &mut self.jobs {
                    (job.lock, job.last_owner, job.awaited_writes) = (None, None, 0);
                    job.postponements = job.stored_postponements;
                }
            }
        }
        if self.write.is_none()
            && self.partition.needs_write()
            && let Operation::Write { change, .. } = self.partition.begin_write()
        {
            require(change.is_valid(), "a write is invalid")?;
            self.write = Some(change);
        }
        if self.write.is_none() {
            for job in &mut self.jobs {
                job.stored_postponements = job.postponements;
            }
        }
        Ok(())
    }

    fn unlock(&mut self, ends: impl Fn(Owner, MonotonicTime) -> bool) {
        for job in &mut self.jobs {
            job.lock.take_if(|(owner, deadline)| ends(*owner, *deadline));
        }
    }

    fn pass(&mut self, millis: i64) {
        let monotonic = self.now.after(millis);
        self.now = Now { monotonic, wall: self.now.wall + millis };
        self.partition.expire_locks(self.now);
        self.unlock(|_, deadline| deadline <= monotonic);
    }

    fn plan(&mut self) -> Option<ReadPlan> {
        if let NextRead::Ready(plan) = self.partition.next_read(self.setup.log.end, self.now) {
            Some(plan)
        } else {
            None
        }
    }

    fn acquire(&mut self, owner: Owner, plan: Option<ReadPlan>, records: i32) -> Verdict<Vec<Offset>> {
        let Some(plan) = plan else { return Ok(Vec::new()) };
        let mut demand = Demand::new(records, true);
        let offer = self.setup.log.read(plan, &demand);
        let acquired = self.partition.acquire(owner, &offer, &mut demand, self.now);
        let offsets: Vec<_> = acquired.iter().flat_map(|range| range.first..=range.last).collect();
        require(offsets.len() <= records as usize, "a fetch exceeds its record limit")?;
        for offset in &offsets {
            let job = &mut self.jobs[*offset as usize];
            require(job.lock.is_none(), "a job has two owners")?;
            require(!job.is_confirmed && !job.has_letter, "a finished job came back")?;
            let is_due =
                !self.partition.config.delay_by_timestamp || self.setup.timestamps[*offset as usize] <= self.now.wall;
            require(is_due || job.deliveries > 0, "a job came early")?;
            job.lock = Some((owner, self.now.after(2 * STEP_MS)));
            job.deliveries += 1;
            let range = acquired.iter().find(|range| range.last >= *offset).unwrap();
            job.last_owner = (range.delivery_count < self.partition.config.delivery_count_limit).then_some(owner);
        }
        Ok(offsets)
    }

    fn acknowledge(&mut self, owner: Owner, offset: Offset, kind: i8) -> Verdict {
        let batch = Acknowledgement { first: offset, last: offset, types: &[kind] };
        let result = self.partition.acknowledge(owner, &[batch], true, self.now);
        let job = &mut self.jobs[offset as usize];
        let may_be_late = kind != RENEW && job.last_owner == Some(owner);
        let is_valid = may_be_late || job.lock.is_some_and(|lock| lock.0 == owner);
        require(result.is_ok() == is_valid, "leader and worker disagree on a lock")?;
        let Ok(waits) = result else { return Ok(()) };
        job.lock = (kind == RENEW).then(|| (owner, self.now.after(2 * STEP_MS)));
        job.last_owner = job.last_owner.filter(|_| kind == RENEW);
        job.postponements += i16::from(kind == POSTPONE);
        if kind == ACCEPT || kind == REJECT {
            (job.outcome, job.is_confirmed) = (Some(kind), !waits);
            job.awaited_writes = 1 + u8::from(self.write.is_some());
        }
        Ok(())
    }

    fn end_write(&mut self, is_applied: bool, is_answered: bool) {
        let Some(change) = self.write.take() else { return };
        if is_applied {
            self.stored = self.stored.changed(&change);
        }
        self.partition.finish_write(is_answered);
        for job in &mut self.jobs {
            job.is_confirmed |= is_answered && job.awaited_writes == 1;
            job.awaited_writes = job.awaited_writes.saturating_sub(1);
        }
    }

    fn write_letters(&mut self, succeeds: bool) -> Verdict {
        let letters = self.partition.due_letters(self.now);
        for offset in letters.iter().flat_map(|letter| letter.first..=letter.last) {
            let job = &mut self.jobs[offset as usize];
            let is_exhausted =
                job.deliveries - job.postponements >= self.partition.config.delivery_count_limit && !job.is_confirmed;
            require(job.outcome == Some(REJECT) || is_exhausted, "a dead letter has no cause")?;
            job.has_letter |= succeeds;
        }
        self.partition.finish_letters(&letters, succeeds.then_some(Offset::MAX));
        Ok(())
    }

    /// Much later, a worker accepts all that it gets.
    fn drain(mut self, first: Event) -> Verdict {
        self.step(first)?;
        self.pass(100 * STEP_MS);
        self.pass(100 * STEP_MS);
        for _ in 0..=self.jobs.len() {
            self.step(STORE)?;
            self.step(STORE)?;
            let Some(plan) = self.plan() else { break };
            for offset in self.acquire(1, Some(plan), 100)? {
                self.acknowledge(1, offset, ACCEPT)?;
            }
        }
        self.write_letters(true)?;
        require(self.jobs.iter().all(|job| job.outcome == Some(ACCEPT) || job.has_letter), "a job is lost")
    }

    fn explain(&self, verdict: Verdict) -> Result<(), String> {
        verdict.map_err(|violation| format!("{violation} after {:?}", self.history))
    }

    fn check_endings(&self) -> Result<(), String> {
        self.explain(self.clone().drain(Event::Failover).and_then(|()| self.clone().drain(STORE)))
    }
}

/// Breadth first, so a failure has the shortest history. Returns the number of different states.
fn search(setup: &Setup, events: &[Event], depth: usize) -> Result<usize, String> {
    let (mut level, mut seen) = (vec![World::new(setup, 2, 0)], BTreeSet::new());
    for _ in 0..depth {
        for parent in std::mem::take(&mut level) {
            for event in events {
                let mut world = parent.clone();
                let verdict = world.step(*event);
                world.explain(verdict)?;
                if seen.insert(hash((
                    world.partition.fingerprint(),
                    &world.stored,
                    &world.write,
                    world.now,
                    &world.jobs,
                ))) {
                    world.check_endings()?;
                    level.push(world);
                }
            }
        }
    }
    Ok(seen.len())
}

/// The events without an offset that searches and random histories have in common.
const EVENTS: [Event; 11] = [
    Event::Fetch(1, 2),
    Event::Fetch(2, 1),
    Event::Close(1, Attempt::Counted),
    Event::Close(2, Attempt::Refunded),
    Event::Tick,
    STORE,
    Event::EndWrite { is_applied: true, is_answered: false },
    Event::EndWrite { is_applied: false, is_answered: false },
    Event::WriteLetters(true),
    Event::WriteLetters(false),
    Event::Failover,
];

fn search_locks(bug: Option<PlantedBug>) -> Result<usize, String> {
    let mut events = EVENTS.to_vec();
    for offset in 0..2 {
        events.extend([ACCEPT, RELEASE, REJECT, RENEW].map(|kind| Event::Acknowledge(1, offset, kind)));
        events.push(Event::Acknowledge(2, offset, ACCEPT));
    }
    search(&Setup::new(&[0, 0], 4, bug), &events, 6)
}

fn search_delays(bug: Option<PlantedBug>) -> Result<usize, String> {
    let mut events = vec![Event::Fetch(1, 1), Event::Tick, Event::ClockBack, STORE, Event::Failover];
    events.extend((0..4).map(|offset| Event::Acknowledge(1, offset, ACCEPT)));
    search(&Setup::new(&[2, 0, 1, 0], 2, bug), &events, 8)
}

#[test]
fn all_short_histories_of_locks_are_correct() {
    let states = search_locks(None).unwrap();
    assert!(states > 1000, "{states}");
}

#[test]
fn all_short_histories_of_delays_are_correct() {
    let states = search_delays(None).unwrap();
    assert!(states > 1000, "{states}");
}

#[test]
fn the_searches_find_each_planted_bug() {
    let (lost, back, lock) = ("a job is lost", "a finished job came back", "leader and worker disagree");
    let locks = [
        (PlantedBug::AcquiredForgotten, lost),
        (PlantedBug::StartPastUnfinished, lost),
        (PlantedBug::AnsweredBeforeStored, back),
        (PlantedBug::LockExpiresWhileStoring, back),
        (PlantedBug::OwnerNotChecked, lock),
        (PlantedBug::LateAcceptRefused, lock),
        (PlantedBug::DeadLetterDropped, lost),
    ];
    let delays = [
        (PlantedBug::JoinAcrossAcquired, lost),
        (PlantedBug::JoinTakesLaterTime, lost),
        (PlantedBug::JoinIgnoresLargestTimestamp, back),
        (PlantedBug::JoinedFinishedRedelivered, back),
    ];
    let locks = locks.map(|(bug, expected)| (bug, expected, search_locks(Some(bug))));
    let delays = delays.map(|(bug, expected)| (bug, expected, search_delays(Some(bug))));
    for (bug, expected, result) in locks.into_iter().chain(delays) {
        assert!(result.as_ref().is_err_and(|found| found.starts_with(expected)), "{bug:?}: {result:?}");
    }
}

#[test]
fn long_random_histories_are_correct() {
    for seed in 0..300 {
        let mut state = hash(seed);
        let mut random = |bound: usize| {
            state = hash(state);
            state as usize % bound
        };
        let delays: Vec<_> = (0..25).map(|_| (random(2) * random(12)) as i64).collect();
        let setup = Setup::new(&delays, 2 + random(5), None);
        let mut world = World::new(&setup, 1 + random(6) as i16, 500 * random(2) as i32);
        for _ in 0..random(300) {
            let holder = |job: &Job| job.lock.map(|lock| lock.0).or(job.last_owner);
            let held: Vec<_> =
                world.jobs.iter().zip(0..).filter_map(|(job, offset)| Some((holder(job)?, offset))).collect();
            let event = match random(80) {
                0 => Event::ClockBack,
                1 => Event::SwitchDelay,
                2..8 => Event::SlowFetch(2),
                8..16 => STORE,
                16..40 if !held.is_empty() => {
                    let (owner, offset) = held[random(held.len())];
                    Event::Acknowledge(
                        owner,
                        offset,
                        [ACCEPT, ACCEPT, ACCEPT, RELEASE, REJECT, RENEW, POSTPONE][random(7)],
                    )
                }
                _ => EVENTS[random(EVENTS.len())],
            };
            let verdict = world.step(event);
            assert_eq!(world.explain(verdict), Ok(()), "seed {seed}");
        }
        assert_eq!(world.check_endings(), Ok(()), "seed {seed}");
    }
}
