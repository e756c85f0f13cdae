// SPDX-License-Identifier: Apache-2.0
//! Reads the keys of data files and the positions of delete files, whichever program has written them.
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use odradek_capture_columns::{self as columns, Columns, KeyedRow, MAX_TAIL_BYTES, Projection};

use crate::error::{Error, ErrorKind};
use crate::manifest::{Content, Entry};
use crate::storage::Storage;

/// The first request for a file reads this much of its end. That contains most footers, and the whole file of a small commit.
const TAIL_BYTES: u64 = 256 << 10;
/// What a URL in a delete file counts for, in positions of 4 bytes, besides its length.
const POSITIONS_OF_A_URL: usize = 32;

/// The deleted rows of each data file, by its URL.
pub(super) type Positions = BTreeMap<Vec<u8>, Vec<u32>>;

/// What the index needs of a manifest's entry.
#[derive(Clone, Debug)]
pub(crate) struct ListedFile {
    pub(crate) path: String,
    pub(crate) size: i64,
    pub(crate) rows: u32,
    pub(super) sequence_number: i64,
    pub(super) has_deletes: bool,
}

/// Why a file cannot be added to the index. The cause is in the file, so a retry does not help.
pub(super) struct Unusable(pub(super) String);

impl From<columns::Error> for Unusable {
    fn from(error: columns::Error) -> Self {
        Self(format!(
            "{error}; roll the table back, or let the other program rewrite the file with its default settings"
        ))
    }
}

impl Unusable {
    fn in_file(self, path: &str) -> Error {
        ErrorKind::Stopped.because(format!("cannot read the keys of the table from {path}: {}", self.0))
    }
}

impl ListedFile {
    pub(super) fn new(Entry { file, sequence_number, .. }: Entry, has_deletes: bool) -> Result<Self, Error> {
        let problem = match u32::try_from(file.record_count) {
            _ if file.content == Content::EqualityDeletes => "it contains equality deletes",
            _ if !file.is_parquet() => "it is not a Parquet file",
            Ok(rows) if file.size > 0 => {
                return Ok(Self { path: file.path, size: file.size, rows, sequence_number, has_deletes });
            }
            _ => "it is empty, or has too many rows",
        };
        let advice =
            "let the other program rewrite the table's data files and remove that file, or roll the table back";
        Err(Unusable(format!("{problem}; {advice}")).in_file(&file.path))
    }

    /// Passes each row to `visit`, in the order of the file.
    pub(super) async fn read_keys(
        &self,
        storage: &Storage,
        columns: &Columns,
        mut visit: impl FnMut(KeyedRow<'_>) -> Result<(), Unusable> + Send,
    ) -> Result<(), Error> {
        let open = |tail: &[u8]| Projection::of_keys(tail, columns);
        self.read(storage, open, |file, group, chunks| file.read_keys(group, chunks, &mut visit)).await
    }

    /// Reads a delete file, unless that takes more memory than `max_positions` positions. Also returns how much it takes.
    pub(super) async fn read_deletes(
        &self,
        storage: &Storage,
        max_positions: usize,
    ) -> Result<(Positions, usize), Error> {
        let (mut positions, mut count) = (Positions::new(), 0);
        let mut add = |path: &[u8], row: i64| {
            if !positions.contains_key(path) {
                count += POSITIONS_OF_A_URL + path.len() / size_of::<u32>();
                positions.insert(path.to_vec(), Vec::new());
            }
            // No file has a row at any other position.
            positions.get_mut(path).expect("it has just been added").extend(u32::try_from(row).ok());
            count += 1;
            if count > max_positions {
                return Err(Unusable(
                    "the table has too many deleted rows; compact its data and delete files".to_owned(),
                ));
            }
            Ok(())
        };
        self.read(storage, Projection::of_deletes, |file, group, chunks| file.read_deletes(group, chunks, &mut add))
            .await?;
        Ok((positions, count))
    }

    async fn read(
        &self,
        storage: &Storage,
        open: impl Fn(&[u8]) -> Result<Projection, columns::Error> + Send,
        mut read_group: impl FnMut(&Projection, usize, Vec<Bytes>) -> Result<(), Unusable> + Send,
    ) -> Result<(), Error> {
        let (key, size) = (storage.key_of(&self.path)?, self.size as u64);
        let damaged = |error: columns::Error| Unusable::from(error).in_file(&self.path);
        let mut start = size.saturating_sub(TAIL_BYTES);
        let mut tail = storage.store.get_range(key, start..size).await?;
        let mut file = open(&tail);
        if file.is_err() && start > 0 {
            start = size.saturating_sub(MAX_TAIL_BYTES as u64);
            tail = storage.store.get_range(key, start..size).await?;
            file = open(&tail);
        }
        let file = file.map_err(damaged)?;
        if file.rows() != i64::from(self.rows) || file.ranges().iter().flatten().any(|range| range.end > size) {
            return Err(damaged(columns::Error::File("it differs from its entry in the manifest".to_owned())));
        }
        for (group, ranges) in file.ranges().iter().enumerate() {
            let mut chunks = Vec::new();
            for range @ Range { start: from, end } in ranges {
                chunks.push(match from.checked_sub(start) {
                    Some(from) => tail.slice(from as usize..(end - start) as usize),
                    None => storage.store.get_range(key, range.clone()).await?,
                });
            }
            read_group(&file, group, chunks).map_err(|reason| reason.in_file(&self.path))?;
        }
        Ok(())
    }
}
