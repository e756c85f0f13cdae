// SPDX-License-Identifier: Apache-2.0
//! `odradek schema import`: copies the schemas of another registry with their ids.
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use odradek_registry_client::{ImportReport, Registry, Snapshot};

use crate::connection::registry::read_registry;
use crate::output::{self, Output, count};

const EXAMPLES: &str = "\
Example:
  odradek schema import --from http://registry.example.com:8081

Keeps ids, versions, references, soft-deleted versions, settings and contexts. Each run adds what
the target lacks, and replaces no schema. The exit code is 1 if the target has refused something.";

/// Copy all schemas of another registry, with their ids.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// The registry to read. It is not changed.
    #[arg(long, value_name = "URL")]
    from: String,
    /// File with its login and TLS settings, such as basic.auth.user.info.
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
}

pub(super) async fn run(target: &Registry, arguments: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let source = read_registry(&arguments.from, arguments.from_config.as_deref())?;
    let snapshot = Snapshot::read(&source).await.with_context(|| format!("cannot read {}", source.urls()))?;
    let report = snapshot.import(target).await;
    let report = report.with_context(|| format!("the import into {} is incomplete; run it again", target.urls()))?;
    output::print_result(output, &report, |ImportReport { subjects, imported, present, deleted, failures }| {
        let (subjects, versions) = (count(*subjects, "subject"), count(*imported, "version"));
        let summary = format!("{subjects}: {versions} imported, {present} already present, {deleted} soft-deleted\n");
        failures.iter().fold(summary, |text, failure| text + "not imported: " + failure + "\n")
    })?;
    Ok(if report.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
