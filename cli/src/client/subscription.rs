// SPDX-License-Identifier: Apache-2.0
//! `odradek client subscription`: chooses which clients push which of their metrics to the brokers.
use clap::Subcommand;
use odradek_admin::format_duration;
use odradek_admin::subscription::{self, Subscription};
use odradek_client::Client;
use serde_json::json;

use crate::output::{self, Output, or_dash};
use crate::settings::Changes;

const ALTER_EXAMPLES: &str = "\
Example:
  odradek client subscription alter checkout --set metrics=org.apache.kafka.producer. --set interval.ms=5s

Settings:
  metrics      prefixes of the names of metrics, separated by commas, or * for all
  interval.ms  the time between two pushes
  match        conditions that a client has to meet, such as client_id=checkout-.*";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create or change a subscription.
    #[command(after_help = ALTER_EXAMPLES)]
    Alter {
        /// Name of the subscription.
        name: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// List the subscriptions.
    #[command(alias = "ls", after_help = "Example:\n  odradek client subscription list")]
    List,
    /// Delete a subscription.
    #[command(after_help = "Example:\n  odradek client subscription delete checkout --yes")]
    Delete {
        /// Name of the subscription.
        name: String,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

pub(super) async fn run(client: &mut Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Alter { name, changes } => {
            subscription::alter(client, &name, &changes.values()?, &changes.unset, changes.dry_run).await?;
            let result = json!({"name": name, "changed": !changes.dry_run});
            output::print_result(output, &result, |_| format!("{} subscription {name}\n", changes.verb()))
        }
        Command::List => output::print_result(output, &subscription::list(client).await?, |all| {
            output::table(["SUBSCRIPTION", "INTERVAL", "MATCH", "METRICS"], all.iter().map(row))
        }),
        Command::Delete { name, yes } => {
            output::confirm(&format!("Delete subscription {name}?"), yes)?;
            subscription::delete(client, &name).await?;
            output::print_result(output, &json!({"deleted": name}), |_| format!("deleted subscription {name}\n"))
        }
    }
}

fn row(subscription: &Subscription) -> [String; 4] {
    let value = |name: &str| subscription.settings.get(name).filter(|value| !value.is_empty());
    let interval = value("interval.ms").and_then(|text| text.parse().ok()).map(format_duration);
    [subscription.name.clone(), or_dash(interval), or_dash(value("match")), or_dash(value("metrics"))]
}
