// SPDX-License-Identifier: Apache-2.0
//! Deep, wide and huge schemas and records cost bounded memory, and leave the buffer usable.

use odradek_registry_formats::{Format, MAX_SHAPE_DEPTH};
use serde_json::{Value, json};

use crate::samples::avro_long;
use crate::table::{Table, avro, avro_record, source};

#[test]
fn endless_items_without_bytes_make_a_bad_record_and_their_memory_is_released() {
    let nulls = (0..200).map(|index| (format!("f{index}"), json!("null"))).collect();
    let mut table = Table::new();
    let plan = table.plan(&avro(&json!({"a": {"type": "array", "items": avro_record("Nulls", &nulls)}})));
    table.append(&plan, &[2, 0]).unwrap();
    let error = table.append(&plan, &avro_long(i64::MAX)).unwrap_err();
    assert!(error.0.contains("too complex"), "{error}");
    assert!(table.rows.memory() < 30_000, "{}", table.rows.memory());
    table.append(&plan, &[4, 0]).unwrap();
    table.assert_rows(&[json!({"a": [{}]}), json!({}), json!({"a": [{}, {}]})]);
}

#[test]
fn a_long_symbol_that_repeats_makes_a_bad_record() {
    let symbols = json!({"type": "enum", "name": "E", "symbols": ["A".repeat(100_000)]});
    let mut table = Table::new();
    let plan = table.plan(&avro(&json!({"a": {"type": "array", "items": symbols}})));
    let items = |count| [avro_long(count), vec![0; count as usize + 1]].concat();
    table.append(&plan, &items(10)).unwrap();
    assert!((1_000_000..2_100_000).contains(&table.rows.memory()), "{}", table.rows.memory());
    assert!(table.append(&plan, &items(1000)).unwrap_err().0.contains("too complex"));
    assert!((1_000_000..2_100_000).contains(&table.rows.memory()), "{}", table.rows.memory());
}

#[test]
fn null_items_are_charged_to_the_buffer() {
    let mut table = Table::new();
    table.add(&avro(&json!({"a": {"type": "array", "items": "null"}})), &[avro_long(100_000), vec![0]].concat());
    assert!(table.rows.memory() > 400_000);
}

#[test]
fn the_items_of_a_narrow_schema_are_charged_for_all_columns_of_a_wide_table() {
    let list = |count| {
        let fields = (0..count).map(|index| (format!("f{index}"), json!("null"))).collect();
        avro(&json!({"a": {"type": "array", "items": avro_record("Item", &fields)}}))
    };
    let mut table = Table::new();
    table.plan(&list(900));
    let plan = table.plan(&list(1));
    table.append(&plan, &[avro_long(1000), vec![0]].concat()).unwrap();
    assert!(table.append(&plan, &[avro_long(20_000), vec![0]].concat()).unwrap_err().0.contains("too complex"));
    assert!((3_600_000..4_000_000).contains(&table.rows.memory()), "{}", table.rows.memory());
}

#[test]
fn the_levels_below_the_deepest_column_are_json() {
    let nested = (0..MAX_SHAPE_DEPTH).fold(json!("int"), |inner, _| json!({"type": "array", "items": inner}));
    let mut table = Table::new();
    table.add(&avro(&json!({"a": nested})), &[vec![2; MAX_SHAPE_DEPTH + 1], vec![0; MAX_SHAPE_DEPTH]].concat());
    let expected = [json!({"a": (2..MAX_SHAPE_DEPTH).fold(json!("[[1]]"), |inner, _| json!([inner]))})];
    table.assert_rows(&expected);
    let file = table.flush();
    assert_eq!(table.merge(&[file]).unwrap().statistics.record_count, 1);
}

#[test]
fn a_deep_value_of_a_recursive_type_makes_a_bad_record() {
    let mut table = Table::new();
    let plan = table.plan(&avro(&json!({"next": ["null", "Root"]})));
    assert!(table.append(&plan, &vec![2; 100_000]).unwrap_err().0.contains("too deeply"));
    // Such a record never ends, and takes no bytes.
    let plan = table.plan(&avro(&json!({"next": "Root"})));
    assert!(table.append(&plan, &[]).unwrap_err().0.contains("too deeply"));
}

#[test]
fn a_short_schema_with_a_huge_tree_is_rejected() {
    let doubled = (1..14).fold(avro_record("T0", &json!({"a": "int"})), |inner, level| {
        avro_record(&format!("T{level}"), &json!({"a": inner, "b": format!("T{}", level - 1)}))
    });
    let error = Table::new().columns.plan(&source(Format::Avro, &doubled.to_string())).unwrap_err();
    assert!(error.0.contains("more than 4000 fields"), "{error}");
}

#[test]
fn long_names_do_not_make_the_metadata_of_the_table_grow_without_a_bound() {
    let named = |letter: &str| avro(&Value::from_iter([(letter.repeat(200_000), json!("int"))]));
    let mut table = Table::new();
    table.plan(&named("a"));
    assert_eq!(table.describe(), format!("{} int", "a".repeat(100)));
    assert!(table.columns.plan(&named("b")).unwrap_err().0.contains("names of the table's fields"));
}

#[test]
fn long_names_above_many_columns_do_not_make_a_footer_too_large_to_read() {
    let leaves = avro_record("Leaves", &(0..900).map(|index| (format!("f{index}"), json!("int"))).collect());
    let nested = (0..5)
        .fold(leaves, |inner, level| avro_record(&format!("T{level}"), &Value::from_iter([("a".repeat(100), inner)])));
    let error = Table::new().columns.plan(&source(Format::Avro, &nested.to_string())).unwrap_err();
    assert!(error.0.contains("full names"), "{error}");
}

#[test]
fn a_table_with_very_many_schemas_gets_no_further_one() {
    let (known, new, mut table) = (avro(&json!({"a": "int"})), avro(&json!({"b": "int"})), Table::new());
    table.plan(&known);
    let columns = table.columns.with_versions(100_000);
    assert!(columns.plan(&known).is_ok_and(|planned| planned.wider.is_none()));
    assert!(columns.plan(&new).unwrap_err().0.contains("100000 earlier schemas"));
}

#[test]
fn a_huge_decimal_makes_a_bad_record() {
    let decimal = |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": u32::MAX, "scale": scale});
    for (scale, bytes) in [(0, 100_000), (u32::MAX, 1)] {
        let mut table = Table::new();
        let plan = table.plan(&avro(&json!({"a": decimal(scale)})));
        let error = table.append(&plan, &[avro_long(bytes), vec![1; bytes as usize]].concat()).unwrap_err();
        assert!(error.0.contains("too complex"), "{error}");
    }
}
