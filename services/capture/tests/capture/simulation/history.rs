// SPDX-License-Identifier: Apache-2.0
//! Runs one history on one thread: first with faults, then until the table has caught up, and then while the topic is idle.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Waker};

use odradek_capture::{
    BoxFuture, Catalog, Destination, Memory, Ports, Restart, RestartFrom, Resume, State, Status, Storage, TableOptions,
    Writer,
};
use odradek_capture_iceberg::{StoreCatalog, Update};
use odradek_model::{Planted, TopicName};
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio_util::sync::CancellationToken;

use super::journal::{DAY_MS, Journal, START_MS, Violation};
use super::lake::URL;
use super::ports::{Link, subject};
use super::profile::{Bug, Event, INTERVAL, Profile, Target};
use super::topic::NAME;
use super::world::{WRITERS, World};
use super::{events, other_program};

const INTERVAL_MS: i64 = INTERVAL.as_millis() as i64;
/// Covers the longest pause, a stopped table's wait for its next attempt, and the user's reaction.
const RECOVERY_MS: i64 = 180_000;
/// The table counts as settled after this long without a commit, which is longer than a writer backs off.
const QUIET_MS: i64 = 3 * INTERVAL_MS;

struct Running {
    future: BoxFuture<'static, ()>,
    status: Status,
    stop: CancellationToken,
    /// Otherwise its message may describe an earlier state of the topic.
    has_started_after_faults: bool,
}

struct History {
    world: Arc<Mutex<World>>,
    writers: [Option<Running>; WRITERS],
    restarts: Vec<Restart>,
    resumes: Vec<Resume>,
}

pub(super) fn run(seed: u64, profile: &Profile, keeps_trace: bool) -> Journal {
    let world = Arc::new(Mutex::new(World::new(seed, profile.clone(), keeps_trace)));
    let mut history = History {
        world: Arc::clone(&world),
        writers: [const { None }; WRITERS],
        restarts: Vec::new(),
        resumes: Vec::new(),
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        history.cause_faults(profile)?;
        history.recover()?;
        history.stay_idle()?;
        history.lose_claims()
    }));
    let mut journal = std::mem::take(&mut world.lock().journal);
    if let Err(panic) = outcome {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        journal.fail(Violation::Panic, message.unwrap_or_default().to_owned());
    }
    journal
}

/// Each phase returns `None` after a violation.
impl History {
    fn now_ms(&self) -> i64 {
        self.world.lock().journal.now_ms
    }

    fn cause_faults(&mut self, profile: &Profile) -> Option<()> {
        let mut end_ms = START_MS + profile.duration_ms;
        while self.now_ms() < end_ms {
            let pause_ms = self.world.lock().random.within(1, 2000);
            self.run_for(pause_ms)?;
            let world = &mut *self.world.lock();
            if !world.random.one_in(3) {
                events::produce(world, false);
            }
            match world.random.pick(&profile.events) {
                _ if world.random.one_in(3) => {}
                Event::LongPause if world.random.one_in(3) => {
                    // The writers wake up in the order in which they would have done so.
                    let pause_ms = world.random.within(1, 4) * DAY_MS;
                    world.processes.iter_mut().for_each(|process| process.wake_ms += pause_ms);
                    world.late.iter_mut().for_each(|(at_ms, _)| *at_ms += pause_ms);
                    world.journal.now_ms += pause_ms;
                    world.journal.count("pause for days", "");
                    end_ms += pause_ms;
                }
                event => events::cause(world, event),
            }
            if let Some(writer) = self.writers[0].as_ref().filter(|_| world.random.one_in(40)) {
                world.journal.count("shutdown", "");
                writer.stop.cancel();
            }
        }
        let world = &mut *self.world.lock();
        world.journal.note("the faults end");
        (world.has_faults, world.outages) = (false, Vec::new());
        for partition in 0..world.topic.logs.len() {
            world.topic.end_transaction(partition, world.random.one_in(2));
        }
        Some(())
    }

    /// What still differs from a table that has caught up, with writers that wait for records.
    fn find_shortfall(&self) -> Option<(Violation, String)> {
        let world = &mut *self.world.lock();
        let (lake, checker) = world.split();
        checker.find_shortfall(lake.content()).or_else(|| {
            let statuses = Vec::from_iter(self.writers.iter().flatten().map(|writer| writer.status.get()));
            let are_running = statuses.iter().filter(|status| status.state == State::Running).count() == WRITERS;
            let are_awake = world.processes.iter().all(|process| process.wake_ms <= world.journal.now_ms + 1000);
            let has_old_hint = world.profile.target == Target::StoreCatalog && !world.lake.has_current_hint();
            (!are_running || !are_awake || has_old_hint || !world.late.is_empty())
                .then(|| (Violation::Behind, format!("old hint: {has_old_hint}; writers: {statuses:?}")))
        })
    }

    fn recover(&mut self) -> Option<()> {
        let (end_ms, mut quiet_ms) = (self.now_ms() + RECOVERY_MS, 0);
        while quiet_ms <= QUIET_MS {
            let commits = self.world.lock().lake.commits;
            self.run_for(INTERVAL_MS)?;
            let has_changed = self.world.lock().lake.commits != commits;
            let endless = || has_changed.then(|| (Violation::NotIdle, "the commits never end".to_owned()));
            match self.find_shortfall().or_else(endless) {
                None => quiet_ms += INTERVAL_MS,
                Some(_) if self.now_ms() < end_ms => quiet_ms = 0,
                Some((violation, details)) => {
                    self.world.lock().journal.fail(violation, details);
                    return None;
                }
            }
        }
        Some(())
    }

    /// Not even a new writer may commit.
    fn stay_idle(&mut self) -> Option<()> {
        let commits = self.world.lock().lake.commits;
        self.writers[0] = None;
        self.run_for(QUIET_MS)?;
        let world = &mut *self.world.lock();
        if world.lake.commits != commits {
            world.journal.fail(Violation::NotIdle, "an idle table has changed".to_owned());
        }
        Some(())
    }

    /// A lifecycle rule or a user deletes the claims of plain files, or restores an old one. New writers must not take the files for missing.
    fn lose_claims(&mut self) -> Option<()> {
        {
            let world = &mut *self.world.lock();
            if !matches!(world.profile.target, Target::Files(_)) || world.lake.content().ids.is_empty() {
                return Some(());
            }
            world.lake.objects.retain(|key, _| !key.starts_with("_positions/"));
            world.journal.count("claims lost", "");
            // A late write may have set the marker back to the first claim, which nothing can notice.
            let marker = world.lake.objects.get(&format!("{NAME}/_last-claim"));
            if marker.is_none_or(|marker| marker != "1") && world.random.one_in(2) {
                world.lake.objects.extend(world.lake.first_claim.clone());
                world.journal.count("old claim restored", "");
            }
        }
        self.writers = [const { None }; WRITERS];
        self.run_for(QUIET_MS)
    }

    fn run_for(&mut self, duration_ms: i64) -> Option<()> {
        let end_ms = self.now_ms() + duration_ms;
        loop {
            let mut world = self.world.lock();
            if world.journal.violation.is_some() {
                return None;
            }
            let wakes = world.processes.iter().map(|process| process.wake_ms);
            let next =
                wakes.chain(world.late.iter().map(|(at_ms, _)| *at_ms)).enumerate().min_by_key(|(_, at_ms)| *at_ms);
            let (index, at_ms) = next.expect("there are writers");
            world.journal.now_ms = at_ms.clamp(world.journal.now_ms, end_ms);
            if at_ms > end_ms {
                break;
            } else if index < WRITERS {
                drop(world);
                self.poll(index);
            } else {
                let (_, change) = world.late.swap_remove(index - WRITERS);
                world.journal.note(format_args!("late: {}", subject(&change)));
                let commits = world.lake.commits;
                if world.apply(&change).is_ok() && world.lake.commits > commits {
                    world.journal.count("late commit took effect", "");
                }
            }
        }
        (0..WRITERS).for_each(|index| self.follow_advice(index));
        Some(())
    }

    fn start(&self, writer: usize) -> Running {
        let (link, profile) = (Link { world: Arc::clone(&self.world), writer }, self.world.lock().profile.clone());
        let shared = Arc::new(link.clone());
        let storage = Storage { store: shared.clone(), url: URL.parse().expect("a URL") };
        let catalog: Arc<dyn Catalog> = match profile.target {
            Target::StoreCatalog => Arc::new(StoreCatalog::new(storage.clone(), shared.clone()).with_kept_versions(2)),
            _ => shared.clone(),
        };
        let destination = match profile.target {
            Target::Files(format) => Destination::Files { storage, format },
            _ => Destination::Iceberg { storage, catalog, maintenance: profile.maintenance },
        };
        let options = TableOptions {
            mode: profile.mode,
            interval: INTERVAL,
            on_bad_record: profile.on_bad_record,
            restarts: self.restarts.clone(),
            resumes: self.resumes.clone(),
            limits: profile.limits,
            ..TableOptions::new(TopicName::new(NAME).expect("the name is valid"))
        };
        let ports = Ports { source: Box::new(link.clone()), schemas: Box::new(link), environment: shared };
        let (mut writer, stop) =
            (Writer::new(options, destination, ports, Memory::default()), CancellationToken::new());
        if let Some(Bug::Writer(bug)) = profile.bug {
            writer.plant(bug);
        }
        let has_started_after_faults = !self.world.lock().has_faults;
        Running { status: writer.status(), future: Box::pin(writer.run(stop.clone())), stop, has_started_after_faults }
    }

    /// Runs a writer up to its next await, and starts it first if it is not running.
    fn poll(&mut self, index: usize) {
        let mut writer = self.writers[index].take().unwrap_or_else(|| self.start(index));
        let mut poll = || writer.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        let bug = self.world.lock().profile.bug;
        let has_ended = if let Some(Bug::Table(bug)) = bug { Planted::everywhere(bug, poll) } else { poll() };
        let world = &mut *self.world.lock();
        if std::mem::take(&mut world.processes[index].is_killed) {
            world.journal.count("kill", format_args!("of writer {index}"));
        } else if !has_ended {
            self.writers[index] = Some(writer);
            return;
        }
        world.processes[index].wake_ms = world.journal.now_ms + world.random.pick(&[1, 500, 8000]);
    }

    /// Does what the message of a stopped writer says.
    fn follow_advice(&mut self, index: usize) {
        let status = self.writers[index].as_ref().map(|writer| writer.status.get());
        let Some(reason) = status.filter(|status| status.state == State::Stopped).and_then(|status| status.reason)
        else {
            return;
        };
        let world = &mut *self.world.lock();
        // In a table with one row for each key, the number of rows is no evidence against a rollback.
        let is_latest = world.profile.mode.is_latest();
        let cause = if is_latest { "expiry by another program" } else { "rows deleted by another program" };
        let is_ambiguous = world.journal.has("expiry by another program") && world.lake.has_ambiguous_rows;
        let has_lost_rows = world.journal.has("rollback") || world.journal.has(cause) || is_ambiguous;
        let is_restored = world.journal.has("topic replaced by a copy") && world.journal.has("truncation");
        if reason.contains("--restart=") && (is_restored || world.journal.has("topic recreated")) {
            let topic_id = world.topic.id();
            let (word, from, event) = if is_restored {
                ("position", RestartFrom::Position, "restart at the position")
            } else {
                ("beginning", RestartFrom::Beginning, "restart")
            };
            if reason.contains(&format!("--restart={topic_id}={word}")) {
                world.journal.count(event, &reason);
                self.restarts = vec![Restart { topic_id, from }];
                self.writers[index] = None;
            }
        } else if let Some((_, advice)) = reason.split_once("--resume=").filter(|_| world.journal.has("truncation")) {
            // The user compares the table with the topic, and so waits until both have stopped changing.
            if world.has_faults {
                return;
            }
            // The user restarts the writer at once, first to get a current message, and then with the option.
            world.processes[index].wake_ms = world.journal.now_ms;
            if self.writers[index].take().is_some_and(|writer| writer.has_started_after_faults) {
                let mut numbers = advice.split([':', '=']).skip(1).map_while(|word| word.parse::<i64>().ok());
                let (partition, from) = numbers.next().zip(numbers.next()).expect("a partition and an offset");
                let highest = advice.split("at most ").nth(1).and_then(|text| text.split(';').next()?.parse().ok());
                let (lake, checker) = world.split();
                let resume = Resume {
                    partition: partition as i32,
                    from,
                    to: checker.first_lacking(lake.content(), partition as i32).min(highest.expect("an offset")),
                };
                let event = if resume.to > from { "resume behind returned records" } else { "resume" };
                world.journal.count(event, format_args!("{resume:?}"));
                self.resumes.push(resume);
            }
        } else if let Some((_, advice)) = reason.split_once("set the table property ").filter(|_| has_lost_rows) {
            let (property, value) = advice.split(';').next().and_then(|text| text.split_once(" to ")).expect("a value");
            let table = world.lake.table.as_ref().expect("a writer has loaded it");
            let current = table.current_snapshot().expect("the writer has stopped at a snapshot");
            if value.contains(&current.snapshot_id.to_string()) {
                let checkpoint: Json =
                    serde_json::from_str(&table.properties["odradek.capture.checkpoint"]).expect("JSON");
                let version = world.lake.snapshots.get_mut(&current.manifest_list).expect("it has been checked");
                if !is_latest || world.journal.has("rollback") {
                    version.content.accept(&checkpoint["position"]);
                }
                world.journal.count("snapshot accepted", &reason);
                let updates = BTreeMap::from([(property.to_owned(), value.to_owned())]);
                other_program::commit(world, vec![Update::SetProperties { updates }]);
                self.writers[index] = None;
            }
        } else if !world.journal.has("claims lost") {
            world.journal.fail(Violation::NeedlessStop, reason);
        }
    }
}
