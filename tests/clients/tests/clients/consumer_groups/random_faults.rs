// SPDX-License-Identifier: Apache-2.0
//! Twenty members join, leave, are killed, pause and change their subscriptions, while one of three brokers is killed every
//! 20 s. `ODRADEK_CHECK_KILLS` sets the duration.

use super::group::{BROKER_SETTINGS, Client, Group, Protocol};
use super::load::Load;
use crate::exactly_once::copied_topic::{count, read};
use crate::exactly_once::topic::{Isolation, Topic};
use crate::numbered::seed;
use anyhow::{Result, anyhow, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{BrokerProcesses, Random, TIMEOUT};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const TOPICS: [&str; 2] = ["events-a", "events-b"];
const COPIES: [&str; 2] = ["copy-of-events-a", "copy-of-events-b"];
const SUBSCRIPTIONS: [&str; 4] = ["events-a events-b", "events-a", "events-b", "^events-.*"];
/// Of each topic. Together they have a partition for each member.
const PARTITIONS: i32 = 12;
const MEMBERS: usize = 20;
/// Ten minutes.
const KILLS: u32 = 30;
/// Most faults hit a rebalance, which takes about a second.
const MAX_FAULT_INTERVAL_MS: u64 = 1_500;
/// Half of the pauses exceed the session timeout.
const MAX_PAUSE_MS: u64 = 12_000;

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.between(0, choices.len() as u64) as usize]
}

#[expect(clippy::print_stdout, reason = "the seed repeats the schedule of a failed run")]
fn inject_faults(group: &mut Group, client: Client<'_>, is_done: impl Fn() -> bool) -> Result<()> {
    let seed = seed()?;
    println!("ODRADEK_CHECK_SEED={seed}");
    let mut random = Random::new(seed);
    let mut paused_until = BTreeMap::new();
    let mut faults = [0; 4];
    while !is_done() {
        for (member, _) in paused_until.extract_if(.., |_, until| *until <= Instant::now()) {
            group.signal(member, Signal::CONT)?;
        }
        let mut awake = group.running();
        let is_full = awake.len() == MEMBERS;
        awake.retain(|member| !paused_until.contains_key(member));
        let (member, subscription) = (pick(&mut random, &awake), pick(&mut random, &SUBSCRIPTIONS));
        let (fault, pause_ms) = (random.between(0, 4) as usize, random.between(0, MAX_PAUSE_MS));
        if is_full {
            faults[fault] += 1;
            match fault {
                0 => group.leave(member)?,
                1 => group.kill(member)?,
                2 => group.subscribe(member, subscription)?,
                _ => {
                    group.signal(member, Signal::STOP)?;
                    paused_until.insert(member, Instant::now() + Duration::from_millis(pause_ms));
                }
            }
        } else {
            group.join(client, subscription)?;
        }
        std::thread::sleep(Duration::from_millis(random.between(0, MAX_FAULT_INTERVAL_MS)));
    }
    let [left, killed, subscribed, paused] = faults;
    println!("{left} members left, {killed} were killed, {subscribed} subscribed again, {paused} paused");
    paused_until.into_keys().try_for_each(|member| group.signal(member, Signal::CONT))
}

/// Returns the group, whose members still run.
fn check_faults(brokers: &mut BrokerProcesses, client: Client<'_>) -> Result<Group> {
    let mut group = Group::new(&brokers.bootstrap(), "readers")?;
    let loads = [Load::start(&group, TOPICS[0], PARTITIONS)?, Load::start(&group, TOPICS[1], PARTITIONS)?];
    for _ in 0..MEMBERS {
        group.join(client, SUBSCRIPTIONS[0])?;
    }
    group.wait_until_balanced(2 * PARTITIONS)?;
    brokers.wait_until_in_sync(TIMEOUT)?;
    let kills = kills::count_or(KILLS)?;
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| kills::kill_in_turn(brokers, kills, || Ok(())));
        let injected = inject_faults(&mut group, client, || killer.is_finished());
        killer.join().map_err(|_| anyhow!("the thread that kills brokers panicked"))?.and(injected)
    })?;
    for member in group.running() {
        group.subscribe(member, SUBSCRIPTIONS[0])?;
    }
    group.wait_until_balanced(2 * PARTITIONS)?;
    for load in loads {
        load.check(&mut group)?;
    }
    Ok(group)
}

#[test]
#[ignore = "takes ten minutes: make check-groups"]
fn each_partition_has_one_owner_and_each_record_is_read() -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    check_faults(&mut brokers, Client::Librdkafka(Protocol::Consumer)).map(drop)
}

#[test]
#[ignore = "takes ten minutes: make check-groups"]
#[expect(clippy::print_stdout, reason = "the numbers show that transactions were aborted")]
fn each_record_is_copied_once_in_transactions() -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    for copy in COPIES {
        native::create_replicated_topic(&brokers.bootstrap(), copy, PARTITIONS, 3, &[])?;
    }
    let mut group = check_faults(&mut brokers, Client::Copier)?;
    let topic = |name| Topic { bootstrap: brokers.bootstrap(), name, partitions: PARTITIONS };
    for (original, copy) in TOPICS.map(topic).iter().zip(COPIES.map(topic)) {
        let original = read(original, Isolation::Committed)?;
        group.eventually(|_| {
            copy.wait_for_the_last_transaction(TIMEOUT)?;
            let copied = read(&copy, Isolation::Committed)?;
            ensure!(
                copied == original,
                "{} differs, with {} of {} records",
                copy.name,
                count(&copied),
                count(&original)
            );
            Ok(())
        })?;
        let aborted = count(&read(&copy, Isolation::Uncommitted)?) - count(&original);
        println!("{}: each record once, and {aborted} aborted ones", copy.name);
    }
    Ok(())
}
