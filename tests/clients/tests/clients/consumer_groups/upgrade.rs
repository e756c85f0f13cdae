// SPDX-License-Identifier: Apache-2.0
//! A classic group reads while its cluster is upgraded and gets the feature level that has consumer groups.

use super::group::{Client, Group, Protocol};
use super::load::Load;
use crate::exactly_once::upgrade::{FEATURES, has_feature, restart_in_turn, start_earlier_version, upgrade};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{JavaTools, TIMEOUT, eventually};
use rdkafka::consumer::Consumer;
use rdkafka::types::RDKafkaErrorCode;
use std::time::Duration;

const TOPIC: &str = "events";
const PARTITIONS: i32 = 6;
/// The members' session timeout and two heartbeat intervals: a rebalance that a step causes has begun by then.
const REBALANCE_DELAY: Duration = Duration::from_secs(8);

/// The assignments that the members get because of `step`. With the assignor `range`, each gets one in every rebalance.
fn count_assignments(group: &mut Group, step: impl FnOnce() -> Result<()>) -> Result<usize> {
    let total = |group: &mut Group| -> Result<usize> {
        group.wait_until_balanced(PARTITIONS)?;
        Ok(group.histories().map(|member| member.assignments).sum())
    };
    let before = total(group)?;
    step()?;
    std::thread::sleep(REBALANCE_DELAY);
    Ok(total(group)? - before)
}

/// Kafka without this protocol gives the same error.
fn check_refused(bootstrap: &str) -> Result<()> {
    let consumer = native::consumer(bootstrap, "refused", &[("group.protocol", "consumer")])?;
    consumer.subscribe(&[TOPIC])?;
    let (code, text) = eventually(TIMEOUT, || {
        consumer.poll(Duration::ZERO);
        consumer.client().fatal_error().context("no error at the old feature level")
    })?;
    ensure!(code == RDKafkaErrorCode::UnsupportedVersion, "{code:?}: {text}");
    Ok(())
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
#[expect(clippy::print_stdout, reason = "the result")]
fn a_classic_group_rebalances_no_more_often_than_in_a_rolling_restart() -> Result<()> {
    let (mut tools, mut brokers) = (JavaTools::start()?, start_earlier_version()?);
    let bootstrap = brokers.bootstrap();
    let had_consumer_groups = has_feature(&mut tools, &bootstrap, "group.version", 1)?;
    let mut group = Group::new(&bootstrap, "readers")?;
    let load = Load::start(&group, TOPIC, PARTITIONS)?;
    group.join(Client::Java(Protocol::Range), TOPIC)?;
    group.join(Client::Librdkafka(Protocol::Range), TOPIC)?;
    let in_restart = count_assignments(&mut group, || restart_in_turn(&mut brokers))?;
    let in_upgrade = count_assignments(&mut group, || {
        upgrade(&mut brokers)?;
        if !had_consumer_groups {
            check_refused(&bootstrap)?;
            let raise = ["--bootstrap-server", &bootstrap, "upgrade", "--feature", "odradek.level=6"];
            tools.expect_success(FEATURES, &raise, "")?;
        }
        Ok(())
    })?;
    println!("{in_restart} assignments in the rolling restart, {in_upgrade} in the upgrade");
    ensure!(in_upgrade <= in_restart, "the upgrade caused more rebalances");
    ensure!(has_feature(&mut tools, &bootstrap, "group.version", 1)?, "group.version is not 1");
    group.join(Client::Librdkafka(Protocol::Consumer), TOPIC)?;
    group.wait_until_balanced(PARTITIONS)?;
    load.check(&mut group)
}
