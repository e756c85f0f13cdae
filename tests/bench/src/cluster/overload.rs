// SPDX-License-Identifier: Apache-2.0
//! Saturates the processors with producers, while many consumers do not read their responses. Measures whether that
//! changes the cluster (an ISR, a fenced broker, another controller), how much memory the brokers use, and how long a
//! client with few records waits.

use super::{REPLICAS, TOPIC_SETTINGS, create, results_of_kafka};
use crate::figures::{Goal, Measure};
use crate::load::{self, SaturatingProducers};
use crate::say;
use crate::steady::{SteadyLoad, SteadyProducer};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, start_fetch};
use serde::Serialize;
use std::net::TcpStream;
use std::time::{Duration, Instant};

const PRODUCERS: usize = 60;
const CONSUMERS: usize = 200;
const PARTITIONS: i32 = 12;
const WRITTEN: &str = "written";
/// Few segments of 64 MiB each, since the load writes 200 MB/s to the disk for minutes.
const WRITTEN_SETTINGS: [(&str, &str); 3] =
    [TOPIC_SETTINGS[0], ("segment.bytes", "67108864"), ("retention.bytes", "67108864")];
const BROKER_SETTINGS: [(&str, &str); 1] = [("log.retention.check.interval.ms", "5000")];
const UNREAD: &str = "unread";
/// A broker leads a third, 40 MB. The kernel buffers at most 10 MB of a response that is not read.
const UNREAD_MEGABYTES: u64 = 120;
/// Timeout of an idle broker for the start of a response.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const QUIET: &str = "quiet";
/// The quiet client sends a record in this interval.
const QUIET_INTERVAL: Duration = Duration::from_millis(10);
const QUIET_VALUE_BYTES: usize = 100;

/// The bound of docs/design/memory.md, "A broker", in MB: an idle broker (25 MB), clients' requests and reads (256 MiB), and
/// a request of maximum size (100 MiB). Leaves out the small parts for threads and connections, so it is stricter.
const MEMORY_BOUND_MEGABYTES: f64 = 398.0;

/// The duration of the load, and whether Apache Kafka has it too.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct OverloadPlan {
    pub(crate) seconds: u64,
    pub(crate) kafka_runs: u32,
}

impl OverloadPlan {
    pub(crate) fn new(quick: bool) -> Self {
        Self { seconds: if quick { 10 } else { 180 }, kafka_runs: 1 }
    }
}

#[derive(Debug)]
struct Run {
    incidents: Incidents,
    /// The highest resident memory of any broker.
    peak_megabytes: f64,
    quiet_p99_milliseconds: f64,
    megabytes_per_second: f64,
    failed_records: usize,
}

/// What a load should not cause. Counted in the logs of all brokers, since the metadata shows only the present state.
#[derive(Clone, Copy, Debug)]
struct Incidents {
    shrunk_isrs: usize,
    fenced_brokers: usize,
    elected_controllers: usize,
}

impl Incidents {
    fn count(brokers: &BrokerProcesses) -> Result<Self> {
        let lines = match brokers.flavor() {
            Flavor::Odradek => ["shrinking the ISR", "broker fenced", "became active controller"],
            Flavor::ApacheKafka => ["Shrinking ISR", "Fencing broker", "Becoming the active controller"],
        };
        let logs: Vec<String> = brokers.ids().into_iter().map(|id| brokers.log(id)).collect();
        let [shrunk_isrs, fenced_brokers, elected_controllers] =
            lines.map(|line| logs.iter().map(|log| log.matches(line).count()).sum());
        ensure!(elected_controllers > 0, "the brokers' logs have no lines of level info");
        Ok(Self { shrunk_isrs, fenced_brokers, elected_controllers })
    }

    fn since(self, before: Self) -> Self {
        Self {
            shrunk_isrs: self.shrunk_isrs - before.shrunk_isrs,
            fenced_brokers: self.fenced_brokers - before.fenced_brokers,
            elected_controllers: self.elected_controllers - before.elected_controllers,
        }
    }
}

fn settings(plan: &OverloadPlan) -> String {
    let producer: Vec<String> = load::PRODUCER.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!(
        "overload: during {} s, {PRODUCERS} producers write values of {} bytes to {PARTITIONS} partitions with {REPLICAS} \
         replicas as fast as they can, acks=all {}; {CONSUMERS} consumers have requested up to 50 MiB each and do not \
         read the responses; a quiet client sends a record of {QUIET_VALUE_BYTES} bytes every {} ms, acks=all \
         linger.ms=0; clients and brokers share all processors",
        plan.seconds,
        load::VALUE_BYTES,
        producer.join(" "),
        QUIET_INTERVAL.as_millis()
    )
}

/// Returns the settings and the measures.
pub(crate) fn measure(plan: &OverloadPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let mut settings = vec![settings(plan)];
    let runs = |flavor, runs| (0..runs).map(|_| one(plan, flavor)).collect::<Result<Vec<Run>>>();
    let kafka = results_of_kafka(runs(Flavor::ApacheKafka, plan.kafka_runs), &mut settings);
    let odradek = runs(Flavor::Odradek, 1).context("Odradek")?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("overload: {name}"), unit).of(&odradek, &kafka, figure)
    };
    let measures = vec![
        measure("shrunk ISRs", "", |run| run.incidents.shrunk_isrs as f64).with_goal(Goal::EveryAtMost(0.0)),
        measure("fenced brokers", "", |run| run.incidents.fenced_brokers as f64).with_goal(Goal::EveryAtMost(0.0)),
        measure("elections of another controller", "", |run| run.incidents.elected_controllers as f64)
            .with_goal(Goal::EveryAtMost(0.0)),
        measure("resident memory of the largest broker, peak", "MB", |run| run.peak_megabytes)
            .with_goal(Goal::EveryAtMost(MEMORY_BOUND_MEGABYTES)),
        measure("latency of a quiet client, 99th percentile", "ms", |run| run.quiet_p99_milliseconds),
        measure("produce throughput", "MB/s", |run| run.megabytes_per_second),
        measure("failed records", "", |run| run.failed_records as f64),
    ];
    Ok((settings, measures))
}

fn one(plan: &OverloadPlan, flavor: Flavor) -> Result<Run> {
    let options = ClusterOptions { settings: &BROKER_SETTINGS, log_level: "info", ..ClusterOptions::default() };
    let mut brokers = BrokerProcesses::start_local(flavor, options)?;
    let bootstrap = brokers.bootstrap();
    native::create_replicated_topic(&bootstrap, WRITTEN, PARTITIONS, REPLICAS, &WRITTEN_SETTINGS)?;
    // One partition for each broker.
    create(&brokers, QUIET, REPLICAS)?;
    create(&brokers, UNREAD, PARTITIONS)?;
    load::produce(&bootstrap, UNREAD, PARTITIONS, UNREAD_MEGABYTES * 1_000_000 / load::VALUE_BYTES as u64)?;

    let consumers = (0..CONSUMERS).map(|number| unread_response(&brokers, number)).collect::<Result<Vec<_>>>()?;
    let before = Incidents::count(&brokers)?;
    let quiet = SteadyLoad {
        topic: QUIET.to_owned(),
        partitions: REPLICAS,
        interval: QUIET_INTERVAL,
        value_bytes: QUIET_VALUE_BYTES,
    };
    let quiet = SteadyProducer::start(&bootstrap, quiet)?;
    let begun = Instant::now();
    let producers = SaturatingProducers::start(PRODUCERS, &bootstrap, WRITTEN, PARTITIONS);
    std::thread::sleep(Duration::from_secs(plan.seconds));
    let window = quiet.window();
    let (acknowledged, failed) = producers.finish()?;
    let seconds = begun.elapsed().as_secs_f64();
    brokers.check_running()?;
    drop(consumers);

    let peaks = brokers.ids().into_iter().map(|id| Ok(brokers.usage(id)?.peak_resident_bytes as f64 / 1e6));
    let peaks = peaks.collect::<Result<Vec<f64>>>()?;
    say(&format!("{flavor:?}: highest resident memory of each broker in MB: {peaks:.0?}"));
    let run = Run {
        incidents: Incidents::count(&brokers)?.since(before),
        peak_megabytes: peaks.into_iter().fold(0.0, f64::max),
        quiet_p99_milliseconds: window.latency(0.99)?.as_secs_f64() * 1e3,
        megabytes_per_second: acknowledged as f64 * load::VALUE_BYTES as f64 / 1e6 / seconds,
        failed_records: failed as usize + window.failed.len(),
    };
    say(&format!("{flavor:?}: {run:?}"));
    Ok(run)
}

/// Requests records, and returns the connection once the response has begun to arrive.
fn unread_response(brokers: &BrokerProcesses, number: usize) -> Result<TcpStream> {
    let ids = brokers.ids();
    let stream = start_fetch(brokers.host(ids[number % ids.len()])?.client, UNREAD, PARTITIONS, FETCH_TIMEOUT)?;
    let mut size = [0; 4];
    ensure!(stream.peek(&mut size)? == size.len(), "the size of a response is incomplete");
    let size = u32::from_be_bytes(size);
    ensure!(size as usize > load::VALUE_BYTES, "a response of {size} bytes has no records");
    Ok(stream)
}
