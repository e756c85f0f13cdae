// SPDX-License-Identifier: Apache-2.0
//! Writes, reads and merges Parquet files.
//!
//! Parquet stores only the leaves of a schema. Each entry of a leaf has two levels (parquet.apache.org, "Nested
//! Encoding"): the definition level counts the ancestors that are present, and the repetition level names the list in
//! which the entry starts a new item, or is 0 for a new row. One leaf is processed at a time, which bounds the memory.

mod deletes;
mod encoder;
mod footer;
mod layout;
mod merge;
mod origins;
mod pages;
mod projection;
mod reader;
mod writer;

pub use deletes::encode_deletes;
pub(crate) use encoder::encode;
pub use footer::MAX_TAIL_BYTES;
pub use merge::{merge_parquet, merge_parquet_without};
pub use origins::{Origin, read_origins};
pub use projection::{KeyedRow, Projection};
pub use writer::{ColumnStatistics, ParquetFile, Statistics};
