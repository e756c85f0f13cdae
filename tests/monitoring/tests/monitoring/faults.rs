// SPDX-License-Identifier: Apache-2.0
//! Real faults raise their alerts and no others, and the alerts end with the fault. A rolling restart raises none.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, eventually};
use regex::{Captures, Regex};

use crate::brokers::{self, VOLUME_BYTES, Volumes};
use crate::prometheus::Prometheus;
use crate::{PATIENCE, load, sources};

/// All durations of the rules are divided by this.
const DIVISOR: u64 = 20;
/// Time for which each fault lasts: 35 minutes of the rules. Only the alert about certificates waits longer.
const FAULT_DURATION: Duration = Duration::from_secs(35 * 60 / DIVISOR);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KilledBroker,
    /// The killed broker has the only replica of a partition.
    PartitionWithoutLeader,
    /// The killed broker has a replica of a topic whose writes need all replicas.
    TooFewInSyncReplicas,
    AllBrokersKilled,
    StoppedConsumer,
    VolumeFillsUp,
}

impl Fault {
    /// The alerts that the fault raises, without the prefix `Odradek`.
    fn alerts(self) -> &'static [&'static str] {
        match self {
            Self::KilledBroker => &["BrokerFenced", "UnderReplicated"],
            Self::PartitionWithoutLeader => &["BrokerFenced", "PartitionsOffline", "UnderReplicated"],
            Self::TooFewInSyncReplicas => &["BrokerFenced", "PartitionsUnderMinInSync", "UnderReplicated"],
            Self::AllBrokersKilled => &["NoController"],
            Self::StoppedConsumer => &["GroupFallsBehind"],
            Self::VolumeFillsUp => &["VolumeFull"],
        }
    }
}

/// Divides `for`, the ranges, and the limits in seconds, which are the whole numbers from 60 on.
fn divide_durations(rule_file: &str, divisor: u64) -> Result<String> {
    let divided = Regex::new(r"\b(\d+)([mhd])\b|( )(\d{2,})\b")?.replace_all(rule_file, |found: &Captures| {
        let number = |index: usize| found[index].parse::<u64>().expect("digits");
        match found.get(2).map(|unit| unit.as_str()) {
            Some("m") => format!("{}s", number(1) * 60 / divisor),
            Some("h") => format!("{}s", number(1) * 3600 / divisor),
            Some(_) => format!("{}s", number(1) * 86_400 / divisor),
            None if number(4) >= 60 => format!("{}{}", &found[3], number(4) / divisor),
            None => found[0].to_owned(),
        }
    });
    Ok(divided.into_owned())
}

/// Brokers under load, and a Prometheus with the rules.
struct Watched {
    prometheus: Prometheus,
    consumer: Option<load::Client>,
    _producer: load::Client,
    // Dropped after their clients.
    brokers: BrokerProcesses,
}

impl Watched {
    fn start(brokers: BrokerProcesses, divisor: u64) -> Result<Self> {
        let bootstrap = brokers.bootstrap();
        load::create_topic(&bootstrap, 3, &[])?;
        let (producer, consumer) = (load::producer(&bootstrap)?, load::consumer(&bootstrap)?);
        let rules = divide_durations(&sources::read(&sources::rules_path())?, divisor)?;
        let prometheus = Prometheus::start(&brokers::job(&brokers)?, &rules)?;
        Ok(Self { prometheus, consumer: Some(consumer), _producer: producer, brokers })
    }

    fn alerts(&self, expression: &str) -> Result<BTreeSet<String>> {
        let names = self.prometheus.label_values(expression, "alertname")?;
        Ok(names.iter().map(|name| name.trim_start_matches("Odradek").to_owned()).collect())
    }

    /// Fails unless exactly these alerts have fired since the start, and still do.
    fn expect_fired(&self, expected: &[&str]) -> Result<()> {
        self.prometheus.check_rules()?;
        for expression in [r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#, r#"ALERTS{alertstate="firing"}"#] {
            let fired = self.alerts(expression)?;
            ensure!(fired.iter().eq(expected), "{expression} has {fired:?} instead of {expected:?}");
        }
        Ok(())
    }

    /// Waits until none of these alerts is firing or pending.
    fn wait_for_the_end(&self, selector: &str) -> Result<()> {
        eventually(PATIENCE, || {
            let alerts = self.alerts(&format!("ALERTS{{{selector}}}"))?;
            ensure!(alerts.is_empty(), "{alerts:?} continue after the repair");
            Ok(())
        })
    }

    /// Kills a broker that is not the controller.
    fn kill_broker(&mut self) -> Result<i32> {
        let id = (self.brokers.controller()? + 1) % 3;
        self.brokers.kill(id)?;
        Ok(id)
    }

    /// Creates a topic with one partition on each broker.
    fn create_topic(&self, replicas: i32, settings: &[(&str, &str)]) -> Result<()> {
        native::create_replicated_topic(&self.brokers.bootstrap(), "fragile", 3, replicas, settings)?;
        self.brokers.wait_until_in_sync(PATIENCE).map(drop)
    }

    fn cause_and_repair(&mut self, fault: Fault, volumes: &Volumes) -> Result<()> {
        let filler = volumes.path(0).join("filler");
        self.expect_fired(&[]).context("before the fault")?;
        let begun = Instant::now();
        match fault {
            Fault::KilledBroker => drop(self.kill_broker()?),
            Fault::PartitionWithoutLeader => {
                self.create_topic(1, &[])?;
                self.kill_broker()?;
            }
            Fault::TooFewInSyncReplicas => {
                self.create_topic(3, &[("min.insync.replicas", "3")])?;
                self.kill_broker()?;
            }
            Fault::AllBrokersKilled => self.brokers.ids().into_iter().try_for_each(|id| self.brokers.kill(id))?,
            Fault::StoppedConsumer => self.consumer = None,
            // Up to four fifths, so that only the forecast can raise the alert.
            Fault::VolumeFillsUp => {
                let mut file = File::create(&filler)?;
                for _ in 0..80 {
                    file.write_all(&vec![0; VOLUME_BYTES / 100])?;
                    std::thread::sleep(Duration::from_millis(500));
                }
            }
        }
        std::thread::sleep(FAULT_DURATION.saturating_sub(begun.elapsed()));
        self.expect_fired(fault.alerts())?;
        println!("{fault:?} raises {:?}", fault.alerts());

        match fault {
            Fault::StoppedConsumer => self.consumer = Some(load::consumer(&self.brokers.bootstrap())?),
            Fault::VolumeFillsUp => std::fs::remove_file(filler)?,
            _ => {
                let running = self.brokers.running();
                for id in self.brokers.ids().into_iter().filter(|id| !running.contains(id)) {
                    self.brokers.start(id)?;
                }
            }
        }
        self.wait_for_the_end("")
    }

    fn restart_all(&mut self) -> Result<()> {
        /// As long as a pod may need for its image and its volume.
        const DOWN: Duration = Duration::from_secs(45);
        for id in self.brokers.ids() {
            self.brokers.terminate(id)?;
            std::thread::sleep(DOWN);
            brokers::restart(&mut self.brokers, id)?;
        }
        self.wait_for_the_end("")?;
        let pending = self.alerts("max_over_time(ALERTS[1h])")?;
        ensure!(pending.contains("UnderReplicated"), "the rules have not noticed the restarts: {pending:?}");
        self.expect_fired(&[])
    }
}

fn check(fault: Fault) -> Result<()> {
    let volumes = Volumes::mount()?;
    let mut watched = Watched::start(volumes.start_brokers(brokers::FAST_SETTINGS)?, DIVISOR)?;
    watched.cause_and_repair(fault, &volumes).with_context(|| brokers::logs(&watched.brokers))
}

#[test]
fn durations_and_limits_in_seconds_are_divided() -> Result<()> {
    let divided = divide_durations("a[6h], 86400) < 0.1 and b[1d] > 300 or c(0.99) > 1\nfor: 10m", 20)?;
    assert_eq!(divided, "a[1080s], 4320) < 0.1 and b[4320s] > 15 or c(0.99) > 1\nfor: 30s");
    Ok(())
}

/// The short form. Its durations are longer, so that a busy machine raises no other alert.
#[test]
#[ignore = "needs Prometheus: make test-all"]
fn a_partition_without_a_leader_is_the_first_alert_after_a_kill() -> Result<()> {
    let mut watched = Watched::start(brokers::start(brokers::FAST_SETTINGS)?, 5)?;
    watched.create_topic(1, &[])?;
    let id = watched.kill_broker()?;
    eventually(PATIENCE, || watched.expect_fired(&["PartitionsOffline"]))?;
    watched.brokers.start(id)?;
    watched.wait_for_the_end(r#"severity="critical""#)
}

#[test]
#[ignore = "make check-monitoring"]
fn a_killed_broker() -> Result<()> {
    check(Fault::KilledBroker)
}

#[test]
#[ignore = "make check-monitoring"]
fn a_partition_without_a_leader() -> Result<()> {
    check(Fault::PartitionWithoutLeader)
}

#[test]
#[ignore = "make check-monitoring"]
fn too_few_in_sync_replicas() -> Result<()> {
    check(Fault::TooFewInSyncReplicas)
}

#[test]
#[ignore = "make check-monitoring"]
fn all_brokers_are_killed() -> Result<()> {
    check(Fault::AllBrokersKilled)
}

#[test]
#[ignore = "make check-monitoring"]
fn a_stopped_consumer() -> Result<()> {
    check(Fault::StoppedConsumer)
}

#[test]
#[ignore = "make check-monitoring"]
fn a_volume_that_fills_up() -> Result<()> {
    check(Fault::VolumeFillsUp)
}

#[test]
#[ignore = "make check-monitoring"]
fn a_rolling_restart_raises_no_alert_with_the_real_durations() -> Result<()> {
    let volumes = Volumes::mount()?;
    let mut watched = Watched::start(volumes.start_brokers(brokers::SETTINGS)?, 1)?;
    watched.restart_all().with_context(|| brokers::logs(&watched.brokers))
}
