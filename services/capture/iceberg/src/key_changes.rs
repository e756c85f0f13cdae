// SPDX-License-Identifier: Apache-2.0
//! What the records of an append do to their keys. This depends on no snapshot, so it stays valid if another program moves rows.
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::keys::{KeyHash, KeyHasher, Place, Version};

/// The latest record of a key within an append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyChange {
    pub(crate) version: Version,
    /// `None` if the record removes the key's row. The file is an index into the append's files.
    pub(crate) place: Option<Place>,
}

/// The uncommitted changes of a table with one row for each key. The caller reports each buffered row, in the order of the buffer.
#[derive(Debug)]
pub struct KeyChanges {
    hasher: KeyHasher,
    pub(crate) latest: BTreeMap<KeyHash, KeyChange>,
    /// The rows in written files that later records of the append have replaced.
    pub(crate) replaced: Vec<Place>,
    /// The same for the rows in the buffer.
    replaced_in_buffer: Vec<u32>,
    /// The rows of the table that are to be removed, unless their keys have got other rows.
    pub(crate) obsolete: Vec<(KeyHash, Version)>,
    /// The place of the next row.
    next: Place,
}

impl KeyChanges {
    pub(crate) fn new(hasher: KeyHasher) -> Self {
        Self {
            hasher,
            latest: BTreeMap::new(),
            replaced: Vec::new(),
            replaced_in_buffer: Vec::new(),
            obsolete: Vec::new(),
            next: Place { file: 0, row: 0 },
        }
    }

    /// The hasher of all keys of this table.
    pub fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    /// The number of entries in memory, by which the caller has to bound an append. Each takes up to 85 bytes.
    pub fn entries(&self) -> usize {
        self.latest.len() + self.replaced.len()
    }

    /// Reports the next row of the buffer. A row without a key replaces nothing, and is never replaced.
    pub fn add_row(&mut self, key: Option<&[u8]>, version: Version) {
        let place = Some(self.next);
        self.next.row += 1;
        if let Some(key) = key {
            self.add(key, KeyChange { version, place });
        }
    }

    /// Reports a record that leaves its key without a row.
    pub fn add_tombstone(&mut self, key: &[u8], version: Version) {
        self.add(key, KeyChange { version, place: None });
    }

    /// Removes these rows of [`Table::keyed_rows`](crate::Table::keyed_rows), as far as the table still has them at the commit.
    pub fn remove_rows(&mut self, rows: Vec<(KeyHash, Version)>) {
        self.obsolete = rows;
    }

    fn add(&mut self, key: &[u8], change: KeyChange) {
        let loser = match self.latest.entry(self.hasher.hash(key)) {
            Entry::Vacant(entry) => {
                entry.insert(change);
                return;
            }
            Entry::Occupied(mut entry) if change.version.replaces(entry.get().version) => entry.insert(change),
            Entry::Occupied(_) => change,
        };
        match loser.place {
            Some(place) if place.file == self.next.file => self.replaced_in_buffer.push(place.row),
            Some(place) => self.replaced.push(place),
            None => {}
        }
    }

    /// The rows that the file of the buffer should leave out, in ascending order.
    pub(crate) fn replaced_in_buffer(&mut self, buffered_rows: i64) -> &[u32] {
        assert_eq!(buffered_rows, i64::from(self.next.row), "each row of the buffer has been reported");
        self.replaced_in_buffer.sort_unstable();
        &self.replaced_in_buffer
    }

    /// Lets the file contain these rows after all, so that the commit deletes them by their positions.
    pub(crate) fn keep_replaced_rows(&mut self) {
        let file = self.next.file;
        self.replaced.extend(self.replaced_in_buffer.drain(..).map(|row| Place { file, row }));
    }

    /// Begins a new buffer. The old one has become a file without [`Self::replaced_in_buffer`], unless no row was left.
    pub(crate) fn finish_buffer(&mut self) {
        let (omitted, Place { file, row: rows }) = (std::mem::take(&mut self.replaced_in_buffer), self.next);
        for place in self.latest.values_mut().filter_map(|change| change.place.as_mut()) {
            if place.file == file {
                place.row -= omitted.partition_point(|row| *row < place.row) as u32;
            }
        }
        self.next = Place { file: file + u32::from(omitted.len() < rows as usize), row: 0 };
    }
}
