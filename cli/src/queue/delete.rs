// SPDX-License-Identifier: Apache-2.0
//! `odradek queue delete`: deletes the group and the settings of a queue.
use clap::Args;
use odradek_admin::queue::Deletion;
use odradek_admin::topic;
use odradek_client::Client;

use crate::output::{self, Output, count, escaped};

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  odradek queue delete mailers --dry-run")]
pub(super) struct Arguments {
    /// Name of the queue.
    queue: String,
    /// Only show what would be deleted.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { queue: name, dry_run, yes } = arguments;
    let plan = Deletion::plan(client, &name).await?;
    let jobs = match plan.unfinished {
        Some(jobs) => count(jobs.try_into()?, "unfinished job"),
        None => "an unknown number of unfinished jobs".to_owned(),
    };
    let queue = format!("queue {} with its settings and {jobs}", escaped(&name));
    if !dry_run {
        output::confirm(&format!("Delete {queue}?"), yes)?;
        plan.execute(client).await?;
    }
    let mut notes = plan.warnings.clone();
    if !plan.kept_topics.is_empty() {
        notes.push("The topics keep their records. If no other client needs them, delete them with:".to_owned());
        notes.extend(plan.kept_topics.iter().map(|name| format!("  {}", topic::delete_command(name))));
    }
    notes.extend(dry_run.then(|| "nothing was changed (--dry-run)".to_owned()));
    let mut result = serde_json::to_value(&plan)?;
    result["changed"] = (!dry_run).into();
    let verb = if dry_run { "can delete" } else { "deleted" };
    output::print_result(output, &result, |_| format!("{verb} {queue}\n{}", output::notes(&notes)))
}
