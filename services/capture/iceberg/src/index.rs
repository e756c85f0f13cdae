// SPDX-License-Identifier: Apache-2.0
//! Knows where the row of each key is in one snapshot. See "The latest row of each key" in `docs/protocol/tables.md`.
//!
//! The index follows only from the files of a snapshot. It reaches the next snapshot by comparing the two lists of files, in the
//! same way for our commits, for those of other programs, and for a rollback.
mod files;

use std::collections::{BTreeMap, BTreeSet};

use odradek_capture_columns::{Columns, KeyedRow};

use crate::error::Error;
use crate::error::ErrorKind::Stopped;
use crate::key_changes::KeyChanges;
use crate::keys::{KeyHash, KeyHasher, Place, Version};
use crate::manifest::{DataFile, Manifest};
use crate::metadata::TableMetadata;
use crate::storage::Storage;
use files::{ListedFile, Positions, Unusable};

/// Each file takes about 600 bytes. Our own maintenance keeps about a hundred, besides the large ones.
const MAX_FILES: usize = 100_000;
/// Each deleted row takes 8 bytes. Our own maintenance keeps about one for each key, so a larger table may have more than this.
const MAX_DELETED_ROWS: usize = 16 << 20;
const DELETED_ROWS_OF_A_KEY: usize = 4;

/// The positions that a delete file lists for each data file, in ascending order.
pub(crate) type Deletes<'a> = BTreeMap<&'a str, Vec<u32>>;

/// A data file of the snapshot.
pub(crate) struct IndexedFile {
    pub(crate) listed: ListedFile,
    /// Ascending, and within the file.
    pub(crate) deleted: Vec<u32>,
    /// Whether the index contains all of its other rows. An update may fail or be dropped halfway.
    is_complete: bool,
}

pub(crate) struct Index {
    pub(crate) hasher: KeyHasher,
    max_keys: usize,
    /// The manifest list of the snapshot, which is empty for a table without one. `None` during an update.
    list: Option<String>,
    /// The live files of each manifest, by its URL.
    manifests: BTreeMap<String, Vec<ListedFile>>,
    /// The content of each delete file and its size in positions, by its URL. A rollback can bring back a data file to which
    /// it applies, so no position is left out.
    delete_files: BTreeMap<String, (Positions, usize)>,
    data_files: BTreeMap<u32, IndexedFile>,
    next_file: u32,
    /// An entry has 48 bytes, and the nodes of the tree are about two thirds full.
    rows: BTreeMap<KeyHash, (Version, Place)>,
}

fn too_many_keys(max_keys: usize) -> String {
    format!("the table needs more than {max_keys} keys; raise --max-keys, and allow 140 bytes of memory for each key")
}

impl Index {
    pub(crate) fn new(max_keys: usize) -> Self {
        Self {
            hasher: KeyHasher::default(),
            max_keys,
            list: None,
            manifests: BTreeMap::new(),
            delete_files: BTreeMap::new(),
            data_files: BTreeMap::new(),
            next_file: 0,
            rows: BTreeMap::new(),
        }
    }

    /// The number of keys, unless an update has failed.
    pub(crate) fn keys(&self) -> Option<usize> {
        self.list.as_ref().map(|_| self.rows.len())
    }

    pub(crate) fn rows(&self) -> impl ExactSizeIterator<Item = (KeyHash, Version)> {
        self.rows.iter().map(|(key, (version, _))| (*key, *version))
    }

    pub(crate) fn data_files(&self) -> impl Iterator<Item = &IndexedFile> {
        self.data_files.values()
    }

    pub(crate) fn delete_file_count(&self) -> usize {
        self.delete_files.len()
    }

    /// Moves to the current snapshot of `table`, which has these manifests. After a failure, the next call continues the work.
    pub(crate) async fn update(
        &mut self,
        storage: &Storage,
        table: &TableMetadata,
        manifests: &[Manifest],
        columns: &Columns,
    ) -> Result<(), Error> {
        let list = table.current_snapshot().map_or("", |snapshot| &snapshot.manifest_list);
        if self.list.as_deref() == Some(list) {
            return Ok(());
        }
        self.list = None;
        let files = self.list_files(storage, table, manifests).await?;
        let (delete_files, data_files): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.has_deletes);
        self.read_delete_files(storage, &delete_files).await?;
        let added = self.remove_old_rows(self.apply_deletes(data_files, &delete_files));
        for file in added {
            self.add_rows(storage, columns, file).await?;
        }
        self.list = Some(list.to_owned());
        Ok(())
    }

    async fn list_files(
        &mut self,
        storage: &Storage,
        table: &TableMetadata,
        manifests: &[Manifest],
    ) -> Result<Vec<ListedFile>, Error> {
        let unusable = |problem: &str| {
            Stopped.because(format!(
                "the table at {} {problem}; let another program rewrite its data and delete files",
                table.location
            ))
        };
        let current: BTreeSet<&String> = manifests.iter().map(|manifest| &manifest.path).collect();
        self.manifests.retain(|path, _| current.contains(path));
        let mut files = Vec::new();
        for manifest in manifests.iter().filter(|manifest| manifest.live_files() > 0) {
            // A position delete applies only within its own partition.
            if manifest.spec_id != i64::from(table.default_spec_id) {
                return Err(unusable("contains partitioned files"));
            }
            if !self.manifests.contains_key(&manifest.path) {
                let mut listed = Vec::new();
                for entry in storage.read_manifest(manifest).await? {
                    let entry = entry?;
                    if entry.is_live() && listed.len() <= MAX_FILES {
                        listed.push(ListedFile::new(entry, manifest.has_deletes)?);
                    }
                }
                self.manifests.insert(manifest.path.clone(), listed);
            }
            files.extend_from_slice(&self.manifests[&manifest.path]);
            if files.len() > MAX_FILES {
                return Err(unusable(&format!("has more than {MAX_FILES} files")));
            }
        }
        Ok(files)
    }

    async fn read_delete_files(&mut self, storage: &Storage, files: &[ListedFile]) -> Result<(), Error> {
        let current: BTreeSet<&String> = files.iter().map(|file| &file.path).collect();
        self.delete_files.retain(|path, _| current.contains(path));
        let limit = self.max_keys.saturating_mul(DELETED_ROWS_OF_A_KEY).max(MAX_DELETED_ROWS);
        let mut remaining = limit - self.delete_files.values().map(|(_, size)| size).sum::<usize>();
        for file in files {
            if !self.delete_files.contains_key(&file.path) {
                let (positions, size) = file.read_deletes(storage, remaining).await?;
                self.delete_files.insert(file.path.clone(), (positions, size));
                remaining -= size;
            }
        }
        Ok(())
    }

    /// Returns the data files by their URLs.
    fn apply_deletes(
        &self,
        data_files: Vec<ListedFile>,
        delete_files: &[ListedFile],
    ) -> BTreeMap<Vec<u8>, IndexedFile> {
        let indexed = |listed: ListedFile| {
            (listed.path.clone().into_bytes(), IndexedFile { listed, deleted: Vec::new(), is_complete: false })
        };
        let mut files: BTreeMap<_, _> = data_files.into_iter().map(indexed).collect();
        for delete_file in delete_files {
            for (path, rows) in &self.delete_files[&delete_file.path].0 {
                if let Some(IndexedFile { listed, deleted, .. }) = files.get_mut(path)
                    && listed.sequence_number <= delete_file.sequence_number
                {
                    deleted.extend(rows.iter().filter(|row| **row < listed.rows));
                }
            }
        }
        for IndexedFile { deleted, .. } in files.values_mut() {
            // The stable sort only has to merge the sorted runs.
            deleted.sort_by(u32::cmp);
            deleted.dedup();
        }
        files
    }

    /// Removes the rows that `current` does not contain, and returns its files that have to be read.
    fn remove_old_rows(&mut self, mut current: BTreeMap<Vec<u8>, IndexedFile>) -> Vec<IndexedFile> {
        // For each file that loses rows: their positions, or `None` for all of them.
        let mut removed = BTreeMap::new();
        self.data_files.retain(|number, old| {
            let path = old.listed.path.as_bytes();
            let newly_deleted = current.get(path).filter(|_| old.is_complete).and_then(|new| {
                let mut known = old.deleted.iter().peekable();
                let rows: Vec<u32> =
                    new.deleted.iter().copied().filter(|row| known.next_if_eq(&row).is_none()).collect();
                // Otherwise a rollback has restored a row, whose key is only in the file.
                known.peek().is_none().then_some(rows)
            });
            let is_kept = newly_deleted.is_some();
            if is_kept {
                old.deleted = current.remove(path).expect("it has just been found").deleted;
            }
            if newly_deleted.as_ref().is_none_or(|rows| !rows.is_empty()) {
                removed.insert(*number, newly_deleted);
            }
            is_kept
        });
        if !removed.is_empty() {
            self.rows.retain(|_, (_, place)| match removed.get(&place.file) {
                None => true,
                Some(rows) => rows.as_ref().is_some_and(|rows| rows.binary_search(&place.row).is_err()),
            });
        }
        current.into_values().collect()
    }

    async fn add_rows(&mut self, storage: &Storage, columns: &Columns, file: IndexedFile) -> Result<(), Error> {
        let Self { hasher, max_keys, data_files, next_file, rows, .. } = self;
        let number = *next_file;
        *next_file = number.checked_add(1).expect("a writer reads fewer than four billion files");
        let IndexedFile { listed, deleted, is_complete } = data_files.entry(number).or_insert(file);
        if deleted.len() < listed.rows as usize {
            let (mut deleted, mut positions) = (deleted.iter().peekable(), 0..listed.rows);
            let add = |KeyedRow { key, partition, offset, timestamp_ms }: KeyedRow<'_>| {
                let row = positions.next().expect("the file has as many rows as its entry says");
                let (None, Some(key)) = (deleted.next_if_eq(&&row), key) else { return Ok(()) };
                // Each record replaces a row that another program has added without these columns.
                let version = Version {
                    partition: partition.and_then(|partition| partition.try_into().ok()).unwrap_or(-1),
                    offset: offset.unwrap_or(-1),
                    timestamp_ms: timestamp_ms.unwrap_or(i64::MIN),
                };
                match rows.insert(hasher.hash(key), (version, Place { file: number, row })) {
                    Some((other, place)) => {
                        rows.insert(hasher.hash(key), (other, place));
                        Err(Unusable(format!(
                            "the rows from offset {} of partition {} and from offset {} of partition {} have the same key; \
                             delete one of them, or roll the table back",
                            other.offset, other.partition, version.offset, version.partition
                        )))
                    }
                    None if rows.len() > *max_keys => Err(Unusable(too_many_keys(*max_keys))),
                    None => Ok(()),
                }
            };
            listed.read_keys(storage, columns, add).await?;
        }
        *is_complete = true;
        Ok(())
    }

    /// The rows to delete, so that each key has at most one after `files` are added. The index must be up to date.
    pub(crate) fn find_deletes<'a>(
        &'a self,
        changes: &KeyChanges,
        files: &'a [DataFile],
    ) -> Result<Deletes<'a>, Error> {
        let (mut stored, mut added, mut keys) = (Vec::new(), changes.replaced.clone(), self.rows.len());
        for (key, change) in &changes.latest {
            match self.rows.get(key) {
                Some((version, _)) if !change.version.replaces(*version) => added.extend(change.place),
                old => {
                    stored.extend(old.map(|(_, place)| *place));
                    keys += usize::from(change.place.is_some());
                }
            }
        }
        for (key, obsolete) in &changes.obsolete {
            let is_replaced = changes.latest.get(key).is_some_and(|change| change.version.replaces(*obsolete));
            let row = self.rows.get(key).filter(|(version, _)| version == obsolete && !is_replaced);
            stored.extend(row.map(|(_, place)| *place));
        }
        if keys - stored.len() > self.max_keys {
            return Err(Stopped.because(too_many_keys(self.max_keys)));
        }
        let stored = stored.into_iter().map(|place| (&self.data_files[&place.file].listed.path, place.row));
        let mut deletes = Deletes::new();
        for (path, row) in stored.chain(added.into_iter().map(|place| (&files[place.file as usize].path, place.row))) {
            deletes.entry(path).or_default().push(row);
        }
        for rows in deletes.values_mut() {
            rows.sort_unstable();
        }
        Ok(deletes)
    }
}
