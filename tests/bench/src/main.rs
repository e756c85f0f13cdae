// SPDX-License-Identifier: Apache-2.0
//! Measures Odradek and Apache Kafka 4.4.0 in the same run, on one machine and with the same clients.
//! Must not depend on the brokers' crates.

mod cleaner;
mod cluster;
mod counters;
mod figures;
mod floor;
mod groups;
mod jvm;
mod load;
mod machine;
mod many_partitions;
mod pages;
mod queues;
mod raw;
mod registry;
mod removal;
mod report;
mod requests;
mod rest_proxy;
mod secured;
mod simulation;
mod single;
mod steady;
mod tiered;
mod warm_up;

use anyhow::{Context, Result};
use clap::{Parser, ValueEnum};
use cluster::{catch_up, failover, overload, partitions, replicas, replication, stall, transactions};
use figures::Measure;
use jvm::Jdk;
use odradek_harness::{Flavor, checkout};
use report::{PartReport, Report};
use std::fmt::Debug;
use std::time::{Duration, Instant};

/// `--quick` begins no part after this time, so that it ends within ten minutes. The later parts take up to three.
const QUICK_TIMEOUT: Duration = Duration::from_mins(7);

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    /// The tables of docs/performance-results.md.
    Markdown,
    /// The values of all runs.
    Json,
}

/// The parts of the benchmark, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// One and three brokers: the Produce requests of --workloads, each beside its floor; about 25 minutes.
    Requests,
    /// Three brokers: 10,000 partitions are created and written; about 6 minutes.
    Creation,
    /// Three brokers: processor time of 9,000 idle replicas; about 7 minutes.
    Idle,
    /// One broker: 100,000 partitions with 4,096 open files; only Odradek; about 4 minutes.
    ManyPartitions,
    /// One broker: the smallest writes and reads, and idle partitions; only Odradek; about 3 minutes.
    Counters,
    /// Three brokers: kills and clean stops; about 6 minutes.
    Failover,
    /// Three brokers: latency with three replicas; about 10 minutes.
    Replication,
    /// Three brokers: a restarted follower catches up; about 2 minutes.
    CatchUp,
    /// Three brokers: failover with 10,000 partitions; about 4 minutes.
    Partitions,
    /// Three brokers: saturated processors and consumers that do not read; about 12 minutes.
    Overload,
    /// Three brokers: slow writes to two partitions of one broker; about 8 minutes.
    Stall,
    /// Three brokers: transactions, and a kill of their coordinator; about 30 minutes.
    Transactions,
    /// Failover with 30 brokers and 100,000 partitions, in one process without network; half a minute.
    Simulation,
    /// The same with 100 brokers and up to 500,000 partitions, and their costs without a failure; about a minute.
    LargeCluster,
    /// One broker: start and idle memory; about 2 minutes.
    Start,
    /// One broker: processor time for a consumer; about 10 minutes.
    Single,
    /// One broker: compaction; about 20 minutes.
    Cleaner,
    /// One broker: TLS and SCRAM; about 12 minutes.
    Secured,
    /// One broker: rebalances and idle members of consumer groups (KIP-848); about 12 minutes.
    Groups,
    /// One broker: share groups (KIP-932); about 7 minutes.
    Queues,
    /// The schema registry, hostile schemas, and validation by the broker; only Odradek; about 4 minutes.
    Registry,
    /// The REST proxy: writes, latency and memory; only Odradek; about 3 minutes.
    RestProxy,
    /// Tiered storage and backups with MinIO: the --rows, each of which is saved like a part.
    Tiered,
}

/// The name of a part or a row on the command line.
fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
}

/// `--quick` runs these parts only with `--only`. Most of its time goes into starting Apache Kafka for each part.
const NOT_QUICK: &[Part] = &[
    Part::Idle,
    Part::Creation,
    Part::Replication,
    Part::CatchUp,
    Part::Partitions,
    Part::Stall,
    Part::Transactions,
    Part::Cleaner,
    Part::Secured,
    Part::Groups,
    Part::Queues,
    Part::Registry,
    Part::RestProxy,
    Part::Tiered,
];

/// The parts of `--goals`. Only the first has goals that are relative to Apache Kafka.
const GOALS: &[Part] = &[Part::Requests, Part::Creation, Part::Idle, Part::ManyPartitions, Part::Overload, Part::Start];

const EXAMPLES: &str = "\
Examples:
  make bench                                    all parts, about 3 hours on 2 cores
  make bench ARGS='--only failover,catch-up'    some parts
  make bench ARGS=--goals                       the goals for speed and size, in about 40 minutes
  make bench ARGS='--workloads lz4 --alone'     one row of the part `requests`, in half a minute
  make bench ARGS='--rows replay,new-replica'   two rows of the part `tiered`
  make bench ARGS=--quick                       the main parts in 10 minutes, without warm-up
  make bench ARGS=--redraw                      only draws the charts and pages from the saved results
  make bench ARGS='--only single --runs 9'      more runs, for a busy machine
  make bench ARGS='--only failover --alone'     only Odradek, in a minute
  make bench ARGS='--output json' >bench.json   the values of all runs
  make bench ARGS='--only single --alone'       one build; ODRADEK_BIN=... in the environment measures another
  make bench ARGS=--check                       fails if a goal is not met

ODRADEK_BIN, ODRADEK_BROKER_BIN and ODRADEK_BROKER_LOSS_BIN are the paths of the measured binaries. By default cargo
builds them in the profile of this program. The table is printed to standard output, progress to standard error.
Each part replaces its results in docs/ and README.md, except with --quick, --alone, --workloads, --megabytes or --seconds.
docs/design/benchmark.md explains the figures.";

/// Measures Odradek and Apache Kafka with the same client.
#[derive(Clone, Debug, Parser)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "flags of the command line")]
struct Arguments {
    /// Run the main parts once, with little data and without warm-up, which is unfair to Apache Kafka.
    #[arg(long)]
    quick: bool,
    /// Measure nothing; draw the charts and pages from the saved results.
    #[arg(long, exclusive = true)]
    redraw: bool,
    /// Parts to measure, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Measure `requests`, and with only Odradek `idle`, `creation`, `many-partitions`, `overload` and `start`.
    #[arg(long, conflicts_with = "only")]
    goals: bool,
    /// Measure only these workloads of the part `requests`, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = requests::workload_keys(), conflicts_with_all = ["only", "goals"])]
    workloads: Vec<String>,
    /// Measure only these rows of the part `tiered`, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with_all = ["goals", "workloads"])]
    rows: Vec<tiered::Row>,
    /// Runs of each part that repeats its measurement [default: 3; 1 for `secured`, `groups` and `queues`, and with --quick].
    #[arg(long)]
    runs: Option<u32>,
    /// Megabytes (10^6 bytes) that the part `single` writes and reads in each run [default: 2000; 200 with --quick].
    #[arg(long)]
    megabytes: Option<u32>,
    /// Duration of each phase of the part `overload` in seconds [default: 60; 10 with --quick].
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
        if self.goals {
            return GOALS.to_vec();
        }
        if !self.workloads.is_empty() {
            return vec![Part::Requests];
        }
        let all = Part::value_variants().iter().copied();
        let only = [self.only.as_slice(), (!self.rows.is_empty()).then_some(Part::Tiered).as_slice()].concat();
        let is_default = |part: &Part| only.is_empty() && !(self.quick && NOT_QUICK.contains(part));
        all.filter(|part| is_default(part) || only.contains(part)).collect()
    }

    /// The measurements of a part that fail and are saved independently, each with its name and arguments.
    fn steps(&self, part: Part) -> Vec<(String, Part, Self)> {
        if part != Part::Tiered {
            return vec![(name_of(&part), part, self.for_part(part))];
        }
        // Apache Kafka would take most of the time of a quick run, so it runs only if its row is named.
        let alone = self.alone || (self.quick && self.rows.is_empty());
        let rows = tiered::Row::value_variants().iter().filter(|row| self.rows.is_empty() || self.rows.contains(row));
        rows.map(|row| (format!("tiered-{}", name_of(row)), part, Self { rows: vec![*row], alone, ..self.clone() }))
            .collect()
    }

    /// The arguments for one part. With `--goals`, Apache Kafka runs only if a goal needs its figure.
    fn for_part(&self, part: Part) -> Self {
        let omits_kafka = self.goals && !matches!(part, Part::Requests | Part::ManyPartitions);
        Self { alone: self.alone || omits_kafka, ..self.clone() }
    }

    /// Whether the results belong in the documentation: both products with the usual loads, and a build of a release.
    fn publishes(&self, profile: &str) -> bool {
        !self.quick
            && !self.alone
            && self.workloads.is_empty()
            && self.megabytes.is_none()
            && self.seconds.is_none()
            && profile == "dist"
    }

    fn single_broker_plan(&self) -> single::SingleBrokerPlan {
        let (runs, megabytes) = if self.quick { (1, 200) } else { (3, 2_000) };
        single::SingleBrokerPlan::new(
            self.runs.unwrap_or(runs).max(1),
            self.megabytes.unwrap_or(megabytes).max(1),
            self.quick,
        )
    }

    /// Measures one part, and notes its conditions.
    fn run(&self, part: Part, jdk: &Jdk) -> Result<PartReport> {
        let variable = if part == Part::Tiered { "ODRADEK_BROKER_BIN" } else { "ODRADEK_BIN" };
        let (begun, machine) = (Instant::now(), machine::Machine::describe(&jdk.version, variable)?);
        let compares_memory = matches!(part, Part::Start | Part::Cleaner);
        let jvm = if compares_memory { jdk.with_default_heap() } else { jdk.recommended(machine.memory_gigabytes) };
        jvm.clone().select();
        let (mut settings, measures) = self.measure(part)?;
        if measures.iter().any(|measure| !measure.kafka.is_empty()) {
            let client: Vec<String> = load::CLIENT.iter().map(|(name, value)| format!("{name}={value}")).collect();
            settings.push(format!(
                "librdkafka, where used: {}, {}",
                rdkafka::util::get_rdkafka_version().1,
                client.join(" ")
            ));
        }
        if !self.quick && measures.iter().any(|measure| !measure.odradek_warm_ups.seconds.is_empty()) {
            settings.push(warm_up::rule());
        }
        let seconds = begun.elapsed().as_secs_f64();
        Ok(PartReport { machine, jvm_options: jvm.options, is_quick: self.quick, settings, measures, seconds })
    }

    /// Measures one part. Returns its settings and the measures.
    fn measure(&self, part: Part) -> Result<(Vec<String>, Vec<Measure>)> {
        let quick = self.quick;
        let runs = self.runs.unwrap_or(if quick { 1 } else { 3 }).max(1);
        Ok(match part {
            Part::Requests => requests::measure(&requests::RequestsPlan {
                workloads: &self.workloads,
                runs,
                quick,
                alone: self.alone,
            })?,
            Part::Idle => replicas::measure_idle(runs, quick, self.alone)?,
            Part::Creation => replicas::measure_creation(runs, quick, self.alone)?,
            Part::ManyPartitions => many_partitions::measure(runs, quick)?,
            Part::Counters => counters::measure(runs, quick)?,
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
                let mut plan = overload::OverloadPlan::new(quick, runs);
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
            Part::LargeCluster => simulation::measure_large_cluster(quick)?,
            Part::Start => single::measure_start(&self.single_broker_plan(), self.alone)?,
            Part::Single => {
                let plan = self.single_broker_plan();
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
            Part::Tiered => tiered::measure(self.rows[0], tiered::TieredPlan { runs, quick, alone: self.alone })?,
        })
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if arguments.redraw {
        return pages::redraw(checkout());
    }
    let (begun, jdk) = (Instant::now(), Jdk::find_newest()?);
    let (mut report, mut failed) = (Report::default(), Vec::new());
    for (name, part, arguments) in arguments.parts().into_iter().flat_map(|part| arguments.steps(part)) {
        if arguments.quick && arguments.only.is_empty() && begun.elapsed() > QUICK_TIMEOUT {
            say(&format!("--- {name} is skipped: --quick has used its time"));
            anyhow::ensure!(!arguments.check, "the goals of {name} cannot be checked");
            continue;
        }
        say(&format!("--- {name}"));
        // A run takes hours, so each part is saved at once, and a failed one does not end it.
        match arguments.run(part, &jdk) {
            Ok(results) => {
                say(&format!("--- {name} took {:.0} s", results.seconds));
                // In a development build of this program, the clients and floors are slow. The loads of `tiered` spend
                // their time in the kernel and in librdkafka, which is optimised in every build.
                if arguments.publishes(&results.machine.profile) && (part == Part::Tiered || !cfg!(debug_assertions)) {
                    pages::publish(checkout(), &name, results.clone())?;
                    say("--- saved in docs/performance-results.md");
                }
                report.parts.insert(name, results);
            }
            Err(error) => {
                say(&format!("--- {name} failed: {error:#}"));
                failed.push(name);
            }
        }
    }
    let text = match arguments.output {
        Output::Markdown => report.markdown(),
        Output::Json => serde_json::to_string_pretty(&report)?,
    };
    #[expect(clippy::print_stdout, reason = "the product of this program")]
    {
        println!("{text}");
    }
    anyhow::ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    anyhow::ensure!(!arguments.check || report.measures().all(Measure::all_met), "a goal was not met");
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
    fn only_full_measurements_of_a_release_reach_the_documentation() {
        let publishes = |option, profile| Arguments::parse_from(["odradek-bench", option]).publishes(profile);
        assert!(publishes("--only=single", "dist") && !publishes("--only=single", "debug"));
        for option in ["--quick", "--alone", "--seconds=1", "--megabytes=1", "--workloads=lz4"] {
            assert!(!publishes(option, "dist"), "{option}");
        }
    }

    #[test]
    fn each_row_of_tiered_storage_is_saved_under_its_own_name() {
        let names = |option: &str| -> Vec<String> {
            let arguments = Arguments::parse_from(["odradek-bench", option]);
            arguments.parts().into_iter().flat_map(|part| arguments.steps(part)).map(|(name, ..)| name).collect()
        };
        assert_eq!(names("--only=tiered").len(), tiered::Row::value_variants().len());
        assert_eq!(names("--rows=cpu,new-replica"), ["tiered-new-replica", "tiered-cpu"]);
    }

    #[test]
    fn parts_have_a_fixed_order_and_default_to_all() {
        let parts = |line: &str| Arguments::try_parse_from(line.split(' ')).unwrap().parts();
        assert_eq!(parts("odradek-bench").len(), Part::value_variants().len());
        assert_eq!(parts("odradek-bench --only single,failover"), [Part::Failover, Part::Single]);
    }
}
