// SPDX-License-Identifier: Apache-2.0
//! Share groups (KIP-932) on one broker: the first job, a slow job, processor time, expired locks, and memory. The
//! latency of jobs beside busy workers is also measured on three brokers.

pub(crate) mod session;

use crate::figures::{Goal, Measure};
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::native;
use odradek_harness::{
    Broker, BrokerProcesses, ClusterOptions, Flavor, Process, StartOptions, TIMEOUT, TestFolder, checkout, jars,
};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use session::{Acquired, Session, count};
use std::process::Command;
use std::time::{Duration, Instant};

/// Only limits of the settings of groups.
const BROKER_SETTINGS: &[(&str, &str)] =
    &[("group.share.min.record.lock.duration.ms", "1000"), ("group.share.max.record.lock.duration.ms", "600000")];
const TOPIC: &str = "jobs";
/// Each has a worker.
const PARTITIONS: i32 = 8;
const JOB_BYTES: usize = 100;
const BATCH_JOBS: &str = "100";
/// The jobs of a fetch: the default of `max.poll.records`, and a request for each job.
const FETCH_SIZES: [i32; 2] = [500, 1];
/// A pass over the topic ends after this time.
const MAX_PASS_DURATION: Duration = Duration::from_secs(3);
const LOCKS_PER_PARTITION: i64 = 2_000;
/// Locks that expire in one round, 10 ms apart.
const ROUND_LOCKS: i64 = 50;
/// The queue whose latency is measured. A third of its workers hold long jobs.
const LATENCY_PARTITIONS: i32 = 3;
const LATENCY_WORKERS: i32 = 30;

#[derive(Clone, Debug)]
pub(crate) struct QueuesPlan {
    pub(crate) runs: u32,
    /// In each partition of [`TOPIC`].
    jobs: i64,
    quick: bool,
    /// Of the first job and of the processor time. Expired locks have twice as many.
    rounds: usize,
    /// Each has locks in all partitions.
    locking_groups: i32,
}

impl QueuesPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { runs: 1, jobs: 10_000, quick, rounds: 1, locking_groups: 2 }
        } else {
            Self { runs: 1, jobs: 250_000, quick, rounds: 2, locking_groups: 125 }
        }
    }
}

#[derive(Debug, Default)]
struct Run {
    first_job_seconds: Vec<f64>,
    jobs_beside_a_held_one: i64,
    /// Seconds for a million jobs, for each of [`FETCH_SIZES`].
    cpu_seconds: [Vec<f64>; 2],
    warm_ups: [WarmUp; 2],
    expiry: Duration,
}

/// A broker with [`TOPIC`].
struct Queues {
    broker: Broker,
    producer: ThreadedProducer<DefaultProducerContext>,
    groups: u32,
}

impl Queues {
    fn start(flavor: Flavor, jobs: i64) -> Result<Self> {
        let broker = Broker::start_with(flavor, StartOptions { settings: BROKER_SETTINGS, ..StartOptions::default() })?;
        let mut configuration = native::configuration(&broker.bootstrap());
        configuration.set("batch.num.messages", BATCH_JOBS).set("queue.buffering.max.messages", "1000000");
        let mut queues = Self { broker, producer: configuration.create()?, groups: 0 };
        native::create_topic(&queues.broker.bootstrap(), TOPIC, PARTITIONS, &[])?;
        (0..PARTITIONS).try_for_each(|partition| queues.write(TOPIC, partition, jobs))?;
        // Creates the internal topics.
        queues.first_job_seconds()?;
        Ok(queues)
    }

    fn write(&self, topic: &str, partition: i32, jobs: i64) -> Result<()> {
        for _ in 0..jobs {
            let record: BaseRecord<'_, (), _> = BaseRecord::to(topic).partition(partition).payload(&[0; JOB_BYTES]);
            self.producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(self.producer.flush(TIMEOUT)?)
    }

    /// Returns the id of a new group, which starts at the first job.
    fn add_group(&mut self, settings: &[(&str, &str)]) -> Result<String> {
        self.groups += 1;
        let group = format!("workers-{}", self.groups);
        let settings = [settings, &[("share.auto.offset.reset", "earliest")]].concat();
        native::set_group_settings(&self.broker.bootstrap(), &group, &settings)?;
        Ok(group)
    }

    /// The members of a new group, one for each of these partitions.
    fn join(
        &mut self,
        topic: &str,
        partitions: impl IntoIterator<Item = i32>,
        settings: &[(&str, &str)],
    ) -> Result<Vec<Session>> {
        let group = self.add_group(&[settings, &[("share.assignment.interval.ms", "0")]].concat())?;
        let join =
            |(member, partition): (i32, i32)| Session::join(&self.broker.bootstrap(), &group, member, topic, partition);
        (0..).zip(partitions).map(join).collect()
    }

    /// Two members of a new group on a new topic with one partition.
    fn join_pair(&mut self, topic: &str, setting: (&str, &str)) -> Result<[Session; 2]> {
        native::create_topic(&self.broker.bootstrap(), topic, 1, &[])?;
        self.join(topic, [0, 0], &[setting])?.try_into().ok().context("two members")
    }

    fn first_job_seconds(&mut self) -> Result<f64> {
        let (group, folder) = (self.add_group(&[])?, TestFolder::create()?);
        let mut command = Command::new(jars::python()?);
        command.arg(checkout().join("tests/clients/python/first_job.py"));
        command.args([&self.broker.bootstrap(), &group, TOPIC]);
        let mut worker = Process::start("the worker", command, &folder.path().join("worker.log"))?;
        worker.wait(TIMEOUT)?;
        worker.log_tail().parse().with_context(|| worker.log_tail())
    }

    fn jobs_beside_a_held_one(&mut self) -> Result<i64> {
        let [mut slow, mut other] = self.join_pair("held", ("share.partition.max.record.locks", "100"))?;
        self.write("held", 0, 500)?;
        slow.acquire(1)?;
        let (mut jobs, mut acquired) = (0, Vec::new());
        loop {
            let had_jobs = !acquired.is_empty();
            acquired = other.fetch(&acquired, 10, 500)?;
            jobs += count(&acquired);
            if !had_jobs && acquired.is_empty() {
                return Ok(jobs);
            }
        }
    }

    /// A new group accepts up to `jobs` of each partition. Returns the broker's seconds for a million.
    fn cpu_seconds(&mut self, jobs: i64, fetch_size: i32) -> Result<f64> {
        let mut sessions = self.join(TOPIC, 0..PARTITIONS, &[])?;
        let (before, begun) = (self.broker.usage()?.cpu_seconds, Instant::now());
        let work = |session: &mut Session| -> Result<i64> {
            let (mut accepted, mut acquired) = (0, Vec::new());
            while accepted < jobs && begun.elapsed() < MAX_PASS_DURATION {
                accepted += count(&acquired);
                acquired = session.fetch(&acquired, fetch_size, if accepted < jobs { 500 } else { 0 })?;
            }
            Ok(accepted)
        };
        let accepted: i64 = std::thread::scope(|scope| {
            let workers: Vec<_> = sessions.iter_mut().map(|session| scope.spawn(|| work(session))).collect();
            workers
                .into_iter()
                .map(|worker| worker.join().map_err(|_| anyhow!("a worker panicked"))?)
                .sum::<Result<_>>()
        })?;
        Ok((self.broker.usage()?.cpu_seconds - before) * 1e6 / accepted as f64)
    }

    /// The 99th percentile from the end of a lock to the next worker. A lock counts from the request that acquires it. One more
    /// round comes first, and is not counted.
    fn expiry(&mut self, rounds: usize) -> Result<Duration> {
        let [mut stuck, mut next] = self.join_pair("expiring", ("share.record.lock.duration.ms", "1000"))?;
        let (mut lock_ends, mut delays) = (Vec::new(), Vec::new());
        for _ in 0..=rounds {
            self.write("expiring", 0, ROUND_LOCKS)?;
            let begun = Instant::now();
            for number in 0..ROUND_LOCKS as u32 {
                std::thread::sleep((number * Duration::from_millis(10)).saturating_sub(begun.elapsed()));
                lock_ends.push(Instant::now() + Duration::from_secs(1));
                ensure!(stuck.acquire(1)?[0].delivery_count == 1, "the machine is too busy to lock a round in 1 s");
            }
            let mut acquired = Vec::new();
            while count(&acquired) < ROUND_LOCKS {
                ensure!(begun.elapsed() < TIMEOUT, "locks do not expire");
                for range in next.fetch(&[], 500, 500)? {
                    let ends = lock_ends.get(range.first as usize..=range.last as usize).context("unknown jobs")?;
                    delays.extend(ends.iter().map(Instant::elapsed));
                    acquired.push(range);
                }
            }
            acquired.sort_by_key(|range| range.first);
            next.fetch(&acquired, 1, 0)?;
        }
        let counted = &mut delays[ROUND_LOCKS as usize..];
        counted.sort();
        Ok(counted[(counted.len() * 99).div_ceil(100) - 1])
    }
}

fn one(plan: &QueuesPlan, flavor: Flavor) -> Result<Run> {
    let (mut queues, mut run) = (Queues::start(flavor, plan.jobs)?, Run::default());
    run.warm_ups = [
        warm_up::until_stable(flavor, plan.quick, |_| queues.cpu_seconds(plan.jobs, FETCH_SIZES[0]))?,
        warm_up::until_stable_again(flavor, plan.quick, |_| queues.cpu_seconds(plan.jobs, FETCH_SIZES[1]))?,
    ];
    for _ in 0..plan.rounds {
        for (size, seconds) in FETCH_SIZES.into_iter().zip(&mut run.cpu_seconds) {
            seconds.push(queues.cpu_seconds(plan.jobs, size).context("processor time")?);
        }
        run.first_job_seconds.push(queues.first_job_seconds()?);
    }
    run.jobs_beside_a_held_one = queues.jobs_beside_a_held_one().context("a held job")?;
    run.expiry = queues.expiry(2 * plan.rounds).context("expired locks")?;
    Ok(run)
}

/// The highest resident memory of a new broker, on which each group holds every second job and has accepted the others. Apache
/// Kafka's would only show the size of its heap.
fn locked_megabytes(groups: i32) -> Result<f64> {
    let mut queues = Queues::start(Flavor::Odradek, 2 * LOCKS_PER_PARTITION)?;
    let settings = [("share.partition.max.record.locks", "4000"), ("share.record.lock.duration.ms", "600000")];
    let single = |number| Acquired { first: 2 * number + 1, last: 2 * number + 1, delivery_count: 1 };
    let accepted: Vec<Acquired> = (0..LOCKS_PER_PARTITION).map(single).collect();
    let mut sessions = Vec::new();
    for _ in 0..groups {
        for mut session in queues.join(TOPIC, 0..PARTITIONS, &settings)? {
            session.acquire(2 * LOCKS_PER_PARTITION)?;
            session.fetch(&accepted, 1, 0)?;
            sessions.push(session);
        }
    }
    let megabytes = queues.broker.usage()?.peak_resident_bytes as f64 / 1e6;
    for session in &mut sessions {
        session.fetch(&[Acquired { first: 0, last: 0, delivery_count: 1 }], 1, 0).context("a lock was not kept")?;
    }
    Ok(megabytes)
}

/// The 99th percentile from the write of a job to its delivery. Unlike [`Session`], Python's workers follow their assignments.
fn delivery_latency(plan: &QueuesPlan, broker_count: usize) -> Result<Measure> {
    let brokers = BrokerProcesses::start_local_brokers(Flavor::Odradek, broker_count, ClusterOptions::default())?;
    let (bootstrap, folder) = (brokers.bootstrap(), TestFolder::create()?);
    native::create_replicated_topic(&bootstrap, TOPIC, LATENCY_PARTITIONS, broker_count as i32, &[])?;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.acquire.mode", "record_limit"),
        ("share.record.lock.duration.ms", "600000"),
    ];
    native::set_group_settings(&bootstrap, TOPIC, &settings)?;
    let jobs = if plan.quick { 200 } else { 2_000 };
    let mut command = Command::new(jars::python()?);
    command.arg(checkout().join("tests/clients/python/job_latency.py")).args([bootstrap.as_str(), TOPIC]);
    command.args([LATENCY_PARTITIONS, LATENCY_WORKERS, jobs].map(|number| number.to_string()));
    let mut workers = Process::start("the workers", command, &folder.path().join("workers.log"))?;
    workers.wait(2 * TIMEOUT)?;
    let milliseconds = workers.log_tail().parse::<f64>().with_context(|| workers.log_tail())?;
    let name = format!("queues: write to delivery beside busy workers, cluster of {broker_count}, 99th percentile");
    Ok(Measure::new(name, "ms").of(&[milliseconds], &[], |value| *value).with_goal(Goal::MedianAtMost(100.0)))
}

pub(crate) fn measure(plan: &QueuesPlan, alone: bool) -> Result<Vec<Measure>> {
    let (odradek, kafka) = crate::runs_of_both(plan.runs, alone, |flavor| one(plan, flavor))?;
    let of_runs = |name: &str, unit, goal, values: fn(&Run) -> Vec<f64>| {
        let all = |runs: &[Run]| runs.iter().flat_map(values).collect::<Vec<_>>();
        Measure::new(format!("queues: {name}"), unit).of(&all(&odradek), &all(&kafka), |value| *value).with_goal(goal)
    };
    let a_third = Goal::MedianAtMostOfKafka(0.333);
    let partitions = plan.locking_groups * PARTITIONS;
    let memory = format!("queues: memory, {partitions} share partitions with {LOCKS_PER_PARTITION} single locks each");
    let megabytes = locked_megabytes(plan.locking_groups).context("memory")?;
    Ok(vec![
        of_runs("first job after subscribing", "s", Goal::MedianAtMost(1.0), |run| run.first_job_seconds.clone()),
        of_runs("jobs for others while one is held, limit 100", "of 499", Goal::MedianAtLeast(499.0), |run| {
            vec![run.jobs_beside_a_held_one as f64]
        }),
        of_runs("CPU per million jobs, 500 in a request", "s", a_third, |run| run.cpu_seconds[0].clone()).warmed(
            &odradek,
            &kafka,
            |run| run.warm_ups[0],
        ),
        of_runs("CPU per million jobs, one in a request", "s", a_third, |run| run.cpu_seconds[1].clone()).warmed(
            &odradek,
            &kafka,
            |run| run.warm_ups[1],
        ),
        of_runs("expired lock to the next worker, 99th percentile", "ms", Goal::MedianAtMost(100.0), |run| {
            vec![run.expiry.as_secs_f64() * 1e3]
        }),
        delivery_latency(plan, 1).context("latency on one broker")?,
        delivery_latency(plan, 3).context("latency on three brokers")?,
        Measure::new(memory, "MB").of(&[megabytes], &[], |value| *value),
    ])
}

pub(crate) fn settings(plan: &QueuesPlan) -> Vec<String> {
    vec![format!(
        "queues: one broker, {PARTITIONS} partitions with one worker and {} jobs of {JOB_BYTES} bytes each, in batches of \
         {BATCH_JOBS}; {} expired locks",
        plan.jobs,
        2 * plan.rounds * ROUND_LOCKS as usize,
    )]
}
