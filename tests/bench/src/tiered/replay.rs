// SPDX-License-Identifier: Apache-2.0
//! Measures a consumer that reads one partition from a slow store, and the latency of a producer meanwhile.

use super::TieredPlan;
use super::servers::{Route, STORE_DELAY, Servers, TIERED, wait_until_remote};
use super::writer::{ONLY_ACTIVE_SEGMENT, Segment, SegmentWriter};
use crate::cluster::TOPIC_SETTINGS;
use crate::figures::{Goal, Measure};
use crate::raw::messages::TIMEOUT;
use crate::raw::topic::Topic;
use crate::steady::{SteadyLoad, SteadyProducer};
use crate::{load, say};
use anyhow::{Result, ensure};
use odradek_harness::eventually;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Message, Offset, TopicPartitionList};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The broker handles only whole batches. Large records keep the consumer's work for each record out of the figures.
const VALUE_BYTES: usize = 16 << 10;
const RECORDS_PER_BATCH: usize = 4;
/// The segments that a run reads at full speed. They follow the paced ones, so that no read-ahead reaches unread records.
const FAST_SEGMENTS: i64 = 5;
/// The segments that a run then reads at the rate of the goal.
const PACED_SEGMENTS: i64 = 2;
const GOAL_MEGABYTES_PER_SECOND: f64 = 100.0;

#[derive(Clone, Copy, Debug)]
struct Replay {
    first_record_seconds: f64,
    megabytes_per_second: f64,
    /// The producer's latency during the replay.
    p99_milliseconds: f64,
}

#[derive(Debug)]
struct Run {
    quiet_p99_milliseconds: f64,
    fast: Replay,
    paced: Replay,
    local: Replay,
}

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let segment = Segment::new(plan, RECORDS_PER_BATCH, VALUE_BYTES)?;
    let with_producer_on = |replicas: [i32; 3]| {
        Servers::run(4, Route::ThroughProxy, &[], |servers| measure_runs(plan, servers, &segment, &replicas))
    };
    // Broker 0 serves the replay. A producer that does not use it shows what the competition for the processors costs.
    let (runs, elsewhere) = (with_producer_on([0, 1, 2])?, with_producer_on([1, 2, 3])?);
    let settings = format!(
        "librdkafka with fetch.queue.backoff.ms=10 reads {} MB in batches of {RECORDS_PER_BATCH} × {VALUE_BYTES} B from a partition \
         that was never read before; a proxy delays each request to MinIO by {STORE_DELAY:?}; the floor reads a local topic; a \
         producer writes 1,000 records a second to the same broker, with three replicas and acks=all, and for its floor to the \
         three other brokers; four brokers, MinIO, the proxy and both clients share all processors",
        FAST_SEGMENTS as u64 * segment.bytes() / 1_000_000
    );
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("replay from tiered storage: {name}"), unit).of(&runs, &[], figure)
    };
    let latency =
        |name: &str, unit, figure: fn(&Run) -> f64| measure(name, unit, figure).with_floor(&elsewhere, figure);
    let measures = vec![
        measure("throughput", "MB/s", |run| run.fast.megabytes_per_second)
            .with_floor(&runs, |run| run.local.megabytes_per_second)
            .with_goal(Goal::MedianAtLeast(GOAL_MEGABYTES_PER_SECOND)),
        measure("first record", "s", |run| run.fast.first_record_seconds)
            .with_floor(&runs, |run| run.local.first_record_seconds)
            .with_goal(Goal::MedianAtMost(0.5)),
        latency("producer's 99th percentile before it", "ms", |run| run.quiet_p99_milliseconds),
        latency("producer's 99th percentile during it", "ms", |run| run.fast.p99_milliseconds),
        latency("producer's 99th percentile, relative to before", "×", |run| {
            run.fast.p99_milliseconds / run.quiet_p99_milliseconds
        }),
        latency("the same if the consumer takes at most 100 MB/s", "×", |run| {
            run.paced.p99_milliseconds / run.quiet_p99_milliseconds
        }),
    ];
    Ok((vec![settings], measures))
}

fn measure_runs(plan: TieredPlan, servers: &Servers, segment: &Segment, producer_replicas: &[i32]) -> Result<Vec<Run>> {
    let (brokers, bootstrap) = (&servers.brokers, servers.brokers.bootstrap());
    let mut local = SegmentWriter::create(brokers, &[0], "local", segment, &[])?;
    local.write_batches(2 * segment.batches)?;
    let mut topics = Vec::new();
    for number in 0..plan.runs {
        let settings = [TIERED, ("local.retention.bytes", ONLY_ACTIVE_SEGMENT)];
        let mut writer = SegmentWriter::create(brokers, &[0], &format!("remote{number}"), segment, &settings)?;
        writer.upload_segments(PACED_SEGMENTS + FAST_SEGMENTS)?;
        topics.push(writer.topic);
    }
    let (middle, end) = (PACED_SEGMENTS * segment.records(), (PACED_SEGMENTS + FAST_SEGMENTS) * segment.records());
    topics.iter().try_for_each(|topic| wait_until_remote(topic, end))?;
    servers.delay_store();

    let topic = Topic::create_on(brokers, producer_replicas, "latency".to_owned(), 1, &TOPIC_SETTINGS)?.name;
    let load = SteadyLoad { topic, partitions: 1, interval: Duration::from_millis(1), value_bytes: load::VALUE_BYTES };
    let producer = SteadyProducer::start(&bootstrap, load)?;
    let read_local = || replay(&bootstrap, &local.topic.name, 0..local.end(), None, &producer);
    let read_remote = |topic: &Topic, offsets: Range<i64>, pace: Option<f64>| {
        let bytes = megabytes(offsets.end - offsets.start) * 1e6;
        servers.expect_download(bytes, || replay(&bootstrap, &topic.name, offsets, pace, &producer))
    };
    // The first consumer makes the brokers create `__consumer_offsets`, which must not raise the latency before a replay.
    read_local()?;
    let quiet_duration = Duration::from_millis(if plan.quick { 500 } else { 3_000 });
    let mut runs = Vec::new();
    for topic in &topics {
        std::thread::sleep(quiet_duration / 3);
        producer.begin_window();
        std::thread::sleep(quiet_duration);
        let run = Run {
            quiet_p99_milliseconds: p99_milliseconds(&producer)?,
            fast: read_remote(topic, middle..end, None)?,
            paced: read_remote(topic, 0..middle, Some(GOAL_MEGABYTES_PER_SECOND))?,
            local: read_local()?,
        };
        say(&format!("{run:.3?}"));
        runs.push(run);
    }
    producer.finish()?;
    Ok(runs)
}

/// Reads the offsets with a new consumer, at no more than `pace` megabytes a second.
fn replay(
    bootstrap: &str,
    topic: &str,
    offsets: Range<i64>,
    pace: Option<f64>,
    producer: &SteadyProducer,
) -> Result<Replay> {
    let consumer: BaseConsumer = load::configuration(bootstrap)
        .set("group.id", "bench")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "error")
        // By default librdkafka stops fetching for a second whenever its queue is full.
        .set("fetch.queue.backoff.ms", "10")
        .create()?;
    // Finds the leader and connects to it, which needs no request to the store.
    consumer.fetch_watermarks(topic, 0, TIMEOUT)?;
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, 0, Offset::Offset(offsets.start))?;
    producer.begin_window();
    let (begun, mut next, mut first_record_seconds) = (Instant::now(), offsets.start, 0.0);
    consumer.assign(&assignment)?;
    while next < offsets.end {
        ensure!(begun.elapsed() < TIMEOUT, "{topic}: only offset {next} of {offsets:?} was reached within {TIMEOUT:?}");
        let Some(message) = consumer.poll(Duration::from_millis(100)).transpose()? else { continue };
        let (offset, bytes) = (message.offset(), message.payload_len());
        ensure!(
            offset == next && bytes == VALUE_BYTES,
            "{topic}: {bytes} bytes at offset {offset}, expected offset {next}"
        );
        if next == offsets.start {
            first_record_seconds = begun.elapsed().as_secs_f64();
        }
        next += 1;
        // One pause for each MiB.
        if let Some(pace) = pace.filter(|_| next % 64 == 0) {
            let due = Duration::from_secs_f64(first_record_seconds + megabytes(next - offsets.start) / pace);
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
        }
    }
    let megabytes_per_second = megabytes(next - offsets.start) / begun.elapsed().as_secs_f64();
    Ok(Replay { first_record_seconds, megabytes_per_second, p99_milliseconds: p99_milliseconds(producer)? })
}

fn megabytes(records: i64) -> f64 {
    records as f64 * VALUE_BYTES as f64 / 1e6
}

/// Waits for one more acknowledgement, so that a stall which lasts until the end of the window is included.
pub(super) fn p99_milliseconds(producer: &SteadyProducer) -> Result<f64> {
    let end = Instant::now();
    eventually(TIMEOUT, || {
        ensure!(producer.all_acknowledged_after(end), "the producer gets no acknowledgement");
        Ok(())
    })?;
    let window = producer.window();
    ensure!(window.failed.is_empty(), "records of the producer failed: {:?}", window.failed.first());
    Ok(window.latency(0.99)?.as_secs_f64() * 1e3)
}
