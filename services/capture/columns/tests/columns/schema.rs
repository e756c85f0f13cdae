// SPDX-License-Identifier: Apache-2.0
//! The schema of a table, with the changes that catalogs and other programs make.

use odradek_capture_columns::{Columns, Error, TableSchema};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use serde_json::{Value, json};

use crate::samples::avro_long;
use crate::table::{Table, assert_rows, avro, avro_record, read_parquet};

fn column(id: i32, name: &str, column_type: &Value) -> Value {
    json!({"id": id, "name": name, "required": false, "type": column_type})
}

fn foreign_columns() -> Vec<Value> {
    let required = json!({"id": 56, "name": "x", "required": true, "type": "int", "doc": "kept"});
    vec![
        column(50, "a", &json!("uuid")),
        column(51, "b", &json!({"type": "list", "element-id": 52, "element": "fixed[3]", "element-required": false})),
        column(53, "c", &json!("time")),
        column(55, "d", &json!({"type": "struct", "fields": [required]})),
        column(
            57,
            "e",
            &json!({"type": "map", "key-id": 58, "key": "date", "value-id": 59, "value": "int", "value-required": true}),
        ),
        column(60, "f", &json!("decimal(9, 2)")),
        column(61, "g", &json!("long")),
    ]
}

#[test]
fn every_type_and_unknown_keys_survive_a_round_trip() {
    let text = json!({"type": "struct", "schema-id": 7, "identifier-field-ids": [61], "fields": foreign_columns()});
    let schema: TableSchema = serde_json::from_value(text.clone()).unwrap();
    assert_eq!((schema.schema_id, schema.highest_id()), (7, 61));
    assert_eq!(serde_json::to_value(schema).unwrap(), text);
}

#[test]
fn columns_of_other_programs_are_used_if_they_fit_and_are_otherwise_absent() {
    let mut table = Table::new();
    table.alter(|columns| columns.extend(foreign_columns()));
    table.add(&avro(&json!({"a": "int", "d": avro_record("D", &json!({"x": "int"})), "g": "int"})), &[2, 4, 6]);
    let expected = [json!({"a__int": 1, "d__struct": {"x": 2}, "g": 3})];
    table.assert_rows(&expected);
    let file = table.flush();
    let rows = read_parquet(&table.merge(&[file]).unwrap().bytes, &table.columns);
    assert!(rows[0].as_object().unwrap().keys().eq(["_kafka", "a__int", "d__struct", "f", "g"]));
    assert_rows(&expected, rows);
}

#[test]
fn the_file_uses_the_ids_that_a_catalog_has_assigned() {
    let mut table = Table::new();
    table.alter(|columns| {
        for field in columns[0]["type"]["fields"].as_array_mut().unwrap() {
            field["id"] = json!(90 - field["id"].as_i64().unwrap());
        }
    });
    let mut table = Table::with(table.columns);
    table.add(&avro(&json!({"a": "int"})), &[2]);
    let file = table.rows.to_parquet(&table.columns).unwrap();
    assert!(file.statistics.columns.iter().map(|column| column.field_id).eq([88, 87, 85]));
    let reader = SerializedFileReader::new(file.bytes).unwrap();
    let leaves = reader.metadata().file_metadata().schema_descr().columns();
    let ids: Vec<_> = leaves.iter().map(|leaf| leaf.get_basic_info().id()).collect();
    assert_eq!(ids, [88, 87, 86, 85, 84, 12, 13, 82, 81, 80, 101]);
}

#[test]
fn a_renamed_column_keeps_its_field_and_a_dropped_one_is_added_again() {
    let (mut table, source) = (Table::new(), avro(&json!({"a": "int", "b": "int"})));
    table.add(&source, &[2, 4]);
    table.alter(|columns| {
        columns[1]["name"] = json!("renamed");
        columns.pop();
    });
    table.add(&source, &[6, 8]);
    table.assert_rows(&[json!({"renamed": 1}), json!({"renamed": 3, "b": 4})]);
}

#[test]
fn a_table_that_cannot_be_written_is_rejected_with_the_reason() {
    let error = |change: fn(&mut Value), last_column_id, mapping| {
        let mut schema = serde_json::to_value(TableSchema::initial()).unwrap();
        change(&mut schema["fields"][0]);
        Columns::new(serde_json::from_value(schema).unwrap(), last_column_id, mapping).unwrap_err().to_string()
    };
    assert!(error(|kafka| kafka["required"] = json!(true), 13, None).contains("_kafka is required"));
    assert!(error(|kafka| kafka["name"] = json!("other"), 13, None).contains("_kafka.* is missing"));
    assert!(error(|kafka| kafka["type"]["fields"][1]["type"] = json!("string"), 13, None).contains("_kafka.offset"));
    assert!(error(|kafka| kafka["id"] = json!(2), 13, None).contains("invalid field ids"));
    assert!(error(|_| {}, 12, None).contains("invalid field ids"));
    assert!(error(|_| {}, 13, Some("[")).contains("odradek.capture.columns is invalid"));
}

#[test]
fn rows_are_not_encoded_with_a_schema_that_would_lose_their_values() {
    let mut table = Table::new();
    let initial = table.columns.clone();
    table.add(&avro(&json!({"a": "int"})), &[2]);
    let narrow = table.columns.clone();
    table.add(&avro(&json!({"a": "long"})), &avro_long(1 << 40));
    assert_eq!(table.rows.to_parquet(&initial), Err(Error::Column(14)));
    assert_eq!(table.rows.to_json_lines(&initial), Err(Error::Column(14)));
    assert_eq!(table.rows.to_parquet(&narrow), Err(Error::Column(14)));
}

#[test]
fn the_columns_of_plain_files_avoid_the_names_of_their_directories_after_a_restart() {
    let stored = serde_json::to_string(&Columns::for_files()).unwrap();
    let mut table = Table::with(serde_json::from_str(&stored).unwrap());
    table.plan(&avro(&json!({"Hour": "int", "date": "string", "inner": avro_record("I", &json!({"date": "int"}))})));
    assert_eq!(table.describe(), "Hour__2 int, date__2 string, inner {date int}");
}
