// SPDX-License-Identifier: Apache-2.0
//! Measures how fast a restarted follower catches up, and compares that with the disk and the loopback device in
//! the same run.

use super::{create, start};
use crate::figures::{Goal, Measure};
use crate::floor::loopback_sender;
use crate::{load, say};
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, Flavor};
use serde::Serialize;
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

const TOPIC: &str = "missed";
const PARTITIONS: i32 = 6;
/// Timeout from the follower's start until it is in sync.
const TIMEOUT: Duration = Duration::from_mins(3);
/// How often the sizes of the follower's files are read.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Block size for the measurements of disk and loopback.
const BLOCK_BYTES: usize = 1 << 20;

/// The amount of data and the number of runs.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct CatchUpPlan {
    pub(crate) megabytes: u32,
    pub(crate) odradek_runs: u32,
    pub(crate) kafka_runs: u32,
}

impl CatchUpPlan {
    pub(crate) fn new(quick: bool) -> Self {
        if quick {
            Self { megabytes: 200, odradek_runs: 1, kafka_runs: 1 }
        } else {
            Self { megabytes: 1_500, odradek_runs: 3, kafka_runs: 2 }
        }
    }
}

/// Rates in megabytes a second.
#[derive(Debug)]
struct Run {
    catch_up: f64,
    /// Writing a file without fsync, as a follower does.
    file_without_fsync: f64,
    /// Writing a file with one fsync at the end.
    file_with_fsync: f64,
    loopback: f64,
    /// Time from the start of the process.
    seconds_until_in_sync: f64,
}

impl Run {
    /// The rate relative to the hardware limit, the lower rate of disk and loopback. A file without fsync does not
    /// measure the disk: the kernel may keep its pages in memory.
    fn share_of_limit(&self) -> f64 {
        self.catch_up / self.file_with_fsync.min(self.loopback)
    }
}

pub(crate) fn settings(plan: &CatchUpPlan) -> Vec<String> {
    vec![format!(
        "catch-up: one of three brokers is stopped, {} MB are written to {PARTITIONS} partitions, the broker is \
         started again; measured from its first new byte to its last; hardware limit: the lower rate of writing as \
         many bytes to a file in the same folder, with an fsync at the end, and sending them through one loopback \
         connection, both in blocks of 1 MiB; runs: {} for Odradek, {} for Apache Kafka",
        plan.megabytes, plan.odradek_runs, plan.kafka_runs
    )]
}

pub(crate) fn measure(plan: &CatchUpPlan) -> Result<Vec<Measure>> {
    let kafka = all(plan, Flavor::ApacheKafka, plan.kafka_runs).context("Apache Kafka")?;
    let odradek = all(plan, Flavor::Odradek, plan.odradek_runs).context("Odradek")?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(name, unit).of(&odradek, &kafka, figure);
    Ok(vec![
        measure("follower catches up: share of the hardware limit", "×", Run::share_of_limit)
            .with_goal(Goal::MedianAtLeast(0.6)),
        measure("follower catches up: rate", "MB/s", |run| run.catch_up),
        measure("follower catches up: time from its start until in sync", "s", |run| run.seconds_until_in_sync),
        measure("hardware limit: file with fsync", "MB/s", |run| run.file_with_fsync),
        measure("hardware limit: loopback", "MB/s", |run| run.loopback),
        measure("for comparison: file without fsync", "MB/s", |run| run.file_without_fsync),
    ])
}

fn all(plan: &CatchUpPlan, flavor: Flavor, runs: u32) -> Result<Vec<Run>> {
    let mut brokers = start(flavor)?;
    create(&brokers, TOPIC, PARTITIONS)?;
    // Warm-up: each broker leads and follows partitions.
    load::produce(&brokers.bootstrap(), TOPIC, PARTITIONS, 100_000)?;
    (0..runs)
        .map(|number| {
            let run = one(plan, &mut brokers).with_context(|| format!("run {number}"))?;
            say(&format!("catch-up {} of {runs}, {flavor:?}: {run:?}", number + 1));
            Ok(run)
        })
        .collect()
}

fn one(plan: &CatchUpPlan, brokers: &mut BrokerProcesses) -> Result<Run> {
    let follower = brokers.ids()[0];
    let other = brokers.ids()[1];
    let (status, _) = brokers.terminate(follower)?;
    ensure!(status.success() || status.code() == Some(143), "broker {follower} exited with {status}");
    let records = u64::from(plan.megabytes) * 1_000_000 / load::VALUE_BYTES as u64;
    load::produce(&brokers.bootstrap(), TOPIC, PARTITIONS, records)?;
    let (had, wanted) = (bytes_of(&brokers.data_dir(follower))?, bytes_of(&brokers.data_dir(other))?);
    ensure!(wanted > had, "the follower already has {had} of {wanted} bytes");
    let missed = wanted - had;
    let (file_without_fsync, file_with_fsync) = disk(&brokers.data_dir(follower).with_extension("limit"), missed)?;
    let loopback = loopback(missed)?;

    let begun = Instant::now();
    brokers.start(follower)?;
    let (mut first, mut at_first) = (None, 0);
    let seconds = loop {
        let has = bytes_of(&brokers.data_dir(follower))?;
        if first.is_none() && has > had {
            (first, at_first) = (Some(Instant::now()), has);
        }
        if has >= wanted {
            let first = first.context("the first new byte was seen")?;
            break first.elapsed().as_secs_f64();
        }
        brokers.check_running()?;
        ensure!(begun.elapsed() < TIMEOUT, "{has} of {wanted} bytes within {TIMEOUT:?}");
        std::thread::sleep(POLL_INTERVAL);
    };
    brokers.wait_until_ready()?;
    brokers.wait_until_in_sync(TIMEOUT)?;
    let catch_up = wanted.saturating_sub(at_first) as f64 / 1e6 / seconds;
    Ok(Run {
        catch_up,
        file_without_fsync,
        file_with_fsync,
        loopback,
        seconds_until_in_sync: begun.elapsed().as_secs_f64(),
    })
}

/// The bytes of the topic's records in a broker's data folder.
fn bytes_of(data: &Path) -> Result<u64> {
    let mut bytes = 0;
    for partition in 0..PARTITIONS {
        let folder = data.join(format!("{TOPIC}-{partition}"));
        for entry in std::fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))? {
            let entry = entry?;
            // Only segments, since other files may be renamed before their metadata is read.
            if entry.path().extension().is_some_and(|extension| extension == "log") {
                bytes += entry.metadata()?.len();
            }
        }
    }
    Ok(bytes)
}

/// Megabytes a second to a file, without and with an fsync at the end.
fn disk(file: &Path, bytes: u64) -> Result<(f64, f64)> {
    let block = vec![7; BLOCK_BYTES];
    let begun = Instant::now();
    let mut written = File::create(file)?;
    let blocks = bytes.div_ceil(BLOCK_BYTES as u64);
    for _ in 0..blocks {
        written.write_all(&block)?;
    }
    let rate = |begun: Instant| (blocks * BLOCK_BYTES as u64) as f64 / 1e6 / begun.elapsed().as_secs_f64();
    let without = rate(begun);
    written.sync_data()?;
    let with = rate(begun);
    std::fs::remove_file(file)?;
    Ok((without, with))
}

/// Megabytes a second through one connection.
fn loopback(bytes: u64) -> Result<f64> {
    let blocks = bytes.div_ceil(BLOCK_BYTES as u64);
    let (mut stream, sender) = loopback_sender(blocks, BLOCK_BYTES)?;
    let begun = Instant::now();
    let mut block = vec![0; BLOCK_BYTES];
    let mut read = 0;
    loop {
        match stream.read(&mut block)? {
            0 => break,
            some => read += some as u64,
        }
    }
    let seconds = begun.elapsed().as_secs_f64();
    sender.join().map_err(|_| anyhow::anyhow!("the sender panicked"))??;
    ensure!(read == blocks * BLOCK_BYTES as u64, "{read} bytes received");
    Ok(read as f64 / 1e6 / seconds)
}
