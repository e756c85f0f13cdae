// SPDX-License-Identifier: Apache-2.0
//! Random schemas of all drafts accept the same random values as in Python's library jsonschema.

use anyhow::{Context, Result, ensure};
use odradek_registry_formats::{Budget, Error, Format, Json, Schema};
use serde_json::Value;

use super::python::run_script;

fn compare_with_python(schemas: usize) -> Result<()> {
    let output = run_script("json_schema_cases.py", &[&schemas.to_string()])?;
    let mut counts = [0, 0];
    for line in output.lines() {
        let (text, cases): (String, Vec<(String, bool)>) = serde_json::from_str(line)?;
        let budget = &mut Budget::default();
        let schema = Schema::parse(Format::Json, &text, &[], budget).with_context(|| text.clone())?;
        for (value, is_valid) in cases {
            match (schema.encode(&Json::parse(&value, budget)?, None, budget), is_valid) {
                (Ok(bytes), true) => {
                    let decoded = schema.decode(&bytes, budget)?.to_string();
                    assert_eq!(decoded.parse::<Value>()?, value.parse::<Value>()?);
                }
                (Err(Error::Invalid(_)), false) => {}
                (ours, _) => panic!("{value} with {text}: Python says {is_valid}, we say {ours:?}"),
            }
            counts[usize::from(is_valid)] += 1;
        }
    }
    ensure!(counts.iter().all(|count| *count > 4 * schemas), "too few invalid or valid values: {counts:?}");
    Ok(())
}

#[test]
#[ignore = "needs Python: make test-all"]
fn values_are_valid_as_in_python() -> Result<()> {
    compare_with_python(500)
}

#[test]
#[ignore = "400,000 values: make check-registry"]
fn many_values_are_valid_as_in_python() -> Result<()> {
    compare_with_python(20_000)
}
