// SPDX-License-Identifier: Apache-2.0
//! Writes the entries of leaves into a Parquet file in memory, and reports the statistics of the file.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::statistics::Statistics as ChunkStatistics;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::ColumnPath;

use super::layout::{Layout, Leaf, decimal_bytes};
use crate::error::Error;
use crate::kafka_column::KafkaIds;
use crate::schema::{KAFKA_COLUMN, Primitive};

/// A complete file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParquetFile {
    /// Its content.
    pub bytes: Bytes,
    /// What an Iceberg manifest says about it.
    pub statistics: Statistics,
}

/// The statistics of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of rows.
    pub record_count: i64,
    /// The partition, offset and timestamp of `_kafka`, unless the file has no rows. The bounds of the other columns
    /// are only in the file, where readers use them to skip row groups.
    pub columns: Vec<ColumnStatistics>,
}

/// The statistics of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnStatistics {
    /// The field id of the column.
    pub field_id: i32,
    /// The number of values, including nulls.
    pub value_count: i64,
    /// The number of nulls.
    pub null_count: i64,
    /// The lowest value, in Iceberg's "Binary single-value serialization".
    pub lower_bound: Vec<u8>,
    /// The highest value, in the same form.
    pub upper_bound: Vec<u8>,
}

/// The levels of consecutive entries of a column.
#[derive(Default)]
pub(super) struct Levels {
    pub(super) definition: Vec<i16>,
    /// Empty if the column is in no list or map.
    pub(super) repetition: Vec<i16>,
}

/// The values of the entries that are not null, in a form that a promotion does not change.
pub(super) enum Batch {
    /// Booleans, integers, dates and timestamps, or the bits of doubles.
    Numbers(Vec<i64>),
    Decimals(Vec<i128>),
    Bytes(Vec<ByteArray>),
}

impl Batch {
    pub(super) fn empty(primitive: &Primitive) -> Self {
        match primitive {
            Primitive::Decimal { .. } => Self::Decimals(Vec::new()),
            Primitive::String | Primitive::Binary => Self::Bytes(Vec::new()),
            _ => Self::Numbers(Vec::new()),
        }
    }
}

pub(super) type FileWriter = SerializedFileWriter<Vec<u8>>;

pub(super) fn create(layout: &Layout) -> Result<FileWriter, Error> {
    let mut properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default()));
    for unique in ["offset", "raw"] {
        let path = ColumnPath::new(vec![KAFKA_COLUMN.to_owned(), unique.to_owned()]);
        properties = properties.set_column_dictionary_enabled(path, false);
    }
    Ok(FileWriter::new(Vec::new(), Arc::clone(&layout.root), Arc::new(properties.build()))?)
}

/// Appends whole rows to a leaf. Returns the bytes that the leaf has written in this row group so far.
///
/// A value that exceeds the leaf's type is an error. It would mean that the layout is older than a promotion.
pub(super) fn write(writer: &mut ColumnWriter<'_>, leaf: &Leaf, levels: &Levels, batch: &Batch) -> Result<u64, Error> {
    let double = |bits: i64| f64::from_bits(bits.cast_unsigned());
    let float = |bits: i64| {
        Some(double(bits) as f32).filter(|float| float.is_nan() || f64::from(*float).to_bits() == bits.cast_unsigned())
    };
    let precision = if let Primitive::Decimal { precision, .. } = leaf.primitive { precision } else { 0 };
    let limit = 10_u128.pow(precision.into());
    let decimal = |unscaled: i128| (unscaled.unsigned_abs() < limit).then_some(unscaled);
    let sink = Sink { levels, id: leaf.last().id };
    match (writer, batch) {
        (ColumnWriter::BoolColumnWriter(out), Batch::Numbers(all)) => sink.convert(out, all, |one| Some(one != 0)),
        (ColumnWriter::Int32ColumnWriter(out), Batch::Numbers(all)) => {
            sink.convert(out, all, |one| one.try_into().ok())
        }
        (ColumnWriter::Int64ColumnWriter(out), Batch::Numbers(all)) => sink.write(out, all),
        (ColumnWriter::FloatColumnWriter(out), Batch::Numbers(all)) => sink.convert(out, all, float),
        (ColumnWriter::DoubleColumnWriter(out), Batch::Numbers(all)) => sink.convert(out, all, |one| Some(double(one))),
        (ColumnWriter::Int32ColumnWriter(out), Batch::Decimals(all)) => {
            sink.convert(out, all, |one| decimal(one).map(|one| one as i32))
        }
        (ColumnWriter::Int64ColumnWriter(out), Batch::Decimals(all)) => {
            sink.convert(out, all, |one| decimal(one).map(|one| one as i64))
        }
        (ColumnWriter::FixedLenByteArrayColumnWriter(out), Batch::Decimals(all)) => {
            let skipped = size_of::<i128>() - decimal_bytes(precision);
            sink.convert(out, all, |one| Some(decimal(one)?.to_be_bytes()[skipped..].to_vec().into()))
        }
        (ColumnWriter::ByteArrayColumnWriter(out), Batch::Bytes(all)) => sink.write(out, all),
        _ => unreachable!("a batch has the type of its leaf"),
    }
}

struct Sink<'a> {
    levels: &'a Levels,
    id: i32,
}

impl Sink<'_> {
    fn convert<T: DataType, V: Copy>(
        &self,
        writer: &mut ColumnWriterImpl<'_, T>,
        values: &[V],
        convert: impl Fn(V) -> Option<T::T>,
    ) -> Result<u64, Error> {
        let converted: Option<Vec<_>> = values.iter().copied().map(convert).collect();
        self.write(writer, &converted.ok_or(Error::Column(self.id))?)
    }

    fn write<T: DataType>(&self, writer: &mut ColumnWriterImpl<'_, T>, values: &[T::T]) -> Result<u64, Error> {
        let repetition = (writer.get_descriptor().max_rep_level() > 0).then_some(&self.levels.repetition[..]);
        writer.write_batch(values, Some(&self.levels.definition), repetition)?;
        Ok(writer.get_total_bytes_written())
    }
}

pub(super) fn finish(writer: FileWriter, layout: &Layout, ids: &KafkaIds) -> Result<ParquetFile, Error> {
    let groups = writer.flushed_row_groups();
    let leaves = layout.leaves.iter().enumerate();
    let described = leaves.filter(|(_, leaf)| [ids.partition, ids.offset, ids.timestamp].contains(&leaf.last().id));
    let statistics = Statistics {
        record_count: groups.iter().map(RowGroupMetaData::num_rows).sum(),
        columns: described.filter_map(|(index, leaf)| integer_statistics(groups, index, leaf)).collect(),
    };
    Ok(ParquetFile { bytes: writer.into_inner()?.into(), statistics })
}

/// `None` unless every row group has bounds, because a wrong bound makes readers skip rows.
fn integer_statistics(groups: &[RowGroupMetaData], index: usize, leaf: &Leaf) -> Option<ColumnStatistics> {
    let (mut bounds, mut value_count, mut null_count) = (Vec::new(), 0, 0);
    for chunk in groups.iter().map(|group| group.column(index)) {
        bounds.extend(match chunk.statistics()? {
            ChunkStatistics::Int32(values) => [*values.min_opt()?, *values.max_opt()?].map(i64::from),
            ChunkStatistics::Int64(values) => [*values.min_opt()?, *values.max_opt()?],
            _ => return None,
        });
        value_count += chunk.num_values();
        null_count += chunk.statistics()?.null_count_opt()?.cast_signed();
    }
    let width = if leaf.primitive == Primitive::Int { size_of::<i32>() } else { size_of::<i64>() };
    Some(ColumnStatistics {
        field_id: leaf.last().id,
        value_count,
        null_count,
        lower_bound: bounds.iter().min()?.to_le_bytes()[..width].to_vec(),
        upper_bound: bounds.iter().max()?.to_le_bytes()[..width].to_vec(),
    })
}
