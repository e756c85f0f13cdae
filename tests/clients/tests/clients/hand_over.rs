// SPDX-License-Identifier: Apache-2.0
//! Moves leaders and restarts all brokers while producers without idempotence write, with `acks=1` and with `acks=all`. No record
//! may be lost or repeated.
//!
//! `make check-hand-over` runs the long form, which also checks the goal for the pause.

use crate::exactly_once::upgrade::restart_in_turn;
use crate::numbered::{load, topic};
use crate::volumes::client::Client;
use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::history::{self, LogRecord};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, JavaTools, eventually, http};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const ACKS: [&str; 2] = ["1", "all"];
const TIMEOUT: Duration = Duration::from_mins(1);
/// Includes the start of a JVM on a busy machine.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// More than a hundred changes and the restarts take.
const JAVA_TIMEOUT: Duration = Duration::from_mins(20);
/// The time in which producers find the new leader and have requests in flight again. They back off for 100 ms.
const SETTLING: Duration = Duration::from_millis(300);
/// The goal for the 99th percentile of the pauses.
const PAUSE_GOAL: Duration = Duration::from_millis(50);

/// Writes with librdkafka until `stop` is set, and compares the log with the acknowledgements.
fn write_with_librdkafka(bootstrap: &str, name: &str, acks: &str, stop: &AtomicBool) -> Result<String> {
    let producer =
        RecordingProducer::new(bootstrap, &[("acks", acks), ("enable.idempotence", "false"), ("linger.ms", "0")])?;
    let written = topic(bootstrap, name, 1);
    let sent = load(&producer, &written, stop)? as usize;
    producer.flush()?;
    let acknowledged = producer.deliveries().acknowledged.clone();
    ensure!(acknowledged.len() == sent, "{} of {sent} records are acknowledged", acknowledged.len());
    // With `acks=1`, the last records may not be committed yet.
    eventually(TIMEOUT, || {
        let end = native::offsets(bootstrap, name, 0)?.1;
        ensure!(end >= sent as i64, "{sent} records are acknowledged, but the log ends at {end}");
        Ok(())
    })?;
    // A retry may follow later batches without idempotence. With a key for each record, the order is not checked.
    let log: Vec<_> =
        written.read_log(TIMEOUT)?.into_iter().map(|record| LogRecord { key: record.number, ..record }).collect();
    history::check_log(&log, &acknowledged)?;
    Ok(format!("{sent} records acknowledged and in the log once"))
}

/// The same with Java's client, until the stop file exists.
fn write_with_java(bootstrap: &str, name: &str, acks: &str, stop_file: &Path) -> Result<String> {
    let arguments = [bootstrap, name, stop_file.to_str().context("the name of a temporary folder")?, acks];
    let run = JavaTools::start()?.run_within(JAVA_TIMEOUT, "FailoverChecks", &arguments, "")?;
    Ok(run.succeeded("FailoverChecks")?.stdout)
}

/// Moves the leader of each topic to the next broker, in turn by a reassignment that removes the leader and by an election.
fn change_leaders(brokers: &BrokerProcesses, topics: &[String], changes: usize) -> Result<()> {
    let addresses = brokers.ids().into_iter().map(|id| Ok(brokers.host(id)?.client)).collect::<Result<_>>()?;
    let mut client = Client::new(addresses);
    for change in 0..changes {
        for name in topics {
            let leader = client.leader(name)?;
            let target = [(leader + 1) % 3, (leader + 2) % 3, leader];
            if change % 2 == 1 {
                client.reassign(name, &target[..2])?;
                eventually(TIMEOUT, || {
                    ensure!(client.leader(name)? != leader, "broker {leader} still leads {name}");
                    Ok(())
                })?;
            }
            client.reassign(name, &target)?;
        }
        brokers.wait_until_in_sync(TIMEOUT)?;
        // On a busy machine, a hand-over may be cancelled.
        eventually(TIMEOUT, || brokers.elect_preferred_leaders())?;
        std::thread::sleep(SETTLING);
    }
    Ok(())
}

/// The number of pauses on all brokers, and the upper bound of the bucket that has their 99th percentile.
fn pauses(brokers: &BrokerProcesses) -> Result<(u64, Duration)> {
    let mut buckets = BTreeMap::<Duration, u64>::new();
    for id in brokers.ids() {
        let text = http::get(brokers.host(id)?.http, "/metrics")?.body;
        for line in text.lines().filter_map(|line| line.strip_prefix("odradek_hand_over_pause_seconds_bucket{le=\"")) {
            let (bound, count) = line.split_once("\"} ").context("a bucket has a count")?;
            let bound = Duration::try_from_secs_f64(bound.parse()?).unwrap_or(Duration::MAX);
            *buckets.entry(bound).or_default() += count.parse::<u64>()?;
        }
    }
    let total = buckets.values().copied().max().context("the metric of the pauses is missing")?;
    let percentile = buckets.iter().find(|(_, count)| **count * 100 >= total * 99).map(|(bound, _)| *bound);
    Ok((total, percentile.unwrap_or_default()))
}

/// Returns the 99th percentile of the pauses before the restarts.
#[expect(clippy::print_stdout, reason = "the pauses are the result of the long form")]
fn check_hand_overs(changes: usize, with_java: bool) -> Result<Duration> {
    if Flavor::from_environment()? == Flavor::ApacheKafka {
        println!("skipped: Apache Kafka loses and repeats records here");
        return Ok(Duration::ZERO);
    }
    let mut brokers = BrokerProcesses::start_local(Flavor::Odradek, ClusterOptions::default())?;
    let (bootstrap, folder, stop) = (&brokers.bootstrap(), tempfile::tempdir()?, &AtomicBool::new(false));
    let stop_file = &folder.path().join("stop");
    let clients = ["librdkafka", "java"].into_iter().take(1 + usize::from(with_java));
    let writers: Vec<_> = clients.flat_map(|client| ACKS.map(|acks| (client, acks))).collect();
    let topics: Vec<_> = writers.iter().map(|(client, acks)| format!("{client}-acks-{acks}")).collect();
    for name in &topics {
        native::create_replicated_topic(bootstrap, name, 1, 3, &[("min.insync.replicas", "2")])?;
    }
    std::thread::scope(|scope| {
        let threads = writers.iter().zip(&topics).map(|(&(client, acks), name)| {
            scope.spawn(move || match client {
                "java" => write_with_java(bootstrap, name, acks, stop_file),
                _ => write_with_librdkafka(bootstrap, name, acks, stop),
            })
        });
        let threads: Vec<_> = threads.collect();
        let outcome = (|| {
            for (thread, name) in threads.iter().zip(&topics) {
                // A writer that has failed reports its error below.
                eventually(START_TIMEOUT, || {
                    ensure!(
                        thread.is_finished() || native::offsets(bootstrap, name, 0)?.1 > 0,
                        "{name} has no records"
                    );
                    Ok(())
                })?;
            }
            change_leaders(&brokers, &topics, changes)?;
            let (count, percentile) = pauses(&brokers)?;
            println!("{count} hand-overs; 99 in 100 paused their partition for at most {percentile:?}");
            ensure!(count >= (changes * topics.len()) as u64, "leaders have changed without a hand-over");
            restart_in_turn(&mut brokers)?;
            Ok(percentile)
        })();
        // Also after an error, since the scope waits for the threads.
        stop.store(true, Ordering::Relaxed);
        std::fs::write(stop_file, "")?;
        let percentile = outcome?;
        for (thread, name) in threads.into_iter().zip(&topics) {
            let summary = thread.join().map_err(|_| anyhow!("a writer panicked"))?.with_context(|| name.clone())?;
            println!("{name}: {}", summary.trim_end());
        }
        Ok(percentile)
    })
}

#[test]
fn planned_changes_of_leader_lose_and_repeat_no_record_of_librdkafka() -> Result<()> {
    check_hand_overs(4, false).map(drop)
}

#[test]
#[ignore = "needs Java: make test-all"]
fn planned_changes_of_leader_lose_and_repeat_no_record_of_java() -> Result<()> {
    check_hand_overs(4, true).map(drop)
}

#[test]
#[ignore = "takes minutes: make check-hand-over"]
fn a_hundred_planned_changes_of_leader_pause_their_partitions_briefly() -> Result<()> {
    let percentile = check_hand_overs(100, true)?;
    ensure!(percentile <= PAUSE_GOAL, "the 99th percentile of the pauses is above {PAUSE_GOAL:?}");
    Ok(())
}
