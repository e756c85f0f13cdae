// SPDX-License-Identifier: Apache-2.0
//! `odradek tiered-storage`: shows the state of the object store, ends a bucket conflict, and checks a store before its use.
mod check;
mod requirements;

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use odradek_admin::overview::BucketConflict;
use odradek_admin::tiered_storage::{self, Status, StoreState};
use odradek_client::Client;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::health::problems_text;
use crate::output::{self, Output, escaped};
use crate::topic::sizes::topics_table;

const EXAMPLES: &str = "\
Examples:
  Keep the records of a topic for a year, but only the last hour on the volumes:
    odradek topic create archive --set remote.storage.enable=true --set retention.ms=365d --set local.retention.ms=1h
    odradek tiered-storage status";

const STATUS_EXAMPLES: &str = "\
Example:
  odradek tiered-storage status --output json

The exit code is 1 if tiered storage has a problem.";

const CONFLICT_EXAMPLES: &str = "\
Examples:
  The volumes were restored, so the bucket is newer than the cluster:
    odradek tiered-storage resolve-conflict --keep bucket

  A copy of this cluster has used the same bucket, as in a drill:
    odradek tiered-storage resolve-conflict --keep cluster

First stop any other cluster with the same id, and for --keep bucket also the producers.";

const KEEP_CLUSTER_QUESTION: &str = "First stop any other cluster with the same id. This cluster keeps its own records, and \
    ignores newer ones in the bucket. If it was restored from older volumes, those records are lost. Keep this cluster's records?";

/// Check a bucket, show the state of tiered storage, and end a bucket conflict.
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
    /// Try everything that the brokers need from a bucket and its credentials. Needs no broker.
    #[command(after_help = check::EXAMPLES)]
    Check(Box<check::Arguments>),
    /// Show whether the brokers can use the object store, and what each tiered topic has uploaded.
    #[command(after_help = STATUS_EXAMPLES)]
    Status,
    /// Choose whether the bucket's or the cluster's records count in a bucket conflict. This can discard records.
    #[command(after_help = CONFLICT_EXAMPLES)]
    ResolveConflict {
        /// Whose records to keep where the two differ.
        #[arg(long, value_enum)]
        keep: Side,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// A side of a bucket conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Side {
    /// The bucket's records replace those that this cluster has written at the same offsets.
    Bucket,
    /// The cluster keeps its own records, and ignores newer ones in the bucket.
    Cluster,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match &arguments.command {
        Command::Check(options) => Box::pin(check::run(options, arguments.output)).await,
        Command::Status => {
            let mut client = arguments.cluster.connect().await?;
            let status = tiered_storage::status(&mut client).await?;
            output::print_result(arguments.output, &status, text)?;
            Ok(if status.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
        Command::ResolveConflict { keep, yes } => {
            let mut client = arguments.cluster.connect().await?;
            end_conflict(&mut client, *keep, arguments.output, *yes).await.map(|()| ExitCode::SUCCESS)
        }
    }
}

fn text(status: &Status) -> String {
    let rows = status.brokers.iter().map(|broker| {
        let state = match broker.store {
            StoreState::Available => "available",
            StoreState::Failing => "failing",
            StoreState::NotProbed => "not probed yet",
            StoreState::NotConfigured => "none",
            StoreState::Unknown => "unknown",
        };
        [broker.id.to_string(), state.to_owned()]
    });
    let brokers = output::table(["BROKER", "STORE"], rows);
    let topics = if !status.topics.is_empty() {
        topics_table(&status.topics)
    } else if status.brokers.iter().any(|broker| broker.store == StoreState::NotConfigured) {
        "Brokers report no object store. On Kubernetes, set spec.bucket of the Cluster.\n".to_owned()
    } else if status.backup.as_ref().is_none_or(|backup| backup.enabled) {
        // A backup needs no tiered topic, so the advice below would mislead.
        "Found no tiered topic. `odradek backup status` shows the backup.\n".to_owned()
    } else {
        "Found no tiered topic. Switch one on with `odradek topic alter TOPIC --set remote.storage.enable=true`.\n"
            .to_owned()
    };
    format!("{brokers}\n{topics}{}{}", problems_text(&status.problems), output::notes(&status.missing))
}

async fn end_conflict(client: &mut Client, keep: Side, output: Output, yes: bool) -> anyhow::Result<()> {
    let conflict = tiered_storage::find_conflict(client).await?;
    let mut outcome = "there is no bucket conflict; nothing was changed\n";
    if let Some(conflict) = &conflict {
        let cause = format!("The cluster has a bucket conflict: {}", escaped(&conflict.reason));
        if keep == Side::Cluster {
            output::confirm_plan(&cause, KEEP_CLUSTER_QUESTION, yes)?;
            tiered_storage::resume(client, conflict).await?;
            outcome = "approved; uploads and deletions will resume\n";
        } else {
            output::confirm_plan(
                &cause,
                &format!("{} Keep the bucket's records?", BucketConflict::ADOPTION_WARNING),
                yes,
            )?;
            tiered_storage::adopt(client, conflict).await?;
            outcome = "approved; start producers once `odradek tiered-storage status` shows no conflict\n";
        }
    }
    output::print_result(output, &json!({"approved": conflict.is_some(), "conflict": conflict}), |_| outcome.to_owned())
}
