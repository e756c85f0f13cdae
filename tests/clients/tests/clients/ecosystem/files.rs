// SPDX-License-Identifier: Apache-2.0
//! Kafka Connect copies a file through a topic, and continues after a restart with what its internal topics say.

use anyhow::{Result, ensure};
use odradek_client_tests::connect::{ConnectWorker, INTERNAL_TOPICS, WorkerOptions};
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions};
use serde_json::json;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

const TOPIC: &str = "lines";
/// Timeout of each step. Most takes the start of a worker, which has its own.
const TIMEOUT: Duration = Duration::from_mins(1);
const OPTIONS: WorkerOptions = WorkerOptions { replicas: 1, has_databases: false, is_exactly_once: false };

/// Waits until the file has exactly these lines.
fn wait_for_lines(worker: &mut ConnectWorker, file: &Path, expected: &str) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let lines = std::fs::read_to_string(file).unwrap_or_default();
        if lines == expected {
            return Ok(());
        }
        worker.check_running()?;
        ensure!(
            Instant::now() < deadline && expected.starts_with(&lines),
            "{} bytes of {} copied, and then {:?}; worker: {}",
            lines.len(),
            expected.len(),
            lines.lines().last(),
            worker.log_tail()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
#[ignore = "needs Java: make test-all"]
fn connect_copies_a_file_and_continues_after_a_restart() -> Result<()> {
    let options = StartOptions { has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    let folder = tempfile::tempdir()?;
    let (source, target) = (folder.path().join("source.txt"), folder.path().join("target.txt"));
    let lines = |numbers: Range<u32>| numbers.map(|number| format!("line {number}\n")).collect::<Vec<_>>().concat();
    std::fs::write(&source, lines(0..1_000))?;
    native::create_topic(&broker.bootstrap(), TOPIC, 1, &[])?;

    let mut worker = ConnectWorker::start(&broker.bootstrap(), OPTIONS, folder.path())?;
    let text = "org.apache.kafka.connect.storage.StringConverter";
    let source_settings = json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "file": source, "topic": TOPIC, "key.converter": text, "value.converter": text,
    });
    worker.create("source", &source_settings, TIMEOUT)?;
    let sink_settings = json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "file": target, "topics": TOPIC, "key.converter": text, "value.converter": text,
    });
    worker.create("sink", &sink_settings, TIMEOUT)?;
    wait_for_lines(&mut worker, &target, &lines(0..1_000))?;
    for topic in INTERNAL_TOPICS {
        let policy = native::topic_setting(&broker.bootstrap(), topic, "cleanup.policy")?;
        ensure!(policy == "compact", "topic {topic} has cleanup.policy={policy}");
    }

    // A new worker finds the connectors and their offsets in the internal topics.
    worker.stop()?;
    File::options().append(true).open(&source)?.write_all(lines(1_000..2_000).as_bytes())?;
    let mut worker = ConnectWorker::start(&broker.bootstrap(), OPTIONS, folder.path())?;
    wait_for_lines(&mut worker, &target, &lines(0..2_000))?;
    let (start, end) = native::offsets(&broker.bootstrap(), TOPIC, 0)?;
    ensure!((start, end) == (0, 2_000), "the topic has the offsets {start} to {end}");
    worker.stop()
}
