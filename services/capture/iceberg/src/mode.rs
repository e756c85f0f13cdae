// SPDX-License-Identifier: Apache-2.0
//! Whether a table keeps each record, or only the latest one of each key.
use crate::metadata::TableMetadata;

/// The table property with the mode. A table without it only appends.
pub(crate) const MODE_PROPERTY: &str = "odradek.capture.mode";
pub(crate) const LATEST: &str = "latest";

/// Which records have a row. A table keeps the mode with which it was created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Each record has a row, and the table is partitioned by day.
    Append,
    /// The latest record of each key has a row, unless it is a tombstone. The table is not partitioned.
    Latest {
        /// The table stops instead of getting more keys than this, because the writer has all of them in memory.
        max_keys: usize,
    },
}

impl Mode {
    /// Whether this is [`Self::Latest`].
    pub fn is_latest(self) -> bool {
        matches!(self, Self::Latest { .. })
    }

    /// The value of the table property, and of the option `--mode`.
    pub(crate) fn name(self) -> &'static str {
        if self.is_latest() { LATEST } else { "append" }
    }
}

/// The [`Mode::name`] that a table stores.
pub(crate) fn stored_mode(table: &TableMetadata) -> &str {
    table.properties.get(MODE_PROPERTY).map_or(Mode::Append.name(), String::as_str)
}
