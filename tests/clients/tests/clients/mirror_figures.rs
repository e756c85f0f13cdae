// SPDX-License-Identifier: Apache-2.0
//! Measures mirrors, and prints each figure beside its goal. The tests fail only if records or partitions are missing, since the
//! figures depend on the machine. All programs share its processors.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::jars::{connect_classpath, java};
use odradek_harness::{
    Broker, BrokerProcesses, ClusterOptions, Flavor, Process, StartOptions, eventually, launched_by, program,
};
use rdkafka::message::Message;

use crate::exactly_once::topic::{Isolation, Topic};

const TIMEOUT: Duration = Duration::from_mins(10);
const PARTITIONS: i32 = 6;
const RECORD: [u8; 1000] = [b'x'; 1000];
/// The records of a run for the CPU time, which are 0.5 GB.
const BULK_RECORDS: u32 = 500_000;
/// The records of a run for the latency, which takes 30 s. The first third is a warm-up.
const PACED_RECORDS: u32 = 30_000;
const PACE: Duration = Duration::from_millis(1);
/// The partitions of each topic in the tests with many partitions.
const TOPIC_PARTITIONS: i32 = 100;
/// How long idle brokers are watched. It includes six rounds of a mirror's discovery.
const IDLE: Duration = Duration::from_secs(30);

/// MirrorMaker 2 with its defaults, except that it keeps the names of topics and finds new ones soon.
const MIRROR_MAKER: &str = "
clusters = old, new
old->new.enabled = true
old->new.topics = mm2.*
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor = -1
offset-syncs.topic.replication.factor = -1
checkpoints.topic.replication.factor = -1
heartbeats.topic.replication.factor = -1
config.storage.replication.factor = -1
offset.storage.replication.factor = -1
status.storage.replication.factor = -1
refresh.topics.interval.seconds = 5
";

#[expect(clippy::print_stdout, reason = "the figures are the result")]
fn report(figure: &str) {
    println!("figure: {figure}");
}

/// Runs `odradek mirror`, and returns its output.
fn mirror(bootstrap: &str, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    let output = command.arg("mirror").args(arguments).args(["-b", bootstrap]).output()?;
    ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Creates a mirror of the topics whose names begin with its own, and waits until this many of them have caught up.
fn start_mirror(source: &str, target: &str, name: &str, topics: usize) -> Result<()> {
    mirror(target, &["create", name, "--source", source, "--topic", &format!("{name}*")])?;
    eventually(TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        let mirroring = mirror(target, &["describe", name])?.matches(" Mirroring ").count();
        ensure!(mirroring == topics, "{mirroring} of {topics} topics have caught up");
        Ok(())
    })
}

fn create_topics(bootstrap: &str, prefix: &str, topics: usize) -> Result<()> {
    (0..topics)
        .try_for_each(|index| native::create_topic(bootstrap, &format!("{prefix}{index}"), TOPIC_PARTITIONS, &[]))
}

fn start_three_brokers() -> Result<BrokerProcesses> {
    let cluster_id = "TWlycm9yVGFyZ2V0MDAwMA".to_owned();
    BrokerProcesses::start_local(Flavor::Odradek, ClusterOptions { cluster_id, ..ClusterOptions::default() })
}

fn wait_for_records(bootstrap: &str, topic: &str, count: u32) -> Result<()> {
    eventually(TIMEOUT, || {
        // Each poll opens connections, which must not add much to the brokers' CPU time.
        std::thread::sleep(Duration::from_secs(1));
        let stored: i64 = native::topic_offsets(bootstrap, topic, PARTITIONS)?.iter().map(|(_, end)| end).sum();
        ensure!(stored >= count.into(), "{topic} has {stored} of {count} records");
        Ok(())
    })
}

/// Writes twice, and returns the CPU seconds for each GB of the second run, so that a JVM has compiled its code.
fn cpu_per_gigabyte(source: &str, target: &str, topic: &str, cpu_seconds: impl Fn() -> Result<f64>) -> Result<f64> {
    let (producer, mut used) = (RecordingProducer::new(source, &[])?, 0.0);
    for run in 1..=2 {
        let before = cpu_seconds()?;
        (0..BULK_RECORDS).try_for_each(|number| producer.send(topic, number, &number.to_be_bytes(), &RECORD))?;
        producer.flush()?;
        wait_for_records(target, topic, run * BULK_RECORDS)?;
        used = cpu_seconds()? - before;
    }
    Ok(used * 1e9 / f64::from(BULK_RECORDS) / RECORD.len() as f64)
}

/// The 99th percentile of the time from the source's acknowledgement until a consumer of the target has the record.
fn latency(source: &str, target: &str, name: &'static str) -> Result<Duration> {
    wait_for_records(target, name, 0)?;
    let producer = RecordingProducer::new(source, &[])?;
    let copy = Topic { bootstrap: target.to_owned(), name, partitions: PARTITIONS };
    let (consumer, begun) = (copy.reader(Isolation::Uncommitted)?, Instant::now());
    let (mut sent, mut received) = (0, std::collections::HashMap::new());
    while received.len() < PACED_RECORDS as usize {
        ensure!(begun.elapsed() < TIMEOUT, "{name}: only {} records have arrived", received.len());
        while sent < PACED_RECORDS && PACE * sent <= begun.elapsed() {
            producer.send(name, sent, &sent.to_be_bytes(), &RECORD)?;
            sent += 1;
        }
        if let Some(Ok(record)) = consumer.poll(PACE) {
            received.insert(u32::from_be_bytes(record.key().context("no key")?.try_into()?), Instant::now());
        }
    }
    producer.flush()?;
    let deliveries = producer.deliveries();
    let measured = deliveries.acknowledged.iter().filter(|record| record.number >= PACED_RECORDS / 3);
    let mut times: Vec<_> =
        measured.map(|record| received[&record.number].saturating_duration_since(record.at)).collect();
    times.sort();
    times.get(times.len() * 99 / 100).copied().context("no record was acknowledged")
}

/// Unlike the JVMs of other tests, this one has its optimising compiler and the heap of Kafka's start script.
fn start_mirror_maker(source: &str, target: &str, folder: &std::path::Path) -> Result<Process> {
    let file = folder.join("mirror-maker.properties");
    std::fs::write(&file, format!("{MIRROR_MAKER}old.bootstrap.servers = {source}\nnew.bootstrap.servers = {target}"))?;
    let mut command = java(&connect_classpath()?)?;
    command.args(["-Xmx2g", "org.apache.kafka.connect.mirror.MirrorMaker"]).arg(file);
    let command = launched_by(&["setpriv", "--pdeathsig", "KILL"].map(Into::into), command);
    Process::start("MirrorMaker", command, &folder.join("mirror-maker.log"))
}

#[test]
#[ignore = "measures for minutes: make check-mirror-figures"]
fn latency_and_cpu_beside_mirror_maker() -> Result<()> {
    let (kafka, brokers) = (Broker::start_with(Flavor::ApacheKafka, StartOptions::default())?, start_three_brokers()?);
    let (source, target) = (kafka.bootstrap(), brokers.bootstrap());
    for topic in ["copied-bulk", "copied-paced", "mm2-bulk", "mm2-paced"] {
        native::create_topic(&source, topic, PARTITIONS, &[])?;
    }
    native::create_replicated_topic(&target, "direct", PARTITIONS, 3, &[])?;
    let direct = cpu_per_gigabyte(&target, &target, "direct", || brokers.cpu_seconds())?;

    start_mirror(&source, &target, "copied", 2)?;
    let mirrored = cpu_per_gigabyte(&source, &target, "copied-bulk", || brokers.cpu_seconds())?;
    let p99 = latency(&source, &target, "copied-paced")?;
    report(&format!("at 1,000 records/s, the p99 latency through a mirror is {p99:.1?} (goal: 50 ms)"));
    mirror(&target, &["pause", "copied"])?;

    let folder = tempfile::tempdir()?;
    let process = start_mirror_maker(&source, &target, folder.path())?;
    wait_for_records(&target, "mm2-bulk", 0).with_context(|| process.log_tail())?;
    let jvm = cpu_per_gigabyte(&source, &target, "mm2-bulk", || Ok(process.usage()?.cpu_seconds))?;
    report(&format!("the p99 latency through MirrorMaker 2 is {:.1?}", latency(&source, &target, "mm2-paced")?));
    report(&format!(
        "for each GB, three brokers need {direct:.2} s of CPU with a producer and {mirrored:.2} s with a mirror; the process of \
         MirrorMaker 2 needs {jvm:.2} s, so the mirror adds {:.2} times as much (goal: 0.2)",
        (mirrored - direct) / jvm
    ));
    Ok(())
}

#[test]
#[ignore = "measures for minutes: make check-mirror-figures"]
fn a_thousand_partitions_are_promoted_and_failed_over() -> Result<()> {
    const TOPICS: usize = 10;
    let (source, brokers) = (Broker::start_with(Flavor::Odradek, StartOptions::default())?, start_three_brokers()?);
    let (source, target) = (source.bootstrap(), brokers.bootstrap());
    // A key for each record reaches nearly all partitions.
    let write = |producer: &RecordingProducer, prefix: &str| {
        for (index, number) in (0..TOPICS).flat_map(|index| (0..1000_u32).map(move |number| (index, number))) {
            producer.send(&format!("{prefix}{index}"), number, &number.to_be_bytes(), b"record")?;
        }
        producer.flush()?;
        let failed = &producer.deliveries().failed;
        ensure!(failed.is_empty(), "records failed: {:?}", failed.first());
        Ok(())
    };
    for (name, command, goal) in [("moved", &["promote"][..], 20), ("standby", &["failover", "--yes"], 5)] {
        create_topics(&source, name, TOPICS)?;
        start_mirror(&source, &target, name, TOPICS)?;
        write(&RecordingProducer::new(&source, &[])?, name)?;
        let begun = Instant::now();
        mirror(&target, &[command, &[name]].concat())?;
        let returned = begun.elapsed();
        write(&RecordingProducer::new(&target, &[])?, name)?;
        report(&format!(
            "`mirror {}` of 1,000 partitions returns after {returned:.1?}, and a new producer has written to them after {:.1?} \
             (goal: {goal} s)",
            command[0],
            begun.elapsed()
        ));
    }
    Ok(())
}

/// The share of a processor and the MiB of private memory that an idle broker needs.
fn idle_usage(broker: &Broker) -> Result<(f64, f64)> {
    // The work of the creation ends meanwhile.
    std::thread::sleep(IDLE);
    let before = broker.usage()?.cpu_seconds;
    std::thread::sleep(IDLE);
    let usage = broker.usage()?;
    Ok(((usage.cpu_seconds - before) / IDLE.as_secs_f64(), usage.private_bytes as f64 / f64::from(1 << 20)))
}

#[test]
#[ignore = "measures for minutes: make check-mirror-figures"]
fn ten_thousand_idle_partitions_beside_ordinary_ones() -> Result<()> {
    const TOPICS: usize = 100;
    let start = || Broker::start_with(Flavor::Odradek, StartOptions::default());
    let (source, target) = (start()?, start()?);
    create_topics(&source.bootstrap(), "idle", TOPICS)?;
    // Before it has a mirror, the source is the broker with ordinary partitions.
    let (cpu, memory) = idle_usage(&source)?;
    start_mirror(&source.bootstrap(), &target.bootstrap(), "idle", TOPICS)?;
    let (mirrored_cpu, mirrored_memory) = idle_usage(&target)?;
    report(&format!(
        "on one broker, 10,000 idle partitions need {:.2} % of a processor and {memory:.0} MiB; mirrored ones need {:.2} % and \
         {mirrored_memory:.0} MiB, which is {:.2} and {:.2} times as much (goal: 1.5)",
        cpu * 100.0,
        mirrored_cpu * 100.0,
        mirrored_cpu / cpu,
        mirrored_memory / memory
    ));
    Ok(())
}
