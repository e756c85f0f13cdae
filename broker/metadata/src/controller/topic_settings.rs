// SPDX-License-Identifier: Apache-2.0
//! Validates a topic's settings against the cluster's feature level. A setting that needs a higher level is rejected
//! with an error that names it, instead of being accepted without effect.

use odradek_model::{SettingDescription, SettingError, SettingKind, TopicDefaults, TopicOverrides, TopicSettings};

use crate::{Feature, Image};

/// Settings that brokers know at each feature level.
const LEVEL_1_SETTINGS: [&str; 12] = [
    "cleanup.policy",
    "compression.type",
    "flush.messages",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// Settings that have no effect before brokers replicate.
const LEVEL_2_SETTINGS: [&str; 3] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "unclean.leader.election.enable",
];

/// Maximum length of a value, as in Kafka.
pub(super) const MAX_VALUE_BYTES: usize = i16::MAX as usize;
/// Maximum length of a topic's value that is not a list of replicas: ten times that of the longest number. Values are stored
/// with their spaces and leading zeros, and some are parsed for each partition.
const MAX_SHORT_VALUE_BYTES: usize = 256;

/// Whether a topic setting is a list of replicas. Only these may be long, and no other setting depends on them.
pub(super) fn is_replica_list(name: &str) -> bool {
    TopicSettings::description(name).is_some_and(|description| description.kind == SettingKind::Replicas)
}

/// What is stored of a new value of a topic setting. A value that is too long loses the spaces around it, which Kafka ignores
/// too, or is refused. An unknown setting is refused later.
pub(super) fn stored_value<'a>(name: &str, value: &'a str) -> Result<&'a str, SettingError> {
    let limit = if is_replica_list(name) { MAX_VALUE_BYTES } else { MAX_SHORT_VALUE_BYTES };
    let value = if value.len() > limit { value.trim() } else { value };
    match TopicSettings::description(name) {
        Some(description) if value.len() > limit => Err(SettingError::Value {
            name: description.name,
            value: value.chars().take(100).collect(),
            allowed: format!("must have at most {limit} bytes"),
        }),
        _ => Ok(value),
    }
}

/// Whether brokers know a topic setting only from feature level 8 on.
fn needs_level_8(setting: &SettingDescription) -> bool {
    matches!(setting.name, "internal.segment.bytes" | "max.decompressed.message.bytes")
}

/// Whether all brokers know a topic setting at the cluster's feature level.
pub fn is_topic_setting_supported(image: &Image, name: &str) -> bool {
    let level = image.feature_level();
    let description = TopicSettings::description(name);
    if description.is_some_and(SettingDescription::is_for_placement) {
        return level >= Feature::Placement.level();
    }
    if description.is_some_and(needs_level_8) {
        return level >= Feature::Administration.level();
    }
    if description.is_some_and(SettingDescription::is_for_schemas) {
        return level >= Feature::ShareGroups.level();
    }
    level >= Feature::Compaction.level()
        || LEVEL_1_SETTINGS.contains(&name)
        || (level >= Feature::Replication.level() && LEVEL_2_SETTINGS.contains(&name))
}

/// Refuses settings, and values, that brokers do not know at the cluster's feature level.
fn check_feature_level(image: &Image, name: &str, value: &str) -> Result<(), SettingError> {
    let is_new_value = match name {
        "cleanup.policy" => value.trim() != "delete",
        "compression.type" => value.trim() != "producer",
        _ => false,
    };
    let level = image.feature_level();
    let needs_share_groups = name == "errors.deadletterqueue.group.enable" && value.trim().eq_ignore_ascii_case("true");
    let needs_tiering = name == "remote.storage.enable" && value.trim().eq_ignore_ascii_case("true");
    let is_supported = is_topic_setting_supported(image, name)
        && (!is_new_value || level >= Feature::Compaction.level())
        && (!needs_share_groups || level >= Feature::ShareGroups.level())
        && (!needs_tiering || level >= Feature::TieredStorage.level());
    match TopicSettings::description(name) {
        Some(description) if !is_supported => {
            let reason = if description.is_for_placement() {
                "it needs feature level 11"
            } else if needs_tiering {
                "it needs feature level 9"
            } else if needs_level_8(description) {
                "it needs feature level 8"
            } else if needs_share_groups || description.is_for_schemas() {
                "it needs feature level 7"
            } else if level < Feature::Replication.level() && LEVEL_2_SETTINGS.contains(&name) {
                "it needs feature level 2"
            } else {
                "it needs feature level 3"
            };
            let value = value.chars().take(100).collect();
            Err(SettingError::Unsupported { name: description.name, value, reason })
        }
        // An unknown setting is refused later.
        _ => Ok(()),
    }
}

/// Returns the settings of a new or changed topic with these overrides.
pub(super) fn validate_topic_settings(
    image: &Image,
    defaults: &TopicDefaults,
    overrides: &TopicOverrides,
) -> Result<TopicSettings, SettingError> {
    for (name, value) in overrides {
        check_feature_level(image, name, value)?;
    }
    TopicSettings::validate(overrides, defaults)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply;
    use crate::records::FeatureLevelRecord;

    #[test]
    fn a_long_value_is_stored_without_its_spaces_or_refused() {
        assert_eq!(stored_value("retention.ms", " 5"), Ok(" 5"));
        assert_eq!(stored_value("retention.ms", &format!("5{}", " ".repeat(32_000))), Ok("5"));
        assert!(stored_value("retention.ms", &format!("{}5", "0".repeat(MAX_SHORT_VALUE_BYTES))).is_err());
    }

    #[test]
    fn settings_need_the_feature_level_at_which_all_brokers_know_them() {
        let validate = |level, name: &str, value: &str| {
            let image = apply(&Image::empty(), 0, &FeatureLevelRecord { level }.into()).expect("a known level");
            let overrides = TopicOverrides::from([(name.to_owned(), value.to_owned())]);
            validate_topic_settings(&image, &TopicDefaults::default(), &overrides)
        };
        for (name, value, needed) in [
            ("retention.ms", "5", 1),
            ("unclean.leader.election.enable", "true", Feature::Replication.level()),
            ("segment.jitter.ms", "5", Feature::Compaction.level()),
            ("compression.type", "producer", 1),
            ("compression.type", "zstd", Feature::Compaction.level()),
            ("confluent.value.schema.validation", "false", Feature::ShareGroups.level()),
            ("max.decompressed.message.bytes", "512", Feature::Administration.level()),
            ("internal.segment.bytes", "200", Feature::Administration.level()),
            ("remote.storage.enable", "false", Feature::Compaction.level()),
            ("remote.storage.enable", " TRUE", Feature::TieredStorage.level()),
            ("placement.leader.rack", "a", Feature::Placement.level()),
            ("placement.pinned", "false", Feature::Placement.level()),
            ("cleanup.policy", "", Feature::Compaction.level()),
            ("errors.deadletterqueue.group.enable", "false", Feature::Compaction.level()),
            ("errors.deadletterqueue.group.enable", "TRUE", Feature::ShareGroups.level()),
        ] {
            for level in 1..=crate::SUPPORTED_FEATURE_LEVEL {
                match validate(level, name, value) {
                    Ok(_) => assert!(level >= needed, "{name}={value} at level {level}"),
                    Err(error) => {
                        assert!(level < needed && error.to_string().contains(name), "{error} at level {level}");
                    }
                }
            }
        }
        assert!(matches!(validate(1, "no.such", "1"), Err(SettingError::Unknown { .. })));
    }
}
