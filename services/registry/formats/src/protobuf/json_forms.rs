// SPDX-License-Identifier: Apache-2.0
//! The well-known messages whose JSON is not an object of their fields (protobuf.dev, "ProtoJSON Format").
//!
//! A reference may declare these names with other fields, so nothing here relies on their shape.

use std::borrow::Cow;

use jiff::civil::{DateTime, date};
use jiff::{SignedDuration, Timestamp};

use super::tree::camel_case;
use super::types::MessageType;
use crate::json::Json;

pub(super) const NULL_VALUE: &str = "google.protobuf.NullValue";
pub(super) const VALUE: &str = "google.protobuf.Value";

/// A civil time, since jiff's timestamps end a day before the last one of Protobuf.
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);
const NANOS_PER_SECOND: u32 = 1_000_000_000;

/// The fields of a message by name, as JSON.
pub(super) type Members<'a> = Vec<(&'a str, Cow<'a, Json>)>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// The fields of the packed message, with `@type`.
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// Any JSON.
    Value,
    /// The JSON of the only field, which has this name.
    Wrapper(&'static str),
}

impl Form {
    pub(super) fn of(message: &MessageType) -> Option<Self> {
        Some(match message.full_name.strip_prefix("google.protobuf.")? {
            "Any" => Self::Any,
            "Timestamp" => Self::Timestamp,
            "Duration" => Self::Duration,
            "FieldMask" => Self::FieldMask,
            "Value" => Self::Value,
            "Struct" => Self::Wrapper("fields"),
            "ListValue" => Self::Wrapper("values"),
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue" => Self::Wrapper("value"),
            _ => return None,
        })
    }

    /// The JSON of a message. A value that the form cannot express stays an object of its fields.
    pub(super) fn print(self, mut members: Vec<(String, Json)>) -> Json {
        let text = match (self, members.as_slice()) {
            (Self::Value, []) => return Json::Null,
            (Self::Value | Self::Wrapper(_), [_]) => return members.remove(0).1,
            (Self::Timestamp, [(_, Json::String(seconds)), (_, Json::Number(nanos))]) => {
                print_timestamp(seconds, nanos)
            }
            (Self::Duration, [(_, Json::String(seconds)), (_, Json::Number(nanos))]) => print_duration(seconds, nanos),
            (Self::FieldMask, [(_, Json::Array(paths))]) => print_mask(paths),
            _ => None,
        };
        text.map_or(Json::Object(members), Json::String)
    }

    /// The reverse of [`Form::print`]; `None` if the value does not have the form.
    pub(super) fn parse(self, value: &Json) -> Option<Members<'_>> {
        let time = |(seconds, nanos): (i64, i64)| {
            vec![("seconds", Cow::Owned(seconds.into())), ("nanos", Cow::Owned(nanos.into()))]
        };
        let name = match (self, value) {
            (Self::Timestamp, Json::String(text)) => return parse_timestamp(text).map(time),
            (Self::Duration, Json::String(text)) => return parse_duration(text).map(time),
            (Self::FieldMask, Json::String(text)) => {
                return Some(vec![("paths", Cow::Owned(Json::Array(parse_mask(text))))]);
            }
            (Self::Wrapper(name), _) => name,
            (Self::Value, Json::Null) => "null_value",
            (Self::Value, Json::Bool(_)) => "bool_value",
            (Self::Value, Json::Number(_)) => "number_value",
            (Self::Value, Json::String(_)) => "string_value",
            (Self::Value, Json::Array(_)) => "list_value",
            (Self::Value, Json::Object(_)) => "struct_value",
            _ => return None,
        };
        Some(vec![(name, Cow::Borrowed(value))])
    }
}

/// No digits, or 3, 6 or 9 after a dot.
fn fraction(nanos: u32) -> Option<String> {
    (nanos < NANOS_PER_SECOND).then(|| format!(".{nanos:09}").trim_end_matches("000").trim_end_matches('.').to_owned())
}

fn print_timestamp(seconds: &str, nanos: &str) -> Option<String> {
    let time =
        EPOCH.checked_add(SignedDuration::from_secs(seconds.parse().ok()?)).ok().filter(|time| time.year() > 0)?;
    Some(format!("{time}{}Z", fraction(nanos.parse().ok()?)?))
}

fn parse_timestamp(text: &str) -> Option<(i64, i64)> {
    let nanos = match text.parse::<Timestamp>() {
        Ok(time) => time.as_nanosecond(),
        Err(_) => text.strip_suffix('Z')?.parse::<DateTime>().ok()?.duration_since(EPOCH).as_nanos(),
    };
    Some((nanos.div_euclid(NANOS_PER_SECOND.into()) as i64, nanos.rem_euclid(NANOS_PER_SECOND.into()) as i64))
}

fn print_duration(seconds: &str, nanos: &str) -> Option<String> {
    let (seconds, nanos) = (seconds.parse::<i64>().ok()?, nanos.parse::<i32>().ok()?);
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let text = format!("{sign}{}{}s", seconds.unsigned_abs(), fraction(nanos.unsigned_abs())?);
    (seconds.signum() * i64::from(nanos) >= 0).then_some(text)
}

fn parse_duration(text: &str) -> Option<(i64, i64)> {
    let number = text.strip_suffix('s')?;
    let (seconds, digits) = number.split_once('.').unwrap_or((number, ""));
    if digits.len() > 9 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let nanos: i64 = format!("{digits:0<9}").parse().ok()?;
    Some((seconds.parse().ok()?, if text.starts_with('-') { -nanos } else { nanos }))
}

fn print_mask(paths: &[Json]) -> Option<String> {
    let text = camel_case(&paths.iter().filter_map(Json::as_str).collect::<Vec<_>>().join(","));
    (text.matches(',').count() <= paths.len() && parse_mask(&text) == paths).then_some(text)
}

fn parse_mask(text: &str) -> Vec<Json> {
    let mut snake_case = String::new();
    for character in text.chars() {
        snake_case.extend(character.is_ascii_uppercase().then_some('_'));
        snake_case.push(character.to_ascii_lowercase());
    }
    snake_case.split(',').filter(|path| !path.is_empty()).map(Json::from).collect()
}
