// SPDX-License-Identifier: Apache-2.0
//! `odradek topic elect-preferred`: gives partitions back to their preferred leaders.
use clap::Args;
use odradek_admin::election::{self, LeaderChange};
use odradek_client::Client;
use serde_json::json;

use super::election::Partitions;
use crate::output::{self, Output, count, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek topic elect-preferred --all --dry-run
  odradek topic elect-preferred orders

The controller also does this by itself, unless auto.leader.rebalance.enable is false.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(flatten)]
    partitions: Partitions,
    /// Only print the leaders that would change.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let plan = election::plan_preferred(client, &arguments.partitions.selections()).await?;
    let changes = !arguments.dry_run && !plan.partitions.is_empty();
    if changes {
        election::elect_preferred(client, &plan.partitions).await?;
    }
    let result = json!({"changed": changes, "partitions": plan.partitions, "skipped": plan.skipped});
    output::print_result(output, &result, |_| {
        if plan.partitions.is_empty() && plan.skipped.is_empty() {
            return "each of these partitions has its preferred leader\n".to_owned();
        }
        let row = |one: &LeaderChange, note: &str| {
            [format!("{}-{}", one.topic, one.partition), or_dash(one.before), one.after.to_string(), note.to_owned()]
        };
        let rows = plan.partitions.iter().map(|one| row(one, ""));
        let rows = rows.chain(plan.skipped.iter().map(|one| row(one, "skipped: the preferred leader is not in sync")));
        let table = output::table(["PARTITION", "OLD LEADER", "PREFERRED", "NOTE"], rows);
        let verb = if arguments.dry_run { "would elect" } else { "elected" };
        format!("{table}\n{verb} the preferred leaders of {}\n", count(plan.partitions.len(), "partition"))
    })
}
