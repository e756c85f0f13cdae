// SPDX-License-Identifier: Apache-2.0
//! `odradek copy`: copies selected records to another topic.
use std::process::ExitCode;

use clap::Args;
use odradek_admin::records::{self, CopyRequest, Mask, RecordId};
use odradek_model::TopicName;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count};

const EXAMPLES: &str = "\
Examples:
  Find dead letters, and send two of them back:
    odradek consume orders-dead --exit-at-end --filter header.error:timeout -o json
    odradek copy orders-dead orders --record 0:120 --record 2:7";

/// Copy selected records to another topic.
///
/// The copies keep the keys, values and headers of the records, and get the current time as their timestamp. The key
/// determines the partition. Nothing is written if one of the records does not exist.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The topic to read.
    #[arg(value_parser = TopicName::new)]
    source: TopicName,
    /// The topic to write. It must exist.
    #[arg(value_parser = TopicName::new)]
    target: TopicName,
    /// A record to copy; may be repeated, up to 100 times.
    #[arg(short, long = "record", value_name = "PARTITION:OFFSET", required = true)]
    records: Vec<RecordId>,
    /// Write *** instead of these fields, as a console with this mask does; may be repeated.
    #[arg(long = "mask", value_name = "TOPICS:FIELD,...")]
    masks: Vec<Mask>,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let client = arguments.cluster.connect().await?;
    let request =
        CopyRequest { target: arguments.target.to_string(), records: arguments.records.into_iter().collect() };
    let copied = records::copy(client, &arguments.source, &request, &arguments.masks).await?;
    match arguments.output {
        Output::Text => output::print(&format!("copied {} to {}\n", count(copied.records, "record"), copied.target))?,
        Output::Json => output::print_json(&copied)?,
    }
    Ok(ExitCode::SUCCESS)
}
