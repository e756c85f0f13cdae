// SPDX-License-Identifier: Apache-2.0
//! A table in memory, and the reading of its files.

use std::io::{BufRead as _, BufReader};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::read::GzDecoder;
use odradek_capture_columns::{
    BadRecord, Columns, Nested, ParquetFile, Plan, Primitive, Record, Rows, Source, TableSchema, Type, merge_parquet,
};
use odradek_registry_formats::{Budget, Format, Schema};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field as Cell;
use serde_json::{Map, Value, json};

use crate::samples::{is_same, spell_date, spell_decimal, spell_key, spell_timestamp};

pub(crate) fn schema(format: Format, text: &str) -> Arc<Schema> {
    Arc::new(Schema::parse(format, text, &[], &mut Budget::default()).unwrap_or_else(|error| panic!("{error}: {text}")))
}

/// For Protobuf, the first message of the file.
pub(crate) fn source(format: Format, text: &str) -> Source {
    let schema = schema(format, text);
    Source::Schema { message: schema.message_of(&[0]).unwrap(), schema }
}

/// An Avro record with the names and types of this object, in alphabetical order.
pub(crate) fn avro(fields: &Value) -> Source {
    source(Format::Avro, &avro_record("Root", fields).to_string())
}

pub(crate) fn avro_record(name: &str, fields: &Value) -> Value {
    let fields = fields.as_object().unwrap().iter().map(|(name, field_type)| json!({"name": name, "type": field_type}));
    json!({"type": "record", "name": name, "fields": fields.collect::<Value>()})
}

pub(crate) fn protobuf(messages: &str) -> Source {
    source(Format::Protobuf, &format!("syntax = \"proto3\"; {messages}"))
}

pub(crate) struct Table {
    pub(crate) columns: Columns,
    pub(crate) rows: Rows,
    next_offset: i64,
}

impl Table {
    pub(crate) fn new() -> Self {
        Self::with(Columns::new(TableSchema::initial(), TableSchema::initial().highest_id(), None).unwrap())
    }

    pub(crate) fn with(columns: Columns) -> Self {
        Self { rows: Rows::new(&columns), columns, next_offset: 0 }
    }

    /// Widens the table as a writer does: through the texts that a catalog stores, after which it must be wide enough.
    pub(crate) fn plan(&mut self, source: &Source) -> Plan {
        let planned = self.columns.plan(source).unwrap();
        let Some(wider) = planned.wider else { return planned.plan };
        let schema = serde_json::from_str(&serde_json::to_string(wider.schema()).unwrap()).unwrap();
        self.columns = Columns::new(schema, wider.last_column_id(), Some(&wider.mapping())).unwrap();
        assert_eq!(self.columns, wider);
        let planned = self.columns.plan(source).unwrap();
        assert_eq!(planned.wider, None);
        planned.plan
    }

    /// Changes the JSON of the top-level columns as another program would. New ids must be below 100.
    pub(crate) fn alter(&mut self, change: impl FnOnce(&mut Vec<Value>)) {
        let mut schema = serde_json::to_value(self.columns.schema()).unwrap();
        change(schema["fields"].as_array_mut().unwrap());
        let (schema, mapping) = (serde_json::from_value(schema).unwrap(), self.columns.mapping());
        self.columns = Columns::new(schema, self.columns.last_column_id().max(100), Some(&mapping)).unwrap();
    }

    /// Appends a record, or keeps it as a bad one.
    pub(crate) fn append(&mut self, plan: &Plan, payload: &[u8]) -> Result<(), BadRecord> {
        let offset = self.next_offset;
        self.next_offset += 1;
        let record = Record { offset, timestamp_ms: 1000 * offset, value: Some(payload), ..Record::default() };
        self.rows.append(&record, plan, payload).inspect_err(|error| self.rows.append_bad(&record, &error.0))
    }

    pub(crate) fn add(&mut self, source: &Source, payload: &[u8]) {
        let plan = self.plan(source);
        self.append(&plan, payload).unwrap();
    }

    /// Encodes the buffer, and starts a new one.
    pub(crate) fn flush(&mut self) -> Bytes {
        std::mem::replace(&mut self.rows, Rows::new(&self.columns)).to_parquet(&self.columns).unwrap().bytes
    }

    pub(crate) fn merge(&self, files: &[Bytes]) -> Result<ParquetFile, odradek_capture_columns::Error> {
        merge_parquet(self.columns.schema(), self.columns.last_column_id(), files)
    }

    /// The buffered rows, read from Parquet.
    pub(crate) fn read(&self) -> Vec<Value> {
        read_parquet(&self.rows.to_parquet(&self.columns).unwrap().bytes, &self.columns)
    }

    pub(crate) fn read_json_lines(&self) -> Vec<Value> {
        let bytes = self.rows.to_json_lines(&self.columns).unwrap();
        BufReader::new(GzDecoder::new(&bytes[..])).lines().map(|line| line.unwrap().parse().unwrap()).collect()
    }

    /// Checks the buffered rows in both formats, without `_kafka`.
    #[track_caller]
    pub(crate) fn assert_rows(&self, expected: &[Value]) {
        assert_rows(expected, self.read());
        assert_rows(expected, self.read_json_lines());
    }

    /// The names and types of the columns after `_kafka`.
    pub(crate) fn describe(&self) -> String {
        describe_fields(&self.columns.schema().fields[1..])
    }
}

fn describe_fields(fields: &[odradek_capture_columns::Field]) -> String {
    fields.iter().map(|field| format!("{} {}", field.name, describe(&field.field_type))).collect::<Vec<_>>().join(", ")
}

fn describe(column_type: &Type) -> String {
    match column_type {
        Type::Primitive(primitive) => primitive.to_string(),
        Type::Nested(Nested::Struct { fields }) => format!("{{{}}}", describe_fields(fields)),
        Type::Nested(Nested::List { element, .. }) => format!("[{}]", describe(element)),
        Type::Nested(Nested::Map { key, value, .. }) => format!("<{}: {}>", describe(key), describe(value)),
    }
}

/// Compares rows without `_kafka`.
#[track_caller]
pub(crate) fn assert_rows(expected: &[Value], actual: Vec<Value>) {
    assert_eq!(actual.len(), expected.len());
    for (index, (expected, mut actual)) in expected.iter().zip(actual).enumerate() {
        actual["_kafka"].take();
        assert!(is_same(expected, &actual), "row {index}:\nexpected {expected}\n     got {actual}");
    }
}

/// The rows of a file that was written with these columns, in the notation of [`crate::samples`].
pub(crate) fn read_parquet(file: &Bytes, columns: &Columns) -> Vec<Value> {
    let root = Type::Nested(Nested::Struct { fields: columns.schema().fields.clone() });
    let reader = SerializedFileReader::new(file.clone()).unwrap();
    reader.get_row_iter(None).unwrap().map(|row| to_json(&Cell::Group(row.unwrap()), &root)).collect()
}

/// Fails if the type in the file is not the type in the table.
fn to_json(cell: &Cell, column_type: &Type) -> Value {
    let float = |number: f64| match number {
        _ if number.is_finite() => json!(number),
        _ => number.to_string().replace("inf", "Infinity").into(),
    };
    match (cell, column_type) {
        (Cell::Null, _) => Value::Null,
        (_, Type::Primitive(primitive)) => match (cell, primitive) {
            (Cell::Bool(value), Primitive::Boolean) => json!(value),
            (Cell::Int(value), Primitive::Int) => json!(value),
            (Cell::Long(value), Primitive::Long) => json!(value),
            (Cell::Float(value), Primitive::Float) => float((*value).into()),
            (Cell::Double(value), Primitive::Double) => float(*value),
            (Cell::Str(value), Primitive::String) => json!(value),
            (Cell::Bytes(value), Primitive::Binary) => STANDARD.encode(value.data()).into(),
            (Cell::Date(days), Primitive::Date) => spell_date((*days).into()).into(),
            (Cell::TimestampMicros(micros), Primitive::Timestamptz) => spell_timestamp(*micros, "Z").into(),
            (Cell::TimestampMicros(micros), Primitive::Timestamp) => spell_timestamp(*micros, "").into(),
            (Cell::Decimal(value), Primitive::Decimal { precision, .. })
                if value.precision() == i32::from(*precision) =>
            {
                let mut bytes = [if value.data()[0] < 0x80 { 0 } else { 0xff }; 16];
                bytes[16 - value.data().len()..].copy_from_slice(value.data());
                spell_decimal(i128::from_be_bytes(bytes), value.scale() as usize).into()
            }
            _ => panic!("{cell:?} is no {primitive}"),
        },
        (Cell::Group(row), Type::Nested(Nested::Struct { fields })) => {
            let type_of = |name: &str| &fields.iter().find(|field| field.name == name).unwrap().field_type;
            row.get_column_iter()
                .map(|(name, cell)| (name.clone(), to_json(cell, type_of(name))))
                .collect::<Map<_, _>>()
                .into()
        }
        (Cell::ListInternal(list), Type::Nested(Nested::List { element, .. })) => {
            list.elements().iter().map(|cell| to_json(cell, element)).collect()
        }
        (Cell::MapInternal(map), Type::Nested(Nested::Map { key, value, .. })) => {
            let entries =
                map.entries().iter().map(|entry| (spell_key(to_json(&entry.0, key)), to_json(&entry.1, value)));
            let entries: Map<_, _> = entries.collect();
            assert_eq!(entries.len(), map.len(), "the keys are unique");
            entries.into()
        }
        _ => panic!("{cell:?} is no {column_type:?}"),
    }
}
