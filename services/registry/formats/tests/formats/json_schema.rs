// SPDX-License-Identifier: Apache-2.0
//! JSON Schema: texts, references, the table of changes, and bounds.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_registry_formats::{Budget, Dependency, Direction, Error, Format, Json, Schema};
use serde_json::{Map, Value, json};

fn parse_with(text: &str, dependencies: &[(&str, &str)]) -> Result<Schema, Error> {
    let text = text.replace("V2020", r#""$schema":"https://json-schema.org/draft/2020-12/schema""#);
    let text = text.replace("V4", r#""$schema":"http://json-schema.org/draft-04/schema#""#);
    let dependencies: Vec<_> = dependencies.iter().map(|(name, text)| Dependency { name, text }).collect();
    Schema::parse(Format::Json, &text, &dependencies, &mut Budget::default())
}

fn parse(text: &str) -> Schema {
    parse_with(text, &[]).expect(text)
}

fn validate(schema: &Schema, value: &str) -> Result<(), Error> {
    let budget = &mut Budget::new(200_000);
    schema.encode(&Json::parse(value, budget).unwrap(), None, budget).map(drop)
}

fn differences(old: &Schema, new: &Schema, direction: Direction) -> String {
    let messages = new.compare(old, direction, &mut Budget::default()).unwrap();
    let names: Vec<_> = messages.iter().map(|message| message.split('"').nth(1).unwrap()).collect();
    if names.is_empty() { "ok".to_owned() } else { names.join(" ").replace("_CONTENT_MODEL", "~") }
}

#[test]
fn changes_have_the_verdicts_of_the_table() {
    let mut count = 0;
    for section in include_str!("json_schema_changes.txt").split("\nsource: ").skip(1) {
        let (source, rows) = section.split_once('\n').unwrap();
        for row in rows.lines() {
            let cells: Vec<_> = row.split(" | ").collect();
            let (old, new) = (parse(cells[0]), parse(cells[1]));
            let found = [Direction::Backward, Direction::Forward].map(|direction| differences(&old, &new, direction));
            assert_eq!(found, cells[2..], "{row} ({source})");
            assert_eq!(differences(&new, &new, Direction::Backward), "ok", "{row}");
            count += 1;
        }
    }
    assert!(count >= 100, "{count}");
}

#[test]
fn messages_name_the_path() {
    let [old, new] = [1, 2].map(|max| parse(&json!({"properties": {"a": {"items": {"maximum": max}}}}).to_string()));
    let expected = "{errorType:\"MAXIMUM_DECREASED\", description:\"The value at path '#/properties/a/items/maximum' in \
                    the old schema is less than its value in the new schema'}";
    assert_eq!(new.compare(&old, Direction::Forward, &mut Budget::default()).unwrap(), [expected]);
    assert_eq!(validate(&old, r#"{"a":[1,2]}"#).unwrap_err().to_string(), "#/a/1: 2 violates maximum");
}

#[test]
fn the_text_is_compact_and_sorted_only_on_request() {
    let schema = parse(r#"{ "z": {"b": 1.50, "a": 1e3}, "enum": [0.0000001, 12e-4, -0, 0.0] }"#);
    assert_eq!(schema.canonical_text(), r#"{"z":{"b":1.50,"a":1E+3},"enum":[1E-7,0.0012,0,0.0]}"#);
    let sorted = schema.normalized_text(&mut Budget::default()).unwrap();
    assert_eq!(sorted, r#"{"enum":[1E-7,0.0012,0,0.0],"z":{"a":1E+3,"b":1.50}}"#);
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (text, reason) in [
        (r#""string""#, "an object or a boolean"),
        (r#"{"type":"record"}"#, "no type \"record\""),
        (r#"{"properties":{"a":{"required":true}}}"#, "required must be"),
        (r#"{"maxLength":1.5}"#, "maxLength must be"),
        (r#"{"multipleOf":0}"#, "multipleOf must be"),
        (r#"{"maximum":1e99999999999}"#, "exponent"),
        (r#"{"pattern":"(a"}"#, "regular expression"),
        (r#"{V2020,"items":[{}]}"#, "an object or a boolean"),
        (r#"{"$ref":"http://example.com/a.json"}"#, "neither in the schema"),
        (r##"{"$ref":"#"}"##, "only to itself"),
    ] {
        let error = parse_with(text, &[]).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn only_top_level_properties_have_restricted_names() {
    let budget = &mut Budget::default();
    assert_eq!(parse(r#"{"properties":{"$a":{"properties":{"$$b":{}}}}}"#).validate_fields(budget), Ok(()));
    assert!(matches!(parse(r#"{"properties":{"$$b":{}}}"#).validate_fields(budget), Err(Error::Invalid(_))));
}

#[test]
fn references_find_their_targets() {
    let one = r##"{"$id":"urn:one","const":1,"definitions":{"a/b c":{"$id":"#x","allOf":[{"$ref":"#"}]}}}"##;
    let dependencies = [("lib/one.json", one), ("lib/two.json", r#"{"$ref":"one.json"}"#)];
    for reference in [
        "lib/one.json",
        "./lib/two.json",
        "../s/lib/one.json#x",
        "http://example.com/s/lib/one.json#/definitions/a~1b%20c/allOf/0",
        "urn:one#/$defs/a~1b c",
    ] {
        let text = json!({"$id": "http://example.com/s/root.json", "items": {"$ref": reference}}).to_string();
        let schema = parse_with(&text, &dependencies).unwrap();
        assert!(validate(&schema, "[1]").is_ok() && validate(&schema, "[2]").is_err(), "{reference}");
    }
    let [old, new] = [one, r#"{"const":2}"#].map(|text| parse_with(r#"{"$ref":"n"}"#, &[("n", text)]).unwrap());
    assert_eq!(differences(&old, &new, Direction::Backward), "ENUM_ARRAY_CHANGED");
    let tree = [("tree", r##"{"$dynamicAnchor":"n","items":{"$dynamicRef":"#n"}}"##)];
    let thin = parse_with(r#"{V2020,"$dynamicAnchor":"n","$ref":"tree","maxItems":1}"#, &tree).unwrap();
    assert!(validate(&thin, "[[1]]").is_ok() && validate(&thin, "[[1,2]]").is_err());
}

#[test]
fn the_target_of_a_dynamic_reference_depends_on_the_way_to_it() {
    let dependencies = [
        ("list", r##"{"items":{"$dynamicRef":"#t"},"$defs":{"t":{"$dynamicAnchor":"t"}}}"##),
        ("prices", r#"{"$ref":"list","$defs":{"t":{"$dynamicAnchor":"t","type":"number"}}}"#),
        ("names", r#"{"$ref":"list","$defs":{"t":{"$dynamicAnchor":"t","type":"string"}}}"#),
    ];
    let text = r#"{V2020,"prefixItems":[{"$ref":"prices"},{"$ref":"names"},{"$ref":"list"}]}"#;
    let schema = parse_with(text, &dependencies).unwrap();
    assert_eq!(validate(&schema, r#"[[1],["a"],[null]]"#), Ok(()));
    assert!(validate(&schema, r#"[["a"]]"#).is_err() && validate(&schema, "[[],[1]]").is_err());
}

#[test]
fn resources_with_their_own_dynamic_anchors_may_all_refer_to_each_other() {
    let names = || (0..12).map(|index| format!("t{index}"));
    let properties: Map<String, Value> =
        names().map(|name| (name.clone(), json!({"$dynamicRef": format!("{name}#{name}")}))).collect();
    let resource =
        |name: &str| json!({"$id": name, "$dynamicAnchor": name, "type": "object", "properties": properties});
    let resources = Value::Object(names().map(|name| (name.clone(), resource(&name))).collect());
    let schema = parse(&format!(r#"{{V2020,"$ref":"t0","$defs":{resources}}}"#));
    assert_eq!(validate(&schema, r#"{"t5":{"t0":{}}}"#), Ok(()));
    assert!(matches!(validate(&schema, r#"{"t5":{"t0":1}}"#), Err(Error::Invalid(_))));
}

#[test]
fn a_reference_to_a_meta_schema_accepts_only_schemas() {
    for (draft, valid, invalid) in [
        ("draft-04", r#"{"minimum":1,"exclusiveMinimum":true}"#, "true"),
        ("draft-06", r#"{"exclusiveMinimum":1,"if":1}"#, r#"{"minLength":-1}"#),
        ("draft-07", r#"{"not":false,"type":["null"]}"#, r#"{"definitions":{"a":{"type":1}}}"#),
        ("draft/2019-09", r#"{"items":[{}]}"#, r#"{"$defs":{"a":{"type":"text"}}}"#),
        ("draft/2020-12", r#"{"prefixItems":[{}]}"#, r#"{"items":[{}]}"#),
    ] {
        let schema = parse(&format!(r#"{{"$ref":"https://json-schema.org/{draft}/schema"}}"#));
        assert_eq!(validate(&schema, valid), Ok(()), "{draft}");
        assert!(matches!(validate(&schema, invalid), Err(Error::Invalid(_))), "{draft}");
        assert_eq!(differences(&schema, &schema, Direction::Backward), "ok");
    }
}

/// Python's library, the reference for other values, has floating-point numbers and its own dialect of patterns.
#[test]
fn numbers_are_exact_and_patterns_are_those_of_javascript() {
    for (schema, valid, invalid) in [
        (r#"{"multipleOf":0.01}"#, "19.99", "19.999"),
        (r#"{"multipleOf":1024}"#, "1e2000000000", "1e9"),
        (r#"{"maximum":9007199254740992}"#, "9007199254740992.0", "9007199254740993"),
        (r#"{"pattern":"^\\d$"}"#, r#""3""#, r#""٣""#),
        (r#"{"pattern":"^{[\\w-.[]+}\\/\\p{L}$"}"#, r#""{a-.[}/é""#, r#""{+}/é""#),
        (r#"{"pattern":"^[.-\\w]+[\\S-a]$"}"#, r#""a-.!""#, r#""/!""#),
        (r#"{"pattern":"^[--9][+--][\\\\d-f]$"}"#, r#""5,e""#, r#""5,-""#),
        (r#"{"pattern":"^[^]$|[]"}"#, r#""\n""#, r#""ab""#),
        (r#"{"pattern":"^\\B.\\cJ$"}"#, r#""é\n""#, r#""a\n""#),
        (r#"{"pattern":"^\\(?\\d\\d\\)?\\d\\d\\d$"}"#, r#""(12)345""#, r#""(1)2345""#),
        (r#"{"pattern":"^(a+)+$"}"#, r#""a""#, &format!("\"{}!\"", "a".repeat(500))),
    ] {
        assert_eq!(validate(&parse(schema), valid), Ok(()), "{schema}");
        assert!(matches!(validate(&parse(schema), invalid), Err(Error::Invalid(_))), "{schema}");
    }
    let error = validate(&parse(r#"{"not":{"pattern":"(a)\\1"}}"#), r#""a""#).unwrap_err();
    assert!(error.to_string().contains("back-references"), "{error}");
}

#[test]
fn patterns_may_look_ahead_and_behind() {
    for (pattern, valid, invalid) in [
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "12.50", "-."),
        (r"^(?=.*\d)(?=.*[A-Z]).{4,}$", "abC1", "abcD"),
        ("^((?!ab).)*$", "éba", "éab"),
        (r"(?<=€\s*)\d", "a€  1", "a€ x1"),
        ("(?<!a|bc)d$", "acd", "bcd"),
        ("a(?=b(?!c)(?<=ab))", "abcab", "abc"),
        ("^(?:(?=a).|b){2}$", "ba", "bc"),
        ("(?!^)(?!$)", "ab", "é"),
        (r"^[\d(?=]\(?!$", "=!", "a!"),
        ("(?i)^(?!no)", "yes", "NO"),
        ("^(?i:a)(?!b)", "AB", "Ab"),
    ] {
        // One call matches both texts, and must keep nothing from the first.
        let schema = parse(&json!({"items": {"pattern": pattern}}).to_string());
        let error = validate(&schema, &json!([valid, invalid]).to_string()).expect_err(pattern);
        assert_eq!(error.to_string(), format!("#/1: does not match {pattern}"));
    }
}

#[test]
fn hostile_look_around_ends_at_the_budget() {
    let text = json!("a".repeat(2_000)).to_string();
    assert!(matches!(validate(&parse(r#"{"pattern":"^((?=a)a+)+b"}"#), &text), Err(Error::Invalid(_))));
    assert_eq!(validate(&parse(r#"{"not":{"pattern":"(?=.*(?=.*b))"}}"#), &text), Err(Error::TooComplex));
    let deep = parse(&json!({"pattern": format!("{}{}", "(?=".repeat(300), ")".repeat(300))}).to_string());
    assert_eq!(deep.encode(&Json::from("a"), None, &mut Budget::default()), Err(Error::TooDeep));
}

/// Each definition is `link` around a reference to the next one.
fn chain(length: usize, link: fn(Value) -> Value, maximum: i32) -> Schema {
    let next = |at: usize| json!({"$ref": format!("#/d/{}", at + 1)});
    let mut definitions: Map<_, _> = (0..length).map(|at| (at.to_string(), link(next(at)))).collect();
    definitions.insert(length.to_string(), json!({"maximum": maximum}));
    parse(&json!({"$ref": "#/d/0", "d": definitions}).to_string())
}

#[test]
fn long_and_branching_chains_take_bounded_stack_and_time() {
    let [old, new] = [2, 1].map(|maximum| chain(5_000, |next| json!({"items": next}), maximum));
    assert_eq!(differences(&old, &new, Direction::Backward), "MAXIMUM_DECREASED");
    let [old, new] = [2, 1].map(|maximum| chain(60, |next| json!({"anyOf": [next, {"allOf": [next]}]}), maximum));
    assert_eq!(differences(&old, &new, Direction::Backward), "COMBINED_TYPE_SUBSCHEMAS_CHANGED");
    assert_eq!(validate(&old, "3"), Err(Error::TooComplex));
    let pattern = format!("{}a{}", "(".repeat(19), ")*".repeat(19));
    let endless = json!({"dependencies": {"a": {"$ref": "#"}}}).to_string();
    assert_eq!(validate(&parse(&endless), r#"{"a":1}"#), Err(Error::TooDeep));
    let deep = json!({"items": {"$ref": "#"}, "pattern": pattern}).to_string();
    assert_eq!(validate(&parse(&deep), &format!("{}\"a\"{}", "[".repeat(98), "]".repeat(98))), Ok(()));
}

#[test]
fn only_the_changed_branches_of_a_large_union_are_searched() {
    let union = |keyword: &str, count| {
        let branches: Vec<_> = (0..count).rev().map(|at| json!({"const": at, keyword: ""})).collect();
        parse(&json!({"oneOf": branches}).to_string())
    };
    let compare = |new: Schema| new.compare(&union("title", 2_000), Direction::Backward, &mut Budget::new(100_000));
    assert_eq!(compare(union("title", 2_001)), Ok(Vec::new()));
    assert_eq!(compare(union("description", 2_000)), Err(Error::TooComplex));
}
