// SPDX-License-Identifier: Apache-2.0
//! Which column a field gets when schemas change.

use odradek_capture_columns::Source;
use odradek_registry_formats::Format;
use serde_json::{Value, json};

use crate::samples::{avro_bytes, avro_long, protobuf_bytes, protobuf_number};
use crate::table::{Table, avro, avro_record, protobuf, schema, source};

fn decimal(precision: u32, scale: u32) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

/// The columns after each of these types of the field `price`.
fn after(types: &[Value]) -> String {
    let mut table = Table::new();
    for price in types {
        table.plan(&avro(&json!({"price": price})));
    }
    table.describe()
}

#[test]
fn a_promotion_changes_the_type_and_any_other_change_adds_a_column() {
    let list = |item: &str| json!({"type": "array", "items": item});
    assert_eq!(after(&[json!("int"), json!("long"), json!(["null", "int"])]), "price long");
    assert_eq!(after(&[json!("float"), json!("double"), json!("float")]), "price double");
    assert_eq!(after(&[decimal(5, 2), decimal(20, 2), decimal(9, 2)]), "price decimal(20, 2)");
    assert_eq!(after(&[list("int"), list("long"), list("string")]), "price [long], price__list [string]");
    assert_eq!(after(&[json!("int"), json!("string"), json!("long")]), "price long, price__string string");
    assert_eq!(after(&[json!("int"), json!(["int", "string"])]), "price int, price__struct {int int, string string}");
    assert_eq!(
        after(&[decimal(5, 2), decimal(5, 3), decimal(5, 4)]),
        "price decimal(5, 2), price__decimal decimal(5, 3), price__decimal_2 decimal(5, 4)"
    );
}

#[test]
fn one_buffer_holds_old_and_new_versions_in_any_order() {
    let (old, new) = (avro(&json!({"gone": "int", "price": "int"})), avro(&json!({"new": "int", "price": "string"})));
    let mut table = Table::new();
    table.add(&old, &[2, 4]);
    table.add(&new, &[avro_long(3), avro_bytes(b"4 EUR")].concat());
    table.add(&old, &[10, 12]);
    table.assert_rows(&[
        json!({"gone": 1, "price": 2}),
        json!({"new": 3, "price__string": "4 EUR"}),
        json!({"gone": 5, "price": 6}),
    ]);
}

#[test]
fn an_avro_alias_finds_the_column_and_is_remembered() {
    let with_fields =
        |fields| source(Format::Avro, &json!({"type": "record", "name": "R", "fields": fields}).to_string());
    let renamed = json!({"name": "cost", "aliases": ["price"], "type": "int"});
    let mut table = Table::new();
    table.add(&avro(&json!({"price": "int"})), &[2]);
    table.add(&with_fields(json!([renamed])), &[4]);
    table.add(&avro(&json!({"cost": "int"})), &[6]);
    // The field with the original name keeps the column.
    table.add(&with_fields(json!([renamed, {"name": "price", "type": "int"}])), &[8, 10]);
    table.assert_rows(&[json!({"price": 1}), json!({"price": 2}), json!({"price": 3}), json!({"cost": 4, "price": 5})]);
}

#[test]
fn protobuf_fields_match_by_number_within_their_message() {
    let both = [vec![0], protobuf_number(1, 1), protobuf_number(2, 2)].concat();
    let mut table = Table::new();
    table.add(&protobuf("message Order { int32 a = 1; int32 b = 2; }"), &both);
    table.add(&protobuf("message Order { int32 b = 1; int64 a = 2; }"), &both);
    table.add(&protobuf("message Order { int32 a = 3; }"), &[vec![0], protobuf_number(3, 3)].concat());
    // The numbers of another message mean something else, so its fields match by name.
    let two =
        schema(Format::Protobuf, "syntax = 'proto3'; message Order {} message Refund { int32 c = 1; int32 a = 2; }");
    let refund = [&[2, 2], &both[1..]].concat();
    table.add(&Source::Schema { message: two.message_of(&refund).unwrap(), schema: two }, &refund);
    assert_eq!(table.describe(), "a int, b long, a__2 int, c int");
    table.assert_rows(&[json!({"a": 1, "b": 2}), json!({"a": 1, "b": 2}), json!({"a__2": 3}), json!({"c": 1, "a": 2})]);
}

#[test]
fn a_plan_rejects_the_records_of_another_message() {
    let mut table = Table::new();
    let plan = table.plan(&protobuf("message Order { string a = 1; } message Refund { string b = 1; }"));
    let error = table.append(&plan, &[vec![2, 2], protobuf_bytes(1, b"x")].concat()).unwrap_err();
    assert!(error.0.contains("another message"), "{error}");
}

#[test]
fn names_are_unique_in_any_case_and_avoid_reserved_ones() {
    let names = ["Price", "price", "price__2", "_kafka", "_KAFKA_DAY", "_file", "a.b", "a_b", "", "größe"];
    let properties = names.map(|name| format!(r#""{name}": {{"type": "integer"}}"#)).join(",");
    let value = (0..).zip(names).map(|(number, name)| (name.to_owned(), json!(number))).collect::<Value>();
    let mut table = Table::new();
    table.add(&source(Format::Json, &format!(r#"{{"properties": {{{properties}}}}}"#)), value.to_string().as_bytes());
    table.assert_rows(&[json!({
        "Price": 0, "price__3": 1, "price__2": 2, "_kafka__2": 3, "_KAFKA_DAY__2": 4, "_file__2": 5, "a_b__2": 6,
        "a_b": 7, "_": 8, "größe": 9,
    })]);
}

#[test]
fn a_struct_named_kafka_does_not_write_into_the_real_one() {
    let mut table = Table::new();
    table.add(&avro(&json!({"_kafka": avro_record("K", &json!({"offset": "long"}))})), &avro_long(77));
    table.assert_rows(&[json!({"_kafka__2": {"offset": 77}})]);
    assert_eq!(table.read()[0]["_kafka"]["offset"], 0);
}

#[test]
fn a_table_has_at_most_1000_columns() {
    let wide =
        |prefix: &str, count| avro(&(0..count).map(|index| (format!("{prefix}{index}"), json!("int"))).collect());
    let mut table = Table::new();
    // `_kafka` has ten.
    table.plan(&wide("a", 989));
    let error = table.columns.plan(&wide("b", 2)).unwrap_err();
    assert!(error.0.contains("1001 columns"), "{error}");
    table.add(&wide("b", 1), &[2]);
    table.assert_rows(&[json!({"b0": 1})]);
}
