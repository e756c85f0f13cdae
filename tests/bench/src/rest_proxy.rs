// SPDX-License-Identifier: Apache-2.0
//! The REST proxy as a process of its own, on one core. Apache Kafka has none, so only Odradek is measured.

use crate::figures::{Goal, Measure, Spread};
use crate::machine::{on_processors, pin_this_thread};
use crate::steady::{SteadyLoad, SteadyProducer};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, checkout};
use std::process::Command;
use std::time::{Duration, Instant};

const TOPIC: &str = "clicks";
const PLAIN_PATH: &str = "/api/v1/topics/clicks/records";
const VALUE_BYTES: usize = 1_000;
/// Each has one request at a time. Enough that the proxy has work while it waits for the broker.
const CONNECTIONS: usize = 64;
/// Time between the records whose latency is measured, so that none waits for another one.
const INTERVAL: Duration = Duration::from_millis(5);
/// Records that each event stream receives.
const EVENTS: usize = 20;

/// The amount of load and the number of runs.
#[derive(Clone, Debug)]
pub(crate) struct ProxyPlan {
    pub(crate) runs: u32,
    /// Of each load, in whole seconds.
    duration: Duration,
    streams: usize,
}

impl ProxyPlan {
    pub(crate) fn new(quick: bool) -> Self {
        let (runs, seconds, streams) = if quick { (1, 2, 100) } else { (3, 10, 1_000) };
        Self { runs, duration: Duration::from_secs(seconds), streams }
    }
}

#[derive(Debug)]
struct Run {
    idle_bytes: u64,
    /// Medians.
    client_ms: f64,
    proxy_ms: f64,
    plain_per_second: f64,
    v2_per_second: f64,
    reconnecting_per_second: f64,
    /// The highest resident memory of the process that has served the writes, and of one with event streams.
    writes_bytes: u64,
    streams_bytes: u64,
}

pub(crate) fn settings(plan: &ProxyPlan) -> Vec<String> {
    let ProxyPlan { runs, duration, streams } = plan;
    vec![format!(
        "rest-proxy: one broker and one `odradek rest-proxy`, without TLS and login; {runs} runs, each with new processes; \
         one partition; one record of {VALUE_BYTES} bytes a request, acks=all; wrk with {CONNECTIONS} connections for \
         {duration:?}; {streams} event streams with {EVENTS} records each"
    )]
}

pub(crate) fn measure(plan: &ProxyPlan) -> Result<Vec<Measure>> {
    let processors = std::thread::available_parallelism()?.get();
    let others = usize::from(processors > 1)..processors;
    // A process inherits the processors of the thread that starts it.
    let start_proxy = |bootstrap: &str| {
        pin_this_thread(&(0..1))?;
        let proxy = ProxyProcess::start(&["-b", bootstrap]);
        pin_this_thread(&others).and(proxy)
    };
    let (runs, _) = crate::runs_of_both(plan.runs, true, |_| on_processors(&others, || run(plan, start_proxy)))?;
    let measure =
        |name: &str, unit, figure: fn(&Run) -> f64| Measure::new(format!("proxy: {name}"), unit).of(&runs, &[], figure);
    Ok(vec![
        measure("writes on one core", "1/s", |run| run.plain_per_second).with_goal(Goal::MedianAtLeast(10_000.0)),
        measure("writes of API v2", "1/s", |run| run.v2_per_second).with_goal(Goal::MedianAtLeast(10_000.0)),
        measure("writes with a new connection each", "1/s", |run| run.reconnecting_per_second)
            .with_goal(Goal::MedianAtLeast(5_000.0)),
        measure("median latency", "ms", |run| run.proxy_ms),
        measure("median latency above librdkafka's", "ms", |run| run.proxy_ms - run.client_ms)
            .with_goal(Goal::MedianAtMost(1.0)),
        measure("memory when idle", "MB", |run| run.idle_bytes as f64 / 1e6).with_goal(Goal::MedianAtMost(25.0)),
        measure("memory during the writes", "MB", |run| run.writes_bytes as f64 / 1e6),
        measure(&format!("memory with {} event streams", plan.streams), "MB", |run| run.streams_bytes as f64 / 1e6)
            .with_goal(Goal::MedianAtMost(100.0)),
    ])
}

fn run(plan: &ProxyPlan, start_proxy: impl Fn(&str) -> Result<ProxyProcess>) -> Result<Run> {
    let cluster = DevCluster::start(1, &[])?;
    let bootstrap = cluster.bootstrap();
    native::create_topic(&bootstrap, TOPIC, 1, &[])?;
    let proxy = start_proxy(&bootstrap)?;
    let value = format!("\"{}\"", "x".repeat(VALUE_BYTES - 2));
    write(&proxy.api, &value)?;
    let rate = |path: &str, header, body: &str| write_rate(plan, &bootstrap, &(proxy.api.url() + path), header, body);
    let (v2_type, v2_body) =
        ("Content-Type: application/vnd.kafka.json.v2+json", format!(r#"{{"records":[{{"value":{value}}}]}}"#));
    Ok(Run {
        idle_bytes: proxy.process.usage()?.peak_resident_bytes,
        client_ms: client_latency_ms(plan, &bootstrap)?,
        proxy_ms: proxy_latency_ms(plan, &proxy.api, &value)?,
        plain_per_second: rate(PLAIN_PATH, "Content-Type: application/json", &value)?,
        v2_per_second: rate(&format!("/topics/{TOPIC}"), v2_type, &v2_body)?,
        reconnecting_per_second: rate(PLAIN_PATH, "Connection: close", &value)?,
        writes_bytes: proxy.process.usage()?.peak_resident_bytes,
        streams_bytes: memory_with_streams(plan, &start_proxy(&bootstrap)?, &value)?,
    })
}

fn write(api: &ProxyApi, value: &str) -> Result<()> {
    let response = api.send(&format!("POST {PLAIN_PATH}"), value)?;
    ensure!(response.status == 200, response.body);
    Ok(())
}

/// Requests per second. Fails if one of them fails, or if the topic has got fewer records.
fn write_rate(plan: &ProxyPlan, bootstrap: &str, url: &str, header: &str, body: &str) -> Result<f64> {
    let (_, before) = native::offsets(bootstrap, TOPIC, 0)?;
    let mut wrk = Command::new("wrk");
    wrk.args(["-t1", &format!("-c{CONNECTIONS}"), &format!("-d{}s", plan.duration.as_secs()), "--timeout=10s"]);
    wrk.arg("--script").arg(checkout().join("tests/bench/src/rest_proxy/post.lua"));
    let output = wrk.args(["--header", header, url, "--", body]).output().context("run tools/setup/install bench")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let (responses, failures, microseconds): (i64, i64, f64) =
        serde_json::from_str(printed.lines().last().unwrap_or_default()).with_context(|| format!("wrk: {output:?}"))?;
    ensure!(responses > 0 && failures == 0, "requests with {header} have failed: {printed}");
    let written = native::offsets(bootstrap, TOPIC, 0)?.1 - before;
    ensure!(written >= responses, "{responses} requests have succeeded, but the topic has got {written} records");
    Ok(responses as f64 / microseconds * 1e6)
}

fn client_latency_ms(plan: &ProxyPlan, bootstrap: &str) -> Result<f64> {
    let load = SteadyLoad { topic: TOPIC.into(), partitions: 1, interval: INTERVAL, value_bytes: VALUE_BYTES };
    let producer = SteadyProducer::start(bootstrap, load)?;
    // The first records wait for the connection and the producer id.
    std::thread::sleep(Duration::from_secs(2));
    producer.begin_window();
    std::thread::sleep(plan.duration);
    let median = producer.window().latency(0.5)?;
    producer.finish()?;
    Ok(median.as_secs_f64() * 1e3)
}

/// From the scheduled time of each record, as [`SteadyProducer`] measures it.
fn proxy_latency_ms(plan: &ProxyPlan, api: &ProxyApi, value: &str) -> Result<f64> {
    let (mut connection, mut latencies, begun) = (api.connect()?, Vec::new(), Instant::now());
    while begun.elapsed() < plan.duration {
        let due = Instant::now() + INTERVAL;
        std::thread::sleep(INTERVAL);
        let response = connection.send(&format!("POST {PLAIN_PATH}"), value)?;
        latencies.push(due.elapsed().as_secs_f64() * 1e3);
        ensure!(response.status == 200, response.body);
    }
    Ok(Spread::of(&latencies).context("no request was sent")?.median)
}

/// Fails unless each stream delivers each record.
fn memory_with_streams(plan: &ProxyPlan, proxy: &ProxyProcess, value: &str) -> Result<u64> {
    let mut streams = Vec::new();
    for _ in 0..plan.streams {
        let mut stream = proxy.api.events(&format!("/api/v1/topics/{TOPIC}/events"))?;
        let first = stream.read_event()?.unwrap_or_default();
        ensure!(first.name.as_deref() == Some("position"), "stream {} begins with {first:?}", streams.len());
        streams.push(stream);
    }
    for _ in 0..EVENTS {
        write(&proxy.api, value)?;
        for stream in &mut streams {
            // Only the events of records have no name.
            while stream.read_event()?.context("an event stream has ended")?.name.is_some() {}
        }
    }
    Ok(proxy.process.usage()?.peak_resident_bytes)
}
