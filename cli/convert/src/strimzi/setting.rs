// SPDX-License-Identifier: Apache-2.0
//! Converts the Kafka settings of the brokers or of a topic.

use serde_json::{Map, Value, json};

use super::field::Field;
use crate::Severity;

/// Prefixes of broker settings that Strimzi drops, and the exceptions that it passes on.
const IGNORED_BY_STRIMZI: [&str; 5] = ["cordoned.log.dirs", "listener.", "sasl.", "security.", "ssl."];
const PASSED_BY_STRIMZI: [&str; 5] = [
    "sasl.server.max.receive.size",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.protocol",
    "ssl.secure.random.implementation",
];

/// The value of the setting; `None` after a finding. `check` says what is wrong with a value.
///
/// The defaults delete records after a week. So a setting about retention is never left out for its value.
pub(super) fn convert(name: &str, given: &Field<'_>, check: impl Fn(&Value) -> Result<(), String>) -> Option<Value> {
    // Strimzi joins a list, such as that of `cleanup.policy`.
    let words = given.peek().as_array().and_then(|all| all.iter().map(Value::as_str).collect::<Option<Vec<_>>>());
    let value = words.map_or_else(|| given.peek().clone(), |words| json!(words.join(",")));
    let Err(problem) = check(&value) else {
        given.accept();
        return Some(value);
    };
    let problem = problem.replace("; remove it", "");
    let keeps_records = match name.strip_prefix("log.").unwrap_or(name) {
        "cleanup.policy" => Some(json!("")),
        "retention.ms" | "retention.minutes" | "retention.hours" | "retention.bytes" => Some(json!(-1)),
        _ => None,
    };
    let replacement = keeps_records.filter(|value| check(value).is_ok());
    given.refuse(&match &replacement {
        Some(value) => format!("written as {value}, which deletes no records: {problem}; correct it"),
        None => format!("not converted: {problem}; see docs/reference/settings.md"),
    });
    replacement
}

/// Reports where the same `config` makes the new brokers behave differently. `given` is its source.
pub(super) fn report_broker_differences(config: &Map<String, Value>, brokers: i64, given: &Field<'_>) {
    for name in config.keys().filter(|name| !PASSED_BY_STRIMZI.contains(&name.as_str())) {
        if IGNORED_BY_STRIMZI.iter().any(|prefix| name.starts_with(prefix)) {
            given.get(name).lose("copied, although Strimzi does not pass it to its brokers; check whether you want it");
        }
    }
    for (name, min_brokers, default) in [
        ("default.replication.factor", 2, "up to 3"),
        ("min.insync.replicas", 3, "one less than the number of replicas"),
    ] {
        if brokers >= min_brokers && !config.contains_key(name) {
            let message = format!("not set, and the default is {default} instead of 1; set it to keep Kafka's default");
            given.get(name).remark(Severity::Note, &message);
        }
    }
}
