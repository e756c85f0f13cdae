// SPDX-License-Identifier: Apache-2.0
//! Limits the length of the values of topic settings.

use odradek_model::{SettingError, SettingKind, TopicSettings};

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_stored_without_its_spaces_or_refused() {
        assert_eq!(stored_value("retention.ms", " 5"), Ok(" 5"));
        assert_eq!(stored_value("retention.ms", &format!("5{}", " ".repeat(32_000))), Ok("5"));
        assert!(stored_value("retention.ms", &format!("{}5", "0".repeat(MAX_SHORT_VALUE_BYTES))).is_err());
    }
}
