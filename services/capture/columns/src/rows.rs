// SPDX-License-Identifier: Apache-2.0
//! A buffer of decoded records, which becomes one file.

use bytes::Bytes;
use odradek_registry_formats::{Coverage, Value};

use crate::error::{BadRecord, Error};
use crate::evolution::Columns;
use crate::json_lines;
use crate::kafka_column::{KafkaIds, Record};
use crate::parquet_file::{self, ParquetFile};
use crate::plan::{Plan, Target};
use crate::values::Values;

/// A cell is the place of an item of a list or map in one of its columns. Even a null takes this much while it is encoded.
const CELL_BYTES: usize = 4;

/// The cells of one record: 64 MB, like a default `Budget`. That budget only knows the record's own schema, so a few
/// bytes with a narrow schema could otherwise fill billions of cells of a wide table.
const MAX_RECORD_CELLS: usize = 16_000_000;

/// The rows of one future file of a table. They may come from records of different schemas, and the table may get
/// wider between them.
///
/// The caller bounds the buffer by [`Rows::memory`]. Decoding a record takes at most one default `Budget`.
#[derive(Debug)]
pub struct Rows {
    values: Values,
    count: u32,
    cells: usize,
    kafka_ids: KafkaIds,
    /// While a record is decoded: by the id of each struct, list and map shape, the slot of its next parts.
    slots: Vec<u32>,
}

impl Rows {
    /// An empty buffer for this table and its wider versions.
    pub fn new(columns: &Columns) -> Self {
        Self { values: Values::default(), count: 0, cells: 0, kafka_ids: columns.kafka_ids, slots: Vec::new() }
    }

    /// Adds a row with the fields of `payload`, which is the record's value without the schema id.
    ///
    /// If the columns cannot hold all of the value, such as undeclared fields or nanoseconds, `_kafka.raw` keeps it.
    ///
    /// # Errors
    /// Fails if the value cannot be decoded, does not fit its columns, or is too complex. The rows are then unchanged.
    pub fn append(&mut self, record: &Record<'_>, plan: &Plan, payload: &[u8]) -> Result<(), BadRecord> {
        let Self { values, count: row, slots, .. } = self;
        slots.resize(plan.targets.len(), 0);
        let mut cells = 0;
        let mut decoded = plan.decoder.read(payload, &mut |shape, value| {
            if let Some(Target { column, parent, width }) = plan.targets[shape] {
                cells += if matches!(value, Value::Item) { width } else { 0 };
                slots[shape] = values.push(column, parent.map_or(*row, |parent| slots[parent]), value);
            }
        });
        if cells > MAX_RECORD_CELLS {
            decoded = Err(odradek_registry_formats::Error::TooComplex.into());
        }
        if decoded.is_err() {
            // A shape comes after its parent, whose remaining slots are therefore known.
            for (shape, target) in plan.targets.iter().enumerate() {
                if let Some(Target { column, parent, .. }) = *target {
                    slots[shape] = values.truncate(column, parent.map_or(*row, |parent| slots[parent]));
                }
            }
        }
        let is_partial = decoded? == Coverage::Partial;
        self.cells += cells;
        self.finish_row(record, None, is_partial.then(|| record.value.unwrap_or(payload)));
        Ok(())
    }

    /// Adds a row for a record without a value.
    pub fn append_tombstone(&mut self, record: &Record<'_>) {
        self.finish_row(record, None, None);
    }

    /// Adds a row that has only `_kafka`, with the reason in `error` and the record's value in `raw`.
    pub fn append_bad(&mut self, record: &Record<'_>, error: &str) {
        self.finish_row(record, Some(error), record.value);
    }

    fn finish_row(&mut self, record: &Record<'_>, error: Option<&str>, raw: Option<&[u8]>) {
        self.kafka_ids.push(&mut self.values, self.count, record, error, raw);
        self.count = self.count.checked_add(1).expect("a buffer is written before it has four billion rows");
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The bytes that the buffer has allocated, and those that encoding needs for its lists and maps. The call takes
    /// constant time.
    pub fn memory(&self) -> usize {
        self.values.memory() + CELL_BYTES * self.cells + size_of::<u32>() * self.slots.capacity()
    }

    /// Encodes the rows as a Parquet file. Columns that another program has dropped meanwhile are left out.
    ///
    /// # Errors
    /// Fails if `columns` is older than a plan that was used, or if another program has made a used column required.
    pub fn to_parquet(&self, columns: &Columns) -> Result<ParquetFile, Error> {
        parquet_file::encode(&self.values, self.count, columns)
    }

    /// Encodes the rows as one JSON object a line, compressed with gzip.
    ///
    /// Binary values are strings in base64. Decimals are strings too, and so are `NaN`, `Infinity` and `-Infinity`.
    /// Dates and timestamps follow ISO 8601. Null fields are written, except within lists and maps.
    ///
    /// # Errors
    /// Fails if `columns` is older than a plan that was used.
    pub fn to_json_lines(&self, columns: &Columns) -> Result<Bytes, Error> {
        match self.values.ids().find(|id| *id > columns.last_column_id()) {
            Some(id) => Err(Error::Column(id)),
            None => Ok(json_lines::encode(&self.values, self.count, columns.schema())),
        }
    }
}
