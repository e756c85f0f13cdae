// SPDX-License-Identifier: Apache-2.0
//! `odradek topic move`: starts, lists and cancels moves of replicas, and moves leaders.
use clap::Subcommand;
use odradek_admin::overview::Survey;
use odradek_admin::reassignment::{self, Move};
use odradek_admin::{election, parse_partition};
use odradek_client::Client;
use odradek_model::TopicPartition;
use serde_json::json;

use crate::output::{self, Output, joined, or_dash, size};

pub(super) const EXAMPLES: &str = "\
Examples:
  odradek topic move start orders-3 --to 2,0,1 --dry-run
  odradek topic move list
  odradek topic move cancel orders-3
  odradek topic move leader orders-0 --to 2";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Start a move. The brokers copy the records in the background, and then delete the old replicas.
    #[command(after_help = "Example:\n  odradek topic move start orders-3 --to 2,0,1")]
    Start {
        /// The partition, such as orders-3.
        #[arg(value_parser = parse_partition)]
        partition: TopicPartition,
        /// Ids of all brokers that hold a replica after the move, with the preferred leader first.
        #[arg(long, value_name = "BROKER,...", required = true, value_delimiter = ',')]
        to: Vec<i32>,
        /// Only check the partition and the brokers.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for a confirmation if the partition has fewer replicas afterwards.
        #[arg(short, long)]
        yes: bool,
    },
    /// List the partitions whose replicas move, with the bytes that are left to copy.
    #[command(after_help = "Example:\n  odradek topic move list --output json")]
    List,
    /// Cancel a move. The partition keeps its old replicas.
    #[command(after_help = "Example:\n  odradek topic move cancel orders-3")]
    Cancel {
        /// The partition, such as orders-3.
        #[arg(value_parser = parse_partition)]
        partition: TopicPartition,
    },
    /// Make another in-sync replica the leader. It also becomes the preferred leader, and no records are copied.
    #[command(after_help = "Example:\n  odradek topic move leader orders-0 --to 2")]
    Leader {
        /// The partition, such as orders-3.
        #[arg(value_parser = parse_partition)]
        partition: TopicPartition,
        /// Id of the new leader.
        #[arg(long, value_name = "BROKER")]
        to: i32,
        /// Only check the partition and the broker.
        #[arg(long)]
        dry_run: bool,
    },
}

pub(super) async fn run(client: &mut Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Start { partition, to, dry_run, yes } => {
            let request = Move { topic: partition.topic.to_string(), partition: partition.partition, replicas: to };
            let plan = reassignment::plan(client, &request).await?;
            let (before, after) = (joined(&plan.before), joined(&plan.after));
            if !dry_run {
                if let Some(warning) = plan.warning() {
                    output::confirm(&format!("{warning} Move it from brokers {before} to {after}?"), yes)?;
                }
                reassignment::start(client, &request).await?;
            }
            let verb = if dry_run { "can move" } else { "started to move" };
            output::print_result(output, &json!({"started": !dry_run, "move": plan}), |_| {
                format!("{verb} partition {partition} from brokers {before} to {after}\n")
            })
        }
        Command::List => {
            let health = Survey::new(client).health().await?;
            output::print_result(output, &json!({"moves": health.moves, "missing": health.missing}), |_| {
                let rows = health.moves.iter().map(|row| {
                    [
                        row.topic.clone(),
                        row.partition.to_string(),
                        joined(row.adding.iter().map(|new| new.broker)),
                        joined(&row.removing),
                        or_dash(row.bytes_left().map(size)),
                    ]
                });
                output::table(["TOPIC", "PARTITION", "ADDING", "REMOVING", "LEFT"], rows)
                    + &output::notes(&health.missing)
            })
        }
        Command::Leader { partition, to, dry_run } => {
            let change = Box::pin(election::move_leader(client, &partition, to, dry_run)).await?;
            let is_new = change.before != Some(to);
            output::print_result(output, &json!({"changed": is_new && !dry_run, "leader": change}), |_| {
                match (is_new, dry_run) {
                    (false, _) => format!("broker {to} already leads partition {partition}\n"),
                    (true, true) => format!("can move the leader of partition {partition} to broker {to}\n"),
                    (true, false) => format!("moved the leader of partition {partition} to broker {to}\n"),
                }
            })
        }
        Command::Cancel { partition } => {
            reassignment::cancel(client, &partition.topic, partition.partition).await?;
            let result = json!({"cancelled": {"topic": partition.topic.as_str(), "partition": partition.partition}});
            output::print_result(output, &result, |_| format!("cancelled the move of partition {partition}\n"))
        }
    }
}
