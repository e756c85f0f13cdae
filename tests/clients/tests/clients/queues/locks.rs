// SPDX-License-Identifier: Apache-2.0
//! Slow and large jobs with each client: a job stays with its worker while that worker lives, and holds up no other job.
//! Apache Kafka allows neither these locks nor late acknowledgements.

use super::jobs::{Job, Outcome};
use super::queue::{BROKER_SETTINGS, MAX_BATCH_BYTES, Queue, producer};
use super::scenarios::leader;
use super::workers::Client;
use crate::consumer_groups::group::now_ms;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::tools::REASSIGN_PARTITIONS;
use odradek_harness::{BrokerProcesses, Flavor, TIMEOUT, TestFolder, eventually, programs};
use serde_json::json;
use std::time::Duration;

const LOCK_DURATION: &str = "share.record.lock.duration.ms";
/// Long enough for a fault, and below the 30 s after which franz-go closes an idle connection.
const SLOW_JOB_MS: i64 = 25_000;
/// Long enough for the other brokers to fence the paused one and to make their clients reconnect.
const PAUSE: Duration = Duration::from_secs(12);
/// More than the buffers of two sockets hold.
const LARGE_JOB_BYTES: usize = 12_000_000;

/// A queue with three workers, whose locks never expire during the check.
fn start(bootstrap: &str, name: &'static str, partitions: usize, client: Client) -> Result<Queue> {
    let settings = [(LOCK_DURATION, "43200000"), ("share.acquire.mode", "record_limit")];
    let mut queue = Queue::start(bootstrap, name, partitions, &settings, client)?;
    (0..2).try_for_each(|_| queue.workers.start(client))?;
    Ok(queue)
}

fn wait_for_deliveries(queue: &mut Queue, number: usize, count: usize) -> Result<()> {
    queue.eventually(|jobs| {
        ensure!(jobs[number].received.len() >= count, "delivery {count} is missing: {:?}", jobs[number]);
        Ok(())
    })
}

/// Returns the number of the job once a worker runs it.
fn start_slow_job(queue: &mut Queue, work_ms: i64) -> Result<usize> {
    let mut job = Job::new(Outcome::Accept, Some(now_ms()));
    job.work_ms = work_ms;
    let number = queue.write_job(job)?;
    wait_for_deliveries(queue, number, 1)?;
    Ok(number)
}

/// Checks that a slow job runs only once, although `event` happens in the middle of it.
fn run_once_during(queue: &mut Queue, event: impl FnOnce(&mut Queue) -> Result<()>) -> Result<()> {
    let number = start_slow_job(queue, SLOW_JOB_MS)?;
    event(queue)?;
    ensure!(now_ms() < queue.jobs[number].received[0].at_ms + SLOW_JOB_MS, "the slow job has ended first");
    queue.wait_for_confirmation(number)?;
    queue.check(0)?;
    ensure!(queue.jobs[number].received.len() == 1, "the job has run twice: {:?}", queue.jobs[number]);
    Ok(())
}

fn reassign(bootstrap: &str, topic: &str, replicas: [i32; 2]) -> Result<()> {
    let folder = TestFolder::create()?;
    let file = folder.path().join("plan.json").display().to_string();
    let plan = json!({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]});
    std::fs::write(&file, plan.to_string())?;
    let arguments = ["--bootstrap-server", bootstrap, "--reassignment-json-file", file.as_str(), "--execute"];
    let mut tool = programs::start_tool(REASSIGN_PARTITIONS, &arguments, &folder.path().join("tool.log"))?;
    ensure!(tool.wait(TIMEOUT)?.success(), "{}", tool.log_tail());
    eventually(TIMEOUT, || {
        let counts = native::replicas_in_sync(bootstrap, topic, 1)?;
        ensure!(counts.iter().all(|counts| *counts == (2, 2)), "the follower is not removed: {counts:?}");
        Ok(())
    })
}

fn a_lock_outlives_a_paused_broker_and_a_reassignment(brokers: &BrokerProcesses, client: Client) -> Result<()> {
    let bootstrap = brokers.bootstrap();
    let mut queue = start(&bootstrap, "kept", 1, client)?;
    let leaders = [leader(&queue, queue.name)?, leader(&queue, "__consumer_offsets")?];
    let other = brokers.ids().into_iter().find(|id| !leaders.contains(id)).context("no third broker")?;
    run_once_during(&mut queue, |_| {
        brokers.pause(other)?;
        std::thread::sleep(PAUSE);
        brokers.resume(other)
    })
    .context("a paused broker")?;
    brokers.wait_until_in_sync(TIMEOUT)?;
    run_once_during(&mut queue, |queue| reassign(&bootstrap, queue.name, [leaders[0], other])).context("a reassignment")
}

fn jobs_wait_neither_for_a_busy_worker_nor_for_a_killed_one(bootstrap: &str, client: Client) -> Result<()> {
    let mut queue = start(bootstrap, "idle", 3, client)?;
    run_once_during(&mut queue, |queue| {
        let first = queue.jobs.len();
        for _ in 0..30 {
            queue.write(Outcome::Accept, 0)?;
            std::thread::sleep(Duration::from_millis(200));
        }
        // Each partition has ten of these jobs. Those that the busy worker has fetched ahead have to wait.
        queue.eventually(|jobs| {
            let waiting = jobs[first..].iter().filter(|job| job.received.is_empty()).count();
            ensure!(waiting <= 6, "{waiting} jobs wait beside idle workers");
            Ok(())
        })
    })?;
    let number = start_slow_job(&mut queue, SLOW_JOB_MS)?;
    (0..3).try_for_each(|_| queue.workers.replace_oldest().map(drop))?;
    wait_for_deliveries(&mut queue, number, 2)
}

fn a_late_accept_counts(bootstrap: &str, client: Client) -> Result<()> {
    // The back-off keeps a client that fetches ahead from receiving the job again.
    let settings = [(LOCK_DURATION, "1000"), ("share.retry.backoff.ms", "600000")];
    let mut queue = Queue::start(bootstrap, "late", 1, &settings, client)?;
    let number = start_slow_job(&mut queue, 3_000)?;
    queue.wait_for_confirmation(number)?;
    queue.check(0)
}

fn large_jobs_finish_and_block_no_others(bootstrap: &str, client: Client) -> Result<()> {
    let mut queue = Queue::start(bootstrap, "large", 1, &[], client)?;
    queue.producer = producer(bootstrap, &[("compression.type", "none"), ("message.max.bytes", MAX_BATCH_BYTES)])?;
    for outcome in [Outcome::Accept, Outcome::Reject, Outcome::Release] {
        let mut job = Job::new(outcome, Some(now_ms()));
        job.bytes = LARGE_JOB_BYTES;
        queue.write_job(job)?;
        queue.write(Outcome::Accept, 0)?;
    }
    queue.check(0)
}

fn check_locks(client: Client) -> Result<()> {
    if Flavor::from_environment()? == Flavor::ApacheKafka {
        return Ok(());
    }
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    let bootstrap = &brokers.bootstrap();
    a_late_accept_counts(bootstrap, client).context("a late accept")?;
    large_jobs_finish_and_block_no_others(bootstrap, client).context("large jobs")?;
    jobs_wait_neither_for_a_busy_worker_nor_for_a_killed_one(bootstrap, client).context("idle workers")?;
    a_lock_outlives_a_paused_broker_and_a_reassignment(&brokers, client)?;
    brokers.check_running()
}

#[test]
#[ignore = "takes minutes: make check-queues"]
fn slow_and_large_jobs_run_once_with_java() -> Result<()> {
    check_locks(Client::Java { threads: 1 })
}

#[test]
#[ignore = "takes minutes: make check-queues"]
fn slow_and_large_jobs_run_once_with_python() -> Result<()> {
    check_locks(Client::Python)
}

#[test]
#[ignore = "takes minutes, and needs Go: make check-queues"]
fn slow_and_large_jobs_run_once_with_franz_go() -> Result<()> {
    check_locks(Client::FranzGo)
}
