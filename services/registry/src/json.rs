// SPDX-License-Identifier: Apache-2.0
//! Reads the JSON objects of requests and records with bounded memory. A field that is `null` counts as absent.

use serde_json::{Map, Value};

use crate::error::{Error, ErrorCode};

/// Values of one document; 1,000 references have 4,000. A value takes up to 700 bytes, a document thus 7 MB.
const MAX_VALUES: usize = 10_000;

pub(crate) type Object = Map<String, Value>;

/// Parses the body of a request.
pub(crate) fn parse_request(bytes: &[u8]) -> Result<Object, Error> {
    parse(bytes, MAX_VALUES)
}

/// Parses a key or a value. A record may combine a request with inherited metadata and rules, which have at most one
/// value in two of their 2 × 64 KiB.
pub(crate) fn parse_stored(bytes: &[u8]) -> Result<Object, Error> {
    parse(bytes, 8 * MAX_VALUES)
}

fn parse(bytes: &[u8], max_values: usize) -> Result<Object, Error> {
    if bytes.len() > max_values && count_values(bytes) > max_values {
        return Err(Error::new(ErrorCode::TooLarge, format!("The JSON has more than {max_values} values")));
    }
    match serde_json::from_slice(bytes) {
        Ok(Value::Object(object)) => Ok(object),
        Ok(_) => Err(Error::new(ErrorCode::BadRequest, "Expected a JSON object")),
        Err(error) => Err(Error::new(ErrorCode::BadRequest, format!("Invalid JSON: {error}"))),
    }
}

fn count_values(bytes: &[u8]) -> usize {
    let (mut count, mut is_in_string, mut is_escaped) = (0, false, false);
    for byte in bytes {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// An estimate of the memory that the value takes, in bytes. An object has at least one node of a B-tree.
pub(crate) fn memory_bytes(value: &Value) -> usize {
    64 + match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory_bytes).sum(),
        Value::Object(fields) => {
            fields.iter().fold(640, |sum, (name, value)| sum + 64 + name.len() + memory_bytes(value))
        }
        _ => 0,
    }
}

pub(crate) fn field<'a>(object: &'a Object, name: &str) -> Option<&'a Value> {
    object.get(name).filter(|value| !value.is_null())
}

pub(crate) fn text<'a>(object: &'a Object, name: &str) -> Result<Option<&'a str>, Error> {
    field(object, name).map(|value| value.as_str().ok_or_else(|| invalid_field(name))).transpose()
}

/// Accepts digits in a string too, as Confluent's server does.
pub(crate) fn number(object: &Object, name: &str) -> Result<Option<i32>, Error> {
    let Some(value) = field(object, name) else { return Ok(None) };
    let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
    number.and_then(|number| i32::try_from(number).ok()).map(Some).ok_or_else(|| invalid_field(name))
}

pub(crate) fn required_text<'a>(object: &'a Object, name: &str) -> Result<&'a str, Error> {
    text(object, name)?.ok_or_else(|| invalid_field(name))
}

pub(crate) fn required_number(object: &Object, name: &str) -> Result<i32, Error> {
    number(object, name)?.ok_or_else(|| invalid_field(name))
}

pub(crate) fn invalid_field(name: &str) -> Error {
    Error::new(ErrorCode::BadRequest, format!("The field '{name}' is missing or invalid"))
}
