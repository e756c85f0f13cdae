// SPDX-License-Identifier: Apache-2.0
//! Two instances of a Spring Boot application with a listener that writes in transactions. One of them is killed.

use crate::exactly_once::copied_topic::CopiedTopic;
use anyhow::Result;
use odradek_harness::{Broker, Flavor, Process, StartOptions, programs};
use std::path::Path;

const RECORDS: u32 = 20_000;
const PARTITIONS: i32 = 4;

fn start(copy: &CopiedTopic, instance: &str, consumer_setting: &str, folder: &Path) -> Result<Process> {
    let settings = [
        format!("--spring.kafka.bootstrap-servers={}", copy.original.bootstrap),
        format!("--spring.kafka.producer.transaction-id-prefix={instance}-"),
        format!("--copy.original={}", copy.original.name),
        format!("--copy.topic={}", copy.copy.name),
        "--spring.kafka.consumer.auto-offset-reset=earliest".to_owned(),
        "--spring.kafka.consumer.isolation-level=read_committed".to_owned(),
        "--spring.kafka.consumer.max-poll-records=200".to_owned(),
        format!("--spring.kafka.consumer.properties.{consumer_setting}"),
        "--spring.kafka.listener.type=batch".to_owned(),
    ];
    programs::start_spring(&settings.each_ref().map(String::as_str), &folder.join(format!("{instance}.log")))
}

#[test]
#[ignore = "takes minutes: make check-exactly-once-frameworks"]
fn spring_copies_each_record_once_although_an_instance_is_killed() -> Result<()> {
    // A killed member holds its partitions until its session ends, by default for 45 s.
    check_copy(&[], "session.timeout.ms=6000")
}

pub(crate) fn check_copy(broker_settings: &'static [(&str, &str)], consumer_setting: &str) -> Result<()> {
    let options = StartOptions { settings: broker_settings, has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    let copy = CopiedTopic::create(&broker.bootstrap(), PARTITIONS, 1, RECORDS)?;
    let folder = tempfile::tempdir()?;
    let start = |instance| start(&copy, instance, consumer_setting, folder.path());
    let (mut killed, mut other) = (start("first")?, start("second")?);
    copy.wait_for_a_third(|| killed.check_running().and_then(|()| other.check_running()))?;
    killed.kill();
    copy.check(|| other.check_running())
}
