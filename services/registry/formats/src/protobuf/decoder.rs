// SPDX-License-Identifier: Apache-2.0
//! Decodes a message as ProtoJSON. [`Notation`] selects the names of the fields.
//!
//! A field whose absence means zero or empty is shown with that value, so that filters find it.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::json_forms::{Form, NULL_VALUE};
use super::scalar::Scalar;
use super::types::{FieldType, Kind, MessageType, Types};
use super::wire::Raw;
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;
use crate::format::Notation;
use crate::json::Json;

pub(super) fn decode(
    types: &Types,
    notation: Notation,
    message: &MessageType,
    bytes: &[u8],
    budget: &mut Budget,
) -> Result<Json, Error> {
    Decoder { types, notation, has_unknown_fields: false, budget }.message(
        message,
        &[Raw { bytes, ..Raw::default() }],
        1,
    )
}

pub(super) struct Decoder<'a> {
    pub(super) types: &'a Types,
    pub(super) notation: Notation,
    /// Whether a message had a field that the result lacks, because the schema does not declare it.
    pub(super) has_unknown_fields: bool,
    pub(super) budget: &'a mut Budget,
}

impl Decoder<'_> {
    pub(super) fn split<'r>(
        &mut self,
        message: &MessageType,
        occurrences: &[Raw<'r>],
    ) -> Result<BTreeMap<usize, Vec<Raw<'r>>>, Error> {
        message.split(occurrences, &mut self.has_unknown_fields, self.budget)
    }

    /// `depth` is the level of the resulting object.
    pub(super) fn message(
        &mut self,
        message: &MessageType,
        occurrences: &[Raw<'_>],
        depth: usize,
    ) -> Result<Json, Error> {
        if depth >= MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        self.budget.spend(message.fields.len() / 8)?;
        let mut values = self.split(message, occurrences)?;
        let form = Form::of(message);
        if form == Some(Form::Any) {
            let [url, content] = [0, 1].map(|position| values.get(&position).and_then(|all| all.last()).copied());
            if let Some(unpacked) = self.any(url.unwrap_or_default(), content.unwrap_or_default(), depth)? {
                return Ok(unpacked);
            }
        }
        let mut members = Vec::new();
        for (position, field) in message.fields.iter().enumerate() {
            let values = values.remove(&position).unwrap_or_default();
            if !values.is_empty() || field.has_value_when_absent() {
                let is_standard = self.notation == Notation::Standard && form.is_none();
                let name = field.json_name.as_deref().filter(|_| is_standard).unwrap_or(&field.name);
                self.budget.spend_bytes(size_of::<String>() + name.len())?;
                members.push((name.to_owned(), self.field(field, &values, depth + 1)?));
            }
        }
        members.shrink_to_fit();
        Ok(match form {
            Some(form) => form.print(members),
            None => Json::Object(members),
        })
    }

    /// `None` if the schema does not declare the packed message.
    fn any(&mut self, url: Raw<'_>, content: Raw<'_>, depth: usize) -> Result<Option<Json>, Error> {
        if url.bytes.is_empty() && content.bytes.is_empty() {
            return Ok(Some(Json::Object(Vec::new())));
        }
        self.budget.spend_bytes(2 * size_of::<(String, Json)>() + url.bytes.len())?;
        let url = str::from_utf8(url.bytes).unwrap_or_default();
        let Some(packed) = url.rsplit('/').next().and_then(|name| self.types.message(name)) else { return Ok(None) };
        let mut members = vec![("@type".to_owned(), Json::from(url))];
        match self.message(packed, &[content], depth + 1)? {
            Json::Object(fields) if Form::of(packed).is_none() => members.extend(fields),
            value => members.push(("value".to_owned(), value)),
        }
        Ok(Some(Json::Object(members)))
    }

    pub(super) fn field(&mut self, field: &FieldType, values: &[Raw<'_>], depth: usize) -> Result<Json, Error> {
        if !field.is_repeated() {
            return self.value(field, values, depth);
        }
        self.budget.spend_bytes(size_of::<Json>())?;
        if let Some(entry) = self.types.map_entry(field) {
            return self.map(entry, values, depth);
        }
        let mut items = Vec::with_capacity(values.len());
        for value in values.chunks(1) {
            items.push(self.value(field, value, depth + 1)?);
        }
        Ok(Json::Array(items))
    }

    fn map(&mut self, entry: &MessageType, entries: &[Raw<'_>], depth: usize) -> Result<Json, Error> {
        let mut members = BTreeMap::new();
        for occurrence in entries.chunks(1) {
            let mut values = self.split(entry, occurrence)?;
            let [key, value] = [0, 1].map(|position| values.remove(&position).unwrap_or_default());
            let key = match self.value(&entry.fields[0], &key, depth)? {
                Json::String(text) => text,
                other => other.to_string(),
            };
            members.insert(key, self.value(&entry.fields[1], &value, depth + 1)?);
        }
        Ok(Json::Object(members.into_iter().collect()))
    }

    /// The occurrences of a message are merged. Of other types the last one counts, and none means zero.
    fn value(&mut self, field: &FieldType, occurrences: &[Raw<'_>], depth: usize) -> Result<Json, Error> {
        self.budget.spend_bytes(size_of::<Json>())?;
        let raw = occurrences.last().copied().unwrap_or_default();
        match field.kind {
            Kind::Message(index) | Kind::Group(index) => self.message(&self.types.messages[index], occurrences, depth),
            Kind::Enum(index) => match self.types.enums[index].names.get(&(raw.bits as i32)) {
                _ if self.types.name_of(field.kind) == NULL_VALUE => Ok(Json::Null),
                Some(name) => self.budget.spend_bytes(name.len()).map(|()| Json::from(name.as_str())),
                None => Ok(Json::Number(Scalar::Int32.print(raw.bits))),
            },
            Kind::Scalar(scalar) => {
                self.budget.spend_bytes(raw.bytes.len() / 3 * 4)?;
                scalar_json(scalar, raw).ok_or_else(|| field.not_utf8())
            }
        }
    }
}

fn scalar_json(scalar: Scalar, raw: Raw<'_>) -> Option<Json> {
    Some(match scalar {
        Scalar::String => Json::from(str::from_utf8(raw.bytes).ok()?),
        Scalar::Bytes => Json::String(STANDARD.encode(raw.bytes)),
        Scalar::Bool => Json::Bool(raw.bits != 0),
        Scalar::Int64 | Scalar::Uint64 | Scalar::Sint64 | Scalar::Fixed64 | Scalar::Sfixed64 => {
            Json::String(scalar.print(raw.bits))
        }
        _ => match scalar.print(raw.bits) {
            text if text == "nan" => Json::from("NaN"),
            text if text.ends_with("inf") => Json::String(text.replace("inf", "Infinity")),
            text => Json::Number(text),
        },
    })
}
