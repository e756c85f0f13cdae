// SPDX-License-Identifier: Apache-2.0
//! The options of `odradek dev` that name a backup to restore.
use anyhow::Result;
use clap::Args;
use odradek_assembly::backups::{RestoreChoice, RestorePolicy};
use odradek_assembly::config::{RestoreFrom, StoreConfig, StoreUrl, TieredStorage};
use odradek_model::ClusterId;
use odradek_objects::AddressingStyle;

use crate::backup::parse_moment;
use crate::output::UsageError;

#[derive(Debug, Args)]
pub(super) struct RestoreOptions {
    /// Begin with a copy of the cluster whose backup is in this bucket, which is only read. Credentials come from the
    /// environment. Ignored if the data directory already contains a cluster.
    #[arg(long, value_name = "URL", conflicts_with = "demo")]
    restore_from: Option<StoreUrl>,
    /// Server of the backup's bucket; by default the cloud's own server.
    #[arg(long, value_name = "URL", requires = "restore_from")]
    restore_endpoint: Option<String>,
    /// Region of the backup's S3 bucket; by default `AWS_REGION`, or us-east-1.
    #[arg(long, value_name = "NAME", requires = "restore_from")]
    restore_region: Option<String>,
    /// Where requests to the backup's S3 server name the bucket: `path` (the default), or `virtual-hosted`.
    #[arg(long, value_name = "STYLE", requires = "restore_from")]
    restore_addressing_style: Option<AddressingStyle>,
    /// Id of the cluster to restore, if the bucket contains several.
    #[arg(long, value_name = "ID", requires = "restore_from", allow_hyphen_values = true, value_parser = ClusterId::new)]
    restore_cluster_id: Option<ClusterId>,
    /// Restore the current backup of the Cluster with this namespace and name, if the bucket contains several.
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "restore_from", conflicts_with = "restore_cluster_id")]
    restore_cluster_name: Option<String>,
    /// Number of the snapshot to restore, from `odradek backup list`; by default the newest with a consistent cut.
    #[arg(long, value_name = "NUMBER", requires = "restore_from")]
    restore_snapshot: Option<u64>,
    /// Restore the last moment up to this time, such as 2026-08-01T12:00:00Z, or 2h for two hours ago. Retention is then
    /// paused.
    #[arg(long, value_name = "TIME", requires = "restore_from", conflicts_with_all = ["restore_snapshot", "newest"],
        value_parser = parse_moment)]
    at: Option<i64>,
    /// Restore the newest uploaded data instead of the last consistent cut. Transactions may then be incomplete.
    #[arg(long, requires = "restore_from")]
    newest: bool,
    /// Restore without the records of missing or damaged objects.
    #[arg(long, requires = "restore_from")]
    accept_loss: bool,
}

impl RestoreOptions {
    pub(super) fn is_used(&self) -> bool {
        self.restore_from.is_some()
    }

    /// The source of the restore, as the configuration of a cluster with this number of brokers describes it.
    pub(super) fn source(&self, brokers: usize) -> Result<Option<RestoreFrom>> {
        let Some(url) = &self.restore_from else { return Ok(None) };
        let (endpoint, region) = (self.restore_endpoint.clone(), self.restore_region.clone());
        let store = StoreConfig {
            endpoint,
            region,
            addressing_style: self.restore_addressing_style,
            ..StoreConfig::new(url.clone())
        };
        store.validate().map_err(|error| UsageError(format!("--restore-from: {error}")))?;
        let choice = RestoreChoice {
            cluster_id: self.restore_cluster_id.clone(),
            cluster_name: self.restore_cluster_name.clone(),
            snapshot: self.restore_snapshot,
            at_ms: self.at,
            takes_newest: self.newest,
            accepts_loss: self.accept_loss,
        };
        Ok(Some(RestoreFrom {
            store: TieredStorage::Configured(store),
            choice,
            policy: RestorePolicy::default(),
            brokers,
        }))
    }
}
