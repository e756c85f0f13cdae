// SPDX-License-Identifier: Apache-2.0
//! `odradek group`: administers consumer groups and queues.
pub(crate) mod describe;
mod lag;
pub(crate) mod redrive;

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::group;
use odradek_admin::position;
use odradek_admin::reset::{self, PartitionOffset, ResetRequest, Selection, Target};
use odradek_admin::settings::group_settings;
use odradek_client::Client;
use odradek_model::{TopicName, TopicPartition};
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::next_steps::suggest_name;
use crate::output::{self, Output, escaped, joined, or_dash};
use crate::settings;

const EXAMPLES: &str = "\
Examples:
  odradek group list
  odradek group lag --topic orders
  odradek group describe billing
  odradek group reset billing --to 2h --dry-run
  odradek group redrive mailers --dry-run
  odradek group delete billing

  The total lag of a group, with jq:
    odradek group describe billing -o json | jq '[.partitions[].lag] | add'";

const RESET_EXAMPLES: &str = "\
Examples:
  Read everything again, after a look at the new offsets:
    odradek group reset billing --to beginning --dry-run
    odradek group reset billing --to beginning

  Skip 10 records of partition 3:
    odradek group reset billing --partition orders-3 --shift 10

  Let a new group start at the end of a topic:
    odradek group reset audit --topic orders --to end

  Set exact offsets, for example those from before a reset:
    odradek group reset billing --offsets orders-0=120,orders-1=97
";

const ALTER_EXAMPLES: &str = "\
Examples:
  Let a new queue start with the jobs that exist already:
    odradek group alter mailers --set share.auto.offset.reset=earliest

  Keep its failed jobs, in a topic with errors.deadletterqueue.group.enable=true:
    odradek group alter mailers --set errors.deadletterqueue.topic.name=dlq.emails";

/// List, describe, change and delete consumer groups and queues.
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
    /// List all groups with their states, types and coordinators.
    #[command(after_help = "Example:\n  odradek group list --output json")]
    #[command(alias = "ls")]
    List,
    /// Show how far all groups are behind, in records and in time.
    #[command(after_help = "Examples:\n  odradek group lag\n  odradek group lag --topic orders --output json")]
    Lag {
        /// Only the groups that read this topic, and only their lag in it.
        #[arg(long, value_parser = TopicName::new)]
        topic: Option<TopicName>,
    },
    /// Describe a group: members, committed offsets, unread records (lag), and what a rebalance waits for.
    ///
    /// For a queue (a share group) it shows the waiting, locked, delayed and dead jobs, and the age of the oldest one.
    #[command(after_help = "Example:\n  odradek group describe billing")]
    Describe {
        /// Name of the group.
        group: String,
    },
    /// List all settings of a group with their sources, overrides first. The group need not exist.
    #[command(after_help = "Example:\n  odradek group settings mailers")]
    Settings {
        /// Name of the group.
        group: String,
    },
    /// Change the settings of a group. The group need not exist.
    #[command(after_help = ALTER_EXAMPLES)]
    Alter(Alter),
    /// Change the committed offsets of a group that has no running members.
    ///
    /// A queue then delivers all jobs from the new offsets onwards, including finished ones. `--to end` purges the
    /// queue.
    #[command(after_help = format!("{RESET_EXAMPLES}\n{}", position::FORMS))]
    Reset(Reset),
    /// Send the dead letters of a queue back to their topics; the same as `odradek queue redrive`.
    Redrive(redrive::Arguments),
    /// Delete a group's offsets in topics that it no longer reads. A queue also loses its unfinished jobs there.
    #[command(after_help = "Example:\n  odradek group delete-offsets mailers --topic emails --yes")]
    DeleteOffsets {
        /// Name of the group.
        group: String,
        /// A topic; may be repeated.
        #[arg(long = "topic", value_name = "TOPIC", required = true, value_parser = TopicName::new)]
        topics: Vec<TopicName>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Delete groups and their committed offsets. They must have no running members.
    #[command(after_help = "Example:\n  odradek group delete billing --yes")]
    Delete {
        /// Names of the groups.
        #[arg(required = true)]
        groups: Vec<String>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true).args(["to", "shift", "offsets"]))]
struct Reset {
    /// Name of the group.
    group: String,
    /// A topic; may be repeated. By default all partitions with committed offsets.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// A single partition, such as orders-3; may be repeated.
    #[arg(long = "partition", value_name = "PARTITION", value_parser = odradek_admin::parse_partition)]
    partitions: Vec<TopicPartition>,
    /// The new position.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = check_position)]
    to: Option<String>,
    /// Move the committed offsets by this number of records, backwards if it is negative.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift: Option<i64>,
    /// The new offset of each of these partitions, such as orders-3=120; may be repeated.
    #[arg(long, value_name = "PARTITION=OFFSET,...", value_delimiter = ',', conflicts_with_all = ["topics", "partitions"])]
    offsets: Vec<PartitionOffset>,
    /// Only print the new offsets.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation if the group skips records.
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").required(true).multiple(true).args(["set", "unset"]))]
struct Alter {
    /// Name of the group.
    group: String,
    /// A group setting; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", visible_alias = "config", value_parser = settings::parse)]
    set: Vec<(String, String)>,
    /// A setting to remove, so that the brokers' default applies; may be repeated.
    #[arg(long, value_name = "NAME", visible_alias = "delete-config")]
    unset: Vec<String>,
    /// Only check whether the changes are possible.
    #[arg(long)]
    dry_run: bool,
}

fn check_position(text: &str) -> Result<String, String> {
    position::parse(text).map(|_| text.to_owned())
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let outcome = execute(&mut client, &arguments.cluster, arguments.output, arguments.command).await;
    suggest_name(&mut client, outcome).await
}

async fn execute(
    client: &mut Client,
    cluster: &ClusterOptions,
    output: Output,
    command: Command,
) -> anyhow::Result<ExitCode> {
    match command {
        Command::List => list(client, output).await?,
        Command::Lag { topic } => lag::run(client, output, topic.as_ref()).await?,
        Command::Describe { group } => {
            output::print_result(output, &group::describe(client, &group).await?, describe::text)?;
        }
        Command::Settings { group } => {
            output::print_result(output, &group_settings(client, &group).await?, |all| settings::table(all))?;
        }
        Command::Alter(alter) => self::alter(client, output, alter).await?,
        Command::Reset(reset) => self::reset(client, output, reset).await?,
        Command::Redrive(arguments) => Box::pin(redrive::run(client, cluster, output, arguments)).await?,
        Command::DeleteOffsets { group, topics, yes } => delete_offsets(client, output, &group, &topics, yes).await?,
        Command::Delete { groups, yes } => delete(client, output, &groups, yes).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &mut Client, output: Output) -> anyhow::Result<()> {
    output::print_result(output, &group::list(client).await?, |groups| {
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let rows = groups.iter().map(|group| {
            [
                text(&group.name),
                text(&group.state),
                text(&group.group_type),
                text(&group.protocol_type),
                group.coordinator.to_string(),
            ]
        });
        output::table(["GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR"], rows)
    })
}

async fn alter(client: &mut Client, output: Output, Alter { group, set, unset, dry_run }: Alter) -> anyhow::Result<()> {
    let change = group::GroupChange { name: group.clone(), set: set.into_iter().collect(), unset };
    group::alter(client, &change, dry_run).await?;
    let verb = if dry_run { "can change" } else { "changed" };
    let result = json!({"name": group, "changed": !dry_run});
    output::print_result(output, &result, |_| format!("{verb} group {}\n", escaped(&group)))
}

async fn reset(client: &mut Client, output: Output, arguments: Reset) -> anyhow::Result<()> {
    let Reset { group, topics, partitions, to, shift, offsets, dry_run, yes } = arguments;
    let topics = Selection::list(&topics, &partitions);
    let target = to.map(Target::To).or(shift.map(Target::Shift)).unwrap_or(Target::Offsets(offsets));
    let plan = reset::plan(client, &ResetRequest { group, topics, target }).await?;
    let rows = plan.partitions.iter();
    let rows =
        rows.map(|row| [row.topic.clone(), row.partition.to_string(), or_dash(row.before), row.after.to_string()]);
    let table = output::table(["TOPIC", "PARTITION", "BEFORE", "AFTER"], rows);
    let warnings: Vec<String> = plan.adjustment.clone().into_iter().chain(plan.warning()).collect();
    if !dry_run {
        let question = format!("{} Reset the offsets?", warnings.join(" "));
        output::confirm_plan(&table, &question, yes || plan.warning().is_none())?;
        reset::execute(client, &plan).await?;
    }
    let result = json!({"name": plan.group, "changed": !dry_run, "partitions": plan.partitions, "warnings": warnings});
    let end = if dry_run { "\nnothing was changed (--dry-run)\n" } else { "" };
    output::print_result(output, &result, |_| table + &output::notes(&warnings) + end)?;
    // Hints for people. Scripts have the old offsets in the output.
    let mut hints = std::io::stderr();
    if output == Output::Text && hints.is_terminal() {
        if let Some(undo) = plan.undo_command().filter(|_| !dry_run) {
            writeln!(hints, "\nto undo it, with the same options for the connection:\n  {undo}")?;
        }
        for member in plan.members.iter().filter(|_| dry_run) {
            writeln!(hints, "member {} on {} must stop first", escaped(&member.client), escaped(&member.host))?;
        }
    }
    Ok(())
}

async fn delete_offsets(
    client: &mut Client,
    output: Output,
    group: &str,
    topics: &[TopicName],
    yes: bool,
) -> anyhow::Result<()> {
    let offsets = format!("the offsets of group {} in {}", escaped(group), joined(topics));
    output::confirm(&format!("Delete {offsets}?"), yes)?;
    group::delete_offsets(client, group, topics).await?;
    let result = json!({"name": group, "deleted": topics.iter().map(TopicName::as_str).collect::<Vec<_>>()});
    output::print_result(output, &result, |_| format!("deleted {offsets}\n"))
}

async fn delete(client: &mut Client, output: Output, groups: &[String], yes: bool) -> anyhow::Result<()> {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    output::confirm(&format!("Delete {noun} {} with all committed offsets?", groups.join(", ")), yes)?;
    for group in groups {
        group::delete(client, group).await?;
        if output == Output::Text {
            output::print(&format!("deleted group {}\n", escaped(group)))?;
            if group_settings(client, group).await.is_ok_and(|settings| odradek_admin::queue::has_settings(&settings)) {
                output::print(&format!("its settings stay; `odradek queue delete {}` removes them\n", escaped(group)))?;
            }
        }
    }
    if output == Output::Json {
        output::print_json(&json!({"deleted": groups}))?;
    }
    Ok(())
}
