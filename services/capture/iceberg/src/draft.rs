// SPDX-License-Identifier: Apache-2.0
//! Builds the next snapshot of a table's main branch, and commits it together with the position.
use std::collections::BTreeMap;

use serde_json::Map;

use crate::change::Update;
use crate::error::Error;
use crate::manifest::{Content, DataFile, Entry, Manifest, ManifestWriter, Status, encode_manifest_list, stored_rows};
use crate::metadata::{MAIN_BRANCH, Reference, Snapshot};
use crate::position::{CHECKPOINT_PROPERTY, POSITION_KEY, Position, encode};
use crate::table::{Table, set_property};

/// A manifest ends at this many entries or bytes, because removing one file means writing its whole manifest again.
pub(crate) const FULL_MANIFEST_ENTRIES: i64 = 4096;
pub(crate) const FULL_MANIFEST_BYTES: usize = 4 << 20;

/// The sums of some files.
#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    /// The data files.
    pub(crate) files: usize,
    rows: i64,
    delete_files: i64,
    deletes: i64,
    /// The size of both kinds of files.
    bytes: i64,
}

/// A snapshot that is not committed yet. It is valid only for the view of the table from which it was begun.
pub(crate) struct Draft {
    snapshot: Snapshot,
    /// The new manifests come first.
    manifests: Vec<Manifest>,
    /// One for the files that remain, and one for the removed ones, which the next snapshot can then leave out. Two more
    /// do the same for delete files.
    writers: [Option<ManifestWriter>; 4],
    added: Totals,
    pub(crate) removed: Totals,
    /// Further changes of the table, for the same commit.
    pub(crate) updates: Vec<Update>,
}

impl Totals {
    fn add(&mut self, file: &DataFile) {
        if file.content == Content::Data {
            self.files += 1;
            self.rows = self.rows.saturating_add(file.record_count);
        } else {
            self.delete_files += 1;
            self.deletes = self.deletes.saturating_add(file.record_count);
        }
        self.bytes = self.bytes.saturating_add(file.size);
    }
}

/// A positive random number.
pub(crate) fn new_snapshot_id(table: &Table) -> i64 {
    (table.config.environment.random() >> 1).max(1) as i64
}

impl Draft {
    /// Begins with the files of the current snapshot.
    pub(crate) fn new(table: &Table, snapshot_id: i64) -> Self {
        let metadata = table.metadata();
        let snapshot = Snapshot {
            snapshot_id,
            parent_snapshot_id: metadata.current_snapshot_id,
            sequence_number: metadata.last_sequence_number + 1,
            other: Map::from_iter([("schema-id".to_owned(), metadata.current_schema_id.into())]),
            ..Snapshot::default()
        };
        let manifests = table.view.manifests.iter().filter(|manifest| manifest.live_files() > 0).cloned().collect();
        Self {
            snapshot,
            manifests,
            writers: [const { None }; 4],
            added: Totals::default(),
            removed: Totals::default(),
            updates: Vec::new(),
        }
    }

    pub(crate) async fn add(&mut self, table: &Table, file: DataFile) -> Result<(), Error> {
        self.added.add(&file);
        let Snapshot { snapshot_id, sequence_number, .. } = self.snapshot;
        let file_sequence_number = Some(sequence_number);
        self.push(table, &Entry { status: Status::Added, snapshot_id, sequence_number, file_sequence_number, file })
            .await
    }

    /// Moves the files of a manifest into the new manifests, and removes some of them from the table. The manifest must list
    /// data files or position deletes with our partitioning.
    pub(crate) async fn rewrite(
        &mut self,
        table: &Table,
        manifest: &Manifest,
        is_removed: impl Fn(&DataFile) -> bool + Send,
    ) -> Result<(), Error> {
        self.manifests.retain(|kept| kept.path != manifest.path);
        for entry in table.config.storage.read_manifest(manifest).await? {
            let mut entry = entry?;
            if !entry.is_live() {
                continue;
            }
            entry.status = Status::Existing;
            if is_removed(&entry.file) {
                (entry.status, entry.snapshot_id) = (Status::Deleted, self.snapshot.snapshot_id);
                self.removed.add(&entry.file);
            }
            self.push(table, &entry).await?;
        }
        Ok(())
    }

    async fn push(&mut self, table: &Table, entry: &Entry) -> Result<(), Error> {
        let has_deletes = entry.file.content != Content::Data;
        let index = 2 * usize::from(has_deletes) + usize::from(entry.is_live());
        let writer = self.writers[index]
            .get_or_insert_with(|| ManifestWriter::with_content(table.metadata(), &self.snapshot, has_deletes));
        writer.push(entry);
        if writer.entries() >= FULL_MANIFEST_ENTRIES || writer.size() >= FULL_MANIFEST_BYTES {
            self.flush(table, index).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, table: &Table, index: usize) -> Result<(), Error> {
        let Some(writer) = self.writers[index].take() else { return Ok(()) };
        let key = table.new_key("metadata", "avro");
        let (manifest, content) = writer.finish(table.config.storage.url_of(&key));
        table.config.storage.store.put(&key, vec![content]).await?;
        self.manifests.insert(0, manifest);
        Ok(())
    }

    /// The figures that Iceberg's specification suggests, which readers use to plan queries.
    fn figures(&self, parent: Option<&Snapshot>) -> impl Iterator<Item = (String, String)> + use<> {
        let (added, removed) = (self.added, self.removed);
        let files = |has_deletes: bool| -> i64 {
            self.manifests.iter().filter(|one| one.has_deletes == has_deletes).map(Manifest::live_files).sum()
        };
        let carried = |key: &'static str, change: i64| {
            let before = parent.map_or(Some(0), |parent| parent.summary.get(key)?.parse::<i64>().ok());
            Some((key, before?.checked_add(change)?))
        };
        let changes = [
            ("added-data-files", added.files as i64),
            ("added-records", added.rows),
            ("added-files-size", added.bytes),
            ("deleted-data-files", removed.files as i64),
            ("deleted-records", removed.rows),
            ("removed-files-size", removed.bytes),
            ("added-delete-files", added.delete_files),
            ("added-position-delete-files", added.delete_files),
            ("added-position-deletes", added.deletes),
            ("removed-delete-files", removed.delete_files),
            ("removed-position-delete-files", removed.delete_files),
            ("removed-position-deletes", removed.deletes),
        ];
        let totals = [
            Some(("total-records", stored_rows(&self.manifests))),
            Some(("total-data-files", files(false))),
            Some(("total-delete-files", files(true))),
            carried("total-files-size", added.bytes - removed.bytes),
            carried("total-position-deletes", added.deletes - removed.deletes),
            carried("total-equality-deletes", 0),
        ];
        let all = changes.into_iter().filter(|(_, number)| *number > 0).chain(totals.into_iter().flatten());
        all.map(|(key, number)| (key.to_owned(), number.to_string()))
    }

    /// Commits the snapshot unless the main branch has moved or the schema has changed.
    pub(crate) async fn commit(
        mut self,
        table: &mut Table,
        operation: &str,
        position: Option<&Position>,
        mut summary: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        for index in 0..self.writers.len() {
            self.flush(table, index).await?;
        }
        let (metadata, storage) = (table.metadata(), &table.config.storage);
        summary.extend(self.figures(metadata.current_snapshot()));
        summary.insert("operation".to_owned(), operation.to_owned());
        summary.extend(position.map(|position| (POSITION_KEY.to_owned(), encode(position))));
        let key = table.new_key("metadata", "avro");
        // A catalog rejects a snapshot that is much older than the table's last change.
        let timestamp_ms = table.config.environment.now_ms().max(metadata.last_updated_ms);
        let snapshot = Snapshot { timestamp_ms, manifest_list: storage.url_of(&key), summary, ..self.snapshot };
        storage.store.put(&key, vec![encode_manifest_list(&snapshot, &self.manifests)]).await?;

        let checkpoint = table.view.checkpoint.moved_to(&snapshot, stored_rows(&self.manifests), position);
        let settings = metadata.refs.get(MAIN_BRANCH).map_or_default(|main| main.other.clone());
        let reference = Reference { other: settings, ..Reference::branch(snapshot.snapshot_id) };
        let mut updates = vec![
            Update::AddSnapshot { snapshot },
            Update::SetSnapshotRef { ref_name: MAIN_BRANCH.to_owned(), reference },
            set_property(CHECKPOINT_PROPERTY, encode(&checkpoint)),
        ];
        updates.append(&mut self.updates);
        // Another program may have changed the schema of the files without a snapshot.
        let mut requirements = table.schema_is_unchanged();
        requirements.push(table.main_is_unchanged());
        table.send(requirements, &updates).await
    }
}
