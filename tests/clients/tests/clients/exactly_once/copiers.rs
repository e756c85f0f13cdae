// SPDX-License-Identifier: Apache-2.0
//! Two `TransactionalMessageCopier` of Apache Kafka copy a topic as a group, abort a third of their transactions, and one of
//! them is killed. The copy must have each record once, in the order of the original.

use crate::exactly_once::copied_topic::CopiedTopic;
use anyhow::{Result, ensure};
use odradek_client_tests::kills;
use odradek_harness::{Broker, Flavor, Process, StartOptions, programs};
use std::path::Path;
use std::time::Duration;

/// More than the two members and a killed one, since a copier that gets no partition exits.
pub(super) const PARTITIONS: i32 = 6;
/// Timeout of each step.
const TIMEOUT: Duration = Duration::from_mins(5);

fn start_copier(copy: &CopiedTopic, id: u32, folder: &Path) -> Result<Process> {
    let (name, partition) = (format!("copier-{id}"), "-1");
    let arguments = [
        ["--broker-list", &copy.original.bootstrap],
        ["--input-topic", copy.original.name],
        ["--output-topic", copy.copy.name],
        ["--input-partition", partition],
        ["--consumer-group", "copiers"],
        ["--transactional-id", &name],
        ["--transaction-size", "100"],
        ["--transaction-timeout", "10000"],
    ];
    let options = ["--group-mode", "--use-group-metadata", "--enable-random-aborts"];
    let arguments: Vec<&str> = arguments.into_iter().flatten().chain(options).collect();
    let log = folder.join(format!("{name}.log"));
    programs::start_tool("org.apache.kafka.tools.TransactionalMessageCopier", &arguments, &log)
}

pub(super) fn check_copiers(copy: &CopiedTopic) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let start = |id| start_copier(copy, id, folder.path());
    let (mut killed, mut other) = (start(0)?, start(1)?);
    copy.wait_for_a_third(|| killed.check_running().and_then(|()| other.check_running()))?;
    killed.kill();
    for mut copier in [start(0)?, other] {
        let status = copier.wait(TIMEOUT)?;
        ensure!(status.success(), "a copier exited with {status}: {}", copier.log_tail());
    }
    copy.check(|| Ok(()))
}

#[test]
#[ignore = "needs Java: make test-all"]
fn records_are_copied_once_although_a_copier_is_killed() -> Result<()> {
    let options = StartOptions { has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    check_copiers(&CopiedTopic::create(&broker.bootstrap(), PARTITIONS, 1, 6_000)?)
}

#[test]
#[ignore = "takes minutes: make check-exactly-once"]
fn records_are_copied_once_while_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers()?;
    // Before the first kill: librdkafka does not retry CreateTopics after NOT_CONTROLLER.
    let copy = CopiedTopic::create(&brokers.bootstrap(), PARTITIONS, 3, 20_000)?;
    kills::kill_during(&mut brokers, || check_copiers(&copy))
}
