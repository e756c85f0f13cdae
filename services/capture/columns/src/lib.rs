// SPDX-License-Identifier: Apache-2.0
//! Turns records into the rows of a table, and rows into Parquet files or JSON lines.
//!
//! [`Columns`] holds the schema of a table. For each schema of records it makes a [`Plan`], and may ask for a wider
//! table first. [`Rows`] decodes records with their plans, and encodes the result as one file. [`merge_parquet`] joins
//! such files later. For a table with one row for each key, [`Projection`] reads the keys of a file, and
//! [`encode_deletes`] writes position deletes.
//!
//! All functions are pure. Records, their schemas, and files that come back from a store are untrusted.

mod error;
mod evolution;
mod json_lines;
mod kafka_column;
mod mapping;
mod names;
mod parquet_file;
mod plan;
mod rows;
mod schema;
mod values;

pub use error::{BadRecord, Error};
pub use evolution::{Columns, MAX_COLUMNS, Planned};
pub use kafka_column::{Record, stored_timestamp_ms};
pub use mapping::MAPPING_PROPERTY;
pub use parquet_file::{
    ColumnStatistics, KeyedRow, MAX_TAIL_BYTES, Origin, ParquetFile, Projection, Statistics, encode_deletes,
    merge_parquet, merge_parquet_without, read_origins,
};
pub use plan::{Plan, Source};
pub use rows::Rows;
pub use schema::{Field, KAFKA_COLUMN, Nested, PARTITION_FIELD, Primitive, TableSchema, Type};
