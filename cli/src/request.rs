// SPDX-License-Identifier: Apache-2.0
//! `odradek restart`, `rebalance`, `pause` and `resume`: each sends a request to the operator by setting one annotation
//! or field of a resource.
//!
//! This file defines the options, sends the request, and waits for the operator to complete it.
mod change;
mod progress;
#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use crate::kubectl::resource::{BrokerLoad, Preview, Resource};
use crate::kubectl::{Kind, KubectlOptions, NotFound, Object};
use crate::output::{self, Output, UsageError, escaped, or_dash};
use crate::{next_steps, plugin, status};
use change::{Action, Change, Part};
use progress::Progress;

/// Default of `--timeout`. A broker restarts within seconds, so this is enough for the 200 that a Cluster can have.
const TIMEOUT: Duration = Duration::from_mins(30);
/// Time before the first request of `--wait`. It doubles up to [`MAX_INTERVAL`].
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time between two requests of `--wait`. `kubectl` takes about 0.1 s of processor time for each.
const MAX_INTERVAL: Duration = Duration::from_secs(2);

const RESTART_EXAMPLES: &str = "\
Examples:
  odradek restart orders
  odradek restart orders --namespace shop --wait --timeout 10m

  Stop before the next broker, and continue:
    odradek pause orders --only rollout
    odradek resume orders --only rollout --wait";

const REBALANCE_EXAMPLES: &str = "\
Examples:
  Show what would move:
    odradek rebalance orders --dry-run

  Move the replicas, and show the progress:
    odradek rebalance orders --wait --timeout 2h";

const PAUSE_EXAMPLES: &str = "\
Examples:
  Pause a Cluster with its Topics, Groups and Users, and wait until the operator has noticed it:
    odradek pause orders --wait

  odradek pause orders --only rebalance
  odradek pause topic/payments";

const RESUME_EXAMPLES: &str = "\
Examples:
  Apply what has changed during the pause, and wait until the Cluster is ready:
    odradek resume orders --wait

  odradek resume orders --only rebalance
  odradek resume topic/payments";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Restart the brokers of a Cluster on Kubernetes, one after the other. Needs kubectl.
    #[command(after_help = RESTART_EXAMPLES)]
    Restart {
        /// Name of the Cluster.
        cluster: String,
        /// Only check whether the request would be accepted.
        #[arg(long, conflicts_with_all = ["wait", "timeout"])]
        dry_run: bool,
        /// Do not ask for a confirmation if the storage is ephemeral.
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Spread the replicas of a Cluster on Kubernetes evenly over its brokers. Needs kubectl.
    #[command(after_help = REBALANCE_EXAMPLES)]
    Rebalance {
        /// Name of the Cluster.
        cluster: String,
        /// Ask the operator what would move, and wait for its answer. This also sets the annotation of the Cluster.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Stop the operator from changing a Cluster or another resource. Brokers keep running. Needs kubectl.
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause(PauseArguments),
    /// End the pause of a Cluster or another resource. Needs kubectl.
    #[command(after_help = RESUME_EXAMPLES)]
    Resume(PauseArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PauseArguments {
    /// Name of a Cluster, or KIND/NAME such as topic/orders.
    resource: Object,
    /// Pause or resume only this part of the operator's work on a Cluster.
    #[arg(long, value_enum, value_name = "PART")]
    only: Option<Part>,
    /// Only check whether the change would be accepted.
    #[arg(long, conflicts_with_all = ["wait", "timeout"])]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

/// The options of all requests.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Wait until the operator has completed the request, and show the progress. Ctrl-C ends only the wait.
    #[arg(long)]
    wait: bool,
    /// Wait at most this long, such as 90s or 1h30m. Implies --wait [default: 30m].
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_timeout)]
    timeout: Option<Duration>,
    #[command(flatten)]
    kubectl: KubectlOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The JSON output, which `docs/reference/command-line.md` documents.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Outcome<'a> {
    kind: &'static str,
    name: &'a str,
    namespace: Option<&'a str>,
    dry_run: bool,
    changed: bool,
    completed: bool,
    preview: Option<&'a Preview>,
    warnings: &'a [String],
}

pub(crate) async fn run(command: Command) -> anyhow::Result<ExitCode> {
    let (object, action, dry_run, yes, options) = match command {
        Command::Restart { cluster, dry_run, yes, options } => {
            (Object::new(Kind::Cluster, &cluster), Action::Restart, dry_run, yes, options)
        }
        Command::Rebalance { cluster, dry_run, options } => {
            let action = if dry_run { Action::PreviewRebalance } else { Action::Rebalance };
            (Object::new(Kind::Cluster, &cluster), action, false, false, options)
        }
        Command::Pause(pause) => (pause.resource, Action::Pause(pause.only), pause.dry_run, false, pause.options),
        Command::Resume(pause) => (pause.resource, Action::Resume(pause.only), pause.dry_run, false, pause.options),
    };
    if !object.is_cluster() && matches!(action, Action::Pause(Some(_)) | Action::Resume(Some(_))) {
        return Err(UsageError(format!("--only is for Clusters; omit it for {object}")).into());
    }
    let change = Change::new(object, action, options.kubectl.clone(), Timestamp::now());
    send(&change, dry_run, yes, &options).await?;
    Ok(ExitCode::SUCCESS)
}

/// `odradek connector restart`.
pub(crate) async fn restart_connector(name: &str, options: &Options) -> anyhow::Result<()> {
    let object = Object::new(Kind::Connector, name);
    let change = Change::new(object, Action::RestartConnector, options.kubectl.clone(), Timestamp::now());
    send(&change, false, false, options).await
}

async fn send(change: &Change, dry_run: bool, yes: bool, options: &Options) -> anyhow::Result<()> {
    let Change { object, action, kubectl, .. } = change;
    let mut resource: Resource = kubectl.get(object).await?;
    change.check(&resource)?;
    let warnings = change.warnings(&resource);
    for warning in &warnings {
        output::note(&format!("warning: {warning}"));
    }
    if change.deletes_records(&resource) {
        output::confirm(&format!("Restart {object}?"), yes || dry_run)?;
    }
    let changed = !change.is_set(&resource);
    if changed {
        resource = kubectl.patch(object, &change.patch(), dry_run).await?;
    }
    let is_preview = *action == Action::PreviewRebalance;
    let waits = options.wait || options.timeout.is_some() || is_preview;
    let print = |text: String| if options.output == Output::Text { output::print(&text) } else { Ok(()) };
    if !is_preview {
        let namespace = resource.metadata.namespace.as_deref().unwrap_or_default();
        let suffix = if dry_run { " (dry run)" } else { "" };
        print(format!("{object} in namespace {namespace}: {}{suffix}\n", action.requested(changed)))?;
    }
    if waits {
        let begun = Instant::now();
        resource = wait(change, &resource, options.timeout.unwrap_or(TIMEOUT)).await?;
        if !is_preview {
            print(format!("{object}: {} after {}\n", action.completed(), elapsed(begun)))?;
        }
    } else if matches!(action, Action::Restart | Action::RestartConnector | Action::Rebalance) && !dry_run {
        print(plugin::adapt(format!("`{}` shows the progress\n", change.status_command())))?;
    }
    let preview = resource.status.rebalance.as_ref().and_then(|rebalance| rebalance.preview.as_ref());
    let outcome = Outcome {
        kind: object.kind.name(),
        name: &object.name,
        namespace: resource.metadata.namespace.as_deref(),
        dry_run: dry_run || is_preview,
        changed,
        completed: waits,
        preview: preview.filter(|_| is_preview),
        warnings: &warnings,
    };
    output::print_result(options.output, &outcome, |outcome| {
        outcome.preview.map_or_default(|preview| preview_text(object, preview) + &loads_text(preview))
    })
}

/// Reads the resource until the operator has completed the request, and returns it. Prints each change of the progress.
/// Errors of kubectl do not end the wait, since the operator continues.
async fn wait(change: &Change, requested: &Resource, limit: Duration) -> anyhow::Result<Resource> {
    let Change { object, action, kubectl, .. } = change;
    let (begun, mut interval, mut shown) = (Instant::now(), MIN_INTERVAL, String::new());
    let poll = async {
        loop {
            sleep(interval).await;
            interval = (interval * 2).min(MAX_INTERVAL);
            let state = match kubectl.get::<Resource>(object).await {
                Ok(resource) => match progress::of(change, requested, &resource) {
                    Progress::Complete => return Ok(resource),
                    Progress::Pending(state) => state,
                    Progress::NotObserved => progress::NOT_OBSERVED.to_owned(),
                    Progress::Stopped(reason) => {
                        bail!("the {} of {object} is not complete: {}", action.noun(), escaped(&reason))
                    }
                },
                Err(error) if error.is::<NotFound>() => return Err(error),
                Err(error) => next_steps::message(&error),
            };
            if state != shown {
                output::note(&format!("{:>5}  {state}", elapsed(begun)));
                shown = state;
            }
        }
    };
    let result = timeout(limit, poll).await;
    result.unwrap_or_else(|_| {
        let next_step = if shown == progress::NOT_OBSERVED {
            format!("`{}` shows whether the operator runs", status::FIND_OPERATOR)
        } else {
            format!("`{}` shows the progress", change.status_command())
        };
        let state = if shown.is_empty() { "kubectl has not responded yet".to_owned() } else { escaped(&shown) };
        let (noun, time) = (action.noun(), elapsed(begun));
        Err(anyhow!("the {noun} of {object} is not complete after {time}: {state}; the request stays, and {next_step}"))
    })
}

fn elapsed(begun: Instant) -> String {
    output::duration(begun.elapsed().as_secs().cast_signed())
}

fn preview_text(object: &Object, preview: &Preview) -> String {
    let partitions = usize::try_from(preview.partitions.unwrap_or(0)).unwrap_or(0);
    if partitions == 0 {
        return format!("a rebalance of {object} would move no partition\n");
    }
    let (count, size) = (output::count(partitions, "partition"), output::size(preview.bytes.unwrap_or(0)));
    let mut text = format!("a rebalance of {object} would move {count} and copy {size}:\n");
    for moved in &preview.moves {
        let _ = writeln!(text, "  {}", escaped(moved));
    }
    if partitions > preview.moves.len() {
        let _ = writeln!(text, "  and {} more", partitions - preview.moves.len());
    }
    text
}

/// A table of each broker's load and volume use before and after the moves; nothing if the operator reports neither.
fn loads_text(preview: &Preview) -> String {
    if preview.before.iter().all(|broker| broker.load_percent.is_none() && broker.volume_percent.is_none()) {
        return String::new();
    }
    let volume = |broker: &BrokerLoad| broker.volume_percent.map(|percent| format!("{percent}%"));
    let rows = preview.before.iter().map(|before| {
        let after = preview.after.iter().find(|after| after.id == before.id);
        [
            before.id.to_string(),
            or_dash(before.multiple()),
            or_dash(after.and_then(BrokerLoad::multiple)),
            or_dash(volume(before)),
            or_dash(after.and_then(volume)),
        ]
    });
    let table = output::table(["BROKER", "LOAD BEFORE", "LOAD AFTER", "VOLUME BEFORE", "VOLUME AFTER"], rows);
    format!("\n{table}\nThe load is a multiple of the mean of all brokers.\n")
}
