// SPDX-License-Identifier: Apache-2.0
//! The capture of `odradek dev`, which writes Iceberg tables into the data directory.
use anyhow::Result;
use clap::Args;
use odradek_service::Server;

use super::plan::Plan;
use super::reconciler::Reconciler;
use super::registry::{Registry, service_account};
use super::security::ClientFiles;
use crate::capture::{self, CapturedTopic};
use crate::connection::registry::own_registry;

/// The directory of the tables within the data directory. A single broker ignores it, since it is not the name of a partition.
const DIRECTORY_NAME: &str = "tables";

#[derive(Debug, Args)]
pub(super) struct CaptureOptions {
    /// Write this topic to an Iceberg table in the data directory every 5 s, and print a query for DuckDB; may be repeated.
    /// Use `TOPIC:json` or `TOPIC:bytes` for values without a schema.
    #[arg(long, value_name = "TOPIC")]
    capture: Vec<CapturedTopic>,
}

/// A running capture.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) server: Server,
    /// A query for each table.
    pub(super) queries: Vec<String>,
}

impl CaptureOptions {
    /// Fails if the program cannot capture these topics.
    pub(super) fn check(&self) -> Result<()> {
        capture::check_topics(&self.capture)
    }

    /// Only reports a failure, since the brokers are of use without the tables.
    pub(super) async fn start(
        &self,
        plan: &Plan,
        files: Option<&ClientFiles>,
        reconciler: Option<&Reconciler>,
        registry: Option<&Registry>,
    ) -> Option<Capture> {
        if self.capture.is_empty() {
            return None;
        }
        let started = Box::pin(async {
            let properties = files.map(|files| files.properties.as_path());
            let registry = registry.map(|registry| own_registry(&registry.url, properties)).transpose()?;
            let (directory, cluster) = (plan.folder.join(DIRECTORY_NAME), service_account(plan, files, reconciler)?);
            capture::start_local(&self.capture, std::path::absolute(directory)?, cluster, registry).await
        });
        let (server, paths) =
            started.await.inspect_err(|error| super::files::print(&format!("no capture: {error:#}"))).ok()?;
        let query = |path: &String| format!("SELECT * FROM iceberg_scan('{}');", path.replace('\'', "''"));
        Some(Capture { server, queries: paths.iter().map(query).collect() })
    }
}
