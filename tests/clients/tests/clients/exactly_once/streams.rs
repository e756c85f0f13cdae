// SPDX-License-Identifier: Apache-2.0
//! Programs on Kafka Streams with `processing.guarantee=exactly_once_v2`, which are killed and started again while brokers are
//! killed.

use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::kills;
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_harness::{Process, programs};
use rdkafka::message::Message;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// Timeout of each step.
const TIMEOUT: Duration = Duration::from_mins(5);
const LINES: u32 = 3_000;
/// All lines take a minute, so that brokers are killed meanwhile.
const LINE_INTERVAL: Duration = Duration::from_millis(20);
const PARTITIONS: i32 = 3;

/// Topics of `StreamsSmokeTest`, each with five partitions.
const SMOKE_TEST_TOPICS: [&str; 14] = [
    "echo",
    "data",
    "min",
    "min-suppressed",
    "min-raw",
    "max",
    "sum",
    "sws-raw",
    "sws-suppressed",
    "dif",
    "cnt",
    "avg",
    "wcnt",
    "tagg",
];
/// The driver writes for 90 s and verifies for 16 minutes at most.
const DRIVER_TIMEOUT: Duration = Duration::from_mins(20);
/// When the processor is killed.
const PROCESSOR_RUN: Duration = Duration::from_secs(40);

/// A program on Kafka Streams, with its settings, state and log in a folder.
struct StreamsProgram<'a> {
    main_class: &'a str,
    folder: &'a Path,
}

impl<'a> StreamsProgram<'a> {
    fn new(main_class: &'a str, bootstrap: &str, folder: &'a Path) -> Result<Self> {
        // A killed member holds its partitions until its session ends, by default for 45 s.
        let settings = format!(
            "bootstrap.servers={bootstrap}\n\
             processing.guarantee=exactly_once_v2\n\
             replication.factor=3\n\
             session.timeout.ms=10000\n\
             state.dir={}\n",
            folder.join("state").display()
        );
        std::fs::write(folder.join("streams.properties"), settings)?;
        Ok(Self { main_class, folder })
    }

    fn start(&self, command: &[&str]) -> Result<Process> {
        let file = self.folder.join("streams.properties");
        let mut arguments = vec![file.to_str().context("temporary folder's name")?];
        arguments.extend(command);
        let name = command.first().unwrap_or(&"streams");
        programs::start_streams(self.main_class, &arguments, &self.folder.join(format!("{name}.log")))
    }
}

/// Each line has a frequent word, a rarer one and a rare one.
fn words(line: u32) -> [String; 3] {
    [format!("a{}", line % 7), format!("b{}", line % 101), format!("c{}", line % 997)]
}

/// All counts of each word, in the order of the log.
fn read_counts(output: &Topic) -> Result<BTreeMap<String, Vec<i64>>> {
    let mut counts: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    output.read(Isolation::Committed, TIMEOUT, |message| {
        let word = std::str::from_utf8(message.key().context("no key")?)?;
        let count = i64::from_be_bytes(message.payload().context("no value")?.try_into()?);
        counts.entry(word.to_owned()).or_default().push(count);
        Ok(())
    })?;
    Ok(counts)
}

#[expect(clippy::print_stdout, reason = "the size of the run")]
fn check_word_count(input: &Topic, output: &Topic) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let program = "org.apache.kafka.streams.examples.wordcount.WordCountDemo";
    let program = StreamsProgram::new(program, &input.bootstrap, folder.path())?;
    let mut running = program.start(&[])?;
    let producer = RecordingProducer::new(&input.bootstrap, &[])?;
    let mut expected: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for line in 0..LINES {
        let words = words(line);
        producer.send(input.name, line, line.to_string().as_bytes(), words.join(" ").as_bytes())?;
        for word in words {
            let counts = expected.entry(word).or_default();
            counts.push(counts.len() as i64 + 1);
        }
        std::thread::sleep(LINE_INTERVAL);
        if line % 1_000 == 999 {
            running.check_running()?;
            running.kill();
            running = program.start(&[])?;
        }
    }
    producer.flush()?;
    let failed = &producer.deliveries().failed;
    ensure!(failed.is_empty(), "lines failed: {:?}", failed.first());
    let (deadline, total) = (Instant::now() + TIMEOUT, LINES as usize * 3);
    let counts = loop {
        let counts = read_counts(output)?;
        let read: usize = counts.values().map(Vec::len).sum();
        if read >= total {
            break counts;
        }
        running.check_running()?;
        ensure!(Instant::now() < deadline, "{read} of {total} counts within {TIMEOUT:?}: {}", running.log_tail());
        std::thread::sleep(Duration::from_secs(1));
    };
    for (word, expected) in &expected {
        let counts = counts.get(word).with_context(|| format!("{word} was not counted"))?;
        ensure!(counts == expected, "{word} was counted as {counts:?}");
    }
    ensure!(counts.len() == expected.len(), "{} words counted, not {}", counts.len(), expected.len());
    println!("{total} counts of {} words are exact", counts.len());
    Ok(())
}

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn word_count_demo_counts_each_word_once_while_it_and_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers()?;
    let [input, output] = ["streams-plaintext-input", "streams-wordcount-output"].map(|name| Topic {
        bootstrap: brokers.bootstrap(),
        name,
        partitions: PARTITIONS,
    });
    for topic in [&input, &output] {
        native::create_replicated_topic(&topic.bootstrap, topic.name, PARTITIONS, 3, &[])?;
    }
    kills::kill_during(&mut brokers, || check_word_count(&input, &output))
}

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn streams_smoke_test_succeeds_while_its_processor_and_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers()?;
    let bootstrap = brokers.bootstrap();
    for topic in SMOKE_TEST_TOPICS {
        native::create_replicated_topic(&bootstrap, topic, 5, 3, &[])?;
    }
    let folder = tempfile::tempdir()?;
    let program = StreamsProgram::new("org.apache.kafka.streams.tests.StreamsSmokeTest", &bootstrap, folder.path())?;
    kills::kill_during(&mut brokers, || {
        let (mut processor, mut driver) = (program.start(&["process"])?, program.start(&["run"])?);
        std::thread::sleep(PROCESSOR_RUN);
        processor.check_running()?;
        processor.kill();
        let mut processor = program.start(&["process"])?;
        let status = driver.wait(DRIVER_TIMEOUT)?;
        let output = std::fs::read_to_string(driver.log())?;
        let is_success = status.success() && output.lines().any(|line| line == "SUCCESS");
        ensure!(is_success, "{}\nprocessor: {}", driver.log_tail(), processor.log_tail());
        processor.check_running()
    })
}
