// SPDX-License-Identifier: Apache-2.0
//! `odradek status`: shows the state of a resource on Kubernetes. This file defines the options, and refreshes the
//! output for `--watch`.
mod brokers;
mod console;
mod page;
mod summary;
mod tables;
pub(crate) mod terminal;
#[cfg(test)]
mod tests;
mod text;

use std::convert::Infallible;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use odradek_assembly::signals::StopSignals;

use crate::kubectl::{KubectlOptions, Object};
use crate::output::{self, Output};
use crate::{next_steps, plugin};
pub(crate) use console::for_console;
use summary::Summary;
use terminal::Frame;
pub(crate) use text::{FIND_OPERATOR, rebalance_text, rollout_text};

/// Time between two requests of `--watch`. `kubectl` takes about 0.1 s of processor time for each.
const INTERVAL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  odradek status orders
  odradek status orders --namespace shop --watch
  odradek status topic/payments

  The brokers that are not ready, with jq:
    odradek status orders -o json | jq '.brokers[] | select(.ready | not)'

  Scripts wait with kubectl until a Cluster is ready:
    kubectl wait clusters.odradek.dev/orders --for=condition=Ready --timeout=10m";

/// Show the state of a Cluster or another resource on Kubernetes. Needs kubectl.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Name of a Cluster, or KIND/NAME such as connect/etl.
    resource: Object,
    #[command(flatten)]
    kubectl: KubectlOptions,
    /// Refresh the output until Ctrl-C: in place on a terminal, otherwise by printing it again after each change.
    #[arg(short, long)]
    watch: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    if !arguments.watch {
        let summary = read(&arguments).await?;
        match arguments.output {
            Output::Json => output::print_json(&summary)?,
            Output::Text => output::print(&text::render(&summary, Timestamp::now(), terminal::format()))?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut stop = StopSignals::listen()?;
    tokio::select! {
        // Ctrl-C also ends kubectl. That must not be reported as an error.
        biased;
        // The terminal has written `^C` below the text.
        _ = stop.requested() => if terminal::size().is_some() { output::print("\n")? },
        () = output::closed() => {}
        failed = watch(&arguments) => match failed? {},
    }
    Ok(ExitCode::SUCCESS)
}

async fn read(arguments: &Arguments) -> anyhow::Result<Summary> {
    Ok(Summary::new(arguments.kubectl.get(&arguments.resource).await?))
}

/// The latest known state.
struct Latest {
    summary: Summary,
    /// When the API server returned it.
    read_at: Timestamp,
    /// Error of the latest request.
    error: Option<String>,
}

/// Prints the state until an error. Only the first request may fail: a wrong name or context is not waited for.
async fn watch(arguments: &Arguments) -> anyhow::Result<Infallible> {
    let mut latest = Latest { summary: read(arguments).await?, read_at: Timestamp::now(), error: None };
    let mut display = match (arguments.output, terminal::size()) {
        (Output::Text, Some(_)) => Display::InPlace(Frame::default()),
        (output, _) => Display::Changes { output, printed: None },
    };
    loop {
        display.show(&latest)?;
        tokio::time::sleep(INTERVAL).await;
        match read(arguments).await {
            Ok(summary) => latest = Latest { summary, read_at: Timestamp::now(), error: None },
            Err(error) => latest.error = Some(plugin::adapt(next_steps::message(&error))),
        }
    }
}

/// How `--watch` shows a new state.
enum Display {
    /// On a terminal: replaces the previous text.
    InPlace(Frame),
    /// Without a terminal: prints only what differs from `printed`, the latest state and error.
    Changes { output: Output, printed: Option<Box<(Summary, Option<String>)>> },
}

impl Display {
    fn show(&mut self, latest: &Latest) -> anyhow::Result<()> {
        let Latest { summary, read_at, error } = latest;
        let format = terminal::format();
        match self {
            Self::InPlace(frame) => {
                let now = Timestamp::now();
                let warning = error.as_ref().map(|error| text::outdated(error, *read_at, now, format));
                let text = warning.unwrap_or_default() + &text::render(summary, now, format);
                output::print(&frame.replace(&text, terminal::size().map_or(usize::MAX, |size| size.rows)))
            }
            Self::Changes { printed, .. }
                if printed.as_ref().is_some_and(|old| (&old.0, &old.1) == (summary, error)) =>
            {
                Ok(())
            }
            Self::Changes { output, printed } => {
                match (error, *output) {
                    (Some(error), _) => writeln!(io::stderr(), "odradek: {}", output::escaped(error))?,
                    (None, Output::Json) => output::print_json(summary)?,
                    (None, Output::Text) => {
                        let time = Timestamp::from_second(read_at.as_second())?;
                        output::print(&format!("{time}\n{}\n", text::render(summary, *read_at, format)))?;
                    }
                }
                *printed = Some(Box::new((summary.clone(), error.clone())));
                Ok(())
            }
        }
    }
}
