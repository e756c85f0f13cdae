// SPDX-License-Identifier: Apache-2.0
//! Workers and brokers are killed or paused in turn, while jobs are accepted, rejected and released.
//! `ODRADEK_CHECK_KILLS` sets the duration of the long form.

use super::jobs::{Job, Outcome};
use super::queue::{BROKER_SETTINGS, Queue};
use super::workers::Client;
use anyhow::{Result, ensure};
use odradek_client_tests::kills;
use odradek_harness::TIMEOUT;
use std::time::{Duration, Instant};

/// Shares no factor with 50, so each partition has jobs that fail.
const PARTITIONS: usize = 3;

struct Plan {
    /// One for each process, in the order of their kills.
    clients: Vec<Client>,
    jobs: usize,
    /// Each kills a process of workers and a broker. Every fourth round pauses the broker instead.
    rounds: usize,
    round_time: Duration,
    /// Good jobs whose attempts kills may use up.
    max_exhausted: usize,
}

/// Writes jobs at an even rate, until the queue has `total` of them.
fn write(queue: &mut Queue, total: usize, time: Duration) -> Result<()> {
    let (begun, count) = (Instant::now(), total.saturating_sub(queue.jobs.len()) as u32);
    for written in 0..count {
        std::thread::sleep((time * written / count).saturating_sub(begun.elapsed()));
        let outcome = match queue.jobs.len() % 50 {
            10 => Outcome::Reject,
            30 => Outcome::Release,
            _ => Outcome::Accept,
        };
        queue.write(outcome, 0)?;
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the schedule and the numbers show what the kills have hit")]
fn check_faults(plan: &Plan) -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    let mut queue = Queue::start(&brokers.bootstrap(), "jobs", PARTITIONS, &[], plan.clients[0])?;
    plan.clients[1..].iter().try_for_each(|client| queue.workers.start(*client))?;
    for (round, id) in (0..plan.rounds).zip(brokers.ids().into_iter().cycle()) {
        let write_quarter = |queue: &mut Queue, quarter| {
            write(queue, plan.jobs * (4 * round + quarter) / (4 * plan.rounds), plan.round_time / 4)
        };
        brokers.wait_until_in_sync(2 * TIMEOUT)?;
        write_quarter(&mut queue, 1)?;
        let pauses = round % 4 == 3;
        if pauses {
            brokers.pause(id)?;
        } else {
            brokers.kill(id)?;
        }
        write_quarter(&mut queue, 2)?;
        if pauses {
            brokers.resume(id)?;
        } else {
            brokers.start(id)?;
        }
        write_quarter(&mut queue, 3)?;
        let fault = if pauses { "paused" } else { "killed" };
        println!("round {round}: {fault} broker {id}, killed {:?}", queue.workers.replace_oldest()?);
        write_quarter(&mut queue, 4)?;
        brokers.wait_until_ready()?;
    }
    let checked = queue.check(0);
    let count = |holds: &dyn Fn(&Job) -> bool| queue.jobs.iter().filter(|job| holds(job)).count();
    let good = |holds: fn(&Job) -> bool| count(&|job| job.outcome == Outcome::Accept && holds(job));
    let exhausted = good(Job::is_dead);
    println!(
        "{} jobs, {} dead, {} of these written twice; good jobs: {exhausted} dead, {} delivered again, {} accepted without a \
         confirmation, {} seen after a confirmation",
        queue.jobs.len(),
        count(&Job::is_dead),
        count(&|job| job.dead_letters.len() > 1),
        good(|job| job.received.len() > 1),
        good(|job| job.confirmed.is_empty() && !job.is_dead()),
        good(|job| job.late_deliveries().next().is_some()),
    );
    checked?;
    ensure!(exhausted <= plan.max_exhausted, "{exhausted} good jobs are dead");
    for client in &plan.clients {
        let has_worked = queue.jobs.iter().flat_map(|job| &job.confirmed).any(|event| event.client == *client);
        ensure!(has_worked, "{client:?} has no confirmed acknowledgement");
    }
    brokers.check_running()
}

#[test]
#[ignore = "needs Java and Python: make test-all"]
fn jobs_outlive_two_kills_of_workers_and_brokers() -> Result<()> {
    let clients = vec![Client::Java { threads: 2 }, Client::Python, Client::Python, Client::Python];
    // Four kills cannot use up five attempts.
    check_faults(&Plan { clients, jobs: 5_000, rounds: 2, round_time: Duration::from_secs(4), max_exhausted: 0 })
}

#[test]
#[ignore = "takes minutes, and needs Go: make check-queues"]
fn each_job_is_accepted_or_dead_with_java_python_and_franz_go() -> Result<()> {
    // 20 workers.
    let clients = [vec![Client::Java { threads: 4 }], [Client::Python, Client::FranzGo].repeat(3)].concat().repeat(2);
    let rounds = kills::count_or(9)? as usize;
    // The jobs of one batch could be unlucky.
    check_faults(&Plan { clients, jobs: 200_000, rounds, round_time: Duration::from_secs(15), max_exhausted: 100 })
}
