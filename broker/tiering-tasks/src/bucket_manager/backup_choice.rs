// SPDX-License-Identifier: Apache-2.0
//! Decides whether the cluster has a backup.
//!
//! Each broker has its own configuration file, and switching the backup off deletes it. So only an explicit value of
//! `remote.log.backup.enable` counts. The active controller stores its value in the metadata, and a controller without one
//! continues with the stored value. The same holds for the length of the history.
use std::collections::BTreeMap;

use odradek_metadata::AlterBackup;
use odradek_model::{BACKUP_ENABLE, BACKUP_HISTORY, SPARSE_HISTORY, SPARSE_INTERVAL};
use tracing::warn;

use super::requests::{BackOff, alter_backup_fully};
use super::{BucketManager, ManagerParts};

fn configured(parts: &ManagerParts) -> Option<bool> {
    parts.settings.configured_number(BACKUP_ENABLE).map(|number| number != 0)
}

pub(super) fn stored(parts: &ManagerParts) -> Option<bool> {
    parts.metadata.image().bucket().is_backup_enabled
}

/// Whether the cluster has a backup while this broker is its active controller.
pub(super) fn is_enabled(parts: &ManagerParts) -> bool {
    configured(parts).or_else(|| stored(parts)).unwrap_or(false)
}

/// Stores the values that this broker's configuration specifies. Does not need the object store.
pub(super) async fn store(manager: &BucketManager) {
    tokio::join!(biased; store_choice(manager), store_history(manager));
}

async fn store_history(manager: &BucketManager) {
    let parts = &manager.parts;
    let configured = |name: &str| Some((name.to_owned(), parts.settings.configured_number(name)?));
    let settings: BTreeMap<_, _> =
        [BACKUP_HISTORY, SPARSE_HISTORY, SPARSE_INTERVAL].into_iter().filter_map(configured).collect();
    let is_stored = |(name, value)| parts.metadata.image().bucket().history_settings.get(name) == Some(value);
    let mut back_off = BackOff::new(&parts.settings);
    while !settings.iter().all(is_stored) {
        let outcome = alter_backup_fully(parts, AlterBackup::StoreHistory { settings: settings.clone() }).await;
        if manager.record_outcome("store the length of the history", outcome).is_none() {
            back_off.wait().await;
        }
    }
}

async fn store_choice(manager: &BucketManager) {
    let parts = &manager.parts;
    let Some(is_enabled) = configured(parts) else { return };
    if !is_enabled && stored(parts) == Some(true) {
        warn!(
            "the controller's configuration sets {BACKUP_ENABLE}=false; ending the backup, and deleting its objects later"
        );
    }
    let mut back_off = BackOff::new(&parts.settings);
    while stored(parts) != Some(is_enabled) {
        let outcome = alter_backup_fully(parts, AlterBackup::StoreChoice { is_enabled }).await;
        if manager.record_outcome("store whether the cluster has a backup", outcome).is_none() {
            back_off.wait().await;
        }
    }
}

impl BucketManager {
    /// A sentence for the status if this broker would change the stored value as soon as it becomes the active controller.
    pub(crate) fn contradicting_backup_setting(&self) -> Option<String> {
        let parts = &self.parts;
        let (own, stored) = configured(parts).zip(stored(parts))?;
        let effect = if own { "begins a backup" } else { "deletes the backup" };
        (own != stored && !parts.controller.status().borrow().is_controller).then(|| {
            format!(
                "The broker's configuration sets {BACKUP_ENABLE}={own}, but the cluster uses {stored}. The broker {effect} \
                 when it becomes the active controller; give all brokers the same value."
            )
        })
    }
}
