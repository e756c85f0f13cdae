// SPDX-License-Identifier: Apache-2.0
//! Reads the leaves of an untrusted file in batches, with bounded memory.
//!
//! Only what the capture writes is accepted: its types, in pages that are compressed with zstd.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use parquet::basic::Compression;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::{DataType, FixedLenByteArray};
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::ChunkReader as _;

use super::layout::{self, Leaf};
use super::writer::{Batch, Levels};
use super::{footer, pages};
use crate::error::Error;
use crate::schema::Primitive;

/// The uncompressed bytes of one leaf in one row group. It is all the memory that the service has for its buffers.
const MAX_CHUNK_BYTES: usize = 256 << 20;

/// The entries of one leaf in one row group: a buffer of 64 MiB has at most this number. A batch may hold all of them.
pub(super) const MAX_CHUNK_ENTRIES: usize = 16 << 20;

/// The rows of a batch. It is the size in which the crate `parquet` encodes.
pub(super) const BATCH_ROWS: usize = 1024;

/// The crate `parquet` panics on some damaged files. `work` must change nothing that outlives it.
pub(super) fn contain_panic<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Error::file("the file is damaged")))
}

pub(super) struct FileReader {
    bytes: Bytes,
    pub(super) metadata: ParquetMetaData,
    pub(super) leaves: Vec<Leaf>,
}

impl FileReader {
    pub(super) fn open(bytes: &Bytes) -> Result<Self, Error> {
        let metadata = footer::read(bytes)?;
        let leaves = layout::leaves(metadata.file_metadata().schema())?;
        let mut rows = 0;
        for group in metadata.row_groups() {
            if !(0..=MAX_CHUNK_ENTRIES as i64).contains(&group.num_rows()) || group.num_columns() != leaves.len() {
                return Err(Error::file("a row group is too large, or lacks columns"));
            }
            rows += group.num_rows();
        }
        if rows != metadata.file_metadata().num_rows() {
            return Err(Error::file("the row groups do not have the rows of the file"));
        }
        Ok(Self { bytes: bytes.clone(), metadata, leaves })
    }

    /// Passes all entries of a leaf in one row group to `consume`, in batches of whole rows.
    pub(super) fn read(
        &self,
        group: &RowGroupMetaData,
        index: usize,
        mut consume: impl FnMut(Levels, Batch) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (leaf, mut rows_left) = (&self.leaves[index], group.num_rows() as usize);
        let mut reader = self.column_reader(group, index)?;
        let top = leaf.last();
        loop {
            let (rows, levels, batch) = read_batch(&mut reader, &leaf.primitive)?;
            let is_within = |levels: &[i16], highest| levels.iter().all(|level| (0..=highest).contains(level));
            if rows > rows_left
                || (rows == 0 && (rows_left > 0 || !levels.definition.is_empty()))
                || !is_within(&levels.definition, top.definition)
                || !is_within(&levels.repetition, top.repetition)
            {
                return Err(Error::file("a column has invalid levels, or another number of rows than its row group"));
            }
            if rows == 0 {
                return Ok(());
            }
            rows_left -= rows;
            consume(levels, batch)?;
        }
    }

    fn column_reader(&self, group: &RowGroupMetaData, index: usize) -> Result<ColumnReader, Error> {
        let chunk = group.column(index);
        let is_negative =
            chunk.data_page_offset().min(chunk.compressed_size()).min(chunk.dictionary_page_offset().unwrap_or(0)) < 0;
        if is_negative || !matches!(chunk.compression(), Compression::ZSTD(_)) {
            return Err(Error::file("a column has an invalid position, or is not compressed with zstd"));
        }
        let (start, length) = chunk.byte_range();
        let content = self.bytes.get_bytes(start, length as usize)?;
        pages::column_reader(chunk, content, MAX_CHUNK_BYTES, MAX_CHUNK_ENTRIES)
    }
}

pub(super) fn read_batch(reader: &mut ColumnReader, primitive: &Primitive) -> Result<(usize, Levels, Batch), Error> {
    let is_decimal = matches!(primitive, Primitive::Decimal { .. });
    let bits = |number: f64| number.to_bits().cast_signed();
    match reader {
        ColumnReader::Int32ColumnReader(reader) if is_decimal => read_as(reader, i128::from, Batch::Decimals),
        ColumnReader::Int64ColumnReader(reader) if is_decimal => read_as(reader, i128::from, Batch::Decimals),
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            read_as(reader, |bytes| unscaled(&bytes), Batch::Decimals)
        }
        ColumnReader::BoolColumnReader(reader) => read_as(reader, i64::from, Batch::Numbers),
        ColumnReader::Int32ColumnReader(reader) => read_as(reader, i64::from, Batch::Numbers),
        ColumnReader::Int64ColumnReader(reader) => read_as(reader, |number| number, Batch::Numbers),
        ColumnReader::FloatColumnReader(reader) => read_as(reader, |number| bits(number.into()), Batch::Numbers),
        ColumnReader::DoubleColumnReader(reader) => read_as(reader, bits, Batch::Numbers),
        ColumnReader::ByteArrayColumnReader(reader) => read_as(reader, |bytes| bytes, Batch::Bytes),
        ColumnReader::Int96ColumnReader(_) => unreachable!("no primitive is stored as INT96"),
    }
}

fn read_as<T: DataType, V>(
    reader: &mut ColumnReaderImpl<T>,
    convert: impl Fn(T::T) -> V,
    wrap: fn(Vec<V>) -> Batch,
) -> Result<(usize, Levels, Batch), Error> {
    let (mut levels, mut values) = (Levels::default(), Vec::new());
    let (rows, ..) =
        reader.read_records(BATCH_ROWS, Some(&mut levels.definition), Some(&mut levels.repetition), &mut values)?;
    Ok((rows, levels, wrap(values.into_iter().map(convert).collect())))
}

/// Reads two's complement, with the most significant byte first.
fn unscaled(bytes: &FixedLenByteArray) -> i128 {
    let sign = if bytes.data().first().is_some_and(|first| *first >= 0x80) { -1 } else { 0 };
    bytes.data().iter().fold(sign, |high, byte| high << 8 | i128::from(*byte))
}
