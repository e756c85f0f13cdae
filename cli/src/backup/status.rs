// SPDX-License-Identifier: Apache-2.0
//! `odradek backup status`: asks a running cluster how far its backup reaches.
use std::process::ExitCode;

use odradek_admin::tiered_storage::{BackupStatus, backup_status};

use crate::connection::ClusterOptions;
use crate::health::{backup_text, problems_text};
use crate::output::{self, Output};

pub(super) const EXAMPLES: &str = "\
Example:
  odradek backup status --output json

The exit code is 1 if the bucket has a problem, or if the state of the backup is unknown.";

pub(super) async fn run(cluster: &ClusterOptions, output: Output) -> anyhow::Result<ExitCode> {
    let status = backup_status(&mut cluster.connect().await?).await?;
    output::print_result(output, &status, text)?;
    let is_known = status.backup.is_some() || !status.has_store;
    Ok(if is_known && status.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn text(status: &BackupStatus) -> String {
    let backup = if status.has_store {
        backup_text(status.backup.as_ref()).trim_start().to_owned()
    } else {
        "Backup: off, since the brokers report no object store. On Kubernetes, set spec.bucket and spec.backup of the \
         Cluster.\n"
            .to_owned()
    };
    backup + &problems_text(&status.problems) + &output::notes(&status.missing)
}
