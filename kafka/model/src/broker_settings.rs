// SPDX-License-Identifier: Apache-2.0
//! The table of broker settings, under Kafka's names. The broker settings that provide the defaults of topic settings
//! are listed in [`TopicSettings::descriptions`], and Kafka's remaining settings in [`UnusedSetting::all`].

mod balancing;
mod client_metrics;
mod general;
mod groups;
mod setting;
mod share_groups;
mod tiering;
mod unused;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

pub use self::balancing::{BALANCE_MIN_LOAD, BALANCE_TIME_DIVISOR};
pub use self::general::CORDONED_LOG_DIRS;
pub use self::groups::{GROUP_SETTINGS, check_group_settings};
pub use self::setting::{BrokerSetting, DynamicScope, GroupSetting};
pub use self::share_groups::{DEAD_LETTER_TOPIC, ShareGroupConfig};
pub use self::tiering::{
    ADOPT_STALL_ID, BACKUP_ENABLE, BACKUP_HISTORY, DELETED_TOPIC_RETENTION, PURGE_TOPIC, RESTORE_TOPIC,
    RESUME_STALL_ID, RETENTION_PAUSED, SPARSE_HISTORY, SPARSE_INTERVAL, TIERED_STORAGE_ENABLE,
};
pub use self::unused::{Treatment, UnusedSetting};
use crate::{SettingKind, SettingSupport, TopicSettings};

/// Topic settings that the controller applies, so that all brokers need the same default.
const CONTROLLER_SETTINGS: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];

/// The type of a broker setting that can be changed without a restart, and where; `None` if it cannot.
pub fn dynamic_broker_setting(name: &str) -> Option<(SettingKind, DynamicScope)> {
    if let Some(setting) = BrokerSetting::find(name) {
        if let Some(scope) = setting.dynamic {
            return Some((setting.kind, scope));
        }
    } else if let Some(UnusedSetting { treatment: Treatment::IgnoredDynamic(kind), .. }) = UnusedSetting::find(name) {
        return Some((kind, DynamicScope::EachBroker));
    }
    let (topic, synonym) = TopicSettings::descriptions().iter().find_map(|topic| {
        let first = topic.broker_settings.first().filter(|synonym| synonym.name == name)?;
        Some((topic, first))
    })?;
    let is_for_all = CONTROLLER_SETTINGS.contains(&topic.name);
    Some((synonym.kind(topic.kind), if is_for_all { DynamicScope::AllBrokers } else { DynamicScope::EachBroker }))
}

/// Checks settings of a broker that depend on each other. Each of them is valid alone.
///
/// # Errors
/// Returns a message that says what to change if `replica.fetch.wait.max.ms` exceeds `replica.lag.time.max.ms`, or if
/// the settings for groups contradict each other.
pub fn check_broker_settings(settings: &BTreeMap<String, String>) -> Result<(), String> {
    let value = |name: &str| {
        let default = BROKER_SETTINGS.iter().find(|setting| setting.name == name).map(|setting| setting.default);
        settings.get(name).map(String::as_str).or(default).and_then(|value| value.trim().parse::<i64>().ok())
    };
    let (wait, lag) = ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms");
    match (value(wait), value(lag)) {
        // A follower without new records would leave the ISR (`KafkaConfig.validateValues`).
        (Some(waits), Some(lags)) if waits > lags => Err(format!("{wait} ({waits}) must not be above {lag} ({lags})")),
        _ => groups::check(settings),
    }
}

/// All settings of brokers that are not defaults of topic settings, ordered by name. `log.segment.delete.delay.ms` is
/// both.
pub static BROKER_SETTINGS: LazyLock<Vec<BrokerSetting>> = LazyLock::new(|| {
    let mut settings: Vec<_> = general::SETTINGS.iter().copied().chain(groups::broker_settings()).collect();
    settings.extend_from_slice(balancing::SETTINGS);
    settings.extend_from_slice(client_metrics::SETTINGS);
    settings.extend_from_slice(tiering::SETTINGS);
    settings.sort_unstable_by_key(|setting| setting.name);
    settings
});

impl BrokerSetting {
    /// The entry of [`BROKER_SETTINGS`] with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        let at = BROKER_SETTINGS.binary_search_by_key(&name, |setting| setting.name).ok()?;
        Some(&BROKER_SETTINGS[at])
    }
}

/// Tells the user that brokers accept a setting, but do not use it as it is written. The text follows the setting's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SettingNotice {
    /// The setting has no effect, for this reason.
    NoEffect(&'static str),
    /// Brokers use this number instead.
    Clamped(i64),
}

impl SettingNotice {
    /// The notice for a broker setting with an accepted value; `None` if brokers obey it.
    pub fn of(name: &str, value: &str) -> Option<Self> {
        let of_topics = || {
            let mut topics = TopicSettings::descriptions().iter();
            Some(topics.find(|topic| topic.broker_settings.iter().any(|synonym| synonym.name == name))?.support)
        };
        match BrokerSetting::find(name).map(|setting| setting.support).or_else(of_topics) {
            Some(SettingSupport::NoEffect(reason)) => Some(Self::NoEffect(reason)),
            Some(SettingSupport::Clamped { .. }) => {
                let used = BrokerSetting::find(name)?.number(value)?;
                (value.trim().parse::<i64>() != Ok(used)).then_some(Self::Clamped(used))
            }
            Some(_) => None,
            None => UnusedSetting::find(name).map(|setting| Self::NoEffect(setting.reason)),
        }
    }

    /// One sentence for each of these accepted broker settings that has a notice.
    pub fn sentences(settings: &BTreeMap<String, String>) -> Vec<String> {
        settings.iter().filter_map(|(name, value)| Some(format!("{name} {}", Self::of(name, value)?))).collect()
    }
}

impl fmt::Display for SettingNotice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoEffect(reason) => write!(formatter, "has no effect: {reason}"),
            Self::Clamped(used) => write!(formatter, "counts as {used}, the nearest value that brokers support"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_defaults_are_valid() {
        assert!(BROKER_SETTINGS.is_sorted_by(|one, next| one.name < next.name));
        for setting in BROKER_SETTINGS.iter() {
            assert_eq!(setting.kind.normalize(setting.default).as_deref(), Ok(setting.default), "{}", setting.name);
        }
    }

    #[test]
    fn a_setting_that_is_only_dynamic_has_its_default_in_the_configuration() {
        let setting = BROKER_SETTINGS.iter().find(|setting| setting.name == CORDONED_LOG_DIRS).expect("in the table");
        assert_eq!(setting.normalize(""), Ok(String::new()));
        assert!(setting.normalize("*").is_err_and(|error| error.contains("odradek broker alter")));
    }

    #[test]
    fn only_settings_that_are_not_used_as_written_have_a_notice() {
        for name in ["broker.session.timeout.ms", "num.io.threads", "log.preallocate", "rsm.config.dir"] {
            assert!(matches!(SettingNotice::of(name, "1"), Some(SettingNotice::NoEffect(_))), "{name}");
        }
        for name in ["num.replica.fetchers", "log.retention.ms", "log.segment.delete.delay.ms", "no.such"] {
            assert_eq!(SettingNotice::of(name, "64"), None, "{name}");
        }
        assert_eq!(SettingNotice::of("num.replica.fetchers", "65"), Some(SettingNotice::Clamped(64)));
    }

    #[test]
    fn followers_do_not_wait_for_longer_than_they_may_lag() {
        let check = |wait: &str| {
            let setting = ("replica.fetch.wait.max.ms".to_owned(), wait.to_owned());
            check_broker_settings(&BTreeMap::from([setting]))
        };
        assert_eq!((check_broker_settings(&BTreeMap::new()), check("30000")), (Ok(()), Ok(())));
        assert!(check("30001").is_err_and(|error| error.contains("replica.lag.time.max.ms (30000)")));
    }

    #[test]
    fn defaults_of_topics_are_dynamic_by_their_first_name() {
        let scope = |name| dynamic_broker_setting(name).map(|(_, scope)| scope);
        assert_eq!(scope("log.retention.ms"), Some(DynamicScope::EachBroker));
        assert_eq!(scope("log.retention.hours"), None);
        assert_eq!(scope("min.insync.replicas"), Some(DynamicScope::AllBrokers));
        assert_eq!(scope("follower.replication.throttled.rate"), Some(DynamicScope::EachBroker));
        assert_eq!(scope(CORDONED_LOG_DIRS), Some(DynamicScope::SingleBroker));
        assert_eq!((scope("num.partitions"), scope("no.such")), (None, None));
    }
}
