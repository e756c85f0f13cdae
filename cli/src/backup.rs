// SPDX-License-Identifier: Apache-2.0
//! `odradek backup`: lists, describes and verifies the backups in a bucket. It needs no broker, and only reads the bucket.
mod report;

use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use odradek_admin::position::now_ms;
use odradek_assembly::backups::{BackupError, Backups, RestoreChoice};
use odradek_assembly::open_backups;
use odradek_model::ClusterId;
use parking_lot::Mutex;

use crate::next_steps;
use crate::output::{self, Output, UsageError};
use crate::progress::Progress;
use crate::store_options::StoreOptions;
use report::{Description, Snapshot, Verification};

/// Exit code for a backup that is damaged or too old. Code 1 only says that the backup could not be checked.
const BAD_BACKUP: u8 = 3;

const EXAMPLES: &str = "\
Examples:
  odradek backup list s3://backups/kafka
  odradek backup describe s3://backups/kafka
  odradek backup verify s3://backups/kafka --max-age 1h

Credentials come from the environment. They only have to allow reading and listing.";

const VERIFY_EXAMPLES: &str = "\
Example:
  odradek backup verify s3://backups/kafka --max-age 1h --output json

Exit codes:
  0  The backup can be restored.
  1  The backup could not be checked, for example because access is denied, none was found,
     or another version has written it in another format.
  2  The arguments are wrong.
  3  Objects are missing or damaged, the snapshot is unreadable, or the backup is too old.";

/// List, describe and verify the backups in a bucket. Needs no broker.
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
    /// List the newest 100 snapshots of each cluster, with their recovery points.
    #[command(alias = "ls", after_help = "Example:\n  odradek backup list s3://backups/kafka --output json")]
    List(Source),
    /// Show the topics of a snapshot. The JSON output includes the offsets of each partition.
    #[command(after_help = "Example:\n  odradek backup describe s3://backups/kafka --output json")]
    Describe(Source),
    /// Read and check everything that a restore would need.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify {
        #[command(flatten)]
        source: Source,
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
    /// Number of the snapshot; `describe` and `verify` take the newest by default.
    #[arg(long, value_name = "NUMBER")]
    snapshot: Option<u64>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let (Command::List(source) | Command::Describe(source) | Command::Verify { source, .. }) = &arguments.command;
    let store = source.store.config();
    store.validate().map_err(|error| UsageError(error.to_string()))?;
    let backups = open_backups(&store)?;
    let choice =
        RestoreChoice { cluster_id: source.cluster_id.clone(), snapshot: source.snapshot, ..RestoreChoice::default() };
    match Box::pin(execute(&backups, choice, &arguments)).await.with_context(|| store.url.to_string()) {
        Err(error) if matches!(error.downcast_ref(), Some(BackupError::Unreadable(_))) => {
            output::note(&format!("odradek: {}", next_steps::message(&error)));
            Ok(ExitCode::from(BAD_BACKUP))
        }
        outcome => outcome,
    }
}

async fn execute(backups: &Backups, choice: RestoreChoice, arguments: &Arguments) -> Result<ExitCode> {
    let output = arguments.output;
    match arguments.command {
        Command::List(_) => output::print_result(output, &list(backups, choice).await?, |all| Snapshot::table(all))?,
        Command::Describe(_) => {
            let (cluster, snapshot, topics) = backups.describe(&choice).await?;
            output::print_result(output, &Description::new(&cluster, snapshot, topics), Description::text)?;
        }
        Command::Verify { max_age, .. } => {
            let verification = verify(backups, choice, max_age).await?;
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

async fn list(backups: &Backups, choice: RestoreChoice) -> Result<Vec<Snapshot>> {
    let clusters = match choice.cluster_id {
        Some(cluster) => vec![cluster],
        None => backups.clusters().await?,
    };
    let mut all = Vec::new();
    for cluster in &clusters {
        let mut snapshots = backups.snapshots(cluster).await?;
        snapshots.retain(|snapshot| choice.snapshot.is_none_or(|number| snapshot.number == number));
        all.extend(snapshots.into_iter().map(|snapshot| Snapshot::new(cluster, snapshot)));
    }
    ensure!(
        !all.is_empty(),
        "found no snapshot; check the options, and that the URL is the one to which the cluster uploads"
    );
    Ok(all)
}

async fn verify(backups: &Backups, choice: RestoreChoice, max_age_ms: Option<i64>) -> Result<Verification> {
    // Reading a large backup takes hours, which must not count towards its age.
    let oldest_allowed_ms = max_age_ms.map(|age_ms| now_ms().saturating_sub(age_ms));
    let progress = Mutex::new(Progress::default());
    let verified = backups.verify(&choice, &|done, total| progress.lock().show_bytes(done, total)).await?;
    Ok(Verification::new(verified, oldest_allowed_ms))
}
