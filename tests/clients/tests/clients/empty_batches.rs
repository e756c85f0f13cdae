// SPDX-License-Identifier: Apache-2.0
//! All clients read a log with the batches that a mirror leaves: empty ones with 2^30 offsets, segments that contain nothing else,
//! and clearing records.
//!
//! The test writes the segments itself. Each client reads with `read_committed`, once with one batch in each response and once with
//! whole segments, and prints the values.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::jars::{
    compile_classes, java, legacy_client_classpath, older_client_classpaths, older_node_modules, older_python,
};
use odradek_harness::{
    Broker, Flavor, Process, StartOptions, TIMEOUT, apache_kafka_classpath, checkout, eventually, kcat,
};
use odradek_records::{BatchBuilder, BatchOptions, Batches, ControlRecord, MirroredBatches};
use rdkafka::consumer::Consumer;
use rdkafka::{Message, Offset, TopicPartitionList};
use std::io::Write;
use std::process::Command;
use std::time::SystemTime;

use crate::franz_go;

const TOPIC: &str = "mirrored";
const FETCH_BYTES: [&str; 2] = ["1", "1000000"];
/// The offsets of the committed records. Each has its offset as its value.
const COMMITTED: [i64; 4] = [(3 << 30) + 1, (4 << 30) + 1, (9 << 30) + 2, (9 << 30) + 9];

/// What the source of the mirror has. The same producer aborts before a clearing record, and commits after it.
fn source_batches() -> Result<Vec<u8>> {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64;
    let batch = |options: BatchOptions, base_offset: i64, key: &[u8], value: &[u8]| {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..options });
        builder.append(now_ms, Some(key), Some(value), &[]);
        builder.build()
    };
    let record = |options, offset: i64| batch(options, offset, b"key", offset.to_string().as_bytes());
    let marker = |offset, marker: ControlRecord| {
        let (key, value) = marker.to_key_value().expect("it is a marker");
        batch(BatchOptions { control: true, ..BatchOptions::transactional(7, 0, -1) }, offset, &key, &value)
    };
    let (plain, transactional) = (BatchOptions::default(), BatchOptions::transactional(7, 0, 0));
    let [first, second, third, last] = COMMITTED;
    let batches = [
        BatchBuilder::clearing_record(first - 1, 0),
        record(plain, first),
        record(transactional, first + 1),
        record(plain, second),
        marker(third - 2, ControlRecord::Abort { coordinator_epoch: 0 }),
        BatchBuilder::clearing_record(third - 1, 0),
        record(transactional, third),
        marker(third + 1, ControlRecord::Commit { coordinator_epoch: 0 }),
        record(plain, last),
    ];
    Ok(batches.concat())
}

fn broker_with_gaps() -> Result<Broker> {
    let mut broker = Broker::start_with(Flavor::Odradek, StartOptions::default())?;
    native::create_topic(&broker.bootstrap(), TOPIC, 1, &[])?;
    broker.kill()?;
    let copied = MirroredBatches::from_response(&source_batches()?, i64::MAX, 0, 0)?.context("no batch")?;
    let mut segment = 0;
    for batch in Batches::new(copied.bytes()) {
        let batch = batch?;
        if batch.header.last_offset() - segment > i32::MAX.into() {
            segment = batch.header.base_offset;
        }
        let path = broker.partition_dir(TOPIC, 0).join(format!("{segment:020}.log"));
        std::fs::File::options().create(true).append(true).open(path)?.write_all(batch.bytes)?;
    }
    broker.launch()?;
    Ok(broker)
}

fn check_output(output: &str) -> Result<()> {
    ensure!(output.lines().eq(COMMITTED.map(|offset| offset.to_string())), "it has read {output:?}");
    Ok(())
}

/// Runs a program whose last arguments are the bootstrap servers, the topic and the size of a fetch.
fn check_program(name: &str, broker: &Broker, command: impl Fn() -> Result<Command>) -> Result<()> {
    for fetch_bytes in FETCH_BYTES {
        let (log, mut command) = (tempfile::NamedTempFile::new()?, command()?);
        command.args([&broker.bootstrap(), TOPIC, fetch_bytes]);
        let _reader = Process::start(name, command, log.path())?;
        let read = eventually(TIMEOUT, || {
            let output = std::fs::read_to_string(log.path())?;
            // Clients also print warnings.
            let values: Vec<_> = output.lines().filter(|line| line.parse::<i64>().is_ok()).collect();
            check_output(&values.join("\n")).context(output.clone())
        });
        read.with_context(|| format!("{name} with fetches of {fetch_bytes} bytes"))?;
    }
    Ok(())
}

#[test]
fn librdkafka_reads_beyond_empty_batches() -> Result<()> {
    let broker = broker_with_gaps()?;
    for fetch_bytes in FETCH_BYTES {
        let settings = [("isolation.level", "read_committed"), ("max.partition.fetch.bytes", fetch_bytes)];
        let (consumer, mut partitions) =
            (native::consumer(&broker.bootstrap(), "none", &settings)?, TopicPartitionList::new());
        partitions.add_partition_offset(TOPIC, 0, Offset::Beginning)?;
        consumer.assign(&partitions)?;
        for expected in COMMITTED {
            let offset = eventually(TIMEOUT, || Ok(consumer.poll(TIMEOUT).context("no record")??.offset()))?;
            ensure!(offset == expected, "it has read the offset {offset} instead of {expected}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs the older clients: make check-clients"]
fn java_python_node_and_kcat_read_beyond_empty_batches() -> Result<()> {
    let (broker, classes) = (broker_with_gaps()?, tempfile::tempdir()?);
    let mut versions = older_client_classpaths()?;
    for version in ["0.11.0.3", "1.1.1"] {
        versions.push((version.to_owned(), legacy_client_classpath(version)?));
    }
    versions.push(("of today".to_owned(), apache_kafka_classpath()?));
    for (version, mut jars) in versions {
        compile_classes(&jars, &["Reader"], classes.path())?;
        jars.push(classes.path().to_owned());
        check_program(&format!("Java {version}"), &broker, || {
            let mut command = java(&jars)?;
            command.arg("Reader");
            Ok(command)
        })?;
    }
    check_program("kafka-python", &broker, || {
        let mut command = Command::new(older_python()?);
        command.arg(checkout().join("tests/clients/python/reader.py"));
        Ok(command)
    })?;
    check_program("KafkaJS", &broker, || {
        let mut command = Command::new("node");
        command.arg(checkout().join("tests/clients/node/older/reader.js")).env("NODE_PATH", older_node_modules()?);
        Ok(command)
    })?;
    let arguments = ["-C", "-e", "-b", &broker.bootstrap(), "-t", TOPIC, "-X", "fetch.message.max.bytes=1"];
    check_output(&kcat::kcat(&arguments, &classes.path().join("kcat"))?).context("kcat")
}

#[test]
#[ignore = "needs Go: make check-clients"]
fn franz_go_and_sarama_read_beyond_empty_batches() -> Result<()> {
    let (broker, folder) = (broker_with_gaps()?, tempfile::tempdir()?);
    let franz_go = franz_go::build("./reader", folder.path())?;
    check_program("franz-go", &broker, || Ok(Command::new(&franz_go)))?;
    let (sarama, sources) = (folder.path().join("sarama"), checkout().join("tests/clients/go/sarama/reader"));
    let built = Command::new("go").args(["build", "-o"]).arg(&sarama).current_dir(sources).status()?;
    ensure!(built.success(), "go build failed");
    check_program("Sarama", &broker, || Ok(Command::new(&sarama)))
}
