// SPDX-License-Identifier: Apache-2.0
//! Back-off and delayed delivery with each client. Apache Kafka has neither.

use super::jobs::{DELIVERY_LIMIT, Outcome};
use super::queue::{BROKER_SETTINGS, Queue, producer};
use super::workers::Client;
use crate::consumer_groups::group::now_ms;
use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{BrokerProcesses, Flavor, TIMEOUT, eventually, http};
use rdkafka::producer::Producer;
use std::time::Duration;

const STATE_TOPIC: &str = "__share_group_state";
const DELAY: &str = "share.delay.by.timestamp";
/// Of one share partition.
const MAX_RANGES: f64 = 4_000.0;

struct Plan {
    client: Client,
    backoff_ms: i64,
    /// Jobs behind one that fails.
    following_jobs: usize,
    /// Jobs that are due in an hour. More than [`MAX_RANGES`].
    far_jobs: usize,
    /// Whether a job that is seconds late fails the check.
    asserts_speed: bool,
}

impl Plan {
    fn long(client: Client) -> Self {
        Self { client, backoff_ms: 1_000, following_jobs: 10_000, far_jobs: 100_000, asserts_speed: true }
    }

    fn start(&self, bootstrap: &str, name: &'static str) -> Result<Queue> {
        let backoff = self.backoff_ms.to_string();
        let settings =
            [(DELAY, "true"), ("share.retry.backoff.ms", &backoff), ("share.isolation.level", "read_committed")];
        Queue::start(bootstrap, name, 1, &settings, self.client)
    }

    /// Returns the number of the job that fails.
    fn write_failing_job(&self, queue: &mut Queue) -> Result<usize> {
        let failing = queue.write(Outcome::Release, 0)?;
        (0..self.following_jobs).try_for_each(|_| queue.write(Outcome::Accept, 0).map(drop))?;
        Ok(failing)
    }
}

/// Writes jobs with delays of 0, 5 and 2 s, and returns their numbers in the order in which they are due.
fn write_delayed_batch(queue: &mut Queue) -> Result<[usize; 3]> {
    let [first, third, second] = [0, 5_000, 2_000].map(|delay_ms| queue.write(Outcome::Accept, delay_ms));
    Ok([first?, second?, third?])
}

pub(super) fn leader(queue: &Queue, topic: &str) -> Result<i32> {
    let metadata = queue.producer.client().fetch_metadata(Some(topic), Duration::from_secs(5))?;
    let partition = metadata.topics().first().and_then(|topic| topic.partitions().first());
    let leader = partition.context("no partition")?.leader();
    ensure!(leader >= 0, "{topic} has no leader");
    Ok(leader)
}

/// Kills the leader of a topic, and starts the broker again when another one leads.
fn kill_leader(brokers: &mut BrokerProcesses, queue: &Queue, topic: &str) -> Result<()> {
    let killed = eventually(TIMEOUT, || leader(queue, topic))?;
    brokers.kill(killed)?;
    eventually(TIMEOUT, || {
        ensure!(leader(queue, topic)? != killed, "broker {killed} still leads {topic}");
        Ok(())
    })?;
    brokers.start(killed)?;
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(TIMEOUT).map(drop)
}

fn a_failing_job_backs_off_while_others_finish(plan: &Plan, bootstrap: &str) -> Result<()> {
    let mut queue = plan.start(bootstrap, "back-off")?;
    let failing = plan.write_failing_job(&mut queue)?;
    queue.check(plan.backoff_ms)?;
    let (job, last) = (&queue.jobs[failing], &queue.jobs[failing + plan.following_jobs]);
    ensure!(job.received.iter().map(|event| event.delivery_count).eq(1..=DELIVERY_LIMIT), "{job:?}");
    // So `check` has seen each back-off.
    ensure!(job.confirmed.len() == job.received.len(), "a release has failed: {job:?}");
    let has_overtaken = job.received.iter().any(|retry| last.received.iter().any(|event| event.at_ms < retry.at_ms));
    ensure!(has_overtaken || !plan.asserts_speed, "{last:?} has waited for {job:?}");
    Ok(())
}

fn a_compressed_batch_arrives_in_the_order_of_its_delays(plan: &Plan, bootstrap: &str) -> Result<()> {
    let mut queue = plan.start(bootstrap, "delays")?;
    let numbers = write_delayed_batch(&mut queue)?;
    queue.check(plan.backoff_ms)?;
    let times = numbers.map(|number| queue.jobs[number].received.first().map(|event| event.at_ms));
    // After a stall of the machine, one poll returns several jobs.
    ensure!(times.is_sorted_by(|a, b| a < b || a == b && !plan.asserts_speed), "the jobs have arrived at {times:?}");
    Ok(())
}

fn a_delayed_job_outlives_retention_and_an_aborted_one_never_arrives(plan: &Plan, bootstrap: &str) -> Result<()> {
    let mut queue = plan.start(bootstrap, "retention")?;
    native::set_topic_settings(bootstrap, queue.name, &[("retention.ms", "1000")])?;
    eventually(TIMEOUT, || {
        ensure!(native::offsets(bootstrap, queue.name, 0)?.0 > 0, "retention has not deleted the first job");
        Ok(())
    })?;
    queue.write(Outcome::Accept, 7_000)?;
    std::thread::sleep(Duration::from_millis(2_500));
    // Otherwise the worker would have only a second for each job that is due.
    native::set_topic_settings(bootstrap, queue.name, &[])?;

    let plain = std::mem::replace(&mut queue.producer, producer(bootstrap, &[("transactional.id", "jobs")])?);
    queue.producer.init_transactions(TIMEOUT)?;
    queue.producer.begin_transaction()?;
    let aborted = queue.write(Outcome::Accept, 2_000)?;
    queue.jobs[aborted].due_ms = None;
    queue.producer.flush(TIMEOUT)?;
    queue.producer.abort_transaction(TIMEOUT)?;
    queue.producer.begin_transaction()?;
    queue.write(Outcome::Accept, 2_000)?;
    queue.producer.commit_transaction(TIMEOUT)?;
    queue.producer = plain;
    queue.check(plan.backoff_ms)
}

fn waits_outlive_kills_of_leader_and_state_coordinator(plan: &Plan, brokers: &mut BrokerProcesses) -> Result<()> {
    let mut queue = plan.start(&brokers.bootstrap(), "kills")?;
    for topic in [queue.name, STATE_TOPIC] {
        let failing = plan.write_failing_job(&mut queue)?;
        // The third back-off is longer than a failover.
        queue.eventually(|jobs| {
            ensure!(jobs[failing].confirmed.iter().any(|event| event.delivery_count >= 3), "{:?}", jobs[failing]);
            Ok(())
        })?;
        let [immediate, ..] = write_delayed_batch(&mut queue)?;
        queue.wait_for_confirmation(immediate)?;
        // The kill interrupts the acknowledgements of these jobs.
        let next = plan.write_failing_job(&mut queue)?;
        queue.wait_for_confirmation(next)?;
        kill_leader(brokers, &queue, topic)?;
    }
    queue.check(plan.backoff_ms)
}

/// The other queues have no ranges, since their jobs are finished.
fn check_ranges(brokers: &BrokerProcesses, queue: &Queue) -> Result<()> {
    let metrics = http::get(brokers.host(leader(queue, queue.name)?)?.http, "/metrics")?.body;
    let ranges = metrics.lines().find_map(|line| line.strip_prefix("odradek_share_ranges "));
    let ranges: f64 = ranges.context("no metric of ranges")?.parse()?;
    ensure!((1.0..=MAX_RANGES).contains(&ranges), "the leader has {ranges} ranges");
    Ok(())
}

fn far_jobs_block_no_others_until_the_delay_is_switched_off(plan: &Plan, brokers: &mut BrokerProcesses) -> Result<()> {
    /// Just below `message.timestamp.after.max.ms`.
    const FAR_MS: i64 = 3_599_000;
    let alternate = |queue: &mut Queue, brokers: &BrokerProcesses, pairs| {
        for _ in 0..pairs {
            let far = queue.write(Outcome::Accept, FAR_MS)?;
            queue.jobs[far].due_ms = None;
            queue.write(Outcome::Accept, 0)?;
        }
        queue.check(plan.backoff_ms)?;
        eventually(TIMEOUT, || check_ranges(brokers, queue))
    };
    let mut queue = plan.start(&brokers.bootstrap(), "far")?;
    alternate(&mut queue, brokers, plan.far_jobs)?;
    kill_leader(brokers, &queue, queue.name)?;
    alternate(&mut queue, brokers, plan.far_jobs / 10).context("after the failover")?;

    let switched_ms = now_ms();
    queue.configure(&[(DELAY, "false")])?;
    for job in &mut queue.jobs {
        job.due_ms.get_or_insert(switched_ms);
    }
    queue.check(0).context("with the delay switched off")
}

fn check_scenarios(plan: &Plan) -> Result<()> {
    if Flavor::from_environment()? == Flavor::ApacheKafka {
        return Ok(());
    }
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    let bootstrap = &brokers.bootstrap();
    let without_kills = [
        a_failing_job_backs_off_while_others_finish,
        a_compressed_batch_arrives_in_the_order_of_its_delays,
        a_delayed_job_outlives_retention_and_an_aborted_one_never_arrives,
    ];
    std::thread::scope(|scope| {
        let threads = without_kills.map(|scenario| scope.spawn(move || scenario(plan, bootstrap)));
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a scenario panicked"))?)
    })?;
    brokers.wait_until_in_sync(TIMEOUT)?;
    waits_outlive_kills_of_leader_and_state_coordinator(plan, &mut brokers)?;
    far_jobs_block_no_others_until_the_delay_is_switched_off(plan, &mut brokers)?;
    brokers.check_running()
}

#[test]
#[ignore = "needs Python: make test-all"]
fn a_few_jobs_back_off_and_are_delayed() -> Result<()> {
    let client = Client::Python;
    check_scenarios(&Plan { client, backoff_ms: 250, following_jobs: 1_000, far_jobs: 5_000, asserts_speed: false })
}

#[test]
#[ignore = "takes minutes: make check-queues"]
fn jobs_back_off_and_are_delayed_with_java() -> Result<()> {
    check_scenarios(&Plan::long(Client::Java { threads: 1 }))
}

#[test]
#[ignore = "takes minutes: make check-queues"]
fn jobs_back_off_and_are_delayed_with_python() -> Result<()> {
    check_scenarios(&Plan::long(Client::Python))
}

#[test]
#[ignore = "takes minutes, and needs Go: make check-queues"]
fn jobs_back_off_and_are_delayed_with_franz_go() -> Result<()> {
    check_scenarios(&Plan::long(Client::FranzGo))
}
