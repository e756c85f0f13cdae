// SPDX-License-Identifier: Apache-2.0
//! The table of topic settings of Kafka 4.4 (`LogConfig`), with the broker settings that are their defaults
//! (`ServerTopicConfigSynonyms`), Confluent's settings for the validation of schemas, and our own for placement.

use super::{SettingError, TopicOverrides};
use crate::{SettingKind, SettingSupport};

/// The topic setting that names the rack in which the topic's leaders should be.
pub const LEADER_RACK: &str = "placement.leader.rack";
/// The topic setting that excludes a topic from balancing.
pub const PINNED: &str = "placement.pinned";

/// Describes a topic setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SettingDescription {
    /// Name in Kafka's topic configuration.
    pub name: &'static str,
    /// The broker settings that determine the default of topics. The first one that is set has precedence.
    pub broker_settings: &'static [BrokerSynonym],
    /// Type and valid values.
    pub kind: SettingKind,
    /// Kafka's default.
    pub default: &'static str,
    /// Whether it is obeyed.
    pub support: SettingSupport,
    /// Documentation, one or two sentences.
    pub meaning: &'static str,
}

/// A broker setting that is the default of a topic setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerSynonym {
    /// Name in Kafka's broker configuration.
    pub name: &'static str,
    /// Type and valid values; `None` for those of the topic setting.
    kind: Option<SettingKind>,
    /// The topic setting has this many times the value, e.g. 3,600,000 if the broker setting is in hours.
    pub unit: i64,
    /// Kafka's default; `None` is null.
    pub default: Option<&'static str>,
}

impl SettingDescription {
    /// The value as Kafka writes it ([`SettingKind::normalize`]).
    ///
    /// # Errors
    /// Returns [`SettingError::Value`] if the value is invalid, and [`SettingError::Unsupported`] if it differs from
    /// the default and only the default is supported.
    pub fn normalize(&self, value: &str) -> Result<String, SettingError> {
        let normalized = self.kind.normalize(value).map_err(|allowed| invalid(self.name, value, allowed))?;
        match self.support {
            SettingSupport::DefaultOnly(reason) if normalized != self.default => {
                Err(SettingError::Unsupported { name: self.name, value: normalized, reason })
            }
            _ => Ok(normalized),
        }
    }

    /// Whether it is one of Confluent's settings for the validation of schemas, which Kafka does not have.
    pub fn is_for_schemas(&self) -> bool {
        self.name.starts_with("confluent.")
    }

    /// Whether it is one of the settings for the placement of leaders and replicas, which Kafka does not have.
    pub fn is_for_placement(&self) -> bool {
        self.name.starts_with("placement.")
    }

    /// Whether it is meant only for tests. Kafka hides such a setting unless it is set.
    pub fn is_internal(&self) -> bool {
        self.name.starts_with("internal.")
    }

    /// Whether responses list it for a topic. Tools copy these lists to Kafka, which refuses names that it does not know.
    pub fn is_listed(&self, overrides: &TopicOverrides) -> bool {
        !(self.is_for_schemas() || self.is_for_placement() || self.is_internal()) || overrides.contains_key(self.name)
    }

    /// Documentation, with the reason if the setting has no effect.
    pub fn documentation(&self) -> String {
        self.support.document(self.meaning)
    }
}

impl BrokerSynonym {
    /// Type and valid values of the broker setting, given those of its topic setting.
    pub fn kind(&self, topic: SettingKind) -> SettingKind {
        self.kind.unwrap_or(topic)
    }

    /// The value of the topic setting, given a value of this broker setting.
    ///
    /// # Errors
    /// Fails if the value is invalid.
    pub fn convert(&self, topic: &SettingDescription, value: &str) -> Result<String, SettingError> {
        let value = self.kind(topic.kind).normalize(value).map_err(|allowed| invalid(self.name, value, allowed))?;
        if self.kind.is_none() {
            return topic.normalize(&value);
        }
        let number: i64 = value.parse().expect("broker settings with a kind of their own are numbers");
        // A negative time is unlimited in each unit.
        topic.normalize(&if number < 0 { -1 } else { number * self.unit }.to_string())
    }
}

fn invalid(name: &'static str, value: &str, allowed: String) -> SettingError {
    SettingError::Value { name, value: value.chars().take(100).collect(), allowed }
}

/// A broker setting with the type and default of its topic setting.
const fn same(name: &'static str, default: &'static str) -> BrokerSynonym {
    BrokerSynonym { name, kind: None, unit: 1, default: Some(default) }
}

const HOUR_MS: i64 = 3_600_000;
/// Kafka accepts 0 as `retention.ms` of a topic, but not as a default, which would delete the records of all topics
/// (`KafkaConfig.validateValues`).
const RETENTION_MS: SettingKind = SettingKind::OrNegative(&SettingKind::Long { min: 1 });
const RETENTION: SettingKind = SettingKind::OrNegative(&SettingKind::Int { min: 1, max: i32::MAX });

/// All topic settings, ordered by name.
pub(super) const DESCRIPTIONS: [SettingDescription; 44] = [
    SettingDescription {
        name: "cleanup.policy",
        broker_settings: &[same("log.cleanup.policy", "delete")],
        kind: SettingKind::ListOf(&["compact", "delete"]),
        default: "delete",
        support: SettingSupport::Obeyed,
        meaning: "How old records are removed: delete removes old segments, compact keeps the last record of each key. \
         If empty, all records are kept.",
    },
    SettingDescription {
        name: "compression.gzip.level",
        broker_settings: &[same("compression.gzip.level", "-1")],
        kind: SettingKind::GzipLevel,
        default: "-1",
        support: SettingSupport::Obeyed,
        meaning: "Level of gzip, if compression.type is gzip.",
    },
    SettingDescription {
        name: "compression.lz4.level",
        broker_settings: &[same("compression.lz4.level", "9")],
        kind: SettingKind::Int { min: 1, max: 17 },
        default: "9",
        support: SettingSupport::NoEffect("the fastest level is always used"),
        meaning: "Level of LZ4, if compression.type is lz4.",
    },
    SettingDescription {
        name: "compression.type",
        broker_settings: &[same("compression.type", "producer")],
        kind: SettingKind::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        default: "producer",
        support: SettingSupport::Obeyed,
        meaning: "Compression codec of stored batches. producer keeps the producer's codec; with another one, the \
         leader compresses batches again.",
    },
    SettingDescription {
        name: "compression.zstd.level",
        broker_settings: &[same("compression.zstd.level", "3")],
        kind: SettingKind::Int { min: -131_072, max: 22 },
        default: "3",
        support: SettingSupport::Obeyed,
        meaning: "Level of Zstandard, if compression.type is zstd.",
    },
    SettingDescription {
        name: "confluent.key.schema.validation",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether brokers refuse a key without the id of a schema of the subject TOPIC-key. Null passes.",
    },
    SettingDescription {
        name: "confluent.key.subject.name.strategy",
        broker_settings: &[],
        kind: SettingKind::Text,
        default: "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        support: SettingSupport::DefaultOnly("other strategies need parsed schemas"),
        meaning: "How brokers find the subject of a key.",
    },
    SettingDescription {
        name: "confluent.value.schema.validation",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether brokers refuse a value without the id of a schema of the subject TOPIC-value. Null passes.",
    },
    SettingDescription {
        name: "confluent.value.subject.name.strategy",
        broker_settings: &[],
        kind: SettingKind::Text,
        default: "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        support: SettingSupport::DefaultOnly("other strategies need parsed schemas"),
        meaning: "How brokers find the subject of a value.",
    },
    SettingDescription {
        name: "delete.retention.ms",
        broker_settings: &[same("log.cleaner.delete.retention.ms", "86400000")],
        kind: SettingKind::Long { min: 0 },
        default: "86400000",
        support: SettingSupport::Obeyed,
        meaning: "How long a compacted partition keeps tombstones, in milliseconds.",
    },
    SettingDescription {
        name: "errors.deadletterqueue.group.enable",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether share groups may write rejected records to the topic.",
    },
    SettingDescription {
        name: "file.delete.delay.ms",
        broker_settings: &[same("log.segment.delete.delay.ms", "60000")],
        kind: SettingKind::Long { min: 0 },
        default: "60000",
        support: SettingSupport::NoEffect("the files are removed at once, and requests that read them can continue"),
        meaning: "Delay before the files of old segments are removed, in milliseconds.",
    },
    SettingDescription {
        name: "flush.messages",
        broker_settings: &[same("log.flush.interval.messages", "9223372036854775807")],
        kind: SettingKind::Long { min: 1 },
        default: "9223372036854775807",
        support: SettingSupport::Obeyed,
        meaning: "Number of records after which the log is fsynced. With 1, only fsynced records are acknowledged.",
    },
    SettingDescription {
        name: "flush.ms",
        broker_settings: &[
            BrokerSynonym { name: "log.flush.interval.ms", kind: None, unit: 1, default: None },
            same("log.flush.scheduler.interval.ms", "9223372036854775807"),
        ],
        kind: SettingKind::Long { min: 0 },
        default: "9223372036854775807",
        support: SettingSupport::Obeyed,
        meaning: "Time after which records are fsynced, in milliseconds. It is checked every second.",
    },
    SettingDescription {
        name: "follower.replication.throttled.replicas",
        broker_settings: &[],
        kind: SettingKind::Replicas,
        default: "",
        support: SettingSupport::Obeyed,
        meaning: "Replicas that are throttled on the follower: partition:broker pairs, or * for all.",
    },
    SettingDescription {
        name: "index.interval.bytes",
        broker_settings: &[same("log.index.interval.bytes", "4096")],
        kind: SettingKind::int_from(0),
        default: "4096",
        support: SettingSupport::Obeyed,
        meaning: "Number of bytes between two entries of an index.",
    },
    SettingDescription {
        name: "internal.segment.bytes",
        broker_settings: &[],
        kind: SettingKind::int_from(0),
        default: "0",
        support: SettingSupport::Obeyed,
        meaning: "Replaces segment.bytes unless it is 0. It is meant for tests that need segments below 1 MiB.",
    },
    SettingDescription {
        name: "leader.replication.throttled.replicas",
        broker_settings: &[],
        kind: SettingKind::Replicas,
        default: "",
        support: SettingSupport::Obeyed,
        meaning: "Replicas that are throttled on the leader: partition:broker pairs, or * for all.",
    },
    SettingDescription {
        name: "local.retention.bytes",
        broker_settings: &[same("log.local.retention.bytes", "-2")],
        kind: SettingKind::Long { min: -2 },
        default: "-2",
        support: SettingSupport::Obeyed,
        meaning: "Local size of a tiered partition above which uploaded segments leave the volume, in bytes; -1 is \
         unlimited, and -2 stands for retention.bytes.",
    },
    SettingDescription {
        name: "local.retention.ms",
        broker_settings: &[same("log.local.retention.ms", "-2")],
        kind: SettingKind::Long { min: -2 },
        default: "-2",
        support: SettingSupport::Obeyed,
        meaning: "Age at which uploaded segments of a tiered partition leave the volume, in milliseconds; -1 is \
         unlimited, and -2 stands for retention.ms.",
    },
    SettingDescription {
        name: "max.compaction.lag.ms",
        broker_settings: &[same("log.cleaner.max.compaction.lag.ms", "9223372036854775807")],
        kind: SettingKind::Long { min: 1 },
        default: "9223372036854775807",
        support: SettingSupport::Obeyed,
        meaning: "Age at which a record must be compacted, in milliseconds.",
    },
    SettingDescription {
        name: "max.decompressed.message.bytes",
        broker_settings: &[same("max.decompressed.message.bytes", "2147483639")],
        kind: SettingKind::Int { min: 1, max: 2_147_483_639 },
        default: "2147483639",
        support: SettingSupport::Obeyed,
        meaning: "Maximum size of one record of a compressed batch in bytes, after decompression. It applies only to \
         new records.",
    },
    SettingDescription {
        name: "max.message.bytes",
        broker_settings: &[same("message.max.bytes", "1048588")],
        kind: SettingKind::int_from(0),
        default: "1048588",
        support: SettingSupport::Obeyed,
        meaning: "Maximum size of a record batch in bytes, after compression.",
    },
    SettingDescription {
        name: "message.timestamp.after.max.ms",
        broker_settings: &[same("log.message.timestamp.after.max.ms", "3600000")],
        kind: SettingKind::Long { min: 0 },
        default: "3600000",
        support: SettingSupport::Obeyed,
        meaning: "How far a record's timestamp may be ahead of the broker's clock, in milliseconds.",
    },
    SettingDescription {
        name: "message.timestamp.before.max.ms",
        broker_settings: &[same("log.message.timestamp.before.max.ms", "9223372036854775807")],
        kind: SettingKind::Long { min: 0 },
        default: "9223372036854775807",
        support: SettingSupport::Obeyed,
        meaning: "How far a record's timestamp may be behind the broker's clock, in milliseconds.",
    },
    SettingDescription {
        name: "message.timestamp.type",
        broker_settings: &[same("log.message.timestamp.type", "CreateTime")],
        kind: SettingKind::OneOf(&["CreateTime", "LogAppendTime"]),
        default: "CreateTime",
        support: SettingSupport::Obeyed,
        meaning: "Whether the timestamp is set by the producer (CreateTime) or by the broker (LogAppendTime).",
    },
    SettingDescription {
        name: "min.cleanable.dirty.ratio",
        broker_settings: &[same("log.cleaner.min.cleanable.ratio", "0.5")],
        kind: SettingKind::Ratio,
        default: "0.5",
        support: SettingSupport::Obeyed,
        meaning: "Share of bytes that were not compacted yet at which a partition is compacted, from 0 to 1.",
    },
    SettingDescription {
        name: "min.compaction.lag.ms",
        broker_settings: &[same("log.cleaner.min.compaction.lag.ms", "0")],
        kind: SettingKind::Long { min: 0 },
        default: "0",
        support: SettingSupport::Obeyed,
        meaning: "Age below which a record is not compacted, in milliseconds.",
    },
    SettingDescription {
        name: "min.insync.replicas",
        broker_settings: &[same("min.insync.replicas", "1")],
        kind: SettingKind::int_from(1),
        default: "1",
        support: SettingSupport::Obeyed,
        meaning: "Minimum number of in-sync replicas for writes with acks=all.",
    },
    SettingDescription {
        name: LEADER_RACK,
        broker_settings: &[],
        kind: SettingKind::ShortText,
        default: "",
        support: SettingSupport::Obeyed,
        meaning: "The rack (zone) whose brokers should lead the topic's partitions. A failover ignores it. Not in \
         Kafka.",
    },
    SettingDescription {
        name: PINNED,
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether balancing leaves the topic's leaders and replicas where they are. Removing a broker or \
         changing the replication factor still moves them. Not in Kafka.",
    },
    SettingDescription {
        name: "preallocate",
        broker_settings: &[same("log.preallocate", "false")],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::NoEffect("files grow with their records"),
        meaning: "Whether the files of a new segment get their full size at once.",
    },
    SettingDescription {
        name: "remote.copy.lag.bytes",
        broker_settings: &[same("log.remote.copy.lag.bytes", "-1")],
        kind: SettingKind::Long { min: -1 },
        default: "-1",
        support: SettingSupport::Obeyed,
        meaning: "Delays uploads until this number of bytes is waiting, or remote.copy.lag.ms is reached; 0 is no \
         delay, and -1 stands for local.retention.bytes.",
    },
    SettingDescription {
        name: "remote.copy.lag.ms",
        broker_settings: &[same("log.remote.copy.lag.ms", "0")],
        kind: SettingKind::Long { min: -1 },
        default: "0",
        support: SettingSupport::Obeyed,
        meaning: "Delays uploads until records have this age in milliseconds, or remote.copy.lag.bytes is reached; 0 \
         is no delay, and -1 stands for local.retention.ms.",
    },
    SettingDescription {
        name: "remote.log.copy.disable",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether a tiered topic stops its uploads. The records in the bucket stay readable. A topic that is \
         not tiered gets no backup, and its existing backup is deleted.",
    },
    SettingDescription {
        name: "remote.log.delete.on.disable",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether remote.storage.enable may be switched off, which deletes the topic's records from the \
         bucket.",
    },
    SettingDescription {
        name: "remote.storage.enable",
        broker_settings: &[],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether the topic's records are uploaded to the cluster's bucket (tiered storage). The topic must \
         not be compacted.",
    },
    SettingDescription {
        name: "retention.bytes",
        broker_settings: &[same("log.retention.bytes", "-1")],
        kind: SettingKind::Long { min: i64::MIN },
        default: "-1",
        support: SettingSupport::Obeyed,
        meaning: "Size of a partition above which old segments are deleted, in bytes; -1 is unlimited.",
    },
    SettingDescription {
        name: "retention.ms",
        broker_settings: &[
            BrokerSynonym { name: "log.retention.ms", kind: Some(RETENTION_MS), unit: 1, default: None },
            BrokerSynonym { name: "log.retention.minutes", kind: Some(RETENTION), unit: 60_000, default: None },
            BrokerSynonym { name: "log.retention.hours", kind: Some(RETENTION), unit: HOUR_MS, default: Some("168") },
        ],
        kind: SettingKind::Long { min: -1 },
        default: "604800000",
        support: SettingSupport::Obeyed,
        meaning: "Age at which segments are deleted, in milliseconds; -1 is unlimited.",
    },
    SettingDescription {
        name: "segment.bytes",
        broker_settings: &[same("log.segment.bytes", "1073741824")],
        kind: SettingKind::int_from(1 << 20),
        default: "1073741824",
        support: SettingSupport::Obeyed,
        meaning: "Size at which a segment is rolled, in bytes.",
    },
    SettingDescription {
        name: "segment.index.bytes",
        broker_settings: &[same("log.index.size.max.bytes", "10485760")],
        kind: SettingKind::int_from(4),
        default: "10485760",
        support: SettingSupport::Obeyed,
        meaning: "Size of an index at which a segment is rolled, in bytes.",
    },
    SettingDescription {
        name: "segment.jitter.ms",
        broker_settings: &[
            BrokerSynonym { name: "log.roll.jitter.ms", kind: None, unit: 1, default: None },
            BrokerSynonym {
                name: "log.roll.jitter.hours",
                kind: Some(SettingKind::int_from(0)),
                unit: HOUR_MS,
                default: Some("0"),
            },
        ],
        kind: SettingKind::Long { min: 0 },
        default: "0",
        support: SettingSupport::Obeyed,
        meaning: "Maximum time by which a segment is rolled before segment.ms, so that partitions do not roll \
         together, in milliseconds.",
    },
    SettingDescription {
        name: "segment.ms",
        broker_settings: &[
            BrokerSynonym { name: "log.roll.ms", kind: None, unit: 1, default: None },
            BrokerSynonym {
                name: "log.roll.hours",
                kind: Some(SettingKind::int_from(1)),
                unit: HOUR_MS,
                default: Some("168"),
            },
        ],
        kind: SettingKind::Long { min: 1 },
        default: "604800000",
        support: SettingSupport::Obeyed,
        meaning: "Age at which a segment is rolled, in milliseconds.",
    },
    SettingDescription {
        name: "unclean.leader.election.enable",
        broker_settings: &[same("unclean.leader.election.enable", "false")],
        kind: SettingKind::Boolean,
        default: "false",
        support: SettingSupport::Obeyed,
        meaning: "Whether a replica that may lack acknowledged records can become leader if no other can.",
    },
];
