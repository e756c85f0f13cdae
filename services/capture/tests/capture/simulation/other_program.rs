// SPDX-License-Identifier: Apache-2.0
//! Another program that rewrites files, deletes rows, expires snapshots, sets tags and rolls the table back, as Spark does.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_capture_columns::{ParquetFile, encode_deletes, merge_parquet_without};
use odradek_capture_iceberg::{
    Content, DataFile, Entry, MAIN_BRANCH, ManifestWriter, Reference, Snapshot, Status, TableMetadata, Update,
    encode_manifest_list,
};

use super::lake::{URL, key_of};
use super::topic::NAME;
use super::world::{Change, World};

/// Does several things at once, so that no writer sees the table between them.
pub(super) fn act(world: &mut World) {
    for _ in 0..world.random.within(1, 4) {
        let Some(table) = world.lake.table.clone().filter(|table| table.current_snapshot_id.is_some()) else { return };
        let ancestors: Vec<i64> = table.ancestors(table.current_snapshot_id).map(|one| one.snapshot_id).collect();
        let ancestor = world.random.pick(&ancestors);
        match world.random.within(0, 9) {
            0..=2 => rewrite(world, &table, false),
            3 => rewrite(world, &table, true),
            4..=6 => expire(world, &table),
            7 => {
                world.journal.count("tag", ancestor);
                let reference = Reference { kind: "tag".to_owned(), ..Reference::branch(ancestor) };
                commit(world, vec![Update::SetSnapshotRef { ref_name: "audit".to_owned(), reference }]);
            }
            _ if ancestor == ancestors[0] => {}
            _ => {
                world.journal.count("rollback", ancestor);
                commit(world, vec![move_main(ancestor)]);
            }
        }
    }
}

pub(super) fn commit(world: &mut World, updates: Vec<Update>) {
    world.apply(&Change::Commit(Vec::new(), updates)).expect("the commit has no requirements");
}

fn move_main(snapshot_id: i64) -> Update {
    Update::SetSnapshotRef { ref_name: MAIN_BRANCH.to_owned(), reference: Reference::branch(snapshot_id) }
}

fn new_url(world: &mut World, directory: &str, extension: &str) -> String {
    format!("{URL}/{NAME}/{directory}/other-{:x}.{extension}", world.random.next_u64())
}

fn put(world: &mut World, url: &str, content: Bytes) {
    world.lake.objects.insert(key_of(url).to_owned(), content);
}

/// Replaces some data files with copies, or deletes the first file.
fn change_files(world: &mut World, deletes: bool) -> Vec<(Status, DataFile)> {
    let (files, mut entries) = (world.lake.current().expect("the table has a snapshot").files.clone(), Vec::new());
    for (index, mut file) in files.into_iter().enumerate() {
        let is_removed = if deletes { index == 0 } else { world.random.one_in(3) };
        entries.push((if is_removed { Status::Deleted } else { Status::Existing }, file.clone()));
        if is_removed && !deletes {
            let content = world.lake.objects[key_of(&file.path)].clone();
            file.path = new_url(world, "data", "parquet");
            put(world, &file.path, content);
            entries.push((Status::Added, file));
        }
    }
    entries
}

fn add_file(world: &mut World, content: Content, file: &ParquetFile) -> (Status, DataFile) {
    let mut added = DataFile::parquet(new_url(world, "data", "parquet"), None, file);
    added.content = content;
    put(world, &added.path, file.bytes.clone());
    (Status::Added, added)
}

/// Merges some data files without their deleted rows, or deletes one row by its position. A delete file may stay although it
/// no longer applies to any file.
fn change_rows(world: &mut World, table: &TableMetadata, deletes: bool) -> Vec<(Status, DataFile)> {
    let current = world.lake.current().expect("the table has a snapshot");
    let (files, delete_files, deleted) = (current.files.clone(), current.delete_files.clone(), current.deletes.clone());
    let (merged, kept): (Vec<_>, Vec<_>) = files.into_iter().partition(|_| !deletes && !world.random.one_in(3));
    let mut entries = Vec::new();
    if let Some(file) = kept.first().filter(|file| deletes && file.record_count > 0) {
        let row = world.random.between(0, file.record_count as u64) as u32;
        let content = encode_deletes(&BTreeMap::from([(&*file.path, vec![row])])).expect("a delete file");
        entries.push(add_file(world, Content::PositionDeletes, &content));
    }
    let inputs = Vec::from_iter(merged.iter().rev().map(|file| {
        let rows = deleted.iter().filter(|(path, _)| *path == file.path).map(|(_, row)| *row);
        (world.lake.objects[key_of(&file.path)].clone(), rows.collect())
    }));
    let content = merge_parquet_without(table.schema(), table.last_column_id, &inputs).expect("the files are intact");
    if content.statistics.record_count > 0 {
        entries.push(add_file(world, Content::Data, &content));
    }
    for file in delete_files {
        let applies = world.lake.deletes[&file.path].iter().any(|(path, _)| kept.iter().any(|one| one.path == *path));
        entries.push((if applies || world.random.one_in(2) { Status::Existing } else { Status::Deleted }, file));
    }
    entries.extend(merged.into_iter().map(|file| (Status::Deleted, file)));
    entries.extend(kept.into_iter().map(|file| (Status::Existing, file)));
    entries
}

/// Rewrites files or deletes rows. The snapshot contains no position.
fn rewrite(world: &mut World, table: &TableMetadata, deletes: bool) {
    world
        .journal
        .count(if deletes { "rows deleted by another program" } else { "files rewritten by another program" }, "");
    let (snapshot_id, sequence_number) = ((world.random.next_u64() >> 1) as i64, table.last_sequence_number + 1);
    let snapshot = Snapshot {
        snapshot_id,
        parent_snapshot_id: table.current_snapshot_id,
        sequence_number,
        timestamp_ms: world.journal.now_ms.max(table.last_updated_ms),
        manifest_list: new_url(world, "metadata", "avro"),
        summary: BTreeMap::from([("operation".to_owned(), if deletes { "delete" } else { "replace" }.to_owned())]),
        ..Snapshot::default()
    };
    let entries =
        if world.profile.mode.is_latest() { change_rows(world, table, deletes) } else { change_files(world, deletes) };
    let mut manifests = Vec::new();
    for has_deletes in [false, true] {
        let mut writer = ManifestWriter::with_content(table, &snapshot, has_deletes);
        let listed = Vec::from_iter(entries.iter().filter(|(_, file)| (file.content != Content::Data) == has_deletes));
        if has_deletes && listed.is_empty() {
            continue;
        }
        for (status, file) in listed.into_iter().cloned() {
            writer.push(&Entry {
                status,
                snapshot_id,
                sequence_number,
                file_sequence_number: Some(sequence_number),
                file,
            });
        }
        let (manifest, content) = writer.finish(new_url(world, "metadata", "avro"));
        put(world, &manifest.path, content);
        manifests.push(manifest);
    }
    put(world, &snapshot.manifest_list, encode_manifest_list(&snapshot, &manifests));
    commit(world, vec![Update::AddSnapshot { snapshot }, move_main(snapshot_id)]);
}

/// Keeps the tags and up to three ancestors, and deletes the files that only the other snapshots contain.
fn expire(world: &mut World, table: &TableMetadata) {
    let newest = table.ancestors(table.current_snapshot_id).take(world.random.pick(&[1, 1, 2, 3]));
    let kept: BTreeSet<i64> =
        newest.map(|one| one.snapshot_id).chain(table.refs.values().map(|one| one.snapshot_id)).collect();
    let (remaining, expired): (Vec<_>, Vec<_>) =
        table.snapshots.iter().partition(|one| kept.contains(&one.snapshot_id));
    let keys = |snapshots: &[&Snapshot]| -> BTreeSet<String> {
        snapshots.iter().flat_map(|one| world.lake.snapshots[&one.manifest_list].keys.clone()).collect()
    };
    let unused = &keys(&expired) - &keys(&remaining);
    world.journal.count("expiry by another program", "");
    let snapshot_ids = expired.iter().map(|one| one.snapshot_id).collect();
    let mut next =
        world.next_version(&[], &[Update::RemoveSnapshots { snapshot_ids }]).expect("it has no requirements");
    // pyiceberg also removes the ids of expired parents.
    if world.random.one_in(2) {
        for snapshot in &mut next.snapshots {
            snapshot.parent_snapshot_id.take_if(|parent| !kept.contains(parent));
        }
    }
    world.set_table(next);
    let (lake, mut checker) = world.split();
    for key in unused {
        lake.delete(&mut checker, &key);
    }
}
