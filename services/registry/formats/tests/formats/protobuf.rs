// SPDX-License-Identifier: Apache-2.0
//! Protobuf: texts, descriptors, references, the table of changes, records, and bounds.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_registry_formats::{Budget, Dependency, Direction, Error, Format, Json, Schema};

use crate::changes::changes;

/// The text after `IMPORTS` is the reference `other.proto`.
fn parse(text: &str) -> Result<Schema, Error> {
    let (text, other) = text.split_once("IMPORTS").unwrap_or((text, ""));
    Schema::parse(Format::Protobuf, text, &[Dependency { name: "other.proto", text: other }], &mut Budget::default())
}

fn proto3(declarations: &str) -> Schema {
    parse(&format!("syntax = 'proto3'; {declarations}")).expect(declarations)
}

fn identity(schema: &Schema) -> String {
    schema.identity(&mut Budget::default()).unwrap()
}

fn normalized(schema: &Schema) -> String {
    schema.normalized_text(&mut Budget::default()).unwrap()
}

fn through_descriptor(schema: &Schema) -> Schema {
    parse(&schema.formatted_text("serialized", &mut Budget::default()).unwrap()).unwrap()
}

fn descriptor(schema: &Schema) -> Vec<u8> {
    BASE64_STANDARD.decode(schema.formatted_text("serialized", &mut Budget::default()).unwrap()).unwrap()
}

fn decode(schema: &Schema, bytes: &[u8]) -> Result<String, Error> {
    schema.decode(bytes, &mut Budget::new(200_000)).map(|value| value.to_string())
}

fn encode(schema: &Schema, message: &str, value: &str) -> Result<Vec<u8>, Error> {
    let budget = &mut Budget::default();
    schema.encode(&Json::parse(value, budget).unwrap(), Some(message), budget)
}

fn numbered(count: usize, template: &str) -> String {
    (1..=count)
        .map(|number| template.replace('#', &number.to_string()).replace('+', &(number + 1).to_string()))
        .collect()
}

#[test]
fn changes_have_the_verdicts_of_the_table() {
    let changes = changes(include_str!("protobuf_changes.txt"));
    assert!(changes.len() >= 60);
    for change in changes {
        let [old, new] = change.texts.each_ref().map(|text| parse(text).expect(text));
        let found = [Direction::Backward, Direction::Forward].map(|direction| {
            let messages = new.compare(&old, direction, &mut Budget::default()).unwrap();
            let names: Vec<_> = messages.iter().map(|message| message.split('"').nth(1).unwrap()).collect();
            if names.is_empty() { "ok".to_owned() } else { names.join(" ") }
        });
        assert_eq!(found, change.verdicts, "{change:?}");
    }
}

#[test]
fn messages_name_the_path() {
    let [old, new] =
        ["", "bool b = 2;"].map(|b| proto3(&format!("message M {{ message N {{ oneof o {{ M a = 1; {b} }} }} }}")));
    let expected = "{errorType:\"ONEOF_FIELD_REMOVED\", description:\"The old schema is missing a oneof field at path \
                    '#/M/N/o/2' in the new schema\"}";
    assert_eq!(new.compare(&old, Direction::Forward, &mut Budget::default()).unwrap(), [expected]);
}

#[test]
fn the_text_is_formatted_and_sorted_only_on_request() {
    let schema = proto3("package p; enum E{X=0;} // no\nmessage M{oneof o{M c=3;}E b=2[(unknown)=1];map<bool,E>a=1;}");
    let text = |fields: &str, own: &str| {
        format!(
            "syntax = \"proto3\";\npackage p;\n\nmessage M {{\n  {fields};\n\n  oneof o {{\n    {own} c = 3;\n  }}\n}}\n\
             enum E {{\n  X = 0;\n}}\n"
        )
    };
    assert_eq!(schema.canonical_text(), text("E b = 2 [(unknown) = 1];\n  map<bool, E> a = 1", "M"));
    assert_eq!(normalized(&schema), text("map<bool, .p.E> a = 1;\n  .p.E b = 2 [(unknown) = 1]", ".p.M"));
    assert_ne!(identity(&schema), identity(&parse(&normalized(&schema)).unwrap()));
}

#[test]
fn repeated_keys_become_a_list_and_earlier_texts_keep_their_identity() {
    let earlier = parse("\noption (o) = {\n  a: 1,\n  b: \"\\001\",\n  a: [\n    2\n  ]\n};\n").unwrap();
    let expected = "\noption (o) = {\n  a: [\n    1,\n    2\n  ],\n  b: \"\x01\"\n};\n";
    assert_eq!(earlier.canonical_text(), expected);
    assert_eq!(identity(&earlier), identity(&parse(expected).unwrap()));
    for levels in [49, 60] {
        let deep = parse(&format!("option (o) = {}1{};", "{a:1 a:".repeat(levels), "}".repeat(levels))).unwrap();
        assert_eq!(parse(deep.canonical_text()).unwrap().canonical_text(), deep.canonical_text());
    }
}

#[test]
fn escaped_bytes_keep_their_values() {
    let schema = parse(r"option (o) = '\0\xff\303\251';").unwrap();
    assert_eq!(schema.canonical_text().trim(), r#"option (o) = "\000\377é";"#);
}

#[test]
fn a_file_and_its_descriptor_are_the_same_schema() {
    let tagged = proto3(
        "import 'confluent/meta.proto'; import 'confluent/type/decimal.proto'; message M { optional bool a = 1;
         confluent.type.Decimal b = 2 [(confluent.field_meta) = { tags: ['PII'], params: [{ key: 'k', value: 'v' }] }]; }",
    );
    assert!(through_descriptor(&tagged).canonical_text().contains("tags: \"PII\""));
    for schema in [tagged, parse(include_str!("all_features.proto")).unwrap()] {
        assert_eq!(identity(&through_descriptor(&schema)), identity(&schema));
        assert_eq!(parse(schema.canonical_text()).unwrap().canonical_text(), schema.canonical_text());
        assert_eq!(normalized(&parse(&normalized(&schema)).unwrap()), normalized(&schema));
    }
}

#[test]
fn a_descriptor_contains_only_explicit_json_names() {
    let bytes = descriptor(&proto3("message M { bool is_new = 1; bool is_old = 2 [json_name = 'aged']; }"));
    let text = String::from_utf8_lossy(&bytes);
    assert!(text.contains("aged") && !text.contains("isNew"), "{text:?}");
}

#[test]
fn extensions_and_custom_options_are_left_out_on_request() {
    let schema = parse(include_str!("all_features.proto")).unwrap();
    let text = schema.formatted_text("ignore_extensions", &mut Budget::default()).unwrap();
    for left_out in ["extend", "extensions", "option (", "(note)"] {
        assert!(!text.contains(left_out), "{text}");
    }
    assert!(parse(&text).unwrap().canonical_text().contains("option deprecated"));
}

#[test]
fn an_edition_is_stored_in_the_syntax_of_proto2() {
    let compiled = b"\x22\x0e\x0a\x01M\x12\x09\x0a\x01a\x18\x01\x20\x01\x28\x05\x62\x08editions\x70\xe8\x07";
    for text in [BASE64_STANDARD.encode(compiled).as_str(), "edition = '2023'; message M { int32 a = 1; }"] {
        assert_eq!(parse(text).unwrap().canonical_text(), "\nmessage M {\n  optional int32 a = 1;\n}\n");
    }
    assert!(parse("edition = '2024'; export /* shared */ message local { local next = 1; }").is_ok());
    assert!(parse(&BASE64_STANDARD.encode(b"\x62\x08editions\x70\xe8\x07")).is_ok());
}

#[test]
fn the_features_of_an_edition_decide_the_encoding() {
    let written = parse(include_str!("edition.proto")).unwrap();
    assert!(descriptor(&written).ends_with(b"editions\x70\xe8\x07"));
    let value = r#"{"id":0,"total":0,"discount":0,"first":{},"last":{},"lines":{"1":{}},"codes":[1,2]}"#;
    let bytes = [0, 8, 0, 24, 0, 35, 36, 42, 0, 50, 4, 8, 1, 18, 0, 58, 2, 1, 2];
    for schema in [&written, &parse(written.canonical_text()).unwrap(), &through_descriptor(&written)] {
        assert_eq!(identity(schema), identity(&written));
        assert_eq!(decode(schema, &bytes).unwrap(), value);
        assert_eq!(encode(schema, "Order", value).unwrap(), bytes);
        assert!(encode(schema, "Order", "{}").is_err());
    }
    let prefixed = parse(&written.canonical_text().replace("DELIMITED", "LENGTH_PREFIXED")).unwrap();
    let messages = prefixed.compare(&written, Direction::Backward, &mut Budget::default()).unwrap();
    assert!(messages.concat().contains("FIELD_KIND_CHANGED"), "{messages:?}");
}

#[test]
fn a_written_out_map_entry_makes_another_schema_only_if_it_shifts_an_index() {
    let entry = "repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; bool value = 2; }";
    let short = proto3("message M { map<bool, bool> a = 1; message N {} }");
    assert_eq!(identity(&proto3(&format!("message M {{ message N {{}} {entry} }}"))), identity(&short));
    let shifted = through_descriptor(&proto3(&format!("message M {{ {entry} message N {{}} }}")));
    assert_eq!([&short, &shifted].map(|schema| encode(schema, "M.N", "{}").unwrap()), [[4, 0, 0], [4, 0, 2]]);
    assert_ne!(identity(&shifted), identity(&short));
    assert_eq!(normalized(&shifted), normalized(&short));
}

#[test]
fn invalid_schemas_are_refused_with_the_reason() {
    for (text, reason) in [
        ("// nothing", "is empty"),
        ("AAAA", "neither a .proto file nor a descriptor"),
        ("edition = '1999';", "use 2023 or 2024"),
        ("message M {\n optional M a = 0; }", "line 2, column 17: expected a number from 1"),
        ("message M { M a = 1; }", "must be 'optional'"),
        ("message M { optional N a = 1; }", "'N' in 'M' is not defined"),
        ("import 'n.proto'; message M { optional N a = 1; }", "'n.proto' is not among the references"),
        ("import 'other.proto'; IMPORTS message {", "the reference 'other.proto' is invalid"),
        ("message M {} enum M { X = 0; }", "defined twice"),
        ("message M { optional M a = 1; optional M a = 2; }", "defined twice"),
        ("message M { optional M a = 1; optional M b = 1; }", "two fields with the number 1"),
        ("message M { map<float, M> a = 1; }", "the key of a map"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn missing_imports_and_reserved_fields_are_rejected_only_on_request() {
    let budget = &mut Budget::default();
    for (declarations, reason) in [
        ("message M { map<string, N> a = 1; } IMPORTS message N {}", "an import is missing"),
        ("message M { google.protobuf.Timestamp a = 1; }", "an import is missing"),
        ("message M { message N { reserved 1 to 3; bool a = 3; } }", "'N.a' uses the reserved number 3"),
        ("enum E { reserved 'X'; X = 0; }", "'E.X' uses a reserved name"),
    ] {
        let error = proto3(declarations).validate_fields(budget).unwrap_err().to_string();
        assert!(error.contains(reason), "{declarations}: {error}");
    }
    assert_eq!(parse(include_str!("all_features.proto")).unwrap().validate_fields(budget), Ok(()));
    let schema = proto3("message M { N a = 1; } message O { N b = 1; } IMPORTS message N { optional bool n = 1; }");
    assert_eq!(decode(&schema, &[0, 10, 2, 8, 1]).unwrap(), r#"{"a":{"n":true}}"#);
    assert_eq!(Vec::from_iter(schema.top_level_fields(budget).unwrap()), ["a", "b"]);
}

#[test]
fn message_indexes_select_the_message() {
    let schema = proto3("package p; message A { int32 a = 1; } message B { message C {} message D { sint32 d = 1; } }");
    assert_eq!(encode(&schema, "A", r#"{"a":1}"#).unwrap(), [0, 8, 1]);
    assert_eq!(encode(&schema, "p.B.D", r#"{"d":-1}"#).unwrap(), [4, 2, 2, 8, 1]);
    assert_eq!(decode(&schema, &[2, 0, 8, 1]).unwrap(), r#"{"a":1}"#);
    assert_eq!(decode(&schema, &[4, 2, 2, 8, 1]).unwrap(), r#"{"d":-1}"#);
    for bytes in [&[][..], &[1], &[2, 4], &[2, 1], &[4, 0, 0], &[0, 8], &[0, 18, 255, 255, 255, 255, 15]] {
        assert!(matches!(decode(&schema, bytes), Err(Error::Invalid(_))), "{bytes:?}");
    }
    let alias = proto3("import public 'other.proto'; IMPORTS message N { optional bool n = 1; }");
    assert_eq!(decode(&alias, &[0, 8, 1]).unwrap(), r#"{"n":true}"#);
}

#[test]
fn values_that_do_not_match_are_refused_with_the_field() {
    let schema = parse(include_str!("all_features.proto")).unwrap();
    assert!(encode(&schema, "Order", r#"{"ID":1e3,"ownersById":{"1":{}},"key":null}"#).is_ok());
    for (value, reason) in [
        ("{}", "lacks the required field 'id'"),
        (r#"{"id":1.5}"#, "'id' expects sint64"),
        (r#"{"id":1,"ID":1}"#, "two values for the field"),
        (r#"{"id":1,"x":1}"#, "no field 'x'"),
        (r#"{"id":1,"codes":[-1]}"#, "'codes' expects fixed32"),
        (r#"{"id":1,"ratio":1e39}"#, "'ratio' expects float"),
        (r#"{"id":1,"level":"X"}"#, "expects shop.v1.Level"),
        (r#"{"id":1,"card":"","cash":true}"#, "two values for the oneof"),
    ] {
        let error = encode(&schema, "Order", value).unwrap_err().to_string();
        assert!(error.contains(reason), "{value}: {error}");
    }
}

#[test]
fn hostile_schemas_and_records_end_at_a_bound() {
    for (start, level) in
        [("", "message M{"), ("message M{", "oneof o{group G=1{"), ("option a=", "{a"), ("option a=", "[")]
    {
        assert_eq!(parse(&format!("{start}{}", level.repeat(10_000))).unwrap_err(), Error::TooDeep);
    }
    let long_names = format!("package {}; {}", "p".repeat(100_000), numbered(10_000, "message M#{}"));
    assert_eq!(parse(&long_names).unwrap_err(), Error::TooComplex);
    let indented = format!("option a={}{}{};", "[".repeat(90), "1,".repeat(10_000), "]".repeat(90));
    assert!(matches!(parse(&indented), Err(Error::TooLarge(_))));

    let wide = proto3(&format!("message M {{ repeated M m = 1; {} }}", numbered(1000, "bool f# = +;")));
    assert_eq!(decode(&wide, &[0, 10].repeat(1000)[..1999]), Err(Error::TooComplex));
    assert_eq!(decode(&wide, &[vec![0], vec![11; 10_000]].concat()), Err(Error::TooDeep));
    let groups = parse("message M { optional group G = 1 { optional M m = 1; } }").unwrap();
    let wrap =
        |inner: Vec<u8>, _| [&[11, 10, inner.len() as u8 | 128, (inner.len() >> 7) as u8], &*inner, &[12]].concat();
    assert_eq!(decode(&groups, &[vec![0], (0..1000).fold(vec![], wrap)].concat()), Err(Error::TooDeep));
}

#[test]
fn the_deepest_schemas_fit_the_stack() {
    let option = format!("option (a) = {}{{}}{};", "{a".repeat(99), "}".repeat(99));
    let deep = parse(&format!("message M{{{}{option}{}}}", "oneof o{group G=1{".repeat(98), "}}".repeat(98))).unwrap();
    let links = numbered(2000, "message N# { optional N+ n = 1; }");
    let chain = proto3(&format!("import 'other.proto'; message M {{ N1 n = 1; }} IMPORTS {links} message N2001 {{}}"));
    for schema in [through_descriptor(&deep), chain] {
        assert_eq!(schema.compare(&schema, Direction::Backward, &mut Budget::default()), Ok(vec![]));
    }
}
