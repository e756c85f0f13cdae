// SPDX-License-Identifier: Apache-2.0
//! Cordoned brokers, which receive no new replicas (KIP-1066).
//!
//! A broker is cordoned through its dynamic setting `cordoned.log.dirs`. Each broker uses a single log directory, so
//! the path of that directory and `*` mean the same. The flag in the broker's registration mirrors the setting, even
//! after the broker registers again.

use odradek_model::{BrokerId, CORDONED_LOG_DIRS};

use crate::records::BrokerChangeRecord;
use crate::{BrokerImage, BrokerSettingsScope, Image, Record};

/// The value for all log directories (`CORDONED_LOG_DIRS_ALL` in Kafka).
const ALL_LOG_DIRS: &str = "*";

/// Whether the broker's present settings cordon it.
pub(super) fn is_cordoned(image: &Image, broker: BrokerId, log_dir: &str) -> bool {
    let settings = image.broker_settings(BrokerSettingsScope::Broker(broker));
    let value = settings.and_then(|settings| settings.get(CORDONED_LOG_DIRS));
    value.is_some_and(|value| paths(value).any(|path| path == ALL_LOG_DIRS || path == log_dir))
}

/// The record that follows from a new value of the setting; `None` if the broker's state stays as it is.
///
/// # Errors
/// Fails if the value names a directory that the broker does not have.
pub(super) fn change(broker: &BrokerImage, value: Option<&str>) -> Result<Option<Record>, String> {
    let value = value.unwrap_or_default();
    if let Some(unknown) = paths(value).find(|path| *path != ALL_LOG_DIRS && *path != broker.log_dir) {
        let unknown: String = unknown.chars().take(100).collect();
        let (id, log_dir) = (broker.id, &broker.log_dir);
        return Err(format!("{CORDONED_LOG_DIRS}: broker {id} has no log directory {unknown:?}; use * or {log_dir:?}"));
    }
    let cordoned = paths(value).next().is_some();
    let record = || BrokerChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        cordoned: Some(cordoned),
        ..BrokerChangeRecord::default()
    };
    Ok((cordoned != broker.cordoned).then(|| record().into()))
}

fn paths(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|path| !path.is_empty())
}
