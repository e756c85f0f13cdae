// SPDX-License-Identifier: Apache-2.0
//! The settings for groups: the broker-wide settings (`GroupCoordinatorConfig`), and the settings that override them
//! for a single group (`GroupConfig`).

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::setting::{BrokerSetting, GroupSetting, no_effect, obeyed};
use super::share_groups;
use crate::SettingKind;

/// Ordered by name.
pub static GROUP_SETTINGS: LazyLock<Vec<GroupSetting>> = LazyLock::new(|| {
    let mut settings = [SETTINGS, share_groups::SETTINGS].concat();
    settings.sort_unstable_by_key(|setting| setting.name);
    settings
});

/// Those of consumer and streams groups.
const SETTINGS: &[GroupSetting] = &[
    GroupSetting {
        name: "consumer.assignment.interval.ms",
        default: obeyed(
            "group.consumer.assignment.interval.ms",
            SettingKind::int_from(0),
            "1000",
            "Minimum time between two target assignments of a consumer group.",
        )
        .dynamic(),
        min: Some(obeyed(
            "group.consumer.min.assignment.interval.ms",
            SettingKind::int_from(0),
            "0",
            "Lowest consumer.assignment.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.consumer.max.assignment.interval.ms",
            SettingKind::int_from(0),
            "15000",
            "Highest consumer.assignment.interval.ms of a group.",
        )),
    },
    GroupSetting {
        name: "consumer.heartbeat.interval.ms",
        default: obeyed(
            "group.consumer.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Longest heartbeat interval in a consumer group. It is shorter during a rebalance, and while the broker has \
             few members.",
        ),
        min: Some(obeyed(
            "group.consumer.min.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Lowest consumer.heartbeat.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.consumer.max.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "15000",
            "Highest consumer.heartbeat.interval.ms of a group.",
        )),
    },
    GroupSetting {
        name: "consumer.session.timeout.ms",
        default: obeyed(
            "group.consumer.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "A member of a consumer group is removed after this time without a heartbeat.",
        ),
        min: Some(obeyed(
            "group.consumer.min.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "Lowest consumer.session.timeout.ms of a group.",
        )),
        max: Some(obeyed(
            "group.consumer.max.session.timeout.ms",
            SettingKind::int_from(1),
            "60000",
            "Highest consumer.session.timeout.ms of a group.",
        )),
    },
    GroupSetting {
        name: "streams.acceptable.recovery.lag",
        default: obeyed(
            "group.streams.acceptable.recovery.lag",
            SettingKind::Long { min: 0 },
            "10000",
            "Lag in records up to which a member regards a warm-up task as caught up.",
        ),
        min: None,
        max: None,
    },
    GroupSetting {
        name: "streams.assignment.interval.ms",
        default: obeyed(
            "group.streams.assignment.interval.ms",
            SettingKind::int_from(0),
            "1000",
            "Minimum time between two target assignments of a streams group.",
        )
        .dynamic(),
        min: Some(obeyed(
            "group.streams.min.assignment.interval.ms",
            SettingKind::int_from(0),
            "0",
            "Lowest streams.assignment.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.streams.max.assignment.interval.ms",
            SettingKind::int_from(0),
            "15000",
            "Highest streams.assignment.interval.ms of a group.",
        )),
    },
    GroupSetting {
        name: "streams.assignor.name",
        default: obeyed(
            "group.streams.assignors",
            SettingKind::OneOf(&["sticky"]),
            "sticky",
            "The assignor of streams groups. There is only sticky.",
        ),
        min: None,
        max: None,
    },
    GroupSetting {
        name: "streams.assignor.offload.enable",
        default: no_effect(
            "group.streams.assignor.offload.enable",
            SettingKind::Boolean,
            "true",
            "Whether assignments are computed in the background.",
            "large assignments are always computed in the background",
        ),
        min: None,
        max: None,
    },
    GroupSetting {
        name: "streams.heartbeat.interval.ms",
        default: obeyed(
            "group.streams.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Longest heartbeat interval in a streams group. It is shorter during a rebalance, and while the broker has \
             few members.",
        ),
        min: Some(obeyed(
            "group.streams.min.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "5000",
            "Lowest streams.heartbeat.interval.ms of a group.",
        )),
        max: Some(obeyed(
            "group.streams.max.heartbeat.interval.ms",
            SettingKind::int_from(1),
            "15000",
            "Highest streams.heartbeat.interval.ms of a group.",
        )),
    },
    GroupSetting {
        name: "streams.initial.rebalance.delay.ms",
        default: obeyed(
            "group.streams.initial.rebalance.delay.ms",
            SettingKind::int_from(0),
            "3000",
            "Wait for members before the first assignment of a streams group.",
        ),
        min: None,
        max: None,
    },
    GroupSetting {
        name: "streams.num.standby.replicas",
        default: obeyed(
            "group.streams.num.standby.replicas",
            SettingKind::int_from(0),
            "0",
            "Number of standby copies of each task with state.",
        ),
        min: None,
        max: Some(obeyed(
            "group.streams.max.standby.replicas",
            SettingKind::int_from(0),
            "2",
            "Highest streams.num.standby.replicas of a group.",
        )),
    },
    GroupSetting {
        name: "streams.num.warmup.replicas",
        default: no_effect(
            "group.streams.num.warmup.replicas",
            SettingKind::int_from(0),
            "2",
            "Maximum number of warm-up tasks of a streams group.",
            "the assignor uses no warm-up tasks",
        ),
        min: None,
        max: Some(no_effect(
            "group.streams.max.warmup.replicas",
            SettingKind::int_from(0),
            "20",
            "Highest streams.num.warmup.replicas of a group.",
            "the assignor uses no warm-up tasks",
        )),
    },
    GroupSetting {
        name: "streams.rack.aware.assignment.tags",
        default: obeyed(
            "group.streams.rack.aware.assignment.tags",
            SettingKind::Names,
            "",
            "Client tags without which a member of a streams group logs a warning. The assignor does not use them.",
        ),
        min: None,
        max: None,
    },
    GroupSetting {
        name: "streams.session.timeout.ms",
        default: obeyed(
            "group.streams.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "A member of a streams group is removed after this time without a heartbeat.",
        ),
        min: Some(obeyed(
            "group.streams.min.session.timeout.ms",
            SettingKind::int_from(1),
            "45000",
            "Lowest streams.session.timeout.ms of a group.",
        )),
        max: Some(obeyed(
            "group.streams.max.session.timeout.ms",
            SettingKind::int_from(1),
            "60000",
            "Highest streams.session.timeout.ms of a group.",
        )),
    },
    GroupSetting {
        name: "streams.task.offset.interval.ms",
        default: obeyed(
            "group.streams.task.offset.interval.ms",
            SettingKind::int_from(1),
            "60000",
            "Interval at which the members of a streams group report the offsets of their tasks.",
        ),
        min: Some(obeyed(
            "group.streams.min.task.offset.interval.ms",
            SettingKind::int_from(1),
            "15000",
            "Lowest streams.task.offset.interval.ms of a group.",
        )),
        max: None,
    },
];

/// The settings that no group can override.
const BROKER_ONLY: &[BrokerSetting] = &[
    ASSIGNORS,
    REBALANCE_PROTOCOLS,
    no_effect(
        "group.consumer.assignor.offload.enable",
        SettingKind::Boolean,
        "true",
        "Whether assignments are computed in the background.",
        "large assignments are always computed in the background",
    ),
    obeyed(
        "group.consumer.max.size",
        SettingKind::int_from(1),
        "2147483647",
        "Maximum number of members of a consumer group.",
    ),
    obeyed(
        "group.consumer.migration.policy",
        SettingKind::OneOfAnyCase(&["bidirectional", "upgrade", "downgrade", "disabled"]),
        "bidirectional",
        "How a group with members can change its type: upgrade (classic to consumer), downgrade, bidirectional or \
         disabled.",
    ),
    obeyed(
        "group.consumer.regex.refresh.interval.ms",
        SettingKind::int_from(10_000),
        "600000",
        "Interval at which regular expressions are matched against all topics, so that changes of ACLs take effect.",
    ),
    obeyed(
        "group.initial.rebalance.delay.ms",
        SettingKind::int_from(i32::MIN),
        "3000",
        "Wait for members in a classic group's first rebalance.",
    )
    .at_least(0),
    obeyed(
        "group.max.session.timeout.ms",
        SettingKind::int_from(1),
        "1800000",
        "Maximum session timeout of members with the classic protocol.",
    ),
    obeyed("group.max.size", SettingKind::int_from(1), "2147483647", "Maximum number of members of a classic group."),
    obeyed(
        "group.min.session.timeout.ms",
        SettingKind::int_from(i32::MIN),
        "6000",
        "Minimum session timeout of members with the classic protocol.",
    )
    .at_least(0),
    obeyed(
        "group.streams.max.size",
        SettingKind::int_from(1),
        "2147483647",
        "Maximum number of members of a streams group.",
    ),
    no_effect(
        "group.streams.topology.description.plugin.class",
        SettingKind::Text,
        "",
        "Java class that stores descriptions of topologies (KIP-1331).",
        "brokers load no plugins",
    ),
];
const ASSIGNORS: BrokerSetting = obeyed(
    "group.consumer.assignors",
    SettingKind::ListOf(&["uniform", "range"]),
    "uniform,range",
    "The assignors that members of consumer groups can choose. The first one is the default.",
);
const REBALANCE_PROTOCOLS: BrokerSetting = obeyed(
    "group.coordinator.rebalance.protocols",
    SettingKind::ListOf(&["classic", "consumer", "share", "streams"]),
    "classic,consumer,streams",
    "The enabled group protocols. The list must have classic; share has no effect.",
);

impl GroupSetting {
    pub fn find(name: &str) -> Option<&'static Self> {
        GROUP_SETTINGS.iter().find(|setting| setting.name == name)
    }
}

/// All broker settings that concern groups.
pub(super) fn broker_settings() -> impl Iterator<Item = BrokerSetting> {
    let defaults_and_bounds = GROUP_SETTINGS.iter().flat_map(|one| [one.broker_default(), one.min, one.max]).flatten();
    defaults_and_bounds.chain(BROKER_ONLY.iter().chain(share_groups::BROKER_ONLY).copied())
}

/// Checks the values in effect for a group against the broker's bounds and each other. Each setting is valid alone.
///
/// # Errors
/// Returns a message that says what to change if a value is outside the broker's bounds, or if a heartbeat interval is
/// too long for its session timeout.
pub fn check_group_settings(group: &BTreeMap<String, String>, broker: &BTreeMap<String, String>) -> Result<(), String> {
    let number = |text: &str| text.trim().parse::<i64>().unwrap_or_default();
    let of_broker = |setting: &BrokerSetting| (setting.name, number(setting.value_in(broker)));
    let of_group = |setting: &GroupSetting| {
        group.get(setting.name).map_or_else(|| of_broker(&setting.default), |own| (setting.name, number(own)))
    };
    for setting in GROUP_SETTINGS.iter() {
        let (name, value) = of_group(setting);
        let (min, max) = (setting.min.as_ref().map(of_broker), setting.max.as_ref().map(of_broker));
        let too_low = min.filter(|(_, min)| value < *min).map(|bound| (bound, "below", "greater"));
        let too_high = max.filter(|(_, max)| value > *max).map(|bound| (bound, "above", "less"));
        if let Some(((bound_name, bound), side, relation)) = too_low.or(too_high) {
            let allowed = match min.zip(max) {
                Some(((_, min), (_, max))) => format!("in the range {min} to {max} inclusive"),
                None => format!("{relation} than or equal to {bound}"),
            };
            return Err(format!("{name} must be {allowed}. The value {value} is {side} {bound_name} ({bound})"));
        }
    }
    // A value outside of its bounds is the more specific error, so this check comes second.
    for setting in GROUP_SETTINGS.iter() {
        if let Some(group_type) = setting.name.strip_suffix(".heartbeat.interval.ms") {
            let session = GroupSetting::find(&format!("{group_type}.session.timeout.ms"));
            let session = session.expect("each type of group has a session timeout");
            let ((name, value), (source, timeout)) = (of_group(setting), of_group(session));
            if value >= timeout {
                // The owner of a group may change the group's timeout, but perhaps not the brokers' default for it.
                let timeout_name = if group.is_empty() { source } else { session.name };
                return Err(format!("{timeout_name} must be greater than {name} ({value}), but is {timeout}"));
            }
        }
    }
    Ok(())
}

/// The part of [`super::check_broker_settings`] that concerns groups.
pub(super) fn check(broker: &BTreeMap<String, String>) -> Result<(), String> {
    if ASSIGNORS.value_in(broker).trim().is_empty() {
        return Err(format!("{} must not be empty", ASSIGNORS.name));
    }
    if !REBALANCE_PROTOCOLS.value_in(broker).split(',').any(|protocol| protocol.trim() == "classic") {
        return Err(format!("{} must have classic", REBALANCE_PROTOCOLS.name));
    }
    check_group_settings(&BTreeMap::new(), broker)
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
            (&[(timeout, "5000"), (min, "1")], "heartbeat.interval.ms (5000), but is"),
            (&[("group.streams.num.standby.replicas", "3")], "max.standby.replicas (2)"),
            (
                &[("group.streams.session.timeout.ms", "5000"), ("group.streams.min.session.timeout.ms", "1")],
                "streams.heartbeat.interval.ms (5000), but is",
            ),
            (&[("group.consumer.assignors", " ")], "must not be empty"),
            (&[("group.coordinator.rebalance.protocols", "consumer")], "must have classic"),
        ] {
            assert!(check(settings).is_err_and(|error| error.contains(expected)), "{settings:?}");
        }
    }
}
