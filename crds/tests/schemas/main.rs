// SPDX-License-Identifier: Apache-2.0
//! Checks the bounds and the default values of the schemas.

#[test]
fn each_definition_is_under_100_kb() {
    for definition in odradek_crds::definitions() {
        let size = serde_json::to_vec(&definition).expect("plain JSON").len();
        assert!(size < 100_000, "{:?} has {size} bytes", definition.metadata.name);
    }
}

#[test]
fn each_kind_has_the_names_of_its_definition() {
    for (kind, definition) in odradek_crds::Kind::ALL.into_iter().zip(odradek_crds::definitions()) {
        let names = definition.spec.names;
        assert_eq!(odradek_crds::Kind::from_name(&names.kind), Some(kind));
        assert_eq!(definition.metadata.name.as_deref(), Some(kind.resource()));
        assert_eq!(names.plural, kind.plural());
        assert_eq!(names.short_names.unwrap_or_default(), [kind.short_name()]);
    }
}

#[test]
fn the_default_status_is_not_reconciled() {
    for definition in odradek_crds::definitions() {
        let json = serde_json::to_value(&definition).expect("plain JSON");
        let status = &json["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"];
        for conditions in [&status["default"]["conditions"], &status["properties"]["conditions"]["default"]] {
            assert_eq!(conditions[0]["type"], "Ready");
            assert_eq!(conditions[0]["status"], "Unknown");
            assert_eq!(conditions[0]["reason"], "NotReconciled");
        }
    }
}

#[test]
fn lists_have_a_merge_strategy_and_lists_and_strings_have_a_maximum_size() {
    fn walk(path: &str, schema: &serde_json::Value, faults: &mut Vec<String>) {
        let serde_json::Value::Object(object) = schema else { return };
        match object.get("type").and_then(|t| t.as_str()) {
            Some("array") => {
                if !object.contains_key("x-kubernetes-list-type") {
                    faults.push(format!("{path}: no list type"));
                }
                if !object.contains_key("maxItems") {
                    faults.push(format!("{path}: no maxItems"));
                }
                walk(&format!("{path}[]"), &schema["items"], faults);
            }
            Some("string")
                if !object.contains_key("maxLength")
                    && !object.contains_key("enum")
                    && !object.contains_key("format") =>
            {
                faults.push(format!("{path}: no maxLength"));
            }
            Some("object") => {
                if let Some(properties) = object.get("properties").and_then(|p| p.as_object()) {
                    for (name, field) in properties {
                        walk(&format!("{path}.{name}"), field, faults);
                    }
                }
                if let Some(values) = object.get("additionalProperties") {
                    if !object.contains_key("maxProperties") {
                        faults.push(format!("{path}: no maxProperties"));
                    }
                    walk(&format!("{path}{{}}"), values, faults);
                }
            }
            _ => {}
        }
    }
    let mut faults = Vec::new();
    for definition in odradek_crds::definitions() {
        let json = serde_json::to_value(&definition).expect("plain JSON");
        let properties = &json["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
        for part in ["spec", "status"] {
            let kind = &definition.spec.names.kind;
            walk(&format!("{kind}.{part}"), &properties[part], &mut faults);
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
