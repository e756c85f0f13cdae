// SPDX-License-Identifier: Apache-2.0
//! The snapshots of maintenance: merged data files, merged manifests, and dropped days.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use odradek_capture_columns::merge_parquet;
use tracing::warn;

use crate::draft::{Draft, FULL_MANIFEST_BYTES, FULL_MANIFEST_ENTRIES, new_snapshot_id};
use crate::error::Error;
use crate::file_name::{DAY_MS, deadline_of};
use crate::manifest::Manifest;
use crate::table::Table;

/// The most bytes that one step merges. It holds them in memory, together with the result.
pub(super) const MAX_MERGED_BYTES: i64 = 64 << 20;
/// Files are merged with others below the same size, so a row is written again about once for each of these. Larger files stay.
/// A day keeps at most 15 files of each class, and up to 15 more wait for the next search.
pub(super) const SIZE_CLASSES: [i64; 3] = [256 << 10, 4 << 20, MAX_MERGED_BYTES / 2];
/// Bounds the requests of one step, which delay the next append.
pub(super) const MAX_MERGED_FILES: usize = 256;
/// The search for small files reads the newest manifests up to this many entries, and needs about 250 bytes for each.
const MAX_SEARCHED_ENTRIES: usize = 20_000;
/// Bounds the requests of one step.
const MAX_REWRITTEN_MANIFESTS: usize = 256;

/// The day of the timestamp -1, which means that a record has none. Retention cannot tell the age of these rows, and keeps them.
const UNKNOWN_DAY: i32 = -1;

struct SmallFile {
    path: String,
    size: i64,
    sequence_number: i64,
    /// An index into the manifests that were searched.
    manifest: usize,
}

/// The small files by their day and size class.
type SmallFiles = BTreeMap<(i32, usize), Vec<SmallFile>>;

/// The manifests that we can write again.
fn rewritable(table: &Table) -> impl Iterator<Item = &Manifest> {
    let spec_id = i64::from(table.metadata().default_spec_id);
    table.view.manifests.iter().filter(move |one| !one.has_deletes && one.spec_id == spec_id && one.live_files() > 0)
}

pub(super) async fn commit(table: &mut Table, draft: Draft, operation: &str) -> Result<(), Error> {
    let position = table.position().cloned();
    draft.commit(table, operation, position.as_ref(), BTreeMap::new()).await
}

/// Removes the days that have ended before `cutoff_ms`. Returns the number of their files.
pub(super) async fn drop_days(table: &mut Table, cutoff_ms: i64) -> Result<usize, Error> {
    let is_old = move |day: i32| i64::from(day) < cutoff_ms.div_euclid(DAY_MS) && day != UNKNOWN_DAY;
    let (spec_id, mut affected) = (table.metadata().default_spec_id, Vec::new());
    for manifest in rewritable(table) {
        let Some(days) = manifest.days(spec_id).filter(|_| affected.len() < MAX_REWRITTEN_MANIFESTS) else { continue };
        let mut is_affected = is_old(*days.start());
        if *days.start() == UNKNOWN_DAY && *days.end() > UNKNOWN_DAY {
            for entry in table.config.storage.read_manifest(manifest).await? {
                let entry = entry?;
                is_affected |= entry.is_live() && entry.file.day.is_some_and(is_old);
            }
        }
        affected.extend(is_affected.then_some(manifest));
    }
    if affected.is_empty() {
        return Ok(0);
    }
    let mut draft = Draft::new(table, new_snapshot_id(table));
    for manifest in affected {
        draft.rewrite(table, manifest, move |file| file.day.is_some_and(is_old)).await?;
    }
    // The days of another program's manifest may include files that it has removed. The new manifest does not.
    let dropped = draft.removed.files;
    commit(table, draft, if dropped > 0 { "delete" } else { "replace" }).await?;
    Ok(dropped)
}

/// Returns the number of merged manifests.
pub(super) async fn merge_manifests(table: &mut Table) -> Result<usize, Error> {
    let is_small =
        |one: &&Manifest| one.live_files() < FULL_MANIFEST_ENTRIES / 4 && one.size < FULL_MANIFEST_BYTES as i64 / 2;
    let small: Vec<&Manifest> = rewritable(table).filter(is_small).take(MAX_REWRITTEN_MANIFESTS).collect();
    let count = small.len();
    if count <= table.config.limits.small_manifests.max(1) {
        return Ok(0);
    }
    let mut draft = Draft::new(table, new_snapshot_id(table));
    for manifest in small {
        draft.rewrite(table, manifest, |_| false).await?;
    }
    commit(table, draft, "replace").await?;
    Ok(count)
}

/// Whether another program's delete files may apply to a data file. Merging that file would bring the deleted rows back.
fn may_have_deletes(deletes: &[&Manifest], spec_id: i32, day: i32, sequence_number: i64) -> bool {
    let covers_day = |manifest: &Manifest| manifest.days(spec_id).is_none_or(|days| days.contains(&day));
    deletes.iter().any(|manifest| manifest.sequence_number >= sequence_number && covers_day(manifest))
}

/// Finds our own small files. Other programs may use other codecs and types, and write large files anyway.
async fn find_small_files(table: &Table, manifests: &[&Manifest]) -> Result<SmallFiles, Error> {
    let deletes: Vec<&Manifest> =
        table.view.manifests.iter().filter(|one| one.has_deletes && one.live_files() > 0).collect();
    let (mut found, mut remaining) = (SmallFiles::new(), MAX_SEARCHED_ENTRIES);
    for (index, manifest) in manifests.iter().enumerate() {
        if remaining == 0 {
            break;
        }
        for entry in table.config.storage.read_manifest(manifest).await?.take(remaining) {
            let entry = entry?;
            remaining -= 1;
            if let Some(day) = entry.file.day
                && let Some(class) = SIZE_CLASSES.iter().position(|limit| entry.file.size < *limit)
                && entry.is_live()
                && deadline_of(&entry.file.path, table.view.uuid).is_some()
                && !may_have_deletes(&deletes, table.metadata().default_spec_id, day, entry.sequence_number)
            {
                let (size, sequence_number) = (entry.file.size, entry.sequence_number);
                let file = SmallFile { path: entry.file.path, size, sequence_number, manifest: index };
                found.entry((day, class)).or_default().push(file);
            }
        }
    }
    Ok(found)
}

/// Chooses the groups of files that one step merges, with the day of each. The newest day comes first.
fn choose_groups(found: SmallFiles, enough_files: usize) -> Vec<(i32, Vec<SmallFile>)> {
    let (mut groups, mut total_bytes, mut total_files) = (Vec::new(), 0, 0);
    for ((day, _), mut files) in found.into_iter().rev() {
        if files.len() < enough_files && files.iter().map(|file| file.size).sum::<i64>() < MAX_MERGED_BYTES {
            continue;
        }
        files.sort_by_key(|file| file.sequence_number);
        let mut bytes = 0;
        let fitting = files.iter().take(MAX_MERGED_FILES).take_while(|file| {
            bytes += file.size;
            bytes <= MAX_MERGED_BYTES
        });
        let count = fitting.count();
        files.truncate(count);
        total_bytes += files.iter().map(|file| file.size).sum::<i64>();
        total_files += count;
        if total_bytes > MAX_MERGED_BYTES || total_files > MAX_MERGED_FILES {
            break;
        }
        groups.push((day, files));
    }
    groups
}

/// Returns the number of merged data files.
pub(super) async fn merge_files(table: &mut Table) -> Result<usize, Error> {
    let (files, enough_files) =
        (rewritable(table).map(Manifest::live_files).sum::<i64>(), table.config.limits.merged_files);
    if let Some(searched) = &mut table.schedule.files_at_last_search {
        *searched = files.min(*searched);
        if files < *searched + enough_files as i64 {
            return Ok(0);
        }
    }
    let mut manifests: Vec<&Manifest> = rewritable(table).collect();
    manifests.sort_by_key(|manifest| Reverse(manifest.sequence_number));
    manifests.truncate(MAX_REWRITTEN_MANIFESTS);
    let groups = choose_groups(find_small_files(table, &manifests).await?, enough_files);

    let (storage, metadata) = (&table.config.storage, table.metadata());
    let mut draft = Draft::new(table, new_snapshot_id(table));
    let (mut replaced, mut affected) = (BTreeSet::new(), BTreeSet::new());
    for (day, group) in groups {
        let mut contents = Vec::new();
        for file in &group {
            contents.push(storage.store.get(storage.key_of(&file.path)?, file.size as usize).await?);
        }
        match merge_parquet(metadata.schema(), metadata.last_column_id, &contents) {
            Ok(merged) => draft.add(table, table.upload(Some(day), &merged).await?).await?,
            Err(error) => {
                warn!(table = table.config.name, day, %error, "cannot merge data files; leaving them as they are");
                continue;
            }
        }
        affected.extend(group.iter().map(|file| file.manifest));
        replaced.extend(group.into_iter().map(|file| file.path));
    }
    for index in affected {
        draft.rewrite(table, manifests[index], |file| replaced.contains(&file.path)).await?;
    }
    if !replaced.is_empty() {
        commit(table, draft, "replace").await?;
    }
    table.schedule.files_at_last_search = replaced.is_empty().then_some(files);
    Ok(replaced.len())
}
