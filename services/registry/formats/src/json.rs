// SPDX-License-Identifier: Apache-2.0
//! A JSON value that preserves the order of keys and the exact digits of numbers.
//!
//! `serde_json` offers both only as Cargo features, and enabling those would affect every crate in the workspace.

mod parser;

use std::fmt::{self, Write};

use crate::budget::Budget;
use crate::error::Error;

/// A JSON value. `{}` prints it without spaces, as Jackson does, and `{:#}` with indentation.
///
/// `==` compares the spelling: the order of keys counts, and `1` differs from `1.0`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number as it was written.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// The members of an object, each key once.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses a text of up to [`crate::MAX_DEPTH`] levels. A repeated key keeps its first place and its last value.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the text is not JSON, [`Error::TooDeep`] if it is nested too deeply, and
    /// [`Error::TooComplex`] if `budget` runs out.
    pub fn parse(text: &str, budget: &mut Budget) -> Result<Self, Error> {
        Ok(Self::parse_noting_repeats(text, budget)?.0)
    }

    /// Also returns whether an object repeats a key, whose earlier values are then missing.
    pub(crate) fn parse_noting_repeats(text: &str, budget: &mut Budget) -> Result<(Self, bool), Error> {
        parser::parse(text, parser::Comments::Refused, budget)
    }

    /// Also skips the comments of Java, which Avro allows in schemas.
    pub(crate) fn parse_with_comments(text: &str, budget: &mut Budget) -> Result<Self, Error> {
        Ok(parser::parse(text, parser::Comments::Skipped, budget)?.0)
    }

    /// The member of an object. The search is linear.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// As [`Json::get`], for changing the member.
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Self::Object(members) = self else { return None };
        members.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The value, if it is a boolean.
    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    /// The value, if it is a number without fraction or exponent that fits.
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// The nearest floating-point number, which may be infinite, if the value is a number.
    pub fn as_f64(&self) -> Option<f64> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// The value, if it is a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The items, if the value is an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// The members, if the value is an object.
    pub fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// Sorts the keys of all objects in Java's order of strings.
    pub fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => {
                members.sort_by(|(left, _), (right, _)| left.encode_utf16().cmp(right.encode_utf16()));
                members.iter_mut().map(|(_, value)| value).for_each(Self::sort_keys);
            }
            _ => {}
        }
    }

    fn write(&self, out: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        match self {
            Self::Null => out.write_str("null"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Number(digits) => out.write_str(digits),
            Self::String(text) => write_string(out, text),
            Self::Array(items) if items.is_empty() => out.write_str("[]"),
            Self::Object(members) if members.is_empty() => out.write_str("{}"),
            Self::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    out.write_char(if index == 0 { '[' } else { ',' })?;
                    break_line(out, depth + 1)?;
                    item.write(out, depth + 1)?;
                }
                break_line(out, depth)?;
                out.write_char(']')
            }
            Self::Object(members) => {
                for (index, (key, value)) in members.iter().enumerate() {
                    out.write_char(if index == 0 { '{' } else { ',' })?;
                    break_line(out, depth + 1)?;
                    write_string(out, key)?;
                    out.write_str(if out.alternate() { ": " } else { ":" })?;
                    value.write(out, depth + 1)?;
                }
                break_line(out, depth)?;
                out.write_char('}')
            }
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Self {
        Self::Number(number.to_string())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(formatter, 0)
    }
}

fn break_line(out: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
    if out.alternate() { write!(out, "\n{:1$}", "", 2 * depth) } else { Ok(()) }
}

fn write_string(out: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    out.write_char('"')?;
    let mut written = 0;
    for (index, byte) in text.bytes().enumerate() {
        if byte >= b' ' && byte != b'"' && byte != b'\\' {
            continue;
        }
        out.write_str(&text[written..index])?;
        written = index + 1;
        match byte {
            b'"' => out.write_str("\\\""),
            b'\\' => out.write_str("\\\\"),
            b'\n' => out.write_str("\\n"),
            b'\r' => out.write_str("\\r"),
            b'\t' => out.write_str("\\t"),
            0x08 => out.write_str("\\b"),
            0x0c => out.write_str("\\f"),
            _ => write!(out, "\\u{byte:04X}"),
        }?;
    }
    out.write_str(&text[written..])?;
    out.write_char('"')
}
