// SPDX-License-Identifier: Apache-2.0
//! The decoders and encoders of records, also with edited schemas. A decoded record is valid JSON, and an encoded one can
//! be decoded.

use arbitrary::{Result, Unstructured};
use odradek_registry_formats::{Json, Notation};

use crate::edits::{edit, edit_text};
use crate::schemas::samples::SAMPLES;
use crate::schemas::{budget, edited_schema, parse, within_bounds};

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let sample = input.choose(&SAMPLES)?;
    let (schema, _) = edited_schema(input, sample)?;
    let value = if input.arbitrary()? {
        Json::parse(&edit_text(input, sample.value)?, &mut budget())
    } else {
        let writer = parse(sample.format, sample.text, sample.other).expect("the sample is valid");
        let value = Json::parse(sample.value, &mut budget()).expect("the value is JSON");
        let mut bytes = writer.encode(&value, None, &mut budget()).expect("the value matches its sample");
        edit(input, &mut bytes)?;
        schema.decode(&bytes, &mut budget())
    };
    let Ok(value) = value else { return Ok(()) };
    assert_eq!(within_bounds(Json::parse(&value.to_string(), &mut budget()), &value)?, value, "{schema:?}");
    if let Ok(bytes) = schema.encode(&value, None, &mut budget()) {
        within_bounds(schema.decode(&bytes, &mut budget()), &(&schema, &value))?;
        let standard = within_bounds(schema.decode_as(Notation::Standard, &bytes, &mut budget()), &(&schema, &value))?;
        assert_eq!(within_bounds(Json::parse(&standard.to_string(), &mut budget()), &standard)?, standard);
        if let Ok(bytes) = schema.encode_as(Notation::Standard, &standard, None, &mut budget()) {
            within_bounds(schema.decode(&bytes, &mut budget()), &(&schema, &standard))?;
        }
    }
    Ok(())
}
