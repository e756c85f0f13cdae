// SPDX-License-Identifier: Apache-2.0
//! The applications that move: Kafka's verifiable producer and consumer, which print each of their records.

use super::shell::{Shell, TIMEOUT, wait};
use anyhow::{Context, Result, ensure};
use odradek_harness::Process;
use serde::Deserialize;
use std::time::{SystemTime, UNIX_EPOCH};

const PER_SECOND: u32 = 100;

/// A record that a producer has written with an acknowledgement, or that a consumer has read.
#[derive(Debug, Deserialize)]
pub(super) struct Event {
    name: String,
    /// Milliseconds since 1970.
    pub(super) timestamp: u64,
    /// The number of the producer's run, a dot, and the number of the record in that run.
    pub(super) value: String,
}

/// One run of an application, from its start with the settings for a cluster until it is stopped.
pub(super) struct Run {
    process: Process,
    /// The name of its events.
    event: &'static str,
}

/// A run that was stopped. It has at least one event.
pub(super) struct Stopped {
    pub(super) events: Vec<Event>,
    /// Milliseconds since 1970.
    pub(super) at: u64,
}

impl Run {
    /// Starts a producer of `orders`, and waits for its first acknowledgement. `number` makes its values unique.
    pub(super) fn producer(shell: &Shell, settings: &str, number: u32) -> Result<Self> {
        // The tool disables retries, and so idempotence, which applications have by default.
        let file = format!("producer-{number}.properties");
        shell.write(&file, &format!("{}retries=1000000\nenable.idempotence=true\n", shell.read(settings)?))?;
        let options = format!("--throughput {PER_SECOND} --repeating-keys 17 --value-prefix {number}");
        let command = format!("kafka-verifiable-producer.sh {options}");
        Self::start(shell, &command, &file, &format!("producer-{number}.log"), "producer_send_success")
    }

    /// Starts a member of the group `billing`, and waits for its first record.
    pub(super) fn consumer(shell: &Shell, settings: &str, number: u32) -> Result<Self> {
        let command = "kafka-verifiable-consumer.sh --group-id billing --reset-policy earliest --verbose";
        Self::start(shell, command, settings, &format!("consumer-{number}.log"), "record_data")
    }

    fn start(shell: &Shell, command: &str, settings: &str, log: &str, event: &'static str) -> Result<Self> {
        let command = format!("{command} --topic orders {}", connection(shell, settings)?);
        let mut run = Self { process: shell.start(&command, log)?, event };
        wait(&format!("{log} has a record"), || {
            // A program that has exited ends the wait.
            let has_exited = run.process.check_running().is_err();
            ensure!(has_exited || !run.events()?.is_empty(), "{}", run.process.log_tail());
            Ok(())
        })?;
        run.process.check_running()?;
        Ok(run)
    }

    /// The events so far.
    pub(super) fn events(&self) -> Result<Vec<Event>> {
        let log = std::fs::read_to_string(self.process.log())?;
        let events = log.lines().filter_map(|line| serde_json::from_str::<Event>(line).ok());
        Ok(events.filter(|event| event.name == self.event).collect())
    }

    /// Stops the program. A producer waits for its acknowledgements, a consumer commits its offsets.
    pub(super) fn stop(mut self) -> Result<Stopped> {
        self.process.terminate(TIMEOUT)?;
        let at = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
        Ok(Stopped { events: self.events()?, at })
    }
}

impl Stopped {
    /// The time of the first event.
    pub(super) fn first(&self) -> u64 {
        self.events[0].timestamp
    }

    /// The seconds from the last event of this run to the first one of the next.
    pub(super) fn pause_until(&self, next: &Self) -> f64 {
        next.first().saturating_sub(self.events[self.events.len() - 1].timestamp) as f64 / 1000.0
    }
}

/// The options of Kafka's tools for the cluster and the account in a file.
pub(super) fn connection(shell: &Shell, settings: &str) -> Result<String> {
    let text = shell.read(settings)?;
    let servers = text.lines().find_map(|line| line.strip_prefix("bootstrap.servers=")).context("no addresses")?;
    Ok(format!("--bootstrap-server {servers} --command-config {settings}"))
}
