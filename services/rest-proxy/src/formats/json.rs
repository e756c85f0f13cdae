// SPDX-License-Identifier: Apache-2.0
//! Reads JSON without building a tree, so that the keys and values of records keep their exact bytes.
//!
//! The syntax is left to [`JsonScanner`]. This module adds the types, and the errors that the proxy responds with.

use odradek_admin::json_scanner::{Expected, JsonScanner};
use serde::de::IgnoredAny;

use crate::error::ApiError;

/// Characters of a member's name in a message. The longest name of the APIs has 21.
const MAX_NAME_CHARACTERS: usize = 40;

/// Declares a type that only describes JSON in the OpenAPI document.
macro_rules! described_type {
    ($visibility:vis $name:ident, $schema:tt) => {
        $visibility enum $name {}

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!($schema)
            }
        }
    };
}
pub(crate) use described_type;

/// Fails with 400 unless the bytes are one JSON value (RFC 8259).
pub(crate) fn check_json(bytes: &[u8]) -> Result<(), ApiError> {
    serde_json::from_str::<IgnoredAny>(as_text(bytes)?).map(drop).map_err(|error| not_json(&error))
}

fn as_text(bytes: &[u8]) -> Result<&str, ApiError> {
    str::from_utf8(bytes).map_err(|error| not_json(&error))
}

fn not_json(reason: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(400, format!("invalid JSON: {reason}"))
}

/// Reads one whole value. The error is 400 for a text that is not JSON, and otherwise that of `read`.
pub(crate) fn read_json<'a>(
    bytes: &'a [u8],
    read: &mut dyn FnMut(&mut JsonReader<'a>) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let mut reader = JsonReader { scanner: JsonScanner::new(as_text(bytes)?) };
    let result = read(&mut reader);
    if result.is_err() || reader.scanner.peek().is_some() {
        check_json(bytes)?;
    }
    result
}

/// Reads the value of the member with this name.
type ReadMember<'a, 'f> = &'f mut dyn FnMut(&str, &mut JsonReader<'a>) -> Result<(), ApiError>;

/// A position in a text. Each method reads one value; another type is the error 422, with the path to the value.
pub(crate) struct JsonReader<'a> {
    scanner: JsonScanner<'a>,
}

fn expected(what: &str) -> ApiError {
    ApiError::new(422, format!("expected {what}"))
}

impl From<Expected> for ApiError {
    fn from(error: Expected) -> Self {
        Self::new(422, error.to_string())
    }
}

impl<'a> JsonReader<'a> {
    /// The text of any value, without the white space around it.
    pub(crate) fn raw(&mut self) -> Result<&'a str, ApiError> {
        Ok(self.scanner.value()?)
    }

    /// Reads nothing unless the value is null.
    pub(crate) fn skip_null(&mut self) -> bool {
        self.scanner.peek() == Some(b'n') && self.scanner.value().is_ok()
    }

    /// A string, or null.
    pub(crate) fn string(&mut self) -> Result<Option<String>, ApiError> {
        serde_json::from_str(self.raw()?).map_err(|_| expected("a string"))
    }

    /// An integer, also in a string, or null.
    pub(crate) fn integer<T: std::str::FromStr>(&mut self) -> Result<Option<T>, ApiError> {
        match self.raw()? {
            "null" => Ok(None),
            text => text
                .trim_matches('"')
                .parse()
                .map(Some)
                .map_err(|_| expected(&format!("an integer of {} bits", 8 * size_of::<T>()))),
        }
    }

    pub(crate) fn object(&mut self, read: ReadMember<'a, '_>) -> Result<(), ApiError> {
        let mut member = self.scanner.first_member()?;
        while let Some(quoted) = member {
            let name: String = serde_json::from_str(quoted).map_err(|_| expected("a string"))?;
            read(&name, self).map_err(|error| error.context(format!("{name:.MAX_NAME_CHARACTERS$}")))?;
            member = self.scanner.next_member()?;
        }
        Ok(())
    }

    /// Null is an empty array. Errors name an item by `noun` and its index from 0.
    pub(crate) fn array(
        &mut self,
        noun: &str,
        read: &mut dyn FnMut(&mut Self) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        if self.skip_null() {
            return Ok(());
        }
        let (mut has_element, mut index) = (self.scanner.first_element()?, 0);
        while has_element {
            read(self).map_err(|error| error.context(format!("{noun} {index}")))?;
            has_element = self.scanner.next_element()?;
            index += 1;
        }
        Ok(())
    }
}
