// SPDX-License-Identifier: Apache-2.0
//! Converts a single Kafka setting of the brokers or of a topic.

use serde_json::{Value, json};

use super::field::Field;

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
