// SPDX-License-Identifier: Apache-2.0
//! The settings of share groups (`GroupConfig`, `ShareGroupConfig` and `GroupCoordinatorConfig` in Kafka).

use std::collections::BTreeMap;

use super::setting::{BrokerSetting, GroupSetting, no_effect, obeyed};
use crate::SettingKind;

/// The group setting with the name of the dead letter topic (KIP-1191).
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Twelve hours, the longest visibility timeout of SQS.
const MAX_LOCK_DURATION_MS: i32 = 43_200_000;
/// The highest `maxReceiveCount` of SQS. Delivery counts have 16 bits in requests and in the stored state.
const MAX_ATTEMPTS: i32 = 1_000;

pub(super) const SETTINGS: &[GroupSetting] = &[
    group_only(obeyed(
        "errors.deadletterqueue.copy.record.enable",
        SettingKind::Boolean,
        "true",
        "Whether a dead letter has the key, value and headers of its record. In Kafka the default is false.",
    )),
    group_only(obeyed(
        DEAD_LETTER_TOPIC,
        SettingKind::Text,
        "",
        "The topic for records that are rejected or have no attempts left. Without one they are skipped.",
    )),
    group_only(obeyed(
        "share.acquire.mode",
        SettingKind::OneOf(&["batch_optimized", "record_limit"]),
        "batch_optimized",
        "With record_limit, no member gets more records than it asks for. In Kafka only clients have this setting.",
    )),
    GroupSetting {
        name: "share.assignment.interval.ms",
        default: obeyed(
            "group.share.assignment.interval.ms",
            SettingKind::int_from(0),
            "1000",
            "Minimum time between two target assignments of a share group.",
        )
        .dynamic(),
        min: Some(obeyed(
            "group.share.min.assignment.interval.ms",
            SettingKind::int_from(0),
            "0",
            "Lowest share.assignment.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.assignment.interval.ms",
            SettingKind::int_from(0),
            "15000",
            "Highest share.assignment.interval.ms of a group.",
        )),
    },
    GroupSetting {
        name: "share.assignor.offload.enable",
        default: no_effect(
            "group.share.assignor.offload.enable",
            SettingKind::Boolean,
            "true",
            "Whether assignments are computed in the background.",
            "large assignments are always computed in the background",
        ),
        min: None,
        max: None,
    },
    group_only(obeyed(
        "share.auto.offset.reset",
        SettingKind::OffsetReset,
        "latest",
        "Where a share group starts in a topic: latest, earliest, or a time ago such as by_duration:PT1H.",
    )),
    group_only(obeyed(
        "share.delay.by.timestamp",
        SettingKind::Boolean,
        "false",
        "Whether a record waits until its timestamp before it is delivered. Not in Kafka.",
    )),
    GroupSetting {
        name: "share.delivery.count.limit",
        default: obeyed(
            "group.share.delivery.count.limit",
            SettingKind::Int { min: 1, max: MAX_ATTEMPTS },
            "5",
            "Maximum number of attempts to deliver a record.",
        ),
        min: Some(obeyed(
            "group.share.min.delivery.count.limit",
            SettingKind::Int { min: 1, max: 5 },
            "1",
            "Lowest share.delivery.count.limit of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.delivery.count.limit",
            SettingKind::Int { min: 5, max: MAX_ATTEMPTS },
            "1000",
            "Highest share.delivery.count.limit of a group.",
        )),
    },
    GroupSetting {
        name: "share.heartbeat.interval.ms",
        default: obeyed(
            "group.share.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Longest heartbeat interval in a share group.",
        ),
        min: Some(obeyed(
            "group.share.min.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Lowest share.heartbeat.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "15000",
            "Highest share.heartbeat.interval.ms of a group.",
        )),
    },
    group_only(obeyed(
        "share.isolation.level",
        SettingKind::OneOf(&["read_committed", "read_uncommitted"]),
        "read_uncommitted",
        "With read_committed, records of open and aborted transactions are not delivered.",
    )),
    GroupSetting {
        name: "share.partition.max.record.locks",
        default: obeyed(
            "group.share.partition.max.record.locks",
            SettingKind::Int { min: 100, max: 10_000 },
            "2000",
            "Maximum number of records of a partition that a share group has in flight.",
        ),
        min: Some(obeyed(
            "group.share.min.partition.max.record.locks",
            SettingKind::Int { min: 100, max: 2_000 },
            "100",
            "Lowest share.partition.max.record.locks of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.partition.max.record.locks",
            SettingKind::Int { min: 2_000, max: 10_000 },
            "4000",
            "Highest share.partition.max.record.locks of a group.",
        )),
    },
    GroupSetting {
        name: "share.record.lock.duration.ms",
        default: obeyed(
            "group.share.record.lock.duration.ms",
            SettingKind::Int { min: 1_000, max: MAX_LOCK_DURATION_MS },
            "30000",
            "Time in which a member has to acknowledge a record, or renew its lock.",
        ),
        min: Some(obeyed(
            "group.share.min.record.lock.duration.ms",
            SettingKind::Int { min: 1_000, max: 30_000 },
            "1000",
            "Lowest share.record.lock.duration.ms of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.record.lock.duration.ms",
            SettingKind::Int { min: 30_000, max: MAX_LOCK_DURATION_MS },
            "43200000",
            "Highest share.record.lock.duration.ms of a group.",
        )),
    },
    group_only(obeyed(
        "share.renew.acknowledge.enable",
        SettingKind::Boolean,
        "true",
        "Whether members may renew their locks.",
    )),
    group_only(obeyed(
        "share.retry.backoff.max.ms",
        SettingKind::int_from(0),
        "600000",
        "Longest back-off of a record, before up to 20 % are added at random. Not in Kafka.",
    )),
    group_only(obeyed(
        "share.retry.backoff.ms",
        SettingKind::int_from(0),
        "0",
        "Back-off after a release or an expired lock, doubled with each attempt; 0 for none. Not in Kafka.",
    )),
    GroupSetting {
        name: "share.session.timeout.ms",
        default: obeyed(
            "group.share.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "A member of a share group is removed after this time without a heartbeat.",
        ),
        min: Some(obeyed(
            "group.share.min.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "Lowest share.session.timeout.ms of a group.",
        )),
        max: Some(obeyed(
            "group.share.max.session.timeout.ms",
            SettingKind::int_from(1),
            "60000",
            "Highest share.session.timeout.ms of a group.",
        )),
    },
];

/// The settings that no group can override.
pub(super) const BROKER_ONLY: &[BrokerSetting] = &[
    obeyed(
        "errors.deadletterqueue.auto.create.topics.enable",
        SettingKind::Boolean,
        "false",
        "Whether a missing dead letter topic is created when it is set for a group.",
    ),
    obeyed(
        "errors.deadletterqueue.topic.name.prefix",
        SettingKind::Text,
        "dlq.",
        "The names of dead letter topics must begin with this text. It may be empty.",
    ),
    obeyed(
        "group.share.assignors",
        SettingKind::OneOf(&["simple"]),
        "simple",
        "The assignor of share groups. There is only simple.",
    ),
    no_effect(
        "group.share.dlq.manager.class.name",
        SettingKind::Text,
        "",
        "Java class that writes dead letters.",
        "brokers load no plugins",
    ),
    obeyed(
        "group.share.initialize.retry.interval.ms",
        SettingKind::int_from(1),
        "30000",
        "Interval at which a share group with members initialises lost state again, at least a second.",
    ),
    obeyed(
        "group.share.max.share.sessions",
        SettingKind::int_from(1),
        "2000",
        "Maximum number of share sessions on a broker.",
    ),
    obeyed(
        "group.share.max.size",
        SettingKind::Int { min: 1, max: 1_000 },
        "200",
        "Maximum number of members of a share group.",
    ),
    no_effect(
        "group.share.persister.class.name",
        SettingKind::Text,
        "",
        "Java class that stores the state of share groups.",
        "brokers load no plugins",
    ),
    no_effect(
        "share.fetch.purgatory.purge.interval.requests",
        SettingKind::int_from(i32::MIN),
        "1000",
        "Interval at which completed ShareFetch requests are purged.",
        "completed requests leave nothing to purge",
    ),
];

const fn group_only(default: BrokerSetting) -> GroupSetting {
    GroupSetting { name: default.name, default, min: None, max: None }
}

/// The settings in effect by which leaders deliver records to one share group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct ShareGroupConfig {
    /// `share.record.lock.duration.ms`: a second to 12 hours.
    pub record_lock_duration_ms: i32,
    /// `share.delivery.count.limit`: 1 to 1,000.
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`: 100 to 10,000.
    pub max_record_locks: i32,
    /// `share.acquire.mode`.
    pub is_record_limit: bool,
    /// `share.isolation.level`.
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`.
    pub renew_enabled: bool,
    /// `share.retry.backoff.ms`: 0 for none.
    pub retry_backoff_ms: i32,
    /// `share.retry.backoff.max.ms`: not negative.
    pub retry_backoff_max_ms: i32,
    /// `share.delay.by.timestamp`.
    pub delay_by_timestamp: bool,
    /// [`DEAD_LETTER_TOPIC`]. The topic may have been deleted or changed since it was set.
    pub dead_letter_topic: Option<String>,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copy_record: bool,
}

impl ShareGroupConfig {
    /// From the group's own settings and the broker's configuration, whose bounds may have changed since.
    pub fn new(group: Option<&BTreeMap<String, String>>, broker: &BTreeMap<String, String>) -> Self {
        let text = |name: &str| match group.and_then(|own| own.get(name)) {
            Some(own) => own.trim(),
            None => find(name).default.value_in(broker).trim(),
        };
        let number = |name: &str| {
            let bound = |bound: Option<BrokerSetting>| bound?.value_in(broker).trim().parse().ok();
            let value: i32 = text(name).parse().unwrap_or_default();
            value.min(bound(find(name).max).unwrap_or(i32::MAX)).max(bound(find(name).min).unwrap_or(0))
        };
        Self {
            record_lock_duration_ms: number("share.record.lock.duration.ms"),
            delivery_count_limit: i16::try_from(number("share.delivery.count.limit")).unwrap_or(i16::MAX),
            max_record_locks: number("share.partition.max.record.locks"),
            is_record_limit: text("share.acquire.mode") == "record_limit",
            read_committed: text("share.isolation.level") == "read_committed",
            renew_enabled: text("share.renew.acknowledge.enable") == "true",
            retry_backoff_ms: number("share.retry.backoff.ms"),
            retry_backoff_max_ms: number("share.retry.backoff.max.ms"),
            delay_by_timestamp: text("share.delay.by.timestamp") == "true",
            dead_letter_topic: Some(text(DEAD_LETTER_TOPIC).to_owned()).filter(|name| !name.is_empty()),
            copy_record: text("errors.deadletterqueue.copy.record.enable") == "true",
        }
    }
}

fn find(name: &str) -> &'static GroupSetting {
    SETTINGS.iter().find(|setting| setting.name == name).expect("the table has the name")
}
