// SPDX-License-Identifier: Apache-2.0
//! Measures what the cuts of a backup cost transactions and other producers. Windows with and without cuts alternate in one cluster.

use super::TieredPlan;
use super::servers::{ALL_TOPICS, BACKUP_TIMEOUT, Route, SNAPSHOT_INTERVAL, Servers};
use crate::cluster::{REPLICAS, TOPIC_SETTINGS};
use crate::figures::{Goal, Measure};
use crate::raw::batch::{Batch, Codec};
use crate::raw::messages::TIMEOUT;
use crate::raw::settings::set_for_all_brokers;
use crate::raw::topic::Topic;
use crate::steady::{SteadyLoad, SteadyProducer};
use crate::{machine, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::backups::wait_until_backed_up;
use odradek_client_tests::native;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::StoreServer;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

const BROKERS: [i32; 3] = [0, 1, 2];
const IDLE_TOPICS: i32 = 10;
const BUSY_PARTITIONS: i32 = 6;
const TRANSACTIONAL_PRODUCERS: i32 = 4;
const VALUE_BYTES: usize = 100;
/// The time between a transaction's write and its commit. Without it the processors would be saturated, and the noise would hide
/// the cuts. It also keeps librdkafka's flush, which has a resolution of 100 ms, out of the commit.
const PAUSE: Duration = Duration::from_millis(10);
const RECORD_INTERVAL: Duration = Duration::from_millis(4);
/// With the default of five minutes, too few commits would meet a cut to reach the 99.9th percentile.
const SHORT_INTERVAL_MS: &str = "2000";
const LONG_INTERVAL_MS: &str = "3600000";
/// After a change of the interval, the last cut and its uploads end within this time.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// The position of the recovery point in the header of a snapshot (broker/tiering/src/bucket_manager/snapshot.rs).
const CUT_TIME_AT: usize = 64;

/// The latencies in one window, in milliseconds.
#[derive(Debug)]
struct Window {
    cuts: usize,
    commits: usize,
    commit_p999: f64,
    producer_p99: f64,
    producer_p999: f64,
}

/// Two consecutive windows.
struct Pair {
    with_cuts: Window,
    without_cuts: Window,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let (partitions, seconds) = if plan.quick { (100, 6) } else { (1_000, 12) };
    let settings = [ALL_TOPICS, (SNAPSHOT_INTERVAL, SHORT_INTERVAL_MS)];
    let (alone, with_uploads) = Servers::run(BROKERS.len(), Route::Direct, &settings, |servers| {
        create_idle_partitions(servers, partitions)?;
        let run = |name, is_uploaded| {
            Experiment { servers, name, window: Duration::from_secs(seconds) }.run(is_uploaded, plan.runs)
        };
        Ok((run("unprotected", false)?, run("protected", true)?))
    })?;
    let settings = format!(
        "three brokers back up {partitions} idle partitions with three replicas to MinIO; windows of {seconds} s with \
         {SNAPSHOT_INTERVAL}={SHORT_INTERVAL_MS}, which is 150 times as often as by default, alternate with windows without a \
         cut or a snapshot, which are the floor; \
         {TRANSACTIONAL_PRODUCERS} producers each write a record, wait {PAUSE:?} and commit, again and again; another producer \
         writes a record every {RECORD_INTERVAL:?}; both loads have {BUSY_PARTITIONS} further partitions, which set \
         remote.log.copy.disable for the cuts alone; brokers, MinIO and producers share all processors"
    );
    let measures = [
        describe(&format!("cuts of {partitions} partitions alone"), &alone, Some(Goal::MedianAtMostOfFloor(1.25))),
        describe("the same cuts with uploads", &with_uploads, None),
    ];
    Ok((vec![settings], measures.concat()))
}

fn describe(title: &str, pairs: &[Pair], producer_goal: Option<Goal>) -> Vec<Measure> {
    let measure = |name: &str, unit| Measure::new(format!("{title}: {name}"), unit);
    let beside_floor = |name: &str, unit, figure: fn(&Window) -> f64| {
        measure(name, unit)
            .of(pairs, &[], |pair| figure(&pair.with_cuts))
            .with_floor(pairs, |pair| figure(&pair.without_cuts))
    };
    let mut producer = beside_floor("other producer's 99th percentile", "ms", |window| window.producer_p99);
    producer.goals.extend(producer_goal);
    vec![
        beside_floor("cuts in a window", "cuts", |window| window.cuts as f64),
        beside_floor("commits in a window", "commits", |window| window.commits as f64),
        beside_floor("99.9th percentile of commits", "ms", |window| window.commit_p999),
        measure("added to the 99.9th percentile of commits", "ms")
            .of(pairs, &[], |pair| pair.with_cuts.commit_p999 - pair.without_cuts.commit_p999)
            .with_goal(Goal::MedianAtMost(50.0)),
        producer,
        beside_floor("other producer's 99.9th percentile", "ms", |window| window.producer_p999),
    ]
}

/// Each partition gets one record, and the brokers lead about equal shares.
fn create_idle_partitions(servers: &Servers, count: i32) -> Result<()> {
    let (batch, partitions, mut replicas) = (Batch::new(1, VALUE_BYTES, Codec::None)?, count / IDLE_TOPICS, BROKERS);
    for number in 0..IDLE_TOPICS {
        let topic = Topic::create_on(&servers.brokers, &replicas, format!("idle{number}"), partitions, &[])?;
        servers.brokers.wait_until_in_sync(TIMEOUT)?;
        topic.start_producer(0..partitions, &batch)?;
        replicas.rotate_left(1);
    }
    Ok(())
}

/// One load of producers, whose topics and transactional ids begin with `name`.
struct Experiment<'a> {
    servers: &'a Servers,
    name: &'static str,
    window: Duration,
}

impl Experiment<'_> {
    fn run(&self, is_uploaded: bool, pairs: u32) -> Result<Vec<Pair>> {
        let (brokers, name) = (&self.servers.brokers, self.name);
        let (bootstrap, plain_topic) = (brokers.bootstrap(), format!("{name}-plain"));
        let settings = [TOPIC_SETTINGS[0], ("remote.log.copy.disable", if is_uploaded { "false" } else { "true" })];
        for topic in [name, &plain_topic] {
            native::create_replicated_topic(&bootstrap, topic, BUSY_PARTITIONS, REPLICAS, &settings)?;
        }
        let start = |number| TransactionalProducer::start(&bootstrap, &format!("{name}-{number}"));
        let transactional = (0..TRANSACTIONAL_PRODUCERS).map(start).collect::<Result<Vec<_>>>()?;
        brokers.wait_until_in_sync(TIMEOUT)?;
        self.set_interval(SHORT_INTERVAL_MS)?;
        wait_until_backed_up(brokers, BACKUP_TIMEOUT)?;
        let load = SteadyLoad {
            topic: plain_topic,
            partitions: BUSY_PARTITIONS,
            interval: RECORD_INTERVAL,
            value_bytes: VALUE_BYTES,
        };
        let plain = SteadyProducer::start(&bootstrap, load)?;
        let mut results = Vec::new();
        for _ in 0..pairs {
            let without_cuts = self.measure_window(LONG_INTERVAL_MS, &transactional, &plain)?;
            let with_cuts = self.measure_window(SHORT_INTERVAL_MS, &transactional, &plain)?;
            ensure!(without_cuts.cuts == 0, "the brokers have taken a cut despite the long interval");
            ensure!(with_cuts.cuts > 0, "the brokers have completed no cut within {:?}", self.window);
            results.push(Pair { with_cuts, without_cuts });
        }
        plain.finish()?;
        Ok(results)
    }

    fn set_interval(&self, milliseconds: &str) -> Result<()> {
        set_for_all_brokers(self.servers.brokers.host(BROKERS[0])?.client, SNAPSHOT_INTERVAL, milliseconds)
    }

    fn measure_window(
        &self,
        interval_ms: &str,
        transactional: &[TransactionalProducer],
        plain: &SteadyProducer,
    ) -> Result<Window> {
        self.set_interval(interval_ms)?;
        self.commit_for(SETTLING_TIME, transactional)?;
        plain.begin_window();
        let from_ms = UNIX_EPOCH.elapsed()?.as_millis() as i64;
        let commits = self.commit_for(self.window, transactional)?;
        let (records, until_ms) = (plain.window(), UNIX_EPOCH.elapsed()?.as_millis() as i64);
        ensure!(records.failed.is_empty(), "records of the other producer have failed: {:?}", records.failed);
        let window = Window {
            cuts: count_cuts(&self.servers.store, from_ms..until_ms)?,
            commits: commits.len(),
            commit_p999: p999_milliseconds(commits)?,
            producer_p99: records.latency(0.99)?.as_secs_f64() * 1e3,
            producer_p999: records.latency(0.999)?.as_secs_f64() * 1e3,
        };
        say(&format!("{}: {window:.1?}", self.name));
        Ok(window)
    }

    /// Returns the duration of each commit.
    fn commit_for(&self, duration: Duration, producers: &[TransactionalProducer]) -> Result<Vec<Duration>> {
        let (end, value) = (Instant::now() + duration, "v".repeat(VALUE_BYTES));
        let commit = |producer: &TransactionalProducer| -> Result<Vec<Duration>> {
            let mut durations = Vec::new();
            for partition in (0..BUSY_PARTITIONS).cycle().take_while(|_| Instant::now() < end) {
                producer.begin()?;
                producer.write(self.name, partition, &value)?;
                std::thread::sleep(PAUSE);
                let begun = Instant::now();
                producer.commit()?;
                durations.push(begun.elapsed());
            }
            Ok(durations)
        };
        let durations: Result<Vec<_>> = std::thread::scope(|scope| {
            let threads: Vec<_> = producers.iter().map(|producer| scope.spawn(move || commit(producer))).collect();
            threads.into_iter().map(machine::join).collect()
        });
        Ok(durations?.concat())
    }
}

fn p999_milliseconds(mut durations: Vec<Duration>) -> Result<f64> {
    durations.sort_unstable();
    let rank = (durations.len() * 999).div_ceil(1_000);
    Ok(durations.get(rank.saturating_sub(1)).context("no transaction was committed")?.as_secs_f64() * 1e3)
}

/// The number of cuts that were taken within these times, and have reached the bucket. Consecutive snapshots may repeat a cut.
fn count_cuts(store: &StoreServer, times_ms: Range<i64>) -> Result<usize> {
    let mut cuts = BTreeSet::new();
    for key in store.list(StoreServer::BUCKET)?.into_keys().rev().filter(|key| key.contains("/snapshots/")) {
        let snapshot = store.get(StoreServer::BUCKET, &key)?;
        let field = snapshot.get(CUT_TIME_AT..).and_then(<[u8]>::first_chunk).context("a snapshot is truncated")?;
        let time_ms = i64::from_be_bytes(*field);
        if times_ms.contains(&time_ms) {
            cuts.insert(time_ms);
        } else if (1..times_ms.start).contains(&time_ms) {
            break;
        }
    }
    Ok(cuts.len())
}
