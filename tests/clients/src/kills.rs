// SPDX-License-Identifier: Apache-2.0
//! Three brokers of which one after another is killed, while other programs use them. Must not depend on the clients.

use anyhow::{Context, Result, anyhow};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Time from one kill to the next.
pub const KILL_INTERVAL: Duration = Duration::from_secs(20);
/// How long a killed broker is away: longer than its session, so that it loses its leaderships. (Apache Kafka: 9 s.)
const DOWN: Duration = Duration::from_secs(10);
/// Timeout until all replicas are in sync after a restart.
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(2);

const SETTINGS: [(&str, &str); 3] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "4"),
    // For topics that are created without a number. Odradek's default.
    ("default.replication.factor", "3"),
];

/// Starts three brokers of the flavor in the environment.
///
/// # Errors
/// As [`BrokerProcesses::start_local`].
pub fn start_brokers() -> Result<BrokerProcesses> {
    start_brokers_with(&SETTINGS)
}

/// As [`start_brokers`], with other settings.
pub fn start_brokers_with(settings: &'static [(&str, &str)]) -> Result<BrokerProcesses> {
    let options = ClusterOptions { settings, has_small_heap: true, ..ClusterOptions::default() };
    BrokerProcesses::start_local(Flavor::from_environment()?, options)
}

/// The number of kills of a long check: `ODRADEK_CHECK_KILLS`, or 6.
///
/// # Errors
/// The variable is not a number.
pub fn count() -> Result<u32> {
    count_or(6)
}

/// As [`count`], with another default.
pub fn count_or(default: u32) -> Result<u32> {
    std::env::var("ODRADEK_CHECK_KILLS").map_or(Ok(default), |text| text.parse()).context("ODRADEK_CHECK_KILLS")
}

/// Kills one broker after another, one every 20 s, and starts it again. Calls `check` after each round.
///
/// # Errors
/// A broker exits by itself or does not start again, the brokers do not get in sync, or `check` fails.
pub fn kill_in_turn(brokers: &mut BrokerProcesses, kills: u32, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    for round in 1..=kills {
        kill_next(brokers, round, &mut check).with_context(|| format!("kill {round} of {kills}"))?;
    }
    Ok(())
}

/// Kills one broker after another, one every 20 s, and starts it again, until `work` returns, but at most [`count`] times.
///
/// # Errors
/// As [`kill_in_turn`], or that of `work`.
pub fn kill_during<T>(brokers: &mut BrokerProcesses, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let (is_done, kills) = (AtomicBool::new(false), count()?);
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| -> Result<()> {
            for round in 1..=kills {
                if is_done.load(Ordering::Relaxed) {
                    break;
                }
                kill_next(brokers, round, &mut || Ok(())).with_context(|| format!("kill {round}"))?;
            }
            Ok(())
        });
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        let killed = killer.join().map_err(|_| anyhow!("the thread that kills brokers panicked"))?;
        // If a broker has not started again, that explains the error of its clients.
        killed.and(outcome)
    })
}

#[expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]
fn kill_next(brokers: &mut BrokerProcesses, round: u32, check: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    let begun = Instant::now();
    let ids = brokers.ids();
    let id = ids[(round as usize - 1) % ids.len()];
    let killed = (|| {
        brokers.kill(id)?;
        std::thread::sleep(DOWN);
        brokers.start(id)?;
        brokers.wait_until_ready()?;
        brokers.wait_until_in_sync(IN_SYNC_TIMEOUT)
    })();
    killed.with_context(|| format!("broker {id}"))?;
    println!("kill {round}: broker {id}, all in sync after {:.1} s", begun.elapsed().as_secs_f64());
    check()?;
    std::thread::sleep(KILL_INTERVAL.saturating_sub(begun.elapsed()));
    Ok(())
}
