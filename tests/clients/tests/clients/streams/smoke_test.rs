// SPDX-License-Identifier: Apache-2.0
//! `StreamsSmokeTest`, which has windows and joins. Its driver writes the input and verifies the output.

use super::program::{Instance, StreamsProgram};
use anyhow::{Result, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::BrokerProcesses;
use std::time::Duration;

pub(crate) const GROUP: &str = "SmokeTest";
const DRIVER: StreamsProgram =
    StreamsProgram { main_class: "org.apache.kafka.streams.tests.StreamsSmokeTest", arguments: &["run"] };
const PROCESSOR: StreamsProgram = StreamsProgram { arguments: &["process"], ..DRIVER };
const TOPICS: [&str; 14] = [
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
/// When a processor is killed.
const PROCESSOR_RUN: Duration = Duration::from_secs(40);

/// Kills one of two processors, and brokers.
pub(crate) fn check_with_kills(brokers: &mut BrokerProcesses, protocol: &str) -> Result<()> {
    let bootstrap = brokers.bootstrap();
    for topic in TOPICS {
        native::create_replicated_topic(&bootstrap, topic, 5, 3, &[])?;
    }
    kills::kill_during(brokers, || {
        let mut processors = [PROCESSOR.start(&bootstrap, protocol)?, PROCESSOR.start(&bootstrap, protocol)?];
        let mut driver = DRIVER.start(&bootstrap, "")?;
        std::thread::sleep(PROCESSOR_RUN);
        processors[0].kill()?;
        processors[0].start_again()?;
        let status = driver.process.wait(DRIVER_TIMEOUT)?;
        processors.iter_mut().try_for_each(Instance::check_running)?;
        let is_success = status.success() && driver.output()?.lines().any(|line| line == "SUCCESS");
        ensure!(is_success, "{}\nprocessor: {}", driver.process.log_tail(), processors[0].process.log_tail());
        Ok(())
    })
}
