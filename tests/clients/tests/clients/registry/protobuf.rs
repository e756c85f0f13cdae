// SPDX-License-Identifier: Apache-2.0
//! Random Protobuf files have the descriptors of protoc, and random records the JSON and bytes of Python's protobuf.

use std::io::Write;

use anyhow::{Context, Result, ensure};
use odradek_registry_formats::{Budget, Format, Json, Schema};
use serde_json::{Value, json};

use super::python::run_script;

fn text<'a>(object: &'a Value, key: &str) -> &'a str {
    object[key].as_str().expect(key)
}

/// Gives keys one order, and numbers one spelling.
fn unify(value: &mut Json) {
    match value {
        Json::Number(digits) => *digits = digits.parse::<f64>().expect("a number").to_string(),
        Json::Array(items) => items.iter_mut().for_each(unify),
        Json::Object(members) => {
            members.sort_by(|left, right| left.0.cmp(&right.0));
            members.iter_mut().map(|(_, value)| value).for_each(unify);
        }
        _ => {}
    }
}

/// Checks what Python has written, and adds what it should check.
fn answer(case: &mut Value) -> Result<()> {
    let budget = &mut Budget::default();
    let written = Schema::parse(Format::Protobuf, text(case, "text"), &[], budget)?;
    let compiled = Schema::parse(Format::Protobuf, text(case, "descriptor"), &[], budget)?;
    assert_eq!(written.normalized_text(budget)?, compiled.normalized_text(budget)?);
    if !compiled.canonical_text().contains("map_entry") {
        assert_eq!(written.identity(budget)?, compiled.identity(budget)?);
    }
    case["canonical"] = written.canonical_text().into();
    case["normalized"] = written.normalized_text(budget)?.into();
    case["serialized"] =
        json!([written.formatted_text("serialized", budget)?, compiled.formatted_text("serialized", budget)?]);
    let stored = Schema::parse(Format::Protobuf, compiled.canonical_text(), &[], budget)?;
    for record in case["records"].as_array_mut().context("no records")? {
        let mut expected = Json::parse(text(record, "json"), budget)?;
        record["encoded"] = stored.encode(&expected, Some(text(record, "message")), budget)?.into();
        let mut decoded = stored.decode(&serde_json::from_value::<Vec<u8>>(record["bytes"].clone())?, budget)?;
        unify(&mut expected);
        unify(&mut decoded);
        ensure!(decoded == expected, "{decoded}\ninstead of\n{expected}");
    }
    Ok(())
}

/// Each file has 20 records.
fn compare_with_python(files: usize) -> Result<()> {
    let features = "services/registry/formats/tests/formats/all_features.proto";
    let cases = run_script("protobuf_cases.py", &["generate", features, &files.to_string()])?;
    ensure!(cases.lines().count() > files);
    let mut answers = tempfile::NamedTempFile::new()?;
    for line in cases.lines() {
        let mut case: Value = line.parse()?;
        answer(&mut case).with_context(|| text(&case, "text").to_owned())?;
        answers.write_all(format!("{case}\n").as_bytes())?;
    }
    run_script("protobuf_cases.py", &["verify", &answers.path().to_string_lossy()]).map(drop)
}

#[test]
#[ignore = "needs Python: make test-all"]
fn descriptors_and_records_are_as_in_python() -> Result<()> {
    compare_with_python(30)
}

#[test]
#[ignore = "20,000 records: make check-registry"]
fn many_descriptors_and_records_are_as_in_python() -> Result<()> {
    compare_with_python(1000)
}
