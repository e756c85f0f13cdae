// SPDX-License-Identifier: Apache-2.0
//! Decides whether the cluster has a backup.
//!
//! Each broker has its own configuration file, and switching the backup off deletes it. So only an explicit value of
//! `remote.log.backup.enable` counts. The active controller stores its value in the metadata, and a controller without one
//! continues with the stored value.
use odradek_metadata::AlterBackup;
use odradek_model::BACKUP_ENABLE;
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

/// Stores this broker's value, if it has one. Does not need the object store.
pub(super) async fn store(manager: &BucketManager) {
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
