// SPDX-License-Identifier: Apache-2.0
//! Encodes ProtoJSON as a message. A field may be given by its name in the `.proto` file or by its JSON name.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use super::json_forms::{Form, Members, NULL_VALUE, VALUE};
use super::scalar::Scalar;
use super::tree::Label;
use super::types::{FieldType, Kind, MessageType, Types};
use super::wire::{Raw, Writer};
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;
use crate::json::Json;

/// 2^53: from here on, a floating-point number does not tell neighbouring integers apart.
const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;

pub(super) fn encode(
    types: &Types,
    message: &MessageType,
    value: &Json,
    budget: &mut Budget,
) -> Result<Vec<u8>, Error> {
    Encoder { types, budget }.message(message, value, 1)
}

struct Encoder<'a> {
    types: &'a Types,
    budget: &'a mut Budget,
}

/// The bits or the content of one value.
#[derive(Default)]
struct Encoded {
    bits: u64,
    bytes: Vec<u8>,
}

impl Encoded {
    fn raw(&self, field: &FieldType) -> Raw<'_> {
        Raw { wire_type: field.kind.wire_type(), bits: self.bits, bytes: &self.bytes }
    }
}

fn mismatch(field: &FieldType, expected: &str, value: &Json) -> Error {
    Error::invalid(format!("the field '{}' expects {expected}, but found {value}", field.name))
}

impl Encoder<'_> {
    /// `depth` counts as the decoder's does, which must be able to read the result.
    fn message(&mut self, message: &MessageType, value: &Json, depth: usize) -> Result<Vec<u8>, Error> {
        if depth >= MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let form = Form::of(message);
        if form == Some(Form::FieldMask) {
            self.budget.spend(2 * value.as_str().map_or(0, str::len))?;
        }
        if let Some(members) = form.and_then(|form| form.parse(value)) {
            return self.members(message, &members, depth);
        }
        let Some(object) = value.as_object() else {
            return Err(Error::invalid(format!("expected {}, but found {value}", message.full_name)));
        };
        let mut members: Members<'_> = object.iter().map(|(name, value)| (&**name, Cow::Borrowed(value))).collect();
        let (Some(Form::Any), Some(Json::String(url))) = (form, value.get("@type")) else {
            return self.members(message, &members, depth);
        };
        let packed = url.rsplit('/').next().and_then(|name| self.types.message(name));
        let packed = packed.ok_or_else(|| Error::invalid(format!("the schema does not declare the type '{url}'")))?;
        members.retain(|(name, _)| *name != "@type");
        let content = match members.as_slice() {
            [("value", inner)] if Form::of(packed).is_some() => self.message(packed, inner, depth + 1),
            _ => self.members(packed, &members, depth + 1),
        }?;
        self.budget.spend_bytes(url.len() + content.len())?;
        let mut out = Writer::default();
        out.string(1, url);
        if !content.is_empty() {
            out.bytes(2, &content);
        }
        Ok(out.0)
    }

    fn members(&mut self, message: &MessageType, members: &Members<'_>, depth: usize) -> Result<Vec<u8>, Error> {
        let invalid = |what: &str, name: &str| Error::invalid(format!("{} {what} '{name}'", message.full_name));
        self.budget.spend(message.fields.len() / 8 + 4 * members.len())?;
        let (mut values, mut oneofs) = (BTreeMap::new(), BTreeSet::new());
        for (name, value) in members {
            let field = message.field_named(name).ok_or_else(|| invalid("has no field", name))?;
            let holds_null = !field.is_repeated() && matches!(self.types.name_of(field.kind), NULL_VALUE | VALUE);
            if **value == Json::Null && !holds_null {
                continue;
            }
            if values.insert(field.number, (field, &**value)).is_some() {
                return Err(invalid("has two values for the field", &field.name));
            }
            if let Some(index) = field.oneof.filter(|index| !oneofs.insert(*index)) {
                return Err(invalid("has two values for the oneof", &message.oneofs[index]));
            }
        }
        let mut required = message.fields.iter().filter(|field| field.label == Some(Label::Required));
        if let Some(field) = required.find(|field| !values.contains_key(&field.number)) {
            return Err(invalid("lacks the required field", &field.name));
        }
        let mut out = Writer::default();
        for (field, value) in values.into_values() {
            if let Some(entry) = self.types.map_entry(field) {
                self.map(&mut out, field, entry, value, depth + 2)?;
            } else if field.is_repeated() {
                self.list(&mut out, field, value, depth + 2)?;
            } else {
                let encoded = self.value(field, value, depth + 1)?;
                if !field.has_implicit_presence() || encoded.bits != 0 || !encoded.bytes.is_empty() {
                    out.field(field.number, encoded.raw(field));
                }
            }
        }
        Ok(out.0)
    }

    fn map(
        &mut self,
        out: &mut Writer,
        field: &FieldType,
        entry: &MessageType,
        map: &Json,
        depth: usize,
    ) -> Result<(), Error> {
        for (key, value) in map.as_object().ok_or_else(|| mismatch(field, "an object", map))? {
            let mut content = Writer::default();
            for (part, value) in entry.fields.iter().zip([&Json::from(key.as_str()), value]) {
                content.field(part.number, self.value(part, value, depth)?.raw(part));
            }
            out.field(field.number, Encoded { bits: 0, bytes: content.0 }.raw(field));
        }
        Ok(())
    }

    fn list(&mut self, out: &mut Writer, field: &FieldType, list: &Json, depth: usize) -> Result<(), Error> {
        let mut packed = Writer::default();
        for item in list.as_array().ok_or_else(|| mismatch(field, "an array", list))? {
            let encoded = self.value(field, item, depth)?;
            if field.is_packed {
                packed.untagged(encoded.raw(field));
            } else {
                out.field(field.number, encoded.raw(field));
            }
        }
        if !packed.0.is_empty() {
            out.bytes(field.number, &packed.0);
        }
        Ok(())
    }

    fn value(&mut self, field: &FieldType, value: &Json, depth: usize) -> Result<Encoded, Error> {
        let from_bits = |bits| Encoded { bits, bytes: Vec::new() };
        let from_bytes = |bytes| Encoded { bits: 0, bytes };
        let type_name = self.types.name_of(field.kind);
        let encoded = match (field.kind, value) {
            (Kind::Message(index) | Kind::Group(index), _) => {
                Some(from_bytes(self.message(&self.types.messages[index], value, depth)?))
            }
            (Kind::Enum(_), Json::Null) if type_name == NULL_VALUE => Some(Encoded::default()),
            (Kind::Enum(_), Json::Number(text)) => Scalar::Int32.parse(text).map(from_bits),
            (Kind::Enum(index), Json::String(name)) => {
                self.types.enums[index].numbers.get(name).map(|number| from_bits(i64::from(*number) as u64))
            }
            (Kind::Scalar(Scalar::String), Json::String(text)) => Some(from_bytes(text.clone().into_bytes())),
            (Kind::Scalar(Scalar::Bytes), Json::String(text)) => {
                let text = text.trim_end_matches('=');
                STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok().map(from_bytes)
            }
            (Kind::Scalar(Scalar::Bool), Json::Bool(flag)) => Some(from_bits(u64::from(*flag))),
            (Kind::Scalar(scalar), Json::Number(text) | Json::String(text)) => number(scalar, text).map(from_bits),
            _ => None,
        };
        let encoded = encoded.ok_or_else(|| mismatch(field, type_name, value))?;
        self.budget.spend_bytes(encoded.bytes.len())?;
        Ok(encoded)
    }
}

/// Accepts `1e3` as an integer. Refuses a number that would become infinite.
fn number(scalar: Scalar, text: &str) -> Option<u64> {
    if scalar.is_float() {
        return scalar.parse(text).filter(|bits| text.ends_with("Infinity") || !scalar.print(*bits).ends_with("inf"));
    }
    scalar.parse(text).or_else(|| {
        let float = text.parse().ok().filter(|float: &f64| float.abs() < MAX_EXACT_FLOAT)?;
        scalar.parse(&float.to_string())
    })
}
