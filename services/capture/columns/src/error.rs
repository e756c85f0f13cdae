// SPDX-License-Identifier: Apache-2.0
//! The reasons for which a record, a table or a file cannot be used.

/// Why a record gets no values in the table's columns. The same record and table always give the same reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadRecord(pub String);

impl From<odradek_registry_formats::Error> for BadRecord {
    fn from(error: odradek_registry_formats::Error) -> Self {
        Self(error.to_string())
    }
}

/// Why a table cannot be written, or its files cannot be merged. A retry with the same input fails again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another program has changed the table's schema or properties in a way that the capture cannot follow.
    #[error("{0}")]
    Table(String),
    /// The rows or files have values for a column that the given schema lacks or cannot hold.
    #[error("the column with the id {0} has values that the table's schema cannot hold; load the table again")]
    Column(i32),
    /// A file is damaged, too large, or was not written by the capture.
    #[error("cannot process a Parquet file: {0}")]
    File(String),
}

impl Error {
    pub(crate) fn file(reason: &str) -> Self {
        Self::File(reason.to_owned())
    }
}

impl From<parquet::errors::ParquetError> for Error {
    fn from(error: parquet::errors::ParquetError) -> Self {
        Self::File(error.to_string())
    }
}
