// SPDX-License-Identifier: Apache-2.0
//! `odradek-broker`, the binary in broker pods. It reads the configuration file and runs the broker until a signal
//! tells it to stop.
//!
//! The broker itself is assembled in `odradek-assembly`, so continue reading there.
mod allocator;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use odradek_assembly::config::Config;
use odradek_assembly::{HostResources, StartError, VoterExclusionPlan, logging, signals, threads};

/// The only place that reads the version, so that another version is only another link.
const VERSION: &str = match option_env!("ODRADEK_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

/// How long the exit waits for the blocking calls of each runtime. A call to a store on a dead mount may never return, and
/// the process must not stay alive without serving. Calls to a working disk take far less.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

const EXAMPLES: &str = "\
Examples:
  Run with a configuration file; SIGTERM stops it cleanly:
    odradek-broker run --config /etc/odradek/broker.yaml

  Validate the configuration file and exit:
    odradek-broker run --config broker.yaml --check";

const RECOVER_EXAMPLES: &str = "\
Examples:
  Show what excluding broker 3 would lose:
    odradek-broker recover --config /etc/odradek/broker.yaml --without 3:DIRECTORY --dry-run

  Exclude it. Run this on each remaining broker, then restart these brokers:
    odradek-broker recover --config /etc/odradek/broker.yaml --without 3:DIRECTORY";

/// A Kafka-compatible broker.
#[derive(Debug, Parser)]
#[command(name = "odradek-broker", version = VERSION, about, after_help = EXAMPLES, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run the broker until SIGTERM or SIGINT.
    #[command(after_help = EXAMPLES)]
    Run {
        /// Configuration file (YAML).
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Validate the configuration file and exit.
        #[arg(long)]
        check: bool,
    },
    /// Print which cluster and broker a data directory belongs to. The directory is not changed.
    Identity {
        /// The data directory.
        folder: PathBuf,
        /// File to write instead of the standard output, such as the termination message of a pod.
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Exclude permanently lost voters from metadata recovery. Acknowledged records may be lost.
    #[command(after_help = RECOVER_EXAMPLES)]
    Recover {
        /// Configuration file of the broker (YAML).
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// A lost voter, as named in the broker's log and in the controller Lease. Repeat for each lost voter.
        #[arg(long, value_name = "ID:DIRECTORY", required = true)]
        without: Vec<String>,
        /// Show the consequences without changing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// List or delete the directories that the broker has set aside. The broker may be running.
    #[command(subcommand)]
    SetAside(SetAsideVerb),
}

#[derive(Debug, Subcommand)]
enum SetAsideVerb {
    /// List the directories with their sizes.
    List {
        /// The data directory.
        directory: PathBuf,
    },
    /// Delete directories. Their records cannot be brought back.
    Delete {
        /// The data directory.
        directory: PathBuf,
        /// The directories to delete, as `list` names them.
        #[arg(required_unless_present = "all")]
        names: Vec<String>,
        /// Delete all directories that are set aside.
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().verb {
        Verb::Run { config, check } => run(&config, check),
        Verb::Identity { folder, output } => identity(&folder, output.as_deref()),
        Verb::Recover { config, without, dry_run } => recover(&config, &without, dry_run),
        Verb::SetAside(verb) => set_aside(verb),
    };
    let failure = outcome.err().map(|error| format!("odradek-broker: {error:#}").replace('\n', " ") + "\n");
    logging::finish(failure.as_deref());
    if failure.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(path: &std::path::Path, check: bool) -> anyhow::Result<()> {
    let config = Config::load(path, VERSION).with_context(|| format!("configuration {}", path.display()))?;
    if check {
        return Ok(());
    }
    logging::start(&config.log).context("log.level")?;
    let clients = threads::runtime(config.worker_threads)?;
    let resources = HostResources { clients: Some(clients.handle().clone()), ..HostResources::default() };
    let runtime = threads::runtime(config.worker_threads)?;
    let outcome: anyhow::Result<()> = runtime.block_on(async {
        let mut stop = signals::StopSignals::listen()?;
        let requested = async {
            _ = stop.requested().await;
        };
        let broker = match Box::pin(odradek_assembly::start_until(config, resources, requested)).await {
            Err(StartError::Stopped) => return Ok(()),
            started => started?,
        };
        let outcome = tokio::select! {
            _ = stop.requested() => Ok(()),
            error = broker.failed() => Err(error.into()),
        };
        broker.shutdown().await;
        outcome
    });
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    clients.shutdown_timeout(EXIT_TIMEOUT);
    outcome
}

#[expect(clippy::disallowed_methods, reason = "the file is not in the data folder")]
fn identity(folder: &std::path::Path, output: Option<&std::path::Path>) -> anyhow::Result<()> {
    let identity = odradek_assembly::data_folder_identity(folder)?;
    match output {
        Some(file) => std::fs::write(file, identity).with_context(|| format!("cannot write {}", file.display())),
        None => Ok(writeln!(std::io::stdout(), "{identity}")?),
    }
}

fn recover(path: &std::path::Path, without: &[String], dry_run: bool) -> anyhow::Result<()> {
    let config = Config::load(path, VERSION).with_context(|| format!("configuration {}", path.display()))?;
    let plan = threads::runtime(config.worker_threads)?.block_on(VoterExclusionPlan::prepare(&config, without))?;
    let mut out = std::io::stdout();
    write!(out, "{plan}")?;
    if dry_run {
        writeln!(out, "Dry run: nothing was changed.")?;
    } else {
        plan.write()?;
        writeln!(out, "The request is saved. It takes effect when this broker restarts.")?;
    }
    Ok(())
}

fn set_aside(verb: SetAsideVerb) -> anyhow::Result<()> {
    let out = &mut std::io::stdout();
    match verb {
        SetAsideVerb::List { directory } => odradek_assembly::print_set_aside(&directory, out)?,
        SetAsideVerb::Delete { directory, names, all } => {
            odradek_assembly::delete_set_aside(&directory, (!all).then_some(&names), out)?;
        }
    }
    Ok(())
}
