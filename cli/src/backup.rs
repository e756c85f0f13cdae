// SPDX-License-Identifier: Apache-2.0
//! `odradek backup`: shows the state of a cluster's backup, and lists, describes and verifies the backups in a bucket.
//! Only the state needs a broker. The other commands read the bucket, and never change it.
mod report;
mod status;

use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use odradek_admin::position::{self, now_ms};
use odradek_assembly::backups::{BackupError, Backups, RestoreChoice, SnapshotFilter};
use odradek_assembly::open_backups;
use odradek_client::Position;
use odradek_model::ClusterId;
use parking_lot::Mutex;

use crate::connection::ClusterOptions;
use crate::next_steps;
use crate::output::{self, Output, UsageError};
use crate::progress::Progress;
use crate::store_options::StoreOptions;
use report::{Description, Snapshot, Verification};

/// Exit code for a backup that is damaged or too old. Code 1 only says that the backup could not be checked.
const BAD_BACKUP: u8 = 3;

/// The snapshots of eight hours, with the default interval.
const DEFAULT_LISTED_SNAPSHOTS: usize = 100;

const EXAMPLES: &str = "\
Examples:
  odradek backup status
  odradek backup list s3://backups/kafka
  odradek backup describe s3://backups/kafka
  odradek backup verify s3://backups/kafka --max-age 1h

`status` asks the cluster. The other commands need no broker, and read the bucket with credentials
from the environment, which only have to allow reading and listing.";

const LIST_EXAMPLES: &str = "\
Examples:
  odradek backup list s3://backups/kafka --since 2h
  odradek backup list s3://backups/kafka --all --output json

A recovery point from this list selects exactly its moment if you pass it to --at.";

const VERIFY_EXAMPLES: &str = "\
Example:
  odradek backup verify s3://backups/kafka --max-age 1h --output json

Exit codes:
  0  The backup can be restored.
  1  The backup could not be checked, for example because access is denied, none was found,
     or another version has written it in another format.
  2  The arguments are wrong.
  3  Objects are missing or damaged, the snapshot is unreadable, or the backup is too old.";

/// Show the state of the backup, and list, describe and verify its snapshots.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the recovery point of a running cluster, its unprotected topics, and the history that it keeps.
    #[command(after_help = status::EXAMPLES)]
    Status(Box<ClusterOptions>),
    #[command(flatten)]
    Read(Box<ReadCommand>),
}

/// The commands that read the bucket.
#[derive(Debug, Subcommand)]
enum ReadCommand {
    /// List the snapshots of each cluster with their recovery points, newest first.
    #[command(alias = "ls", after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        range: ListedRange,
    },
    /// Show the topics of a snapshot. The JSON output includes the offsets of each partition.
    #[command(after_help = "Example:\n  odradek backup describe s3://backups/kafka --output json")]
    Describe {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        moment: Moment,
    },
    /// Read and check everything that a restore would need.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        moment: Moment,
        /// Also fail if the recovery point is unknown, or older than this when the command starts.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_ms)]
        max_age: Option<i64>,
    },
}

#[derive(Debug, Args)]
struct Source {
    #[command(flatten)]
    store: StoreOptions,
    /// Id of the cluster, if the bucket contains several.
    #[arg(long, value_name = "ID", allow_hyphen_values = true, value_parser = ClusterId::new)]
    cluster_id: Option<ClusterId>,
    /// Namespace and name of the Cluster, if the bucket contains several. Unlike the id, they stay the same in a restore.
    #[arg(long, value_name = "NAMESPACE/NAME", conflicts_with = "cluster_id")]
    cluster_name: Option<String>,
    /// Number of the snapshot; `describe` and `verify` take the newest with a consistent cut by default.
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u64>,
}

#[derive(Debug, Args)]
struct Moment {
    /// Take the last moment up to this time, such as 2026-08-01T12:00:00Z, or 2h for two hours ago.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["snapshot", "newest"], value_parser = parse_moment)]
    at: Option<i64>,
    /// Take the newest uploaded data instead of the last consistent cut.
    #[arg(long)]
    newest: bool,
}

#[derive(Debug, Args)]
struct ListedRange {
    /// Omit the snapshots that were created before this time, such as 2026-08-01T12:00:00Z, or 2h for two hours ago.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<i64>,
    /// Omit the snapshots that were created after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    until: Option<i64>,
    /// List all matching snapshots, and not only the newest 100 of each cluster.
    #[arg(long)]
    all: bool,
}

/// Accepts the positions that are times, and returns milliseconds since the Unix epoch.
pub(crate) fn parse_moment(text: &str) -> Result<i64, &'static str> {
    match position::parse(text) {
        Ok(Position::Time(time_ms)) => Ok(time_ms),
        _ => Err("expected a time such as 2026-08-01T12:00:00Z or @1785585600000, or a duration such as 15m"),
    }
}

/// The list omits the milliseconds of a snapshot's creation, so the end of a range includes its whole second.
fn parse_end(text: &str) -> Result<i64, &'static str> {
    parse_moment(text).map(|time_ms| time_ms - time_ms.rem_euclid(1000) + 999)
}

impl Source {
    fn choice(&self, moment: &Moment) -> RestoreChoice {
        RestoreChoice {
            cluster_id: self.cluster_id.clone(),
            cluster_name: self.cluster_name.clone(),
            snapshot: self.snapshot,
            at_ms: moment.at,
            takes_newest: moment.newest,
            accepts_loss: false,
        }
    }
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    match &arguments.command {
        Command::Status(cluster) => Box::pin(status::run(cluster, arguments.output)).await,
        Command::Read(command) => Box::pin(read(command, arguments.output)).await,
    }
}

async fn read(command: &ReadCommand, output: Output) -> Result<ExitCode> {
    let (ReadCommand::List { source, .. } | ReadCommand::Describe { source, .. } | ReadCommand::Verify { source, .. }) =
        command;
    let store = source.store.config();
    store.validate().map_err(|error| UsageError(error.to_string()))?;
    let backups = open_backups(&store)?;
    match Box::pin(execute(&backups, command, output)).await.with_context(|| store.url.to_string()) {
        Err(error) if matches!(error.downcast_ref(), Some(BackupError::Unreadable(_))) => {
            output::note(&format!("odradek: {}", next_steps::message(&error)));
            Ok(ExitCode::from(BAD_BACKUP))
        }
        outcome => outcome,
    }
}

async fn execute(backups: &Backups, command: &ReadCommand, output: Output) -> Result<ExitCode> {
    match command {
        ReadCommand::List { source, range } => list(backups, source, range, output).await?,
        ReadCommand::Describe { source, moment } => {
            let (cluster, snapshot, topics) = backups.describe(&source.choice(moment)).await?;
            output::print_result(output, &Description::new(&cluster, snapshot, topics), Description::text)?;
        }
        ReadCommand::Verify { source, moment, max_age } => {
            let verification = verify(backups, source.choice(moment), *max_age).await?;
            let printed = output::print_result(output, &verification, Verification::text);
            // A closed output counts as a success, which must not hide the verdict.
            if !verification.has_passed() {
                return Ok(ExitCode::from(BAD_BACKUP));
            }
            printed?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(backups: &Backups, source: &Source, range: &ListedRange, output: Output) -> Result<()> {
    let clusters = match &source.cluster_id {
        Some(cluster) => vec![cluster.clone()],
        None => backups.clusters().await?,
    };
    let max_count = (!range.all).then_some(DEFAULT_LISTED_SNAPSHOTS);
    let filter = SnapshotFilter { number: source.snapshot, since_ms: range.since, until_ms: range.until, max_count };
    let (mut all, mut incomplete, mut named) = (Vec::new(), Vec::new(), Vec::new());
    for cluster in &clusters {
        let identity = match backups.identify(cluster).await {
            Err(error @ BackupError::Store(_)) => return Err(error.into()),
            // The list shows the damaged snapshots.
            identity => identity.ok().flatten(),
        };
        let name = identity.as_ref().map(|found| found.lineage.name.clone());
        if source.cluster_name.is_some() && source.cluster_name != name {
            continue;
        }
        named.extend(identity);
        let listed = backups.snapshots(cluster, &filter).await?;
        incomplete.extend(listed.has_more.then_some(cluster));
        all.extend(listed.snapshots.into_iter().map(|snapshot| Snapshot::new(cluster, snapshot).named(name.clone())));
    }
    ensure!(
        !all.is_empty(),
        "found no snapshot; check the options, and that the URL is the one to which the cluster uploads"
    );
    output::print_result(output, &all, |all| Snapshot::table(all))?;
    for backup in &named {
        output::note(&report::describe_lineage(backup, &named));
    }
    for cluster in incomplete {
        output::note(&format!(
            "Cluster {cluster} has older snapshots than these {DEFAULT_LISTED_SNAPSHOTS}; --until TIME or --all shows them."
        ));
    }
    Ok(())
}

async fn verify(backups: &Backups, choice: RestoreChoice, max_age_ms: Option<i64>) -> Result<Verification> {
    // Reading a large backup takes hours, which must not count towards its age.
    let oldest_allowed_ms = max_age_ms.map(|age_ms| now_ms().saturating_sub(age_ms));
    let progress = Mutex::new(Progress::default());
    let verified = backups.verify(&choice, &|done, total| progress.lock().show_bytes(done, total)).await?;
    Ok(Verification::new(verified, oldest_allowed_ms))
}
