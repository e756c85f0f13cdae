// SPDX-License-Identifier: Apache-2.0
//! Measures the memory of a broker while each Fetch of a consumer asks for a thousand remote partitions.

use super::TieredPlan;
use super::servers::{Route, STORE_DELAY, Servers, TIERED, wait_until_remote};
use crate::figures::{Goal, Measure};
use crate::load::VALUE_BYTES;
use crate::raw::batch::{Batch, Codec};
use crate::raw::consumer;
use crate::raw::topic::Topic;
use anyhow::{Result, anyhow, ensure};
use odradek_harness::BrokerProcesses;
use std::time::{Duration, Instant};

const MEBIBYTE: f64 = 1_048_576.0;
const MEMORY_LIMIT_MEBIBYTES: f64 = 512.0;
/// Tiered storage gets an eighth of the limit, and half of that is for reads.
const REMOTE_READS_MEBIBYTES: f64 = MEMORY_LIMIT_MEBIBYTES / 16.0;
/// Remote reads may exceed their budget by one block, which is 256 KiB rounded up to whole batches.
const BLOCK_MEBIBYTES: f64 = 0.5;
/// The budget for the requests and responses of clients (docs/design/memory.md).
const CLIENTS_MEBIBYTES: f64 = MEMORY_LIMIT_MEBIBYTES / 4.0;
/// About 1 MiB, which is what a Fetch asks of each partition.
const BATCHES_PER_PARTITION: usize = 16;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Run {
    peak_bytes: f64,
    growth_bytes: f64,
    remote_reads_bytes: f64,
    upload_peak_bytes: f64,
    megabytes_per_second: f64,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let partitions = if plan.quick { 50 } else { 1_000 };
    let runs = [Servers::run(1, Route::ThroughProxy, &[], |servers| run(servers, partitions))?];
    let settings = format!(
        "one broker with a memory limit of {MEMORY_LIMIT_MEBIBYTES} MiB, restarted after the uploads; each partition has 1 MB that is \
         only in MinIO, with {STORE_DELAY:?} for each request; each Fetch asks for 1 MiB of every partition, and 50 MiB in all"
    );
    let measure = |name: &str, unit| Measure::new(format!("{partitions} remote partitions in one Fetch: {name}"), unit);
    let memory = |name: &str, bytes: fn(&Run) -> f64| measure(name, "MiB").of(&runs, &[], |run| bytes(run) / MEBIBYTE);
    let measures = vec![
        memory("resident memory, peak", |run| run.peak_bytes).with_goal(Goal::EveryAtMost(MEMORY_LIMIT_MEBIBYTES)),
        memory("growth of resident memory", |run| run.growth_bytes)
            .with_goal(Goal::EveryAtMost(REMOTE_READS_MEBIBYTES + CLIENTS_MEBIBYTES)),
        memory("memory of remote reads, highest sample", |run| run.remote_reads_bytes)
            .with_goal(Goal::EveryAtMost(REMOTE_READS_MEBIBYTES + BLOCK_MEBIBYTES)),
        memory("resident memory during the uploads, peak", |run| run.upload_peak_bytes),
        measure("throughput", "MB/s").of(&runs, &[], |run| run.megabytes_per_second),
    ];
    Ok((vec![settings], measures))
}

fn run(servers: &mut Servers, partitions: i32) -> Result<Run> {
    let limit = (MEMORY_LIMIT_MEBIBYTES * MEBIBYTE) as u64;
    servers.brokers.change_config(0, |config| config["memoryLimitBytes"] = limit.into())?;
    restart(&mut servers.brokers)?;
    // Unlike retention by size, retention by time also uploads and deletes the active segment.
    let topic =
        Topic::create(&servers.brokers, "wide".to_owned(), partitions, &[TIERED, ("local.retention.ms", "1000")])?;
    let batch = Batch::new(62, VALUE_BYTES, Codec::None)?;
    for partition in 0..partitions {
        let next = partition + 1;
        let mut producer = topic.start_producer(partition..next, &batch)?;
        (1..BATCHES_PER_PARTITION).try_for_each(|_| producer.produce())?;
    }
    let end = (BATCHES_PER_PARTITION * batch.records) as i64;
    wait_until_remote(&topic, end)?;
    let upload_peak_bytes = servers.brokers.usage(0)?.peak_resident_bytes as f64;
    // A new process has no cached footers, and no freed memory of uploads that reads could reuse.
    restart(&mut servers.brokers)?;
    wait_until_remote(&topic, end)?;
    servers.delay_store();

    let bytes = f64::from(partitions) * (BATCHES_PER_PARTITION * batch.bytes.len()) as f64;
    let (before, begun) = (servers.brokers.usage(0)?.resident_bytes as f64, Instant::now());
    let remote_reads_bytes = servers.expect_download(bytes, || read_and_sample(servers, &topic, end))?;
    let megabytes_per_second = bytes / 1e6 / begun.elapsed().as_secs_f64();
    let peak_bytes = servers.brokers.usage(0)?.peak_resident_bytes as f64;
    Ok(Run {
        peak_bytes,
        growth_bytes: peak_bytes - before,
        remote_reads_bytes,
        upload_peak_bytes,
        megabytes_per_second,
    })
}

/// Reads all records. Returns the most memory that the broker has meanwhile reported for remote reads.
fn read_and_sample(servers: &Servers, topic: &Topic, end: i64) -> Result<f64> {
    std::thread::scope(|scope| {
        let (reader, mut highest) = (scope.spawn(|| consumer::read_all(topic, end)), 0.0_f64);
        while !reader.is_finished() {
            std::thread::sleep(SAMPLE_INTERVAL);
            highest = highest.max(servers.metric(r#"odradek_tiered_memory_bytes{use="reads"}"#)?);
        }
        reader.join().map_err(|_| anyhow!("the consumer panicked"))??;
        ensure!(highest > 0.0, "the broker never reported memory for remote reads");
        Ok(highest)
    })
}

fn restart(broker: &mut BrokerProcesses) -> Result<()> {
    let (status, _) = broker.terminate(0)?;
    ensure!(status.success(), "the broker stopped with {status}");
    broker.start(0)?;
    broker.wait_until_ready()
}
