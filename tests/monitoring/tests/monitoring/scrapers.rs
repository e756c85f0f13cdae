// SPDX-License-Identifier: Apache-2.0
//! Two scrapers and three brokers with many partitions: whether each scrape is complete, and what it costs.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{BrokerProcesses, eventually};

use crate::scrape::{Scrape, scrape_compressed};
use crate::{PATIENCE, brokers, load};

const PARTITIONS_PER_TOPIC: u64 = 100;
const TOPIC_PREFIX: &str = "many-";
/// Timeout until the brokers have created all logs.
const CREATION_TIMEOUT: Duration = Duration::from_mins(10);
/// Enough scrapes for the kernel's steps of 10 ms of processor time.
const MEASURED_SCRAPES: u32 = 100;
const PRODUCE_INTERVAL: Duration = Duration::from_millis(5);

fn parameter(variable: &'static str, default: u64) -> Result<u64> {
    std::env::var(variable).map_or(Ok(default), |text| text.parse()).context(variable)
}

/// Starts brokers that each have a replica of all partitions, and the topic of the load. Returns the number of partitions.
fn start_brokers() -> Result<(BrokerProcesses, usize)> {
    let topics = parameter("ODRADEK_CHECK_PARTITIONS", 10_000)?.div_ceil(PARTITIONS_PER_TOPIC);
    let partitions = (topics * PARTITIONS_PER_TOPIC) as usize;
    let brokers = brokers::start(brokers::SETTINGS)?;
    let bootstrap = brokers.bootstrap();
    load::create_topic(&bootstrap, 3, &[])?;
    for topic in 0..topics {
        native::create_replicated_topic(
            &bootstrap,
            &format!("{TOPIC_PREFIX}{topic}"),
            PARTITIONS_PER_TOPIC as i32,
            3,
            &[],
        )?;
    }
    brokers.wait_until_in_sync(CREATION_TIMEOUT)?;
    let addresses = brokers::http_addresses(&brokers)?;
    eventually(CREATION_TIMEOUT, || expect_all_partitions(&addresses, partitions))?;
    Ok((brokers, partitions))
}

/// Scrapes each broker. Each must report the size of each partition once, and one of them its offset.
fn expect_all_partitions(addresses: &[SocketAddr], partitions: usize) -> Result<()> {
    let expect_each_once = |what: &str, series: Vec<(String, i64)>| {
        let ours: Vec<String> =
            series.into_iter().map(|(name, _)| name).filter(|name| name.starts_with(TOPIC_PREFIX)).collect();
        let (all, different) = (ours.len(), ours.iter().collect::<BTreeSet<_>>().len());
        ensure!(
            all == partitions && different == partitions,
            "{all} {what} of {different} partitions, not of {partitions}"
        );
        Ok(())
    };
    let mut offsets = Vec::new();
    for address in addresses {
        let scrape = Scrape::of(*address)?;
        expect_each_once("sizes", scrape.series("kafka_log_log_size", &["topic", "partition"])?)?;
        offsets.extend(scrape.series("kafka_topic_partition_current_offset", &["topic", "partition"])?);
    }
    expect_each_once("offsets", offsets)
}

/// Runs two threads that each call `scrape` in these intervals, or in a loop, for `duration`. Returns the number of calls.
fn run_two_scrapers(duration: Duration, interval: Duration, scrape: impl Fn() -> Result<()> + Sync) -> Result<u32> {
    let begun = Instant::now();
    let scraper = || {
        let mut rounds = 0;
        while begun.elapsed() < duration {
            scrape()?;
            rounds += 1;
            std::thread::sleep((interval * rounds).min(duration).saturating_sub(begun.elapsed()));
        }
        Ok::<_, anyhow::Error>(rounds)
    };
    std::thread::scope(|scope| {
        let scrapers = [scope.spawn(scraper), scope.spawn(scraper)];
        scrapers.into_iter().map(|scraper| scraper.join().expect("the scraper does not panic")).sum()
    })
}

#[test]
#[ignore = "make check-monitoring"]
fn each_scrape_of_two_scrapers_in_a_loop_has_all_partitions() -> Result<()> {
    let duration = Duration::from_secs(parameter("ODRADEK_CHECK_SECONDS", 300)?);
    let (brokers, partitions) = start_brokers()?;
    let addresses = brokers::http_addresses(&brokers)?;
    let _producer = load::producer(&brokers.bootstrap())?;
    let rounds = run_two_scrapers(duration, Duration::ZERO, || expect_all_partitions(&addresses, partitions))?;
    println!("{} scrapes in {duration:?}, each with all {partitions} partitions", rounds as usize * addresses.len());
    Ok(())
}

/// Writes 200 records a second with `acks=all`, each at once, and returns the median and the 99th percentile of their
/// latency.
fn produce_latency(bootstrap: &str, duration: Duration) -> Result<[Duration; 2]> {
    /// Records before the measurement, for connections to all leaders.
    const WARM_UP: u32 = 100;
    let producer = RecordingProducer::new(bootstrap, &[("linger.ms", "0"), ("socket.nagle.disable", "true")])?;
    let send = |number: u32| producer.send(load::TOPIC, number, &number.to_be_bytes(), &[b'x'; 100]);
    (0..WARM_UP).try_for_each(send)?;
    producer.flush()?;
    let (begun, mut sent) = (Instant::now(), Vec::new());
    while begun.elapsed() < duration {
        let number = sent.len() as u32;
        sent.push(Instant::now());
        send(WARM_UP + number)?;
        std::thread::sleep((PRODUCE_INTERVAL * (number + 1)).saturating_sub(begun.elapsed()));
    }
    producer.flush()?;
    eventually(PATIENCE, || {
        let deliveries = producer.deliveries();
        let measured = deliveries.acknowledged.iter().filter(|record| record.number >= WARM_UP);
        let mut latencies: Vec<_> =
            measured.map(|record| record.at - sent[(record.number - WARM_UP) as usize]).collect();
        ensure!(latencies.len() == sent.len(), "not all records are acknowledged: {:?}", deliveries.failed.first());
        latencies.sort();
        Ok([50, 99].map(|percent| latencies[latencies.len() * percent / 100]))
    })
}

/// The processor time of one scrape with gzip, beyond what the broker uses without scrapes.
fn cpu_of_a_scrape(brokers: &BrokerProcesses, id: i32) -> Result<Duration> {
    let cpu = || brokers.usage(id).map(|usage| usage.cpu_seconds);
    let (before, begun) = (cpu()?, Instant::now());
    for _ in 0..MEASURED_SCRAPES {
        scrape_compressed(brokers.host(id)?.http)?;
    }
    let between = cpu()?;
    std::thread::sleep(begun.elapsed());
    let (busy, idle) = (between - before, cpu()? - between);
    Ok(Duration::from_secs_f64((busy - idle).max(0.0)) / MEASURED_SCRAPES)
}

#[test]
#[ignore = "make check-monitoring"]
fn the_cost_of_scrapes_is_measured() -> Result<()> {
    let duration = Duration::from_secs(parameter("ODRADEK_CHECK_SECONDS", 60)?);
    let (brokers, partitions) = start_brokers()?;
    let (bootstrap, addresses) = (brokers.bootstrap(), brokers::http_addresses(&brokers)?);
    println!("\nthree brokers, {partitions} partitions with 3 replicas");
    for (id, address) in brokers.ids().into_iter().zip(&addresses) {
        let (scrape, compressed) = (Scrape::of(*address)?, scrape_compressed(*address)?);
        let (series, bytes, cpu) = (scrape.series_count(), scrape.bytes(), cpu_of_a_scrape(&brokers, id)?);
        println!("scrape of broker {id}: {series} series, {bytes} bytes, {compressed} with gzip, {cpu:.1?} of CPU");
    }
    let scrape_all = || addresses.iter().try_for_each(|address| scrape_compressed(*address).map(drop));
    // The first phase is repeated, to show how much the figure varies by itself.
    for (name, interval) in [
        ("without scrapes", None),
        ("with two scrapers every 15 s (goal: less than 1 ms more)", Some(Duration::from_secs(15))),
        ("without scrapes again", None),
        ("with two scrapers in a loop", Some(Duration::ZERO)),
    ] {
        let [median, p99] = std::thread::scope(|scope| {
            let producer = scope.spawn(|| produce_latency(&bootstrap, duration));
            interval.map(|interval| run_two_scrapers(duration, interval, scrape_all)).transpose()?;
            producer.join().expect("the producer does not panic")
        })?;
        println!("p99 of Produce {name}: {p99:.2?} (median {median:.2?})");
    }
    Ok(())
}
