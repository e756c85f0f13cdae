// SPDX-License-Identifier: Apache-2.0
//! `odradek connector`: shows and restarts Connectors on Kubernetes, and reads and changes their offsets.
mod offsets;
pub(crate) mod summary;

use std::fmt::Write as _;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use odradek_console::ConnectorSummary;
use serde_json::Value;

use crate::kubectl::{Kind, KubectlOptions, Object};
use crate::output::{self, Output, escaped, joined, or_dash};
use crate::request;

const EXAMPLES: &str = "\
Examples:
  odradek connector list --namespace shop
  odradek connector describe orders
  odradek connector restart orders
  odradek connector offsets orders";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the Connectors of a namespace with their states.
    #[command(after_help = "Example:\n  odradek connector list --connect etl --output json")]
    List {
        /// Only the Connectors of this Connect.
        #[arg(long, value_name = "NAME")]
        connect: Option<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Describe a Connector: its tasks, the causes of failures, and its topics.
    #[command(after_help = "Example:\n  odradek connector describe orders --namespace shop")]
    Describe {
        /// Name of the Connector.
        connector: String,
        #[command(flatten)]
        options: Options,
    },
    /// Restart a connector and all its tasks.
    #[command(after_help = "Example:\n  odradek connector restart orders --wait --timeout 2m")]
    Restart {
        /// Name of the Connector.
        connector: String,
        #[command(flatten)]
        options: request::Options,
    },
    /// Show, change or delete the offsets of a connector. Uses kubectl port-forward.
    #[command(after_help = offsets::EXAMPLES)]
    Offsets {
        #[command(flatten)]
        arguments: offsets::OffsetArguments,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(Debug, Args)]
struct Options {
    #[command(flatten)]
    kubectl: KubectlOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Command::List { connect, options } => {
            let list: Value = options.kubectl.list(&[Kind::Connector]).await?;
            let all = list["items"].as_array().into_iter().flatten().map(summary::of);
            let listed: Vec<_> = all.filter(|one| connect.as_ref().is_none_or(|name| *name == one.connect)).collect();
            output::print_result(options.output, &listed, |listed| list_text(listed))
        }
        Command::Describe { connector, options } => {
            let resource = options.kubectl.get(&Object::new(Kind::Connector, &connector)).await?;
            output::print_result(options.output, &summary::of(&resource), description)
        }
        Command::Restart { connector, options } => request::restart_connector(&connector, &options).await,
        Command::Offsets { arguments, options } => offsets::run(&arguments, &options.kubectl, options.output).await,
    }?;
    Ok(ExitCode::SUCCESS)
}

fn readiness(connector: &ConnectorSummary) -> String {
    if connector.ready { "yes".to_owned() } else { format!("no ({})", connector.reason) }
}

fn list_text(connectors: &[ConnectorSummary]) -> String {
    let row = |one: &ConnectorSummary| {
        let (type_, state) = (or_dash(one.type_.as_ref()), or_dash(one.state.as_ref()));
        [one.name.clone(), one.connect.clone(), type_, state, one.running_tasks(), readiness(one)]
    };
    output::table(["NAME", "CONNECT", "TYPE", "STATE", "TASKS", "READY"], connectors.iter().map(row))
}

fn description(connector: &ConnectorSummary) -> String {
    let mut text = format!("Connector {} in namespace {}\n", connector.name, connector.namespace);
    for (label, value) in [
        ("Connect:", Some(connector.connect.clone())),
        ("Class:", Some(connector.class.clone())),
        ("Ready:", Some(readiness(connector))),
        ("Message:", connector.message.clone()),
        ("State:", connector.state.clone()),
        ("Worker:", connector.worker.clone()),
        ("Cause:", connector.cause.clone()),
        ("Restarts:", (connector.restarts > 0).then(|| connector.restarts.to_string())),
        ("Topics:", Some(joined(&connector.topics))),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "{label:<10}{}", escaped(&value));
        }
    }
    if !connector.tasks.is_empty() {
        let rows = connector.tasks.iter().map(|task| {
            [task.id.to_string(), task.state.clone(), or_dash(task.worker.as_ref()), or_dash(task.cause.as_ref())]
        });
        let _ = write!(text, "\n{}", output::table(["TASK", "STATE", "WORKER", "CAUSE"], rows));
    }
    text
}
