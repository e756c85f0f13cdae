// SPDX-License-Identifier: Apache-2.0
//! The classic members of a group are replaced one by one by members with the protocol of KIP-848, and back, under load and
//! while the coordinator moves.

use super::group::{BROKER_SETTINGS, Client, Group, Protocol};
use super::load::Load;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{BrokerProcesses, Flavor, TIMEOUT, eventually};
use rdkafka::consumer::{BaseConsumer, Consumer};
use std::time::Instant;

const TOPIC: &str = "events";
const PARTITIONS: i32 = 12;
/// With ten members, the first and the last replacement in each direction have a kill. Two of them change the group's type.
const REPLACEMENTS_PER_KILL: usize = 3;

type Library = fn(Protocol) -> Client<'static>;
const BOTH: [Library; 2] = [Client::Librdkafka, Client::Java];

fn coordinator(bootstrap: &str) -> Result<i32> {
    let client: BaseConsumer = native::configuration(bootstrap).create()?;
    eventually(TIMEOUT, || {
        let metadata = client.fetch_metadata(Some("__consumer_offsets"), TIMEOUT)?;
        let partition = metadata.topics().first().and_then(|topic| topic.partitions().first());
        let leader = partition.context("no __consumer_offsets")?.leader();
        ensure!(leader >= 0, "__consumer_offsets has no leader");
        Ok(leader)
    })
}

/// The next coordinator has to complete the rebalance.
fn rebalance_with_a_kill(brokers: &mut BrokerProcesses, group: &mut Group) -> Result<()> {
    brokers.wait_until_in_sync(TIMEOUT)?;
    let id = coordinator(&group.bootstrap)?;
    brokers.kill(id)?;
    group.wait_until_balanced(PARTITIONS).with_context(|| format!("after the kill of broker {id}"))?;
    brokers.start(id)?;
    brokers.wait_until_ready()
}

#[expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]
fn check_migration(members: &[Library], classic: Protocol) -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    let mut group = Group::new(&brokers.bootstrap(), "readers")?;
    let load = Load::start(&group, TOPIC, PARTITIONS)?;
    for library in members {
        group.join(library(classic), TOPIC)?;
    }
    group.wait_until_balanced(PARTITIONS)?;
    for (protocol, group_type) in [(Protocol::Consumer, "Consumer"), (classic, "Classic")] {
        for (step, (old, library)) in group.running().into_iter().zip(members).enumerate() {
            let (begun, client) = (Instant::now(), library(protocol));
            group.leave(old)?;
            let new = group.join(client, TOPIC)?;
            if step.is_multiple_of(REPLACEMENTS_PER_KILL) {
                rebalance_with_a_kill(&mut brokers, &mut group)?;
            } else {
                group.wait_until_balanced(PARTITIONS)?;
            }
            println!("member {new}, {client:?}, has replaced member {old} after {:.1?}", begun.elapsed());
        }
        group.wait_for_type(group_type)?;
    }
    load.check(&mut group)
}

#[test]
#[ignore = "needs Java: make test-all"]
fn two_members_migrate_and_return() -> Result<()> {
    check_migration(&BOTH, Protocol::Range)
}

#[test]
#[ignore = "takes minutes: make check-groups"]
fn ten_members_with_range_migrate_and_return() -> Result<()> {
    check_migration(&BOTH.repeat(5), Protocol::Range)
}

#[test]
#[ignore = "takes minutes: make check-groups"]
fn ten_members_with_cooperative_sticky_migrate_and_return() -> Result<()> {
    // librdkafka's assignments have user data, so Apache Kafka does not convert their group (KAFKA-18134).
    let libraries =
        if Flavor::from_environment()? == Flavor::ApacheKafka { [Client::Java as Library; 2] } else { BOTH };
    check_migration(&libraries.repeat(5), Protocol::CooperativeSticky)
}
