// SPDX-License-Identifier: Apache-2.0
//! The operations that a writer needs from its table.

use std::collections::BTreeMap;

use odradek_capture_columns::{Columns, Rows};
use odradek_capture_iceberg::{BoxFuture, Error, KeyChanges, KeyHash, Outcome, Position, Version};

use crate::buffers::Period;

/// What is stored with a commit for people to read, such as its gaps.
pub(crate) type Summary = BTreeMap<String, String>;

/// An open table, with the files that have been written since the last commit.
pub(crate) trait Sink: Send {
    /// The URL for readers.
    fn location(&self) -> String;

    /// All rows of a file belong to one period of this length, if there is one.
    fn period_ms(&self) -> Option<i64>;

    /// The position at which the uncommitted files begin. `None` for a table without a commit.
    fn position(&self) -> Option<&Position>;

    /// The first position in the topic that has last replaced another one, if a rollback can return to that other topic.
    fn last_restart(&self) -> Result<Option<Position>, Error>;

    /// Each asynchronous method may change them.
    fn columns(&self) -> &Columns;

    /// Also returns the uncommitted changes of keys, if the table has one row for each key.
    fn columns_and_keys(&mut self) -> (&Columns, Option<&mut KeyChanges>) {
        (self.columns(), None)
    }

    /// The number of keys after the last maintenance, if the table has one row for each key.
    fn keys(&self) -> Option<usize> {
        None
    }

    /// The committed row of each of these keys, in the order of the hashes.
    fn keyed_rows(&mut self) -> BoxFuture<'_, Result<Vec<(KeyHash, Version)>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Gives the table further columns, before any file uses them. After a conflict the caller plans again.
    fn widen(&mut self, wider: Columns) -> BoxFuture<'_, Result<(), Error>>;

    /// Writes a file that readers do not see yet. After an error the sink must be dropped.
    fn write(&mut self, period: Period, rows: Rows) -> BoxFuture<'_, Result<(), Error>>;

    /// Makes the files visible, unless the table is no longer at [`Self::position`]. After an error the commit may still take
    /// effect, and the caller either repeats the same call or drops the sink.
    fn commit<'a>(&'a mut self, to: &'a Position, summary: &'a Summary) -> BoxFuture<'a, Result<Outcome, Error>>;

    /// Whether [`Self::maintain`] may need the memory for a merge of files.
    fn merges_files(&self) -> bool;

    /// Does a bounded amount of maintenance, and loads the table again.
    fn maintain(&mut self) -> BoxFuture<'_, Result<(), Error>>;

    /// Whether the last load has shown another position than [`Self::position`]: a second writer, or a rollback. Also true if
    /// the buffered rows no longer fit the columns.
    fn is_outdated(&self) -> bool;
}
