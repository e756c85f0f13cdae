// SPDX-License-Identifier: Apache-2.0
//! `odradek health`: whether all partitions are available, and otherwise what is wrong.
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::Args;
use odradek_admin::overview::{BrokerState, Health, Problem, Survey};
use odradek_admin::position::now_ms;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count, escaped};

const EXAMPLES: &str = "\
Examples:
  odradek health
  odradek health --output json

The exit code is 1 if there is a problem. A nearly full volume and directories that
are set aside are only warnings.";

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
    let (mut survey, now) = (Survey::new(&mut client), now_ms());
    let health = survey.health().await?;
    output::print_result(arguments.output, &health, text)?;
    if arguments.output == Output::Text
        && let Some(oldest) = survey.long_transactions(None, now).await.first()
    {
        output::print(&format!("\n{}\n  {}\n", escaped(&oldest.summary(now)), escaped(&oldest.next_step())))?;
    }
    // The health check of a container must not fail because the laptop's disk is 90% full.
    let is_healthy = health.problems.iter().all(|problem| problem.kind.is_warning());
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn text(health: &Health) -> String {
    let up = health.brokers.iter().filter(|broker| broker.state == BrokerState::Up).count();
    let (brokers, topics) = (count(health.brokers.len(), "broker"), count(health.topics, "topic"));
    let mut text = format!("{}\n{up} of {brokers} up, {topics}", health.summary);
    if !health.moves.is_empty() {
        let _ = write!(text, ", {} moving", count(health.moves.len(), "partition"));
    }
    text.push('\n');
    text + &problems_text(&health.problems) + &output::notes(&health.missing)
}

/// A paragraph for each problem, which ends with the next step.
pub(crate) fn problems_text(problems: &[Problem]) -> String {
    let mut text = String::new();
    for problem in problems {
        let _ = writeln!(text, "\n{}", problem.summary);
        if !problem.examples.is_empty() {
            let names: Vec<_> = problem.examples.iter().map(|one| format!("{}:{}", one.topic, one.partition)).collect();
            let others = problem.partitions.saturating_sub(names.len());
            let others = if others == 0 { String::new() } else { format!(" and {others} more") };
            let _ = writeln!(text, "  {}{others}", names.join(", "));
        }
        for detail in &problem.details {
            let _ = writeln!(text, "    {}", escaped(detail));
        }
        let _ = writeln!(text, "  {}", problem.next_step);
    }
    text
}
