// SPDX-License-Identifier: Apache-2.0
//! `odradek health`: whether all partitions are available, and otherwise what is wrong.
use std::fmt::Write as _;
use std::process::ExitCode;

use clap::Args;
use odradek_admin::overview::{Backup, BackupHistory, BrokerState, Health, Problem, Survey};
use odradek_admin::position::now_ms;
use odradek_assembly::backups::format_time;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count, escaped};

const EXAMPLES: &str = "\
Examples:
  odradek health
  odradek health --output json

The exit code is 1 if there is a problem. A nearly full volume, directories that
are set aside and paused retention are only warnings.";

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
    if health.may_have_backup() {
        text.push_str(&backup_text(health.backup.as_ref()));
    }
    text + &problems_text(&health.problems) + &output::notes(&health.missing)
}

/// A paragraph with the recovery point, the unprotected topics and the history.
pub(crate) fn backup_text(backup: Option<&Backup>) -> String {
    let Some(backup) = backup else {
        return "\nBackup: unknown, since the active controller has not reported it\n".to_owned();
    };
    let state = match backup.recovery_point_ms.zip(backup.recovery_point_age_ms) {
        _ if !backup.enabled => "off, so only tiered topics are in the bucket. To back up all topics, set \
                                 spec.backup in the Cluster, or start `odradek dev` with --all-topics."
            .to_owned(),
        Some((time_ms, age_ms)) => {
            format!("the recovery point is {} ({} ago)", output::time(time_ms), output::duration(age_ms / 1000))
        }
        None => "the recovery point is unknown".to_owned(),
    };
    let mut text = format!("\nBackup: {state}\n");
    if let Some(lagging) = &backup.lagging {
        let _ = writeln!(text, "  Held back by: {}", escaped(lagging));
    }
    let _ = writeln!(text, "  Unprotected topics: {}", escaped(&backup.unprotected_summary()));
    if let Some(history) = backup.history {
        let _ = writeln!(text, "  History: {}", history_text(history));
    } else if backup.enabled {
        text.push_str("  History: none, so only the recovery point can be restored\n");
    }
    text
}

fn history_text(history: BackupHistory) -> String {
    let oldest = history.oldest_point_ms.map_or_else(|| "not known yet".to_owned(), format_time);
    let cost =
        history.bytes.map_or_else(|| "an unknown size".to_owned(), |bytes| format!("about {}", output::size(bytes)));
    let (length, snapshots) = (history.length_summary(), count(history.snapshots, "snapshot"));
    format!("{length}, with {snapshots} and {cost} of older objects\n  Oldest moment that can be restored: {oldest}")
}

/// A paragraph for each problem, which ends with the next step.
pub(crate) fn problems_text(problems: &[Problem]) -> String {
    let mut text = String::new();
    for problem in problems {
        let _ = writeln!(text, "\n{}", problem.summary);
        if !problem.examples.is_empty() {
            let names: Vec<_> = problem.examples.iter().map(|one| format!("{}-{}", one.topic, one.partition)).collect();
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

#[cfg(test)]
mod tests {
    use odradek_admin::overview::{Broker, StoreReport};

    use super::*;

    #[test]
    fn the_backup_is_mentioned_if_it_is_enabled_or_unknown() {
        let mut health = Health { brokers: vec![Broker::default()], ..Health::default() };
        assert!(!text(&health).contains("Backup"));
        health.brokers[0].tiered_storage = Some(StoreReport::default());
        assert!(text(&health).contains("Backup: unknown"));
        health.backup = Some(Backup::default());
        assert!(!text(&health).contains("Backup"));
        health.backup = Some(Backup {
            enabled: true,
            recovery_point_ms: Some(1500),
            recovery_point_age_ms: Some(180_000),
            lagging: Some("orders-0 has no leader".to_owned()),
            unprotected_topic_count: 1,
            unprotected_topics: vec!["clicks".to_owned()],
            history: Some(BackupHistory {
                length_ms: 86_400_000,
                sparse_length_ms: None,
                oldest_point_ms: Some(500),
                snapshots: 288,
                bytes: Some(1536),
            }),
        });
        let expected = "Backup: the recovery point is 1970-01-01T00:00:01Z (3m ago)
  Held back by: orders-0 has no leader
  Unprotected topics: clicks
  History: 1 d, with 288 snapshots and about 1.5 KiB of older objects
  Oldest moment that can be restored: 1970-01-01T00:00:00.500Z\n";
        assert!(text(&health).ends_with(expected), "{}", text(&health));
    }
}
