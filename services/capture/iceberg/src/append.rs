// SPDX-License-Identifier: Apache-2.0
//! Adds the records between two positions to a table, exactly once. See "Commits" in `docs/protocol/tables.md`.
use std::collections::BTreeMap;

use odradek_capture_columns::{Columns, ParquetFile, merge_parquet_without};

use crate::draft::{Draft, new_snapshot_id};
use crate::error::{Error, ErrorKind};
use crate::file_name::DAY_MS;
use crate::key_changes::KeyChanges;
use crate::manifest::DataFile;
use crate::metadata::TableMetadata;
use crate::planted::PlantedBug;
use crate::position::{Position, RESTART_PROPERTY, encode, parse};
use crate::table::{Table, set_property};

/// Each conflict means that another commit has succeeded. After this many, the caller backs off.
const MAX_ATTEMPTS: usize = 4;
/// By default, other programs delete unused files after three days.
const MAX_FILE_AGE_MS: i64 = DAY_MS;

/// The files with the records that follow one position.
#[derive(Debug)]
pub struct Append {
    start: Option<Position>,
    generation: u64,
    /// All attempts use this id.
    snapshot_id: i64,
    files: Vec<DataFile>,
    /// Only if the table has one row for each key.
    changes: Option<KeyChanges>,
    /// The lowest deadline of the files.
    deadline: i64,
    /// When the first file was written.
    written_ms: Option<i64>,
    /// The sequence number of the last attempt, which may have taken effect.
    attempted: Option<i64>,
}

/// The result of a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub enum Outcome {
    /// The table is at the requested position.
    Committed,
    /// The files cannot be committed, or have been committed before the table moved on. The caller has to drop its buffered rows,
    /// and continue at the table's position.
    Outdated,
}

impl Append {
    /// The position that the first record follows.
    pub fn start(&self) -> Option<&Position> {
        self.start.as_ref()
    }

    /// If the table has one row for each key, the caller has to report each record here.
    pub fn key_changes(&mut self) -> Option<&mut KeyChanges> {
        self.changes.as_mut()
    }

    /// Whether the files are sure to exist for as long as the next snapshot of `table` needs them.
    fn has_usable_files(&self, table: &TableMetadata, now_ms: i64) -> bool {
        // If an attempt took effect and was rolled back, an expiry deletes its files.
        let was_never_added = self.attempted.is_none_or(|attempted| {
            let mut others = table.snapshots.iter().filter(|snapshot| snapshot.snapshot_id != self.snapshot_id);
            table.last_sequence_number < attempted || others.any(|other| other.sequence_number == attempted)
        });
        let is_recent = self.written_ms.is_none_or(|written_ms| now_ms.saturating_sub(written_ms) <= MAX_FILE_AGE_MS);
        was_never_added && is_recent && table.last_sequence_number < self.deadline
    }
}

/// The file of a buffer without the rows that later records have replaced, unless it has no others.
fn without_replaced_rows(file: &ParquetFile, changes: &mut KeyChanges, columns: &Columns) -> Option<ParquetFile> {
    let rows = changes.replaced_in_buffer(file.statistics.record_count);
    if rows.len() as i64 == file.statistics.record_count {
        return None;
    }
    let inputs = [(file.bytes.clone(), rows.to_vec())];
    let merged = (!rows.is_empty()).then(|| merge_parquet_without(columns.schema(), columns.last_column_id(), &inputs));
    // A file with huge records may exceed the bounds of a merge.
    merged.and_then(Result::ok).or_else(|| {
        changes.keep_replaced_rows();
        Some(file.clone())
    })
}

impl Table {
    /// Begins an append at [`Self::position`]. Call this before buffering the first row.
    pub fn begin(&self) -> Append {
        Append {
            start: self.position().cloned(),
            generation: self.generation,
            snapshot_id: new_snapshot_id(self),
            files: Vec::new(),
            changes: self.index.as_ref().map(|index| KeyChanges::new(index.hasher.clone())),
            deadline: i64::MAX,
            written_ms: None,
            attempted: None,
        }
    }

    /// The first position in the topic that has last replaced another one. It remains after a rollback to the earlier topic.
    ///
    /// # Errors
    /// Fails if the table's property is invalid.
    pub fn last_restart(&self) -> Result<Option<Position>, Error> {
        let text = self.metadata().properties.get(RESTART_PROPERTY);
        text.map(|text| parse(text, RESTART_PROPERTY, self.metadata())).transpose()
    }

    /// Whether the field ids of the rows that were buffered for `append` still mean the same columns. They do not once the table
    /// has been replaced, or the catalog has lost a schema.
    pub fn has_columns_of(&self, append: &Append) -> bool {
        append.generation == self.generation
    }

    /// Stores a file whose rows all belong to `day`, which counts from 1970. Readers do not see it before the commit.
    ///
    /// A table with one row for each key ignores the day, and leaves out the rows that later records have already replaced.
    ///
    /// # Errors
    /// Fails if the store does. `append` is then unchanged.
    pub async fn write_file(&self, append: &mut Append, day: i32, file: &ParquetFile) -> Result<(), Error> {
        let now_ms = self.config.environment.now_ms();
        if let Some(changes) = &mut append.changes {
            if let Some(remainder) = without_replaced_rows(file, changes, self.columns()) {
                append.files.push(self.upload(None, &remainder).await?);
            }
            changes.finish_buffer();
        } else {
            append.files.push(self.upload(Some(day), file).await?);
        }
        append.deadline = append.deadline.min(self.deadline());
        append.written_ms.get_or_insert(now_ms);
        Ok(())
    }

    /// Adds the files to the table and moves it to the position `to`, provided that it is still at the append's start. The files
    /// must contain all rows between the two positions. `summary` is added to the snapshot's summary.
    ///
    /// # Errors
    /// After any error, the commit may have taken effect, or may do so later. The caller may repeat the call or drop `append`.
    pub async fn commit(
        &mut self,
        append: &mut Append,
        to: &Position,
        summary: &BTreeMap<String, String>,
    ) -> Result<Outcome, Error> {
        assert!(append.start() != Some(to), "an append must move the position, or it could be committed twice");
        self.refresh().await?;
        self.schedule.is_dirty = true;
        let mut attempts = 0;
        loop {
            if !self.has_columns_of(append) {
                return Ok(Outcome::Outdated);
            }
            if append.attempted.is_some() && self.position() == Some(to) {
                return Ok(Outcome::Committed);
            }
            let has_moved = self.position() != append.start() && !self.planted.has(PlantedBug::PositionNotCompared);
            if has_moved || !append.has_usable_files(self.metadata(), self.config.environment.now_ms()) {
                return Ok(Outcome::Outdated);
            }
            if attempts == MAX_ATTEMPTS {
                let name = &self.config.name;
                return Err(ErrorKind::Conflict.because(format!("other programs keep changing the table {name}")));
            }
            attempts += 1;
            // Both a success and a conflict load the table, whose position then decides.
            match self.attempt(append, to, summary).await {
                Err(error) if error.kind != ErrorKind::Conflict => {
                    if self.planted.has(PlantedBug::DeletionAfterTimeout) {
                        self.delete_files(append).await;
                    }
                    return Err(error);
                }
                _ => {}
            }
        }
    }

    async fn attempt(
        &mut self,
        append: &mut Append,
        to: &Position,
        summary: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        // Another program may have moved the rows since the last attempt.
        self.update_index().await?;
        let delete_file = match self.index.as_ref().zip(append.changes.as_ref()) {
            Some((index, changes)) => self.upload_deletes(&index.find_deletes(changes, &append.files)?).await?,
            None => None,
        };
        // Before other programs commit a rewrite of files, they look for new deletes in the snapshots with these operations.
        let operation = match delete_file {
            None => "append",
            Some(_) if append.files.is_empty() => "delete",
            Some(_) => "overwrite",
        };
        let mut draft = Draft::new(self, append.snapshot_id);
        for file in append.files.iter().chain(&delete_file) {
            draft.add(self, file.clone()).await?;
        }
        if append.start().is_some_and(|start| start.topic_id != to.topic_id) {
            draft.updates.push(set_property(RESTART_PROPERTY, encode(to)));
        }
        append.attempted = Some(self.metadata().last_sequence_number + 1);
        draft.commit(self, operation, Some(to), summary.clone()).await
    }

    /// Only a planted bug calls this.
    async fn delete_files(&self, append: &mut Append) {
        let storage = &self.config.storage;
        let keys: Vec<String> =
            append.files.iter().filter_map(|file| Some(storage.key_of(&file.path).ok()?.to_owned())).collect();
        append.deadline = 0;
        let _ = storage.store.delete(&keys).await;
    }
}
