// SPDX-License-Identifier: Apache-2.0
//! Reads JSON without building a tree, so that the keys and values of records keep their exact bytes.
//!
//! Values are skipped with `serde_json`. The scanner in `odradek_admin` is too lenient for this, because it accepts
//! invalid escapes and numbers such as `01`. One such value in a response would make all of its records unreadable.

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
    let mut reader = JsonReader { rest: as_text(bytes)? };
    let result = read(&mut reader);
    reader.skip_space();
    if result.is_err() || !reader.rest.is_empty() {
        check_json(bytes)?;
    }
    result
}

/// Reads the value of the member with this name.
type ReadMember<'a, 'f> = &'f mut dyn FnMut(&str, &mut JsonReader<'a>) -> Result<(), ApiError>;

/// A position in a text. Each method reads one value; another type is the error 422, with the path to the value.
pub(crate) struct JsonReader<'a> {
    rest: &'a str,
}

fn expected(what: &str) -> ApiError {
    ApiError::new(422, format!("expected {what}"))
}

impl<'a> JsonReader<'a> {
    fn skip_space(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
    }

    fn accept(&mut self, token: &str) -> bool {
        self.skip_space();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn require(&mut self, token: &str, what: &str) -> Result<(), ApiError> {
        if self.accept(token) { Ok(()) } else { Err(expected(what)) }
    }

    /// The text of any value, without the white space around it.
    pub(crate) fn raw(&mut self) -> Result<&'a str, ApiError> {
        self.skip_space();
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<IgnoredAny>();
        values.next().and_then(Result::ok).ok_or_else(|| expected("a value"))?;
        let value;
        (value, self.rest) = self.rest.split_at(values.byte_offset());
        Ok(value)
    }

    pub(crate) fn skip(&mut self) -> Result<(), ApiError> {
        self.raw().map(drop)
    }

    /// Reads nothing unless the value is null.
    pub(crate) fn skip_null(&mut self) -> bool {
        self.accept("null")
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
        self.require("{", "an object")?;
        if self.accept("}") {
            return Ok(());
        }
        loop {
            let name = self.string()?.ok_or_else(|| expected("a name"))?;
            self.require(":", "a colon")?;
            read(&name, self).map_err(|error| error.context(format!("{name:.MAX_NAME_CHARACTERS$}")))?;
            if !self.accept(",") {
                return self.require("}", "a comma");
            }
        }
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
        self.require("[", "an array")?;
        let mut index = 0;
        while !self.accept("]") {
            if index > 0 {
                self.require(",", "a comma")?;
            }
            read(self).map_err(|error| error.context(format!("{noun} {index}")))?;
            index += 1;
        }
        Ok(())
    }
}
