// SPDX-License-Identifier: Apache-2.0
//! `odradek cluster`: shows the id, the features and the metadata quorum of a cluster, and raises a feature level.
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use odradek_admin::cluster::{self, DescribedCluster, Feature};
use odradek_client::Client;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, UsageError, joined, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek cluster describe
  odradek cluster upgrade --level 1 --dry-run

`odradek health` shows the problems of a cluster, and `odradek status` its resource on Kubernetes.";

const UPGRADE_EXAMPLES: &str = "\
Example:
  odradek cluster upgrade --level 1 --dry-run

A level cannot be lowered again, and brokers that do not support it can no longer join the cluster.";

/// Show the id, the features and the controller of a cluster, and raise its feature level.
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
    /// Show the cluster's id, its feature levels, the active controller, and the replicas of the metadata log.
    #[command(after_help = "Example:\n  odradek cluster describe --output json")]
    Describe,
    /// Raise the feature level, once all brokers run a version that supports it.
    #[command(after_help = UPGRADE_EXAMPLES)]
    Upgrade(Upgrade),
}

#[derive(Debug, Args)]
struct Upgrade {
    /// The new level.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    level: i16,
    /// The feature, such as metadata.version in Apache Kafka.
    #[arg(long, value_name = "NAME", default_value = "odradek.level")]
    feature: String,
    /// Only check whether the level can be raised.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let (mut client, output) = (arguments.cluster.connect().await?, arguments.output);
    match arguments.command {
        Command::Describe => {
            output::print_result(output, &Box::pin(cluster::describe(&mut client)).await?, description)?;
        }
        Command::Upgrade(arguments) => Box::pin(upgrade(&mut client, output, arguments)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn description(cluster: &DescribedCluster) -> String {
    let mut text = format!("cluster {}, running brokers {}\n", or_dash(cluster.id.as_ref()), joined(&cluster.brokers));
    let row =
        |feature: &Feature| [feature.name.clone(), feature.level.to_string(), feature.supported_level.to_string()];
    let _ = write!(text, "\n{}", output::table(["FEATURE", "LEVEL", "SUPPORTED"], cluster.features.iter().map(row)));
    if let Some(quorum) = &cluster.quorum {
        let rows = quorum.replicas.iter().map(|replica| {
            let role = match (replica.id == quorum.controller, replica.voter) {
                (true, _) => "active controller",
                (false, true) => "voter",
                (false, false) => "observer",
            };
            [replica.id.to_string(), role.to_owned(), or_dash(replica.lag)]
        });
        let _ = write!(text, "\n{}", output::table(["NODE", "ROLE", "METADATA-LAG"], rows));
    }
    text + &output::notes(&cluster.missing)
}

async fn upgrade(client: &mut Client, output: Output, arguments: Upgrade) -> anyhow::Result<()> {
    let Upgrade { level, feature: name, dry_run, yes } = arguments;
    let features = cluster::features(client).await?;
    let Some(before) = features.iter().find(|feature| feature.name == name).map(|feature| feature.level) else {
        let names = joined(features.iter().map(|feature| &feature.name));
        return Err(UsageError(format!("the cluster has no feature {name}; choose one with --feature: {names}")).into());
    };
    // The controller also checks an unchanged level, because the broker that has reported it may lag.
    cluster::upgrade(client, &name, level, true).await?;
    let changes = !dry_run && level != before;
    if changes {
        let question = format!(
            "Raise {name} from {before} to {level}? This cannot be undone, and older brokers can no longer join."
        );
        output::confirm(&question, yes)?;
        cluster::upgrade(client, &name, level, false).await?;
    }
    let result = json!({"feature": name, "before": before, "after": level, "changed": changes});
    output::print_result(output, &result, |_| match (level == before, dry_run) {
        (true, _) => format!("{name} is already {level}\n"),
        (false, true) => format!("can raise {name} from {before} to {level}\n"),
        (false, false) => format!("raised {name} from {before} to {level}\n"),
    })
}
