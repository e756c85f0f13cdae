// SPDX-License-Identifier: Apache-2.0
//! `odradek mirror`: copies topics and their groups' offsets from another cluster, and makes them writable here.
mod ending;
mod lookup;
mod source;
mod text;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::mirror::{self, MirrorView, SourceCredentials};
use odradek_client::Client;
use odradek_model::{MirrorSpec, NamePatterns, TopicName};
use odradek_wire::messages::MirroredTopicDescription;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, UsageError, count};
use lookup::{Name, find};
use source::SourceOptions;

/// The name under which `alter` tries a source. The brokers reject a dry run with the name of an existing mirror.
const TRIAL_NAME: &str = "odradek-dry-run";

const EXAMPLES: &str = "\
Examples:
  odradek mirror create old --source kafka.example.com:9092 --topic orders --topic 'shop.*'
  odradek mirror list
  odradek mirror describe old

The connection options name the cluster that receives the copy. Its brokers connect to the source.
A mirrored topic is read-only until it is promoted or failed over.";

const CREATE_EXAMPLES: &str = "\
Examples:
  Show which topics would be copied:
    odradek mirror create all --source kafka.example.com:9092 --topic '*' --exclude-topic 'tmp.*' --dry-run

  Log in with the settings of a Java client, and copy at most 50 MiB a second on each broker:
    odradek mirror create logs --source-config source.properties --topic 'logs.*' --bytes-per-second 50MiB

The source must be Odradek, or Apache Kafka 3.1 or newer. The account there needs Read and
DescribeConfigs on the topics, and Describe on the groups.";

const ALTER_EXAMPLES: &str = "\
Examples:
  Copy one more topic. Each option replaces the whole list:
    odradek mirror alter old --topic orders --topic 'shop.*' --topic returns

  Give the mirror a new password or address. The other options for the source are needed again:
    odradek mirror alter old --source-config source.properties";

/// Copy topics from another cluster with their offsets, and promote them or fail them over.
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
    /// Create a mirror. Nothing is changed if the brokers cannot log in to the source, or see no topic to copy there.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Box<Create>),
    /// Change the patterns, the limit or the source of a mirror. Topics that no longer match stay read-only.
    #[command(after_help = ALTER_EXAMPLES)]
    Alter(Box<Alter>),
    /// List the mirrors with their states and lags.
    #[command(alias = "ls", after_help = "Example:\n  odradek mirror list --output json")]
    List,
    /// Show the settings, the topics, the groups and the problems of a mirror.
    #[command(after_help = "Example:\n  odradek mirror describe old --output json")]
    Describe(Name),
    /// Stop contacting the source. The topics stay read-only.
    #[command(after_help = "Example:\n  odradek mirror pause old")]
    Pause(Name),
    /// Continue a paused mirror.
    #[command(after_help = "Example:\n  odradek mirror resume old")]
    Resume(Name),
    /// Make topics writable once they are complete. Stop their producers at the source first.
    Promote(ending::Promote),
    /// Make topics writable at once, without the source. Records that were not copied yet are lost.
    Failover(ending::Failover),
    /// Delete a mirror. Topics that were neither promoted nor failed over stay read-only.
    #[command(after_help = "Example:\n  odradek mirror delete old --yes")]
    Delete {
        #[command(flatten)]
        mirror: Name,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

// What a mirror copies. `alter` keeps each setting whose option is missing.
#[derive(Debug, Args)]
struct Selection {
    /// A topic to copy, or a pattern in which * stands for any text; may be repeated. No pattern matches _schemas.
    #[arg(long = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    /// A topic or a pattern to leave out; may be repeated. An empty value stands for none.
    #[arg(long = "exclude-topic", value_name = "PATTERN")]
    excluded_topics: Vec<String>,
    /// A group whose offsets are copied, or a pattern; may be repeated. A new mirror copies all groups by default.
    #[arg(long = "group", value_name = "PATTERN")]
    groups: Vec<String>,
    /// A group or a pattern to leave out; may be repeated. An empty value stands for none.
    #[arg(long = "exclude-group", value_name = "PATTERN")]
    excluded_groups: Vec<String>,
    /// Copy the offsets of no group.
    #[arg(long, conflicts_with_all = ["groups", "excluded_groups"])]
    no_groups: bool,
    /// A topic of this cluster that already has records, and that the mirror may continue if its last records equal the
    /// source's; may be repeated.
    #[arg(long, value_name = "TOPIC", value_parser = TopicName::new)]
    reuse: Vec<TopicName>,
    /// The most bytes that each broker copies in a second, such as 50MiB, or unlimited, which is the default.
    #[arg(long, value_name = "SIZE", value_parser = parse_limit)]
    bytes_per_second: Option<Limit>,
}

/// `None` stands for no limit.
#[derive(Clone, Copy, Debug)]
struct Limit(Option<u64>);

fn parse_limit(text: &str) -> Result<Limit, String> {
    let bytes = (text != "unlimited").then(|| odradek_admin::parse_byte_rate(text)).transpose()?;
    Ok(Limit(bytes.map(i64::unsigned_abs)))
}

impl Selection {
    fn apply(self, spec: &mut MirrorSpec) {
        for (list, mut given) in [
            (&mut spec.topics.include, self.topics),
            (&mut spec.topics.exclude, self.excluded_topics),
            (&mut spec.groups.include, self.groups),
            (&mut spec.groups.exclude, self.excluded_groups),
            (&mut spec.reuse, self.reuse.iter().map(ToString::to_string).collect()),
        ] {
            if !given.is_empty() {
                given.retain(|pattern| !pattern.is_empty());
                *list = given;
            }
        }
        if self.no_groups {
            spec.groups = NamePatterns::default();
        }
        if let Some(Limit(limit)) = self.bytes_per_second {
            spec.bytes_per_second = limit;
        }
    }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("copied").required(true).arg("topics"))]
struct Create {
    #[command(flatten)]
    mirror: Name,
    #[command(flatten)]
    selection: Selection,
    /// Only show what the mirror would copy.
    #[arg(long)]
    dry_run: bool,
    /// Create the mirror even if the source cannot be reached, or has no matching topic yet.
    #[arg(long, conflicts_with = "dry_run")]
    no_check: bool,
    #[command(flatten)]
    source: SourceOptions,
}

#[derive(Debug, Args)]
struct Alter {
    #[command(flatten)]
    mirror: Name,
    #[command(flatten)]
    selection: Selection,
    /// Change the source even if the new one cannot be reached.
    #[arg(long)]
    no_check: bool,
    #[command(flatten)]
    source: SourceOptions,
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let Arguments { command, cluster, output } = arguments;
    let connect = || Box::pin(cluster.connect());
    match command {
        Command::Create(arguments) => Box::pin(create(&cluster, output, *arguments)).await?,
        Command::Alter(arguments) => Box::pin(alter(&cluster, output, *arguments)).await?,
        Command::List => {
            output::print_result(output, &mirror::list(&mut connect().await?).await?, |all| text::list(all))?;
        }
        Command::Describe(Name { name }) => {
            output::print_result(output, &find(&mut connect().await?, &name).await?, text::description)?;
        }
        Command::Pause(Name { name }) => Box::pin(set_paused(&mut connect().await?, output, &name, true)).await?,
        Command::Resume(Name { name }) => Box::pin(set_paused(&mut connect().await?, output, &name, false)).await?,
        Command::Promote(arguments) => Box::pin(ending::promote(&mut connect().await?, output, arguments)).await?,
        Command::Failover(arguments) => Box::pin(ending::failover(&mut connect().await?, output, arguments)).await?,
        Command::Delete { mirror, yes } => Box::pin(delete(&mut connect().await?, output, &mirror.name, yes)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails if a dry run shows that a new mirror could not copy everything, or would copy nothing.
pub(crate) fn check_preview(preview: &MirrorView) -> Result<()> {
    if let Some((topic, problem)) = preview.all_problems().find(|(_, problem)| !problem.is_warning) {
        bail!("{}; nothing was changed", text::problem(topic, problem).trim_end_matches('.'));
    }
    if preview.topics.iter().any(|topic| topic.state != MirroredTopicDescription::SKIPPED) {
        return Ok(());
    }
    match preview.all_problems().find(|(topic, _)| topic.is_some()) {
        Some((topic, problem)) => {
            bail!("no topic can be mirrored, so nothing was changed; {}", text::problem(topic, problem))
        }
        None => bail!(
            "the source lists no topic that matches {}, so nothing was changed; check the patterns, and that the account has \
             the permissions Read and DescribeConfigs on the topics",
            preview.topics_include.join(", ")
        ),
    }
}

async fn create(cluster: &ClusterOptions, output: Output, arguments: Create) -> Result<()> {
    let Create { mirror: Name { name }, selection, dry_run, no_check, source } = arguments;
    let missing = || UsageError("name the source with --source, --source-config or --source-profile".to_owned());
    let (source, credentials) = source.read()?.ok_or_else(missing)?;
    let groups = NamePatterns { include: vec!["*".to_owned()], exclude: Vec::new() };
    let mut spec = MirrorSpec { source, groups, ..MirrorSpec::default() };
    selection.apply(&mut spec);
    spec.validate().map_err(|error| UsageError(error.to_string()))?;
    let client = &mut cluster.connect().await?;
    let preview = if no_check { None } else { Some(mirror::preview(client, &name, &spec, &credentials).await?) };
    if let Some(preview) = &preview {
        if dry_run {
            output::print_result(output, preview, text::description)?;
            return check_preview(preview);
        }
        check_preview(preview)?;
        for (topic, problem) in preview.all_problems() {
            output::note(&format!("odradek: {}", text::problem(topic, problem)));
        }
    }
    mirror::create(client, &name, &spec, &credentials).await?;
    let copied = preview.map_or_default(|preview| {
        let planned = preview.topics.iter().filter(|topic| topic.state != MirroredTopicDescription::SKIPPED);
        format!(" for {}", count(planned.count(), "topic"))
    });
    output::print_result(output, &find(client, &name).await?, |_| {
        format!("created mirror {name}{copied}; `odradek mirror describe {name}` shows its progress\n")
    })
}

async fn alter(cluster: &ClusterOptions, output: Output, arguments: Alter) -> Result<()> {
    let Alter { mirror: Name { name }, selection, no_check, source } = arguments;
    let source = source.read()?;
    let client = &mut cluster.connect().await?;
    let before = find(client, &name).await?.spec();
    let mut spec = before.clone();
    selection.apply(&mut spec);
    let credentials = source.map(|(source, credentials)| {
        spec.source = source;
        credentials
    });
    match &credentials {
        None if spec == before => {
            return output::print_result(output, &find(client, &name).await?, |_| {
                format!("mirror {name} has these settings already\n")
            });
        }
        Some(credentials) if !no_check => try_source(client, &spec, credentials).await?,
        _ => {}
    }
    mirror::update(client, &name, &spec, credentials.as_ref()).await?;
    output::print_result(output, &find(client, &name).await?, |_| format!("changed mirror {name}\n"))
}

/// Ignores the problems of topics, since they belong to the existing mirror and not to that of the dry run.
async fn try_source(client: &mut Client, spec: &MirrorSpec, credentials: &SourceCredentials) -> Result<()> {
    let preview = mirror::preview(client, TRIAL_NAME, spec, credentials).await?;
    match preview.problems.iter().find(|problem| !problem.is_warning) {
        Some(problem) => bail!("{}; nothing was changed", problem.message.trim_end_matches('.')),
        None => Ok(()),
    }
}

async fn set_paused(client: &mut Client, output: Output, name: &str, is_paused: bool) -> Result<()> {
    let before = find(client, name).await?;
    mirror::set_paused(client, name, is_paused).await?;
    let verb = if is_paused { "paused" } else { "resumed" };
    let cleared = text::missed_deletions(before.topics.iter().filter(|_| is_paused && !before.is_paused));
    let cleared: Vec<_> =
        cleared.iter().map(|warning| format!("The pause has cleared the warning about {warning}")).collect();
    output::print_result(output, &find(client, name).await?, |_| {
        format!("{verb} mirror {name}\n") + &output::notes(&cleared)
    })
}

async fn delete(client: &mut Client, output: Output, name: &str, yes: bool) -> Result<()> {
    let found = find(client, name).await?;
    let kept: Vec<&str> = found.topics.iter().filter(|topic| topic.is_read_only).map(|topic| &*topic.name).collect();
    let remains = if kept.is_empty() {
        String::new()
    } else {
        let names = text::names(&kept);
        format!("These topics stay read-only until `odradek mirror failover {name}` or their deletion: {names}.")
    };
    output::confirm(format!("{remains} Delete mirror {name}?").trim_start(), yes)?;
    mirror::delete(client, name, found.mirror_id()).await?;
    output::print_result(output, &json!({"deleted": name, "readOnlyTopics": kept}), |_| {
        format!("deleted mirror {name}\n{remains}").trim_end().to_owned() + "\n"
    })
}
