// SPDX-License-Identifier: Apache-2.0
//! `make check-isolation`: attacks a broker in all ways that we know, and measures whether other clients notice it.

mod accounts;
mod aftermath;
mod attack;
mod audit_check;
mod cases;
mod check;
mod cluster;
mod connection;
mod costs;
mod dev_cluster;
mod report;
mod requests;
mod stored_state;
mod tiered_topic;
mod token_clients;
mod token_listeners;
mod victim;
mod worker;

use accounts::Account;
use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use cluster::Cluster;
use odradek_wire::api_versions;
use rustix::process::{Resource, Rlimit, Signal, set_parent_process_death_signal, setrlimit};
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Instant;
use victim::Latencies;

const EXAMPLES: &str = "\
Examples:
  make check-isolation                                         all attacks, over 15 minutes
  make check-isolation ARGS=--short                            the worst ones, in less than a minute
  make check-isolation ARGS='--only Metadata,idle'             those whose name contains one of these words
  make check-isolation ARGS='--only Produce --separately'      each kind of request by itself
  make check-isolation ARGS='--only Produce --costs'           what a single request costs the broker
  make check-isolation ARGS='--only Metadata --dev'            `odradek dev` instead of `odradek-broker`
  make check-isolation ARGS=--list                             the names of all attacks
  make check-isolation ARGS='--output json' >isolation.json    all figures
  ODRADEK_BROKER_BIN=old/odradek-broker make check-isolation   another build of the broker

The exit code is 1 if a limit was exceeded. The table is printed to standard output, progress to standard error.";

/// Attacks a broker, and measures whether other clients notice it.
#[derive(Debug, Parser)]
#[command(after_help = EXAMPLES, max_term_width = 120, args_conflicts_with_subcommands = true)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the command line")]
struct Arguments {
    #[command(subcommand)]
    internal: Option<Internal>,
    /// Only attacks whose name contains one of these words, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "WORD,...")]
    only: Vec<String>,
    /// Duration of each attack [default: 5; 2 with --short].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: Option<u64>,
    /// Send each kind of request in an attack of its own.
    #[arg(long)]
    separately: bool,
    /// Attack `odradek dev` instead of `odradek-broker`.
    #[arg(long)]
    dev: bool,
    /// Send each request only once, without other clients, and print what it costs the broker.
    #[arg(long)]
    costs: bool,
    /// Only the worst attacks, in less than a minute. Prints the latencies without comparing them with their goals.
    #[arg(long, conflicts_with = "separately")]
    short: bool,
    /// Print the names of the attacks.
    #[arg(long)]
    list: bool,
    #[arg(long, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// A table.
    Text,
    /// All figures.
    Json,
}

/// What the processes do that a check starts.
#[derive(Debug, Subcommand)]
enum Internal {
    /// Runs a program that ends with the process that has started this one.
    #[command(hide = true)]
    Child {
        /// The program's limit of open files.
        #[arg(long)]
        open_files: Option<u64>,
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Performs an attack.
    #[command(hide = true)]
    Attack { order: String },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let outcome = match &arguments.internal {
        Some(Internal::Child { open_files, command }) => run_child(*open_files, command),
        Some(Internal::Attack { order }) => attack::perform(order),
        None => check(&arguments),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("odradek-isolation: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run_child(open_files: Option<u64>, command: &[OsString]) -> Result<()> {
    if open_files.is_some() {
        setrlimit(Resource::Nofile, Rlimit { current: open_files, maximum: open_files })?;
    }
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let (program, arguments) = command.split_first().context("no program")?;
    // Returns only after an error.
    Err(Command::new(program).args(arguments).exec()).with_context(|| program.display().to_string())
}

fn check(arguments: &Arguments) -> Result<()> {
    let mut cases = if arguments.short { cases::short() } else { cases::all(arguments.separately) };
    cases.retain(|case| cases::is_selected(&case.name, &arguments.only));
    cases.retain(|case| !arguments.dev || case.attack.as_ref().is_none_or(attack::Attack::works_with_dev));
    ensure!(!cases.is_empty(), "no attack has such a name; --list prints all names");
    if arguments.list {
        for case in &cases {
            print(&case.name);
        }
        return Ok(());
    }
    let start = if arguments.dev { Cluster::start_dev } else { Cluster::start };
    if arguments.costs {
        return print_costs(arguments, start);
    }
    let seconds = arguments.seconds.unwrap_or(if arguments.short { 2 } else { 5 });
    let latencies = if arguments.short { Latencies::Printed } else { Latencies::Compared };
    let begun = Instant::now();
    let mut outcomes = Vec::with_capacity(cases.len());
    for (number, case) in cases.iter().enumerate() {
        let outcome = check::run(case, start, seconds, latencies).unwrap_or_else(|error| check::aborted(case, &error));
        say(&format!("{}/{} {}", number + 1, cases.len(), report::line(&outcome)));
        outcomes.push(outcome);
    }
    match arguments.output {
        Output::Text => print(&report::table(&outcomes)),
        Output::Json => print(&serde_json::to_string_pretty(&outcomes)?),
    }
    let failed = outcomes.iter().filter(|outcome| !outcome.failures.is_empty()).count();
    ensure!(failed == 0, "{failed} of {} attacks exceeded a limit or could not run", outcomes.len());
    say(&format!("all limits were kept, in {:.0} s", begun.elapsed().as_secs_f64()));
    Ok(())
}

fn print_costs(arguments: &Arguments, start: fn() -> Result<Cluster>) -> Result<()> {
    let mut costs = Vec::new();
    for account in [Account::Outsider, Account::Writer] {
        for key in api_versions::advertised() {
            if cases::is_selected(&format!("{}/{}", key.name(), account.name()), &arguments.only) {
                let of_api = costs::measure(key, account, start).with_context(|| key.name())?;
                for cost in &of_api {
                    say(&report::cost(cost));
                }
                costs.extend(of_api);
            }
        }
    }
    costs.sort_by(|one, other| other.cpu_seconds.total_cmp(&one.cpu_seconds));
    match arguments.output {
        Output::Text => {
            for cost in &costs {
                print(&report::cost(cost));
            }
        }
        Output::Json => print(&serde_json::to_string_pretty(&costs)?),
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the product of this program")]
fn print(text: &str) {
    println!("{text}");
}

#[expect(clippy::print_stderr, reason = "shows the progress")]
fn say(line: &str) {
    eprintln!("{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_documented_command_lines_are_valid() {
        let examples = EXAMPLES.lines().filter_map(|line| line.trim().split_once("make check-isolation"));
        for (_, line) in examples {
            // The description follows after several blanks.
            let line = line.split("   ").next().unwrap_or_default();
            let line = line.replace(">isolation.json", "").replace("ARGS=", "").replace('\'', "");
            let words = std::iter::once("odradek-isolation").chain(line.split_whitespace());
            assert!(Arguments::try_parse_from(words).is_ok(), "{line:?} is not understood");
        }
    }
}
