// SPDX-License-Identifier: Apache-2.0
//! `odradek group redrive`: sends the dead letters of a queue back to their topics.
use std::io::{self, IsTerminal as _};
use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use odradek_admin::redrive::{Progress, Redrive, RedriveRequest};
use odradek_assembly::signals::StopSignals;
use odradek_client::Client;
use tokio::time::Instant;

use crate::output::{self, Output, joined};

/// Time between two lines of progress on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  Count the dead letters, try one, and then send the others:
    odradek group redrive mailers --dry-run
    odradek group redrive mailers --max-messages 1 --yes
    odradek group redrive mailers --rate 20 --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Name of the share group.
    group: String,
    /// Maximum number of jobs to write per second.
    #[arg(long, value_name = "N", default_value = "100")]
    rate: NonZeroU32,
    /// Stop after this number of jobs.
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_messages: Option<u64>,
    /// Only count the dead letters.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { group, rate, max_messages: limit, dry_run, yes } = arguments;
    let mut redrive = Redrive::plan(client, RedriveRequest { group, rate, limit, dry_run }).await?;
    if redrive.is_done() {
        return output::print_result(output, redrive.progress(), text);
    }
    let Progress { topics, remaining, .. } = redrive.progress();
    let letters = count(remaining.unsigned_abs().min(limit.unwrap_or(u64::MAX)), "dead letter");
    let question = format!("All groups that read {} get the copies. Redrive up to {letters}?", joined(topics));
    output::confirm(&question, yes || dry_run)?;
    let mut stop = StopSignals::listen()?;
    let outcome = tokio::select! {
        outcome = copy(client, &mut redrive) => outcome,
        _ = stop.requested() => Err(anyhow!("interrupted; the same command continues")),
    };
    let stored = redrive.store_position(client).await;
    let printed = output::print_result(output, redrive.progress(), text);
    if outcome.is_ok() || redrive.progress().redriven > 0 {
        stored.context("cannot store the position, so the next redrive repeats the last jobs")?;
    }
    outcome.and(printed)
}

async fn copy(client: &mut Client, redrive: &mut Redrive) -> anyhow::Result<()> {
    let (is_watched, mut reported) = (io::stderr().is_terminal(), Instant::now());
    while !redrive.is_done() {
        redrive.step(client).await?;
        if is_watched && reported.elapsed() >= PROGRESS_INTERVAL {
            let Progress { redriven, remaining, .. } = redrive.progress();
            output::note(&format!("{} so far, up to {remaining} left", count(*redriven, "job")));
            reported = Instant::now();
        }
    }
    Ok(())
}

fn text(progress: &Progress) -> String {
    let notes = [
        (progress.of_other_groups, "skipped: not from this group"),
        (progress.of_other_topics, "skipped: not from a partition of this group; no other partition is written"),
        (progress.without_content, "skipped: the broker has not copied the job"),
        (progress.aborted, "skipped: the job's transaction was aborted"),
        (progress.in_open_transactions, "kept: the job's transaction is still open; try again later"),
        (progress.remaining.unsigned_abs(), "left, at most"),
    ];
    let notes = notes.into_iter().filter(|(number, _)| *number > 0);
    let mut notes: Vec<_> = notes.map(|(number, what)| format!("{} {what}", count(number, "dead letter"))).collect();
    if progress.changed && progress.of_other_topics > 0 {
        let group = output::escaped(&progress.group);
        notes.push(format!("the next redrive does not try skipped letters, unless group {group}.redrive is reset"));
    }
    notes.extend((!progress.changed).then(|| "nothing was changed (--dry-run)".to_owned()));
    let (verb, jobs) = (if progress.changed { "sent" } else { "can send" }, count(progress.redriven, "job"));
    let (source, targets) = (&progress.dead_letter_topic, joined(&progress.topics));
    format!("{verb} {jobs} from {source} back to {targets}\n{}", output::notes(&notes))
}

fn count(number: u64, noun: &str) -> String {
    output::count(number.try_into().unwrap_or(usize::MAX), noun)
}
