// SPDX-License-Identifier: Apache-2.0
//! The topic settings of tiered storage, and their rules (`LogConfig.validate` in Kafka). The error messages match
//! Kafka's, because its tests of clients compare them.

use super::{SettingError, TopicSettings};

/// The value of `local.retention.*` that stands for the retention of the whole log.
const AS_WHOLE_LOG: i64 = -2;

/// A topic's settings for tiered storage, with Kafka's special values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TieringSettings {
    /// `remote.storage.enable`: whether the topic is tiered.
    pub is_enabled: bool,
    /// `remote.log.copy.disable`: whether uploads are stopped, while the uploaded records stay readable.
    pub is_copy_disabled: bool,
    /// `remote.log.delete.on.disable`: whether tiered storage may be switched off, which deletes the uploaded records.
    pub deletes_on_disable: bool,
    /// `local.retention.ms`: -1 is unlimited, and -2 stands for `retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`: -1 is unlimited, and -2 stands for `retention.bytes`.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`: 0 is no delay, and -1 stands for the local retention (KIP-1241).
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`: 0 is no delay, and -1 stands for the local retention.
    pub copy_lag_bytes: i64,
}

impl Default for TieringSettings {
    fn default() -> Self {
        Self {
            is_enabled: false,
            is_copy_disabled: false,
            deletes_on_disable: false,
            local_retention_ms: AS_WHOLE_LOG,
            local_retention_bytes: AS_WHOLE_LOG,
            copy_lag_ms: 0,
            copy_lag_bytes: -1,
        }
    }
}

impl TopicSettings {
    /// The age at which uploaded segments leave the volume; `None` is unlimited.
    pub fn local_retention_ms(&self) -> Option<i64> {
        match self.tiering.local_retention_ms {
            AS_WHOLE_LOG => self.retention_ms,
            ms => (ms >= 0).then_some(ms),
        }
    }

    /// The local size of a partition above which uploaded segments leave the volume; `None` is unlimited.
    pub fn local_retention_bytes(&self) -> Option<u64> {
        match self.tiering.local_retention_bytes {
            AS_WHOLE_LOG => self.retention_bytes,
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// Returns the first conflict between the settings of a tiered topic.
    pub(super) fn check_tiering(&self) -> Result<(), SettingError> {
        let tiering = &self.tiering;
        if !tiering.is_enabled {
            return Ok(());
        }
        if self.cleanup.compact {
            let reason = "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being \
                          an empty list.";
            return Err(SettingError::Conflict(reason.to_owned()));
        }
        let total_bytes = self.retention_bytes.map_or(-1, |bytes| bytes as i64);
        let total_ms = self.retention_ms.unwrap_or(-1);
        let limits = [
            Limits {
                unit: "bytes",
                total: total_bytes,
                local: tiering.local_retention_bytes,
                lag: tiering.copy_lag_bytes,
            },
            Limits { unit: "ms", total: total_ms, local: tiering.local_retention_ms, lag: tiering.copy_lag_ms },
        ];
        let conflict = limits.iter().find_map(Limits::retention_conflict);
        let conflict =
            conflict.or_else(|| limits.iter().find_map(|limits| limits.copy_conflict(tiering.is_copy_disabled)));
        conflict.map_or(Ok(()), |reason| Err(SettingError::Conflict(reason)))
    }
}

/// The retention, the local retention and the copy lag, either by size or by time.
struct Limits {
    /// The last part of the three settings' names.
    unit: &'static str,
    total: i64,
    local: i64,
    lag: i64,
}

impl Limits {
    fn retention_conflict(&self) -> Option<String> {
        let Self { unit, total, local, .. } = *self;
        let rule = match local {
            _ if total < 0 => return None,
            -1 => format!("Value must not be -1 as retention.{unit} value is set as {total}."),
            _ if local > total => format!("Value must not be more than retention.{unit} property value: {total}"),
            _ => return None,
        };
        Some(format!("Invalid value {local} for configuration local.retention.{unit}: {rule}"))
    }

    fn copy_conflict(&self, is_copy_disabled: bool) -> Option<String> {
        let Self { unit, total, local, lag } = *self;
        let local = if local == AS_WHOLE_LOG { total } else { local };
        if (0..lag).contains(&local) {
            return Some(format!(
                "Invalid value {lag} for configuration remote.copy.lag.{unit}: Value must not exceed \
                 local.retention.{unit} (effective value: {local})"
            ));
        }
        (is_copy_disabled && local != total).then(|| {
            format!(
                "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` \
                 must be set to the identical value because there will be no more logs copied to the remote storage."
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CleanupPolicy, TopicDefaults, TopicOverrides};

    fn overrides(text: &str) -> TopicOverrides {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("name=value"));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn tiered(text: &str) -> Result<TopicSettings, SettingError> {
        TopicSettings::validate(&overrides(&format!("remote.storage.enable=true {text}")), &TopicDefaults::default())
    }

    #[test]
    fn the_local_retention_defaults_to_the_retention_of_the_whole_log() {
        for (text, expected) in [
            ("retention.ms=9 retention.bytes=8 remote.log.copy.disable=true", (Some(9), Some(8))),
            ("local.retention.ms=5 remote.copy.lag.ms=5 local.retention.bytes=0", (Some(5), Some(0))),
            ("retention.ms=-1 local.retention.ms=-1 local.retention.bytes=-1 remote.copy.lag.ms=9", (None, None)),
        ] {
            let settings = tiered(text).expect(text);
            assert_eq!((settings.local_retention_ms(), settings.local_retention_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn conflicts_count_only_in_a_tiered_topic() {
        for (text, expected) in [
            ("cleanup.policy=delete,compact", "cleanup.policy=delete"),
            ("retention.ms=5 local.retention.ms=6", "more than retention.ms property value: 5"),
            ("retention.bytes=0 local.retention.bytes=-1", "must not be -1 as retention.bytes"),
            ("retention.ms=5 remote.copy.lag.ms=6", "local.retention.ms (effective value: 5)"),
            ("local.retention.bytes=5 remote.copy.lag.bytes=6", "remote.copy.lag.bytes"),
            ("local.retention.ms=5 remote.log.copy.disable=true", "`local.retention.ms` and `retention.ms`"),
        ] {
            let error = tiered(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{error}");
            assert!(TopicSettings::validate(&overrides(text), &TopicDefaults::default()).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_later_default_neither_compacts_a_tiered_topic_nor_deletes_its_records() {
        let topic = overrides("remote.storage.enable=true");
        let defaults = TopicDefaults { overrides: overrides("cleanup.policy=compact") };
        assert!(TopicSettings::validate(&topic, &defaults).is_err());
        let cleanup = TopicSettings::resolve_readable(&topic, &defaults).cleanup;
        assert_eq!(cleanup, CleanupPolicy { delete: false, compact: false });
    }
}
