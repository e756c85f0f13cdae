// SPDX-License-Identifier: Apache-2.0
//! Random schemas of all three formats, with encoded values and the rows that they must become. The encoders here share
//! no code with the product.
//!
//! A row is JSON without its null fields. Binary values are in base64, and the keys of maps are strings. Decimals, NaN
//! and the infinities are strings. Dates and timestamps follow ISO 8601, with six digits and with `Z` for UTC.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use odradek_harness::Random;
use odradek_registry_formats::Format;
use serde_json::{Map, Value, json};

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);
/// The first and the last microsecond of the years 1 to 9999.
const MICROS: (i64, i64) = (-62_135_596_800_000_000, 253_402_300_799_999_999);
const MICROS_PER_DAY: i64 = 86_400_000_000;
const SYMBOLS: [&str; 3] = ["RED", "GREEN", "BLUE"];
const MAX_DEPTH: usize = 4;

/// One version of a random schema.
pub(crate) struct Sample {
    format: Format,
    fields: Vec<Field>,
    random: Random,
    /// Makes the names of fields and types, and the numbers of fields, unique.
    last_number: u64,
}

/// Its name is `f` and its number.
#[derive(Clone)]
struct Field {
    number: u64,
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Boolean,
    Int,
    Long,
    Unsigned,
    Float,
    Double,
    Decimal(u32, u32),
    Date,
    Timestamp,
    LocalTimestamp,
    Text,
    Bytes,
    Enum(u64),
    /// Avro's union of a long, null and a string.
    Choice,
    Optional(Box<Kind>),
    Record(u64, Vec<Field>),
    List(Box<Kind>),
    Map(Box<Kind>, Box<Kind>),
}

impl Sample {
    pub(crate) fn new(format: Format, seed: u64) -> Self {
        let mut sample = Self { format, fields: Vec::new(), random: Random::new(seed), last_number: 0 };
        sample.fields = (0..6).map(|_| sample.new_field(0)).collect();
        sample
    }

    /// Adds, removes, reorders and promotes fields on all levels. The rows of earlier values stay the same.
    pub(crate) fn evolve(&mut self) {
        let mut fields = std::mem::take(&mut self.fields);
        self.evolve_fields(&mut fields, 0);
        self.fields = fields;
    }

    /// The text of the schema.
    pub(crate) fn text(&self) -> String {
        let root = Kind::Record(0, self.fields.clone());
        match self.format {
            Format::Avro => avro_schema(&root).to_string(),
            Format::Json => json_schema(&root).to_string(),
            _ => {
                let mut types = String::new();
                protobuf_type(&root, &mut types);
                format!("syntax = \"proto3\";\nimport \"google/protobuf/timestamp.proto\";\n{types}")
            }
        }
    }

    /// The bytes that follow the schema id in a new record, and its row without `_kafka`.
    pub(crate) fn value(&mut self) -> (Vec<u8>, Value) {
        let root = Kind::Record(0, self.fields.clone());
        let row = self.new_value(&root);
        let mut bytes = Vec::new();
        match self.format {
            Format::Avro => write_avro(&root, &row, &mut bytes),
            Format::Json => bytes = row.to_string().into_bytes(),
            _ => bytes = [vec![0], protobuf_message(&self.fields, &row)].concat(),
        }
        (bytes, row)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn new_field(&mut self, depth: usize) -> Field {
        Field { number: self.next_number(), kind: self.new_kind(depth, false) }
    }

    fn new_kind(&mut self, depth: usize, is_item: bool) -> Kind {
        // In Protobuf, an item is neither null nor a list or map.
        let is_limited = is_item && self.format == Format::Protobuf;
        let kind = match self.random.between(0, if depth < MAX_DEPTH { 7 } else { 1 }) {
            1 | 2 => {
                let count = self.random.between(1, 4);
                Kind::Record(self.next_number(), (0..count).map(|_| self.new_field(depth + 1)).collect())
            }
            3 if !is_limited => Kind::List(Box::new(self.new_kind(depth + 1, true))),
            4 if !is_limited && self.format != Format::Json => {
                let keys = [Kind::Text, Kind::Int, Kind::Boolean, Kind::Unsigned];
                let key = if self.format == Format::Avro { 0 } else { self.random.between(0, 4) as usize };
                Kind::Map(Box::new(keys[key].clone()), Box::new(self.new_kind(depth + 1, true)))
            }
            _ => self.new_scalar(),
        };
        let can_be_null = match kind {
            Kind::List(_) | Kind::Map(..) => self.format != Format::Protobuf,
            Kind::Choice => false,
            _ => !is_limited,
        };
        if can_be_null && self.random.one_in(2) { Kind::Optional(Box::new(kind)) } else { kind }
    }

    fn new_scalar(&mut self) -> Kind {
        let precision = self.random.between(1, 39);
        let decimal = Kind::Decimal(precision as u32, self.random.between(0, precision + 1) as u32);
        let mut kinds = vec![Kind::Boolean, Kind::Long, Kind::Double, Kind::Timestamp, Kind::Text];
        kinds.push(Kind::Enum(self.next_number()));
        kinds.extend(match self.format {
            Format::Avro => {
                vec![Kind::Int, Kind::Float, Kind::Bytes, Kind::Date, Kind::LocalTimestamp, Kind::Choice, decimal]
            }
            Format::Json => vec![Kind::Date],
            _ => vec![Kind::Int, Kind::Float, Kind::Bytes, Kind::Unsigned],
        });
        kinds.swap_remove(self.random.between(0, kinds.len() as u64) as usize)
    }

    fn evolve_fields(&mut self, fields: &mut Vec<Field>, depth: usize) {
        for field in fields.iter_mut() {
            self.evolve_kind(&mut field.kind, depth);
        }
        if self.random.one_in(2) {
            fields.push(self.new_field(depth));
        }
        if fields.len() > 1 && self.random.one_in(3) {
            fields.swap_remove(0);
        }
    }

    fn evolve_kind(&mut self, kind: &mut Kind, depth: usize) {
        match kind {
            Kind::Record(_, fields) => self.evolve_fields(fields, depth + 1),
            Kind::Optional(inner) => self.evolve_kind(inner, depth),
            Kind::List(inner) | Kind::Map(_, inner) => self.evolve_kind(inner, depth + 1),
            _ if self.random.one_in(2) => {}
            Kind::Int => *kind = Kind::Long,
            Kind::Float => *kind = Kind::Double,
            Kind::Decimal(precision, _) => *precision = self.random.between((*precision).into(), 39) as u32,
            _ => {}
        }
    }

    /// Often one of the bounds, or zero.
    fn integer(&mut self, low: i64, high: i64) -> i64 {
        let span = i128::from(high) - i128::from(low) + 1;
        let any = (i128::from(low) + i128::from(self.random.next_u64()) % span) as i64;
        self.random.pick(&[low, high, 0, any, any, any % 100])
    }

    fn new_value(&mut self, kind: &Kind) -> Value {
        let count = self.random.between(0, 4);
        match kind {
            Kind::Boolean => self.random.one_in(2).into(),
            Kind::Int => self.integer(i32::MIN.into(), i32::MAX.into()).into(),
            Kind::Long => self.integer(i64::MIN, i64::MAX).into(),
            Kind::Unsigned => self.integer(i64::MIN, i64::MAX).cast_unsigned().to_string().into(),
            Kind::Float | Kind::Double if self.format != Format::Json && self.random.one_in(5) => {
                self.random.pick(&["NaN", "Infinity", "-Infinity"]).into()
            }
            // These have the same short digits as a float and as a double.
            Kind::Float | Kind::Double => (self.random.within(-8000, 8000) as f64 / 8.0).into(),
            Kind::Decimal(precision, scale) => {
                let limit = 10_i128.pow(*precision) - 1;
                let any = (i128::from(self.random.next_u64()) << 64 | i128::from(self.random.next_u64())) % limit;
                spell_decimal(self.random.pick(&[limit, -limit, 0, -1, any, any]), *scale as usize).into()
            }
            Kind::Date => spell_date(self.integer(MICROS.0 / MICROS_PER_DAY, MICROS.1 / MICROS_PER_DAY)).into(),
            Kind::Timestamp => spell_timestamp(self.integer(MICROS.0, MICROS.1), "Z").into(),
            Kind::LocalTimestamp => spell_timestamp(self.integer(MICROS.0, MICROS.1), "").into(),
            Kind::Text => {
                (0..count).map(|_| self.random.pick(&["a", "Ž", "\"\\\n", "\0", "🦆"])).collect::<String>().into()
            }
            Kind::Bytes => STANDARD.encode(&self.random.next_u64().to_le_bytes()[..2 * count as usize]).into(),
            Kind::Enum(_) => self.random.pick(&SYMBOLS).into(),
            Kind::Choice | Kind::Optional(_) if count == 0 => Value::Null,
            Kind::Choice if count == 1 => json!({"long": self.new_value(&Kind::Long)}),
            Kind::Choice => json!({"string": self.new_value(&Kind::Text)}),
            Kind::Optional(inner) => self.new_value(inner),
            Kind::Record(_, fields) => {
                let members = fields.iter().map(|field| (format!("f{}", field.number), self.new_value(&field.kind)));
                members.filter(|(_, value)| !value.is_null()).collect::<Map<_, _>>().into()
            }
            Kind::List(item) => (0..count).map(|_| self.new_value(item)).collect(),
            Kind::Map(key, value) => (0..count)
                .map(|_| (spell_key(self.new_value(key)), self.new_value(value)))
                .collect::<Map<_, _>>()
                .into(),
        }
    }
}

/// Whether a reader's row has the expected values. It may have further fields, if they are null.
pub(crate) fn is_same(expected: &Value, actual: &Value) -> bool {
    match (expected, actual) {
        (Value::Object(expected), Value::Object(actual)) => {
            expected.iter().all(|(name, value)| actual.get(name).is_some_and(|actual| is_same(value, actual)))
                && actual.iter().all(|(name, value)| value.is_null() || expected.contains_key(name))
        }
        (Value::Array(expected), Value::Array(actual)) => {
            expected.len() == actual.len() && expected.iter().zip(actual).all(|(left, right)| is_same(left, right))
        }
        _ => expected == actual,
    }
}

pub(crate) fn spell_decimal(unscaled: i128, scale: usize) -> String {
    let digits = format!("{:01$}", unscaled.unsigned_abs(), scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}{}{fraction}", if unscaled < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" })
}

pub(crate) fn spell_date(days: i64) -> String {
    (EPOCH + SignedDuration::from_hours(24 * days)).date().to_string()
}

pub(crate) fn spell_timestamp(micros: i64, zone: &str) -> String {
    format!("{:.6}{zone}", EPOCH + SignedDuration::from_micros(micros))
}

pub(crate) fn spell_key(key: Value) -> String {
    if let Value::String(text) = key { text } else { key.to_string() }
}

/// A string as it is, and any other value as JSON.
fn text_of(value: &Value) -> String {
    spell_key(value.clone())
}

fn micros_of(value: &Value) -> i64 {
    text_of(value).trim_end_matches('Z').parse::<DateTime>().unwrap().duration_since(EPOCH).as_micros() as i64
}

fn symbol_of(value: &Value) -> i64 {
    SYMBOLS.iter().position(|symbol| value == symbol).unwrap() as i64
}

fn avro_schema(kind: &Kind) -> Value {
    let logical = |base, name| json!({"type": base, "logicalType": name});
    match kind {
        Kind::Boolean => "boolean".into(),
        Kind::Int => "int".into(),
        Kind::Long => "long".into(),
        Kind::Float => "float".into(),
        Kind::Double => "double".into(),
        Kind::Text => "string".into(),
        Kind::Bytes => "bytes".into(),
        Kind::Decimal(precision, scale) => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        Kind::Date => logical("int", "date"),
        Kind::Timestamp => logical("long", "timestamp-micros"),
        Kind::LocalTimestamp => logical("long", "local-timestamp-micros"),
        Kind::Enum(number) => json!({"type": "enum", "name": format!("T{number}"), "symbols": SYMBOLS}),
        Kind::Choice => json!(["long", "null", "string"]),
        Kind::Optional(inner) => json!(["null", avro_schema(inner)]),
        Kind::Record(number, fields) => {
            let field = |field: &Field| json!({"name": format!("f{}", field.number), "type": avro_schema(&field.kind)});
            json!({"type": "record", "name": format!("T{number}"), "fields": fields.iter().map(field).collect::<Value>()})
        }
        Kind::List(item) => json!({"type": "array", "items": avro_schema(item)}),
        Kind::Map(_, value) => json!({"type": "map", "values": avro_schema(value)}),
        Kind::Unsigned => unreachable!("only Protobuf has this type"),
    }
}

pub(crate) fn varint(mut bits: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while bits > 0x7f {
        bytes.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    [bytes, vec![bits as u8]].concat()
}

pub(crate) fn avro_long(number: i64) -> Vec<u8> {
    varint((number << 1 ^ number >> 63).cast_unsigned())
}

pub(crate) fn avro_bytes(bytes: &[u8]) -> Vec<u8> {
    [&avro_long(bytes.len() as i64), bytes].concat()
}

fn write_avro(kind: &Kind, value: &Value, out: &mut Vec<u8>) {
    match (kind, value) {
        (Kind::Boolean, _) => out.push((value == true).into()),
        (Kind::Int | Kind::Long, _) => out.extend(avro_long(value.as_i64().unwrap())),
        (Kind::Float, _) => out.extend(text_of(value).parse::<f32>().unwrap().to_le_bytes()),
        (Kind::Double, _) => out.extend(text_of(value).parse::<f64>().unwrap().to_le_bytes()),
        (Kind::Text, _) => out.extend(avro_bytes(text_of(value).as_bytes())),
        (Kind::Bytes, _) => out.extend(avro_bytes(&STANDARD.decode(text_of(value)).unwrap())),
        (Kind::Decimal(..), _) => {
            let unscaled: i128 = text_of(value).replace('.', "").parse().unwrap();
            let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones()) as usize;
            out.extend(avro_bytes(&unscaled.to_be_bytes()[(sign_bits - 1) / 8..]));
        }
        (Kind::Date, _) => out.extend(avro_long(micros_of(value) / MICROS_PER_DAY)),
        (Kind::Timestamp | Kind::LocalTimestamp, _) => out.extend(avro_long(micros_of(value))),
        (Kind::Enum(_), _) => out.extend(avro_long(symbol_of(value))),
        (Kind::Choice, Value::Null) => out.extend(avro_long(1)),
        (Kind::Choice, _) => out.extend(match value["long"].as_i64() {
            Some(number) => [avro_long(0), avro_long(number)].concat(),
            None => [avro_long(2), avro_bytes(text_of(&value["string"]).as_bytes())].concat(),
        }),
        (Kind::Optional(_), Value::Null) => out.extend(avro_long(0)),
        (Kind::Optional(inner), _) => {
            out.extend(avro_long(1));
            write_avro(inner, value, out);
        }
        (Kind::Record(_, fields), _) => {
            for field in fields {
                write_avro(&field.kind, &value[format!("f{}", field.number)], out);
            }
        }
        // Each item is a block of its own.
        (Kind::List(item_kind), Value::Array(items)) => {
            for item in items {
                out.extend(avro_long(1));
                write_avro(item_kind, item, out);
            }
            out.push(0);
        }
        (Kind::Map(_, value_kind), Value::Object(entries)) => {
            for (key, value) in entries {
                out.extend([avro_long(1), avro_bytes(key.as_bytes())].concat());
                write_avro(value_kind, value, out);
            }
            out.push(0);
        }
        _ => unreachable!("the value has its kind"),
    }
}

fn json_schema(kind: &Kind) -> Value {
    match kind {
        Kind::Boolean => json!({"type": "boolean"}),
        Kind::Long => json!({"type": "integer"}),
        Kind::Double => json!({"type": "number"}),
        Kind::Text => json!({"type": "string"}),
        Kind::Date => json!({"type": "string", "format": "date"}),
        Kind::Timestamp => json!({"type": "string", "format": "date-time"}),
        Kind::Enum(_) => json!({"enum": SYMBOLS}),
        Kind::Optional(inner) => json!({"oneOf": [{"type": "null"}, json_schema(inner)]}),
        Kind::Record(_, fields) => {
            let properties = fields.iter().map(|field| (format!("f{}", field.number), json_schema(&field.kind)));
            json!({"type": "object", "properties": properties.collect::<Map<_, _>>()})
        }
        Kind::List(item) => json!({"type": "array", "items": json_schema(item)}),
        _ => unreachable!("JSON Schema lacks this type"),
    }
}

/// Returns the type of a field with its label, and declares the messages and enums that it needs. The last message that
/// is completed comes first.
fn protobuf_type(kind: &Kind, types: &mut String) -> String {
    match kind {
        Kind::Boolean => "bool".to_owned(),
        Kind::Int => "int32".to_owned(),
        Kind::Long => "int64".to_owned(),
        Kind::Unsigned => "uint64".to_owned(),
        Kind::Float => "float".to_owned(),
        Kind::Double => "double".to_owned(),
        Kind::Text => "string".to_owned(),
        Kind::Bytes => "bytes".to_owned(),
        Kind::Timestamp => "google.protobuf.Timestamp".to_owned(),
        Kind::Enum(number) => {
            writeln!(types, "message T{number} {{ enum Color {{ RED = 0; GREEN = 1; BLUE = 2; }} }}").unwrap();
            format!("T{number}.Color")
        }
        Kind::Optional(inner) => format!("optional {}", protobuf_type(inner, types)),
        Kind::Record(number, fields) => {
            let field = |field: &Field| format!("  {} f{1} = {1};\n", protobuf_type(&field.kind, types), field.number);
            let fields: String = fields.iter().map(field).collect();
            types.insert_str(0, &format!("message T{number} {{\n{fields}}}\n"));
            format!("T{number}")
        }
        Kind::List(item) => format!("repeated {}", protobuf_type(item, types)),
        Kind::Map(key, value) => format!("map<{}, {}>", protobuf_type(key, types), protobuf_type(value, types)),
        _ => unreachable!("Protobuf lacks this type"),
    }
}

pub(crate) fn protobuf_number(number: u64, bits: u64) -> Vec<u8> {
    [varint(number << 3), varint(bits)].concat()
}

pub(crate) fn protobuf_bytes(number: u64, bytes: &[u8]) -> Vec<u8> {
    [&varint(number << 3 | 2), &varint(bytes.len() as u64), bytes].concat()
}

fn protobuf_message(fields: &[Field], value: &Value) -> Vec<u8> {
    let field = |field: &Field| {
        let value = &value[format!("f{}", field.number)];
        // Without `optional`, serialisers leave out a zero.
        let is_default = matches!(field.kind, Kind::Boolean | Kind::Int | Kind::Long | Kind::Text | Kind::Enum(_))
            && ["false", "0", "", "RED"].contains(&text_of(value).as_str());
        if is_default { Vec::new() } else { protobuf_field(field.number, &field.kind, value) }
    };
    fields.iter().flat_map(field).collect()
}

fn protobuf_field(number: u64, kind: &Kind, value: &Value) -> Vec<u8> {
    let text = text_of(value);
    match (kind, value) {
        (_, Value::Null) => Vec::new(),
        (Kind::Boolean, _) => protobuf_number(number, (text == "true").into()),
        (Kind::Int | Kind::Long | Kind::Unsigned, _) => protobuf_number(number, text.parse::<i128>().unwrap() as u64),
        (Kind::Enum(_), _) => protobuf_number(number, symbol_of(value) as u64),
        (Kind::Float, _) => [&varint(number << 3 | 5)[..], &text.parse::<f32>().unwrap().to_le_bytes()].concat(),
        (Kind::Double, _) => [&varint(number << 3 | 1)[..], &text.parse::<f64>().unwrap().to_le_bytes()].concat(),
        (Kind::Text, _) => protobuf_bytes(number, text.as_bytes()),
        (Kind::Bytes, _) => protobuf_bytes(number, &STANDARD.decode(text).unwrap()),
        (Kind::Timestamp, _) => {
            let (seconds, micros) = (micros_of(value).div_euclid(1_000_000), micros_of(value).rem_euclid(1_000_000));
            protobuf_bytes(
                number,
                &[protobuf_number(1, seconds as u64), protobuf_number(2, 1000 * micros as u64)].concat(),
            )
        }
        (Kind::Optional(inner), _) => protobuf_field(number, inner, value),
        (Kind::Record(_, fields), _) => protobuf_bytes(number, &protobuf_message(fields, value)),
        (Kind::List(kind), Value::Array(items)) => {
            items.iter().flat_map(|item| protobuf_field(number, kind, item)).collect()
        }
        (Kind::Map(key_kind, value_kind), Value::Object(entries)) => {
            let entry = |(key, value): (&String, _)| {
                let parts = [protobuf_field(1, key_kind, &key.as_str().into()), protobuf_field(2, value_kind, value)];
                protobuf_bytes(number, &parts.concat())
            };
            entries.iter().flat_map(entry).collect()
        }
        _ => unreachable!("the value has its kind"),
    }
}
