// SPDX-License-Identifier: Apache-2.0
//! Measures Odradek and Apache Kafka 4.4.0 in the same run, on one machine and with the same client (librdkafka).
//! Must not depend on the brokers' crates.

mod cleaner;
mod cluster;
mod figures;
mod floor;
mod groups;
mod load;
mod machine;
mod queues;
mod registry;
mod report;
mod rest_proxy;
mod secured;
mod simulation;
mod single;
mod steady;
mod warm_up;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use cluster::{catch_up, failover, overload, partitions, replication, stall, transactions};
use figures::Measure;
use odradek_harness::Flavor;
use std::fmt::Debug;
use std::time::Instant;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    /// The table of docs/design/performance.md.
    Markdown,
    /// The values of all runs.
    Json,
}

/// The parts of the benchmark, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Three brokers: kills and clean stops; about 6 minutes.
    Failover,
    /// Three brokers: processor time and latency with three replicas; about 20 minutes.
    Replication,
    /// Three brokers: a restarted follower catches up; about 2 minutes.
    CatchUp,
    /// Three brokers: failover with 10,000 partitions; about 4 minutes.
    Partitions,
    /// Three brokers: saturated processors and consumers that do not read; about 8 minutes.
    Overload,
    /// Three brokers: slow writes to two partitions of one broker; about 4 minutes.
    Stall,
    /// Three brokers: transactions, and a kill of their coordinator; about 12 minutes.
    Transactions,
    /// Failover with 30 brokers and 100,000 partitions, in one process without network; half a minute.
    Simulation,
    /// One broker: start, memory and processor time; about 18 minutes.
    Single,
    /// One broker: compaction; about 3 minutes.
    Cleaner,
    /// One broker: TLS and SCRAM; about 10 minutes.
    Secured,
    /// One broker: rebalances and idle members of consumer groups (KIP-848); about 10 minutes.
    Groups,
    /// One broker: share groups (KIP-932); about 4 minutes.
    Queues,
    /// The schema registry, hostile schemas, and validation by the broker; only Odradek; about 4 minutes.
    Registry,
    /// The REST proxy: writes, latency and memory; only Odradek; about 3 minutes.
    RestProxy,
}

const EXAMPLES: &str = "\
Examples:
  make bench                                    all parts, about 100 minutes on 2 cores
  make bench ARGS='--only failover,catch-up'    some parts
  make bench ARGS=--quick                       a short test of the benchmark itself
  make bench ARGS='--only single --runs 9'      more runs, for a busy machine
  make bench ARGS='--only failover --alone'     only Odradek, in a minute
  make bench ARGS='--output json' >bench.json   the values of all runs
  make bench ARGS='--only single --alone'       one build; ODRADEK_BIN=... in the environment measures another
  make bench ARGS=--check                       fails if a goal is not met

ODRADEK_BIN, ODRADEK_BROKER_BIN and ODRADEK_BROKER_LOSS_BIN are the paths of the measured binaries. By default cargo
builds them in the profile of this program. The table is printed to standard output, progress to standard error.
docs/design/performance.md explains the figures.";

/// Measures Odradek and Apache Kafka with the same client.
#[derive(Debug, Parser)]
#[command(after_help = EXAMPLES)]
struct Arguments {
    /// Run each measurement once with little data, to test the benchmark itself.
    #[arg(long)]
    quick: bool,
    /// Parts to measure, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Runs of the parts `single`, `replication`, `stall`, `transactions`, `cleaner`, `secured`, `groups`, `queues`,
    /// `registry` and `rest-proxy` [default: 5, 3, 3, 3, 3, 1, 1, 1, 3 and 3; 1 with --quick].
    #[arg(long)]
    runs: Option<u32>,
    /// Megabytes (10^6 bytes) that the part `single` writes and reads in each run [default: 2000; 200 with --quick].
    #[arg(long)]
    megabytes: Option<u32>,
    /// Duration of the load of the part `overload` in seconds [default: 180; 10 with --quick].
    #[arg(long)]
    seconds: Option<u64>,
    /// Measure only Odradek, for example to compare two builds. `catch-up` always measures both.
    #[arg(long)]
    alone: bool,
    /// Fail if a goal is not met.
    #[arg(long)]
    check: bool,
    #[arg(long, value_enum, default_value = "markdown")]
    output: Output,
}

impl Arguments {
    fn parts(&self) -> Vec<Part> {
        let all = Part::value_variants().iter().copied();
        all.filter(|part| self.only.is_empty() || self.only.contains(part)).collect()
    }

    /// Measures one part. Returns its settings and the measures.
    fn measure(&self, part: Part) -> Result<(Vec<String>, Vec<Measure>)> {
        let quick = self.quick;
        Ok(match part {
            Part::Failover => {
                let mut plan = failover::FailoverPlan::new(quick);
                if self.alone {
                    (plan.kafka_kills, plan.kafka_stops) = (0, 0);
                }
                (failover::settings(&plan), failover::measure(&plan)?)
            }
            Part::Replication => {
                let mut plan = replication::ReplicationPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (replication::settings(&plan), replication::measure(&plan, self.alone)?)
            }
            Part::CatchUp => {
                let plan = catch_up::CatchUpPlan::new(quick);
                (catch_up::settings(&plan), catch_up::measure(&plan)?)
            }
            Part::Partitions => {
                let mut plan = partitions::PartitionsPlan::new(quick);
                if self.alone {
                    plan.kafka_kills = 0;
                }
                partitions::measure(&plan)?
            }
            Part::Overload => {
                let mut plan = overload::OverloadPlan::new(quick);
                plan.seconds = self.seconds.unwrap_or(plan.seconds).max(1);
                if self.alone {
                    plan.kafka_runs = 0;
                }
                overload::measure(&plan)?
            }
            Part::Stall => {
                let mut plan = stall::StallPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                plan.kafka_runs = if self.alone { 0 } else { plan.runs };
                stall::measure(&plan)?
            }
            Part::Transactions => {
                let mut plan = transactions::TransactionsPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (transactions::settings(&plan), transactions::measure(&plan, self.alone)?)
            }
            Part::Simulation => simulation::measure(quick)?,
            Part::Single => {
                let (runs, megabytes) = if quick { (1, 200) } else { (5, 2_000) };
                let (runs, megabytes) = (self.runs.unwrap_or(runs).max(1), self.megabytes.unwrap_or(megabytes).max(1));
                let plan = single::SingleBrokerPlan::new(runs, megabytes, quick);
                (single::settings(&plan), single::measure(&plan, self.alone)?)
            }
            Part::Cleaner => {
                let mut plan = cleaner::CleanerPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (cleaner::settings(&plan), cleaner::measure(&plan, self.alone)?)
            }
            Part::Secured => {
                let mut plan = secured::SecuredPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (secured::settings(&plan), secured::measure(&plan, self.alone)?)
            }
            Part::Groups => {
                let mut plan = groups::GroupsPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (groups::settings(&plan), groups::measure(&plan, self.alone)?)
            }
            Part::Queues => {
                let mut plan = queues::QueuesPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (queues::settings(&plan), queues::measure(&plan, self.alone)?)
            }
            Part::Registry => {
                let mut plan = registry::RegistryPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (registry::settings(&plan), registry::measure(&plan)?)
            }
            Part::RestProxy => {
                let mut plan = rest_proxy::ProxyPlan::new(quick);
                plan.runs = self.runs.unwrap_or(plan.runs).max(1);
                (rest_proxy::settings(&plan), rest_proxy::measure(&plan)?)
            }
        })
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    // Before the measurements, since the load of other programs is part of the report.
    let machine = machine::Machine::describe()?;
    let begun = Instant::now();
    let (mut settings, mut measures) = (Vec::new(), Vec::new());
    for part in arguments.parts() {
        let name = part.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned());
        let part_begun = Instant::now();
        say(&format!("--- {name}"));
        let (of_part, measured) = arguments.measure(part).with_context(|| format!("part {name}"))?;
        say(&format!("--- {name} took {:.0} s", part_begun.elapsed().as_secs_f64()));
        settings.extend(of_part);
        measures.extend(measured);
    }
    let report = report::Report::new(machine, settings, measures, begun.elapsed().as_secs_f64());
    let text = match arguments.output {
        Output::Markdown => report.markdown(),
        Output::Json => serde_json::to_string_pretty(&report)?,
    };
    #[expect(clippy::print_stdout, reason = "the product of this program")]
    {
        println!("{text}");
    }
    anyhow::ensure!(!arguments.check || report.all_met(), "a goal was not met");
    Ok(())
}

#[expect(clippy::print_stderr, reason = "shows the progress")]
fn say(line: &str) {
    eprintln!("{line}");
}

/// Measures both brokers `runs` times, or only Odradek, and prints each run. Returns the runs of Odradek, then those of Apache
/// Kafka.
fn runs_of_both<Run: Debug>(
    runs: u32,
    alone: bool,
    one: impl Fn(Flavor) -> Result<Run>,
) -> Result<(Vec<Run>, Vec<Run>)> {
    let (mut odradek, mut kafka) = (Vec::new(), Vec::new());
    for number in 0..runs {
        for flavor in alternating(number).into_iter().filter(|flavor| !alone || *flavor == Flavor::Odradek) {
            let run = one(flavor).with_context(|| format!("run {number}, {flavor:?}"))?;
            say(&format!("run {} of {runs}, {flavor:?}: {run:?}", number + 1));
            match flavor {
                Flavor::Odradek => odradek.push(run),
                Flavor::ApacheKafka => kafka.push(run),
            }
        }
    }
    Ok((odradek, kafka))
}

/// The order of the brokers in a run. It alternates, so that a machine that becomes slower affects both.
fn alternating(run: u32) -> [Flavor; 2] {
    if run.is_multiple_of(2) { [Flavor::ApacheKafka, Flavor::Odradek] } else { [Flavor::Odradek, Flavor::ApacheKafka] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_documented_command_lines_are_valid() {
        let makefile = include_str!("../../../Makefile");
        let line = makefile.lines().find(|line| line.contains("/odradek-bench ")).expect("make bench runs it");
        let own = line.split("/odradek-bench ").last().expect("a line that was split has a last part");
        let own = own.replace("$(ARGS)", "");
        let examples = EXAMPLES.lines().filter_map(|line| line.trim().strip_prefix("make bench"));
        let arguments = examples.map(|line| {
            let line = line.split("   ").next().unwrap_or_default().replace(">bench.json", "");
            line.replace("ARGS=", "").replace('\'', "")
        });
        for line in std::iter::once(own).chain(arguments) {
            let words = std::iter::once("odradek-bench").chain(line.split_whitespace());
            assert!(Arguments::try_parse_from(words).is_ok(), "{line:?} is not understood");
        }
    }

    #[test]
    fn parts_have_a_fixed_order_and_default_to_all() {
        let parts = |line: &str| Arguments::try_parse_from(line.split(' ')).unwrap().parts();
        assert_eq!(parts("odradek-bench").len(), Part::value_variants().len());
        assert_eq!(parts("odradek-bench --only single,failover"), [Part::Failover, Part::Single]);
    }
}
