// SPDX-License-Identifier: Apache-2.0
//! `odradek tiered-storage check`: its options, its report and its exit code.
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Args;
use odradek_assembly::open_store;
use odradek_objects::{StoreConfig, UploadChecksum};
use serde::Serialize;

use super::requirements::{self, Finding, Outcome};
use crate::output::{self, Output, UsageError};
use crate::store_options::StoreOptions;

pub(super) const EXAMPLES: &str = "\
Examples:
  odradek tiered-storage check s3://backups/kafka --region eu-central-1
  odradek tiered-storage check s3://backups/kafka --endpoint http://localhost:9000 --output json

Credentials come from the environment, or from --credentials-dir. The command writes about 16 MiB
below a new prefix within the URL, and deletes them again. It touches no other object.

Exit codes:
  0  The brokers can use the bucket with these settings and credentials.
  1  A check has failed, or the checks could not be completed.
  2  The arguments are wrong.";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    store: StoreOptions,
    /// Checksum of uploads to an S3 server: `crc64nvme` or `sha256`; by default the first that the server verifies.
    #[arg(long, value_name = "NAME")]
    checksum: Option<UploadChecksum>,
    /// Id, alias or ARN of the KMS key with which S3 encrypts the objects.
    #[arg(long, value_name = "KEY")]
    kms_key_id: Option<String>,
    /// Directory with one file for each credential, such as a mounted Secret.
    #[arg(long, value_name = "DIR")]
    credentials_dir: Option<PathBuf>,
    /// HTTP proxy for the requests to the store; by default `HTTPS_PROXY` or `HTTP_PROXY`.
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
}

#[derive(Serialize)]
struct Report {
    url: String,
    usable: bool,
    checks: Vec<Finding>,
    /// Facts that do not prevent the use of the store.
    notes: Vec<String>,
}

pub(super) async fn run(arguments: &Arguments, format: Output) -> Result<ExitCode> {
    let config = StoreConfig {
        checksum: arguments.checksum,
        kms_key_id: arguments.kms_key_id.clone(),
        credentials_directory: arguments.credentials_dir.clone(),
        proxy: arguments.proxy.clone(),
        ..arguments.store.config()
    };
    config.validate().map_err(|error| UsageError(error.to_string()))?;
    let store = open_store(&config)?;
    let mut random = [0_u8; 8];
    getrandom::fill(&mut random).context("the system has no random numbers")?;
    let prefix = format!("check-{:016x}/", u64::from_le_bytes(random));
    let interrupted = async {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
        output::note("interrupted; deleting the objects of the check");
    };
    let checks = requirements::check_all(&*store, &config.url, &prefix, interrupted).await;

    let mut notes = store.workarounds();
    if config.endpoint.as_deref().is_some_and(|endpoint| endpoint.starts_with("http://")) {
        notes
            .push("The endpoint does not use https, so records and metadata cross the network unencrypted.".to_owned());
    }
    let usable = checks.iter().all(|finding| finding.outcome == Outcome::Passed);
    let report = Report { url: config.url.to_string(), usable, checks, notes };
    let printed = output::print_result(format, &report, text);
    // A closed output counts as a success, which must not hide the verdict.
    if usable { printed.map(|()| ExitCode::SUCCESS) } else { Ok(ExitCode::FAILURE) }
}

fn text(report: &Report) -> String {
    let rows = report.checks.iter().map(|finding| {
        let outcome = match finding.outcome {
            Outcome::Passed => "passed",
            Outcome::Failed => "failed",
            Outcome::Skipped => "skipped",
        };
        let time = output::or_dash(finding.duration_ms.map(|ms| format!("{ms} ms")));
        [finding.name.to_owned(), outcome.to_owned(), time]
    });
    let mut parts = vec![output::table(["CHECK", "RESULT", "TIME"], rows)];
    for finding in &report.checks {
        if let (Some(error), Some(advice)) = (&finding.error, &finding.advice) {
            parts.push(format!("{}: {error}\n  {advice}\n", finding.name));
        }
    }
    parts.extend(report.notes.iter().map(|note| format!("{note}\n")));
    parts.push(if report.usable {
        format!("The brokers can use {} with these settings and credentials.\n", report.url)
    } else {
        format!("{} has not passed all checks.\n", report.url)
    });
    parts.join("\n")
}
