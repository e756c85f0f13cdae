// SPDX-License-Identifier: Apache-2.0
//! Writes the "Position Delete Files" of Iceberg's specification, which list the rows of data files that readers leave out.

use std::collections::BTreeMap;
use std::sync::Arc;

use parquet::basic::{Compression, LogicalType, Repetition, Type as Physical, ZstdLevel};
use parquet::data_type::{ByteArray, ByteArrayType, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::schema::types::Type as Node;

use super::writer::{ColumnStatistics, FileWriter, ParquetFile, Statistics};
use crate::error::Error;

/// The reserved field ids of the two columns.
pub(super) const FILE_PATH_ID: i32 = 2_147_483_546;
pub(super) const POSITION_ID: i32 = 2_147_483_545;

/// The rows of a row group. Each takes about 50 bytes while it is encoded.
const GROUP_ROWS: usize = 1 << 17;

/// Encodes the deleted rows of each data file, by the URL in its manifest. The rows of a file must ascend.
///
/// # Errors
/// Fails if the crate `parquet` does.
pub fn encode_deletes(deletes: &BTreeMap<&str, Vec<u32>>) -> Result<ParquetFile, Error> {
    let column = |name, id, physical, logical| {
        let builder = Node::primitive_type_builder(name, physical).with_logical_type(logical);
        builder.with_repetition(Repetition::REQUIRED).with_id(Some(id)).build().map(Arc::new)
    };
    let columns = vec![
        column("file_path", FILE_PATH_ID, Physical::BYTE_ARRAY, Some(LogicalType::String))?,
        column("pos", POSITION_ID, Physical::INT64, None)?,
    ];
    let schema = Node::group_type_builder("table").with_fields(columns).build()?;
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_column_dictionary_enabled("pos".into(), false);
    let mut file = FileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties.build()))?;
    let mut remaining = deletes.iter().flat_map(|(path, rows)| {
        assert!(rows.is_sorted(), "readers rely on the order of the rows");
        let path = ByteArray::from(*path);
        rows.iter().map(move |row| (path.clone(), i64::from(*row)))
    });
    let mut record_count = 0;
    loop {
        let (paths, rows): (Vec<_>, Vec<_>) = remaining.by_ref().take(GROUP_ROWS).unzip();
        if rows.is_empty() {
            break;
        }
        let mut group = file.next_row_group()?;
        let mut chunk = group.next_column()?.expect("the file has two columns");
        chunk.typed::<ByteArrayType>().write_batch(&paths, None, None)?;
        chunk.close()?;
        let mut chunk = group.next_column()?.expect("the file has two columns");
        chunk.typed::<Int64Type>().write_batch(&rows, None, None)?;
        chunk.close()?;
        group.close()?;
        record_count += rows.len() as i64;
    }
    // With these bounds, readers open the file only for the data files to which it may apply.
    let paths = deletes.keys().next().zip(deletes.keys().next_back()).map(|(first, last)| ColumnStatistics {
        field_id: FILE_PATH_ID,
        value_count: record_count,
        null_count: 0,
        lower_bound: first.as_bytes().to_vec(),
        upper_bound: last.as_bytes().to_vec(),
    });
    let statistics = Statistics { record_count, columns: paths.into_iter().collect() };
    Ok(ParquetFile { bytes: file.into_inner()?.into(), statistics })
}
