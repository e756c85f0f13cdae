// SPDX-License-Identifier: Apache-2.0
//! `odradek health`: whether all partitions are available, and otherwise what is wrong.
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::Args;
use odradek_admin::overview::{BrokerState, Health, Survey};

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count};

const EXAMPLES: &str = "\
Examples:
  odradek health

  The exit code says only whether the cluster could be asked. To fail if there is a problem, with jq:
    odradek health --output json | jq -e '.problems == []'";

/// Show whether all partitions are available, and otherwise what is wrong.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    output::print_result(arguments.output, &Survey::new(&mut client).health().await?, text)?;
    Ok(ExitCode::SUCCESS)
}

fn text(health: &Health) -> String {
    let up = health.brokers.iter().filter(|broker| broker.state == BrokerState::Up).count();
    let (brokers, topics) = (count(health.brokers.len(), "broker"), count(health.topics, "topic"));
    let mut text = format!("{}\n{up} of {brokers} up, {topics}", health.summary);
    if !health.moves.is_empty() {
        let _ = write!(text, ", {} moving", count(health.moves.len(), "partition"));
    }
    text.push('\n');
    for problem in &health.problems {
        let _ = writeln!(text, "\n{}", problem.summary);
        if !problem.examples.is_empty() {
            let names: Vec<_> = problem.examples.iter().map(|one| format!("{}:{}", one.topic, one.partition)).collect();
            let others = problem.partitions.saturating_sub(names.len());
            let others = if others == 0 { String::new() } else { format!(" and {others} more") };
            let _ = writeln!(text, "  {}{others}", names.join(", "));
        }
        let _ = writeln!(text, "  {}", problem.next_step);
    }
    text + &output::notes(&health.missing)
}
