// SPDX-License-Identifier: Apache-2.0
//! `odradek broker log-level`: shows and changes the log levels of running brokers.
use anyhow::ensure;
use clap::Args;
use odradek_admin::log_level::{LogLevelChange, ROOT_LOGGER, broker_loggers, change_log_levels};
use odradek_client::Client;

use super::target::{Brokers, parse_brokers};
use crate::duration;
use crate::output::{self, Output, or_dash};

const EXAMPLES: &str = "\
Examples:
  List the loggers of a broker with their levels:
    odradek broker log-level 1

  Log more on one broker for ten minutes:
    odradek broker log-level 1 debug --duration 10m

  Change one logger on all running brokers:
    odradek broker log-level all debug --logger odradek_groups

  Return to the configured levels:
    odradek broker log-level all --reset

A level that you set here takes precedence over the level of the same logger in spec.logging.";

const LEVELS: [&str; 6] = ["trace", "debug", "info", "warn", "error", "fatal"];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct LogLevelArguments {
    /// Id of the broker, or `all` for all running brokers.
    #[arg(value_parser = parse_brokers)]
    id: Brokers,
    /// The new level. Without it, the command shows the levels.
    #[arg(value_parser = LEVELS, ignore_case = true)]
    level: Option<String>,
    /// The logger to show, change or reset. By default a new level is for the root logger, and all loggers are shown or
    /// reset.
    #[arg(long, value_name = "NAME")]
    logger: Option<String>,
    /// Restore the previous level after this time, such as 30s or 10m. By default the new level stays until the broker
    /// restarts.
    #[arg(long, visible_alias = "for", value_parser = duration::parse_ms, requires = "level")]
    duration: Option<i64>,
    /// Remove the levels that were set at run time.
    #[arg(long, conflicts_with_all = ["level", "duration"])]
    reset: bool,
}

pub(super) async fn run(client: &mut Client, arguments: LogLevelArguments, output: Output) -> anyhow::Result<()> {
    let LogLevelArguments { id, level, logger, duration: duration_ms, reset } = arguments;
    let mut brokers: Vec<i32> = match id {
        Brokers::One(id) => vec![id],
        Brokers::All => {
            let metadata = client.metadata(Some(&[])).await.map_err(odradek_admin::Error::from)?;
            metadata.brokers.iter().map(|broker| broker.node_id).collect()
        }
    };
    brokers.sort_unstable();
    let named = logger.as_deref().unwrap_or(ROOT_LOGGER);
    let change = match level {
        Some(level) => Some(LogLevelChange::Set { logger: named.to_owned(), level, duration_ms }),
        None => reset.then(|| LogLevelChange::Reset { logger: logger.clone() }),
    };
    if let Some(change) = &change {
        change_log_levels(client, &brokers, change).await?;
    }
    let shows_all = change.is_none() && logger.is_none();
    let mut shown = Vec::new();
    for broker in brokers {
        let loggers = broker_loggers(client, broker).await?;
        if change.is_none() && !shows_all {
            let known: Vec<&str> = loggers.iter().map(|one| one.name.as_str()).collect();
            ensure!(known.contains(&named), "logger {named:?} does not exist; the loggers are: {}", known.join(", "));
        }
        shown.extend(loggers.into_iter().filter(|one| shows_all || one.name == named));
    }
    output::print_result(output, &shown, |shown| {
        let rows = shown
            .iter()
            .map(|one| [one.broker.to_string(), one.level.clone(), one.name.clone(), or_dash(one.note.as_ref())]);
        output::table(["BROKER", "LEVEL", "LOGGER", "NOTE"], rows)
    })
}
