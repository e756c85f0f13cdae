// SPDX-License-Identifier: Apache-2.0
//! Reads a few columns of a file that any program may have written, without the rest of its bytes.
//!
//! The caller reads the end of the file, and then the [`Projection::ranges`] of one row group at a time.

use std::ops::Range;

use bytes::Bytes;
use parquet::basic::Type as Physical;
use parquet::column::reader::ColumnReader;
use parquet::data_type::ByteArray;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};

use super::deletes::{FILE_PATH_ID, POSITION_ID};
use super::reader::{BATCH_ROWS, contain_panic, read_batch};
use super::writer::Batch;
use super::{footer, pages};
use crate::error::Error;
use crate::evolution::Columns;
use crate::schema::Primitive;

/// The compressed bytes of the wanted columns in one row group. Other programs end a whole row group at 128 MiB.
const MAX_GROUP_BYTES: u64 = 256 << 20;
/// The uncompressed bytes of one column in one row group, and the bytes of its values. This bounds only the time.
const MAX_CHUNK_BYTES: usize = u32::MAX as usize;

/// The parts of `_kafka` that identify a row. A row that another program has added may lack any of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyedRow<'a> {
    /// The value of `_kafka.key`.
    pub key: Option<&'a [u8]>,
    /// The value of `_kafka.partition`.
    pub partition: Option<i64>,
    /// The value of `_kafka.offset`.
    pub offset: Option<i64>,
    /// The value of `_kafka.timestamp`.
    pub timestamp_ms: Option<i64>,
}

/// The footer of a file, and the columns to read: one with bytes, followed by columns with integers.
pub struct Projection {
    metadata: ParquetMetaData,
    /// Indexes of the file's leaves.
    leaves: Vec<usize>,
    /// For each row group, the bytes of each of these leaves.
    ranges: Vec<Vec<Range<u64>>>,
}

fn range_of(chunk: &ColumnChunkMetaData) -> Option<Range<u64>> {
    // Some programs store the offset 0 if there is no dictionary.
    let start = chunk.dictionary_page_offset().filter(|offset| *offset > 0).unwrap_or(chunk.data_page_offset());
    let (start, length) = (u64::try_from(start).ok()?, u64::try_from(chunk.compressed_size()).ok()?);
    (1..=MAX_GROUP_BYTES).contains(&length).then_some(start..start + length)
}

/// Reads the next rows of a column whose values are present at this definition level.
fn read_cells<T>(
    (reader, present): &mut (ColumnReader, i16),
    rows: usize,
    unpack: fn(Batch) -> Vec<T>,
) -> Result<Vec<Option<T>>, Error> {
    let (_, levels, batch) = read_batch(reader, &Primitive::Long)?;
    let mut values = unpack(batch).into_iter();
    let cells: Vec<_> = match *present {
        0 => values.map(Some).collect(),
        _ => levels.definition.iter().map(|level| if level == present { values.next() } else { None }).collect(),
    };
    if cells.len() == rows {
        Ok(cells)
    } else {
        Err(Error::file("a column has another number of rows than its row group"))
    }
}

impl Projection {
    /// Prepares [`Self::read_keys`] for a data file that ends with `tail`.
    ///
    /// # Errors
    /// Fails if `tail` does not contain the whole footer, if that is damaged, or if the file lacks a column.
    pub fn of_keys(tail: &[u8], columns: &Columns) -> Result<Self, Error> {
        let ids = columns.kafka_ids;
        Self::new(tail, &[ids.key, ids.partition, ids.offset, ids.timestamp])
    }

    /// Checks that the keys of a whole data file can be read.
    ///
    /// # Errors
    /// Fails as [`Self::of_keys`] and [`Self::read_keys`] do.
    pub fn check_keys(file: &Bytes, columns: &Columns) -> Result<(), Error> {
        let projection = Self::of_keys(file, columns)?;
        projection.ranges.iter().enumerate().try_for_each(|(group, ranges)| {
            let slice = |range: &Range<u64>| file.get(range.start as usize..range.end as usize);
            let chunks: Option<Vec<_>> = ranges.iter().map(|range| Some(file.slice_ref(slice(range)?))).collect();
            projection.read_keys(group, chunks.ok_or_else(|| Error::file("a row group is damaged"))?, |_| Ok(()))
        })
    }

    /// Prepares [`Self::read_deletes`] for a position delete file that ends with `tail`.
    ///
    /// # Errors
    /// Fails as [`Self::of_keys`] does.
    pub fn of_deletes(tail: &[u8]) -> Result<Self, Error> {
        Self::new(tail, &[FILE_PATH_ID, POSITION_ID])
    }

    fn new(tail: &[u8], ids: &[i32]) -> Result<Self, Error> {
        contain_panic(|| {
            let metadata = footer::read(tail)?;
            let columns = metadata.file_metadata().schema_descr().columns();
            let find = |(place, id): (usize, &i32)| {
                let types: &[_] =
                    if place == 0 { &[Physical::BYTE_ARRAY] } else { &[Physical::INT32, Physical::INT64] };
                let index = columns.iter().position(|column| {
                    let info = column.self_type().get_basic_info();
                    let is_flat = column.max_rep_level() == 0;
                    info.has_id() && info.id() == *id && is_flat && types.contains(&column.physical_type())
                });
                index.ok_or_else(|| Error::File(format!("the column with the id {id} is missing, or of another type")))
            };
            let leaves: Vec<usize> = ids.iter().enumerate().map(find).collect::<Result<_, _>>()?;
            let (mut ranges, mut rows) = (Vec::new(), 0_i64);
            for group in metadata.row_groups() {
                let wanted = leaves.iter().filter(|_| group.num_rows() > 0);
                let chunks: Option<Vec<_>> = wanted.map(|leaf| range_of(group.columns().get(*leaf)?)).collect();
                let fits = |chunks: &Vec<Range<u64>>| {
                    group.num_rows() >= 0
                        && chunks.iter().map(|one| one.end - one.start).sum::<u64>() <= MAX_GROUP_BYTES
                };
                ranges.push(chunks.filter(fits).ok_or_else(|| Error::file("a row group is damaged or too large"))?);
                rows = rows.saturating_add(group.num_rows());
            }
            if rows != metadata.file_metadata().num_rows() {
                return Err(Error::file("the row groups do not have the rows of the file"));
            }
            Ok(Self { metadata, leaves, ranges })
        })
    }

    /// The number of rows in the file. Reading takes time for each, so the caller has to bound it.
    pub fn rows(&self) -> i64 {
        self.metadata.file_metadata().num_rows()
    }

    /// For each row group, the parts of the file that are needed to read it. No part is empty.
    pub fn ranges(&self) -> &[Vec<Range<u64>>] {
        &self.ranges
    }

    /// Passes each row of a row group to `visit`, until that fails. `chunks` are the bytes in the group's ranges.
    ///
    /// # Errors
    /// Fails if the file is damaged, exceeds a bound, or has an unknown codec or encoding.
    pub fn read_keys<E: From<Error>>(
        &self,
        group: usize,
        chunks: Vec<Bytes>,
        mut visit: impl FnMut(KeyedRow<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read(group, chunks, |key, [partition, offset, micros]| {
            visit(KeyedRow { key, partition, offset, timestamp_ms: micros.map(|micros| micros.div_euclid(1000)) })
        })
    }

    /// Passes the URL of the data file and the position of each deleted row in a row group to `visit`.
    ///
    /// # Errors
    /// Fails as [`Self::read_keys`] does.
    pub fn read_deletes<E: From<Error>>(
        &self,
        group: usize,
        chunks: Vec<Bytes>,
        mut visit: impl FnMut(&[u8], i64) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read(group, chunks, |path, [row]| {
            let (path, row) = path.zip(row).ok_or_else(|| Error::file("a delete lacks its file or its position"))?;
            visit(path, row)
        })
    }

    fn read<const N: usize, E: From<Error>>(
        &self,
        group: usize,
        chunks: Vec<Bytes>,
        mut visit: impl FnMut(Option<&[u8]>, [Option<i64>; N]) -> Result<(), E>,
    ) -> Result<(), E> {
        assert!(self.leaves.len() == N + 1 && chunks.len() == self.ranges[group].len(), "these are other columns");
        let group = self.metadata.row_group(group);
        let (mut rows_left, mut bytes_left) = (group.num_rows() as usize, MAX_CHUNK_BYTES);
        let open = |(leaf, content): (&usize, Bytes)| {
            let chunk = group.column(*leaf);
            Ok((
                pages::column_reader(chunk, content, MAX_CHUNK_BYTES, rows_left)?,
                chunk.column_descr().max_def_level(),
            ))
        };
        let mut readers: Vec<_> = contain_panic(|| self.leaves.iter().zip(chunks).map(open).collect())?;
        while rows_left > 0 {
            let rows = rows_left.min(BATCH_ROWS);
            rows_left -= rows;
            let (values, numbers) = contain_panic(|| {
                let bytes = |batch| if let Batch::Bytes(values) = batch { values } else { Vec::new() };
                let integers = |batch| if let Batch::Numbers(numbers) = batch { numbers } else { Vec::new() };
                let values = read_cells(&mut readers[0], rows, bytes)?;
                let numbers = readers[1..].iter_mut().map(|reader| read_cells(reader, rows, integers));
                Ok((values, numbers.collect::<Result<Vec<_>, _>>()?))
            })?;
            for (row, value) in values.iter().enumerate() {
                let value = value.as_ref().map(ByteArray::data);
                let rest = bytes_left.checked_sub(value.map_or(0, <[u8]>::len));
                bytes_left = rest.ok_or_else(|| Error::file("the values of a row group are too large"))?;
                visit(value, std::array::from_fn(|column| numbers[column][row]))?;
            }
        }
        Ok(())
    }
}
