// SPDX-License-Identifier: Apache-2.0
//! Checks, searches and edits rule sets. The registry never runs a rule, but rejects a new one that no client could run.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::error::{Error, ErrorCode};

/// The limit of Confluent's server, which must be able to import the rules.
const MAX_RULE_NAME_CHARACTERS: usize = 256;

/// The lists of a rule set, each with the modes that its rules may have. The last mode combines the other two.
const LISTS: [(&str, [&str; 3]); 3] = [
    ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
    ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
    ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
];

fn rules<'a>(rule_set: &'a Value, list: &str) -> &'a [Value] {
    rule_set[list].as_array().map_or_default(Vec::as_slice)
}

pub(crate) fn has_type(rule_set: &Value, rule_type: &str) -> bool {
    LISTS.iter().flat_map(|(list, _)| rules(rule_set, list)).any(|rule| rule["type"].as_str() == Some(rule_type))
}

pub(crate) fn remove(rule_set: &mut Value, names: &[String]) {
    let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    for (list, _) in LISTS {
        if let Some(Value::Array(items)) = rule_set.get_mut(list) {
            items.retain(|rule| !names.contains(rule["name"].as_str().unwrap_or_default()));
        }
    }
}

/// Checks a rule set whose shape has been normalised.
pub(crate) fn check(rule_set: &Value) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    for (list, modes) in LISTS {
        for rule in rules(rule_set, list) {
            let [name, mode, on_success, on_failure] =
                ["name", "mode", "onSuccess", "onFailure"].map(|field| rule[field].as_str().unwrap_or_default());
            let problem = if !is_valid_name(name) {
                format!(
                    "needs a name of at most {MAX_RULE_NAME_CHARACTERS} letters, digits, '_' and '-' \
                     that begins with a letter or '_'"
                )
            } else if !names.insert(name) {
                "has the same name as another rule".to_owned()
            } else if rule["type"].is_null() {
                "needs a type".to_owned()
            } else if !modes.contains(&mode) {
                format!("needs one of the modes {}", modes.join(", "))
            } else if mode != modes[2] && (on_success.contains(',') || on_failure.contains(',')) {
                format!("can have two actions only in the mode {}", modes[2])
            } else {
                continue;
            };
            return Err(Error::new(ErrorCode::InvalidRuleSet, format!("The rule '{name:.100}' in {list} {problem}")));
        }
    }
    Ok(())
}

fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-'))
        && name.chars().count() <= MAX_RULE_NAME_CHARACTERS
}
