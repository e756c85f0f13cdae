// SPDX-License-Identifier: Apache-2.0
//! `odradek topic`: lists, describes, creates, changes, deletes and restores topics, and moves their replicas.
mod deleted;
mod election;
mod moves;
mod preferred;
pub(crate) mod sizes;
mod trim;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::settings::topic_settings;
use odradek_admin::topic::{self, DescribedTopic, NewTopic, TopicChange};
use odradek_admin::{recoverability, retention};
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_wire::ErrorCode;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::next_steps::suggest_name;
use crate::output::{self, Output, UsageError, count, or_dash};
use crate::settings;

const EXAMPLES: &str = "\
Examples:
  odradek topic list
  odradek topic create orders --partitions 6 --replicas 3 --set retention.ms=1d
  odradek topic describe orders
  odradek topic alter orders --partitions 12 --unset retention.ms
  odradek topic move start orders-3 --to 2,0,1
  odradek topic delete orders

  The names of all topics with one replica, with jq:
    odradek topic list --output json | jq -r '.[] | select(.replicas == 1) | .name'";

/// List, describe, create, change, delete and restore topics.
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
    /// List all topics with their numbers of partitions and replicas.
    #[command(after_help = "Examples:\n  odradek topic list --internal\n  odradek topic list --deleted")]
    #[command(alias = "ls")]
    List {
        /// Also list internal topics, such as __consumer_offsets.
        #[arg(long)]
        internal: bool,
        /// List the deleted topics that can still be restored instead.
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
    },
    /// Describe a topic: partitions, leaders, replicas, offsets, and non-default settings.
    #[command(after_help = "Example:\n  odradek topic describe orders --output json | jq '.partitions[].leader'")]
    Describe {
        /// Name of the topic.
        #[arg(value_parser = TopicName::new)]
        topic: TopicName,
    },
    /// List all settings of a topic with their sources, overrides first. The JSON output includes their descriptions.
    #[command(after_help = "Example:\n  odradek topic settings orders")]
    Settings {
        /// Name of the topic.
        #[arg(value_parser = TopicName::new)]
        topic: TopicName,
    },
    /// Show records and bytes of all topics, or of the partitions of one. Includes the sizes in tiered storage.
    #[command(after_help = "Examples:\n  odradek topic sizes\n  odradek topic sizes orders")]
    Sizes {
        /// Name of the topic.
        #[arg(value_parser = TopicName::new)]
        topic: Option<TopicName>,
    },
    /// Create a topic.
    #[command(after_help = "Example:\n  odradek topic create orders --partitions 6 --set retention.ms=1d")]
    Create(Create),
    /// Add partitions to a topic, or change its settings.
    #[command(
        after_help = "Examples:\n  odradek topic alter orders --set retention.ms=1h\n  odradek topic alter orders --partitions 24 --dry-run"
    )]
    Alter(Alter),
    /// Move the replicas or the leader of a partition to other brokers; list and cancel moves.
    #[command(subcommand, after_help = moves::EXAMPLES)]
    Move(moves::Command),
    /// Delete the records before an offset or a time.
    #[command(alias = "trim-prefix")]
    Trim(trim::Arguments),
    /// Give partitions back to their preferred leaders, the first of their replicas.
    ElectPreferred(preferred::Arguments),
    /// Elect leaders for partitions whose complete replicas are lost, and give up their newest records.
    ElectUnclean(election::Arguments),
    /// Delete topics and their records.
    #[command(after_help = "Example:\n  odradek topic delete orders returns --yes")]
    Delete {
        /// Names of the topics.
        #[arg(required = true, value_parser = TopicName::new)]
        topics: Vec<TopicName>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Bring a deleted topic back from the bucket, or copy a topic as it was at a past moment.
    Restore(deleted::Restore),
    /// Give up a deleted topic before it expires. It leaves the bucket once no kept snapshot contains it.
    Purge(deleted::Purge),
}

#[derive(Debug, Args)]
struct Create {
    /// Name of the topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Number of partitions. The brokers have a default, usually 1.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition. The brokers have a default.
    #[arg(short, long, value_name = "N", visible_alias = "replication-factor", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A topic setting, such as retention.ms=7d or segment.bytes=256MiB; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", visible_alias = "config", value_parser = settings::parse)]
    set: Vec<(String, String)>,
    /// Succeed if the topic exists already, and leave it unchanged.
    #[arg(long)]
    if_not_exists: bool,
    /// Only check whether the topic can be created.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").required(true).multiple(true).args(["partitions", "set", "unset"]))]
struct Alter {
    /// Name of the topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// New number of partitions, which can only increase. New records may then go to a different partition than earlier
    /// records with the same key.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// A topic setting, such as retention.ms=7d or segment.bytes=256MiB; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", visible_alias = "config", value_parser = settings::parse)]
    set: Vec<(String, String)>,
    /// A setting to remove, so that the brokers' default applies; may be repeated.
    #[arg(long, value_name = "NAME", visible_alias = "delete-config")]
    unset: Vec<String>,
    /// Only check whether the changes are possible.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation if the change makes the topic retain fewer records.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let outcome = execute(&mut client, arguments.output, arguments.command).await;
    suggest_name(&mut client, outcome).await
}

async fn execute(client: &mut Client, output: Output, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::List { deleted: true, .. } => Box::pin(deleted::list(client, output)).await?,
        Command::List { internal, .. } => list(client, output, internal).await?,
        Command::Describe { topic } => {
            output::print_result(output, &topic::describe(client, &topic).await?, description)?;
        }
        Command::Settings { topic } => {
            output::print_result(output, &topic_settings(client, &topic).await?, |all| settings::table(all))?;
        }
        Command::Sizes { topic: None } => sizes::of_topics(client, output).await?,
        Command::Sizes { topic: Some(topic) } => sizes::of_partitions(client, output, &topic).await?,
        Command::Move(command) => moves::run(client, output, command).await?,
        Command::Create(create) => self::create(client, output, create).await?,
        Command::Alter(alter) => self::alter(client, output, alter).await?,
        Command::Trim(arguments) => trim::run(client, output, arguments).await?,
        Command::ElectPreferred(arguments) => Box::pin(preferred::run(client, output, arguments)).await?,
        Command::ElectUnclean(arguments) => Box::pin(election::run(client, output, arguments)).await?,
        Command::Delete { topics, yes } => delete(client, output, &topics, yes).await?,
        Command::Restore(arguments) => Box::pin(deleted::restore(client, output, arguments)).await?,
        Command::Purge(arguments) => Box::pin(deleted::purge(client, output, arguments)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &mut Client, output: Output, internal: bool) -> anyhow::Result<()> {
    output::print_result(output, &topic::list(client, internal).await?, |topics| {
        let rows = topics.iter().map(|row| [row.name.clone(), row.partitions.to_string(), row.replicas.to_string()]);
        output::table(["TOPIC", "PARTITIONS", "REPLICAS"], rows)
    })
}

fn description(topic: &DescribedTopic) -> String {
    let ids = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let rows = topic.partitions.iter().map(|row| {
        [
            row.partition.to_string(),
            or_dash(row.leader),
            ids(&row.replicas),
            ids(&row.in_sync),
            or_dash(row.start_offset),
            or_dash(row.end_offset),
        ]
    });
    let mut text = output::table(["PARTITION", "LEADER", "REPLICAS", "IN-SYNC", "START", "END"], rows);
    if topic.partitions.iter().any(|row| row.local_start_offset.is_some()) {
        let rows = topic.partitions.iter().map(|row| {
            let only_remote = row.start_offset.zip(row.local_start_offset).filter(|(start, local)| start < local);
            [
                row.partition.to_string(),
                or_dash(row.local_start_offset),
                or_dash(row.tiered_end_offset),
                or_dash(only_remote.map(|(start, local)| format!("{start}-{}", local - 1))),
            ]
        });
        let _ = write!(text, "\n{}", output::table(["PARTITION", "LOCAL-START", "TIERED-END", "NOT-ON-LEADER"], rows));
    }
    match &topic.settings {
        None => {
            text.push_str(
                "\nThe settings are missing: this account needs the DescribeConfigs permission on the topic.\n",
            );
        }
        Some(own) if own.is_empty() => {}
        Some(own) => {
            let rows = own.iter().map(|(name, value)| [name.clone(), value.clone()]);
            let _ = write!(text, "\n{}", output::table(["SETTING", "VALUE"], rows));
        }
    }
    if let Some(source) = &topic.mirror_source {
        let _ =
            writeln!(text, "\nThe topic is read-only, since it mirrors cluster {source}; see `odradek mirror list`.");
    }
    text
}

async fn create(client: &mut Client, output: Output, create: Create) -> anyhow::Result<()> {
    let Create { topic: name, partitions, replicas, set, if_not_exists, dry_run } = create;
    let request = NewTopic { name: name.to_string(), partitions, replicas, settings: set.into_iter().collect() };
    match topic::create(client, &request, dry_run).await {
        Ok(created) => output::print_result(output, &created, |created| {
            let verb = if dry_run { "can create" } else { "created" };
            let amount = |number: i32, noun: &str| match usize::try_from(number) {
                Ok(number) => count(number, noun),
                Err(_) => format!("the default number of {noun}s"),
            };
            let (partitions, replicas) =
                (amount(created.partitions, "partition"), amount(created.replicas.into(), "replica"));
            format!("{verb} topic {name} with {partitions} and {replicas}\n")
        }),
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            let result = json!({"name": name.as_str(), "created": false});
            output::print_result(output, &result, |_| format!("topic {name} exists already\n"))
        }
        Err(error) => Err(error.into()),
    }
}

async fn alter(client: &mut Client, output: Output, alter: Alter) -> anyhow::Result<()> {
    let Alter { topic: name, partitions, set, unset, dry_run, yes } = alter;
    let mut named = BTreeSet::new();
    if let Some((setting, _)) = set.iter().find(|(setting, _)| !named.insert(setting)) {
        return Err(UsageError(format!("{setting} is in --set twice")).into());
    }
    let change = TopicChange { name: name.to_string(), partitions, set: set.into_iter().collect(), unset };
    let verb = if dry_run { "can change" } else { "changed" };
    let mut altered = topic::alter(client, &change, true).await?;
    let warnings = retention::warnings(client, &change).await?;
    if !dry_run {
        output::confirm(&format!("{} Change topic {name}?", warnings.join(" ")), yes || warnings.is_empty())?;
        altered = topic::alter(client, &change, false).await?;
    }
    output::print_result(output, &altered, |_| format!("{verb} topic {name}\n{}", output::notes(&warnings)))
}

/// Says what the bucket keeps of these topics after their deletion. It names the topics only if their answers differ.
fn remains_text(topics: &[TopicName], answers: &[recoverability::Recoverability]) -> String {
    let mut names = BTreeMap::<String, Vec<&str>>::new();
    for (topic, answer) in topics.iter().zip(answers) {
        names.entry(answer.after_deletion()).or_default().push(topic.as_str());
    }
    if names.len() == 1 {
        return names.into_keys().collect();
    }
    names.iter().map(|(text, names)| format!("{}: {text}", names.join(", "))).collect::<Vec<_>>().join(" ")
}

async fn delete(client: &mut Client, output: Output, topics: &[TopicName], yes: bool) -> anyhow::Result<()> {
    // Nothing is deleted if one of the names is wrong.
    let described = client.topics(Some(topics)).await?;
    let names = topics.iter().map(TopicName::as_str).collect::<Vec<_>>().join(", ");
    let noun = if topics.len() == 1 { "topic" } else { "topics" };
    if !yes {
        let remains = remains_text(topics, &Box::pin(recoverability::of_topics(client, topics)).await);
        output::confirm(&format!("{remains} Delete {noun} {names} with all records?"), false)?;
    }
    for topic in topics {
        topic::delete(client, topic).await?;
        if output == Output::Text {
            output::print(&format!("deleted topic {topic}\n"))?;
        }
    }
    match output {
        Output::Json => {
            output::print_json(&json!({"deleted": topics.iter().map(TopicName::as_str).collect::<Vec<_>>()}))
        }
        Output::Text => Box::pin(deleted::print_kept(client, &described)).await,
    }
}
