// SPDX-License-Identifier: Apache-2.0
//! Parses the broker's settings, which use Kafka's names.
use std::collections::BTreeMap;
use std::time::Duration;

use odradek_model::{
    BROKER_SETTINGS, BrokerSetting, SettingNotice, TopicDefaults, TopicOverrides, TopicSettings, UnusedSetting,
    check_broker_settings,
};
use odradek_security::acl::AuthorizerSettings;

/// Why settings are invalid.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum SettingsError {
    /// Neither Kafka 4.4 nor Odradek has the setting.
    #[error("unknown broker setting {name:?}; supported: {known}")]
    Unknown {
        /// The given name.
        name: String,
        /// All supported names.
        known: String,
    },
    /// An [`UnusedSetting`] has a value that is invalid, or that would be unsafe to ignore.
    #[error("broker setting {name}: {reason}")]
    Rejected {
        /// The given name.
        name: String,
        /// Why it is rejected.
        reason: String,
    },
    /// The value is invalid.
    #[error("broker setting {name}: {value:?} {allowed}")]
    Value {
        /// The setting.
        name: String,
        /// The given value.
        value: String,
        /// The allowed values.
        allowed: String,
    },
    /// Two settings contradict each other.
    #[error("broker settings: {0}")]
    Conflict(String),
    /// An invalid default of a topic setting.
    #[error("broker setting {name}: {error}")]
    Topic {
        /// The broker's name of the setting.
        name: String,
        /// Why the value is invalid.
        error: String,
    },
}

/// Parsed broker settings.
#[derive(Debug, Clone)]
pub struct BrokerSettings {
    /// The configured settings as text.
    pub configured: BTreeMap<String, String>,
    /// Broker-wide defaults of topic settings, e.g. from `log.*`.
    pub topic_defaults: TopicDefaults,
    values: BTreeMap<&'static str, String>,
    numbers: BTreeMap<&'static str, i64>,
    authorizer: Option<AuthorizerSettings>,
}

impl BrokerSettings {
    /// Parses settings by Kafka's names.
    ///
    /// # Errors
    /// Fails if a setting is unknown or unsafe to ignore, has an invalid value, or conflicts with another setting.
    pub fn parse(configured: BTreeMap<String, String>) -> Result<Self, SettingsError> {
        let (mut values, mut numbers) = (BTreeMap::new(), BTreeMap::new());
        for setting in BROKER_SETTINGS.iter() {
            let value = configured.get(setting.name).map_or(setting.default, String::as_str);
            values.insert(setting.name, normalize(setting, value)?);
            if let Some(number) = setting.number(value) {
                numbers.insert(setting.name, number);
            }
        }
        for (name, value) in &configured {
            if !names().any(|known| known == name.as_str()) {
                check_unused(name, value)?;
            }
        }
        check_broker_settings(&configured).map_err(SettingsError::Conflict)?;
        let topic_defaults = TopicDefaults::from_broker_settings(&configured)
            .map_err(|(name, error)| SettingsError::Topic { name: name.to_owned(), error: error.to_string() })?;
        // Otherwise the controller would refuse each new topic.
        TopicSettings::resolve(&TopicOverrides::new(), &topic_defaults)
            .and_then(|defaults| defaults.check_consistency())
            .map_err(|error| SettingsError::Topic { name: "log.cleaner.*".to_owned(), error: error.to_string() })?;
        let authorizer = authorizer(&values);
        Ok(Self { configured, topic_defaults, values, numbers, authorizer })
    }

    /// One sentence for each configured setting that the broker does not use as it is written.
    pub fn notices(&self) -> Vec<String> {
        SettingNotice::sentences(&self.configured)
    }

    /// The value of a number setting.
    ///
    /// # Panics
    /// If the table has no such setting.
    pub fn number(&self, name: &str) -> i64 {
        *self.numbers.get(name).unwrap_or_else(|| panic!("{name} is not in the table of broker settings"))
    }

    /// The value of a setting as Kafka writes it.
    ///
    /// # Panics
    /// If the table has no such setting.
    pub fn text(&self, name: &str) -> &str {
        &self.values[name]
    }

    /// The value of a number setting, if it is configured.
    pub fn configured_number(&self, name: &str) -> Option<i64> {
        self.configured.contains_key(name).then(|| self.number(name))
    }

    /// The value of a setting whose name ends in `.ms`.
    pub fn time(&self, name: &str) -> Duration {
        Duration::from_millis(self.number(name).max(0) as u64)
    }

    /// How requests are authorized; `None` if all clients have full access (`authorizer.class.name` is empty).
    pub fn authorizer(&self) -> Option<&AuthorizerSettings> {
        self.authorizer.as_ref()
    }

    /// `auto.create.topics.enable`
    pub fn auto_create_topics(&self) -> bool {
        self.number("auto.create.topics.enable") != 0
    }
}

impl Default for BrokerSettings {
    fn default() -> Self {
        Self::parse(BTreeMap::new()).expect("a test checks that the defaults are valid")
    }
}

/// The value as Kafka writes it.
fn normalize(setting: &BrokerSetting, text: &str) -> Result<String, SettingsError> {
    setting.normalize(text).map_err(|allowed| SettingsError::Value {
        name: setting.name.to_owned(),
        value: text.chars().take(100).collect(),
        allowed,
    })
}

/// Checks a setting that is not among [`names`].
fn check_unused(name: &str, value: &str) -> Result<(), SettingsError> {
    let shown: String = name.chars().take(100).collect();
    let Some(setting) = UnusedSetting::find(name) else {
        let mut known: Vec<_> = names().collect();
        known.sort_unstable();
        return Err(SettingsError::Unknown { name: shown, known: known.join(", ") });
    };
    setting.check(value).map_err(|reason| SettingsError::Rejected { name: shown, reason })
}

/// The settings of the authorizer, if there is one.
fn authorizer(values: &BTreeMap<&'static str, String>) -> Option<AuthorizerSettings> {
    let value = |name| values.get(name).map_or_default(String::as_str);
    (!value("authorizer.class.name").is_empty()).then(|| AuthorizerSettings {
        super_users: value("super.users").split(';').filter_map(|principal| principal.parse().ok()).collect(),
        allow_without_acl: value("allow.everyone.if.no.acl.found") == "true",
    })
}

/// The names of all settings but the unused ones.
fn names() -> impl Iterator<Item = &'static str> {
    let topic_defaults = TopicSettings::descriptions().iter().flat_map(|topic| topic.broker_settings);
    BROKER_SETTINGS.iter().map(|setting| setting.name).chain(topic_defaults.map(|synonym| synonym.name))
}

#[cfg(test)]
mod tests {
    use odradek_model::Principal;

    use super::*;

    fn parse(name: &str, value: &str) -> Result<BrokerSettings, SettingsError> {
        BrokerSettings::parse(BTreeMap::from([(name.to_owned(), value.to_owned())]))
    }

    #[test]
    fn settings_have_defaults() {
        assert_eq!(BrokerSettings::default().number("num.partitions"), 1);
        assert!(BrokerSettings::default().auto_create_topics());
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let error = parse("num.partition", "3").unwrap_err().to_string();
        assert!(error.contains("\"num.partition\"") && error.contains("num.partitions"), "{error}");
        let error = parse("num.partitions", "0").unwrap_err().to_string();
        assert!(error.contains("num.partitions") && error.contains("from 1 to"), "{error}");
        let error = parse("log.cleaner.enable", "false").unwrap_err().to_string();
        assert!(error.contains("log.cleaner.enable") && error.contains("must be true"), "{error}");
        for value in ["soon", "0"] {
            let error = parse("log.retention.ms", value).unwrap_err().to_string();
            assert!(error.contains("log.retention.ms") && error.contains(value), "{error}");
        }
        let error = parse("replica.lag.time.max.ms", "499").unwrap_err().to_string();
        assert!(error.contains("replica.fetch.wait.max.ms (500)"), "{error}");
    }

    #[test]
    fn an_unused_setting_is_accepted_with_a_notice_unless_that_is_unsafe() {
        for (name, value) in [
            ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector"),
            ("controlled.shutdown.enable", "false"),
            ("ssl.enabled.protocols", "TLSv1.3, TLSv1.2"),
        ] {
            let notices = parse(name, value).unwrap().notices();
            assert!(notices[0].starts_with(&format!("{name} has no effect: ")), "{notices:?}");
        }
        for name in ["create.topic.policy.class.name", "listener.name.a.ssl.key.password", "broker.session.timeout.ms"]
        {
            let error = parse(name, "hunter2").unwrap_err().to_string();
            assert!(error.starts_with(&format!("broker setting {name}: ")) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn a_number_that_kafka_accepts_counts_as_the_nearest_supported_one() {
        for (name, value, expected) in [
            ("group.min.session.timeout.ms", "0", 0),
            ("offsets.topic.segment.bytes", "1024", 1_048_576),
            ("num.replica.fetchers", "300", 64),
            ("connections.max.idle.ms", "5", 1000),
            ("connections.max.idle.ms", "-1", -1),
            ("log.cleaner.io.max.bytes.per.second", "1.7976931348623157E308", i64::MAX),
        ] {
            assert_eq!(parse(name, value).unwrap().number(name), expected, "{name}={value}");
        }
    }

    #[test]
    fn contradicting_defaults_of_topics_are_refused() {
        let lags = [("log.cleaner.min.compaction.lag.ms", "9"), ("log.cleaner.max.compaction.lag.ms", "8")];
        let given = lags.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let error = BrokerSettings::parse(BTreeMap::from(given)).unwrap_err().to_string();
        assert!(error.contains("min.compaction.lag.ms (9)"), "{error}");
    }

    #[test]
    fn only_kafkas_authorizer_is_supported() {
        let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let given = [("authorizer.class.name", class), ("super.users", "User:admin; User:CN=a,O=b")];
        let given = given.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let settings = BrokerSettings::parse(BTreeMap::from(given)).unwrap();
        let expected = AuthorizerSettings {
            super_users: [Principal::user("admin"), Principal::user("CN=a,O=b")].into(),
            allow_without_acl: false,
        };
        assert_eq!(settings.authorizer(), Some(&expected));
        assert_eq!(parse("super.users", "User:admin").unwrap().authorizer(), None, "no authorizer is configured");
        let error = parse("authorizer.class.name", "com.example.Mine").unwrap_err().to_string();
        assert!(error.contains("com.example.Mine") && error.contains(class), "{error}");
        assert!(parse("super.users", "admin").is_err());
    }

    #[test]
    fn log_settings_become_topic_defaults() {
        let settings = parse("log.retention.ms", "5000").unwrap();
        assert_eq!(settings.topic_defaults.overrides.get("retention.ms").map(String::as_str), Some("5000"));
    }
}
