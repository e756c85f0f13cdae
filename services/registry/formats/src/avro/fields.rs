// SPDX-License-Identifier: Apache-2.0
//! Describes an Avro type as a [`Shape`], and decodes values into its fields.

use super::decoder::Decoder;
use super::types::{Kind, Type, TypeId};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::Notation;
use crate::shape::{Shape, ShapeBuilder, ShapeField, ShapeKind};
use crate::visitor::{Output, Value};

pub(super) fn describe(types: &[Type], id: TypeId, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    let described = &types[id];
    builder.budget.spend(described.properties.len() / 8)?;
    let logical_type = described.properties.iter().find(|(key, _)| key == "logicalType");
    let logical_type = logical_type.and_then(|(_, name)| name.as_str()).unwrap_or_default();
    Ok(match &described.kind {
        Kind::Boolean => ShapeKind::Boolean,
        Kind::Int if logical_type == "date" => ShapeKind::Date,
        Kind::Int if logical_type == "time-millis" => ShapeKind::Long,
        Kind::Int => ShapeKind::Int,
        Kind::Long => timestamp(logical_type).unwrap_or(ShapeKind::Long),
        Kind::Float => ShapeKind::Float,
        Kind::Double => ShapeKind::Double,
        Kind::String | Kind::Enum(_) => ShapeKind::String,
        Kind::Fixed(16) if logical_type == "uuid" => ShapeKind::String,
        Kind::Bytes | Kind::Fixed(_) => match described.decimal {
            Some(decimal) if decimal.fits_128_bits() => {
                ShapeKind::Decimal { precision: decimal.precision as u8, scale: decimal.scale as u8 }
            }
            Some(_) => ShapeKind::String,
            None => ShapeKind::Bytes,
        },
        Kind::Union(branches) if !is_choice(types, branches) => match non_null(types, branches).next() {
            Some(only) => describe(types, only, builder)?,
            None => ShapeKind::Json,
        },
        _ if !builder.has_depth_left() => ShapeKind::Json,
        Kind::Union(branches) => ShapeKind::Record(describe_branches(types, branches, builder)?),
        Kind::Array(item) => ShapeKind::List(Box::new(builder.add(|builder| describe(types, *item, builder))?)),
        Kind::Map(value) => ShapeKind::Map(
            Box::new(builder.add(|_| Ok(ShapeKind::String))?),
            Box::new(builder.add(|builder| describe(types, *value, builder))?),
        ),
        Kind::Record(record) if !record.fields.is_empty() && builder.can_expand(id, |id| parts(&types[id]))? => {
            let mut fields = Vec::new();
            for field in &record.fields {
                builder.budget.spend_bytes(field.aliases.iter().map(|name| size_of::<String>() + name.len()).sum())?;
                let described = builder.add_field(&field.name, |builder| describe(types, field.type_id, builder))?;
                fields.push(ShapeField { aliases: field.aliases.clone(), ..described });
            }
            ShapeKind::Record(fields)
        }
        Kind::Null | Kind::Record(_) => ShapeKind::Json,
    })
}

fn timestamp(logical_type: &str) -> Option<ShapeKind> {
    let local = logical_type.strip_prefix("local-");
    let fraction_digits = match local.unwrap_or(logical_type) {
        "timestamp-millis" => 3,
        "timestamp-micros" => 6,
        "timestamp-nanos" => 9,
        _ => return None,
    };
    Some(ShapeKind::Timestamp { is_utc: local.is_none(), fraction_digits })
}

/// A field is named after the type of its branch. It includes the namespace only if two branches need that.
fn describe_branches(
    types: &[Type],
    branches: &[TypeId],
    builder: &mut ShapeBuilder<'_>,
) -> Result<Vec<ShapeField>, Error> {
    let simple_name = |id: TypeId| types[id].definition.as_ref().map_or(types[id].kind.name(), |it| it.name.simple());
    let mut fields = Vec::new();
    for id in non_null(types, branches) {
        builder.budget.spend_bytes(branches.len() * simple_name(id).len())?;
        let is_ambiguous = branches.iter().any(|other| *other != id && simple_name(*other) == simple_name(id));
        let name = if is_ambiguous { types[id].full_name() } else { simple_name(id) };
        fields.push(builder.add_field(name, |builder| describe(types, id, builder))?);
    }
    Ok(fields)
}

fn non_null(types: &[Type], branches: &[TypeId]) -> impl Iterator<Item = TypeId> {
    branches.iter().copied().filter(|id| !matches!(types[*id].kind, Kind::Null))
}

/// Whether a union has several types beside null.
fn is_choice(types: &[Type], branches: &[TypeId]) -> bool {
    non_null(types, branches).nth(1).is_some()
}

fn parts(outer: &Type) -> Vec<TypeId> {
    match &outer.kind {
        Kind::Array(inner) | Kind::Map(inner) => vec![*inner],
        Kind::Union(branches) => branches.clone(),
        Kind::Record(record) => record.fields.iter().map(|field| field.type_id).collect(),
        _ => Vec::new(),
    }
}

/// `shape` must be the description of `root`.
pub(super) fn visit(
    types: &[Type],
    root: TypeId,
    shape: &Shape,
    bytes: &[u8],
    output: &mut Output<'_>,
    budget: &mut Budget,
) -> Result<(), Error> {
    let decoder = Decoder { types, notation: Notation::Plain, rest: bytes, budget };
    let mut reader = Reader { decoder, output, keys: Vec::new() };
    // Confluent's serialisers write no length if the whole schema is `bytes`.
    if matches!(types[root].kind, Kind::Bytes) {
        return reader.emit_bytes(&types[root], shape, bytes);
    }
    reader.read(root, shape)?;
    reader.decoder.check_end()
}

struct Reader<'a, 'o, 'v> {
    decoder: Decoder<'a>,
    output: &'o mut Output<'v>,
    /// The keys of the maps that are being read, with the innermost map's keys last.
    keys: Vec<&'a str>,
}

impl Reader<'_, '_, '_> {
    fn emit(&mut self, shape: &Shape, value: Value<'_>) -> Result<(), Error> {
        self.output.emit(shape, value, self.decoder.budget)
    }

    fn read(&mut self, id: TypeId, shape: &Shape) -> Result<(), Error> {
        let types = self.decoder.types;
        let value = match (&types[id].kind, &shape.kind) {
            (Kind::Null, _) => return self.decoder.budget.spend(1),
            (Kind::Union(branches), _) => return self.read_union(branches, shape),
            (Kind::Record(record), ShapeKind::Record(fields)) => {
                self.emit(shape, Value::Record)?;
                let mut pairs = record.fields.iter().zip(fields);
                return pairs.try_for_each(|(field, described)| self.read(field.type_id, &described.shape));
            }
            (Kind::Array(item), ShapeKind::List(item_shape)) => return self.read_array(*item, shape, item_shape),
            (Kind::Map(id), ShapeKind::Map(key, value)) => return self.read_map(*id, shape, key, value),
            (Kind::Record(_) | Kind::Array(_) | Kind::Map(_), _) | (_, ShapeKind::Json) => {
                let value = self.decoder.read_value(id, 0)?;
                return self.output.emit_json(shape, &value, self.decoder.budget);
            }
            (Kind::Int, ShapeKind::Date) => {
                let days = self.decoder.read_int()?;
                return self.output.emit_date(shape, days, self.decoder.budget);
            }
            (Kind::Long, ShapeKind::Timestamp { fraction_digits, .. }) => {
                let nanos = i128::from(self.decoder.read_long()?) * 10_i128.pow(9 - u32::from(*fraction_digits));
                return self.output.emit_timestamp(shape, nanos, self.decoder.budget);
            }
            (Kind::Bytes, _) => {
                return self.decoder.read_bytes().and_then(|bytes| self.emit_bytes(&types[id], shape, bytes));
            }
            (Kind::Fixed(size), _) => {
                return self.decoder.take(*size).and_then(|bytes| self.emit_bytes(&types[id], shape, bytes));
            }
            (Kind::Boolean, _) => Value::Boolean(self.decoder.read_boolean()?),
            // Only `time-millis` has this shape. It gets the unit of `time-micros`, since both may share a column.
            (Kind::Int, ShapeKind::Long) => Value::Integer(self.decoder.read_int()? * 1000),
            (Kind::Int, _) => Value::Integer(self.decoder.read_int()?),
            (Kind::Long, _) => Value::Integer(self.decoder.read_long()?),
            (Kind::Float, _) => Value::Float(f32::from_le_bytes(self.decoder.read_array()?).into()),
            (Kind::Double, _) => Value::Float(f64::from_le_bytes(self.decoder.read_array()?)),
            (Kind::String, _) => Value::Text(self.decoder.read_text()?),
            (Kind::Enum(enumeration), _) => Value::Text(self.decoder.read_symbol(enumeration)?),
        };
        self.emit(shape, value)
    }

    fn read_union(&mut self, branches: &[TypeId], shape: &Shape) -> Result<(), Error> {
        let types = self.decoder.types;
        let index = self.decoder.read_index(branches.len(), "branch of a union")?;
        let branch = branches[index];
        match &shape.kind {
            ShapeKind::Record(fields) if !matches!(types[branch].kind, Kind::Null) && is_choice(types, branches) => {
                self.decoder.budget.spend(index / 64)?;
                self.emit(shape, Value::Record)?;
                self.read(branch, &fields[non_null(types, &branches[..index]).count()].shape)
            }
            _ => self.read(branch, shape),
        }
    }

    fn read_array(&mut self, item: TypeId, shape: &Shape, item_shape: &Shape) -> Result<(), Error> {
        self.emit(shape, Value::Collection)?;
        let mut left_in_block = 0;
        while self.decoder.start_item(&mut left_in_block)? {
            self.emit(shape, Value::Item)?;
            self.read(item, item_shape)?;
        }
        Ok(())
    }

    fn read_map(&mut self, value: TypeId, shape: &Shape, key_shape: &Shape, value_shape: &Shape) -> Result<(), Error> {
        self.emit(shape, Value::Collection)?;
        let (first_key, mut left_in_block) = (self.keys.len(), 0);
        while self.decoder.start_item(&mut left_in_block)? {
            let key = self.decoder.read_text()?;
            self.keys.push(key);
            self.emit(shape, Value::Item)?;
            self.emit(key_shape, Value::Text(key))?;
            self.read(value, value_shape)?;
        }
        let keys = &mut self.keys[first_key..];
        keys.sort_unstable();
        if keys.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::invalid("a map has the same key twice"));
        }
        self.keys.truncate(first_key);
        Ok(())
    }

    fn emit_bytes(&mut self, bytes_type: &Type, shape: &Shape, bytes: &[u8]) -> Result<(), Error> {
        let invalid = || Error::invalid("a decimal is empty, or has more digits than its precision");
        match (bytes_type.decimal, &shape.kind) {
            (Some(decimal), ShapeKind::Decimal { .. }) => {
                self.emit(shape, Value::Decimal(decimal.unscaled(bytes).ok_or_else(invalid)?))
            }
            (Some(decimal), _) => {
                let digits = decimal.decode_long(bytes, self.decoder.budget)?.ok_or_else(invalid)?;
                self.emit(shape, Value::Text(&digits))
            }
            (None, ShapeKind::String) => {
                self.emit(shape, Value::Text(str::from_utf8(&spell_uuid(bytes)).expect("ASCII")))
            }
            (None, _) => self.emit(shape, Value::Bytes(bytes)),
        }
    }
}

/// The usual text of the 16 bytes of a UUID (RFC 9562).
fn spell_uuid(bytes: &[u8]) -> [u8; 36] {
    let mut text = [b'-'; 36];
    let places = (0..text.len()).filter(|place| ![8, 13, 18, 23].contains(place));
    for (place, nibble) in places.zip(bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf])) {
        text[place] = b"0123456789abcdef"[usize::from(nibble)];
    }
    text
}
