// SPDX-License-Identifier: Apache-2.0
//! Measures the memory of an idle broker without a store, and compares it with a version without tiered storage.

use super::TieredPlan;
use crate::figures::{Goal, Measure};
use crate::{load, machine};
use anyhow::{Result, ensure};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, ProcessUsage};
use std::ffi::OsString;
use std::time::Duration;

const EARLIER: &str = "ODRADEK_EARLIER_BROKER_BIN";

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let (launcher, mut present, mut earlier) = (earlier_launcher()?, Vec::new(), Vec::new());
    for _ in 0..plan.runs {
        present.push(start_and_use(Vec::new())?);
        earlier.extend(launcher.clone().map(start_and_use).transpose()?);
    }
    let seconds = if plan.quick { 1 } else { 10 };
    std::thread::sleep(Duration::from_secs(seconds));
    let usage = |brokers: &[BrokerProcesses]| brokers.iter().map(|broker| broker.usage(0)).collect::<Result<Vec<_>>>();
    let (present, earlier) = (usage(&present)?, usage(&earlier)?);

    let mut settings = vec![format!("one `odradek-broker`, at least {seconds} s after a group has read 1,000 records")];
    let mut measures = memory_of("idle broker without a store", &present);
    if earlier.is_empty() {
        settings.push(format!("not compared with an earlier version, since {EARLIER} was not set"));
    } else {
        let pairs: Vec<_> = present.iter().zip(&earlier).collect();
        let ratio = Measure::new("idle broker without a store: resident memory, relative to the earlier version", "×")
            .of(&pairs, &[], |(present, earlier)| present.resident_bytes as f64 / earlier.resident_bytes as f64);
        measures.extend(memory_of("the earlier version", &earlier));
        measures.push(ratio.with_goal(Goal::MedianAtMost(1.05)));
    }
    Ok((settings, measures))
}

fn memory_of(subject: &str, runs: &[ProcessUsage]) -> Vec<Measure> {
    let measure = |name: &str| Measure::new(format!("{subject}: {name}"), "MB");
    vec![
        measure("resident memory").of(runs, &[], |run| run.resident_bytes as f64 / 1e6),
        measure("resident memory without code").of(runs, &[], |run| run.private_bytes as f64 / 1e6),
    ]
}

/// A launcher that runs the earlier program instead of the one in its first argument.
fn earlier_launcher() -> Result<Option<Vec<OsString>>> {
    let Some(program) = std::env::var_os(EARLIER) else { return Ok(None) };
    // Most of the memory is code, so an earlier version without optimisation would hide any growth.
    let (earlier, present) = (machine::profile(EARLIER), machine::profile("ODRADEK_BROKER_BIN"));
    ensure!(
        earlier == present,
        "{EARLIER} has the profile {earlier}; build it with the profile {present}, or unset it"
    );
    Ok(Some(vec!["sh".into(), "-c".into(), r#"shift; exec "$0" "$@""#.into(), program]))
}

fn start_and_use(launcher: Vec<OsString>) -> Result<BrokerProcesses> {
    let settings = &[("group.initial.rebalance.delay.ms", "0")];
    let options = ClusterOptions { settings, launcher, ..ClusterOptions::default() };
    let broker = BrokerProcesses::start_local_brokers(Flavor::Odradek, 1, options)?;
    load::one_group_read(&broker.bootstrap(), "group-read")?;
    Ok(broker)
}
