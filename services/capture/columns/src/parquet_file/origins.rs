// SPDX-License-Identifier: Apache-2.0
//! Reads back which records a file contains, so that a check can find lost and repeated ones.

use bytes::Bytes;

use super::reader::{FileReader, contain_panic};
use super::writer::Batch;
use crate::error::Error;
use crate::schema::KAFKA_COLUMN;

/// The rows of a file that [`read_origins`] lists: 160 MB without their errors.
const MAX_ROWS: i64 = 4_000_000;

/// The record from which a row was made.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The value of `_kafka.partition`.
    pub partition: i32,
    /// The value of `_kafka.offset`.
    pub offset: i64,
    /// The value of `_kafka.error`.
    pub error: Option<String>,
}

/// The origin of each row, in the order of the file. All errors are held in memory, so the caller must trust the file.
///
/// # Errors
/// Fails if the file is damaged, has more than four million rows, or was not written by the capture.
pub fn read_origins(file: &Bytes) -> Result<Vec<Origin>, Error> {
    contain_panic(|| {
        let file = FileReader::open(file)?;
        if file.metadata.file_metadata().num_rows() > MAX_ROWS {
            return Err(Error::file("the file has too many rows to list them"));
        }
        let numbers = |batch| if let Batch::Numbers(numbers) = batch { numbers } else { Vec::new() };
        let errors = read_column(&file, "error", |batch| match batch {
            Batch::Bytes(texts) => texts.iter().map(|text| String::from_utf8_lossy(text.data()).into_owned()).collect(),
            _ => Vec::new(),
        })?;
        let positions =
            read_column(&file, "partition", numbers)?.into_iter().zip(read_column(&file, "offset", numbers)?);
        let origin = |((partition, offset), error): ((Option<i64>, _), _)| {
            Some(Origin { partition: partition?.try_into().ok()?, offset: offset?, error })
        };
        let origins: Option<_> = positions.zip(errors).map(origin).collect();
        origins.ok_or_else(|| Error::file("a row lacks its partition or its offset"))
    })
}

/// The value of a field of `_kafka` in each row.
fn read_column<T>(file: &FileReader, name: &str, unpack: impl Fn(Batch) -> Vec<T>) -> Result<Vec<Option<T>>, Error> {
    let columns = file.metadata.file_metadata().schema_descr().columns();
    let index = columns.iter().position(|column| column.path().parts() == [KAFKA_COLUMN, name]);
    let index = index.ok_or_else(|| Error::File(format!("the file lacks the column {KAFKA_COLUMN}.{name}")))?;
    let (present, mut rows) = (columns[index].max_def_level(), Vec::new());
    for group in file.metadata.row_groups() {
        file.read(group, index, |levels, batch| {
            let mut values = unpack(batch).into_iter();
            rows.extend(levels.definition.iter().map(|level| if *level == present { values.next() } else { None }));
            Ok(())
        })?;
    }
    Ok(rows)
}
