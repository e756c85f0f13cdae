// SPDX-License-Identifier: Apache-2.0
//! Adding, listing and removing tags in each format.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use odradek_registry_formats::Entity::{Field, Record};
use odradek_registry_formats::{Budget, Entity, EntityTags, Error, Format, Schema};

const AVRO: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"card","type":"string"},
    {"name":"lines","type":["null",{"type":"array","items":{"type":"record","name":"Line","fields":[
    {"name":"old","type":{"type":"record","name":"v1.Line","fields":[]}}]}}]}]}"#;
const JSON: &str = r#"{"type":"object","definitions":{"a.b":{"type":"object"}},"properties":{"any":true,
    "lines":{"items":{"type":["object","null"],"properties":{"price":{}}}},
    "payment":{"oneOf":[{"properties":{"iban":{}}},{"properties":{"card":{}}},{"type":"null"}]},
    "address":{"type":"object","if":{},"else":{"properties":{"zip":{}}}}}}"#;
const PROTOBUF: &str =
    "syntax = 'proto3'; package shop; message Order { oneof pay { string card = 1; } message Line {} }";

fn parse(format: Format, text: &str) -> Schema {
    Schema::parse(format, text, &[], &mut Budget::default()).expect(text)
}

fn tags(entity: Entity, path: &str, names: &str) -> [EntityTags; 1] {
    [EntityTags { entity, path: path.to_owned(), tags: names.split(' ').map(str::to_owned).collect() }]
}

fn edit(schema: &Schema, add: &[EntityTags], remove: &[EntityTags]) -> Result<Schema, Error> {
    Ok(parse(schema.format(), &schema.tagged_text(add, remove, &mut Budget::default())?))
}

#[test]
fn added_tags_are_listed_and_can_be_removed() {
    for (format, text, entity, path, listed) in [
        (Format::Avro, AVRO, Field, "Order.card", "shop.Order.card"),
        (Format::Avro, AVRO, Field, ".shop.Line.old", "shop.Line.old"),
        (Format::Avro, AVRO, Record, "v1.Line", "v1.Line"),
        (Format::Avro, r#"{"type":"record","name":"..a.R","fields":[]}"#, Record, "R", "..a.R"),
        (Format::Json, JSON, Record, "object.definitions.a.b.object", "object.definitions.a.b.object"),
        (Format::Json, JSON, Field, "object.lines.array.object.price", "object.lines.array.anyof.1.object.price"),
        (Format::Json, JSON, Field, "object.payment.oneof.2.object.iban", "object.payment.oneof.2.object.iban"),
        (
            Format::Json,
            JSON,
            Field,
            "object.address.conditional.else.object.zip",
            "object.address.allof.0.conditional.else.object.zip",
        ),
        (Format::Protobuf, PROTOBUF, Field, "Order.pay.card", "Order.card"),
        (Format::Protobuf, PROTOBUF, Record, ".Order.Line", "Order.Line"),
    ] {
        let schema = parse(format, text);
        let tagged = edit(&schema, &tags(entity, path, "B A B C"), &tags(entity, listed, "C")).unwrap();
        let found = tagged.tags(&mut Budget::default()).unwrap();
        assert_eq!(found, tags(entity, listed, "B A"));
        assert_eq!(edit(&tagged, &[], &found).unwrap().canonical_text(), schema.canonical_text());
    }
}

#[test]
fn unknown_and_ambiguous_paths_are_rejected() {
    for (format, text, entity, path) in [
        (Format::Avro, AVRO, Record, "Line"),
        (Format::Avro, AVRO, Record, "Order.card"),
        (Format::Json, JSON, Field, "object.any"),
        (Format::Protobuf, PROTOBUF, Field, "Order.other.card"),
    ] {
        let (schema, change) = (parse(format, text), tags(entity, path, "PII"));
        assert!(matches!(edit(&schema, &change, &[]), Err(Error::Invalid(_))), "{path}");
        assert!(matches!(edit(&schema, &[], &change), Err(Error::Invalid(_))), "{path}");
    }
}

#[test]
fn protobuf_tags_join_the_other_metadata_and_reach_the_descriptor() {
    let message =
        "message M { optional bool a = 1 [(confluent.field_meta).tags = 'A', (confluent.field_meta).doc = 'd']; }";
    let expected =
        "[(confluent.field_meta) = {\n    tags: [\n      \"A\",\n      \"PII\"\n    ],\n    doc: \"d\"\n  }];";
    for import in ["", "import 'confluent/meta.proto';", "import 'google/protobuf/descriptor.proto';"] {
        let schema = parse(Format::Protobuf, &format!("{import} {message}"));
        let tagged = edit(&schema, &tags(Field, "M.a", "PII"), &[]).unwrap();
        assert!(tagged.canonical_text().contains(expected), "{tagged:?}");
        let serialized = tagged.formatted_text("serialized", &mut Budget::default()).unwrap();
        assert!(String::from_utf8_lossy(&BASE64_STANDARD.decode(serialized).unwrap()).contains("PII"), "{import}");
    }
}
