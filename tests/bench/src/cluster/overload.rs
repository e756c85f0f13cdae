// SPDX-License-Identifier: Apache-2.0
//! Saturates the processors with producers, while many consumers do not read their responses. Measures whether that
//! changes the cluster (an ISR, a fenced broker, another controller), how much memory the brokers use, and how long a
//! client with few records waits.
//!
//! The brokers run on one half of the processors, and the clients on the other. The load has two phases: raw producers, and then
//! librdkafka. Its idempotent producer polls without a pause while a batch waits for the one before it
//! (`rd_kafka_toppar_producer_serve`, version 2.12), so these threads get the lowest priority and yield to the quiet client.

use super::{REPLICAS, TOPIC_SETTINGS, create, results_of_kafka};
use crate::figures::{Goal, Measure, percentile_milliseconds};
use crate::floor::{ProduceFloor, connect_pairs};
use crate::load::{self, SaturatingProducers};
use crate::machine::{join, on_processors, processor_list, split_processors};
use crate::raw::batch::{Batch, Codec};
use crate::raw::producers::{self, Pace, Producer};
use crate::say;
use crate::steady::{SteadyLoad, SteadyProducer};
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, TestFolder, start_fetch};
use serde::Serialize;
use std::net::TcpStream;
use std::ops::Range;
use std::time::{Duration, Instant};

const PRODUCERS: usize = 60;
/// Requests in flight on each connection of a raw producer, as with an idempotent client.
const IN_FLIGHT: usize = 5;
/// As many as fit into `batch.size`.
const BATCH_RECORDS: usize = 62;
const CONSUMERS: usize = 200;
const PARTITIONS: i32 = 12;
const WRITTEN: &str = "written";
/// Few segments of 64 MiB each, since the load writes 200 MB/s to the disk for minutes.
const WRITTEN_SETTINGS: [(&str, &str); 3] =
    [TOPIC_SETTINGS[0], ("segment.bytes", "67108864"), ("retention.bytes", "67108864")];
const BROKER_SETTINGS: [(&str, &str); 2] = [("log.retention.check.interval.ms", "5000"), warm_up::BROKER_SETTINGS[0]];
/// 50 MB in each round.
const WARM_UP_RECORDS: u64 = 50_000;
const UNREAD: &str = "unread";
/// A broker leads a third, 40 MB. The kernel buffers at most 10 MB of a response that is not read.
const UNREAD_MEGABYTES: u64 = 120;
/// Timeout of an idle broker for the start of a response.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
const QUIET: &str = "quiet";
/// The quiet client sends a record in this interval.
const QUIET_INTERVAL: Duration = Duration::from_millis(10);
const QUIET_VALUE_BYTES: usize = 100;
/// The floor deletes nothing, so its load ends after this time, or after 2 GB for each replica.
const FLOOR_DURATION: Duration = Duration::from_secs(5);
const MAX_FLOOR_REQUESTS: usize = 2_000_000_000 / (BATCH_RECORDS * load::VALUE_BYTES);

/// The bound of docs/design/memory.md, "A broker", in MB: an idle broker (25 MB), clients' requests and reads (256 MiB), and
/// a request of maximum size (100 MiB). Leaves out the small parts for threads and connections, so it is stricter.
const MEMORY_BOUND_MEGABYTES: f64 = 398.0;

/// The duration of each of the two phases, and whether Apache Kafka has it too.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct OverloadPlan {
    pub(crate) seconds: u64,
    runs: u32,
    pub(crate) kafka_runs: u32,
    quick: bool,
}

impl OverloadPlan {
    pub(crate) fn new(quick: bool, runs: u32) -> Self {
        Self { seconds: if quick { 10 } else { 60 }, runs, kafka_runs: 1, quick }
    }
}

#[derive(Debug)]
struct Run {
    incidents: Incidents,
    /// The highest resident memory of any broker.
    peak_megabytes: f64,
    /// The brokers limit the load.
    raw: Phase,
    /// The producers saturate the clients' processors.
    spinning: Phase,
    warm_up: WarmUp,
}

/// The load of one kind of producers.
#[derive(Debug)]
struct Phase {
    quiet_p99_milliseconds: f64,
    megabytes_per_second: f64,
    /// Processors that all brokers have used.
    broker_cores: f64,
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
        "overload: during twice {} s, {PRODUCERS} producers write values of {} bytes to {PARTITIONS} partitions with {REPLICAS} \
         replicas as fast as they can, acks=all {}; {CONSUMERS} consumers have requested up to 50 MiB each and do not \
         read the responses; a quiet client sends a record of {QUIET_VALUE_BYTES} bytes every {} ms, acks=all \
         linger.ms=0; the brokers have half of the processors and the clients the others; in the first phase the producers send \
         prepared batches without idempotence, {IN_FLIGHT} at a time to each broker; in the second (\"spinning producers\") \
         they are librdkafka, which polls without a pause",
        plan.seconds,
        load::VALUE_BYTES,
        producer.join(" "),
        QUIET_INTERVAL.as_millis(),
    )
}

/// Returns the settings and the measures.
pub(crate) fn measure(plan: &OverloadPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let mut settings = vec![settings(plan)];
    let (servers, clients) = split_processors().context("this part needs at least two processors")?;
    let run = |flavor| {
        let launcher = vec!["taskset".into(), "--cpu-list".into(), processor_list(&servers).into()];
        let options =
            ClusterOptions { settings: &BROKER_SETTINGS, log_level: "info", launcher, ..ClusterOptions::default() };
        let brokers = BrokerProcesses::start_local(flavor, options)?;
        on_processors(&clients, || one(plan, brokers))
    };
    let runs = |flavor, runs| (0..runs).map(|_| run(flavor)).collect::<Result<Vec<Run>>>();
    let kafka = results_of_kafka(runs(Flavor::ApacheKafka, plan.kafka_runs), &mut settings);
    let odradek = runs(Flavor::Odradek, plan.runs).context("Odradek")?;
    let floor = (0..plan.runs).map(|_| on_processors(&clients, || run_floor(&servers)));
    let floor = floor.collect::<Result<Vec<Phase>>>().context("the floor")?;
    let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
        Measure::new(format!("overload: {name}"), unit)
            .of(&odradek, &kafka, figure)
            .after(&odradek, &kafka, |run| run.warm_up)
    };
    let measures = vec![
        measure("shrunk ISRs", "", |run| run.incidents.shrunk_isrs as f64).with_goal(Goal::EveryAtMost(0.0)),
        measure("fenced brokers", "", |run| run.incidents.fenced_brokers as f64).with_goal(Goal::EveryAtMost(0.0)),
        measure("elections of another controller", "", |run| run.incidents.elected_controllers as f64)
            .with_goal(Goal::EveryAtMost(0.0)),
        measure("resident memory of the largest broker, peak", "MB", |run| run.peak_megabytes)
            .with_goal(Goal::EveryAtMost(MEMORY_BOUND_MEGABYTES)),
        measure("latency of a quiet client, 99th percentile", "ms", |run| run.raw.quiet_p99_milliseconds)
            .with_floor(&floor, |phase| phase.quiet_p99_milliseconds)
            .with_goal(Goal::EveryAtMost(250.0))
            .with_key("overload-p99"),
        measure("produce throughput", "MB/s", |run| run.raw.megabytes_per_second)
            .with_floor(&floor, |phase| phase.megabytes_per_second),
        measure("CPU of the brokers", "cores", |run| run.raw.broker_cores)
            .with_floor(&floor, |phase| phase.broker_cores),
        measure("spinning producers: latency of a quiet client, 99th percentile", "ms", |run| {
            run.spinning.quiet_p99_milliseconds
        })
        .with_goal(Goal::EveryAtMost(250.0))
        .with_key("spinning-p99"),
        measure("spinning producers: produce throughput", "MB/s", |run| run.spinning.megabytes_per_second),
        measure("spinning producers: CPU of the brokers", "cores", |run| run.spinning.broker_cores),
        measure("failed records", "", |run| (run.raw.failed_records + run.spinning.failed_records) as f64),
    ];
    Ok((settings, measures))
}

fn one(plan: &OverloadPlan, mut brokers: BrokerProcesses) -> Result<Run> {
    let flavor = brokers.flavor();
    let bootstrap = brokers.bootstrap();
    native::create_replicated_topic(&bootstrap, WRITTEN, PARTITIONS, REPLICAS, &WRITTEN_SETTINGS)?;
    // One partition for each broker.
    create(&brokers, QUIET, REPLICAS)?;
    create(&brokers, UNREAD, PARTITIONS)?;
    load::produce(&bootstrap, UNREAD, PARTITIONS, UNREAD_MEGABYTES * 1_000_000 / load::VALUE_BYTES as u64)?;

    let quiet = SteadyLoad {
        topic: QUIET.to_owned(),
        partitions: REPLICAS,
        interval: QUIET_INTERVAL,
        value_bytes: QUIET_VALUE_BYTES,
    };
    let quiet = SteadyProducer::start(&bootstrap, quiet)?;
    // With one busy producer, since 60 would leave no processor to a JVM's compiler.
    let warm_up = warm_up::until_stable(flavor, plan.quick, |_| {
        let before = brokers.cpu_seconds()?;
        load::produce(&bootstrap, WRITTEN, PARTITIONS, WARM_UP_RECORDS)?;
        Ok(brokers.cpu_seconds()? - before)
    })?;
    let consumers = (0..CONSUMERS).map(|number| unread_response(&brokers, number)).collect::<Result<Vec<_>>>()?;
    let before = Incidents::count(&brokers)?;
    let raw = run_raw_producers(plan, &brokers, &quiet)?;
    say(&format!("{flavor:?}: before the spinning producers: {:?}", Incidents::count(&brokers)?.since(before)));
    let spinning = run_spinning_producers(plan, &brokers, &quiet)?;
    for id in brokers.ids() {
        // The line has the reason.
        brokers.log(id).lines().filter(|line| line.contains("broker fenced")).for_each(say);
    }
    brokers.check_running()?;
    drop(consumers);

    let peaks = brokers.ids().into_iter().map(|id| Ok(brokers.usage(id)?.peak_resident_bytes as f64 / 1e6));
    let peaks = peaks.collect::<Result<Vec<f64>>>()?;
    say(&format!("{flavor:?}: highest resident memory of each broker in MB: {peaks:.0?}"));
    let run = Run {
        incidents: Incidents::count(&brokers)?.since(before),
        peak_megabytes: peaks.into_iter().fold(0.0, f64::max),
        raw,
        spinning,
        warm_up,
    };
    say(&format!("{flavor:?}: {run:?}"));
    Ok(run)
}

fn run_raw_producers(plan: &OverloadPlan, brokers: &BrokerProcesses, quiet: &SteadyProducer) -> Result<Phase> {
    let batch = Batch::new(BATCH_RECORDS, load::VALUE_BYTES, Codec::None)?;
    let partitions = (0..PARTITIONS).cycle().take(PRODUCERS * brokers.ids().len());
    let mut connections =
        partitions.map(|partition| connect_to_leader(brokers, partition, &batch)).collect::<Result<Vec<_>>>()?;
    let records_before = written_records(brokers)?;
    let cpu_before = brokers.cpu_seconds()?;
    quiet.begin_window();
    let (begun, duration) = (Instant::now(), Duration::from_secs(plan.seconds));
    let requests = producers::run(&mut connections, Pace::InFlight(IN_FLIGHT), duration, usize::MAX)?.len();
    let (window, seconds) = (quiet.window(), begun.elapsed().as_secs_f64());
    let broker_cores = (brokers.cpu_seconds()? - cpu_before) / seconds;
    let (written, acknowledged) = (written_records(brokers)? - records_before, (requests * BATCH_RECORDS) as i64);
    ensure!(written == acknowledged, "{WRITTEN} has {written} new records, but {acknowledged} were acknowledged");
    Ok(Phase {
        quiet_p99_milliseconds: window.latency(0.99)?.as_secs_f64() * 1e3,
        megabytes_per_second: (requests * BATCH_RECORDS * load::VALUE_BYTES) as f64 / 1e6 / seconds,
        broker_cores,
        // A failed request of a raw producer fails the run.
        failed_records: window.failed.len(),
    })
}

fn written_records(brokers: &BrokerProcesses) -> Result<i64> {
    Ok(native::topic_offsets(&brokers.bootstrap(), WRITTEN, PARTITIONS)?.iter().map(|(_, end)| end).sum())
}

/// The raw producers and a quiet client against the floor, which serves requests in the order of their arrival.
fn run_floor(processors: &Range<usize>) -> Result<Phase> {
    let batch = Batch::new(BATCH_RECORDS, load::VALUE_BYTES, Codec::None)?;
    let (mut streams, accepted) = connect_pairs(PRODUCERS * REPLICAS as usize + 1)?;
    let quiet = Producer::new(streams.remove(0), QUIET, 0..1, &Batch::new(1, QUIET_VALUE_BYTES, Codec::None)?)?;
    let busy = streams.into_iter().zip((0..PARTITIONS).cycle());
    let busy = busy.map(|(stream, partition)| Producer::new(stream, WRITTEN, partition..partition + 1, &batch));
    let (mut busy, mut quiet) = (busy.collect::<Result<Vec<_>>>()?, [quiet]);
    let floor = ProduceFloor {
        replicas: REPLICAS as usize,
        partitions: PARTITIONS,
        request_bytes: busy[0].request_bytes(),
        records: BATCH_RECORDS,
        codec: Codec::None,
        flushes: false,
        processors: Some(processors.clone()),
    };
    let load = move || {
        std::thread::scope(|scope| {
            let begun = Instant::now();
            let latencies =
                scope.spawn(|| producers::run(&mut quiet, Pace::Every(QUIET_INTERVAL), FLOOR_DURATION, usize::MAX));
            let requests =
                producers::run(&mut busy, Pace::InFlight(IN_FLIGHT), FLOOR_DURATION, MAX_FLOOR_REQUESTS)?.len();
            Ok((requests, begun.elapsed().as_secs_f64(), join(latencies)?))
        })
    };
    let ((requests, seconds, mut latencies), cpu_seconds) =
        floor.serve(TestFolder::create()?.path(), accepted, load)?;
    // Only the records that were due during the load.
    latencies.truncate((seconds / QUIET_INTERVAL.as_secs_f64()).ceil() as usize);
    latencies.sort_unstable();
    Ok(Phase {
        quiet_p99_milliseconds: percentile_milliseconds(&latencies, 99),
        megabytes_per_second: (requests * BATCH_RECORDS * load::VALUE_BYTES) as f64 / 1e6 / seconds,
        broker_cores: cpu_seconds / seconds,
        failed_records: 0,
    })
}

/// The leader is the broker that accepts a first batch.
fn connect_to_leader(brokers: &BrokerProcesses, partition: i32, batch: &Batch) -> Result<Producer> {
    let connect = |id| -> Result<Producer> {
        let stream = TcpStream::connect(brokers.host(id)?.client)?;
        let mut producer = Producer::new(stream, WRITTEN, partition..partition + 1, batch)?;
        producer.produce()?;
        Ok(producer)
    };
    let connected = brokers.ids().into_iter().find_map(|id| connect(id).ok());
    connected.with_context(|| format!("no broker accepts a batch for {WRITTEN}-{partition}"))
}

fn run_spinning_producers(plan: &OverloadPlan, brokers: &BrokerProcesses, quiet: &SteadyProducer) -> Result<Phase> {
    let cpu_before = brokers.cpu_seconds()?;
    quiet.begin_window();
    let begun = Instant::now();
    let start = || {
        // On Linux this changes only the calling thread, and the threads that it starts.
        rustix::process::setpriority_process(None, 19)?;
        Ok(SaturatingProducers::start(PRODUCERS, &brokers.bootstrap(), WRITTEN, PARTITIONS))
    };
    let producers = std::thread::scope(|scope| join(scope.spawn(start)))?;
    std::thread::sleep(Duration::from_secs(plan.seconds));
    let window = quiet.window();
    let (acknowledged, failed) = producers.finish()?;
    let seconds = begun.elapsed().as_secs_f64();
    Ok(Phase {
        quiet_p99_milliseconds: window.latency(0.99)?.as_secs_f64() * 1e3,
        megabytes_per_second: acknowledged as f64 * load::VALUE_BYTES as f64 / 1e6 / seconds,
        broker_cores: (brokers.cpu_seconds()? - cpu_before) / seconds,
        failed_records: failed as usize + window.failed.len(),
    })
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
