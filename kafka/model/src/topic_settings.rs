// SPDX-License-Identifier: Apache-2.0
//! Topic settings (`LogConfig` in Kafka), and the order in which overrides apply. The table in `descriptions` says
//! which settings have an effect.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::ThrottledReplicas;

mod descriptions;
mod tiering;

use descriptions::DESCRIPTIONS;
pub use descriptions::{BrokerSynonym, LEADER_RACK, PINNED, SettingDescription};
pub use tiering::TieringSettings;

/// Settings of one topic, by Kafka's name.
pub type TopicOverrides = BTreeMap<String, String>;

/// Source of record timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimestampType {
    /// Set by the producer.
    CreateTime,
    /// Set by the broker at the append.
    LogAppendTime,
}

/// `cleanup.policy`: how old records are removed. With neither, all records are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleanupPolicy {
    /// Old segments are deleted, by `retention.ms` and `retention.bytes`.
    pub delete: bool,
    /// The last record of each key is kept.
    pub compact: bool,
}

/// `compression.type`: the codec of stored batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredCompression {
    /// The producer's codec.
    Producer,
    /// No compression.
    Uncompressed,
    /// Gzip with this level; -1 is the default.
    Gzip(i32),
    Snappy,
    Lz4,
    /// Zstandard with this level.
    Zstd(i32),
}

/// All settings of a topic. Times are in milliseconds, sizes in bytes.
#[derive(Clone, PartialEq, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct TopicSettings {
    /// `cleanup.policy`.
    pub cleanup: CleanupPolicy,
    /// `delete.retention.ms`: how long a compacted partition keeps tombstones.
    pub delete_retention_ms: i64,
    /// `min.cleanable.dirty.ratio`: share of bytes that were not compacted yet at which a partition is compacted, from
    /// 0 to 1.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: age below which a record is not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: age at which a record must be compacted; `i64::MAX` is unlimited.
    pub max_compaction_lag_ms: i64,
    /// `retention.ms`: age at which segments are deleted; `None` (-1) is unlimited.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`: size of the partition above which old segments are deleted; `None` (-1) is unlimited.
    pub retention_bytes: Option<u64>,
    /// `segment.bytes`: size at which a segment is rolled. At least 1 MiB, unless `internal.segment.bytes` replaces it.
    pub segment_bytes: u32,
    /// `segment.ms`: age at which a segment is rolled. At least 1.
    pub segment_ms: i64,
    /// `max.message.bytes`: maximum size of a compressed record batch, including its header.
    pub max_message_bytes: u32,
    /// `max.decompressed.message.bytes`: maximum size of one record of a compressed batch, after decompression.
    pub max_decompressed_message_bytes: u32,
    /// `min.insync.replicas`: minimum number of in-sync replicas for writes with acks=all. At least 1.
    pub min_insync_replicas: i32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a CreateTime may be behind the broker's clock.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a CreateTime may be ahead of the broker's clock.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`, with its level.
    pub compression: StoredCompression,
    /// `segment.jitter.ms`: maximum time by which a segment is rolled before `segment_ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: size of an index at which a segment is rolled. At least 4.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: number of bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `flush.ms`: time after which records are fsynced; `None` (`i64::MAX`, the default) leaves it to the operating
    /// system.
    pub flush_ms: Option<i64>,
    /// `flush.messages`: number of records after which the log is fsynced; `None` (`i64::MAX`, the default) leaves
    /// it to the operating system. With 1, only fsynced records are acknowledged.
    pub flush_messages: Option<u64>,
    /// `leader.replication.throttled.replicas`: replicas whose fetches the leader throttles.
    pub leader_throttled: ThrottledReplicas,
    /// `follower.replication.throttled.replicas`: replicas whose fetches the follower throttles.
    pub follower_throttled: ThrottledReplicas,
    /// `unclean.leader.election.enable`: whether a replica that may lack acknowledged records can become leader.
    pub unclean_leader_election: bool,
    /// `errors.deadletterqueue.group.enable`: whether share groups may write dead letters to the topic.
    pub accepts_dead_letters: bool,
    /// `confluent.key.schema.validation`: whether keys need the id of a registered schema.
    pub validates_key_schema: bool,
    /// `confluent.value.schema.validation`: whether values need the id of a registered schema.
    pub validates_value_schema: bool,
    /// `remote.*` and `local.retention.*`: tiered storage.
    pub tiering: TieringSettings,
    /// What a mirror is doing with the topic. It is not a setting of Kafka: brokers derive it from the metadata.
    pub mirror_phase: MirrorPhase,
}

/// The part of a mirrored topic's state that its replicas need. The topic is read-only in every phase but the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorPhase {
    /// No mirror copies the topic, or it has ended.
    Writable,
    /// A mirror checks whether it can continue the topic. The topic becomes writable again if the check fails, so its producers
    /// and transactions still count.
    CheckingLocal,
    /// After a restore, the mirror checks whether the source still has the same records.
    CheckingRestored,
    /// The leaders copy the source's records.
    Copying,
    /// The leaders copy the last records, and the topic is about to become writable.
    Promoting,
}

impl MirrorPhase {
    /// Whether clients must not change the topic's records.
    pub fn is_read_only(self) -> bool {
        self != Self::Writable
    }

    /// Whether the producers in the log belong to the source. This cluster then has no transaction in the topic.
    pub fn has_source_producers(self) -> bool {
        !matches!(self, Self::Writable | Self::CheckingLocal)
    }
}

/// Defaults of topic settings that the configuration of the brokers determines (`log.*` and others).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicDefaults {
    /// Values by the name of the topic setting.
    pub overrides: TopicOverrides,
}

impl TopicDefaults {
    /// These defaults, replaced by those in dynamic settings of brokers. Invalid ones are ignored: the controller has
    /// validated them, but after a rollback they may contain values of a later version.
    #[must_use]
    pub fn with_broker_settings(mut self, settings: &BTreeMap<String, String>) -> Self {
        let valid = converted(settings).filter_map(|(name, _, value)| Some((name.to_owned(), value.ok()?)));
        self.overrides.extend(valid);
        self
    }

    /// The defaults in the settings of a broker, by Kafka's names of broker settings. Ignores other settings.
    ///
    /// # Errors
    /// If a value is invalid or unsupported, returns the name of the first such broker setting with its error.
    pub fn from_broker_settings(settings: &BTreeMap<String, String>) -> Result<Self, (&'static str, SettingError)> {
        let overrides = converted(settings)
            .map(|(name, of_broker, value)| Ok((name.to_owned(), value.map_err(|error| (of_broker, error))?)));
        Ok(Self { overrides: overrides.collect::<Result<_, _>>()? })
    }
}

/// The topic settings in the settings of a broker: name, name of the broker setting, and value. A later one with the same
/// name has precedence.
fn converted(
    settings: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&'static str, &'static str, Result<String, SettingError>)> {
    DESCRIPTIONS.iter().flat_map(|description| {
        // The first one has precedence, so it comes last.
        description.broker_settings.iter().rev().filter_map(|synonym| {
            let value = settings.get(synonym.name)?;
            Some((description.name, synonym.name, synonym.convert(description, value)))
        })
    })
}

/// Why a setting is rejected.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum SettingError {
    /// The setting does not exist.
    #[error("unknown topic setting {name:?}; known: {}", TopicSettings::names())]
    Unknown {
        /// Name of the setting.
        name: String,
    },
    /// The value is invalid.
    #[error("invalid value {value:?} for {name}: {allowed}")]
    Value {
        /// Name of the setting.
        name: &'static str,
        /// The value, at most 100 characters of it.
        value: String,
        /// Valid values.
        allowed: String,
    },
    /// Two settings contradict each other.
    #[error("{0}")]
    Conflict(String),
    /// A valid value that is not supported.
    #[error("{name}={value} is not supported: {reason}")]
    Unsupported {
        /// Name of the setting.
        name: &'static str,
        value: String,
        reason: &'static str,
    },
}

/// `min_cleanable_dirty_ratio` is never NaN.
impl Eq for TopicSettings {}

impl Default for TopicSettings {
    /// Kafka's defaults (`LogConfig`).
    fn default() -> Self {
        Self {
            cleanup: CleanupPolicy { delete: true, compact: false },
            delete_retention_ms: 24 * 3_600_000,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: 2_147_483_639,
            min_insync_replicas: 1,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: StoredCompression::Producer,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            flush_ms: None,
            flush_messages: None,
            leader_throttled: ThrottledReplicas::NONE,
            follower_throttled: ThrottledReplicas::NONE,
            unclean_leader_election: false,
            accepts_dead_letters: false,
            validates_key_schema: false,
            validates_value_schema: false,
            tiering: TieringSettings::default(),
            mirror_phase: MirrorPhase::Writable,
        }
    }
}

impl TopicSettings {
    /// Descriptions of all settings, ordered by name.
    pub fn descriptions() -> &'static [SettingDescription] {
        &DESCRIPTIONS
    }

    /// The description of a setting.
    pub fn description(name: &str) -> Option<&'static SettingDescription> {
        DESCRIPTIONS.binary_search_by_key(&name, |description| description.name).ok().map(|at| &DESCRIPTIONS[at])
    }

    /// Whether a topic validates the schemas of keys or values. Brokers have no default for that.
    pub fn validates_schemas(overrides: &TopicOverrides) -> bool {
        let is_true = |name: &str| overrides.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        is_true("confluent.key.schema.validation") || is_true("confluent.value.schema.validation")
    }

    /// The names of all settings, for error messages.
    fn names() -> String {
        DESCRIPTIONS.map(|d| d.name).join(", ")
    }

    /// The value of a setting as Kafka writes it.
    ///
    /// # Errors
    /// Fails if the setting or its value is invalid.
    pub fn normalize(name: &str, value: &str) -> Result<String, SettingError> {
        let unknown = || SettingError::Unknown { name: name.chars().take(100).collect() };
        Self::description(name).ok_or_else(unknown)?.normalize(value)
    }

    /// The settings of a topic. Overrides of the topic have precedence over the brokers' defaults, and those over
    /// Kafka's. A tiered topic is never compacted, even if the default policy has changed to `compact`.
    ///
    /// # Errors
    /// Fails at the first setting that is unknown, or whose value is invalid or unsupported. Checks the defaults before
    /// the overrides, each ordered by name.
    pub fn resolve(overrides: &TopicOverrides, defaults: &TopicDefaults) -> Result<Self, SettingError> {
        let mut settings = Self::as_written(overrides, defaults)?;
        settings.cleanup.compact &= !settings.tiering.is_enabled;
        Ok(settings)
    }

    /// The settings of a topic that is being created or changed.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::resolve`] and [`Self::check_consistency`].
    pub fn validate(overrides: &TopicOverrides, defaults: &TopicDefaults) -> Result<Self, SettingError> {
        let settings = Self::as_written(overrides, defaults)?;
        settings.check_consistency()?;
        Ok(settings)
    }

    fn as_written(overrides: &TopicOverrides, defaults: &TopicDefaults) -> Result<Self, SettingError> {
        let mut settings = Self::default();
        for (name, value) in defaults.overrides.iter().chain(overrides) {
            settings.set(name, value)?;
        }
        // These modify the result of other settings, so they are applied last.
        for name in ["compression.gzip.level", "compression.zstd.level", "internal.segment.bytes"] {
            if let Some(value) = overrides.get(name).or_else(|| defaults.overrides.get(name)) {
                settings.set(name, value)?;
            }
        }
        Ok(settings)
    }

    /// Like [`Self::resolve`], but skips the overrides that this version cannot read. After a rollback, a setting of a
    /// later version must not cost a topic its retention or its cleanup policy.
    pub fn resolve_readable(overrides: &TopicOverrides, defaults: &TopicDefaults) -> Self {
        let mut readable = overrides.clone();
        readable.retain(|name, value| Self::normalize(name, value).is_ok());
        Self::resolve(&readable, defaults).unwrap_or_default()
    }

    /// Checks settings that depend on each other. Not part of [`Self::resolve`], so that a changed default of the
    /// brokers does not make a topic's stored settings invalid.
    ///
    /// # Errors
    /// Returns [`SettingError::Conflict`] if `min.compaction.lag.ms` is above `max.compaction.lag.ms`, or if the
    /// cleanup policy, the local retention or the copy lag does not suit a tiered topic.
    pub fn check_consistency(&self) -> Result<(), SettingError> {
        let (min, max) = (self.min_compaction_lag_ms, self.max_compaction_lag_ms);
        if min > max {
            let reason = format!("min.compaction.lag.ms ({min}) must not be above max.compaction.lag.ms ({max})");
            return Err(SettingError::Conflict(reason));
        }
        self.check_tiering()
    }

    /// Sets one setting. The level of a codec has an effect only while `compression.type` names this codec.
    ///
    /// # Errors
    /// Fails if the setting is unknown, or if the value is invalid or unsupported. The settings do not change then.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), SettingError> {
        let value = Self::normalize(name, value)?;
        let long = || value.parse::<i64>().expect("normalize() has checked the number");
        let size = || long() as u32;
        let is_true = || value == "true";
        match name {
            "cleanup.policy" => {
                let has = |policy| value.split(',').any(|item| item == policy);
                self.cleanup = CleanupPolicy { delete: has("delete"), compact: has("compact") };
            }
            "compression.gzip.level" => {
                if let StoredCompression::Gzip(level) = &mut self.compression {
                    *level = long() as i32;
                }
            }
            "compression.type" => {
                self.compression = match value.as_str() {
                    "uncompressed" => StoredCompression::Uncompressed,
                    "gzip" => StoredCompression::Gzip(-1),
                    "snappy" => StoredCompression::Snappy,
                    "lz4" => StoredCompression::Lz4,
                    "zstd" => StoredCompression::Zstd(3),
                    _ => StoredCompression::Producer,
                };
            }
            "compression.zstd.level" => {
                if let StoredCompression::Zstd(level) = &mut self.compression {
                    *level = long() as i32;
                }
            }
            "confluent.key.schema.validation" => self.validates_key_schema = is_true(),
            "confluent.value.schema.validation" => self.validates_value_schema = is_true(),
            "delete.retention.ms" => self.delete_retention_ms = long(),
            "errors.deadletterqueue.group.enable" => self.accepts_dead_letters = is_true(),
            "flush.messages" => self.flush_messages = Some(long()).filter(|n| *n != i64::MAX).map(|n| n as u64),
            "flush.ms" => self.flush_ms = Some(long()).filter(|ms| *ms != i64::MAX),
            "follower.replication.throttled.replicas" => self.follower_throttled = replicas(&value),
            "index.interval.bytes" => self.index_interval_bytes = size(),
            "internal.segment.bytes" if size() > 0 => self.segment_bytes = size(),
            "leader.replication.throttled.replicas" => self.leader_throttled = replicas(&value),
            "local.retention.bytes" => self.tiering.local_retention_bytes = long(),
            "local.retention.ms" => self.tiering.local_retention_ms = long(),
            "max.compaction.lag.ms" => self.max_compaction_lag_ms = long(),
            "max.decompressed.message.bytes" => self.max_decompressed_message_bytes = size(),
            "max.message.bytes" => self.max_message_bytes = size(),
            "message.timestamp.after.max.ms" => self.timestamp_after_max_ms = long(),
            "message.timestamp.before.max.ms" => self.timestamp_before_max_ms = long(),
            "message.timestamp.type" => {
                let is_log_append_time = value == "LogAppendTime";
                self.timestamp_type =
                    if is_log_append_time { TimestampType::LogAppendTime } else { TimestampType::CreateTime };
            }
            "min.cleanable.dirty.ratio" => {
                self.min_cleanable_dirty_ratio = value.parse().expect("normalize() has checked the number");
            }
            "min.compaction.lag.ms" => self.min_compaction_lag_ms = long(),
            "min.insync.replicas" => self.min_insync_replicas = long() as i32,
            "remote.copy.lag.bytes" => self.tiering.copy_lag_bytes = long(),
            "remote.copy.lag.ms" => self.tiering.copy_lag_ms = long(),
            "remote.log.copy.disable" => self.tiering.is_copy_disabled = is_true(),
            "remote.log.delete.on.disable" => self.tiering.deletes_on_disable = is_true(),
            "remote.storage.enable" => self.tiering.is_enabled = is_true(),
            "retention.bytes" => self.retention_bytes = u64::try_from(long()).ok(),
            "retention.ms" => self.retention_ms = Some(long()).filter(|ms| *ms >= 0),
            "segment.bytes" => self.segment_bytes = size(),
            "segment.index.bytes" => self.segment_index_bytes = size(),
            "segment.jitter.ms" => self.segment_jitter_ms = long(),
            "segment.ms" => self.segment_ms = long(),
            "unclean.leader.election.enable" => self.unclean_leader_election = is_true(),
            // The controller and the operator read `placement.*` from the overrides. All others have no effect.
            _ => {}
        }
        Ok(())
    }
}

/// Throttled replicas from a normalized value.
fn replicas(value: &str) -> ThrottledReplicas {
    ThrottledReplicas::parse(value).expect("normalize() has checked the list")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SettingSupport;

    fn one(name: &str, value: &str) -> TopicOverrides {
        TopicOverrides::from([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn defaults_match_their_descriptions() {
        let mut settings = TopicSettings::default();
        for description in TopicSettings::descriptions() {
            let name = description.name;
            assert_eq!(description.normalize(description.default).as_deref(), Ok(description.default), "{name}");
            settings.set(name, description.default).expect(name);
            let first = description.broker_settings.first().and_then(|synonym| synonym.default);
            assert!(first.is_none_or(|default| default == description.default), "{name}");
        }
        assert_eq!(settings, TopicSettings::default());
        assert!(DESCRIPTIONS.is_sorted_by_key(|d| d.name));
    }

    #[test]
    fn every_obeyed_setting_changes_the_settings() {
        for description in TopicSettings::descriptions() {
            let (name, default) = (description.name, TopicSettings::default());
            let changed = ["true", "7", "2000000", "0.25", "*", "compact", "LogAppendTime", "snappy"]
                .iter()
                .filter(|value| description.normalize(value).is_ok())
                .any(|value| {
                    TopicSettings::resolve(&one(name, value), &TopicDefaults::default()) != Ok(default.clone())
                });
            // A level needs its codec.
            let is_level = name.rsplit('.').next() == Some("level");
            let has_field = !is_level && !description.is_for_placement();
            assert_eq!(changed, description.support == SettingSupport::Obeyed && has_field, "{name}");
        }
    }

    #[test]
    fn errors_name_the_setting_and_the_value() {
        let mut settings = TopicSettings::default();
        for (name, value) in [
            ("cleanup.policy", "compacted"),
            ("compression.type", "none"),
            ("flush.messages", "0"),
            ("max.message.bytes", "2147483648"),
            ("message.timestamp.type", "createtime"),
            ("min.insync.replicas", "0"),
            ("retention.ms", "-2"),
            ("confluent.key.subject.name.strategy", "RecordNameStrategy"),
            ("segment.bytes", "1048575"),
            ("segment.ms", "0"),
            ("unclean.leader.election.enable", "yes"),
        ] {
            let error = settings.set(name, value).expect_err(name).to_string();
            assert!(error.contains(name) && error.contains(value), "{error}");
        }
        let error = settings.set("retention.msec", "1").expect_err("unknown").to_string();
        assert!(error.contains("retention.msec") && error.contains("retention.ms,"), "{error}");
        assert_eq!(settings, TopicSettings::default());
    }

    #[test]
    fn the_leader_rack_is_bounded_and_listed_only_where_it_is_set() {
        let setting = TopicSettings::description(LEADER_RACK).expect("in the table");
        assert!(setting.normalize(&"z".repeat(255)).is_ok() && setting.normalize(&"z".repeat(256)).is_err());
        assert!(setting.is_listed(&one(LEADER_RACK, "z")) && !setting.is_listed(&one(PINNED, "true")));
    }

    #[test]
    fn cleanup_policy_is_a_list_that_may_be_empty() {
        let mut settings = TopicSettings::default();
        for (text, delete, compact) in
            [("delete , compact", true, true), ("compact", false, true), ("delete", true, false), ("", false, false)]
        {
            settings.set("cleanup.policy", text).expect(text);
            assert_eq!(settings.cleanup, CleanupPolicy { delete, compact }, "{text:?}");
        }
    }

    #[test]
    fn an_unknown_stored_setting_does_not_hide_the_others() {
        let mut overrides = one("of.a.later.version", "1");
        overrides.extend(one("retention.ms", "-1"));
        assert_eq!(TopicSettings::resolve_readable(&overrides, &TopicDefaults::default()).retention_ms, None);
    }

    #[test]
    fn the_internal_segment_size_has_precedence() {
        let mut overrides = one("internal.segment.bytes", "200");
        overrides.extend(one("segment.bytes", "2000000"));
        assert_eq!(TopicSettings::resolve(&overrides, &TopicDefaults::default()).map(|s| s.segment_bytes), Ok(200));
    }

    #[test]
    fn codec_has_its_level() {
        let compression = |settings: &[(&str, &str)], defaults: TopicOverrides| {
            let overrides = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            TopicSettings::resolve(&overrides, &TopicDefaults { overrides: defaults }).map(|s| s.compression)
        };
        let gzip = [("compression.type", "gzip"), ("compression.gzip.level", "9"), ("compression.zstd.level", "1")];
        assert_eq!(compression(&gzip, TopicOverrides::new()), Ok(StoredCompression::Gzip(9)));
        let default_level = one("compression.zstd.level", "19");
        assert_eq!(
            compression(&[("compression.type", "zstd")], default_level.clone()),
            Ok(StoredCompression::Zstd(19))
        );
        assert_eq!(compression(&[], default_level), Ok(StoredCompression::Producer));
    }

    #[test]
    fn minimum_compaction_lag_is_at_most_the_maximum() {
        let mut settings = TopicSettings::default();
        settings.set("min.compaction.lag.ms", "5").expect("valid alone");
        assert_eq!(settings.check_consistency(), Ok(()));
        settings.set("max.compaction.lag.ms", "4").expect("valid alone");
        let error = settings.check_consistency().expect_err("5 > 4").to_string();
        assert!(error.contains("min.compaction.lag.ms (5)") && error.contains("max.compaction.lag.ms (4)"), "{error}");
    }

    #[test]
    fn topic_overrides_have_precedence_over_broker_defaults() {
        let defaults = TopicDefaults { overrides: one("retention.ms", "5") };
        let resolve = |overrides: &TopicOverrides| TopicSettings::resolve(overrides, &defaults).map(|s| s.retention_ms);
        assert_eq!(resolve(&TopicOverrides::new()), Ok(Some(5)));
        assert_eq!(resolve(&one("retention.ms", "-1")), Ok(None));
    }

    #[test]
    fn broker_settings_are_defaults_of_topics_in_their_unit() {
        let retention = |settings: &[(&str, &str)]| {
            let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            TopicDefaults::from_broker_settings(&settings)
                .map(|defaults| defaults.overrides.get("retention.ms").cloned())
        };
        assert_eq!(retention(&[("num.partitions", "3")]), Ok(None));
        assert_eq!(retention(&[("log.retention.hours", "2")]), Ok(Some("7200000".to_owned())));
        assert_eq!(retention(&[("log.retention.hours", "-1")]), Ok(Some("-1".to_owned())));
        let all = [("log.retention.hours", "2"), ("log.retention.minutes", "1"), ("log.retention.ms", "5")];
        assert_eq!(retention(&all[..2]), Ok(Some("60000".to_owned())));
        assert_eq!(retention(&all), Ok(Some("5".to_owned())));
        for value in ["soon", "0"] {
            let (name, error) = retention(&[("log.retention.hours", value)]).expect_err("no number of hours");
            assert!(name == "log.retention.hours" && error.to_string().contains(value), "{error}");
        }
    }

    #[test]
    fn an_invalid_dynamic_setting_does_not_hide_the_others() {
        let settings = [("log.retention.ms", "0"), ("log.segment.bytes", "2000000")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let defaults = TopicDefaults::default().with_broker_settings(&settings);
        assert_eq!(defaults.overrides, one("segment.bytes", "2000000"));
    }
}
