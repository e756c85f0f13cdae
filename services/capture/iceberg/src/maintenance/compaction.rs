// SPDX-License-Identifier: Apache-2.0
//! Keeps a table with one row for each key small: merges data files without their deleted rows, and all delete files into one.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use odradek_capture_columns::{Projection, merge_parquet_without};
use tracing::warn;

use super::rewrite::{MAX_MERGED_BYTES, MAX_MERGED_FILES, SIZE_CLASSES, commit};
use crate::draft::{Draft, new_snapshot_id};
use crate::error::Error;
use crate::file_name::deadline_of;
use crate::index::{Deletes, Index, IndexedFile};
use crate::manifest::{Content, DataFile};
use crate::planted::PlantedBug;
use crate::table::Table;

/// A merge may write a somewhat larger file than it has read, and that file may have to be rewritten too.
const MAX_REWRITTEN_FILE_BYTES: i64 = 2 * MAX_MERGED_BYTES;

fn live_rows(file: &IndexedFile) -> i64 {
    i64::from(file.listed.rows) - file.deleted.len() as i64
}

/// The estimated size without the deleted rows.
fn live_bytes(file: &IndexedFile) -> i64 {
    file.listed.size * live_rows(file) / i64::from(file.listed.rows)
}

fn is_mostly_deleted(file: &IndexedFile) -> bool {
    file.deleted.len() as i64 >= live_rows(file)
}

/// The data files to merge, or `None` if no step is due. As in a table that only appends, these are our own files.
fn choose<'a>(table: &Table, index: &'a Index) -> Option<Vec<&'a IndexedFile>> {
    let is_own = |file: &&IndexedFile| deadline_of(&file.listed.path, table.view.uuid).is_some();
    let candidates = || {
        let own = index.data_files().filter(is_own);
        own.filter(|file| live_rows(file) > 0 && file.listed.size <= MAX_REWRITTEN_FILE_BYTES)
    };
    let class_of = |file: &IndexedFile| SIZE_CLASSES.iter().position(|limit| live_bytes(file) < *limit);
    let enough_files = table.config.limits.merged_files;
    let full_class = (0..SIZE_CLASSES.len()).find(|class| {
        let sizes: Vec<i64> = candidates().filter(|file| class_of(file) == Some(*class)).map(live_bytes).collect();
        sizes.len() >= enough_files || sizes.iter().sum::<i64>() >= MAX_MERGED_BYTES
    });
    // A small file waits for the next step, or else a hot key would cause one after each commit.
    let wastes_much = index.data_files().any(|file| live_rows(file) == 0 && file.listed.size >= SIZE_CLASSES[1])
        || candidates().any(|file| is_mostly_deleted(file) && file.listed.size >= SIZE_CLASSES[1]);
    if full_class.is_none() && !wastes_much && index.delete_file_count() < enough_files {
        return None;
    }
    let is_chosen =
        |file: &&IndexedFile| is_mostly_deleted(file) || (full_class.is_some() && class_of(file) == full_class);
    let mut files: Vec<&IndexedFile> = candidates().filter(is_chosen).collect();
    // So even a step in which only one file fits makes the table smaller.
    files.sort_by_key(|file| Reverse(file.listed.size - live_bytes(file)));
    let mut bytes = 0;
    let fitting = files.iter().take(MAX_MERGED_FILES).take_while(|file| {
        bytes += file.listed.size;
        bytes <= MAX_MERGED_BYTES
    });
    files.truncate(fitting.count().max(1));
    Some(files)
}

/// Writes the remaining rows of these files into one. Returns `None` if they cannot be merged.
async fn merge(table: &Table, files: &[&IndexedFile]) -> Result<Option<DataFile>, Error> {
    if files.is_empty() {
        return Ok(None);
    }
    let (storage, metadata, mut inputs) = (&table.config.storage, table.metadata(), Vec::new());
    for IndexedFile { listed, deleted, .. } in files {
        let content = storage.store.get(storage.key_of(&listed.path)?, listed.size as usize).await?;
        let omitted = if table.planted.has(PlantedBug::MergeKeepsDeletedRows) { Vec::new() } else { deleted.clone() };
        inputs.push((content, omitted));
    }
    // A table with a file that exceeds the bounds of the index could never be opened again.
    let merged = merge_parquet_without(metadata.schema(), metadata.last_column_id, &inputs)
        .and_then(|merged| Projection::check_keys(&merged.bytes, table.columns()).map(|()| merged));
    match merged {
        Ok(merged) => table.upload(None, &merged).await.map(Some),
        Err(error) => {
            warn!(table = table.config.name, %error, "cannot merge data files; leaving them as they are");
            Ok(None)
        }
    }
}

/// Does one step if it is due, and returns the number of files that it has replaced. The step writes all manifests again,
/// so that a snapshot has at most two for each commit since the last step.
pub(super) async fn compact(table: &mut Table) -> Result<usize, Error> {
    table.update_index().await?;
    let index = table.index.as_ref().expect("the table has one row for each key");
    let Some(chosen) = choose(table, index) else { return Ok(0) };
    let empty = index.data_files().filter(|file| live_rows(file) == 0);
    let mut removed: BTreeSet<&str> = empty.map(|file| &*file.listed.path).collect();
    let mut draft = Draft::new(table, new_snapshot_id(table));
    if let Some(merged) = merge(table, &chosen).await? {
        draft.add(table, merged).await?;
        removed.extend(chosen.iter().map(|file| &*file.listed.path));
    }
    if removed.is_empty() && index.delete_file_count() < table.config.limits.merged_files {
        return Ok(0);
    }
    let kept = index.data_files().filter(|file| !file.deleted.is_empty() && !removed.contains(&*file.listed.path));
    let deletes: Deletes<'_> = kept.map(|file| (&*file.listed.path, file.deleted.clone())).collect();
    if let Some(file) = table.upload_deletes(&deletes).await? {
        draft.add(table, file).await?;
    }
    for manifest in table.view.manifests.iter().filter(|manifest| manifest.live_files() > 0) {
        draft.rewrite(table, manifest, |file| file.content != Content::Data || removed.contains(&*file.path)).await?;
    }
    let replaced = removed.len() + index.delete_file_count();
    commit(table, draft, "replace").await?;
    Ok(replaced)
}
