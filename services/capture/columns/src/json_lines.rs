// SPDX-License-Identifier: Apache-2.0
//! Encodes buffered rows as JSON lines, compressed with gzip.

use std::io::{self, BufWriter, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use crate::schema::{Field, Nested, Primitive, TableSchema, Type};
use crate::values::{Column, Values};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// The lowest level of gzip that searches for matches properly. Higher ones take much longer, and gain little.
const GZIP_LEVEL: u32 = 2;

type Output = BufWriter<GzEncoder<Vec<u8>>>;

pub(crate) fn encode(values: &Values, rows: u32, schema: &TableSchema) -> Bytes {
    let mut fields = field_cursors(values, &schema.fields);
    let mut out = BufWriter::new(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL)));
    let written = (0..rows).try_for_each(|row| {
        write_fields(&mut out, &mut fields, row, Nulls::Written)?;
        out.write_all(b"\n")
    });
    written.and_then(|()| out.into_inner()?.finish()).expect("writing to memory succeeds").into()
}

/// Readers find the columns of a file in its first rows, so null fields are written. Within a list that would repeat
/// every name for each item, and let a small record take a long time.
#[derive(Clone, Copy, PartialEq)]
enum Nulls {
    Written,
    Omitted,
}

/// Reads one column from its first slot to its last.
struct Cursor<'a> {
    column: &'a Column,
    /// The index of the next present value.
    next: usize,
    kind: Kind<'a>,
}

enum Kind<'a> {
    Primitive(&'a Primitive),
    /// Each name is already quoted, and followed by a colon.
    Struct(Vec<(String, Cursor<'a>)>),
    List(Box<Cursor<'a>>),
    Map(Box<Cursor<'a>>, Box<Cursor<'a>>),
}

fn field_cursors<'a>(values: &'a Values, fields: &'a [Field]) -> Vec<(String, Cursor<'a>)> {
    let label = |field: &Field| format!("{}:", serde_json::Value::from(field.name.as_str()));
    fields.iter().map(|field| (label(field), Cursor::new(values, field.id, &field.field_type))).collect()
}

fn write_fields(out: &mut Output, fields: &mut [(String, Cursor<'_>)], slot: u32, nulls: Nulls) -> io::Result<()> {
    out.write_all(b"{")?;
    let written = fields.iter_mut().filter(|(_, field)| nulls == Nulls::Written || field.has_value(slot));
    for (position, (label, field)) in written.enumerate() {
        out.write_all(if position == 0 { b"" } else { b"," })?;
        out.write_all(label.as_bytes())?;
        field.write(out, slot, nulls)?;
    }
    out.write_all(b"}")
}

impl<'a> Cursor<'a> {
    fn new(values: &'a Values, id: i32, column_type: &'a Type) -> Self {
        let child = |id: &i32, child_type| Box::new(Self::new(values, *id, child_type));
        let kind = match column_type {
            Type::Primitive(primitive) => Kind::Primitive(primitive),
            Type::Nested(Nested::Struct { fields }) => Kind::Struct(field_cursors(values, fields)),
            Type::Nested(Nested::List { element_id, element, .. }) => Kind::List(child(element_id, element)),
            Type::Nested(Nested::Map { key_id, key, value_id, value, .. }) => {
                Kind::Map(child(key_id, key), child(value_id, value))
            }
        };
        Self { column: values.column(id), next: 0, kind }
    }

    fn has_value(&self, slot: u32) -> bool {
        self.column.slots.get(self.next) == Some(&slot)
    }

    fn write(&mut self, out: &mut Output, slot: u32, nulls: Nulls) -> io::Result<()> {
        if !self.has_value(slot) {
            return out.write_all(b"null");
        }
        let index = self.next;
        self.next += 1;
        let (brackets, mut keys, items) = match &mut self.kind {
            Kind::Primitive(primitive) => return write_primitive(out, primitive, self.column, index),
            Kind::Struct(fields) => return write_fields(out, fields, index as u32, nulls),
            Kind::List(items) => (b"[]", None, items),
            Kind::Map(keys, values) => (b"{}", Some(keys), values),
        };
        out.write_all(&brackets[..1])?;
        for (position, item) in self.column.range(index).enumerate() {
            out.write_all(if position == 0 { b"" } else { b"," })?;
            if let Some(keys) = &mut keys {
                keys.write_key(out, item as u32)?;
            }
            items.write(out, item as u32, Nulls::Omitted)?;
        }
        out.write_all(&brackets[1..])
    }

    /// The keys of a Protobuf map may be booleans and integers, but JSON allows only strings.
    fn write_key(&mut self, out: &mut Output, slot: u32) -> io::Result<()> {
        let needs_quotes = matches!(self.kind, Kind::Primitive(Primitive::Boolean | Primitive::Int | Primitive::Long));
        out.write_all(if needs_quotes { b"\"" } else { b"" })?;
        self.write(out, slot, Nulls::Omitted)?;
        out.write_all(if needs_quotes { b"\":" } else { b":" })
    }
}

fn write_primitive(out: &mut Output, primitive: &Primitive, column: &Column, index: usize) -> io::Result<()> {
    let number = column.numbers[index];
    let float = f64::from_bits(number.cast_unsigned());
    match primitive {
        Primitive::Boolean => write!(out, "{}", number != 0),
        Primitive::Int | Primitive::Long => write!(out, "{number}"),
        Primitive::Float | Primitive::Double if float.is_nan() => out.write_all(b"\"NaN\""),
        Primitive::Float | Primitive::Double if float.is_infinite() => {
            write!(out, "\"{}Infinity\"", if float < 0.0 { "-" } else { "" })
        }
        Primitive::Float => write!(out, "{:?}", float as f32),
        Primitive::Double => write!(out, "{float:?}"),
        Primitive::Decimal { scale, .. } => {
            let (unscaled, unit) = (column.decimal(index), 10_u128.pow((*scale).into()));
            write!(out, "\"{}{}", if unscaled < 0 { "-" } else { "" }, unscaled.unsigned_abs() / unit)?;
            if *scale > 0 {
                write!(out, ".{:01$}", unscaled.unsigned_abs() % unit, usize::from(*scale))?;
            }
            out.write_all(b"\"")
        }
        Primitive::Date => write!(out, "\"{}\"", (EPOCH + SignedDuration::from_hours(24 * number)).date()),
        Primitive::Timestamp => write!(out, "\"{:.6}\"", EPOCH + SignedDuration::from_micros(number)),
        Primitive::Timestamptz => write!(out, "\"{:.6}Z\"", EPOCH + SignedDuration::from_micros(number)),
        Primitive::String => {
            let text = str::from_utf8(&column.bytes[column.range(index)]).expect("strings are checked when decoded");
            Ok(serde_json::to_writer(out, text)?)
        }
        Primitive::Binary => write!(out, "\"{}\"", Base64Display::new(&column.bytes[column.range(index)], &STANDARD)),
        Primitive::Other(_) => unreachable!("no plan stores values in a column of another type"),
    }
}
