// SPDX-License-Identifier: Apache-2.0
//! `odradek transaction`: lists, describes and aborts transactions.
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::position::now_ms;
use odradek_admin::transaction::{self, DescribedTransaction, OpenTransaction};
use odradek_client::Client;
use odradek_model::{Offset, TopicName, TopicPartition};
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, UsageError, escaped, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek transaction list --open
  odradek transaction describe billing-1
  odradek transaction abort billing-1

  A reader with read_committed stands still: which transactions does it wait for?
    odradek transaction list --topic orders";

const LIST_EXAMPLES: &str = "\
Examples:
  odradek transaction list
  odradek transaction list --open --output json

  Which transactions hold back the readers of a topic?
    odradek transaction list --topic orders";

const ABORT_EXAMPLES: &str = "\
Examples:
  Abort the transaction of a transactional id:
    odradek transaction abort billing-1

  Abort a transaction without a transactional id in `odradek transaction list --topic orders`:
    odradek transaction abort --partition orders-3 --offset 1200";

/// List, describe and abort transactions.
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
    /// List transactional ids with their states, or the open transactions in a topic.
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// Only ids with a transaction that has not ended.
        #[arg(long)]
        open: bool,
        /// List the open transactions in this topic's partitions, with their first offsets. Consumers with
        /// read_committed cannot read past these offsets.
        #[arg(long, value_name = "TOPIC", value_parser = TopicName::new, conflicts_with = "open")]
        topic: Option<TopicName>,
    },
    /// Describe the transaction of a transactional id: state, producer and partitions.
    #[command(after_help = "Example:\n  odradek transaction describe billing-1")]
    Describe {
        /// The transactional id.
        id: String,
    },
    /// Abort an open transaction. With a transactional id, its producer can no longer write until it starts again.
    #[command(after_help = ABORT_EXAMPLES)]
    Abort(Abort),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("transaction").required(true).args(["id", "partition"]))]
struct Abort {
    /// The transactional id.
    id: Option<String>,
    /// Abort the transaction only in this partition. Use this for hanging transactions, which no coordinator will end.
    #[arg(long, value_parser = odradek_admin::parse_partition, requires = "offset")]
    partition: Option<TopicPartition>,
    /// First offset of the transaction in the partition.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), requires = "partition")]
    offset: Option<Offset>,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let output = arguments.output;
    match arguments.command {
        Command::List { topic: Some(topic), .. } => {
            let open = transaction::list_in_topic(&mut client, &topic).await?;
            output::print_result(output, &open, |open| open_transactions(open))?;
        }
        Command::List { open, topic: None } => list(&mut client, output, open).await?,
        Command::Describe { id } => {
            output::print_result(output, &transaction::describe(&mut client, &id).await?, description)?;
        }
        Command::Abort(Abort { id: Some(id), yes, .. }) => abort(&mut client, output, &id, yes).await?,
        Command::Abort(Abort { partition: Some(partition), offset: Some(offset), yes, .. }) => {
            abort_in_partition(&mut client, output, &partition, offset, yes).await?;
        }
        Command::Abort(_) => return Err(UsageError("name a transactional id, or a partition".to_owned()).into()),
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(client: &mut Client, output: Output, only_open: bool) -> anyhow::Result<()> {
    output::print_result(output, &transaction::list(client, only_open).await?, |transactions| {
        let rows = transactions.iter().map(|row| {
            [row.transactional_id.clone(), row.state.clone(), row.producer_id.to_string(), row.coordinator.to_string()]
        });
        output::table(["TRANSACTIONAL ID", "STATE", "PRODUCER", "COORDINATOR"], rows)
    })
}

fn open_transactions(transactions: &[OpenTransaction]) -> String {
    let rows = transactions.iter().map(|transaction| {
        [
            transaction.partition.to_string(),
            transaction.first_offset.to_string(),
            transaction.producer_id.to_string(),
            age(transaction.last_timestamp),
            or_dash(transaction.transactional_id.as_ref()),
        ]
    });
    let mut text = output::table(["PARTITION", "FIRST OFFSET", "PRODUCER", "LAST WRITE", "TRANSACTIONAL ID"], rows);
    if let Some(hanging) = transactions.iter().find(|transaction| transaction.transactional_id.is_none()) {
        let OpenTransaction { topic, partition, first_offset, .. } = hanging;
        let _ = write!(
            text,
            "\nno coordinator ends a transaction without a transactional id; to abort it:\n  \
             odradek transaction abort --partition {topic}-{partition} --offset {first_offset}\n"
        );
    }
    text
}

/// The time since then, for example `5m ago`.
fn age(timestamp_ms: i64) -> String {
    let seconds = (now_ms().saturating_sub(timestamp_ms) / 1000).max(0);
    match seconds {
        0..60 => format!("{seconds}s ago"),
        60..3600 => format!("{}m ago", seconds / 60),
        3600..86_400 => format!("{}h ago", seconds / 3600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

fn description(described: &DescribedTransaction) -> String {
    let DescribedTransaction { transactional_id: id, state, producer_id, producer_epoch, coordinator, .. } = described;
    let id = escaped(id);
    let mut text = format!(
        "transactional id {id}: {state}, producer {producer_id} in epoch {producer_epoch}, coordinated by broker \
         {coordinator}\n"
    );
    if let Some(start) = described.start_timestamp.filter(|_| described.is_open()) {
        let (begun, limit) = (age(start), described.timeout_ms / 1000);
        let _ = writeln!(text, "the transaction began {begun}, and is aborted if it takes longer than {limit}s");
    }
    if !described.partitions.is_empty() {
        let rows = described.partitions.iter().map(|row| [row.topic.clone(), row.partition.to_string()]);
        let _ = write!(text, "\n{}", output::table(["TOPIC", "PARTITION"], rows));
    }
    text
}

async fn abort(client: &mut Client, output: Output, id: &str, yes: bool) -> anyhow::Result<()> {
    let plan = transaction::plan_abort(client, id).await?;
    output::confirm(&format!("Abort the transaction of {id}, and stop its producer?"), yes)?;
    transaction::abort(client, &plan).await?;
    output::print_result(output, &json!({"aborted": id}), |_| format!("aborted the transaction of {}\n", escaped(id)))
}

async fn abort_in_partition(
    client: &mut Client,
    output: Output,
    partition: &TopicPartition,
    offset: Offset,
    yes: bool,
) -> anyhow::Result<()> {
    let plan = transaction::plan_abort_in_partition(client, partition, offset).await?;
    output::confirm(&format!("Abort the transaction at offset {offset} of partition {partition}?"), yes)?;
    transaction::abort(client, &plan).await?;
    let aborted = json!({"topic": partition.topic.as_str(), "partition": partition.partition, "firstOffset": offset});
    output::print_result(output, &json!({"aborted": aborted}), |_| {
        format!("aborted the transaction at offset {offset} of partition {partition}\n")
    })
}
