// SPDX-License-Identifier: Apache-2.0
//! `odradek topic trim`: deletes the oldest records.
use clap::Args;
use odradek_admin::reset::Selection;
use odradek_admin::{position, recoverability, topic_name, trim};
use odradek_client::{Client, Position};
use odradek_model::TopicName;
use serde_json::json;

use crate::output::{self, Output, count};

const EXAMPLES: &str = "\
Examples:
  odradek topic trim orders --before 7d --dry-run
  odradek topic trim orders --partition 3 --before 120

  Empty a topic, and keep its settings:
    odradek topic trim orders --before end
";

#[derive(Debug, Args)]
#[command(after_help = format!("{EXAMPLES}\n{}", position::FORMS))]
pub(super) struct Arguments {
    /// Name of the topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Trim only this partition; may be repeated.
    #[arg(short, long = "partition", value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Position of the first record to keep.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position::parse)]
    before: Position,
    /// Only print what would be deleted.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { topic, partitions, before, dry_run, yes } = arguments;
    let selection = Selection { topic: topic.to_string(), partitions: partitions.into_iter().collect() };
    let plan = trim::plan(client, &selection, before).await?;
    let rows = plan
        .partitions
        .iter()
        .map(|row| [row.partition.into(), row.before, row.after].map(|number: i64| number.to_string()));
    let table = output::table(["PARTITION", "OLD START", "NEW START"], rows);
    let offsets = plan.offsets();
    let records = format!("up to {} of topic {}", count(usize::try_from(offsets)?, "record"), plan.topic);
    let changes = !dry_run && offsets > 0;
    if changes {
        if !yes {
            let remains = Box::pin(recoverability::of_topic(client, &topic_name(&plan.topic)?)).await.after_trim();
            output::confirm_plan(&table, &format!("{remains} Delete {records}?"), false)?;
        }
        trim::execute(client, &plan).await?;
    }
    let result = json!({"name": plan.topic, "changed": changes, "partitions": plan.partitions});
    output::print_result(output, &result, |_| match offsets {
        0 => "no records are before this position\n".to_owned(),
        _ => format!("{table}\n{} {records}\n", if dry_run { "would delete" } else { "deleted" }),
    })
}
