// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --restore-from`: starts the brokers, and waits while they restore a backup.
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use odradek_admin::retention::RESUME_COMMAND;
use odradek_assembly::backups::format_time;
use odradek_assembly::config::{RestoreFrom, TieredStorage};
use odradek_assembly::signals::StopSignals;
use odradek_assembly::{BoundSockets, RestoreView, open_backups};
use rustix::process::Signal;

use super::cluster::Cluster;
use super::files;
use super::plan::{Plan, has_data};
use super::tiered_storage::record_backup;
use crate::output::{count, escaped};
use crate::progress::Progress;

/// How often the progress is read from the brokers' memory.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A broker needs only a few fsyncs between claiming its directory and using the store. If it is faster, it retries.
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long problems may block a restore. The brokers would retry without end, but a person or a test is waiting.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the snapshot before anything is created in the data directory `folder`, so that a wrong option leaves nothing
/// behind. Does nothing if the directory has data.
pub(super) async fn check_source(source: Option<RestoreFrom>, folder: &Path) -> Result<()> {
    let Some(RestoreFrom { store: TieredStorage::Configured(store), choice, .. }) =
        source.filter(|_| !has_data(folder))
    else {
        return Ok(());
    };
    let option = || format!("--restore-from {}", store.url);
    let backups = open_backups(&store).with_context(option)?;
    let (cluster, snapshot, topics) = Box::pin(backups.describe(&choice)).await.with_context(option)?;
    files::print(&format!("restoring {} of cluster {cluster} from {}", count(topics.len(), "topic"), store.url));
    if let Some(cut_ms) = snapshot.cut_ms() {
        files::print(&format!("the chosen moment is {}, in snapshot {}", format_time(cut_ms), snapshot.number));
    }
    for warning in &snapshot.warnings {
        files::print(&format!("warning: {warning}"));
    }
    let unprotected = topics.iter().filter(|topic| topic.kind == "unprotected").count();
    if unprotected > 0 {
        files::print(&format!(
            "the backup does not protect the records of {}; see `odradek backup describe`",
            count(unprotected, "topic")
        ));
    }
    Ok(())
}

/// Starts the brokers, and returns whether they begin a new restore.
pub(super) async fn start_brokers(cluster: &Cluster, plan: &Plan, sockets: Vec<BoundSockets>) -> Result<bool> {
    let is_new = has_source(plan) && !has_data(&plan.folder);
    tokio::select! {
        started = cluster.start(sockets) => started?,
        () = set_up_store(plan), if is_new => {}
    }
    // A full disk must not prevent the start, since only running brokers can delete topics.
    if plan.has_backup
        && let Err(error) = record_backup(&plan.folder)
    {
        files::print(&format!("a later start without --all-topics may delete the backup: {error:#}"));
    }
    Ok(is_new)
}

/// Waits until the brokers accept clients. Even without `--restore-from`, they may have to finish the restore of an earlier
/// run. After an error or a signal, this stops the brokers, so that they no longer write to a `temporary` data directory.
pub(super) async fn wait(
    cluster: &Cluster,
    plan: &Plan,
    is_new: bool,
    temporary: bool,
    stop: &mut StopSignals,
) -> Result<Option<Signal>> {
    if !is_new && cluster.restores()?.iter().flatten().all(is_done) {
        if has_source(plan) {
            files::print(&format!(
                "--restore-from is ignored, because {} already contains a cluster",
                plan.folder.display()
            ));
        }
        return Ok(None);
    }
    let outcome = tokio::select! {
        restored = wait_until_done(cluster, temporary) => restored.inspect(print_outcome).map(|_| None),
        signal = stop.requested() => Ok(Some(signal)),
    };
    if !matches!(outcome, Ok(None)) {
        cluster.stop().await;
    }
    outcome
}

fn has_source(plan: &Plan) -> bool {
    plan.brokers[0].config.restore_from.is_some()
}

/// Creates the default store as soon as a broker has claimed the data directory, and never returns. A restore uses the
/// store before the start has ended, and would report it as missing.
async fn set_up_store(plan: &Plan) {
    while !has_data(&plan.folder) {
        tokio::time::sleep(FORMAT_POLL_INTERVAL).await;
    }
    if let Some(store) = &plan.store {
        // `Cluster::start` repeats this step, and reports its failure.
        let _ = store.set_up(&plan.folder);
    }
    std::future::pending::<()>().await;
}

fn is_done(restore: &RestoreView) -> bool {
    restore.stage == "Done"
}

async fn wait_until_done(cluster: &Cluster, temporary: bool) -> Result<RestoreView> {
    let (mut progress, mut timer) = (Progress::default(), BlockedTimer::default());
    loop {
        let restores: Option<Vec<RestoreView>> = cluster.restores()?.into_iter().collect();
        let mut restores = restores.context("a broker has started without the restore; use an empty --data-dir")?;
        if restores.iter().all(is_done) {
            return Ok(restores.swap_remove(0));
        }
        if let Some(restore) = restores.iter().find(|restore| restore.has_progress) {
            progress.show_restore(&restore.stage, restore.done, restore.total, restore.problem.as_deref());
            if let Some(problem) = timer.advance(restore, POLL_INTERVAL) {
                let step = if temporary { "start over" } else { "continue" };
                bail!("the restore is blocked; remove the cause, and run the command again to {step}: {problem}");
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Adds up the time during which a restore has reported a problem since its last progress.
#[derive(Debug, Default)]
struct BlockedTimer {
    stage: String,
    /// The highest amount of this stage. A retry counts from zero again, which is no progress.
    done: u64,
    blocked: Duration,
}

impl BlockedTimer {
    /// Returns the problem once the restore has been blocked for too long.
    fn advance<'a>(&mut self, restore: &'a RestoreView, elapsed: Duration) -> Option<&'a str> {
        if restore.stage != self.stage || restore.done > self.done {
            *self = Self { stage: restore.stage.clone(), done: restore.done, blocked: Duration::ZERO };
        }
        let problem = restore.problem.as_deref()?;
        self.blocked += elapsed;
        (self.blocked >= BLOCKED_TIMEOUT).then_some(problem)
    }
}

fn print_outcome(restore: &RestoreView) {
    let (snapshot, cluster) = (restore.snapshot, &restore.source_cluster_id);
    let point = restore.recovery_point_ms.map_or_else(|| "unknown".to_owned(), format_time);
    files::print(&format!("restored snapshot {snapshot} of cluster {cluster}; its recovery point is {point}"));
    for setting in &restore.overriding_settings {
        files::print(&format!(
            "the restored setting {} overrides your value; change it with `odradek broker alter`",
            escaped(setting)
        ));
    }
    if restore.is_retention_paused {
        files::print(&format!(
            "retention and compaction are paused, so that the restored records do not expire; resume them with \
             `{RESUME_COMMAND}`"
        ));
    }
    for loss in &restore.losses {
        files::print(&format!("lost: {}", escaped(loss)));
    }
    if restore.loss_count > restore.losses.len() as u64 {
        files::print(&format!("{} ranges of offsets are lost in all; see `odradek backup verify`", restore.loss_count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_problem_without_progress_ends_the_wait() {
        let mut timer = BlockedTimer::default();
        let mut gives_up = |stage: &str, done, problem: Option<&str>| {
            let (stage, problem) = (stage.to_owned(), problem.map(str::to_owned));
            timer
                .advance(&RestoreView { stage, done, problem, ..RestoreView::default() }, BLOCKED_TIMEOUT / 2)
                .is_some()
        };
        assert!((0..5).all(|_| !gives_up("Copying", 0, None)), "waiting is no problem");
        assert!((0..5).all(|done| !gives_up("Copying", done, Some("slow"))), "the restore advances");
        assert!(!gives_up("Copying", 0, None));
        assert!(gives_up("Copying", 4, Some("missing")), "the retry has come no further");
        assert!(!gives_up("Loading", 0, Some("slow")));
    }
}
