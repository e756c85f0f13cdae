// SPDX-License-Identifier: Apache-2.0
//! `odradek queue purge`: drops the unfinished jobs or the dead letters of a queue.
use clap::Args;
use odradek_admin::{queue, reset};
use odradek_client::Client;
use serde_json::json;

use crate::output::{self, Output, count, escaped};

const EXAMPLES: &str = "\
Examples:
  odradek queue purge mailers --dry-run
  odradek queue purge mailers --yes

  Give up the dead letters, so that no redrive sends them:
    odradek queue purge mailers --dead --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Name of the queue.
    queue: String,
    /// Drop the dead letters instead of the jobs. The workers may keep running.
    #[arg(long)]
    dead: bool,
    /// Only count what would be dropped.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { queue: name, dead, dry_run, yes } = arguments;
    let (plan, noun) = if dead {
        (queue::plan_dead_letter_purge(client, &name).await?, "dead letter")
    } else {
        (queue::plan_purge(client, &name).await?, "unfinished job")
    };
    let dropped = format!("up to {} of queue {}", count(plan.dropped.try_into()?, noun), escaped(&name));
    if !dry_run {
        output::confirm(&format!("Drop {dropped}?"), yes)?;
        reset::execute(client, &plan.reset).await?;
    }
    let result =
        json!({"name": name, "changed": !dry_run, "dropped": plan.dropped, "partitions": plan.reset.partitions});
    let (verb, end) = if dry_run { ("can drop", "\nnothing was changed (--dry-run)\n") } else { ("dropped", "") };
    output::print_result(output, &result, |_| format!("{verb} {dropped}\n{end}"))
}
