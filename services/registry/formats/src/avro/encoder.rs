// SPDX-License-Identifier: Apache-2.0
//! Turns JSON into Avro's binary encoding. The input may use any [`Notation`], and a missing field gets its default
//! value.

use super::types::{Kind, Record, Type, TypeId};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::Notation;
use crate::json::Json;
use crate::varint::write_varint;

pub(super) fn encode(
    types: &[Type],
    root: TypeId,
    notation: Notation,
    value: &Json,
    budget: &mut Budget,
) -> Result<Vec<u8>, Error> {
    // Confluent's serialisers write no length if the whole schema is `bytes`.
    if matches!(types[root].kind, Kind::Bytes) {
        return parse_bytes(&types[root], notation, value, 0).ok_or_else(|| mismatch(&types[root], value));
    }
    let mut encoder = Encoder { types, notation, is_default: false, bytes: Vec::new() };
    encoder.write_value(root, value, budget)?;
    Ok(encoder.bytes)
}

struct Encoder<'a> {
    types: &'a [Type],
    notation: Notation,
    /// Whether the current value comes from the schema, so that [`Notation`] does not apply to it.
    is_default: bool,
    bytes: Vec<u8>,
}

impl Encoder<'_> {
    fn write_value(&mut self, id: TypeId, value: &Json, budget: &mut Budget) -> Result<(), Error> {
        let expected = &self.types[id];
        budget.nested(|budget| match (&expected.kind, value) {
            (Kind::Union(branches), _) => self.write_union(branches, value, budget),
            (Kind::Record(record), Json::Object(members)) => self.write_record(record, members, budget),
            (Kind::Array(item_type), Json::Array(items)) => {
                self.start_block(items.len());
                for item in items {
                    self.write_value(*item_type, item, budget)?;
                }
                self.write_long(0);
                Ok(())
            }
            (Kind::Map(value_type), Json::Object(members)) => {
                self.start_block(members.len());
                for (key, value) in members {
                    budget.spend_bytes(key.len())?;
                    self.write_bytes(key.as_bytes());
                    self.write_value(*value_type, value, budget).map_err(|error| within(key, error))?;
                }
                self.write_long(0);
                Ok(())
            }
            (kind, _) => {
                let text_bytes = if let Json::String(text) | Json::Number(text) = value { text.len() } else { 0 };
                let fixed_bytes = if let Kind::Fixed(size) = kind { *size } else { 0 };
                budget.spend_bytes(text_bytes + fixed_bytes + expected.full_name().len())?;
                self.write_scalar(expected, value).ok_or_else(|| mismatch(expected, value))
            }
        })
    }

    fn write_scalar(&mut self, expected: &Type, value: &Json) -> Option<()> {
        match &expected.kind {
            Kind::Null if *value == Json::Null => {}
            Kind::Boolean => self.bytes.push(value.as_bool()?.into()),
            Kind::Int => self.write_long(i32::try_from(value.as_i64()?).ok()?.into()),
            Kind::Long => self.write_long(value.as_i64()?),
            Kind::Float => self.bytes.extend(parse_float::<f32>(value)?.to_le_bytes()),
            Kind::Double => self.bytes.extend(parse_float::<f64>(value)?.to_le_bytes()),
            Kind::String => self.write_bytes(value.as_str()?.as_bytes()),
            Kind::Bytes => self.write_bytes(&self.bytes_of(expected, value, 0)?),
            Kind::Fixed(size) => {
                let bytes = self.bytes_of(expected, value, *size).filter(|bytes| bytes.len() == *size)?;
                self.bytes.extend(bytes);
            }
            Kind::Enum(enumeration) => self.write_long(*enumeration.positions.get(value.as_str()?)? as i64),
            _ => return None,
        }
        Some(())
    }

    fn write_record(&mut self, record: &Record, members: &[(String, Json)], budget: &mut Budget) -> Result<(), Error> {
        budget.spend(record.fields.len())?;
        let mut values: Vec<Option<&Json>> = vec![None; record.fields.len()];
        for (name, value) in members {
            budget.spend_bytes(name.len())?;
            match record.positions.get(name) {
                Some(position) => values[*position] = Some(value),
                None if self.is_default => {}
                None => return Err(Error::invalid(format!("the schema has no field \"{name}\""))),
            }
        }
        for (field, value) in record.fields.iter().zip(values) {
            let name = &field.name;
            budget.spend_bytes(name.len())?;
            let written = match (value, &field.default) {
                (Some(value), _) => self.write_value(field.type_id, value, budget),
                (None, Some(default)) => self.write_default(field.type_id, default, budget),
                (None, None) => {
                    return Err(Error::invalid(format!("the field \"{name}\" is missing and has no default")));
                }
            };
            written.map_err(|error| within(name, error))?;
        }
        Ok(())
    }

    /// A default takes the first matching branch of a union, and gives a decimal as bytes (specification, "Records").
    fn write_default(&mut self, id: TypeId, default: &Json, budget: &mut Budget) -> Result<(), Error> {
        let (start, was_default) = (self.bytes.len(), self.is_default);
        self.is_default = true;
        let written = self.write_value(id, default, budget);
        self.is_default = was_default;
        if was_default || !matches!(written, Err(Error::Invalid(_))) {
            return written;
        }
        // A stored schema may contain an invalid default whose meaning is clear, such as a number for a decimal.
        self.bytes.truncate(start);
        self.write_value(id, default, budget)
    }

    fn bytes_of(&self, expected: &Type, value: &Json, min_length: usize) -> Option<Vec<u8>> {
        if self.is_default { parse_latin1(value) } else { parse_bytes(expected, self.notation, value, min_length) }
    }

    /// Tries the branches in turn. Nested unions can take exponential time, which the budget ends.
    fn write_union(&mut self, branches: &[TypeId], value: &Json, budget: &mut Budget) -> Result<(), Error> {
        let types = self.types;
        budget.spend(2 * branches.len())?;
        let mut attempts: Vec<(usize, &Json)> = (0..branches.len()).map(|index| (index, value)).collect();
        if !self.is_default {
            attempts.sort_by_key(|(index, _)| rank_branch(&types[branches[*index]], value));
        }
        if !self.is_default
            && let Some([(name, wrapped)]) = value.as_object()
        {
            budget.spend_bytes(name.len().saturating_mul(branches.len()))?;
            if let Some(index) = branches.iter().position(|id| types[*id].full_name() == name) {
                attempts.insert(if self.notation == Notation::Standard { 0 } else { attempts.len() }, (index, wrapped));
            }
        }
        let (start, mut reasons) = (self.bytes.len(), Vec::new());
        for (index, value) in attempts {
            self.write_long(index as i64);
            match self.write_value(branches[index], value, budget) {
                Err(Error::Invalid(reason)) => {
                    budget.spend_bytes(reason.len())?;
                    self.bytes.truncate(start);
                    reasons.push(reason);
                }
                result => return result,
            }
        }
        Err(Error::invalid(format!("no branch of the union matches ({})", reasons.join("; "))))
    }

    fn start_block(&mut self, items: usize) {
        if items > 0 {
            self.write_long(items as i64);
        }
    }

    fn write_long(&mut self, number: i64) {
        write_varint(&mut self.bytes, ((number << 1) ^ (number >> 63)).cast_unsigned());
    }

    fn write_bytes(&mut self, bytes: &[u8]) {
        self.write_long(bytes.len() as i64);
        self.bytes.extend_from_slice(bytes);
    }
}

/// Branches with a lower rank keep more of a value: they need no defaults, and round less.
fn rank_branch(branch: &Type, value: &Json) -> u8 {
    match &branch.kind {
        Kind::Map(_) => 1,
        Kind::Record(record) => {
            2 * u8::from(value.as_object().is_none_or(|members| members.len() != record.fields.len()))
        }
        Kind::Bytes | Kind::Fixed(_) => 1 + u8::from(branch.decimal.is_some()),
        Kind::Double => 3,
        Kind::Float => 4,
        _ => 0,
    }
}

fn parse_float<Float: std::str::FromStr + Into<f64> + Copy>(value: &Json) -> Option<Float> {
    match value {
        Json::Number(digits) => digits.parse().ok().filter(|number: &Float| (*number).into().is_finite()),
        Json::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => text.parse().ok(),
        _ => None,
    }
}

/// Each character up to U+00FF is one byte. A decimal is padded to `min_length`.
fn parse_bytes(expected: &Type, notation: Notation, value: &Json, min_length: usize) -> Option<Vec<u8>> {
    match value {
        Json::Number(digits) => expected.decimal?.encode(digits, min_length),
        // Taken as bytes, "12.50" would silently become another number.
        Json::String(text) if expected.decimal.is_some() && text.parse::<f64>().is_ok() => {
            // In Avro's JSON encoding, common amounts look like integers: 0.49 is "1".
            let has_fraction = text.trim_matches('.').contains('.');
            expected.decimal?.decode(text.as_bytes())?;
            (notation == Notation::Standard && !has_fraction).then(|| text.as_bytes().to_vec())
        }
        _ => parse_latin1(value),
    }
}

fn parse_latin1(value: &Json) -> Option<Vec<u8>> {
    value.as_str()?.chars().map(|character| u8::try_from(character).ok()).collect()
}

fn mismatch(expected: &Type, value: &Json) -> Error {
    let name =
        if expected.decimal.is_some() { "a number within its precision and scale" } else { expected.full_name() };
    Error::invalid(match value {
        Json::Array(_) => format!("expected {name}, found an array"),
        Json::Object(_) => format!("expected {name}, found an object"),
        _ => format!("expected {name}, found {value}"),
    })
}

fn within(key: &str, error: Error) -> Error {
    match error {
        Error::Invalid(reason) => Error::invalid(format!("{key}: {reason}")),
        other => other,
    }
}
