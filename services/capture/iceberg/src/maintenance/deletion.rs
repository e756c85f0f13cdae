// SPDX-License-Identifier: Apache-2.0
//! Deletes files that no snapshot contains, and that no commit can add any more.
//!
//! Both facts are taken from one version of the table, and stay true in all later ones. So it does not matter how old that
//! version is, or how late a deletion arrives. See "Deletion" in `docs/protocol/tables.md`.
use std::collections::{BTreeMap, BTreeSet};

use odradek_objects::{MAX_DELETE_KEYS, MAX_PAGE_ITEMS};
use uuid::Uuid;

use crate::error::Error;
use crate::file_name::{base_name, day_of, deadline_of};
use crate::table::Table;

/// The most files that one step considers. Each takes about 300 bytes. The search for orphans later finds the rest of ours.
const MAX_CANDIDATES: usize = 20_000;

/// Files that no future snapshot can add: an earlier snapshot has added them, or their deadline has passed.
pub(super) struct Candidates {
    table: Uuid,
    /// The keys by their last segment. Programs spell the URL of one file differently, so only that segment is compared.
    keys: BTreeMap<String, String>,
    /// The first and last day of the data and delete files, if there are any.
    days: Option<(i32, i32)>,
}

impl Candidates {
    pub(super) fn new(table: &Table) -> Self {
        Self { table: table.view.uuid, keys: BTreeMap::new(), days: None }
    }

    /// Adds a manifest or a manifest list. A file outside of the table's directory may belong to another table, and is ignored.
    pub(super) fn add_manifest(&mut self, table: &Table, url: &str) {
        if let Ok(key) = table.config.storage.key_of(url)
            && key.strip_prefix(&table.view.directory).is_some_and(|rest| rest.starts_with('/'))
            && self.keys.len() < MAX_CANDIDATES
        {
            self.keys.insert(base_name(key).to_owned(), key.to_owned());
        }
    }

    /// Adds a data file or a delete file.
    pub(super) fn add_content(&mut self, table: &Table, url: &str, day: Option<i32>) {
        self.add_manifest(table, url);
        let (first, last) = day.map_or((i32::MIN, i32::MAX), |day| (day, day));
        self.days = Some(self.days.map_or((first, last), |days| (days.0.min(first), days.1.max(last))));
    }

    /// Deletes the candidates that no snapshot of the table's view contains, and returns their number. Deletes nothing unless it
    /// can read all snapshots.
    pub(super) async fn delete_unused(mut self, table: &Table) -> Result<usize, Error> {
        if self.keys.is_empty() || self.table != table.view.uuid {
            return Ok(0);
        }
        let (storage, metadata, mut visited) = (&table.config.storage, table.metadata(), BTreeSet::new());
        for snapshot in &metadata.snapshots {
            self.keys.remove(base_name(&snapshot.manifest_list));
            for manifest in storage.read_manifest_list(snapshot).await? {
                self.keys.remove(base_name(&manifest.path));
                let may_list_candidate = self.days.is_some_and(|(first, last)| {
                    manifest
                        .days(metadata.default_spec_id)
                        .is_none_or(|days| first <= *days.end() && *days.start() <= last)
                });
                if !may_list_candidate || manifest.live_files() == 0 || !visited.insert(manifest.path.clone()) {
                    continue;
                }
                for entry in storage.read_manifest(&manifest).await? {
                    let entry = entry?;
                    if entry.is_live() {
                        self.keys.remove(base_name(&entry.file.path));
                    }
                }
            }
        }
        let keys: Vec<String> = self.keys.into_values().collect();
        for chunk in keys.chunks(MAX_DELETE_KEYS) {
            storage.store.delete(chunk).await?;
        }
        Ok(keys.len())
    }
}

/// Lists the next part of the table's directory, and deletes our own unused files. These remain from commits that have failed,
/// and from deletions that were interrupted. Returns their number.
pub(super) async fn delete_orphans(table: &mut Table) -> Result<usize, Error> {
    let (sequence_number, schedule) = (table.metadata().last_sequence_number, &table.schedule);
    let is_due =
        schedule.swept_at.is_none_or(|swept_at| sequence_number >= swept_at + table.config.limits.commit_window);
    if !is_due {
        return Ok(0);
    }
    let (storage, prefix) = (&table.config.storage, format!("{}/", table.view.directory));
    let (mut candidates, mut cursor, mut listed) = (Candidates::new(table), schedule.sweep_cursor.clone(), 0);
    while listed + MAX_PAGE_ITEMS <= MAX_CANDIDATES {
        let page = storage.store.list(&prefix, cursor.as_deref(), MAX_PAGE_ITEMS).await?;
        listed += page.items.len();
        for key in page.items.iter().map(|object| &object.key) {
            if deadline_of(key, table.view.uuid).is_none_or(|deadline| deadline >= sequence_number) {
                continue;
            }
            if key.ends_with(".parquet") {
                candidates.add_content(table, &storage.url_of(key), day_of(key));
            } else {
                candidates.add_manifest(table, &storage.url_of(key));
            }
        }
        cursor = page.items.last().filter(|_| page.has_more).map(|object| object.key.clone());
        if cursor.is_none() {
            break;
        }
    }
    let deleted = candidates.delete_unused(table).await?;
    if cursor.is_none() {
        table.schedule.swept_at = Some(sequence_number);
    }
    table.schedule.sweep_cursor = cursor;
    Ok(deleted)
}
