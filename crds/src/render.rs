// SPDX-License-Identifier: Apache-2.0
//! Renders the definitions as YAML.

use serde_json::Value;

use crate::definitions;

/// A definition as YAML, without a header.
pub fn definition_yaml(definition: &Value) -> String {
    serde_yaml::to_string(&normalized(definition.clone())).expect("JSON values are always valid YAML")
}

/// All definitions as one YAML stream.
pub fn all_definitions_yaml() -> String {
    let mut all = String::new();
    for definition in definitions() {
        let value = serde_json::to_value(definition).expect("a CustomResourceDefinition is plain JSON");
        all.push_str("---\n");
        all.push_str(definition_yaml(&value).trim_start_matches("---\n"));
    }
    all
}

fn normalized(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            // Sorted explicitly, since serde_json may be built to preserve the order.
            let sorted: std::collections::BTreeMap<_, _> = fields.into_iter().filter(|(_, v)| !v.is_null()).collect();
            sorted.into_iter().map(|(k, v)| (k, normalized(v))).collect()
        }
        Value::Array(items) => items.into_iter().map(normalized).collect(),
        // Bounds have type double in the definition; 200.0 is written as 200.
        Value::Number(number) => match number.as_f64() {
            Some(double) if double.fract() == 0.0 && double.abs() < 9e15 => Value::from(double as i64),
            _ => Value::Number(number),
        },
        other => other,
    }
}
