// SPDX-License-Identifier: Apache-2.0
//! `odradek broker`: lists, describes and unregisters the brokers of a cluster, and changes their settings and log levels.
mod alter;
mod log_level;
mod target;

use std::fmt::Write as _;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use odradek_admin::overview::{Broker, BrokerDetails, BrokerState, Survey};
use odradek_admin::settings::broker_settings;
use odradek_admin::{broker, retention};
use odradek_client::Client;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count, joined, or_dash, size};
use crate::settings;

const EXAMPLES: &str = "\
Examples:
  odradek broker list
  odradek broker describe 1
  odradek broker settings 1
  odradek broker log-level 1 debug --duration 10m";

/// List and describe brokers, and change their settings and log levels.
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
    /// List all brokers, including those that are down, with their zones, replicas and free space.
    #[command(after_help = "Example:\n  odradek broker list --output json | jq '.brokers[].address'")]
    List,
    /// Describe a broker: its volumes, and the topics that it has replicas of, the largest first.
    #[command(after_help = "Example:\n  odradek broker describe 1")]
    Describe {
        /// Id of the broker.
        id: i32,
    },
    /// List all settings of a broker with their sources, changed ones first. The JSON output includes their
    /// descriptions.
    #[command(after_help = "Example:\n  odradek broker settings 1")]
    Settings {
        /// Id of the broker.
        id: i32,
    },
    /// Change settings of one broker or of all brokers, without a restart.
    Alter(alter::Arguments),
    /// List the requests that a broker accepts, with their versions.
    #[command(after_help = "Example:\n  odradek broker api-versions 1")]
    ApiVersions {
        /// Id of the broker.
        id: i32,
    },
    /// Remove a stopped broker from the cluster permanently. On Kubernetes, the operator does this.
    #[command(after_help = "Example:\n  odradek broker unregister 2")]
    Unregister {
        /// Id of the broker.
        id: i32,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Show the log levels of running brokers, or change them without a restart.
    LogLevel(log_level::LogLevelArguments),
    /// Let retention and compaction delete records again, after a restore has paused them.
    #[command(after_help = "Example:\n  odradek broker resume-retention")]
    ResumeRetention {
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let output = arguments.output;
    match arguments.command {
        Command::List => {
            let health = Survey::new(&mut client).health().await?;
            let result = json!({"brokers": health.brokers, "missing": health.missing});
            output::print_result(output, &result, |_| table(&health.brokers) + &output::notes(&health.missing))?;
        }
        Command::Describe { id } => {
            let unknown = || format!("broker {id} does not exist; `odradek broker list` lists the brokers");
            let details = Survey::new(&mut client).broker(id).await?.with_context(unknown)?;
            output::print_result(output, &details, description)?;
        }
        Command::Settings { id } => {
            output::print_result(output, &broker_settings(&mut client, id).await?, |all| settings::table(all))?;
        }
        Command::Alter(arguments) => Box::pin(alter::run(&mut client, output, arguments)).await?,
        Command::ApiVersions { id } => output::print_result(output, &broker::apis(&mut client, id).await?, |apis| {
            let row = |api: &broker::Api| {
                [api.key.to_string(), or_dash(api.name), format!("{}-{}", api.min_version, api.max_version)]
            };
            output::table(["KEY", "API", "VERSIONS"], apis.iter().map(row))
        })?,
        Command::Unregister { id, yes } => Box::pin(unregister(&mut client, output, id, yes)).await?,
        Command::LogLevel(arguments) => log_level::run(&mut client, arguments, output).await?,
        Command::ResumeRetention { yes } => {
            let was_paused = retention::is_paused(&mut client).await?;
            if was_paused {
                let question = "Resume retention? All records that exceed the limits of their topics are then deleted.";
                output::confirm(question, yes)?;
                retention::resume(&mut client).await?;
            }
            let text = if was_paused { "resumed retention and compaction\n" } else { "retention is not paused\n" };
            output::print_result(output, &json!({"changed": was_paused}), |_| text.to_owned())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn unregister(client: &mut Client, output: Output, id: i32, yes: bool) -> anyhow::Result<()> {
    let mut question = format!("Unregister broker {id}?");
    if let Some(BrokerDetails { broker, .. }) = Survey::new(client).broker(id).await? {
        // The controller would accept the request. The broker would lose its leaders, and then register again.
        anyhow::ensure!(broker.state != BrokerState::Up, "broker {id} is running; stop it before you unregister it");
        if broker.replicas > 0 {
            question = format!(
                "The broker still holds {}, which the cluster then treats as lost. {question}",
                count(broker.replicas, "replica")
            );
        }
    }
    output::confirm(&question, yes)?;
    broker::unregister(client, id).await?;
    output::print_result(output, &json!({"unregistered": id}), |_| format!("unregistered broker {id}\n"))
}

fn state(broker: &Broker) -> &'static str {
    match broker.state {
        BrokerState::Up => "up",
        BrokerState::Unreachable => "unreachable",
        BrokerState::Down => "down",
    }
}

fn table(brokers: &[Broker]) -> String {
    let rows = brokers.iter().map(|broker| {
        [
            broker.id.to_string(),
            state(broker).to_owned(),
            or_dash(broker.zone.as_ref()),
            or_dash(broker.address.as_ref()),
            broker.leaders.to_string(),
            broker.replicas.to_string(),
            joined(broker.volumes.iter().map(|volume| or_dash(volume.free_bytes.map(size)))),
        ]
    });
    output::table(["BROKER", "STATE", "ZONE", "ADDRESS", "LEADERS", "REPLICAS", "FREE"], rows)
}

fn description(details: &BrokerDetails) -> String {
    let broker = &details.broker;
    let mut text = format!("broker {}: {}", broker.id, state(broker));
    for (word, value) in [("at", &broker.address), ("in zone", &broker.zone)] {
        if let Some(value) = value {
            let _ = write!(text, " {word} {value}");
        }
    }
    let _ = writeln!(text, ", leads {} of its {}", broker.leaders, count(broker.replicas, "partition"));
    if !broker.volumes.is_empty() {
        let rows = broker.volumes.iter().map(|volume| {
            let state = match (volume.failed, volume.findings.damaged()) {
                (true, _) => "failed".to_owned(),
                (false, 0) => "ok".to_owned(),
                (false, damaged) => count(damaged, "damaged replica"),
            };
            [volume.path.clone(), state, or_dash(volume.total_bytes.map(size)), or_dash(volume.free_bytes.map(size))]
        });
        let _ = write!(text, "\n{}", output::table(["VOLUME", "STATE", "SIZE", "FREE"], rows));
    }
    if !details.topics.is_empty() {
        let rows = details.topics.iter().map(|topic| {
            let [replicas, leaders, behind] = [topic.replicas, topic.leaders, topic.out_of_sync].map(|n| n.to_string());
            [topic.name.clone(), replicas, leaders, behind, or_dash(topic.bytes.map(size))]
        });
        let _ = write!(text, "\n{}", output::table(["TOPIC", "REPLICAS", "LEADERS", "OUT-OF-SYNC", "SIZE"], rows));
    }
    text + &output::notes(&details.missing)
}
