// SPDX-License-Identifier: Apache-2.0
//! `odradek topic elect-unclean`: gives up the replicas that have a partition's newest records, and says what that loses.
use clap::Args;
use odradek_admin::overview::{Leaderless, LeaderlessPartition, Survey};
use odradek_admin::reset::Selection;
use odradek_admin::{Command, election, parse_partition};
use odradek_client::Client;
use odradek_model::{TopicName, TopicPartition};
use serde_json::json;

use crate::output::{self, Output, count, or_dash, time};

const EXAMPLES: &str = "\
Examples:
  odradek topic elect-unclean --all --dry-run
  odradek topic elect-unclean --partition orders-3

Partitions that have a leader are left alone.";

/// The partitions of an election.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct Partitions {
    /// Select all partitions of these topics.
    #[arg(value_parser = TopicName::new)]
    topics: Vec<TopicName>,
    /// Select one partition, such as orders-3; may be repeated.
    #[arg(long = "partition", value_name = "PARTITION", value_parser = parse_partition)]
    single: Vec<TopicPartition>,
    /// Select all partitions, including the partitions of internal topics.
    #[arg(long, conflicts_with_all = ["topics", "single"])]
    all: bool,
}

impl Partitions {
    /// Empty for all partitions.
    pub(super) fn selections(&self) -> Vec<Selection> {
        if self.all { Vec::new() } else { Selection::list(&self.topics, &self.single) }
    }
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(flatten)]
    partitions: Partitions,
    /// Only print what would be lost.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let selections = arguments.partitions.selections();
    let selections: Vec<_> = selections.iter().map(|one| (one.topic.as_str(), &one.partitions)).collect();
    let plan = Survey::new(client).leaderless(&selections).await?;
    let (losses, partitions) = (describe_losses(&plan), count(plan.partitions.len(), "partition"));
    let changes = !arguments.dry_run && !plan.partitions.is_empty();
    if changes {
        let question = format!("Give up the newest records of {partitions} for ever? --dry-run only lists them.");
        output::confirm_plan(&output::escaped_lines(&losses), &question, arguments.yes)?;
        election::elect_unclean(client, &plan.partitions).await?;
    }
    let mut result = serde_json::to_value(&plan)?;
    result["changed"] = json!(changes);
    output::print_result(output, &result, |_| {
        if plan.partitions.is_empty() {
            "each of these partitions has a leader\n".to_owned()
        } else if changes {
            format!(
                "{losses}\nelected leaders for {partitions}; `odradek health` shows any refill that is still running\n"
            )
        } else {
            format!("{losses}\nwould elect leaders for {partitions}\n")
        }
    })
}

fn describe_losses(plan: &Leaderless) -> String {
    let rows = plan.partitions.iter().map(|one| {
        let (source, lost) = match one.bucket {
            Some(copy) => {
                (if copy.tiered { "tiered storage" } else { "backup" }, format!("offset {} and later", copy.end))
            }
            None => ("nothing", "all records".to_owned()),
        };
        let last_upload = or_dash(one.bucket.and_then(|copy| copy.last_upload_ms).map(time));
        [format!("{}-{}", one.topic, one.partition), source.to_owned(), last_upload, lost]
    });
    let table = output::table(["PARTITION", "REFILLED FROM", "LAST UPLOAD", "LOST"], rows);
    let mut notes = vec![
        "These records are lost unless the elected replica has them, even if another replica returns with them."
            .to_owned(),
    ];
    if plan.partitions.iter().any(|one| one.bucket.is_some()) {
        notes.push(plan.recovery_point_ms.map_or_else(
            || "The recovery point of these partitions is unknown at present.".to_owned(),
            |point_ms| format!("The bucket has all records from before the recovery point, {}.", time(point_ms)),
        ));
    }
    if plan.partitions.iter().any(|one| one.bucket.is_none_or(|copy| copy.tiered)) {
        notes.push(
            "If a topic had a backup until recently, for example before it became tiered, the history may contain more of \
             its records. `odradek topic restore TOPIC --at TIME --as NEW` copies them."
                .to_owned(),
        );
    }
    notes.extend(plan.partitions.iter().flat_map(describe_groups_ahead));
    notes.extend_from_slice(&plan.missing);
    table + &output::notes(&notes)
}

fn describe_groups_ahead(partition: &LeaderlessPartition) -> impl Iterator<Item = String> {
    let name = format!("{}-{}", partition.topic, partition.partition);
    let end = partition.bucket.map_or(0, |copy| copy.end);
    partition.groups_ahead.iter().map(move |group| {
        let reset = Command::new("group reset").argument(group).option("--partition", &name).option("--to", end.to_string());
        format!("Group {group} has read further in {name}, and may skip new records. Stop it, and after the election run `{reset}`, \
             or choose a later offset if the elected replica has kept more records."
)
    })
}
