// SPDX-License-Identifier: Apache-2.0
//! Writes a resource as YAML, with the fields in the order in which people write them.
//!
//! `kubectl` reads YAML 1.1, in which `on`, `1_000` and `1:30` are not strings. A string is therefore written without
//! quotes only if all versions of YAML read it as a string.

use serde_json::{Map, Value};

/// Fields that come first, in this order. The others follow by name.
const FIRST: &str = "apiVersion kind metadata broker name namespace labels annotations spec clusterRef topicName \
    connectRef connectorName groupId url \
    partitions replicas listeners id port type tls authentication authorization resource patternType operations size \
    requests generate secretName certificate key operator value jwksUri issuer validityDays config storage";

/// Words that YAML 1.1 reads as booleans or null, in any case.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// The resource as a document, which begins with `---`.
pub(crate) fn document(resource: &Value) -> String {
    let mut text = "---".to_owned();
    write_value(resource, 0, &mut text);
    text
}

/// Writes what follows a key, or the start of a document.
fn write_value(value: &Value, indent: usize, text: &mut String) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            text.push('\n');
            text.push_str(&" ".repeat(indent));
            write_fields(fields, indent, text);
        }
        Value::Array(items) if !items.is_empty() => {
            text.push('\n');
            for item in items {
                text.push_str(&" ".repeat(indent));
                text.push('-');
                match item {
                    Value::Object(fields) if !fields.is_empty() => {
                        text.push(' ');
                        write_fields(fields, indent + 2, text);
                    }
                    _ => write_value(item, indent + 2, text),
                }
            }
        }
        Value::String(string) => text.extend([" ", &scalar(string), "\n"]),
        _ => text.extend([" ", &value.to_string(), "\n"]),
    }
}

/// The caller has indented the first field.
fn write_fields(fields: &Map<String, Value>, indent: usize, text: &mut String) {
    // A listener begins with its name, all else with its type.
    let lead = if fields.contains_key("port") { "name" } else { "type" };
    let rank = |name: &str| [lead].into_iter().chain(FIRST.split(' ')).position(|first| first == name);
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_by_cached_key(|(name, _)| (rank(name).unwrap_or(usize::MAX), *name));
    for (index, (name, value)) in fields.into_iter().enumerate() {
        text.push_str(&" ".repeat(if index == 0 { 0 } else { indent }));
        text.extend([&scalar(name), ":"]);
        write_value(value, indent + 2, text);
    }
}

fn scalar(string: &str) -> String {
    let is_simple = |character: char| character.is_ascii_alphanumeric() || "-_./=".contains(character);
    let is_word = string.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        && string.chars().all(is_simple)
        && !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(string))
        // Some parsers read `inf` and `nan` as numbers.
        && string.parse::<f64>().is_err();
    let unit = string.trim_start_matches(|digit: char| digit.is_ascii_digit());
    if is_word || ["m", "Ki", "Mi", "Gi", "Ti"].contains(&unit) {
        return string.to_owned();
    }
    // JSON leaves these characters as they are, but YAML refuses them or reads them as line breaks.
    let escape = |character: char| match character {
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(character))
        }
        _ => character.to_string(),
    };
    Value::from(string).to_string().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_parser_reads_the_same_values() {
        let strings =
            ["", "a: b", "a #b", "*", "- a", "0x10", "1e3", "nan", "~", "a\nb", "\"", "\u{85}\u{7f}", "<<", "10Gi"];
        let keys: Map<String, Value> = strings.iter().map(|key| ((*key).to_owned(), json!(1.5))).collect();
        let value = json!({"strings": strings, "keys": keys, "lists": [[], [[1], {}], {"a": {}, "b": [{"c": true}]}]});
        assert_eq!(serde_yaml::from_str::<Value>(&document(&value)).unwrap(), value);
    }

    #[test]
    fn strings_that_kubectl_reads_as_other_types_have_quotes() {
        for string in ["on", "No", "y", "1_000", "1:30", "010", "2026-01-01"] {
            assert_eq!(scalar(string), format!("\"{string}\""));
        }
    }
}
