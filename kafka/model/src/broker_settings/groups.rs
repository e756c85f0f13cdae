// SPDX-License-Identifier: Apache-2.0
//! The settings of consumer groups (KIP-848): those of brokers (`GroupCoordinatorConfig`), and those that override them for
//! one group (`GroupConfig`).

use std::collections::BTreeMap;

use super::{BrokerSetting, no_effect, obeyed};
use crate::SettingKind;

/// A number that can be set for one group, and the broker settings with its default and its bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupSetting {
    /// Kafka's name.
    pub name: &'static str,
    /// Also has the type and the documentation.
    pub default: BrokerSetting,
    pub min: BrokerSetting,
    pub max: BrokerSetting,
}

/// Ordered by name.
pub const GROUP_SETTINGS: &[GroupSetting] =
    &[GroupSetting::ASSIGNMENT_INTERVAL, GroupSetting::HEARTBEAT_INTERVAL, GroupSetting::SESSION_TIMEOUT];

impl GroupSetting {
    pub const ASSIGNMENT_INTERVAL: Self = Self {
        name: "consumer.assignment.interval.ms",
        default: obeyed(
            "group.consumer.assignment.interval.ms",
            SettingKind::int_from(0),
            "1000",
            "Minimum time between two target assignments of a consumer group.",
        ),
        min: obeyed(
            "group.consumer.min.assignment.interval.ms",
            SettingKind::int_from(0),
            "0",
            "Lowest consumer.assignment.interval.ms of a group.",
        ),
        max: obeyed(
            "group.consumer.max.assignment.interval.ms",
            SettingKind::int_from(0),
            "15000",
            "Highest consumer.assignment.interval.ms of a group.",
        ),
    };
    pub const HEARTBEAT_INTERVAL: Self = Self {
        name: "consumer.heartbeat.interval.ms",
        default: obeyed(
            "group.consumer.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Longest heartbeat interval in a consumer group. It is shorter during a rebalance, and while the broker has \
             few members.",
        ),
        min: obeyed(
            "group.consumer.min.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Lowest consumer.heartbeat.interval.ms of a group.",
        ),
        max: obeyed(
            "group.consumer.max.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "15000",
            "Highest consumer.heartbeat.interval.ms of a group.",
        ),
    };
    pub const SESSION_TIMEOUT: Self = Self {
        name: "consumer.session.timeout.ms",
        default: obeyed(
            "group.consumer.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "A member of a consumer group is removed after this time without a heartbeat.",
        ),
        min: obeyed(
            "group.consumer.min.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "Lowest consumer.session.timeout.ms of a group.",
        ),
        max: obeyed(
            "group.consumer.max.session.timeout.ms",
            SettingKind::int_from(1),
            "60000",
            "Highest consumer.session.timeout.ms of a group.",
        ),
    };
}

pub(super) const ASSIGNOR_OFFLOAD: BrokerSetting = no_effect(
    "group.consumer.assignor.offload.enable",
    SettingKind::Boolean,
    "true",
    "Whether assignments are computed in the background.",
    "large assignments always are",
);
pub(super) const ASSIGNORS: BrokerSetting = obeyed(
    "group.consumer.assignors",
    SettingKind::ListOf(&["uniform", "range"]),
    "uniform,range",
    "The assignors that members of consumer groups can choose. The first one is the default.",
);
pub(super) const MAX_SIZE: BrokerSetting = obeyed(
    "group.consumer.max.size",
    SettingKind::int_from(1),
    "2147483647",
    "Maximum number of members of a consumer group.",
);
pub(super) const MIGRATION_POLICY: BrokerSetting = obeyed(
    "group.consumer.migration.policy",
    SettingKind::OneOfAnyCase(&["bidirectional", "upgrade", "downgrade", "disabled"]),
    "bidirectional",
    "How a group with members can change its type: upgrade (classic to consumer), downgrade, bidirectional or disabled.",
);
pub(super) const REGEX_REFRESH_INTERVAL: BrokerSetting = obeyed(
    "group.consumer.regex.refresh.interval.ms",
    SettingKind::int_from(10_000),
    "600000",
    "Interval at which regular expressions are matched against all topics, so that changes of ACLs take effect.",
);
pub(super) const REBALANCE_PROTOCOLS: BrokerSetting = obeyed(
    "group.coordinator.rebalance.protocols",
    SettingKind::ListOf(&["classic", "consumer", "share", "streams"]),
    "classic,consumer",
    "The enabled group protocols. The list must have classic; share and streams have no effect.",
);

/// Checks the values in effect for a group against the broker's bounds and each other. Each setting is valid alone.
///
/// # Errors
/// What has to change.
pub fn check_group_settings(group: &BTreeMap<String, String>, broker: &BTreeMap<String, String>) -> Result<(), String> {
    let number = |text: &str| text.trim().parse::<i64>().unwrap_or_default();
    let of_broker = |setting: &BrokerSetting| (setting.name, number(value(setting, broker)));
    let of_group = |setting: &GroupSetting| {
        group.get(setting.name).map_or_else(|| of_broker(&setting.default), |own| (setting.name, number(own)))
    };
    for setting in GROUP_SETTINGS {
        let (name, value) = of_group(setting);
        let ((min_name, min), (max_name, max)) = (of_broker(&setting.min), of_broker(&setting.max));
        if !(min..=max).contains(&value) {
            return Err(format!("{name} ({value}) must be from {min_name} ({min}) to {max_name} ({max})"));
        }
    }
    let (interval_name, interval) = of_group(&GroupSetting::HEARTBEAT_INTERVAL);
    let (timeout_name, timeout) = of_group(&GroupSetting::SESSION_TIMEOUT);
    if interval >= timeout {
        return Err(format!("{interval_name} ({interval}) must be below {timeout_name} ({timeout})"));
    }
    Ok(())
}

/// The part of [`super::check_broker_settings`] that concerns groups.
pub(super) fn check(broker: &BTreeMap<String, String>) -> Result<(), String> {
    if value(&ASSIGNORS, broker).trim().is_empty() {
        return Err(format!("{} must not be empty", ASSIGNORS.name));
    }
    if !value(&REBALANCE_PROTOCOLS, broker).split(',').any(|protocol| protocol.trim() == "classic") {
        return Err(format!("{} must have classic", REBALANCE_PROTOCOLS.name));
    }
    check_group_settings(&BTreeMap::new(), broker)
}

fn value<'a>(setting: &BrokerSetting, broker: &'a BTreeMap<String, String>) -> &'a str {
    broker.get(setting.name).map_or(setting.default, String::as_str)
}

#[cfg(test)]
mod tests {
    use super::super::check_broker_settings;

    #[test]
    fn contradicting_settings_are_refused() {
        let (timeout, min) = ("group.consumer.session.timeout.ms", "group.consumer.min.session.timeout.ms");
        let check = |settings: &[(&str, &str)]| {
            check_broker_settings(&settings.iter().map(|&(name, value)| (name.into(), value.into())).collect())
        };
        assert_eq!(check(&[(timeout, "5001"), (min, "5001")]), Ok(()));
        for (settings, expected) in [
            (&[(timeout, "44999")][..], "min.session.timeout.ms (45000)"),
            (&[(timeout, "60001")], "max.session.timeout.ms (60000)"),
            (&[(timeout, "5000"), (min, "1")], "heartbeat.interval.ms (5000) must be below"),
            (&[("group.consumer.assignors", " ")], "must not be empty"),
            (&[("group.coordinator.rebalance.protocols", "consumer")], "must have classic"),
        ] {
            assert!(check(settings).is_err_and(|error| error.contains(expected)), "{settings:?}");
        }
    }
}
