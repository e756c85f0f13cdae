// SPDX-License-Identifier: Apache-2.0
//! Each client in a consumer group on one broker. The numbers of partitions are those with Apache Kafka.

use super::group::{BROKER_SETTINGS, Client, Group, Protocol};
use super::load::Load;
use crate::exactly_once::frameworks::spring;
use crate::franz_go;
use anyhow::{Context, Result};
use odradek_client_tests::{RecordPlan, Tally, native};
use odradek_harness::tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER};
use odradek_harness::{Broker, JavaTools};

const TOPIC: &str = "events";
const PARTITIONS: i32 = 6;
const LIBRDKAFKA: Client<'static> = Client::Librdkafka(Protocol::Consumer);

fn check_with_load(steps: impl FnOnce(&mut Group) -> Result<()>) -> Result<()> {
    let broker = Broker::start()?;
    let mut group = Group::new(&broker.bootstrap(), "readers")?;
    let load = Load::start(&group, TOPIC, PARTITIONS)?;
    steps(&mut group)?;
    load.check(&mut group)
}

fn join_and_leave(group: &mut Group, client: Client<'_>) -> Result<()> {
    for sizes in [&[6][..], &[3, 3], &[2, 2, 2]] {
        group.join(client, TOPIC)?;
        group.wait_for_sizes(sizes)?;
    }
    group.leave(2)?;
    group.wait_for_sizes(&[3, 3]).context("after the third member has left")
}

#[test]
fn librdkafka_shares_partitions_when_members_join_and_leave() -> Result<()> {
    check_with_load(|group| join_and_leave(group, LIBRDKAFKA))
}

#[test]
fn librdkafka_reads_the_topics_that_match_its_regex() -> Result<()> {
    check_with_load(|group| {
        let second = Load::start(group, "events-2", PARTITIONS)?;
        native::create_topic(&group.bootstrap, "other-events", 1, &[])?;
        group.join(LIBRDKAFKA, "^events.*")?;
        group.wait_for_sizes(&[12])?;
        second.check(group)
    })
}

#[test]
#[ignore = "the short migration has the same steps: make check-groups"]
fn librdkafka_joins_and_leaves_a_classic_group() -> Result<()> {
    check_with_load(|group| {
        group.join(Client::Librdkafka(Protocol::Range), TOPIC)?;
        group.wait_for_sizes(&[6])?;
        let member = group.join(LIBRDKAFKA, TOPIC)?;
        group.wait_for_sizes(&[3, 3])?;
        group.wait_for_type("Consumer")?;
        group.leave(member)?;
        group.wait_for_sizes(&[6])?;
        group.wait_for_type("Classic")
    })
}

#[test]
#[ignore = "starts three JVMs: make check-groups"]
fn java_shares_partitions_when_members_join_and_leave() -> Result<()> {
    check_with_load(|group| join_and_leave(group, Client::Java(Protocol::Consumer)))
}

#[test]
#[ignore = "needs Go: make check-groups"]
fn franz_go_shares_partitions_when_members_join_and_leave() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let program = franz_go::build("./member", folder.path())?;
    check_with_load(|group| {
        join_and_leave(group, Client::FranzGo(&program))?;
        // franz-go can fall back to the classic protocol.
        group.wait_for_type("Consumer")
    })
}

#[test]
#[ignore = "starts two JVMs: make check-groups"]
fn the_console_consumer_continues_at_its_offsets_after_a_restart() -> Result<()> {
    let (mut tools, mut broker) = (JavaTools::start()?, Broker::start()?);
    let (bootstrap, plan) = (broker.bootstrap(), RecordPlan::new(1, 1_000));
    native::create_topic(&bootstrap, TOPIC, PARTITIONS, &[])?;
    let topic = ["--bootstrap-server", &bootstrap, "--topic", TOPIC];
    let produce = [&topic[..], &["--reader-property", "parse.key=true"]].concat();
    tools.expect_success(CONSOLE_PRODUCER, &produce, &plan.lines(0, plan.count()))?;
    let consume_half = [
        &topic[..],
        &["--group", "readers", "--command-property", "group.protocol=consumer"],
        &["--from-beginning", "--max-messages", "500", "--timeout-ms", "60000"],
        &["--formatter-property", "print.partition=true", "--formatter-property", "print.offset=true"],
        &["--formatter-property", "print.key=true"],
    ]
    .concat();
    let mut tally = Tally::new(&plan, PARTITIONS as usize);
    tally.observe_lines(&tools.expect_success(CONSOLE_CONSUMER, &consume_half, "")?.stdout)?;
    broker.terminate()?;
    broker.launch()?;
    tally.observe_lines(&tools.expect_success(CONSOLE_CONSUMER, &consume_half, "")?.stdout)?;
    tally.finish()?;
    Group::new(&bootstrap, "readers")?.wait_for_type("Consumer")
}

#[test]
#[ignore = "needs Spring: make check-groups"]
fn spring_copies_each_record_once_although_an_instance_is_killed() -> Result<()> {
    spring::check_copy(&BROKER_SETTINGS, "group.protocol=consumer")
}
