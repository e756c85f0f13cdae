// SPDX-License-Identifier: Apache-2.0
//! Runs `odradek-broker-loss`, which kills one broker of a large cluster. It uses the real
//! controller and real replicas in one process, and models the network. This module only reads its output.

use crate::figures::{Goal, Measure, rounded};
use crate::say;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::process::{Command, Stdio};

#[derive(Debug, Deserialize)]
struct Report {
    options: Options,
    runs: Vec<Run>,
}

#[derive(Debug, Deserialize)]
struct Options {
    partitions: u32,
    brokers: u32,
    replicas: u32,
    round_trip_milliseconds: f64,
    network_megabytes_per_second: f64,
}

#[derive(Debug, Deserialize)]
struct Run {
    seconds: f64,
    steps: Vec<Step>,
    records: u64,
    bytes: u64,
    leaderships_moved: u64,
    replicas_told: u64,
    leaderships_taken: u64,
    routine: RoutineCosts,
}

#[derive(Debug, Deserialize)]
struct RoutineCosts {
    heartbeat_seconds: f64,
    metadata_bytes: f64,
    snapshot_bytes: f64,
    snapshot_load_seconds: f64,
    followed_leaders: f64,
}

#[derive(Debug, Deserialize)]
struct Step {
    what: String,
    seconds: f64,
    modelled: bool,
}

/// With `quick`, one run with a tenth of the partitions.
fn simulate(brokers: u32, partitions: u32, quick: bool) -> Result<Report> {
    let binary = odradek_harness::program("odradek-broker-loss", "ODRADEK_BROKER_LOSS_BIN")?;
    let mut command = Command::new(&binary);
    let (partitions, runs) = if quick { (partitions / 10, 1) } else { (partitions, 3) };
    command.args([format!("--brokers={brokers}"), format!("--partitions={partitions}"), format!("--runs={runs}")]);
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("running {}", binary.display()))?;
    ensure!(output.status.success(), "{} exited with {}", binary.display(), output.status);
    serde_json::from_slice(&output.stdout).context("parsing the output of odradek-broker-loss")
}

/// The part `large-cluster`, for docs/design/scale.md. The larger cluster is close to the limit of the metadata.
pub(crate) fn measure_large_cluster(quick: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let (mut all_settings, mut measures) = (Vec::new(), Vec::new());
    for partitions in [100_000, 500_000] {
        let report = simulate(100, partitions, quick)?;
        all_settings.extend(settings(&report, report.runs.first().context("no run")?));
        let partitions = rounded(report.options.partitions.into());
        let measure = |name: &str, unit, figure: fn(&Run) -> f64| {
            Measure::new(format!("{partitions} partitions: {name}"), unit).of(&report.runs, &[], figure)
        };
        measures.extend([
            measure("a heartbeat in the controller", "µs", |run| run.routine.heartbeat_seconds * 1e6),
            measure("size of the metadata", "MB", |run| run.routine.metadata_bytes / 1e6),
            measure("size of a snapshot", "MB", |run| run.routine.snapshot_bytes / 1e6),
            measure("loading the snapshot", "s", |run| run.routine.snapshot_load_seconds),
            measure("leaders that one broker follows", "", |run| run.routine.followed_leaders),
            measure("failover, metadata for each broker", "MB", |run| run.bytes as f64 / 1e6),
            measure("failover, until all have leaders", "s", |run| run.seconds),
            measure("of that, the modelled network", "s", |run| {
                run.steps.iter().filter(|step| step.modelled).map(|step| step.seconds).sum()
            }),
        ]);
    }
    Ok((all_settings, measures))
}

pub(crate) fn measure(quick: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let report = simulate(30, 100_000, quick)?;
    let first = report.runs.first().context("no run")?;
    say(&format!(
        "{} partitions on {} brokers, one killed: {first:?}",
        report.options.partitions, report.options.brokers
    ));
    Ok((settings(&report, first), measures(&report, first)))
}

fn settings(report: &Report, first: &Run) -> Vec<String> {
    let options = &report.options;
    vec![format!(
        "simulation: {} partitions with {} replicas on {} brokers, one killed: {} leaders elected, {} metadata \
         records of {:.1} MB; the most affected broker changes {} replicas, and becomes leader of {}; controller, \
         logs, images and replicas are real and measured; modelled: round trips of {} ms, and {} MB/s from the \
         controller to all other brokers together",
        options.partitions,
        options.replicas,
        options.brokers,
        first.leaderships_moved,
        first.records,
        first.bytes as f64 / 1e6,
        first.replicas_told,
        first.leaderships_taken,
        options.round_trip_milliseconds,
        options.network_megabytes_per_second
    )]
}

fn measures(report: &Report, first: &Run) -> Vec<Measure> {
    let (partitions, brokers) = (report.options.partitions, report.options.brokers);
    let name =
        format!("simulation, {partitions} partitions on {brokers} brokers, one killed: time until all have leaders");
    let mut measures =
        vec![Measure::new(name, "s").with_goal(Goal::MedianAtMost(3.0)).of(&report.runs, &[], |run| run.seconds)];
    for (number, step) in first.steps.iter().enumerate() {
        let kind = if step.modelled { "modelled" } else { "measured" };
        let name = format!("{kind} step: {}", step.what);
        measures.push(Measure::new(name, "s").of(&report.runs, &[], |run| run.steps[number].seconds));
    }
    measures
}
