// SPDX-License-Identifier: Apache-2.0
//! The key `restoreFrom` of the configuration file.
use odradek_model::ClusterId;
use odradek_objects::StoreConfig;
use odradek_tiering_tasks::backups::{RestoreChoice, RestoreMode, RestorePolicy, parse_time};
use serde::Deserialize;

use super::{ConfigError, TieredStorage, invalid};

/// The backup from which a new cluster is restored.
#[derive(Debug, Clone)]
pub struct RestoreFrom {
    /// The store that holds the backup. It may be the new cluster's own store.
    pub store: TieredStorage,
    /// Which snapshot of which cluster to restore, and whether to continue without unreadable objects.
    pub choice: RestoreChoice,
    /// How to treat the backups of the cluster's own name.
    pub policy: RestorePolicy,
    /// The number of brokers that must be active before the restored partitions are placed.
    pub brokers: usize,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct FileRestoreFrom {
    store: StoreConfig,
    brokers: usize,
    cluster_id: Option<String>,
    cluster_name: Option<String>,
    snapshot: Option<u64>,
    at: Option<String>,
    #[serde(default)]
    newest: bool,
    #[serde(default)]
    accept_loss: bool,
    mode: Option<String>,
    #[serde(default)]
    ignore: Vec<String>,
    #[serde(default)]
    request_id: String,
}

impl FileRestoreFrom {
    pub(super) fn parse(self) -> Result<RestoreFrom, ConfigError> {
        let parse_id = |key, text: &str| ClusterId::new(text).map_err(|error| invalid(key, error.to_string()));
        let wrong_time = |problem: &str| invalid("restoreFrom.at", problem.to_owned());
        if self.at.is_some() && (self.snapshot.is_some() || self.newest) {
            return Err(wrong_time("cannot be combined with snapshot or newest"));
        }
        // A duration is not accepted, since it would mean another time after each restart.
        let parse = |text| {
            parse_time(text).ok_or_else(|| wrong_time("expected a time with a zone, as in 2026-08-01T12:00:00Z"))
        };
        let choice = RestoreChoice {
            cluster_id: self.cluster_id.map(|id| parse_id("restoreFrom.clusterId", &id)).transpose()?,
            cluster_name: self.cluster_name,
            snapshot: self.snapshot,
            at_ms: self.at.as_deref().map(parse).transpose()?,
            takes_newest: self.newest,
            accepts_loss: self.accept_loss,
        };
        let mode = match self.mode.as_deref() {
            None | Some("requested") => RestoreMode::Requested,
            Some("automatic") => RestoreMode::Automatic,
            Some("ask") => RestoreMode::Ask,
            Some(_) => return Err(invalid("restoreFrom.mode", "expected requested, automatic or ask".to_owned())),
        };
        let ignored = self.ignore.iter().map(|id| parse_id("restoreFrom.ignore", id)).collect::<Result<_, _>>()?;
        let policy = RestorePolicy { mode, ignored, request_id: self.request_id };
        Ok(RestoreFrom { store: TieredStorage::Configured(self.store), choice, policy, brokers: self.brokers })
    }
}
