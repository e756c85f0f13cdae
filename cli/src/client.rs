// SPDX-License-Identifier: Apache-2.0
//! `odradek client`: lists the clients that are connected to a cluster, and subscribes to their metrics.
mod subscription;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use odradek_admin::overview::{ClientList, Survey};

use crate::connection::ClusterOptions;
use crate::output::{self, Output, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek client list
  odradek client list apache-kafka-java 2.8
  odradek client list legacy
  odradek client list --slowest";

/// List the connected clients, with their libraries and latencies.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List each client with its account, library and version, and with the metrics that it reports. Needs brokers of
    /// Odradek.
    #[command(after_help = EXAMPLES)]
    List {
        /// Words that must all occur in a client's account, id, library, version or host. The word `legacy` also finds the
        /// producers from before Kafka 0.11.
        words: Vec<String>,
        /// Sort by latency instead of by account: first the producers, then the consumers.
        #[arg(long)]
        slowest: bool,
    },
    /// Choose which clients push which of their metrics to the brokers (KIP-714).
    #[command(subcommand)]
    Subscription(subscription::Command),
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    match arguments.command {
        Command::List { words, slowest } => {
            let mut list = Survey::new(&mut client).clients(&words.join(" ")).await?;
            if slowest {
                list.sort_by_latency();
            }
            output::print_result(arguments.output, &list, table)?;
        }
        Command::Subscription(command) => Box::pin(subscription::run(&mut client, arguments.output, command)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn table(list: &ClientList) -> String {
    let rate = |value: Option<f64>| or_dash(value.map(|value| format!("{value:.2}")));
    let latency = |value: Option<f64>| or_dash(value.map(|value| format!("{value:.1}ms")));
    let rows = list.clients.iter().map(|client| {
        [
            client.account.clone(),
            or_dash(Some(&client.client_id).filter(|id| !id.is_empty())),
            or_dash(client.library.as_ref()),
            or_dash(client.version.as_deref().or(client.uses_legacy_produce.then_some("legacy"))),
            client.host.clone(),
            latency(client.figures.produce_latency_ms),
            latency(client.figures.fetch_latency_ms),
            rate(client.figures.errors_per_second),
            rate(client.figures.retries_per_second),
            or_dash(client.figures.max_lag.map(f64::round)),
        ]
    });
    let header =
        ["ACCOUNT", "CLIENT", "LIBRARY", "VERSION", "HOST", "PRODUCE", "FETCH", "ERRORS/S", "RETRIES/S", "LAG"];
    output::table(header, rows) + &output::notes(&list.missing)
}
