// SPDX-License-Identifier: Apache-2.0
//! `make check-clients-failover`: how long clients with default settings notice that a broker is killed, or is silent.

mod check;
mod report;
mod writer;

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand, ValueEnum};
use odradek_harness::Flavor;
use std::process::ExitCode;
use std::time::Duration;
use writer::Client;

/// Limit of the longest gap after a kill, in seconds.
const LONGEST_GAP: f64 = 0.5;

const EXAMPLES: &str = "\
Examples:
  make check-clients-failover                                    20 kills, five clients, about 5 minutes
  make check-clients-failover ARGS='--clients python,java --kills 6'
  make check-clients-failover ARGS='--fault pause --kills 2'     brokers that do not respond, as after a power failure
  make check-clients-failover ARGS='--output json' >gaps.json    each gap
  ODRADEK_CHECK_AGAINST=kafka make check-clients-failover ARGS='--kills 4'
  ODRADEK_CHECK_KEEP=1 make check-clients-failover               keeps the logs of brokers and clients

The exit code is 1 if a limit was exceeded, or a record was lost or duplicated.";

/// Kills brokers while Kafka clients write, and prints how long their partitions stand still.
#[derive(Debug, Parser)]
#[command(after_help = EXAMPLES, max_term_width = 120, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    internal: Option<Internal>,
    /// The clients [default: all but rust, and for paused brokers kafkajs].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAME,...")]
    clients: Vec<Client>,
    /// What happens to a broker.
    #[arg(long, value_enum, default_value = "kill")]
    fault: Fault,
    /// How often a broker is killed or paused: in turn the controller and another one.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Limit of the longest gap, in seconds, besides the client's own pause [default: 0.5 for kills].
    #[arg(long, value_name = "SECONDS")]
    longest: Option<f64>,
    #[arg(long, value_enum, default_value = "text")]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// A table.
    Text,
    /// Each gap, in seconds.
    Json,
}

/// What happens to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Fault {
    /// Its process is killed, and its machine closes all connections.
    Kill,
    /// It is paused. Its connections stay open without a response, as after a power failure. Some clients wait for their
    /// timeout.
    Pause,
}

#[derive(Debug, Subcommand)]
enum Internal {
    /// The writer in Rust.
    #[command(hide = true)]
    Write { bootstrap: String, topic: String, partitions: i32, interval_ms: u64 },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let outcome = match &arguments.internal {
        Some(Internal::Write { bootstrap, topic, partitions, interval_ms }) => {
            writer::write(bootstrap, topic, *partitions, Duration::from_millis(*interval_ms))
        }
        None => check(&arguments),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("odradek-failover: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn check(arguments: &Arguments) -> Result<()> {
    let mut clients = arguments.clients.clone();
    if clients.is_empty() {
        clients.extend(Client::ALL);
        // It requests metadata from the paused broker for minutes.
        clients.retain(|client| arguments.fault == Fault::Kill || *client != Client::Kafkajs);
    }
    let gaps = check::run(&clients, arguments.fault, arguments.kills, Flavor::from_environment()?)?;
    match arguments.output {
        Output::Text => print(&report::table(&gaps)),
        Output::Json => print(&serde_json::to_string_pretty(&gaps)?),
    }
    let exceeded = match (arguments.fault, arguments.longest) {
        (Fault::Kill, longest) => report::exceeded(&gaps, Some(report::MAX_MEDIAN), longest.unwrap_or(LONGEST_GAP)),
        (Fault::Pause, longest) => report::exceeded(&gaps, None, longest.unwrap_or(f64::INFINITY)),
    };
    ensure!(exceeded.is_empty(), "limits were exceeded:\n  {}", exceeded.join("\n  "));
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
