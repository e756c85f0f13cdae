// SPDX-License-Identifier: Apache-2.0
//! The typed values that a decoder passes to a visitor, and the checks that all formats share.

use std::ops::RangeInclusive;

use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;
use crate::shape::Shape;

/// The days from 1970 to the years 1 to 9999. SQL and the libraries of most languages cannot represent other years.
pub const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;

const MICROS_PER_DAY: i128 = 86_400_000_000;

/// One part of a decoded value. A null is never reported, and the parts of a record or an item follow its start.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// A boolean.
    Boolean(bool),
    /// An int or a long, a date in days since 1970, or a timestamp in microseconds since 1970.
    Integer(i64),
    /// A float or a double.
    Float(f64),
    /// The digits of a decimal, without its point.
    Decimal(i128),
    /// A string, or the text of JSON.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
    /// The start of a record.
    Record,
    /// The start of a list or a map.
    Collection,
    /// The start of the next item or entry. It is reported for the shape of the list or map.
    Item,
}

/// Whether the visitor has seen all that the bytes contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// Nothing is missing.
    Complete,
    /// The value has fields that its schema does not declare, a repeated key in JSON, or more digits than a timestamp or a double holds.
    Partial,
}

/// Passes values to the visitor, and charges each of them to the budget.
pub(crate) struct Output<'a> {
    pub(crate) visitor: &'a mut dyn FnMut(usize, Value<'_>),
    pub(crate) coverage: Coverage,
}

impl Output<'_> {
    pub(crate) fn emit(&mut self, shape: &Shape, value: Value<'_>, budget: &mut Budget) -> Result<(), Error> {
        match value {
            Value::Text(text) => budget.spend_bytes(text.len())?,
            Value::Bytes(bytes) => budget.spend_bytes(bytes.len())?,
            // A null item takes at most a byte of input, but in a table it takes a place in each of its columns.
            Value::Item => budget.spend(shape.size)?,
            _ => budget.spend(1)?,
        }
        (self.visitor)(shape.id, value);
        Ok(())
    }

    pub(crate) fn emit_json(&mut self, shape: &Shape, value: &Json, budget: &mut Budget) -> Result<(), Error> {
        self.emit(shape, Value::Text(&value.to_string()), budget)
    }

    pub(crate) fn emit_date(&mut self, shape: &Shape, days: i64, budget: &mut Budget) -> Result<(), Error> {
        if !DAYS.contains(&days) {
            return Err(Error::invalid("a date is outside of the years 1 to 9999"));
        }
        self.emit(shape, Value::Integer(days), budget)
    }

    /// Rounds the nanoseconds since 1970 down to microseconds.
    pub(crate) fn emit_timestamp(&mut self, shape: &Shape, nanos: i128, budget: &mut Budget) -> Result<(), Error> {
        let micros = nanos.div_euclid(1000);
        if !i64::try_from(micros.div_euclid(MICROS_PER_DAY)).is_ok_and(|days| DAYS.contains(&days)) {
            return Err(Error::invalid("a timestamp is outside of the years 1 to 9999"));
        }
        if micros * 1000 != nanos {
            self.coverage = Coverage::Partial;
        }
        self.emit(shape, Value::Integer(micros as i64), budget)
    }
}
