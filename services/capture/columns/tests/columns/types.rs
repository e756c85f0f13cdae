// SPDX-License-Identifier: Apache-2.0
//! The columns and values of the types that random schemas do not have, and the column `_kafka`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use odradek_capture_columns::{Record, Source, stored_timestamp_ms};
use odradek_registry_formats::Format;
use serde_json::{Value, json};

use crate::samples::{avro_bytes, avro_long, protobuf_bytes, protobuf_number, varint};
use crate::table::{Table, avro, avro_record, protobuf, source};

/// What becomes of a value.
#[derive(Debug, PartialEq)]
enum Outcome {
    Exact(Value),
    /// `_kafka.raw` keeps the record too.
    Partial(Value),
    Bad,
}
use Outcome::{Bad, Exact, Partial};

/// The type of the only column, and what it holds of the record.
fn store(source: &Source, payload: &[u8]) -> (String, Outcome) {
    let mut table = Table::new();
    let plan = table.plan(source);
    let result = table.append(&plan, payload);
    let (description, row) = (table.describe(), table.read().remove(0));
    let (name, column_type) = description.split_once(' ').unwrap();
    let raw = row["_kafka"]["raw"].as_str().map(|raw| STANDARD.decode(raw).unwrap());
    assert!(raw.as_ref().is_none_or(|raw| raw == payload));
    let outcome = match (result, raw) {
        (Ok(()), None) => Exact(row[name].clone()),
        (Ok(()), Some(_)) => Partial(row[name].clone()),
        (Err(error), raw) => {
            assert_eq!((&row["_kafka"]["error"], raw.is_some(), &row[name]), (&json!(error.0), true, &Value::Null));
            Bad
        }
    };
    (column_type.to_owned(), outcome)
}

#[test]
fn avro_logical_types() {
    let logical = |base, name| json!({"type": base, "logicalType": name});
    let decimal =
        |precision, scale| json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale});
    let uuid = json!({"type": "fixed", "name": "U", "size": 16, "logicalType": "uuid"});
    let two_to_the_136 = [&[1][..], &[0; 17]].concat();
    let cases = [
        (
            logical("long", "timestamp-millis"),
            avro_long(-1),
            "timestamptz",
            Exact(json!("1969-12-31T23:59:59.999000Z")),
        ),
        (logical("long", "timestamp-millis"), avro_long(253_402_300_800_000), "timestamptz", Bad),
        (logical("long", "timestamp-millis"), avro_long(i64::MAX), "timestamptz", Bad),
        (logical("long", "timestamp-micros"), avro_long(i64::MIN), "timestamptz", Bad),
        (
            logical("long", "local-timestamp-nanos"),
            avro_long(7000),
            "timestamp",
            Exact(json!("1970-01-01T00:00:00.000007")),
        ),
        (
            logical("long", "timestamp-nanos"),
            avro_long(-1),
            "timestamptz",
            Partial(json!("1969-12-31T23:59:59.999999Z")),
        ),
        (logical("int", "date"), avro_long(2_932_897), "date", Bad),
        (logical("int", "time-millis"), avro_long(5), "long", Exact(json!(5000))),
        (logical("long", "time-micros"), avro_long(5), "long", Exact(json!(5))),
        (logical("string", "date"), avro_bytes(b"x"), "string", Exact(json!("x"))),
        (uuid, (0xf0..=0xff).collect(), "string", Exact(json!("f0f1f2f3-f4f5-f6f7-f8f9-fafbfcfdfeff"))),
        (json!({"type": "fixed", "name": "F", "size": 3}), vec![0, 0, 1], "binary", Exact(json!("AAAB"))),
        (decimal(2, 1), avro_bytes(&[100]), "decimal(2, 1)", Bad),
        (decimal(2, 1), avro_bytes(&[]), "decimal(2, 1)", Bad),
        (
            decimal(41, 1),
            avro_bytes(&two_to_the_136),
            "string",
            Exact(json!("8711228593176024664662389950253266213273.6")),
        ),
        (decimal(40, 1), avro_bytes(&two_to_the_136), "string", Bad),
        (decimal(50, 5), avro_bytes(&[0xff, 0]), "string", Exact(json!("-0.00256"))),
        (decimal(50, 0), avro_bytes(&[0]), "string", Exact(json!("0"))),
        (json!("int"), avro_long(1 << 31), "int", Bad),
        (json!("string"), avro_bytes(&[0xff]), "string", Bad),
        (json!("double"), f64::MIN_POSITIVE.to_le_bytes().to_vec(), "double", Exact(json!(f64::MIN_POSITIVE))),
        (json!("float"), 0.1_f32.to_le_bytes().to_vec(), "float", Exact(json!(f64::from(0.1_f32)))),
    ];
    for (field_type, payload, column_type, outcome) in cases {
        assert_eq!(
            store(&avro(&json!({"a": field_type})), &payload),
            (column_type.to_owned(), outcome),
            "{field_type}"
        );
    }
}

#[test]
fn avro_records_unions_and_maps() {
    let point = |name| avro_record(name, &json!({"x": "int"}));
    let map = json!({"type": "map", "values": "int"});
    let cases = [
        (avro_record("Empty", &json!({})), vec![], "string", Exact(json!("{}"))),
        (json!("null"), vec![], "string", Exact(Value::Null)),
        (json!(["null", "Root"]), vec![2, 2, 0], "string", Exact(json!(r#"{"a":{"a":null}}"#))),
        (avro_record("Node", &json!({"next": ["null", "Node"]})), vec![0], "string", Exact(json!(r#"{"next":null}"#))),
        (
            json!([point("a.P"), "null", point("b.P"), point("b.Q")]),
            vec![4, 2],
            "{a_P {x int}, b_P {x int}, Q {x int}}",
            Exact(json!({"a_P": null, "b_P": {"x": 1}, "Q": null})),
        ),
        // A block with a negative count also has its size.
        (map.clone(), vec![3, 12, 2, b'k', 2, 2, b'j', 4, 0], "<string: int>", Exact(json!({"k": 1, "j": 2}))),
        (map, vec![4, 2, b'k', 2, 2, b'k', 4, 0], "<string: int>", Bad),
    ];
    for (field_type, payload, column_type, outcome) in cases {
        assert_eq!(
            store(&avro(&json!({"a": field_type})), &payload),
            (column_type.to_owned(), outcome),
            "{field_type}"
        );
    }
}

#[test]
fn protobuf_types() {
    let (number, bytes) = (protobuf_number, protobuf_bytes);
    let entry = |key, value| bytes(1, &[number(1, key), number(2, value)].concat());
    let (time, any) = ("google.protobuf.Timestamp", "google.protobuf.Any");
    let cases = [
        ("uint32", number(1, u32::MAX.into()), "long", Exact(json!(u32::MAX))),
        ("sint32", number(1, 3), "int", Exact(json!(-2))),
        ("sint64", number(1, u64::MAX), "long", Exact(json!(i64::MIN))),
        ("sfixed32", vec![13, 0xff, 0xff, 0xff, 0xff], "int", Exact(json!(-1))),
        ("fixed64", [&[9][..], &[0xff; 8]].concat(), "decimal(20, 0)", Exact(json!(u64::MAX.to_string()))),
        ("Color", number(1, 7), "string", Exact(json!("7"))),
        ("string", bytes(1, &[0xff]), "string", Bad),
        ("int32", [number(1, 1), number(1, 2)].concat(), "int", Exact(json!(2))),
        ("int32", [number(1, 1), number(9, 2)].concat(), "int", Partial(json!(1))),
        ("int32", bytes(1, b"other wire type"), "int", Partial(json!(0))),
        (
            "repeated int32",
            [bytes(1, &[varint(1), varint(300)].concat()), number(1, 3)].concat(),
            "[int]",
            Exact(json!([1, 300, 3])),
        ),
        (
            "map<int32, int32>",
            [entry(u64::MAX, 1), entry(u32::MAX.into(), 2), bytes(1, &[])].concat(),
            "<int: int>",
            Exact(json!({"-1": 2, "0": 0})),
        ),
        (
            "Pair",
            [bytes(1, &number(1, 1)), bytes(1, &number(2, 2))].concat(),
            "{x int, y int}",
            Exact(json!({"x": 1, "y": 2})),
        ),
        (
            "Choice",
            bytes(1, &[number(1, 1), number(2, 0)].concat()),
            "{x int, y int}",
            Exact(json!({"x": null, "y": 0})),
        ),
        ("Empty", bytes(1, &[]), "string", Exact(json!("{}"))),
        ("Empty", bytes(1, &number(1, 1)), "string", Partial(json!("{}"))),
        ("Root", bytes(1, &bytes(1, &[])), "string", Exact(json!(r#"{"a":{}}"#))),
        (
            "google.protobuf.Struct",
            bytes(1, &bytes(1, &[bytes(1, b"k"), bytes(2, &number(4, 1))].concat())),
            "string",
            Exact(json!(r#"{"k":true}"#)),
        ),
        (any, bytes(1, &bytes(1, b"x/Pair")), "string", Exact(json!(r#"{"@type":"x/Pair","x":0,"y":0}"#))),
        (time, bytes(1, &number(2, 1001)), "timestamptz", Partial(json!("1970-01-01T00:00:00.000001Z"))),
        (time, bytes(1, &number(2, 1_000_000_000)), "timestamptz", Bad),
        (time, bytes(1, &number(1, 1 << 62)), "timestamptz", Bad),
    ];
    for (field_type, fields, column_type, outcome) in cases {
        let source = protobuf(&format!(
            "import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
            import 'google/protobuf/timestamp.proto';
            message Root {{ {field_type} a = 1; }} enum Color {{ RED = 0; }} message Empty {{}}
            message Pair {{ int32 x = 1; int32 y = 2; }} message Choice {{ oneof one {{ int32 x = 1; int32 y = 2; }} }}"
        ));
        assert_eq!(store(&source, &[vec![0], fields].concat()), (column_type.to_owned(), outcome), "{field_type}");
    }
}

#[test]
fn json_schema_types() {
    let (integer, number) = (json!({"type": "integer"}), json!({"type": "number"}));
    let time = json!({"type": ["string", "null"], "format": "date-time"});
    let point = json!({"type": "object", "properties": {"x": integer}});
    let cases = [
        (&integer, "1.0e3", "long", Exact(json!(1000))),
        (&integer, "9223372036854775808", "long", Bad),
        (&integer, "1.5", "long", Bad),
        (&integer, r#""1""#, "long", Bad),
        (&number, "0.30000000000000004", "double", Exact(json!(0.1 + 0.2))),
        (&number, "9007199254740993", "double", Partial(json!(9_007_199_254_740_992.0))),
        (&number, "1e-999", "double", Partial(json!(0.0))),
        (&number, "1e999", "double", Bad),
        (&time, r#""2027-01-08T00:30:00.5+01:30""#, "timestamptz", Exact(json!("2027-01-07T23:00:00.500000Z"))),
        (&time, r#""2027-01-08t00:00:00.0000000001z""#, "timestamptz", Partial(json!("2027-01-08T00:00:00.000000Z"))),
        (&time, r#""2016-12-31T23:59:60Z""#, "timestamptz", Partial(json!("2016-12-31T23:59:59.000000Z"))),
        (&time, r#""9999-12-31T23:59:59-00:01""#, "timestamptz", Bad),
        (&time, r#""2027-01-08T00:00:00""#, "timestamptz", Bad),
        (&json!({"type": "string", "format": "date"}), r#""2027-01-08T10:00:00""#, "date", Bad),
        (&json!({"enum": ["a", null]}), r#""a""#, "string", Exact(json!("a"))),
        (&json!({"enum": ["a", 1]}), r#""a""#, "string", Exact(json!(r#""a""#))),
        (&json!({"type": "integer", "enum": [1]}), "1", "long", Exact(json!(1))),
        (&json!({"type": ["integer", "string"]}), "1.50", "string", Exact(json!("1.50"))),
        (&json!({"type": "object"}), r#"{"b": [1]}"#, "string", Exact(json!(r#"{"b":[1]}"#))),
        (&json!({"$ref": "#"}), r#"{"a": 1}"#, "string", Exact(json!(r#"{"a":1}"#))),
        (&json!({"type": "array", "items": [integer]}), "[1]", "string", Exact(json!("[1]"))),
        (&point, r#"{"x": 2, "x": 1}"#, "{x long}", Partial(json!({"x": 1}))),
        (&json!({"type": "object"}), r#"{"b": 1, "b": 2}"#, "string", Partial(json!(r#"{"b":2}"#))),
        (&point, r#"{"undeclared": 2, "x": 1}"#, "{x long}", Partial(json!({"x": 1}))),
        (
            &json!({"allOf": [point, {"properties": {"y": number}}]}),
            r#"{"y": 2, "x": 1}"#,
            "{y double, x long}",
            Exact(json!({"x": 1, "y": 2.0})),
        ),
    ];
    for (property, value, column_type, outcome) in cases {
        let source = source(Format::Json, &json!({"type": "object", "properties": {"a": property}}).to_string());
        let payload = format!(r#"{{"a": {value}}}"#);
        assert_eq!(store(&source, payload.as_bytes()), (column_type.to_owned(), outcome), "{property} {value}");
    }
}

#[test]
fn a_value_that_is_no_record_gets_the_column_value() {
    let xml = source(Format::Xsd, r#"<schema xmlns="http://www.w3.org/2001/XMLSchema"/>"#);
    let mut table = Table::new();
    table.add(&Source::Json, br#" {"a": 1.50} "#);
    table.add(&xml, b"<a/>");
    table.add(&Source::Bytes, &[0, 0, 1]);
    table.add(&source(Format::Avro, r#""bytes""#), &[0, 0, 2]);
    table.add(&source(Format::Avro, r#"{"type": "array", "items": "int"}"#), &[2, 2, 0]);
    table.add(&source(Format::Avro, &json!(["null", avro_record("R", &json!({"a": "int"}))]).to_string()), &[2, 2]);
    let plan = table.plan(&Source::Json);
    assert!(table.append(&plan, b"{").unwrap_err().0.starts_with("the value is not JSON"));
    table.assert_rows(&[
        json!({"value": r#" {"a": 1.50} "#}),
        json!({"value": "<a/>"}),
        json!({"value__binary": "AAAB"}),
        json!({"value__binary": "AAAC"}),
        json!({"value__list": [1]}),
        json!({"a": 1}),
        json!({}),
    ]);
}

#[test]
fn the_column_kafka_describes_each_record() {
    let mut table = Table::new();
    let plan = table.plan(&avro(&json!({"a": "int"})));
    let headers: [(&[u8], Option<&[u8]>); 2] = [(b"h", Some(b"one")), (b"h", None)];
    let record = Record {
        partition: 3,
        offset: 1 << 40,
        leader_epoch: Some(4),
        timestamp_ms: 1500,
        key: Some(b"key"),
        headers: &headers,
        schema_id: Some(5),
        value: Some(b"all"),
    };
    table.rows.append(&record, &plan, &[2]).unwrap();
    table.rows.append_bad(&record, "the reason");
    table.rows.append_tombstone(&Record { timestamp_ms: -1, ..Record::default() });
    table.rows.append(&Record { timestamp_ms: i64::MAX, headers: &[(b"\xff", None)], ..record }, &plan, &[4]).unwrap();
    table.assert_rows(&[json!({"a": 1}), json!({}), json!({}), json!({"a": 2})]);
    let rows = table.read();
    let mut expected = json!({
        "partition": 3, "offset": 1_i64 << 40, "leader_epoch": 4, "timestamp": "1970-01-01T00:00:01.500000Z",
        "key": "a2V5", "headers": [{"key": "h", "value": "b25l"}, {"key": "h", "value": null}], "schema_id": 5,
        "error": null, "raw": null,
    });
    assert_eq!(rows[0]["_kafka"], expected);
    (expected["error"], expected["raw"]) = (json!("the reason"), json!("YWxs"));
    assert_eq!(rows[1]["_kafka"], expected);
    let tombstone = json!({
        "partition": 0, "offset": 0, "leader_epoch": null, "timestamp": "1969-12-31T23:59:59.999000Z", "key": null,
        "headers": [], "schema_id": null, "error": null, "raw": null,
    });
    assert_eq!(rows[2]["_kafka"], tombstone);
    assert_eq!(table.read_json_lines()[2], json!({"_kafka": tombstone, "a": null}));
    let odd = &rows[3]["_kafka"];
    assert_eq!(
        (&odd["timestamp"], &odd["headers"][0]["key"]),
        (&json!("9999-12-31T23:59:59.999000Z"), &json!("\\xff"))
    );
    assert!(
        odd["error"].as_str().is_some_and(|error| error.contains(&i64::MAX.to_string()) && error.contains("header"))
    );
    assert_eq!(stored_timestamp_ms(i64::MIN), -62_135_596_800_000);
}
