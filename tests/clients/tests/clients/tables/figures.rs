// SPDX-License-Identifier: Apache-2.0
//! Measures a capture that writes Iceberg tables to a directory, and prints each figure beside its goal.
//!
//! The goals hold for the optimised program. Without `ODRADEK_CHECK_GOALS=1`, the runs are small, and a missed goal is only printed.

use std::fmt::Write as _;
use std::fs::read_to_string;
use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{CaptureProcess, DevCluster, Random, TIMEOUT, TestFolder, eventually};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use serde_json::{Value, json};

use super::lake::count_merges;
use super::samples::{avro_bytes, avro_long};
use super::{RECOVERY_TIMEOUT, SETTINGS};

fn has_goals() -> bool {
    std::env::var_os("ODRADEK_CHECK_GOALS").is_some_and(|value| value == "1")
}

#[derive(Clone, Copy)]
enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

fn report(name: &str, measured: f64, unit: &str, goal: Goal) -> Result<()> {
    let (is_met, goal) = match goal {
        Goal::AtLeast(limit) => (measured >= limit, format!("at least {limit}")),
        Goal::AtMost(limit) => (measured <= limit, format!("at most {limit}")),
    };
    let verdict = if is_met { "" } else { " (missed)" };
    println!("\n{name}: {measured:.1} {unit}, and the goal is {goal}{verdict}");
    ensure!(is_met || !has_goals(), "the goal for {name} is missed");
    Ok(())
}

/// A broker with the topics `0`, `1` and so on, and a producer of orders.
struct Shop {
    producer: ThreadedProducer<DefaultProducerContext>,
    topics: Vec<String>,
    schema_id: i32,
    random: Random,
    /// All records have this time, so that no run crosses midnight.
    timestamp_ms: i64,
    /// What each topic has got. The bytes are those of the values.
    records: u64,
    bytes: usize,
    dev: DevCluster,
    folder: TestFolder,
}

impl Shop {
    fn start(topics: usize, partitions: i32) -> Result<Self> {
        let dev = DevCluster::start(1, SETTINGS)?;
        let topics: Vec<String> = (0..topics).map(|number| number.to_string()).collect();
        let admin = native::Admin::new(&dev.bootstrap())?;
        topics.iter().try_for_each(|topic| admin.create_topic(topic, partitions, &[]))?;
        let types = [json!("string"), json!("long"), json!(["null", "string"]), json!("double")];
        let fields: Value =
            (0..20).map(|index| json!({"name": format!("f{index}"), "type": types[index % 4]})).collect();
        let schema = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
        Ok(Self {
            producer: native::configuration(&dev.bootstrap()).set("enable.idempotence", "true").create()?,
            topics,
            schema_id: dev.registry().register("orders-value", "AVRO", &schema)? as i32,
            random: Random::new(1),
            timestamp_ms: UNIX_EPOCH.elapsed()?.as_millis() as i64,
            records: 0,
            bytes: 0,
            dev,
            folder: TestFolder::create()?,
        })
    }

    /// Has 20 fields and 505 bytes. Half of the strings are random, and the others have a hundred values.
    fn new_order(&mut self) -> Result<Vec<u8>> {
        let mut order = [&[0][..], &self.schema_id.to_be_bytes()].concat();
        for _ in 0..5 {
            let mut unique = String::new();
            (0..3).try_for_each(|_| write!(unique, "{:016x}", self.random.next_u64()))?;
            let common = format!("a text of the catalogue, number {:03}", self.random.between(0, 100));
            order.extend(avro_bytes(unique.as_bytes()));
            order.extend(avro_long(self.random.within(1 << 34, 1 << 40)));
            order.extend([avro_long(1), avro_bytes(common.as_bytes())].concat());
            order.extend((self.random.between(0, 1000) as f64 + 0.99).to_le_bytes());
        }
        Ok(order)
    }

    /// Sends the same new orders to each topic, without waiting for the broker.
    fn send(&mut self, count: u64) -> Result<()> {
        for _ in 0..count {
            let (order, key) = (self.new_order()?, format!("{:016x}", self.random.next_u64()));
            for topic in &self.topics {
                // The queue of the producer may be full.
                eventually(TIMEOUT, || {
                    let record = BaseRecord::to(topic).key(&key).payload(&order).timestamp(self.timestamp_ms);
                    Ok(self.producer.send(record).map_err(|(error, _)| error)?)
                })?;
            }
            self.records += 1;
            self.bytes += order.len();
        }
        Ok(())
    }

    fn start_capture(&self, interval: &str) -> Result<CaptureProcess> {
        let (bootstrap, registry) = (self.dev.bootstrap(), self.dev.registry().url());
        let storage = self.folder.path().to_string_lossy();
        let mut arguments = vec!["-b", &bootstrap, "--registry", &registry, "--storage", &storage];
        arguments.extend(["--interval", interval]);
        arguments.extend(self.topics.iter().map(String::as_str));
        CaptureProcess::start(&arguments)
    }

    /// Waits until a capture that has begun with empty tables has committed all records.
    fn wait_for(&self, capture: &CaptureProcess) -> Result<()> {
        eventually(RECOVERY_TIMEOUT, || {
            let tables = capture.api.tables()?;
            for table in tables.as_array().into_iter().flatten() {
                ensure!(table["rows"] == self.records && table["badRecords"] == 0, "{} records: {table}", self.records);
            }
            Ok(())
        })
    }

    /// The version of the metadata that a reader finds.
    fn version(&self, topic: &str) -> Result<String> {
        Ok(read_to_string(self.folder.path().join(topic).join("metadata/version-hint.text"))?.trim().to_owned())
    }

    fn metadata(&self, topic: &str) -> Result<Value> {
        eventually(TIMEOUT, || {
            let path = self.folder.path().join(format!("{topic}/metadata/v{}.metadata.json", self.version(topic)?));
            Ok(serde_json::from_str(&read_to_string(path)?)?)
        })
    }

    /// The highest value of a total among the snapshots of the first table.
    fn highest(&self, total: &str) -> Result<u64> {
        let metadata = self.metadata("0")?;
        let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
        snapshots.try_fold(0, |highest: u64, snapshot| {
            Ok(highest.max(snapshot["summary"][total].as_str().with_context(|| format!("no {total}"))?.parse()?))
        })
    }
}

#[test]
#[ignore = "measures: make check-tables"]
fn one_core_writes_50_megabytes_a_second() -> Result<()> {
    let mut shop = Shop::start(1, 4)?;
    shop.send(if has_goals() { 1_000_000 } else { 10_000 })?;
    shop.producer.flush(TIMEOUT)?;
    let capture = shop.start_capture("2s")?;
    shop.wait_for(&capture)?;
    let until_commit = capture.process.usage()?.cpu_seconds;
    // The merges of the files count too. They have ended when the process is idle for more than an interval.
    let mut seconds = 0.0;
    eventually(RECOVERY_TIMEOUT, || {
        sleep(Duration::from_secs(3));
        let before = std::mem::replace(&mut seconds, capture.process.usage()?.cpu_seconds);
        ensure!(seconds - before < 0.1, "the capture is still busy");
        Ok(())
    })?;
    let (megabytes, merges) = (shop.bytes as f64 / 1e6, count_merges(&shop.metadata("0")?));
    let peak = capture.process.usage()?.peak_resident_bytes >> 20;
    println!(
        "{megabytes:.0} MB in {} records: {until_commit:.2} s of CPU until the last commit, {seconds:.2} s with all \
         {merges} merges, and at most {peak} MiB",
        shop.records
    );
    report("Avro for each second of CPU", megabytes / seconds, "MB", Goal::AtLeast(50.0))
}

#[test]
#[ignore = "measures: make check-tables"]
fn a_record_is_visible_within_the_interval_plus_five_seconds() -> Result<()> {
    let mut shop = Shop::start(1, 4)?;
    let _capture = shop.start_capture("3s")?;
    let mut longest = Duration::ZERO;
    // Each record but the first follows a commit at once, which is the worst moment.
    for _ in 0..if has_goals() { 15 } else { 3 } {
        let sent = Instant::now();
        shop.send(1)?;
        while shop.highest("total-records")? < shop.records {
            ensure!(sent.elapsed() < TIMEOUT, "record {} is not visible", shop.records);
            sleep(Duration::from_millis(20));
        }
        longest = longest.max(sent.elapsed());
    }
    report(
        "the longest time until a record is visible, with an interval of 3 s",
        longest.as_secs_f64(),
        "s",
        Goal::AtMost(8.0),
    )
}

#[test]
#[ignore = "measures: make check-tables"]
fn an_idle_table_causes_no_commit_and_needs_30_megabytes() -> Result<()> {
    let mut shop = Shop::start(1, 4)?;
    let mut capture = shop.start_capture("1s")?;
    shop.send(1_000)?;
    shop.wait_for(&capture)?;
    sleep(Duration::from_secs(2));
    let (version, before) = (shop.version("0")?.parse::<u32>()?, capture.process.usage()?);
    sleep(Duration::from_secs(10));
    let usage = capture.process.usage()?;
    let (milliseconds, private) = ((usage.cpu_seconds - before.cpu_seconds) * 100.0, usage.private_bytes / 1_000_000);
    println!("{milliseconds:.0} ms of CPU in each idle second, and {private} MB without the program's code");
    capture.process.terminate(TIMEOUT)?;
    capture.restart()?;
    sleep(Duration::from_secs(5));
    let commits = shop.version("0")?.parse::<u32>()? - version;
    report("commits in 15 idle intervals with a restart", commits.into(), "commits", Goal::AtMost(0.0))?;
    report("the resident memory when idle", usage.resident_bytes as f64 / 1e6, "MB", Goal::AtMost(30.0))
}

#[test]
#[ignore = "measures: make check-tables"]
fn a_hundred_busy_tables_need_256_mebibytes() -> Result<()> {
    // 100 tables get 250 MB in an interval, which exceeds their memory for rows. A table merges its first 16 files.
    let (tables, records, interval, pause_ms) =
        if has_goals() { (100, 1_000, "10s", 2_000) } else { (5, 5, "300ms", 600) };
    let mut shop = Shop::start(tables, 2)?;
    let (capture, begun) = (shop.start_capture(interval)?, Instant::now());
    let mut unmerged = shop.topics.clone();
    for step in 1.. {
        shop.send(records)?;
        sleep((Duration::from_millis(pause_ms) * step).saturating_sub(begun.elapsed()));
        unmerged.retain(|topic| !shop.metadata(topic).is_ok_and(|metadata| count_merges(&metadata) > 0));
        if unmerged.is_empty() {
            break;
        }
        // Bounds the topics at 6 GB.
        ensure!(step < 120, "the files of {} tables were never merged", unmerged.len());
    }
    shop.wait_for(&capture)?;
    let (usage, megabytes) = (capture.process.usage()?, shop.bytes * tables / 1_000_000);
    println!(
        "{megabytes} MB in {:.0?} and {:.1} s of CPU, and each table has merged files",
        begun.elapsed(),
        usage.cpu_seconds
    );
    let peak = usage.peak_resident_bytes as f64 / f64::from(1 << 20);
    report(&format!("the highest resident memory with {tables} busy tables"), peak, "MiB", Goal::AtMost(256.0))
}

#[test]
#[ignore = "measures: make check-tables"]
fn a_slow_topic_has_fewer_than_100_files_a_day() -> Result<()> {
    // A day has 1,440 intervals of a minute. Here each commit follows the previous one as soon as there is a record.
    let (day, mut shop) = (if has_goals() { 1_440 } else { 120 }, Shop::start(1, 4)?);
    let (capture, begun) = (shop.start_capture("1ms")?, Instant::now());
    let mut commits = 0;
    while commits < day {
        ensure!(begun.elapsed() < 5 * RECOVERY_TIMEOUT, "only {commits} commits: {}", capture.process.log_tail());
        for _ in 0..20 {
            shop.send(1)?;
            sleep(Duration::from_millis(5));
        }
        commits = capture.api.tables()?[0]["commits"].as_u64().context("no commits")?;
    }
    shop.wait_for(&capture)?;
    println!("{} records in {commits} commits and {:.0?}", shop.records, begun.elapsed());
    report(
        "the most data files that the day has had",
        shop.highest("total-data-files")? as f64,
        "files",
        Goal::AtMost(99.0),
    )
}
