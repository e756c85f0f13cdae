// SPDX-License-Identifier: Apache-2.0
//! Measures Odradek and Apache Kafka 4.4.0 in the same run, on one machine and with the same clients.
//! Must not depend on the brokers' crates.

mod cleaner;
mod cluster;
mod costs;
mod counters;
mod deadline;
mod disk;
mod figures;
mod floor;
mod groups;
mod instructions;
mod jvm;
mod load;
mod machine;
mod many_partitions;
mod pages;
mod production;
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
use clap::{Parser, Subcommand, ValueEnum};
use cluster::{catch_up, failover, overload, partitions, replicas, replication, stall, transactions};
use figures::Measure;
use jvm::Jdk;
use odradek_harness::{Flavor, checkout};
use report::{PartReport, Report};
use std::fmt::Debug;
use std::time::{Duration, Instant};

/// `--quick` ends its last part after this time. The rest of its ten minutes is for removing that part's files.
const QUICK_TIMEOUT: Duration = Duration::from_secs(570);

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
    /// Three brokers: TLS, SCRAM, ACLs and three groups, without and with a lagging reader; about 14 minutes.
    Production,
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
    /// The instructions that the audit log, groups and ACLs add, counted by callgrind; only Odradek; about 8 minutes.
    Identities,
    /// Three brokers: kills and clean stops; about 6 minutes.
    Failover,
    /// Three brokers: latency with three replicas; about 10 minutes.
    Replication,
    /// Three brokers: a restarted follower catches up; about 2 minutes.
    CatchUp,
    /// Three brokers: failover with 10,000 partitions; about 4 minutes.
    Partitions,
    /// Three brokers: saturated processors and consumers that do not read; about 16 minutes.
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
    /// One broker: processor time for a consumer; about 5 minutes.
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

/// The parts of `--quick`; it runs others only with `--only`.
const QUICK: &[Part] = &[
    Part::Production,
    Part::Requests,
    Part::ManyPartitions,
    Part::Failover,
    Part::Overload,
    Part::Start,
    Part::Single,
];
/// The parts of `--goals`: docs/design/benchmark.md, "The goals".
const GOALS: &[Part] = &[Part::Production, Part::Requests, Part::ManyPartitions, Part::Overload, Part::Single];
/// The workloads of the part `requests` with `--goals` and with `--quick`.
const MAIN_WORKLOADS: [&str; 4] = ["small-1", "large-1", "small-3", "large-3"];

fn workload_keys() -> Vec<&'static str> {
    [&production::WORKLOADS[..], &requests::workload_keys()].concat()
}

const EXAMPLES: &str = "\
Examples:
  make bench                                    all parts, about 4 hours on 2 cores
  make bench ARGS='--only failover,catch-up'    some parts
  make bench ARGS=--goals                       only the rows of the main goals, in about 35 minutes
  make bench ARGS='--workloads lz4 --alone'     one row of the part `requests`, in half a minute
  make bench ARGS='--rows replay,new-replica'   two rows of the part `tiered`
  make bench ARGS=--quick                       the main parts in 10 minutes, without warm-up
  make bench ARGS=--redraw                      only draws the charts and pages from the saved results
  make bench ARGS='--only single --runs 9'      more runs, for a busy machine
  make bench ARGS='--only failover --alone'     only Odradek, in a minute
  make bench ARGS='--output json' >bench.json   the values of all runs
  make bench ARGS='--only single --alone'       one build; ODRADEK_BIN=... in the environment measures another
  make bench ARGS=--check                       fails if a goal is not met

ODRADEK_BIN, ODRADEK_BROKER_BIN, ODRADEK_BROKER_LOSS_BIN and ODRADEK_BACKUP_WEEK_BIN are the paths of the other programs.
By default cargo builds them in the profile of this program. The table is printed to standard output, progress to standard error.
Each part replaces its results in docs/ and README.md, except with --quick, --alone, --workloads, --megabytes or --seconds.
docs/design/benchmark.md explains the figures.";

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// `make check-costs`: count instructions, allocations and system calls, and compare them with the recorded counts.
    Costs(costs::Arguments),
}

/// Measures Odradek and Apache Kafka with the same client.
#[derive(Clone, Debug, Parser)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
#[expect(clippy::struct_excessive_bools, reason = "flags of the command line")]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Run the main parts once, with little data and without warm-up, which is unfair to Apache Kafka.
    #[arg(long)]
    quick: bool,
    /// Measure nothing; draw the charts and pages from the saved results.
    #[arg(long, exclusive = true)]
    redraw: bool,
    /// Parts to measure, separated by commas [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// Measure only the rows of the main goals, and Apache Kafka only where a goal needs it.
    #[arg(long, conflicts_with = "only")]
    goals: bool,
    /// Measure only these workloads of the parts `production` and `requests`, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = workload_keys(), conflicts_with_all = ["only", "goals"])]
    workloads: Vec<String>,
    /// Measure only these rows of the part `tiered`, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with_all = ["goals", "workloads"])]
    rows: Vec<tiered::Row>,
    /// Runs of each part that repeats its measurement [default: 3; 1 for `secured`, `groups` and `queues`, and with --quick].
    #[arg(long)]
    runs: Option<u32>,
    /// Megabytes (10^6 bytes) that the part `single` writes and reads in each run [default: 2000; 200 with --quick], and that
    /// the rows `restore` and `restore-untiered` restore [default: 10000; 200 with --quick].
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
            let parts = [(Part::Production, &production::WORKLOADS[..]), (Part::Requests, &requests::workload_keys())];
            let is_named = |keys: &[&str]| self.workloads.iter().any(|key| keys.contains(&key.as_str()));
            return parts.into_iter().filter(|(_, keys)| is_named(keys)).map(|(part, _)| part).collect();
        }
        let all = Part::value_variants().iter().copied();
        let only = [self.only.as_slice(), (!self.rows.is_empty()).then_some(Part::Tiered).as_slice()].concat();
        let is_default = |part: &Part| only.is_empty() && (!self.quick || QUICK.contains(part));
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

    /// Whether this is `--quick` with its own choice of parts, which ends within ten minutes.
    fn has_deadline(&self) -> bool {
        self.quick && self.only.is_empty() && self.rows.is_empty() && self.workloads.is_empty()
    }

    /// The arguments for one part. `--goals` and `--quick` leave out the slowest measurements that no main goal needs.
    fn for_part(&self, part: Part) -> Self {
        let mut arguments = self.clone();
        if self.goals || self.has_deadline() {
            arguments.alone |= matches!(part, Part::Overload | Part::Failover);
            if part == Part::Requests {
                arguments.workloads = MAIN_WORKLOADS.map(str::to_owned).to_vec();
            }
        }
        arguments
    }

    /// An estimate of the most GB that a part stores at a time, from the size of its load.
    fn disk_gigabytes(&self, part: Part) -> u64 {
        match part {
            // 36 replicas with two segments of 64 MiB, and what arrives between two checks of the retention.
            Part::Overload => 12,
            // For the broker and for the floor.
            Part::Single => u64::from(self.single_broker_plan().megabytes) * 2 / 1_000 + 1,
            _ if self.quick => 4,
            // The backup, its copy and the volumes.
            Part::Tiered if matches!(self.rows[..], [tiered::Row::Restore | tiered::Row::RestoreUntiered]) => {
                let copies = if self.rows == [tiered::Row::Restore] { 2 } else { 3 };
                (u64::from(self.megabytes.unwrap_or(10_000)) * copies).div_ceil(1_000)
            }
            Part::Tiered if matches!(self.rows[..], [tiered::Row::RestoreWeek | tiered::Row::Cut]) => 4,
            Part::Tiered => 20,
            // About 10 MB/s during the longest warm-up and three runs, and the lagging reader's topic.
            Part::Production if !self.alone => 10,
            _ => 8,
        }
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

    fn production_plan(&self, runs: u32) -> production::ProductionPlan {
        let has_lagging_reader =
            self.workloads.is_empty() || self.workloads.iter().any(|key| key == production::WORKLOADS[1]);
        production::ProductionPlan { runs, quick: self.quick, alone: self.alone, has_lagging_reader }
    }

    fn tiered_plan(&self, runs: u32) -> tiered::TieredPlan {
        tiered::TieredPlan { runs, quick: self.quick, alone: self.alone, megabytes: self.megabytes }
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
            Part::Production => production::measure(self.production_plan(runs))?,
            Part::Requests => requests::measure(&requests::RequestsPlan {
                workloads: &self.workloads,
                runs,
                quick,
                alone: self.alone,
                omits_single_kafka: self.goals,
            })?,
            Part::Idle => replicas::measure_idle(runs, quick, self.alone)?,
            Part::Creation => replicas::measure_creation(runs, quick, self.alone)?,
            Part::ManyPartitions => many_partitions::measure(runs, quick)?,
            Part::Counters => counters::measure(runs, quick)?,
            Part::Identities => production::identities::measure(runs, quick)?,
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
            Part::Tiered => tiered::measure(self.rows[0], self.tiered_plan(runs))?,
        })
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(Command::Costs(arguments)) = &arguments.command {
        return costs::check(arguments);
    }
    if arguments.redraw {
        return pages::redraw(checkout());
    }
    let (begun, jdk) = (Instant::now(), Jdk::find_newest()?);
    let (mut report, mut failed) = (Report::default(), Vec::new());
    let steps: Vec<_> = arguments.parts().into_iter().flat_map(|part| arguments.steps(part)).collect();
    steps.iter().try_for_each(|(name, part, arguments)| disk::check_space(name, arguments.disk_gigabytes(*part)))?;
    let has_deadline = arguments.has_deadline();
    for (name, part, arguments) in steps {
        if has_deadline && begun.elapsed() >= QUICK_TIMEOUT {
            say(&format!("--- {name} is skipped: --quick has used its time"));
            anyhow::ensure!(!arguments.check, "the goals of {name} cannot be checked");
            continue;
        }
        say(&format!("--- {name}"));
        let results = if has_deadline {
            let (arguments, jdk) = (arguments.clone(), jdk.clone());
            deadline::run_within(QUICK_TIMEOUT.saturating_sub(begun.elapsed()), move || arguments.run(part, &jdk))
        } else {
            arguments.run(part, &jdk)
        };
        // A run takes hours, so each part is saved at once, and a failed one does not end it.
        match results {
            Ok(results) => {
                say(&format!("--- {name} took {:.0} s", results.seconds));
                // In a development build of this program, the clients and floors are slow. The loads of `tiered` spend
                // their time in the kernel and in librdkafka, which is optimised in every build.
                if arguments.publishes(&results.machine.profile) && (part == Part::Tiered || !cfg!(debug_assertions)) {
                    pages::publish(checkout(), &name, results.clone())?;
                    say("--- saved in docs/performance-results.md");
                } else {
                    say("--- not saved: that needs the whole part with its usual load, built with the profile dist");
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
        assert_eq!(parts("odradek-bench --workloads lagging-reader"), [Part::Production]);
        assert_eq!(parts("odradek-bench --workloads lz4,production"), [Part::Production, Part::Requests]);
    }
}
