// SPDX-License-Identifier: Apache-2.0
//! Turns Avro's binary encoding into JSON. Errors never quote any part of the value, because a mask may have to hide
//! it.

use std::collections::BTreeMap;

use super::parser::spell_double;
use super::types::{Enum, Kind, Type, TypeId};
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;
use crate::format::Notation;
use crate::json::Json;
use crate::varint::read_varint;

pub(super) fn decode(
    types: &[Type],
    root: TypeId,
    notation: Notation,
    bytes: &[u8],
    budget: &mut Budget,
) -> Result<Json, Error> {
    // A byte becomes at most two bytes of a string.
    budget.spend_bytes(2 * bytes.len())?;
    // Confluent's serialisers write no length if the whole schema is `bytes`.
    if matches!(types[root].kind, Kind::Bytes) {
        return Ok(show_bytes(&types[root], notation, bytes));
    }
    let mut decoder = Decoder { types, notation, rest: bytes, budget };
    let value = decoder.read_value(root, 0)?;
    decoder.check_end().map(|()| value)
}

pub(super) struct Decoder<'a> {
    pub types: &'a [Type],
    pub notation: Notation,
    pub rest: &'a [u8],
    pub budget: &'a mut Budget,
}

impl<'a> Decoder<'a> {
    pub(super) fn check_end(&self) -> Result<(), Error> {
        match self.rest.len() {
            0 => Ok(()),
            extra => Err(Error::invalid(format!("{extra} bytes follow the end of the value"))),
        }
    }

    pub(super) fn read_value(&mut self, mut id: TypeId, depth: usize) -> Result<Json, Error> {
        // Nulls and empty records take no bytes, so the input does not bound their number.
        self.budget.spend_bytes(2 * size_of::<Json>())?;
        let types = self.types;
        if let Kind::Union(branches) = &types[id].kind {
            id = branches[self.read_index(branches.len(), "branch of a union")?];
            if self.notation == Notation::Standard && !matches!(types[id].kind, Kind::Null) {
                return self.read_wrapped(id, depth);
            }
        }
        match &types[id].kind {
            Kind::Array(_) | Kind::Map(_) | Kind::Record(_) if depth == MAX_DEPTH => Err(Error::TooDeep),
            Kind::Array(item_type) => {
                let (mut items, mut left_in_block) = (Vec::new(), 0);
                while self.start_item(&mut left_in_block)? {
                    items.push(self.read_value(*item_type, depth + 1)?);
                }
                items.shrink_to_fit();
                Ok(Json::Array(items))
            }
            Kind::Map(value_type) => {
                let (mut members, mut left_in_block) = (BTreeMap::new(), 0);
                while self.start_item(&mut left_in_block)? {
                    self.budget.spend_bytes(2 * size_of::<String>())?;
                    members.insert(self.read_text()?.to_owned(), self.read_value(*value_type, depth + 1)?);
                }
                Ok(Json::Object(members.into_iter().collect()))
            }
            Kind::Record(record) => {
                self.budget.spend_bytes(record.fields.len() * size_of::<(String, Json)>())?;
                let mut members = Vec::with_capacity(record.fields.len());
                for field in &record.fields {
                    self.budget.spend_bytes(field.name.len())?;
                    members.push((field.name.clone(), self.read_value(field.type_id, depth + 1)?));
                }
                Ok(Json::Object(members))
            }
            Kind::Union(_) => unreachable!("the parser refuses a union within a union"),
            Kind::Null => Ok(Json::Null),
            Kind::Boolean => self.read_boolean().map(Json::Bool),
            Kind::Int => self.read_int().map(Json::from),
            Kind::Long => self.read_long().map(Json::from),
            Kind::Float => self.read_array().map(f32::from_le_bytes).map(|number| show_float(number.into(), &number)),
            Kind::Double => self.read_array().map(f64::from_le_bytes).map(|number| show_float(number, &number)),
            Kind::String => self.read_text().map(Json::from),
            Kind::Bytes => self.read_bytes().map(|bytes| show_bytes(&types[id], self.notation, bytes)),
            Kind::Fixed(size) => self.take(*size).map(|bytes| show_bytes(&types[id], self.notation, bytes)),
            Kind::Enum(enumeration) => {
                let symbol = self.read_symbol(enumeration)?;
                self.budget.spend_bytes(symbol.len())?;
                Ok(symbol.into())
            }
        }
    }

    /// A branch of a union as `{"name": value}`.
    fn read_wrapped(&mut self, id: TypeId, depth: usize) -> Result<Json, Error> {
        if depth == MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let name = self.types[id].full_name();
        self.budget.spend_bytes(name.len())?;
        Ok(Json::Object(vec![(name.to_owned(), self.read_value(id, depth + 1)?)]))
    }

    /// Whether the array or map has another item.
    pub(super) fn start_item(&mut self, left_in_block: &mut u64) -> Result<bool, Error> {
        if *left_in_block == 0 {
            let count = self.read_long()?;
            if count == 0 {
                return Ok(false);
            }
            if count < 0 {
                let _bytes_of_block = self.read_long()?;
            }
            *left_in_block = count.unsigned_abs();
        }
        *left_in_block -= 1;
        Ok(true)
    }

    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.rest.split_off(..length).ok_or_else(|| Error::invalid("the bytes end within the value"))
    }

    pub(super) fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    pub(super) fn read_boolean(&mut self) -> Result<bool, Error> {
        match self.read_array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            _ => Err(Error::invalid("a boolean is neither 0 nor 1")),
        }
    }

    pub(super) fn read_int(&mut self) -> Result<i64, Error> {
        match self.read_long()? {
            number if i32::try_from(number).is_ok() => Ok(number),
            _ => Err(Error::invalid("an int has more than 32 bits")),
        }
    }

    pub(super) fn read_long(&mut self) -> Result<i64, Error> {
        let zigzag = read_varint(&mut self.rest)?;
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    pub(super) fn read_index(&mut self, count: usize, what: &str) -> Result<usize, Error> {
        let index = usize::try_from(self.read_long()?).ok().filter(|index| *index < count);
        index.ok_or_else(|| Error::invalid(format!("the value has an unknown {what}")))
    }

    pub(super) fn read_symbol(&mut self, enumeration: &'a Enum) -> Result<&'a str, Error> {
        Ok(&enumeration.symbols[self.read_index(enumeration.symbols.len(), "symbol of an enum")?])
    }

    pub(super) fn read_bytes(&mut self) -> Result<&'a [u8], Error> {
        let length = usize::try_from(self.read_long()?).map_err(|_| Error::invalid("a length is negative"))?;
        self.take(length)
    }

    pub(super) fn read_text(&mut self) -> Result<&'a str, Error> {
        str::from_utf8(self.read_bytes()?).map_err(|_| Error::invalid("a string is not UTF-8"))
    }
}

/// `original` gives the digits: the float 0.1 would have 17 of them as a double.
fn show_float(number: f64, original: &dyn std::fmt::Debug) -> Json {
    if number.is_finite() { Json::Number(format!("{original:?}")) } else { spell_double(number) }
}

fn show_bytes(bytes_type: &Type, notation: Notation, bytes: &[u8]) -> Json {
    let digits = bytes_type.decimal.filter(|_| notation == Notation::Plain).and_then(|decimal| decimal.decode(bytes));
    digits.map_or_else(|| Json::String(bytes.iter().copied().map(char::from).collect()), Json::Number)
}
