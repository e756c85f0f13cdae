// SPDX-License-Identifier: Apache-2.0
//! Measures one broker with far more partitions than it may open files: its memory, and its start after a clean stop. Only
//! Odradek, since Apache Kafka keeps the file of each segment open.

use crate::figures::{Goal, Measure};
use crate::raw::batch::{Batch, Codec};
use crate::raw::topic::Topic;
use crate::{floor, removal, say};
use anyhow::{Result, ensure};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use std::time::Instant;

const OPEN_FILES: u32 = 4_096;
const PARTITIONS_PER_TOPIC: i32 = 1_000;

/// The seconds of a clean stop, of a start, and of a write to all partitions.
#[derive(Debug)]
struct Run {
    stop: f64,
    /// From the start of the process until each partition has returned its end offset.
    ready: f64,
    floor: f64,
    write: f64,
}

/// Returns the settings and the measures.
pub(crate) fn measure(runs: u32, quick: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let topic_count = if quick { 5 } else { 100 };
    let launcher = vec!["prlimit".into(), format!("--nofile={OPEN_FILES}").into()];
    let options = ClusterOptions { launcher, ..ClusterOptions::default() };
    let mut broker = BrokerProcesses::start_local_brokers(Flavor::Odradek, 1, options)?;
    let begun = Instant::now();
    let create = |number| Topic::create(&broker, format!("many-{number}"), PARTITIONS_PER_TOPIC, &[]);
    let topics = (0..topic_count).map(create).collect::<Result<Vec<_>>>()?;
    write_all(&topics)?;
    let creation_seconds = begun.elapsed().as_secs_f64();
    let (mut peaks, mut results) = (vec![broker.usage(0)?.peak_resident_bytes], Vec::new());
    say(&format!("created and written in {creation_seconds:.1} s, with {} MB", peaks[0] / 1_000_000));
    for records in 1..=runs as usize {
        let run = restart(&mut broker, &topics, records)?;
        say(&format!("{run:.2?}"));
        results.push(run);
        peaks.push(broker.usage(0)?.peak_resident_bytes);
    }
    removal::remove_cluster(broker)?;

    let settings = format!(
        "many partitions: one broker that may open {OPEN_FILES} files; {topic_count} topics with {PARTITIONS_PER_TOPIC} \
         partitions; each process writes a record to each partition; ready: all partitions have returned their end offsets; \
         the page cache is not dropped; the floor lists the folders"
    );
    let partitions = topic_count * PARTITIONS_PER_TOPIC;
    let measure = |name: &str, unit| Measure::new(format!("{partitions} partitions on one broker: {name}"), unit);
    let measures = vec![
        measure("resident memory, peak of each process", "MB")
            .of(&peaks, &[], |bytes| *bytes as f64 / 1e6)
            .with_key("many-memory")
            .with_goal(Goal::EveryAtMost(500.0)),
        measure("ready after a clean stop", "s")
            .of(&results, &[], |run| run.ready)
            .with_floor(&results, |run| run.floor)
            .with_key("many-ready")
            .with_goal(Goal::MedianAtMost(5.0)),
        measure("created and written", "s").of(&[creation_seconds], &[], |seconds| *seconds),
        measure("clean stop", "s").of(&results, &[], |run| run.stop),
        measure("all written after a start", "s").of(&results, &[], |run| run.write),
    ];
    Ok((vec![settings], measures))
}

/// Each partition has `records` records.
fn restart(broker: &mut BrokerProcesses, topics: &[Topic], records: usize) -> Result<Run> {
    let (status, stop) = broker.terminate(0)?;
    ensure!(status.success(), "the broker stopped with {status}: {}", broker.log(0));
    let floor = floor::listing_seconds(&broker.data_dir(0))?;
    let begun = Instant::now();
    broker.start(0)?;
    broker.wait_until_ready()?;
    topics.iter().try_for_each(|topic| topic.verify_records(records * PARTITIONS_PER_TOPIC as usize))?;
    let ready = begun.elapsed().as_secs_f64();
    write_all(topics)?;
    let write = begun.elapsed().as_secs_f64() - ready;
    Ok(Run { stop: stop.as_secs_f64(), ready, floor, write })
}

/// Writes a record to each partition, with one request for each topic.
fn write_all(topics: &[Topic]) -> Result<()> {
    let batch = Batch::new(1, 100, Codec::None)?;
    topics.iter().try_for_each(|topic| topic.start_producer(0..PARTITIONS_PER_TOPIC, &batch).map(drop))
}
