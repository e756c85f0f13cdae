// SPDX-License-Identifier: Apache-2.0
//! The faults and their schedule. A fault lasts until it has had a visible effect, however slow the machine is.

use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, Random, eventually};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rustix::process::Signal;

use super::orders::TOPICS;
use super::programs::{Programs, RECOVERY_TIMEOUT};
use super::relay::Relay;
use super::round::Round;
use super::writers;

/// The request is repeated after this time.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    BrokerDies,
    BrokerHangs,
    PasswordChanges,
    RegistryDies,
    RegistryHangs,
    ConnectionResets,
}

/// The first rounds of each run. The round without faults opens the streams and fills the caches. The password changes
/// while all processes stay up, because a restart would end the sessions by itself.
pub(super) fn each_once(random: &mut Random) -> Vec<Vec<Fault>> {
    let mut rounds = vec![Vec::new(), vec![Fault::PasswordChanges, Fault::ConnectionResets]];
    let mut outages = [Fault::RegistryDies, Fault::RegistryHangs, Fault::BrokerDies, Fault::BrokerHangs];
    outages.sort_by_cached_key(|_| random.next_u64());
    rounds.extend(outages.map(|fault| vec![fault]));
    rounds
}

/// A fault in the cluster, and a fault of the services at the same time.
pub(super) fn pair(random: &mut Random) -> Vec<Fault> {
    let kinds = [
        [Fault::BrokerDies, Fault::BrokerHangs, Fault::PasswordChanges],
        [Fault::RegistryDies, Fault::RegistryHangs, Fault::ConnectionResets],
    ];
    kinds.map(|faults| faults[random.between(0, 3) as usize]).into()
}

pub(super) fn changes_leaders(faults: &[Fault]) -> bool {
    faults.contains(&Fault::BrokerDies) || faults.contains(&Fault::BrokerHangs)
}

/// Begins the faults of the services. They precede the round's first record, so they hit the lookup of its schema.
pub(super) fn disturb_services(faults: &[Fault], programs: &mut Programs) -> Result<()> {
    for relay in &programs.relays {
        relay.set_resets(faults.contains(&Fault::ConnectionResets));
    }
    if faults.contains(&Fault::RegistryDies) {
        programs.registry.process.kill();
    }
    if faults.contains(&Fault::RegistryHangs) {
        programs.registry.process.signal(Signal::STOP)?;
    }
    Ok(())
}

/// Adds the fault of a broker while the callers are at work, waits for the effects of all faults, and ends them.
pub(super) fn hold_and_heal(
    faults: &[Fault],
    programs: &mut Programs,
    round: &Round<'_>,
    random: &mut Random,
) -> Result<()> {
    let Programs { brokers, registry, relays, .. } = programs;
    sleep(Duration::from_millis(random.between(100, 1000)));
    let topic = TOPICS[random.between(0, TOPICS.len() as u64) as usize].name;
    let victim = eventually(RECOVERY_TIMEOUT, || leader(brokers, 0, topic))?;
    if faults.contains(&Fault::BrokerDies) {
        brokers.kill(victim)?;
    }
    if faults.contains(&Fault::BrokerHangs) {
        brokers.pause(victim)?;
    }
    let effects = faults.iter().try_for_each(|fault| {
        eventually(RECOVERY_TIMEOUT, || {
            let has_effect = match fault {
                Fault::BrokerDies | Fault::BrokerHangs => leader(brokers, (victim + 1) % 3, topic)? != victim,
                Fault::RegistryDies | Fault::RegistryHangs => round.has_undecoded.load(Ordering::Relaxed),
                Fault::ConnectionResets => relays.iter().all(Relay::has_reset),
                // `OldPassword::check` waits for this effect.
                Fault::PasswordChanges => true,
            };
            ensure!(has_effect, "{fault:?} has had no effect");
            Ok(())
        })
    });
    if !round.changes_leaders && (faults.contains(&Fault::RegistryDies) || faults.contains(&Fault::RegistryHangs)) {
        check_known_schemas(round);
    }
    sleep(Duration::from_millis(random.between(1500, 3000)));
    for relay in &*relays {
        relay.set_resets(false);
    }
    // A pair lists the broker first, which the registry may need for its start.
    for fault in faults {
        match fault {
            Fault::BrokerDies => brokers.start(victim)?,
            Fault::BrokerHangs => brokers.resume(victim)?,
            Fault::RegistryDies => registry.restart()?,
            Fault::RegistryHangs => registry.process.signal(Signal::CONT)?,
            Fault::ConnectionResets | Fault::PasswordChanges => {}
        }
    }
    // The brokers promise nothing if the next round kills the last in-sync replica.
    brokers.wait_until_in_sync(RECOVERY_TIMEOUT)?;
    effects
}

/// While the registry still fails, the proxy must deliver and write the records whose schemas it knows.
fn check_known_schemas(round: &Round<'_>) {
    let delivered = eventually(RECOVERY_TIMEOUT, || {
        ensure!(round.has_known_job.load(Ordering::Relaxed), "the job waits behind those with a new schema");
        Ok(())
    });
    if let Err(error) = delivered {
        round.report("known schema stopped", "reader DirectQueue", format!("{error:#}"));
    }
    writers::write_with_known_schemas(round);
}

/// The leader of a topic's partition, according to the broker `asked`.
fn leader(brokers: &BrokerProcesses, asked: i32, topic: &str) -> Result<i32> {
    let client: BaseConsumer = native::configuration(&brokers.host(asked)?.client.to_string()).create()?;
    let metadata = client.fetch_metadata(Some(topic), METADATA_TIMEOUT)?;
    let partition = metadata.topics().first().and_then(|topic| topic.partitions().first());
    let leader = partition.with_context(|| format!("broker {asked} does not know topic {topic}"))?.leader();
    ensure!(leader >= 0, "topic {topic} has no leader");
    Ok(leader)
}
