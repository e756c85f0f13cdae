// SPDX-License-Identifier: Apache-2.0
//! Clients that fail with Kafka 4, or that it no longer supports: producers from before Kafka 0.11, consumers from before
//! Kafka 2.1, and NestJS.
//!
//! Each client's program gets a name and some codecs. For each codec it writes the same [`RECORDS`] records to the topic
//! `NAME-CODEC`, which does not exist yet. [`key`], [`value`] and [`timestamp`] define the records. A program that can read then
//! reads all its topics in the group `NAME`, and commits the offsets.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::jars::{compile_classes, java, legacy_client_classpath, older_node_modules, older_python};
use odradek_harness::{Broker, DevCluster, Flavor, Process, StartOptions, checkout, eventually};
use rdkafka::consumer::Consumer;
use rdkafka::{Message, Offset, TopicPartitionList};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

/// A run takes some seconds, unless it has to compile Sarama.
const RUN_TIMEOUT: Duration = Duration::from_mins(5);
const RECORDS: i64 = 100;
/// In the order of their ids.
const CODECS: [&str; 4] = ["none", "gzip", "snappy", "lz4"];
/// Positions in a stored batch.
const MAGIC_AT: usize = 16;
const CODEC_AT: usize = 22;

fn key(number: i64) -> Option<String> {
    (number % 10 != 3).then(|| format!("key-{number}"))
}

/// Together the values are larger than a block of any codec.
fn value(number: i64) -> Option<String> {
    (number % 10 != 7).then(|| format!("value-{number}").repeat(3 * number as usize + 1))
}

/// The timestamps are not in order.
fn timestamp(number: i64) -> i64 {
    1_700_000_000_000 + number * 37 % 100
}

fn now_ms() -> Result<i64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as i64)
}

/// Runs a client to its end, and returns its output.
fn run(name: &str, command: Command) -> Result<String> {
    let log = tempfile::NamedTempFile::new()?;
    let mut client = Process::start(name, command, log.path())?;
    let status = client.wait(RUN_TIMEOUT)?;
    let output = std::fs::read_to_string(log.path())?;
    ensure!(status.success(), "{name}: {output}");
    Ok(output)
}

/// One run of a client's program.
struct Case<'a> {
    name: String,
    /// The version of Produce that the client sends. Clients of version 3 and later also read.
    produce_version: u8,
    codecs: &'a [&'a str],
}

impl Case<'_> {
    /// Runs the program, with the name and the codecs as its last arguments, and checks what it has left in the broker.
    fn check(&self, broker: &Broker, mut command: Command) -> Result<()> {
        let legacy_requests = || -> Result<Vec<f64>> {
            let series = |version| format!("odradek_legacy_produce_requests_total{{version=\"{version}\"}}");
            (0..3).map(|version| broker.metric(&series(version))).collect()
        };
        let (before, started_ms) = (legacy_requests()?, now_ms()?);
        command.arg(&self.name).args(self.codecs);
        run(&self.name, command).with_context(|| broker.log())?;
        let after = legacy_requests()?;
        let used: Vec<u8> =
            (0..3).filter(|&version| after[usize::from(version)] > before[usize::from(version)]).collect();
        let expected = Vec::from_iter(Some(self.produce_version).filter(|version| *version < 3));
        ensure!(used == expected, "{} used the legacy versions {used:?}", self.name);
        for codec in self.codecs {
            let topic = format!("{}-{codec}", self.name);
            self.check_records(broker, &topic, started_ms).context(topic.clone())?;
            let segment = std::fs::read(broker.partition_dir(&topic, 0).join(format!("{:020}.log", 0)))?;
            ensure!(
                segment[MAGIC_AT] == 2 && CODECS[usize::from(segment[CODEC_AT] & 7)] == *codec,
                "the batch of {topic}"
            );
            if self.produce_version >= 3 {
                let committed = native::committed_offsets(&broker.bootstrap(), &self.name, &topic, 1)?;
                ensure!(committed == [Some(RECORDS)], "{topic}: {committed:?}");
            }
        }
        Ok(())
    }

    /// Reads a topic with librdkafka.
    fn check_records(&self, broker: &Broker, topic: &str, started_ms: i64) -> Result<()> {
        let consumer = native::consumer(&broker.bootstrap(), "modern", &[("check.crcs", "true")])?;
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
        consumer.assign(&partitions)?;
        for number in 0..RECORDS {
            let record = eventually(RUN_TIMEOUT, || consumer.poll(RUN_TIMEOUT).context("no record"))??;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let read = (record.offset(), record.key().map(text), record.payload().map(text));
            ensure!(read == (number, key(number), value(number)), "record {number} is {read:?}");
            // Format 0 has no timestamps, so its records get the time of their arrival.
            let expected =
                if self.produce_version < 2 { started_ms..=now_ms()? } else { timestamp(number)..=timestamp(number) };
            let read = record.timestamp().to_millis().context("no timestamp")?;
            ensure!(expected.contains(&read), "record {number} has the timestamp {read} instead of {expected:?}");
        }
        ensure!(native::offsets(&broker.bootstrap(), topic, 0)? == (0, RECORDS), "the topic has further records");
        Ok(())
    }
}

/// Compiles `LegacyClient.java` for one version of the Java client, and returns a function that makes its commands.
fn java_client(version: &str, folder: &Path) -> Result<impl Fn(&Path, bool) -> Result<Command>> {
    let mut jars = legacy_client_classpath(version)?;
    let classes = folder.join(version);
    compile_classes(&jars, &["LegacyClient"], &classes)?;
    jars.push(classes);
    Ok(move |settings: &Path, reads: bool| {
        let mut command = java(&jars)?;
        command.arg("LegacyClient").arg(settings).arg(if reads { "write-and-read" } else { "write" });
        Ok(command)
    })
}

#[test]
#[ignore = "needs the older clients: make check-clients"]
fn java_writes_from_version_0_9_and_reads_in_a_group_from_0_11() -> Result<()> {
    let (broker, folder) = (Broker::start()?, tempfile::tempdir()?);
    let settings = folder.path().join("client.properties");
    std::fs::write(&settings, format!("bootstrap.servers={}\n", broker.bootstrap()))?;
    // Version 0.9 writes the wrong checksum into the header of an LZ4 frame.
    for (version, produce_version) in [("0.9.0.1", 1), ("0.10.2.2", 2), ("0.11.0.3", 3), ("1.1.1", 5)] {
        let command = java_client(version, folder.path())?(&settings, produce_version >= 3)?;
        Case { name: format!("java-{version}"), produce_version, codecs: &CODECS }.check(&broker, command)?;
    }
    Ok(())
}

/// Before Kafka 1.0, a client sends version 0 of SaslHandshake, and then its tokens without a request header.
#[test]
#[ignore = "needs the older clients: make check-clients"]
fn java_writes_and_reads_with_sasl() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut clients = Vec::new();
    for (version, reads) in [("0.10.2.2", false), ("0.11.0.3", true), ("1.1.1", true)] {
        clients.push((version, reads, java_client(version, folder.path())?));
    }
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        let security =
            ["--security-protocol", "SASL_PLAINTEXT", "--sasl-mechanism", mechanism].map(String::from).into();
        let broker = Broker::start_with(Flavor::Odradek, StartOptions { security, ..StartOptions::default() })?;
        let settings = folder.path().join("client.properties");
        let login = std::fs::read_to_string(broker.client_properties())?;
        std::fs::write(&settings, format!("{login}\nbootstrap.servers={}\n", broker.bootstrap()))?;
        for (version, reads, client) in &clients {
            let mut command = client(&settings, *reads)?;
            command.args([version, "gzip"]);
            let output = run(&format!("Java {version} with {mechanism}"), command).with_context(|| broker.log())?;
            ensure!(output.contains("read 100 records") == *reads, "{version} with {mechanism}: {output}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs the older clients: make check-clients"]
fn kafka_python_writes_with_each_old_api_version() -> Result<()> {
    let broker = Broker::start()?;
    for (version, produce_version) in [("0.8.2", 0), ("0.9", 1), ("0.10", 2), ("0.11", 3)] {
        let mut command = Command::new(older_python()?);
        command.arg(checkout().join("tests/clients/python/legacy_client.py")).args([&broker.bootstrap(), version]);
        Case { name: format!("python-{version}"), produce_version, codecs: &CODECS[..3] }.check(&broker, command)?;
    }
    Ok(())
}

/// Sarama writes Snappy without Xerial's framing.
#[test]
#[ignore = "needs Go: make check-clients"]
fn sarama_writes_with_its_oldest_settings() -> Result<()> {
    let (broker, folder) = (Broker::start()?, tempfile::tempdir()?);
    let (program, mut build) = (folder.path().join("sarama"), Command::new("go"));
    build.args(["build", "-o"]).arg(&program).current_dir(checkout().join("tests/clients/go/sarama"));
    run("go build", build)?;
    // Sarama allows LZ4 from 0.10 on.
    for (version, produce_version, codecs) in
        [("0.8.2.0", 0, &CODECS[..3]), ("0.10.0.0", 2, &CODECS), ("0.11.0.0", 3, &CODECS)]
    {
        let mut command = Command::new(&program);
        command.args([&broker.bootstrap(), version]);
        Case { name: format!("sarama-{version}"), produce_version, codecs }.check(&broker, command)?;
    }
    Ok(())
}

fn node(script: &str, bootstrap: &str) -> Result<Command> {
    let mut command = Command::new("node");
    command.arg(checkout().join("tests/clients/node/older").join(script)).arg(bootstrap);
    command.env("NODE_PATH", older_node_modules()?);
    Ok(command)
}

#[test]
#[ignore = "needs the older clients: make check-clients"]
fn kafka_node_writes() -> Result<()> {
    let broker = Broker::start()?;
    let command = node("kafka-node.js", &broker.bootstrap())?;
    Case { name: "kafka-node".to_owned(), produce_version: 2, codecs: &CODECS[..2] }.check(&broker, command)
}

/// NestJS 11 crashes after `UNKNOWN_TOPIC_OR_PARTITION`. This version logs the error and retries, so its output is checked too.
#[test]
#[ignore = "needs the older clients: make check-clients"]
fn nestjs_starts_before_its_topics_exist() -> Result<()> {
    let cluster = DevCluster::start(3, &[])?;
    let output = run("NestJS", node("nestjs.js", &cluster.bootstrap())?)?;
    ensure!(output.contains("replies: 14, 49") && !output.contains("does not host this topic"), "{output}");
    Ok(())
}
