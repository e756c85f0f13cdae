// SPDX-License-Identifier: Apache-2.0
//! Measures the memory of an idle broker without a store.

use super::TieredPlan;
use crate::figures::Measure;
use crate::load;
use anyhow::Result;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor};
use std::time::Duration;

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let brokers = (0..plan.runs).map(|_| start_and_use()).collect::<Result<Vec<_>>>()?;
    let seconds = if plan.quick { 1 } else { 10 };
    std::thread::sleep(Duration::from_secs(seconds));
    let runs = brokers.iter().map(|broker| broker.usage(0)).collect::<Result<Vec<_>>>()?;

    let settings = vec![format!("one `odradek-broker`, at least {seconds} s after a group has read 1,000 records")];
    let measure = |name: &str| Measure::new(format!("idle broker without a store: {name}"), "MB");
    let measures = vec![
        measure("resident memory").of(&runs, &[], |run| run.resident_bytes as f64 / 1e6),
        measure("resident memory without code").of(&runs, &[], |run| run.private_bytes as f64 / 1e6),
    ];
    Ok((settings, measures))
}

fn start_and_use() -> Result<BrokerProcesses> {
    let settings = &[("group.initial.rebalance.delay.ms", "0")];
    let options = ClusterOptions { settings, ..ClusterOptions::default() };
    let broker = BrokerProcesses::start_local_brokers(Flavor::Odradek, 1, options)?;
    load::one_group_read(&broker.bootstrap(), "group-read")?;
    Ok(broker)
}
