// SPDX-License-Identifier: Apache-2.0
//! Describes a message as a [`Shape`], and decodes messages into its fields.
//!
//! As in the JSON of a message, a field whose absence means zero or empty is reported with that value.

use std::collections::BTreeMap;

use super::decoder::Decoder;
use super::json_forms::Form;
use super::scalar::Scalar;
use super::types::{FieldType, Kind, MessageType, Types};
use super::wire::{Raw, unzigzag};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::Notation;
use crate::shape::{Shape, ShapeBuilder, ShapeField, ShapeKind};
use crate::visitor::{Coverage, Output, Value};

const NANOS_PER_SECOND: i128 = 1_000_000_000;

pub(super) fn describe(types: &Types, index: usize, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    let message = &types.messages[index];
    if is_timestamp(message) {
        return Ok(ShapeKind::Timestamp { is_utc: true, fraction_digits: 9 });
    }
    let is_dynamic = matches!(Form::of(message), Some(Form::Any | Form::Value | Form::Wrapper("fields" | "values")));
    if is_dynamic || message.fields.is_empty() || !builder.can_expand(index, |index| parts(&types.messages[index]))? {
        return Ok(ShapeKind::Json);
    }
    let mut fields = Vec::new();
    for field in &message.fields {
        builder.budget.spend_bytes(message.full_name.len())?;
        let described = builder.add_field(&field.name, |builder| describe_field(types, field, builder))?;
        fields.push(ShapeField { number: Some((message.full_name.clone(), field.number)), ..described });
    }
    Ok(ShapeKind::Record(fields))
}

fn describe_field(types: &Types, field: &FieldType, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    if !field.is_repeated() {
        return describe_value(types, field, builder);
    }
    if !builder.has_depth_left() {
        return Ok(ShapeKind::Json);
    }
    let mut child = |field| builder.add(|builder| describe_value(types, field, builder)).map(Box::new);
    Ok(match types.map_entry(field) {
        Some(entry) => ShapeKind::Map(child(&entry.fields[0])?, child(&entry.fields[1])?),
        None => ShapeKind::List(child(field)?),
    })
}

fn describe_value(types: &Types, field: &FieldType, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    Ok(match field.kind {
        Kind::Message(index) | Kind::Group(index) => describe(types, index, builder)?,
        Kind::Enum(_) | Kind::Scalar(Scalar::String) => ShapeKind::String,
        Kind::Scalar(Scalar::Bytes) => ShapeKind::Bytes,
        Kind::Scalar(Scalar::Bool) => ShapeKind::Boolean,
        Kind::Scalar(Scalar::Float) => ShapeKind::Float,
        Kind::Scalar(Scalar::Double) => ShapeKind::Double,
        Kind::Scalar(Scalar::Int32 | Scalar::Sint32 | Scalar::Sfixed32) => ShapeKind::Int,
        Kind::Scalar(Scalar::Uint32 | Scalar::Fixed32 | Scalar::Int64 | Scalar::Sint64 | Scalar::Sfixed64) => {
            ShapeKind::Long
        }
        Kind::Scalar(Scalar::Uint64 | Scalar::Fixed64) => ShapeKind::Decimal { precision: 20, scale: 0 },
    })
}

/// A reference may declare `google.protobuf.Timestamp` with other fields, so its name is not enough.
fn is_timestamp(message: &MessageType) -> bool {
    let is = |field: &FieldType, scalar| field.kind == Kind::Scalar(scalar) && !field.is_repeated();
    Form::of(message) == Some(Form::Timestamp)
        && matches!(&message.fields[..], [seconds, nanos] if is(seconds, Scalar::Int64) && is(nanos, Scalar::Int32))
}

fn parts(message: &MessageType) -> Vec<usize> {
    let index =
        |field: &FieldType| if let Kind::Message(index) | Kind::Group(index) = field.kind { Some(index) } else { None };
    message.fields.iter().filter_map(index).collect()
}

/// `shape` must be the description of `message`.
pub(super) fn visit(
    types: &Types,
    message: &MessageType,
    shape: &Shape,
    bytes: &[u8],
    output: &mut Output<'_>,
    budget: &mut Budget,
) -> Result<(), Error> {
    let decoder = Decoder { types, notation: Notation::Plain, has_unknown_fields: false, budget };
    let mut reader = Reader { decoder, output };
    reader.read_message(message, shape, &[Raw { bytes, ..Raw::default() }])?;
    if reader.decoder.has_unknown_fields {
        output.coverage = Coverage::Partial;
    }
    Ok(())
}

struct Reader<'a, 'o, 'v> {
    decoder: Decoder<'a>,
    output: &'o mut Output<'v>,
}

impl Reader<'_, '_, '_> {
    fn emit(&mut self, shape: &Shape, value: Value<'_>) -> Result<(), Error> {
        self.output.emit(shape, value, self.decoder.budget)
    }

    fn read_message(&mut self, message: &MessageType, shape: &Shape, occurrences: &[Raw<'_>]) -> Result<(), Error> {
        if shape.kind == ShapeKind::Json {
            let value = self.decoder.message(message, occurrences, 1)?;
            return self.output.emit_json(shape, &value, self.decoder.budget);
        }
        let values = self.decoder.split(message, occurrences)?;
        let values_at = |position: usize| values.get(&position).map_or(&[][..], Vec::as_slice);
        let ShapeKind::Record(fields) = &shape.kind else {
            let [seconds, nanos] = [0, 1].map(|position| values_at(position).last().map_or(0, |raw| raw.bits));
            let (seconds, nanos) = (i128::from(seconds as i64), i128::from(nanos as i32));
            if !(0..NANOS_PER_SECOND).contains(&nanos) {
                return Err(Error::invalid("the nanoseconds of a timestamp are negative, or exceed a second"));
            }
            return self.output.emit_timestamp(shape, seconds * NANOS_PER_SECOND + nanos, self.decoder.budget);
        };
        self.decoder.budget.spend(fields.len() / 8)?;
        self.emit(shape, Value::Record)?;
        for (position, (field, described)) in message.fields.iter().zip(fields).enumerate() {
            let values = values_at(position);
            if !values.is_empty() || field.has_value_when_absent() {
                self.read_field(field, &described.shape, values)?;
            }
        }
        Ok(())
    }

    fn read_field(&mut self, field: &FieldType, shape: &Shape, values: &[Raw<'_>]) -> Result<(), Error> {
        match (&shape.kind, self.decoder.types.map_entry(field)) {
            (ShapeKind::Map(key, value), Some(entry)) => self.read_map(entry, shape, key, value, values),
            (ShapeKind::List(item), _) => {
                self.emit(shape, Value::Collection)?;
                for value in values.chunks(1) {
                    self.emit(shape, Value::Item)?;
                    self.read_value(field, item, value)?;
                }
                Ok(())
            }
            _ if field.is_repeated() => {
                let value = self.decoder.field(field, values, 1)?;
                self.output.emit_json(shape, &value, self.decoder.budget)
            }
            _ => self.read_value(field, shape, values),
        }
    }

    /// Of several entries with the same key, the last one counts (protobuf.dev, "Maps").
    fn read_map(
        &mut self,
        entry: &MessageType,
        shape: &Shape,
        key_shape: &Shape,
        value_shape: &Shape,
        entries: &[Raw<'_>],
    ) -> Result<(), Error> {
        let mut unique = BTreeMap::new();
        for occurrence in entries.chunks(1) {
            self.decoder.budget.spend_bytes(8 * size_of::<Raw<'_>>())?;
            let mut values = self.decoder.split(entry, occurrence)?;
            let [key, value] = [0, 1].map(|position| values.remove(&position).unwrap_or_default());
            let key = key.last().copied().unwrap_or_default();
            // A number has several encodings, such as -1 in five or in ten bytes.
            let number = match key_shape.kind {
                ShapeKind::Boolean => u64::from(key.bits != 0),
                _ if is_32_bits(entry.fields[0].kind) => u64::from(key.bits as u32),
                _ => key.bits,
            };
            unique.insert((number, key.bytes), (key, value));
        }
        self.emit(shape, Value::Collection)?;
        for (key, value) in unique.into_values() {
            self.emit(shape, Value::Item)?;
            self.read_value(&entry.fields[0], key_shape, &[key])?;
            self.read_value(&entry.fields[1], value_shape, &value)?;
        }
        Ok(())
    }

    /// The occurrences of a message are merged. Of other types the last one counts, and none means zero.
    fn read_value(&mut self, field: &FieldType, shape: &Shape, occurrences: &[Raw<'_>]) -> Result<(), Error> {
        let types = self.decoder.types;
        let Raw { bits, bytes, .. } = occurrences.last().copied().unwrap_or_default();
        let value = match field.kind {
            Kind::Message(index) | Kind::Group(index) => {
                return self.read_message(&types.messages[index], shape, occurrences);
            }
            Kind::Enum(index) => match types.enums[index].names.get(&(bits as i32)) {
                Some(name) => Value::Text(name),
                None => return self.emit(shape, Value::Text(&Scalar::Int32.print(bits))),
            },
            Kind::Scalar(Scalar::String) => Value::Text(str::from_utf8(bytes).map_err(|_| field.not_utf8())?),
            Kind::Scalar(Scalar::Bytes) => Value::Bytes(bytes),
            Kind::Scalar(Scalar::Bool) => Value::Boolean(bits != 0),
            Kind::Scalar(Scalar::Float) => Value::Float(f32::from_bits(bits as u32).into()),
            Kind::Scalar(Scalar::Double) => Value::Float(f64::from_bits(bits)),
            Kind::Scalar(Scalar::Int32 | Scalar::Sfixed32) => Value::Integer((bits as i32).into()),
            Kind::Scalar(Scalar::Uint32 | Scalar::Fixed32) => Value::Integer((bits as u32).into()),
            Kind::Scalar(Scalar::Sint32) => Value::Integer(unzigzag((bits as u32).into())),
            Kind::Scalar(Scalar::Sint64) => Value::Integer(unzigzag(bits)),
            Kind::Scalar(Scalar::Int64 | Scalar::Sfixed64) => Value::Integer(bits as i64),
            Kind::Scalar(Scalar::Uint64 | Scalar::Fixed64) => Value::Decimal(bits.into()),
        };
        self.emit(shape, value)
    }
}

fn is_32_bits(kind: Kind) -> bool {
    matches!(kind, Kind::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Sint32))
}
