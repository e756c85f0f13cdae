// SPDX-License-Identifier: Apache-2.0
//! Compares the names, the valid values and the dynamic changes of all broker settings with Kafka's own definitions.
//!
//! `kafka_settings.tsv` is the output of `tests/clients/java/BrokerSettings.java`. The client test `broker_settings`
//! compares that file with Kafka's jars.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{BROKER_SETTINGS, SettingKind, TopicSettings, UnusedSetting, dynamic_broker_setting};

const LONG: i64 = i64::MAX;

/// The lowest and highest values that Kafka checks in other places than a range of its `ConfigDef`, such as
/// `KafkaConfig.validateValues`.
const CHECKED_ELSEWHERE: &[(&str, i64, i64)] = &[
    ("compression.gzip.level", -1, 9),
    ("log.cleaner.dedupe.buffer.size", 1_048_577, LONG),
    ("log.flush.interval.ms", 0, LONG),
    ("log.flush.scheduler.interval.ms", 0, LONG),
    ("log.roll.jitter.ms", 0, LONG),
    ("log.roll.ms", 1, LONG),
];

/// Kafka refuses only 0 between its lowest and highest values.
const NOT_ZERO: [&str; 4] =
    ["compression.gzip.level", "log.retention.hours", "log.retention.minutes", "log.retention.ms"];

/// Settings for which fewer integers are valid than in Kafka. `compatibility.md` gives the reasons.
const NARROWER: &[&str] = &[
    "default.replication.factor",
    "group.max.session.timeout.ms",
    "max.connections",
    "num.partitions",
    "offsets.topic.num.partitions",
    "replica.lag.time.max.ms",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
    "share.coordinator.state.topic.num.partitions",
    "transaction.state.log.num.partitions",
];

/// Settings for which more values are valid than in Kafka, with their lowest and highest values. They allow the locks and
/// the attempts of SQS.
const WIDER: &[(&str, i64, i64)] = &[
    ("group.share.delivery.count.limit", 1, 1_000),
    ("group.share.max.delivery.count.limit", 5, 1_000),
    ("group.share.max.record.lock.duration.ms", 30_000, 43_200_000),
    ("group.share.min.delivery.count.limit", 1, 5),
    ("group.share.record.lock.duration.ms", 1_000, 43_200_000),
];

/// A negative value derives the size from the memory limit. In Kafka it has a fixed default.
const DERIVED: &str = "log.cleaner.dedupe.buffer.size";

/// One of Kafka's broker settings.
struct Definition {
    name: &'static str,
    is_password: bool,
    default: Option<&'static str>,
    /// The lowest and highest values of an integer. Without a lower bound, the lowest is the negative of the highest.
    range: Option<(i64, i64)>,
    is_dynamic: bool,
}

fn definitions() -> impl Iterator<Item = Definition> {
    include_str!("kafka_settings.tsv").lines().skip(1).map(|line| {
        let fields: Vec<&str> = line.split('\t').collect();
        let [name, type_name, default, lowest, highest, dynamic] = fields[..] else { panic!("invalid line {line:?}") };
        let max = match type_name {
            "SHORT" => Some(i64::from(i16::MAX)),
            "INT" => Some(i64::from(i32::MAX)),
            "LONG" => Some(LONG),
            _ => None,
        };
        Definition {
            name,
            is_password: type_name == "PASSWORD",
            default: (default != "null").then_some(default),
            range: max.map(|max| (lowest.parse().unwrap_or(-max), highest.parse().unwrap_or(max))),
            is_dynamic: dynamic == "true",
        }
    })
}

/// The settings that brokers obey or ignore, without the rejected ones.
fn kinds() -> BTreeMap<&'static str, SettingKind> {
    let mut kinds: BTreeMap<&str, SettingKind> = BTreeMap::new();
    for topic in TopicSettings::descriptions() {
        kinds.extend(topic.broker_settings.iter().map(|synonym| (synonym.name, synonym.kind(topic.kind))));
    }
    kinds.extend(BROKER_SETTINGS.iter().map(|setting| (setting.name, setting.kind)));
    for unused in UnusedSetting::all() {
        assert!(!kinds.contains_key(unused.name), "{} is in two tables; remove it from unused.rs", unused.name);
        kinds.extend(unused.kind().map(|kind| (unused.name, kind)));
    }
    kinds
}

fn is_documented_difference(name: &str) -> bool {
    let page = include_str!("../../../../docs/reference/compatibility.md");
    let section = page.split("\n#").find(|section| section.starts_with("## Broker settings"));
    section.expect("the page has the section").contains(&format!("`{name}`"))
}

#[test]
fn every_setting_of_kafka_is_known_and_accepts_kafkas_default() {
    let kinds = kinds();
    for Definition { name, is_password, default, .. } in definitions() {
        if let Some(kind) = kinds.get(name) {
            assert!(!is_password, "DescribeConfigs would show the password {name}");
            assert!(default.is_none_or(|default| kind.normalize(default).is_ok()), "{name}={default:?}");
        } else {
            let rejected = UnusedSetting::find(name).unwrap_or_else(|| panic!("{name} is unknown"));
            let accepts_default = rejected.check(default.unwrap_or_default()).is_ok();
            assert!(accepts_default || rejected.is_for_node, "{name}={default:?}");
        }
    }
}

#[test]
fn a_setting_that_kafka_lacks_says_so() {
    let mut expected: BTreeSet<&str> = definitions().map(|definition| definition.name).collect();
    // Kafka reads the first five without a definition, and KIP-966 has announced the last one.
    expected.extend([
        "allow.everyone.if.no.acl.found",
        "super.users",
        "listener.name.*",
        "rlmm.config.*",
        "rsm.config.*",
        "unclean.recovery.timeout.ms",
    ]);
    let own = BROKER_SETTINGS.iter().filter(|setting| setting.meaning.contains("Not in Kafka."));
    expected.extend(own.map(|setting| setting.name));
    for name in kinds().into_keys().chain(UnusedSetting::all().map(|unused| unused.name)) {
        assert!(expected.contains(name), "Kafka has no setting {name}");
    }
}

#[test]
fn the_same_settings_are_dynamic_as_in_kafka() {
    let is_rejected = |unused: UnusedSetting| unused.is_for_node || unused.kind().is_none();
    for Definition { name, is_dynamic, .. } in definitions() {
        let expected = is_dynamic && !UnusedSetting::find(name).is_some_and(is_rejected);
        assert!(dynamic_broker_setting(name).is_some() == expected || is_documented_difference(name), "{name}");
    }
}

#[test]
fn the_same_integers_are_valid_as_in_kafka() {
    for name in WIDER.iter().map(|wider| wider.0).chain(NARROWER.iter().copied()).chain([DERIVED]) {
        assert!(is_documented_difference(name), "compatibility.md does not mention {name}");
    }
    let kinds = kinds();
    for Definition { name, range, .. } in definitions() {
        let (Some(range), Some(kind)) = (range, kinds.get(name)) else { continue };
        let exception = WIDER.iter().chain(CHECKED_ELSEWHERE).find(|exception| exception.0 == name);
        let (lowest, highest) = exception.map_or(range, |&(_, lowest, highest)| (lowest, highest));
        let (lowest, highest) = (i128::from(lowest), i128::from(highest));
        let mut is_narrower = false;
        for value in [lowest, highest].into_iter().flat_map(|bound| [bound - 1, bound, bound + 1]).chain(-3..=3) {
            if (value < lowest && lowest == -highest) || (name == DERIVED && value < 0) {
                continue;
            }
            let in_kafka = (lowest..=highest).contains(&value) && !(value == 0 && NOT_ZERO.contains(&name));
            let is_valid = kind.normalize(&value.to_string()).is_ok();
            assert!(!is_valid || in_kafka, "Kafka rejects {name}={value}");
            is_narrower |= in_kafka && !is_valid;
        }
        assert_eq!(is_narrower, NARROWER.contains(&name), "{name}");
    }
}
