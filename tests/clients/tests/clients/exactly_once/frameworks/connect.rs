// SPDX-License-Identifier: Apache-2.0
//! Kafka Connect with `exactly.once.source.support=enabled` copies a file to a topic. Its worker is killed.

use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::connect::{ConnectWorker, WorkerOptions};
use odradek_client_tests::native;
use odradek_harness::{Broker, Flavor, StartOptions};
use rdkafka::message::Message;
use serde_json::json;
use std::time::{Duration, Instant};

const LINES: u32 = 20_000;
/// Lines of a transaction.
const BATCH: u32 = 50;
const KILLS: u32 = 3;
/// Timeout of each step.
const TIMEOUT: Duration = Duration::from_mins(3);

/// Waits until the topic has at least this number of records. Markers count as records.
fn wait_for_records(worker: &mut ConnectWorker, topic: &Topic, records: u32) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while native::offsets(&topic.bootstrap, topic.name, 0)?.1 < i64::from(records) {
        worker.check_running()?;
        ensure!(Instant::now() < deadline, "less than {records} records within {TIMEOUT:?}: {}", worker.log_tail());
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn read(topic: &Topic) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    topic.read(Isolation::Committed, TIMEOUT, |message| {
        lines.push(std::str::from_utf8(message.payload().context("no value")?)?.to_owned());
        Ok(())
    })?;
    Ok(lines)
}

#[test]
#[ignore = "takes minutes: make check-exactly-once-frameworks"]
fn connect_copies_each_line_once_although_its_worker_is_killed() -> Result<()> {
    let options = StartOptions { has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    let topic = Topic { bootstrap: broker.bootstrap(), name: "lines", partitions: 1 };
    native::create_topic(&topic.bootstrap, topic.name, topic.partitions, &[])?;
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("source.txt");
    let lines: Vec<String> = (0..LINES).map(|number| format!("line {number}")).collect();
    std::fs::write(&file, lines.join("\n") + "\n")?;

    let options = WorkerOptions { replicas: 1, has_databases: false, is_exactly_once: true };
    let mut worker = ConnectWorker::start(&topic.bootstrap, options, folder.path())?;
    let text = "org.apache.kafka.connect.storage.StringConverter";
    let settings = json!({
        "connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "exactly.once.support": "required",
        "file": file, "topic": topic.name, "batch.size": BATCH, "key.converter": text, "value.converter": text,
    });
    worker.create("source", &settings, TIMEOUT)?;
    for kill in 1..=KILLS {
        wait_for_records(&mut worker, &topic, LINES / (KILLS + 1) * kill)?;
        worker.kill();
        worker = ConnectWorker::start(&topic.bootstrap, options, folder.path())?;
    }
    wait_for_records(&mut worker, &topic, LINES)?;
    // Markers count as records above, so the last lines may still be missing.
    let deadline = Instant::now() + TIMEOUT;
    let copied = loop {
        let copied = read(&topic)?;
        if copied.len() >= lines.len() {
            break copied;
        }
        ensure!(
            Instant::now() < deadline,
            "{} of {LINES} lines within {TIMEOUT:?}: {}",
            copied.len(),
            worker.log_tail()
        );
        std::thread::sleep(Duration::from_millis(500));
    };
    let difference = lines.iter().zip(&copied).find(|(line, copied)| line != copied);
    ensure!(copied == lines, "{} lines copied of {LINES}, first difference {difference:?}", copied.len());
    worker.stop()
}
