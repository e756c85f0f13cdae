// SPDX-License-Identifier: Apache-2.0
//! `odradek queue redrive` and `odradek group redrive`: send the dead letters of a queue back to their topics.
use std::io::{self, IsTerminal as _};
use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use odradek_admin::records::{Filter, TopicMask};
use odradek_admin::redrive::{Backlog, Progress, Redrive, RedriveRequest};
use odradek_assembly::signals::StopSignals;
use odradek_client::Client;
use odradek_registry_client::{Loader, TopicDecoder};
use tokio::time::Instant;

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::output::{self, Output, joined};

/// Time between two lines of progress on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

const EXAMPLES: &str = "\
Examples:
  Count the dead letters, try one, and then send the others:
    odradek queue redrive mailers --dry-run
    odradek queue redrive mailers --max-messages 1 --yes
    odradek queue redrive mailers --rate 20 --yes

  Send only some letters, and keep the others for later:
    odradek queue redrive mailers --filter 'value:example.com' --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Name of the queue.
    #[arg(value_name = "QUEUE")]
    group: String,
    /// Send only the dead letters that match all terms, as in `odradek consume`. The others are kept for a later redrive.
    #[arg(long, value_name = "TERMS", allow_hyphen_values = true)]
    filter: Option<Filter>,
    /// Give up the dead letters that name a partition which the queue does not read, or whose transaction has an
    /// unknown outcome, instead of keeping them.
    #[arg(long)]
    skip_unknown: bool,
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
    #[command(flatten)]
    registry: RegistryAddress,
}

pub(crate) async fn run(
    client: &mut Client,
    cluster: &ClusterOptions,
    output: Output,
    arguments: Arguments,
) -> anyhow::Result<()> {
    let Arguments { group, filter, skip_unknown, rate, max_messages: limit, dry_run, yes, registry } = arguments;
    let backlog = Backlog::find(client, &group).await?;
    let registry = if filter.is_some() { registry.find(cluster).await? } else { None };
    let decoder = registry.map(|registry| TopicDecoder::shared(registry, Loader::default(), &backlog.topic));
    let request = RedriveRequest {
        filter: filter.unwrap_or_default(),
        mask: TopicMask::default().with_decoder(decoder),
        skips_unknown: skip_unknown,
        max_letter_bytes: None,
        rate,
        limit,
        dry_run,
    };
    let is_restored = backlog.is_restored;
    let mut redrive = Redrive::plan(client, backlog, request).await?;
    if redrive.is_done() {
        if is_restored {
            redrive.store_position(client).await?;
        }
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
    outcome.and(printed)?;
    let unknown = redrive.progress().of_other_topics;
    ensure!(
        unknown == 0 || skip_unknown || dry_run,
        "kept {} for partitions that the queue does not read, or that this account may not describe; repeat the redrive \
         once the queue reads them, or give the letters up with --skip-unknown",
        count(unknown, "dead letter")
    );
    let unknown = redrive.progress().in_unknown_transactions;
    ensure!(
        unknown == 0 || skip_unknown || dry_run,
        "kept {} of transactions that may have been aborted; send the jobs that should run with `odradek copy`, and \
         then give the letters up with --skip-unknown",
        count(unknown, "dead letter")
    );
    Ok(())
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
        (progress.of_other_topics, "not sent: not from a partition of this group; no other partition is written"),
        (progress.not_selected, "kept: not selected by the filter"),
        (progress.unchecked, "kept: not decoded for the filter; `odradek queue peek --dead --filter` shows why"),
        (progress.without_content, "skipped: the broker has not copied the job"),
        (progress.aborted, "skipped: the job's transaction was aborted"),
        (progress.in_open_transactions, "kept: the job's transaction is still open; try again later"),
        (progress.in_unknown_transactions, "not sent: the outcome of the job's transaction is no longer known"),
        (progress.remaining.unsigned_abs(), "left, at most"),
    ];
    let notes = notes.into_iter().filter(|(number, _)| *number > 0);
    let mut notes: Vec<_> = notes.map(|(number, what)| format!("{} {what}", count(number, "dead letter"))).collect();
    notes.extend_from_slice(&progress.missing);
    notes.extend((!progress.changed).then(|| "nothing was changed (--dry-run)".to_owned()));
    let (verb, jobs) = (if progress.changed { "sent" } else { "can send" }, count(progress.redriven, "job"));
    let (source, targets) = (&progress.dead_letter_topic, joined(&progress.topics));
    format!("{verb} {jobs} from {source} back to {targets}\n{}", output::notes(&notes))
}

fn count(number: u64, noun: &str) -> String {
    output::count(number.try_into().unwrap_or(usize::MAX), noun)
}
