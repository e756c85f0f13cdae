// SPDX-License-Identifier: Apache-2.0
//! Brokers under callgrind, and the method that makes their counts independent of the machine's speed and load.

use super::{Costs, Quantity};
use crate::instructions::{Counts, InstructionCounter};
use crate::raw::connection::Tls;
use crate::say;
use anyhow::Result;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, TestFolder};
use serde_json::json;
use std::ffi::OsString;
use std::time::Duration;

/// The units of work that are counted. A fifth as many precede them, to fill caches and to grow buffers.
const UNITS: u32 = 500;
/// While requests are counted, the brokers' timers run this many times slower. They then add almost nothing to the counts, and no
/// append seems slow, however busy the machine is.
pub(super) const REQUEST_SLOWDOWN: u32 = 1_000;

/// Starts brokers with one thread in each runtime, so that the number of processors does not matter. Their listener
/// `authenticated` has TLS and no login.
pub(super) fn start(count: usize, launcher: &[OsString], tls: &Tls, folder: &TestFolder) -> Result<BrokerProcesses> {
    let options = ClusterOptions { has_authentication: true, ..ClusterOptions::default() };
    let mut brokers = BrokerProcesses::configure_local(Flavor::Odradek, count, options)?;
    let (certificate, key) = tls.identity.write(folder.path(), "broker")?;
    for id in brokers.ids() {
        brokers.change_config(id, |config| {
            config["workerThreads"] = json!(1);
            config["listeners"][2]["sasl"].take();
            config["listeners"][2]["tls"] = json!({"certificate": certificate, "key": key});
        })?;
        brokers.host_mut(id)?.launcher = launcher.to_vec();
        brokers.start(id)?;
    }
    brokers.wait_until_ready()?;
    Ok(brokers)
}

/// Brokers whose work can be counted.
pub(super) struct CountedBrokers {
    // Dropped before the folders.
    pub(super) processes: BrokerProcesses,
    pub(super) tls: Tls,
    pub(super) counter: InstructionCounter,
    _certificates: TestFolder,
}

impl CountedBrokers {
    pub(super) fn start(count: usize, slowdown: u32, plant: Option<&str>) -> Result<Self> {
        let (counter, tls, certificates) =
            (InstructionCounter::new(slowdown, plant)?, Tls::new()?, TestFolder::create()?);
        // On one processor and with the policy SCHED_BATCH, a thread that is woken does not run before the thread that woke it
        // sleeps. So the threads usually take their turns in the same order, and need the same calls to wake each other.
        let processor = rustix::thread::sched_getcpu().to_string();
        let words = ["taskset", "--cpu-list", &processor, "chrt", "--batch", "0"];
        let launcher: Vec<_> = words.into_iter().map(OsString::from).chain(counter.launcher()).collect();
        let processes = start(count, &launcher, &tls, &certificates)?;
        Ok(Self { processes, tls, counter, _certificates: certificates })
    }

    /// The costs of all brokers during a time without requests.
    pub(super) fn count_idle(&self, name: &str, duration: Duration) -> Result<Costs> {
        let counts = self.counter.count(name, || {
            std::thread::sleep(duration);
            Ok(())
        })?;
        Ok(costs(counts, 1))
    }

    /// The average costs of all brokers for one unit of work.
    pub(super) fn count_units(&self, name: &str, mut unit: impl FnMut() -> Result<()>) -> Result<Costs> {
        say(&format!("--- {name}"));
        // A request that arrives before the broker sleeps would save it the calls with which it sleeps and wakes.
        let mut run = |units| (0..units).try_for_each(|_| unit().and_then(|()| self.counter.wait_until_asleep()));
        self.counter.begin()?;
        run(UNITS / 5)?;
        Ok(costs(self.counter.count(name, || run(UNITS))?, UNITS))
    }
}

fn costs(counts: Counts, units: u32) -> Costs {
    let rounded = |count: f64, steps: f64| (count / f64::from(units) * steps).round() / steps;
    Costs::from([
        (Quantity::Instructions, rounded(counts.instructions, 1.0)),
        (Quantity::Allocations, rounded(counts.allocations, 100.0)),
        (Quantity::SystemCalls, rounded(counts.system_calls, 100.0)),
    ])
}
