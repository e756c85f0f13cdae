// SPDX-License-Identifier: Apache-2.0
//! The operator's settings: the part of the brokers' configuration that is stored in the cluster metadata, so that it
//! can change without a restart (docs/decisions/0012).
//!
//! These settings override the configuration file, and dynamic settings override them in turn.

use crate::{DynamicScope, GROUP_SETTINGS, SettingKind, TopicSettings, UnusedSetting, dynamic_broker_setting};

/// The name of the broker resource in IncrementalAlterConfigs that stands for the operator's settings.
pub const OPERATOR_RESOURCE: &str = "operator";

/// The operator's setting with the log levels of all brokers, in the syntax of RUST_LOG. Kafka has no such setting.
pub const LOG_LEVEL: &str = "log.level";

/// The operator's setting that keeps a bucket from being used for the first time, while the brokers restart with another URL. Its
/// value is always `true`. Kafka has no such setting.
pub const UPLOADS_PAUSED: &str = "remote.log.uploads.paused";

/// The type of a broker setting that the operator changes without a restart; `None` if it needs one, or if it is an
/// [`UnusedSetting`], which the operator does not pass on.
///
/// Unlike dynamic settings, these include all names of a topic's default, such as `log.retention.hours`. So a change from
/// one name to another is atomic, and the default retention does not apply in between.
pub fn operator_setting(name: &str) -> Option<SettingKind> {
    // The defaults of groups stay in the file, where a starting broker checks them against their bounds.
    if GROUP_SETTINGS.iter().any(|setting| setting.default.name == name) {
        return None;
    }
    if let Some((kind, scope)) = dynamic_broker_setting(name) {
        return (scope != DynamicScope::SingleBroker && UnusedSetting::find(name).is_none()).then_some(kind);
    }
    TopicSettings::descriptions().iter().find_map(|topic| {
        let synonym = topic.broker_settings.iter().find(|synonym| synonym.name == name)?;
        Some(synonym.kind(topic.kind))
    })
}
