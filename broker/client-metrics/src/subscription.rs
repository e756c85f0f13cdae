// SPDX-License-Identifier: Apache-2.0
//! Subscriptions, which say what metrics some clients have to push and how often (`ClientMetricsConfigs` in Kafka).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

use odradek_pattern::{Alphabet, compile_java};
use regex::bytes::{Regex, RegexBuilder};
use thiserror::Error;

const INTERVAL: &str = "interval.ms";
const MATCH: &str = "match";
const METRICS: &str = "metrics";
/// Stands for all metrics in place of a prefix.
const ALL_METRICS: &str = "*";

/// As in Kafka, this is also the longest interval that a client gets, so that it learns of new subscriptions.
const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// Kafka's range.
const INTERVALS_MS: RangeInclusive<i32> = 100..=3_600_000;
/// The size of a subscription's values together: more than a hundred complete names of metrics.
const MAX_SETTINGS_BYTES: usize = 8 << 10;
/// The memory of a compiled pattern, and again of its cache: enough for some dozens of alternative client ids.
const MAX_REGEX_BYTES: usize = 64 << 10;

/// The names of [`ClientAttributes`] in the setting `match`, in the order of [`ClientAttributes::values`].
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// One of the settings that a subscription consists of.
#[derive(Clone, Copy, Debug)]
pub struct SubscriptionSetting {
    /// Kafka's name.
    pub name: &'static str,
    /// Whether the value is a comma-separated list. Otherwise it is an integer.
    pub is_list: bool,
    pub default: &'static str,
    /// Documentation.
    pub meaning: &'static str,
}

/// All settings of a subscription, ordered by name.
pub const SUBSCRIPTION_SETTINGS: [SubscriptionSetting; 3] = [
    SubscriptionSetting {
        name: INTERVAL,
        is_list: false,
        default: "300000",
        meaning: "Time between two pushes of a client, in milliseconds.",
    },
    SubscriptionSetting {
        name: MATCH,
        is_list: true,
        default: "",
        meaning: "Conditions such as client_id=shop-.*, all of which a client has to meet.",
    },
    SubscriptionSetting {
        name: METRICS,
        is_list: true,
        default: "",
        meaning: "Prefixes of the names of the metrics that clients push, or * for all metrics.",
    },
];

/// Why a subscription is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SubscriptionError {
    #[error("unknown client metrics setting {0:?}; supported: interval.ms, match, metrics")]
    UnknownSetting(String),
    #[error("interval.ms must be an integer")]
    IntervalIsNoNumber,
    #[error("interval.ms must be between 100 and 3600000, not {0}")]
    IntervalOutOfRange(i32),
    #[error("invalid client matching pattern {pattern:?}: {reason}")]
    InvalidMatch { pattern: String, reason: String },
    #[error("the settings of a subscription may have at most {MAX_SETTINGS_BYTES} bytes")]
    TooLarge,
}

/// What a subscription can select a client by.
#[derive(Clone, Debug, Default)]
pub struct ClientAttributes {
    /// In Kafka's text form of a UUID.
    pub instance_id: String,
    pub client_id: String,
    pub software_name: String,
    pub software_version: String,
    pub address: String,
    pub port: String,
}

impl ClientAttributes {
    fn values(&self) -> [&String; 6] {
        [&self.instance_id, &self.client_id, &self.software_name, &self.software_version, &self.address, &self.port]
    }
}

/// A valid subscription.
#[derive(Clone, Debug)]
pub struct Subscription {
    prefixes: Vec<String>,
    interval_ms: i32,
    /// Each pattern with the index of its attribute in [`SELECTORS`].
    patterns: Vec<(usize, Regex)>,
}

impl Subscription {
    /// A subscription to these metrics of all clients.
    pub fn for_all_clients(prefixes: Vec<String>, interval_ms: i32) -> Self {
        Self { prefixes, interval_ms, patterns: Vec::new() }
    }

    /// Parses the [`SUBSCRIPTION_SETTINGS`].
    ///
    /// # Errors
    /// Fails if a setting is unknown or has an invalid value, or if the values are too long.
    pub fn parse(settings: &BTreeMap<String, String>) -> Result<Self, SubscriptionError> {
        if let Some(name) = settings.keys().find(|name| ![INTERVAL, MATCH, METRICS].contains(&name.as_str())) {
            return Err(SubscriptionError::UnknownSetting(format!("{name:.100}")));
        }
        if settings.values().map(String::len).sum::<usize>() > MAX_SETTINGS_BYTES {
            return Err(SubscriptionError::TooLarge);
        }
        let interval_ms = match settings.get(INTERVAL) {
            Some(text) => text.trim().parse::<i32>().map_err(|_| SubscriptionError::IntervalIsNoNumber)?,
            None => DEFAULT_INTERVAL_MS,
        };
        if !INTERVALS_MS.contains(&interval_ms) {
            return Err(SubscriptionError::IntervalOutOfRange(interval_ms));
        }
        // As in Kafka, the last condition for an attribute counts.
        let conditions = items(settings.get(MATCH)).map(split_condition).collect::<Result<BTreeMap<_, _>, _>>()?;
        let mut patterns = Vec::new();
        for (selector, pattern) in conditions {
            let regex = compile_java(pattern, Alphabet::Ascii, compile);
            patterns.push((selector, regex.map_err(|error| invalid_match(pattern, &error.to_string()))?));
        }
        Ok(Self { prefixes: items(settings.get(METRICS)).map(str::to_owned).collect(), interval_ms, patterns })
    }

    fn selects(&self, client: &ClientAttributes) -> bool {
        self.patterns.iter().all(|(selector, pattern)| pattern.is_match(client.values()[*selector].as_bytes()))
    }
}

fn items(list: Option<&String>) -> impl Iterator<Item = &str> {
    list.map_or("", String::as_str).split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Splits `client_id=a.*` into the index of the selector and the pattern.
fn split_condition(condition: &str) -> Result<(usize, &str), SubscriptionError> {
    let (name, pattern) = condition.split_once('=').unwrap_or_default();
    match SELECTORS.iter().position(|selector| *selector == name.trim()) {
        Some(selector) if !pattern.is_empty() => Ok((selector, pattern.trim())),
        _ => Err(invalid_match(condition, &format!("expected NAME=REGEX with one of {}", SELECTORS.join(", ")))),
    }
}

/// A pattern has to match the whole attribute. Classes such as `\w` contain only ASCII, as in Java.
fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |text: &str| {
        RegexBuilder::new(text).unicode(false).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES).build()
    };
    // The parentheses around it would make `a)|(b` valid.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

fn invalid_match(pattern: &str, reason: &str) -> SubscriptionError {
    // The first lines of a syntax error repeat the whole pattern.
    let reason = reason.lines().next_back().unwrap_or_default().to_owned();
    SubscriptionError::InvalidMatch { pattern: format!("{pattern:.100}"), reason }
}

/// What all subscriptions together ask of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The subscription id of the protocol. All brokers derive the same one, so a client may push to any of them.
    pub id: i32,
    pub interval_ms: i32,
    /// In ascending order. None of them begins with another one.
    prefixes: Vec<String>,
}

impl Selection {
    /// Combines the metrics of the subscriptions that select this client, and takes their shortest interval.
    pub fn new(subscriptions: &[Subscription], client: &ClientAttributes) -> Self {
        let (mut interval_ms, mut wanted) = (DEFAULT_INTERVAL_MS, BTreeSet::<&str>::new());
        for subscription in subscriptions.iter().filter(|subscription| subscription.selects(client)) {
            interval_ms = interval_ms.min(subscription.interval_ms);
            wanted.extend(subscription.prefixes.iter().map(String::as_str));
        }
        if wanted.contains(ALL_METRICS) {
            wanted = BTreeSet::from([ALL_METRICS]);
        }
        let mut prefixes: Vec<String> = wanted.into_iter().map(str::to_owned).collect();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        // A broker of another version may hash differently. Its clients then only ask for their subscription again.
        let mut hasher = DefaultHasher::new();
        (&prefixes, interval_ms, &client.instance_id).hash(&mut hasher);
        Self { id: hasher.finish() as i32, interval_ms, prefixes }
    }

    /// The prefixes of the wanted names, or only `*` for all metrics.
    pub fn prefixes(&self) -> &[String] {
        &self.prefixes
    }

    /// Whether the client was asked for the metric with this name.
    pub fn includes(&self, name: &str) -> bool {
        let not_above = self.prefixes.partition_point(|prefix| prefix.as_str() <= name);
        self.prefixes == [ALL_METRICS]
            || self.prefixes[..not_above].last().is_some_and(|prefix| name.starts_with(prefix.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(settings: &[(&str, &str)]) -> Result<Subscription, SubscriptionError> {
        Subscription::parse(&settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn a_client_gets_the_union_of_the_subscriptions_that_select_it() {
        let all = [
            parse(&[(METRICS, "a.b, c."), (INTERVAL, "600000")]).unwrap(),
            parse(&[(METRICS, "a."), (INTERVAL, "1000"), (MATCH, r"client_id=shop-\d|till")]).unwrap(),
            parse(&[(METRICS, "*"), (MATCH, "client_id=debug,client_software_name=.*")]).unwrap(),
        ];
        let select = |id: &str| {
            Selection::new(&all, &ClientAttributes { client_id: id.to_owned(), ..ClientAttributes::default() })
        };
        let (shop, other) = (select("shop-1"), select("shop-12"));
        assert_eq!((shop.prefixes().join(" "), shop.interval_ms), ("a. c.".to_owned(), 1000));
        assert_eq!((other.prefixes().join(" "), other.interval_ms), ("a.b c.".to_owned(), 300_000));
        assert_eq!(["a", "a.z", "b", "c."].map(|name| shop.includes(name)), [false, true, false, true]);
        assert!(shop.id != other.id && shop == select("till"));
        assert!(select("debug").prefixes() == ["*"] && select("debug").includes("b"));
    }

    #[test]
    fn a_condition_has_the_syntax_of_java() {
        let client = ClientAttributes { client_id: "shop.eu-1".to_owned(), ..ClientAttributes::default() };
        assert!(parse(&[(MATCH, r"client_id=\Qshop.\E[\w-.]+")]).unwrap().selects(&client));
    }

    #[test]
    fn invalid_conditions_are_rejected() {
        for condition in ["client_id", "client_id=", "user=a", "client_id=a)|(b", "client_id=(a{999}){999}"] {
            assert!(matches!(parse(&[(MATCH, condition)]), Err(SubscriptionError::InvalidMatch { .. })), "{condition}");
        }
    }
}
