// SPDX-License-Identifier: Apache-2.0
//! The drafts of JSON Schema, and their meta-schemas. A schema refers to a meta-schema if its values contain schemas.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use crate::budget::Budget;
use crate::json::Json;

/// In the order of [`Draft`].
static META_SCHEMAS: LazyLock<[Json; 5]> =
    LazyLock::new(|| [Draft::V4, Draft::V6, Draft::V7, Draft::V2019, Draft::V2020].map(build_meta_schema));

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Hash)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        let location = uri.strip_prefix("http://").or(uri.strip_prefix("https://"))?;
        match location.strip_suffix('#').unwrap_or(location).strip_prefix("json-schema.org/")? {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    /// A schema, written in draft 7, that checks the values of this draft's keywords.
    pub(super) fn meta_schema(self) -> &'static Json {
        &META_SCHEMAS[self as usize]
    }
}

fn build_meta_schema(draft: Draft) -> Json {
    use Draft::{V4, V6, V7, V2019, V2020};

    let of_type = |name: &str| json!({"type": name});
    let either = |left: &Value, right: &Value| json!({"anyOf": [left, right]});
    let map_of = |values: &Value| json!({"type": "object", "additionalProperties": values});
    let set_of =
        |items: &Value, min: u8| json!({"type": "array", "items": items, "minItems": min, "uniqueItems": true});
    let [text, flag, number, list] = ["string", "boolean", "number", "array"].map(of_type);
    let schema = json!({"$ref": "#"});
    let schemas = json!({"type": "array", "items": schema, "minItems": 1});
    let count = json!({"type": "integer", "minimum": 0});
    let names = set_of(&text, u8::from(draft == V4));
    let type_name = json!({"enum": ["null", "boolean", "integer", "number", "string", "array", "object"]});
    let mut properties = Map::new();
    // A later row replaces an earlier one for the same keyword.
    for (first, last, keywords, rule) in [
        (V4, V2020, "$schema title description pattern format", &text),
        (V4, V4, "id", &text),
        (V6, V2020, "$id $ref", &text),
        (V7, V2020, "$comment contentEncoding contentMediaType", &text),
        (V2019, V2020, "$anchor $recursiveRef", &text),
        (V2020, V2020, "$dynamicAnchor $dynamicRef", &text),
        (V4, V2020, "uniqueItems exclusiveMinimum exclusiveMaximum", &flag),
        (V7, V2020, "readOnly writeOnly", &flag),
        (V2019, V2020, "deprecated", &flag),
        (V2019, V2019, "$recursiveAnchor", &flag),
        (V4, V2020, "minimum maximum", &number),
        (V6, V2020, "exclusiveMinimum exclusiveMaximum", &number),
        (V4, V2020, "multipleOf", &json!({"type": "number", "exclusiveMinimum": 0})),
        (V4, V2020, "minLength maxLength minItems maxItems minProperties maxProperties", &count),
        (V2019, V2020, "minContains maxContains", &count),
        (V4, V2020, "enum", &list),
        (V6, V2020, "examples", &list),
        (V4, V2020, "type", &either(&type_name, &set_of(&type_name, 1))),
        (V4, V2020, "required", &names),
        (V2019, V2020, "dependentRequired", &map_of(&names)),
        (V4, V2020, "not items", &schema),
        (V4, V2019, "items", &either(&schema, &schemas)),
        (V4, V2019, "additionalItems", &either(&schema, &flag)),
        (V4, V2020, "additionalProperties", &either(&schema, &flag)),
        (V6, V2020, "contains propertyNames", &schema),
        (V7, V2020, "if then else", &schema),
        (V2019, V2020, "unevaluatedItems unevaluatedProperties contentSchema", &schema),
        (V4, V2020, "allOf anyOf oneOf", &schemas),
        (V2020, V2020, "prefixItems", &schemas),
        (V4, V2020, "definitions properties patternProperties", &map_of(&schema)),
        (V2019, V2020, "$defs dependentSchemas", &map_of(&schema)),
        (V4, V2020, "dependencies", &map_of(&either(&schema, &names))),
    ] {
        if (first..=last).contains(&draft) {
            properties.extend(keywords.split(' ').map(|keyword| (keyword.to_owned(), rule.clone())));
        }
    }
    let types = if draft == V4 { json!("object") } else { json!(["object", "boolean"]) };
    let document = json!({"type": types, "properties": properties}).to_string();
    Json::parse(&document, &mut Budget::default()).expect("serde_json writes valid JSON")
}
