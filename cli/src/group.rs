// SPDX-License-Identifier: Apache-2.0
//! `odradek group`: lists, describes, resets and deletes consumer groups.
mod describe;
mod lag;

use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::group;
use odradek_admin::position;
use odradek_admin::reset::{self, PartitionOffset, ResetRequest, Selection, Target};
use odradek_client::Client;
use odradek_model::TopicName;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::next_steps::suggest_name;
use crate::output::{self, Output, escaped, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek group list
  odradek group lag --topic orders
  odradek group describe billing
  odradek group reset billing --to 2h --dry-run
  odradek group delete billing

  The total lag of a group, with jq:
    odradek group describe billing -o json | jq '[.partitions[].lag] | add'";

const RESET_EXAMPLES: &str = "\
Examples:
  Read everything again, after a look at the new offsets:
    odradek group reset billing --to beginning --dry-run
    odradek group reset billing --to beginning

  Skip 10 records of partition 3:
    odradek group reset billing --topic orders:3 --shift 10

  Let a new group start at the end of a topic:
    odradek group reset audit --topic orders --to end

  Set exact offsets, for example those from before a reset:
    odradek group reset billing --offsets orders:0=120,orders:1=97
";

/// List, describe, reset and delete consumer groups.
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
    #[command(after_help = "Example:\n  odradek group describe billing")]
    Describe {
        /// Name of the group.
        group: String,
    },
    /// Change the committed offsets of a group that has no running members.
    #[command(after_help = format!("{RESET_EXAMPLES}\n{}", position::FORMS))]
    Reset(Reset),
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
    /// A topic, or some of its partitions; may be repeated. By default all partitions with committed offsets.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,...]")]
    topics: Vec<Selection>,
    /// The new position.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = check_position)]
    to: Option<String>,
    /// Moves the committed offsets by this number of records, backwards if it is negative.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift: Option<i64>,
    /// The new offset of each of these partitions; may be repeated.
    #[arg(long, value_name = "TOPIC:PARTITION=OFFSET,...", value_delimiter = ',', conflicts_with = "topics")]
    offsets: Vec<PartitionOffset>,
    /// Only print the new offsets.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation if the group skips records.
    #[arg(short, long)]
    yes: bool,
}

fn check_position(text: &str) -> Result<String, String> {
    position::parse(text).map(|_| text.to_owned())
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let outcome = execute(&mut client, arguments.output, arguments.command).await;
    suggest_name(&mut client, outcome).await
}

async fn execute(client: &mut Client, output: Output, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::List => list(client, output).await?,
        Command::Lag { topic } => lag::run(client, output, topic.as_ref()).await?,
        Command::Describe { group } => {
            output::print_result(output, &group::describe(client, &group).await?, describe::text)?;
        }
        Command::Reset(reset) => self::reset(client, output, reset).await?,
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

async fn reset(client: &mut Client, output: Output, arguments: Reset) -> anyhow::Result<()> {
    let Reset { group, topics, to, shift, offsets, dry_run, yes } = arguments;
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

async fn delete(client: &mut Client, output: Output, groups: &[String], yes: bool) -> anyhow::Result<()> {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    output::confirm(&format!("Delete {noun} {} with all committed offsets?", groups.join(", ")), yes)?;
    for group in groups {
        group::delete(client, group).await?;
        if output == Output::Text {
            output::print(&format!("deleted group {}\n", escaped(group)))?;
        }
    }
    if output == Output::Json {
        output::print_json(&json!({"deleted": groups}))?;
    }
    Ok(())
}
