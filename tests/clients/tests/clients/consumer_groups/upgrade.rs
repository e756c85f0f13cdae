// SPDX-License-Identifier: Apache-2.0
//! A classic group reads while its cluster is upgraded, and then gets a member with the consumer protocol.

use super::group::{Client, Group, Protocol};
use super::load::Load;
use crate::exactly_once::upgrade::{restart_in_turn, start_earlier_version, upgrade};
use anyhow::{Result, ensure};
use odradek_harness::ClusterOptions;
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

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
#[expect(clippy::print_stdout, reason = "the result")]
fn a_classic_group_rebalances_no_more_often_than_in_a_rolling_restart() -> Result<()> {
    let mut brokers = start_earlier_version(ClusterOptions::default())?;
    let bootstrap = brokers.bootstrap();
    let mut group = Group::new(&bootstrap, "readers")?;
    let load = Load::start(&group, TOPIC, PARTITIONS)?;
    group.join(Client::Java(Protocol::Range), TOPIC)?;
    group.join(Client::Librdkafka(Protocol::Range), TOPIC)?;
    let in_restart = count_assignments(&mut group, || restart_in_turn(&mut brokers))?;
    let in_upgrade = count_assignments(&mut group, || upgrade(&mut brokers))?;
    println!("{in_restart} assignments in the rolling restart, {in_upgrade} in the upgrade");
    ensure!(in_upgrade <= in_restart, "the upgrade caused more rebalances");
    group.join(Client::Librdkafka(Protocol::Consumer), TOPIC)?;
    group.wait_until_balanced(PARTITIONS)?;
    load.check(&mut group)
}
