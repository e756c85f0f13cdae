// SPDX-License-Identifier: Apache-2.0
//! Fills the struct `_kafka`, which describes the Kafka record of each row.

use odradek_registry_formats::{DAYS, Value};

use crate::error::Error;
use crate::schema::{KAFKA_COLUMN, Nested, Primitive, TableSchema, Type};
use crate::values::Values;

const MILLIS_PER_DAY: i64 = 86_400_000;

/// A record of a topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct Record<'a> {
    /// The index of its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// The leader epoch of its batch, if the broker reports one.
    pub leader_epoch: Option<i32>,
    /// Its timestamp as the broker reports it.
    pub timestamp_ms: i64,
    /// Its key, which is stored without decoding.
    pub key: Option<&'a [u8]>,
    /// The keys and values of its headers.
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
    /// The id of the schema of its value.
    pub schema_id: Option<i32>,
    /// Its whole value, including the schema id. It goes into `_kafka.raw` if the other columns do not hold all of it.
    pub value: Option<&'a [u8]>,
}

/// The value of `_kafka.timestamp`: the nearest time in the years 1 to 9999, which all readers can show.
///
/// A producer that sends microseconds exceeds that range. Its rows keep their values, and `_kafka.error` has the
/// original number. The day or hour of a file must be computed from this result.
pub fn stored_timestamp_ms(timestamp_ms: i64) -> i64 {
    timestamp_ms.clamp(DAYS.start() * MILLIS_PER_DAY, (DAYS.end() + 1) * MILLIS_PER_DAY - 1)
}

/// The field ids of `_kafka` and its parts in one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KafkaIds {
    root: i32,
    pub(crate) partition: i32,
    pub(crate) offset: i32,
    leader_epoch: i32,
    pub(crate) timestamp: i32,
    pub(crate) key: i32,
    headers: i32,
    header: i32,
    header_key: i32,
    header_value: i32,
    schema_id: i32,
    error: i32,
    raw: i32,
}

impl KafkaIds {
    /// Finds the parts by name, because a catalog may renumber them when it creates the table.
    pub(crate) fn find(schema: &TableSchema) -> Result<Self, Error> {
        let damaged = |name: &str| {
            Error::Table(format!(
                "the table's column {KAFKA_COLUMN}.{name} is missing, required, or of another type; undo that change, \
                 or capture the topic into a new table"
            ))
        };
        let id = |parent: Option<&Type>, name: &str, primitive: Primitive| {
            let field = parent.and_then(|parent| parent.field(name));
            // Another program may have promoted an int.
            let is_right = |found: &Type| matches!(found, Type::Primitive(found) if *found == primitive || primitive.promotes_to(found));
            field.filter(|field| is_right(&field.field_type)).map(|field| field.id).ok_or_else(|| damaged(name))
        };
        let root = schema.find(&[KAFKA_COLUMN]).filter(|root| !root.field_type.forbids_null_parts());
        let root = root.ok_or_else(|| damaged("*"))?;
        let kafka = Some(&root.field_type);
        let headers = root.field_type.field("headers").ok_or_else(|| damaged("headers"))?;
        let Type::Nested(Nested::List { element_id, element, element_required: false }) = &headers.field_type else {
            return Err(damaged("headers"));
        };
        let header = Some(&**element).filter(|header| !header.forbids_null_parts());
        Ok(Self {
            root: root.id,
            partition: id(kafka, "partition", Primitive::Int)?,
            offset: id(kafka, "offset", Primitive::Long)?,
            leader_epoch: id(kafka, "leader_epoch", Primitive::Int)?,
            timestamp: id(kafka, "timestamp", Primitive::Timestamptz)?,
            key: id(kafka, "key", Primitive::Binary)?,
            headers: headers.id,
            header: *element_id,
            header_key: id(header, "key", Primitive::String).map_err(|_| damaged("headers"))?,
            header_value: id(header, "value", Primitive::Binary).map_err(|_| damaged("headers"))?,
            schema_id: id(kafka, "schema_id", Primitive::Int)?,
            error: id(kafka, "error", Primitive::String)?,
            raw: id(kafka, "raw", Primitive::Binary)?,
        })
    }

    /// Adds `_kafka` to a row. Where a column cannot hold a part of the record exactly, `_kafka.error` says so.
    pub(crate) fn push(
        &self,
        values: &mut Values,
        row: u32,
        record: &Record<'_>,
        error: Option<&str>,
        raw: Option<&[u8]>,
    ) {
        let mut errors = Vec::from_iter(error.map(str::to_owned));
        let timestamp_ms = stored_timestamp_ms(record.timestamp_ms);
        if timestamp_ms != record.timestamp_ms {
            errors.push(format!("the record's timestamp {} is outside of the years 1 to 9999", record.timestamp_ms));
        }
        let slot = values.push(self.root, row, Value::Record);
        if !self.push_headers(values, slot, record) {
            errors.push("the key of a header is not UTF-8, and is stored with escapes".to_owned());
        }
        let errors = (!errors.is_empty()).then(|| errors.join("; "));
        let integer = |number: i32| Value::Integer(number.into());
        for (id, value) in [
            (self.partition, Some(integer(record.partition))),
            (self.offset, Some(Value::Integer(record.offset))),
            (self.leader_epoch, record.leader_epoch.map(integer)),
            (self.timestamp, Some(Value::Integer(timestamp_ms * 1000))),
            (self.key, record.key.map(Value::Bytes)),
            (self.schema_id, record.schema_id.map(integer)),
            (self.error, errors.as_deref().map(Value::Text)),
            (self.raw, raw.map(Value::Bytes)),
        ] {
            if let Some(value) = value {
                values.push(id, slot, value);
            }
        }
    }

    /// Returns whether all keys are UTF-8, as Kafka's protocol demands.
    fn push_headers(&self, values: &mut Values, slot: u32, record: &Record<'_>) -> bool {
        let mut are_keys_valid = true;
        values.push(self.headers, slot, Value::Collection);
        for (key, value) in record.headers {
            let item = values.push(self.headers, slot, Value::Item);
            let header = values.push(self.header, item, Value::Record);
            if let Ok(key) = str::from_utf8(key) {
                values.push(self.header_key, header, Value::Text(key));
            } else {
                are_keys_valid = false;
                values.push(self.header_key, header, Value::Text(&key.escape_ascii().to_string()));
            }
            if let Some(value) = value {
                values.push(self.header_value, header, Value::Bytes(value));
            }
        }
        are_keys_valid
    }
}
