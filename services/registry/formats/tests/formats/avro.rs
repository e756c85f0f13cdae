// SPDX-License-Identifier: Apache-2.0
//! What the comparison with Java does not cover: dependencies, input of people, and hostile input.

use odradek_registry_formats::{Budget, Dependency, Direction, Error, Format, Json, Schema};

fn parse(text: &str, dependencies: &[&str]) -> Result<Schema, Error> {
    let dependencies: Vec<_> = dependencies.iter().map(|text| Dependency { name: "", text }).collect();
    Schema::parse(Format::Avro, text, &dependencies, &mut Budget::default())
}

fn encode(schema: &str, value: &str) -> Result<Vec<u8>, Error> {
    let budget = &mut Budget::default();
    parse(schema, &[])?.encode(&Json::parse(value, budget)?, None, budget)
}

fn decode(schema: &str, bytes: &[u8]) -> Result<String, Error> {
    Ok(parse(schema, &[])?.decode(bytes, &mut Budget::default())?.to_string())
}

/// The fields are called `f0`, `f1` and so on.
fn record(name: &str, types: &[&str]) -> String {
    let fields = list(types.len(), |index| format!(r#"{{"name":"f{index}","type":{}}}"#, types[index]));
    format!(r#"{{"type":"record","name":"{name}","fields":{fields}}}"#)
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", (0..count).map(item).collect::<Vec<_>>().join(","))
}

#[test]
fn a_schema_with_its_references_written_out_has_the_same_identity() -> Result<(), Error> {
    let (money, other) = (record("Money", &[r#""int""#]), record("Money", &[r#""long""#]));
    let order = record("Order", &[r#""Money""#]);
    let identity = |text, dependencies| parse(text, dependencies)?.identity(&mut Budget::default());
    let (written_out, with_money, with_other) = (record("Order", &[&money]), [&*money], [&*other]);
    assert_eq!(identity(&order, &with_money)?, identity(&written_out, &[])?);
    assert_ne!(identity(&order, &with_money)?, identity(&order, &with_other)?);
    assert_eq!(parse(&written_out, &with_money)?.canonical_text(), order);
    assert!(parse(&written_out, &with_other).is_err());
    assert!(parse(&order, &[]).is_err());
    Ok(())
}

#[test]
fn invalid_unions_are_refused() {
    for text in [r#"["int","int"]"#, r#"["null",["int"]]"#, r#"["int",{"type":"int","logicalType":"date"}]"#] {
        assert!(matches!(parse(text, &[]), Err(Error::Invalid(_))), "{text}");
    }
}

#[test]
fn a_reference_that_the_canonical_text_would_change_is_refused() {
    let is_valid = |inner| parse(&record("A", &[&record(inner, &[r#"".A""#])]), &[]).is_ok();
    assert_eq!([is_valid("n.B"), is_valid("n.A")], [true, false]);
}

#[test]
fn values_may_omit_defaults_and_name_branches() -> Result<(), Error> {
    let schema = record("R", &[r#""int""#, r#"["null","int","long"],"default":null"#]);
    assert_eq!(encode(&schema, r#"{"f0":-1}"#)?, [1, 0]);
    assert_eq!(encode(&schema, r#"{"f1":3,"f0":1}"#)?, [2, 2, 6]);
    assert_eq!(encode(&schema, r#"{"f0":1,"f1":{"long":3}}"#)?, [2, 4, 6]);
    for (value, reason) in [
        ("{}", r#"the field "f0" is missing and has no default"#),
        (r#"{"f0":1,"typo":1}"#, r#"the schema has no field "typo""#),
        (r#"{"f0":2147483648}"#, "f0: expected int, found 2147483648"),
    ] {
        assert_eq!(encode(&schema, value), Err(Error::Invalid(reason.to_owned())));
    }
    Ok(())
}

#[test]
fn a_default_takes_the_first_matching_branch_and_gives_decimals_as_bytes() -> Result<(), Error> {
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#;
    let (union, inner) = (format!(r#"[{decimal},"int"]"#), record("Inner", &[decimal]));
    for (field_type, default, expected) in [
        (r#"["bytes","string"]"#, r#""a""#, vec![0_u8, 2, b'a']),
        (r#"["null","float","int"]"#, "0", vec![2, 0, 0, 0, 0]),
        (r#"{"type":"array","items":["bytes","string"]}"#, r#"[""]"#, vec![2, 0, 0, 0]),
        (decimal, r#""2""#, vec![2, 50]),
        (decimal, "0.5", vec![2, 50]),
        (union.as_str(), "1", vec![2, 2]),
        (inner.as_str(), r#"{"f0":"2","unknown":1}"#, vec![2, 50]),
    ] {
        // The second field is input again, which prefers the string.
        let schema = record("R", &[&format!(r#"{field_type},"default":{default}"#), r#"["bytes","string"]"#]);
        assert_eq!(encode(&schema, r#"{"f1":""}"#)?, [expected, vec![2, 0]].concat(), "{schema}");
    }
    Ok(())
}

#[test]
fn invalid_defaults_are_parsed_but_rejected_in_new_schemas() -> Result<(), Error> {
    let inner = record("Inner", &[r#""int""#, r#""int","default":1"#]);
    for (field_type, valid, invalid) in [
        (r#""string""#, r#""""#, "null"),
        (r#""boolean""#, "false", r#""false""#),
        (r#""int""#, "2147483647", "2147483648"),
        (r#""long""#, "2147483648", "1.0"),
        (r#""double""#, r#""NaN""#, "true"),
        (r#"["null","int"]"#, "1", r#"{"int":1}"#),
        (r#"{"type":"array","items":"int"}"#, "[1]", "[1,null]"),
        (r#"{"type":"map","values":"int"}"#, r#"{"a":1}"#, r#"{"a":"1"}"#),
        (r#"{"type":"enum","name":"E","symbols":["X"]}"#, r#""X""#, r#""Y""#),
        (r#"{"type":"bytes","logicalType":"decimal","precision":4}"#, r#""2""#, "2"),
        (inner.as_str(), r#"{"f0":1,"unknown":1}"#, r#"{"f1":1}"#),
    ] {
        let with = |default: &str| parse(&record("R", &[&format!(r#"{field_type},"default":{default}"#)]), &[]);
        assert_eq!(with(valid)?.validate_new(&mut Budget::default()), Ok(()));
        let result = with(invalid)?.validate_new(&mut Budget::default());
        assert!(result.is_err_and(|error| error.to_string().contains("the field R.f0")), "{invalid}");
    }
    let endless = parse(&record("R", &[r#"["R"],"default":{}"#]), &[])?;
    assert_eq!(endless.validate_new(&mut Budget::default()), Err(Error::TooDeep));
    Ok(())
}

#[test]
fn invalid_namespaces_are_parsed_but_rejected_in_new_schemas() -> Result<(), Error> {
    for (name, is_valid) in [("_a.v1.R", true), ("my-shop.R", false), ("a..R", false), ("a.1.R", false), ("É", false)]
    {
        let schema = parse(&record("Outer", &[&record(name, &[r#""int""#, r#""int""#])]), &[])?;
        assert_eq!(schema.validate_new(&mut Budget::default()).is_ok(), is_valid, "{name}");
        assert_eq!(Vec::from_iter(schema.top_level_fields(&mut Budget::default())?), ["f0"]);
    }
    Ok(())
}

#[test]
fn decimals_are_numbers_and_are_never_rounded() -> Result<(), Error> {
    let schema = r#"{"type":"fixed","name":"Price","size":3,"logicalType":"decimal","precision":5,"scale":2}"#;
    for (number, bytes) in [("-0.01", [255, 255, 255]), ("1.28", [0, 0, 128]), ("0.00", [0, 0, 0])] {
        assert_eq!(encode(schema, number)?, bytes);
        assert_eq!(decode(schema, &bytes)?, number);
    }
    assert_eq!(encode(schema, "12.80e-1")?, [0, 0, 128]);
    for number in ["0.001", "1000", "1e99", r#""1.5""#] {
        assert!(encode(schema, number).is_err(), "{number}");
    }
    Ok(())
}

#[test]
fn damaged_values_are_refused() {
    let schema = record("R", &[r#"["null","string"]"#]);
    for bytes in [&[][..], &[4], &[1], &[0, 0], &[2, 1], &[2, 4, b'a'], &[2, 2, 0xff], &[0xff; 11]] {
        assert!(matches!(decode(&schema, bytes), Err(Error::Invalid(_))), "{bytes:?}");
    }
}

#[test]
fn hostile_values_end() {
    let billions = [0xfe, 0xff, 0xff, 0xff, 0x7f];
    assert_eq!(decode(r#"{"type":"array","items":"null"}"#, &billions), Err(Error::TooComplex));
    let endless = record("R", &[r#"["R"],"default":{}"#]);
    assert_eq!(decode(&endless, &[0; 1000]), Err(Error::TooDeep));
    assert_eq!(encode(&endless, "{}"), Err(Error::TooDeep));
    let ambiguous = record("A", &[&format!(r#"["A",{}]"#, record("B", &[r#"["A","B"]"#]))]);
    assert_eq!(encode(&ambiguous, &format!("{}1{}", r#"{"f0":"#.repeat(60), "}".repeat(60))), Err(Error::TooComplex));
}

#[test]
fn hostile_schemas_end() -> Result<(), Error> {
    let chain = list(1000, |index| record(&format!("R{index}"), &[&format!("\"R{}\"", index.saturating_sub(1))]));
    let last = parse(r#""R999""#, &[&chain])?;
    assert_eq!(last.identity(&mut Budget::default()), Err(Error::TooDeep));
    assert_eq!(last.compare(&last, Direction::Backward, &mut Budget::default()), Err(Error::TooDeep));
    let inheriting = list(5000, |index| record(&format!("R{index}"), &[]));
    let long_namespace = record(&format!("{}.R", "n".repeat(500_000)), &[&inheriting]);
    assert_eq!(parse(&long_namespace, &[]).err(), Some(Error::TooComplex));
    Ok(())
}

#[test]
fn a_union_of_many_events_is_within_the_budget() -> Result<(), Error> {
    let events = |count| list(count, |index| record(&format!("Event{index}"), &[r#"["null","string"]"#; 20]));
    let (old, new) = (parse(&events(300), &[])?, parse(&events(301), &[])?);
    let budget = &mut Budget::default();
    assert_eq!(new.compare(&old, Direction::Backward, budget)?.len(), 0);
    assert_eq!(new.compare(&old, Direction::Forward, budget)?.len(), 1);
    Ok(())
}
