// SPDX-License-Identifier: Apache-2.0
//! Checks a broker after the attacker has left, and again after a restart. The attacker's state is still there both times.

use crate::accounts::{Account, VICTIM_QUEUE, VICTIM_TOPIC};
use crate::attack::Attack;
use crate::cases::Case;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::stored_state::{MAX_SIZE, STATE_TOPIC, StoredState};
use crate::victim::{Latencies, Victim};
use crate::worker::Worker;
use anyhow::{Context, Result, bail, ensure};
use odradek_harness::TIMEOUT;
use odradek_wire::messages::{CreatableTopic, CreateTopicsRequest};
use std::net::Ipv4Addr;
use std::time::Duration;

/// The duration of each measurement.
const DURATION: Duration = Duration::from_secs(1);
/// The part of one processor that a broker without clients may use.
const MAX_IDLE_LOAD: f64 = 0.2;
/// The broker has this number of measurements to finish the attacker's work.
const IDLE_ATTEMPTS: u32 = 20;
/// A restart can free a little memory. A broker that had forgotten the account would accept about 50 items or more.
const MAX_ITEMS_AFTER_RESTART: i64 = 25;

/// Returns each limit that was exceeded, for people.
pub(crate) fn check(case: &Case, cluster: &mut Cluster, latencies: Latencies) -> Vec<String> {
    let after_attack = check_victims(case, cluster, latencies, 0).context("after the attack");
    let restarted = cluster.restart().and_then(|()| check_victims(case, cluster, latencies, 1));
    let after_restart = restarted.and_then(|()| check_attacker(case, cluster)).context("after a restart");
    [after_attack, after_restart].into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect()
}

/// `round` makes the names of the victim's new state unique.
fn check_victims(case: &Case, cluster: &Cluster, latencies: Latencies, round: i64) -> Result<()> {
    let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, cluster.endpoints.scram, Account::Victim, TIMEOUT)?;
    for (name, state) in StoredState::ALL {
        ensure!(state.add(&mut connection, VICTIM_TOPIC, round, 1)?, "the victim gets no {name}");
    }
    Worker::join(&mut connection, format!("{VICTIM_QUEUE}-{round}").into(), VICTIM_TOPIC, 1).context("a new queue")?;
    let name = format!("{VICTIM_TOPIC}-{round}").into();
    let topics = vec![CreatableTopic { name, num_partitions: 1, replication_factor: 1, ..Default::default() }];
    let response = connection.call(&CreateTopicsRequest { topics, ..Default::default() }, 4)?;
    ensure!(response.topics.iter().all(|topic| topic.error_code == 0), "a new topic: {response:?}");

    let victims = case.victims.iter().map(|operation| Victim::prepare(*operation, &cluster.endpoints, latencies));
    for measured in Victim::measure_all(victims.collect::<Result<_>>()?, DURATION) {
        if let Some(exceeded) = measured.exceeded
            && (latencies == Latencies::Compared || measured.failures > 0)
        {
            bail!("{exceeded}");
        }
    }
    if matches!(case.attack, Some(Attack::StoredState(_) | Attack::ShareGroups(_))) {
        wait_until_idle(cluster)?;
    }
    Ok(())
}

fn wait_until_idle(cluster: &Cluster) -> Result<()> {
    for _ in 0..IDLE_ATTEMPTS {
        let before = cluster.usage()?.cpu_seconds;
        std::thread::sleep(DURATION);
        if cluster.usage()?.cpu_seconds - before <= MAX_IDLE_LOAD * DURATION.as_secs_f64() {
            return Ok(());
        }
    }
    bail!("the broker keeps using more than {MAX_IDLE_LOAD} processors without clients")
}

/// Checks that the restart has not given the attacker a new allowance.
fn check_attacker(case: &Case, cluster: &Cluster) -> Result<()> {
    let state = match case.attack {
        Some(Attack::StoredState(state)) if state.outlasts_restart() => state,
        _ => return Ok(()),
    };
    let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, cluster.endpoints.scram, Account::Member, TIMEOUT)?;
    // The attack has used no negative numbers.
    for number in -MAX_ITEMS_AFTER_RESTART..0 {
        if !state.add(&mut connection, STATE_TOPIC, number, MAX_SIZE)? {
            return Ok(());
        }
    }
    bail!("the attacker's state is no longer charged to its account")
}
