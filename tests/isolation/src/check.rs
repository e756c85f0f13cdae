// SPDX-License-Identifier: Apache-2.0
//! Runs a case: starts a cluster and the attacker, measures the victims, and compares with the limits.

use crate::aftermath;
use crate::attack::{Attack, AttackSummary, Attacker, Order};
use crate::audit_check::AuditCheck;
use crate::cases::Case;
use crate::cluster::Cluster;
use crate::victim::{Latencies, Measured, Victim};
use anyhow::Result;
use serde::Serialize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Interval in which the broker's memory is read. It grows by at most a gigabyte a second.
const MEMORY_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for the end of an attacker after its time.
const FINISH_TIMEOUT: Duration = Duration::from_mins(1);

/// What was measured in a case.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    pub(crate) name: String,
    pub(crate) victims: Vec<Measured>,
    /// The broker's highest resident memory, in MiB.
    pub(crate) memory_mib: u64,
    pub(crate) attack: AttackSummary,
    /// Each limit that was exceeded, for people.
    pub(crate) failures: Vec<String>,
}

/// The outcome of a case that could not run. It fails the check, but the remaining cases still run.
pub(crate) fn aborted(case: &Case, error: &anyhow::Error) -> Outcome {
    let failures = vec![format!("the case could not run: {error:#}")];
    Outcome { name: case.name.clone(), victims: Vec::new(), memory_mib: 0, attack: AttackSummary::default(), failures }
}

/// Runs a case with a cluster of its own.
///
/// # Errors
/// The check itself fails, not the broker under attack.
pub(crate) fn run(case: &Case, start: fn() -> Result<Cluster>, seconds: u64, latencies: Latencies) -> Result<Outcome> {
    let order = |attack| Order { attack, sources: case.sources.clone(), seconds };
    let mut attacker = case.attack.clone().map(order).map(|order| Attacker::prepare(&order)).transpose()?;
    let mut cluster = start()?;
    if let Some(Attack::Fetches(attack)) = case.attack
        && let Some(open_files) = attack.open_files()
    {
        cluster.limit_open_files(open_files)?;
    }
    if let Some(Attack::RemoteReads(attack)) = case.attack {
        cluster.add_bucket()?;
        attack.build(&cluster.endpoints)?;
    }
    if let Some(Attack::SharedResource(resource)) = case.attack {
        resource.configure(&mut cluster)?;
    }
    let provider = match case.attack {
        Some(Attack::Tokens(attack)) => Some(attack.configure(&mut cluster)?),
        _ => None,
    };
    let mut audit = match case.attack {
        Some(Attack::AuditFlood { flood, is_blocked }) => Some(AuditCheck::prepare(flood, is_blocked, &mut cluster)?),
        _ => None,
    };
    let victims = case.victims.iter().map(|operation| Victim::prepare(*operation, &cluster.endpoints, latencies));
    let victims: Vec<Victim> = victims.collect::<Result<_>>()?;
    let duration = Duration::from_secs(seconds);
    let has_ended = AtomicBool::new(false);
    let (measured, witnessed, memory) = std::thread::scope(|scope| {
        let memory = scope.spawn(|| watch_memory(&cluster, &has_ended));
        let started = attacker.as_mut().map_or(Ok(()), |attacker| attacker.start(&cluster.endpoints));
        let witnesses = audit.as_mut().map(|audit| scope.spawn(move || audit.act_after(duration / 2)));
        let measured = started.map(|()| Victim::measure_all(victims, duration));
        has_ended.store(true, Ordering::Relaxed);
        let witnessed = witnesses.map(|thread| thread.join().expect("a witness does not panic"));
        (measured, witnessed, memory.join().expect("reading the memory does not panic"))
    });
    let mut victims = measured?;
    if latencies == Latencies::Printed {
        for victim in victims.iter_mut().filter(|victim| victim.failures == 0) {
            victim.exceeded = None;
        }
    }
    let attack = attacker.map_or_else(|| Ok(AttackSummary::default()), |attacker| attacker.finish(FINISH_TIMEOUT))?;
    let mut failures: Vec<String> = victims.iter().filter_map(|victim| victim.exceeded.clone()).collect();
    if attack.overdue > 0 && latencies == Latencies::Compared {
        failures.push(format!("{} responses to the attacker were overdue", attack.overdue));
    }
    let (memory_mib, limit_mib) = (memory >> 20, cluster.memory_limit >> 20);
    if memory_mib > limit_mib {
        failures.push(format!("memory: {memory_mib} MiB, at most {limit_mib}"));
    }
    if let Some(limit) = case.attack.as_ref().and_then(|attack| attack.max_journal_bytes(seconds))
        && let written = cluster.journal_bytes()
        && written > limit
    {
        failures.push(format!("internal topics: {} MiB, at most {}", written >> 20, limit >> 20));
    }
    if let Some(Attack::SharedResource(resource)) = case.attack {
        failures.extend(resource.check(&mut cluster).err().map(|error| format!("{error:#}")));
    }
    let checks = [witnessed, provider.map(|provider| provider.check()), audit.map(|audit| audit.finish(&mut cluster))];
    failures.extend(checks.into_iter().flatten().filter_map(Result::err).map(|error| format!("{error:#}")));
    failures.extend(cluster.faults());
    if case.attack.as_ref().is_some_and(Attack::leaves_state) {
        failures.extend(aftermath::check(case, &mut cluster, latencies));
        // The restarted broker appends to the same log.
        for fault in cluster.faults() {
            if !failures.contains(&fault) {
                failures.push(fault);
            }
        }
    }
    Ok(Outcome { name: case.name.clone(), victims, memory_mib, attack, failures })
}

/// Returns the highest resident memory until `has_ended`, in bytes. Kills a broker that uses twice its limit, as the
/// kernel would do in a pod, before it harms this machine.
pub(crate) fn watch_memory(cluster: &Cluster, has_ended: &AtomicBool) -> u64 {
    let mut highest = 0;
    while !has_ended.load(Ordering::Relaxed) {
        let Some(resident) = cluster.usage().map(|usage| usage.resident_bytes).ok() else { break };
        highest = highest.max(resident);
        if highest > 2 * cluster.memory_limit {
            cluster.kill();
            break;
        }
        std::thread::sleep(MEMORY_INTERVAL);
    }
    highest
}
