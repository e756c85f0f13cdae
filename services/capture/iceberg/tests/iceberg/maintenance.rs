// SPDX-License-Identifier: Apache-2.0
//! Merging, expiry, retention and deletion keep every row, and bound the number of files.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_capture_iceberg::ErrorKind::{Conflict, Unavailable};
use odradek_capture_iceberg::{Limits, Maintained, Maintenance, Manifest, Outcome, Storage, Table};
use odradek_objects::{DirectoryStore, MemoryStore, Operation, StoreUrl};

use crate::other_program::OtherProgram;
use crate::world::{
    DAY_MS, Fault, OWN, Prepared, SMALL, TODAY, World, append, append_on, assert_fails, parquet, run, source, widen,
};

/// The data files, manifests and lists that no snapshot contains.
async fn unused(world: &World, store: &MemoryStore) -> BTreeSet<String> {
    let used = world.used_keys().await;
    store.objects().into_keys().filter(|key| !used.contains(key) && !key.contains("/metadata/v")).collect()
}

#[tokio::test]
async fn a_slow_topic_keeps_few_files_and_an_idle_one_causes_no_write() {
    let (world, store) = World::new();
    let limits = Limits { kept_snapshots: 5, expiry_batch: 5, snapshot_age: Duration::ZERO, ..Limits::default() };
    let mut table = Table::open(world.config(limits)).await.unwrap();
    for _ in 0..10 {
        run(&mut table, 10).await;
        assert!(world.data_files().await.len() <= 2 * limits.merged_files);
        assert!(table.metadata().snapshots.len() <= 12);
    }
    world.assert_rows(0..100).await;
    assert_eq!(unused(&world, &store).await, BTreeSet::new());

    while table.maintain(OWN).await.unwrap() != Maintained::default() {}
    let writes = || [Operation::Put, Operation::Delete].map(|operation| store.requests(operation));
    let before = writes();
    world.clock.advance(10 * DAY_MS);
    table.maintain(OWN).await.unwrap();
    world.open().await.maintain(OWN).await.unwrap();
    assert_eq!(writes(), before);
}

#[tokio::test]
async fn a_table_in_a_directory_is_maintained_across_a_promotion() {
    let root = tempfile::tempdir().unwrap();
    let (store, url) = (Arc::new(DirectoryStore::new(root.path())), StoreUrl::Directory(root.path().into()));
    let world = World::in_storage(Storage { store, url });
    let mut table = world.open().await;
    for avro_type in ["int", "long"] {
        widen(&mut table, &source("price", avro_type)).await.unwrap();
        assert!(run(&mut table, 5).await.iter().any(|done| done.merged_files > 0));
    }
    world.assert_rows(0..10).await;
    assert!(root.path().join("orders/data/2027-01-08").is_dir());
}

#[tokio::test]
async fn manifests_are_merged_but_days_are_not() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    let days = [-719_162, -1, 0, 1, TODAY - 1, TODAY, 2_932_896];
    for day in days {
        append_on(&mut table, day, 1).await;
    }
    let done = table.maintain(OWN).await.unwrap();
    assert_eq!((done.merged_manifests, done.merged_files), (7, 0));
    assert_eq!(world.storage.read_manifest_list(table.metadata().current_snapshot().unwrap()).await.unwrap().len(), 1);
    let found: BTreeSet<i32> = world.data_files().await.iter().map(|file| file.day.unwrap()).collect();
    assert_eq!(found, days.into());
    run(&mut table, 15).await;
    world.assert_rows(0..22).await;
}

#[tokio::test]
async fn a_backlog_of_files_is_split_into_manifests_and_merged_in_bounded_steps() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    let (mut prepared, file) = (Prepared::new(&table, 1).await, parquet(&table, TODAY, 0..1));
    for _ in 1..4200 {
        table.write_file(&mut prepared.append, TODAY, &file).await.unwrap();
    }
    assert_eq!(prepared.commit(&mut table).await, Ok(Outcome::Committed));
    let manifests = world.storage.read_manifest_list(table.metadata().current_snapshot().unwrap()).await.unwrap();
    assert_eq!(manifests.iter().map(Manifest::live_files).collect::<Vec<_>>(), [104, 4096]);
    assert_eq!(table.maintain(OWN).await.unwrap().merged_files, 256);
    let files = world.data_files().await;
    assert_eq!((files.len(), files.iter().map(|file| file.record_count).sum::<i64>()), (4200 - 255, 4200));
}

#[tokio::test]
async fn files_with_deleted_rows_are_not_merged() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    for _ in 0..4 {
        append(&mut table, 1).await;
    }
    let protected = world.data_files().await;
    world.network.set(Fault::Delay);
    assert_fails(table.maintain(OWN).await, Unavailable, "timeout");
    OtherProgram(&world).delete_rows().await;
    assert_fails(world.network.deliver().await, Conflict, "has changed");

    assert!(run(&mut table, 8).await.iter().any(|done| done.merged_files > 0));
    let paths: Vec<String> =
        world.data_files().await.into_iter().map(|file| file.path.replace("s3a:", "s3:")).collect();
    assert!(protected.iter().all(|file| paths.contains(&file.path)));
    let manifests = world.storage.read_manifest_list(table.metadata().current_snapshot().unwrap()).await.unwrap();
    assert!(manifests.iter().any(|manifest| manifest.has_deletes));
    world.assert_rows(0..12).await;
}

#[tokio::test]
async fn tags_and_branches_keep_their_snapshots_and_files() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 2).await;
    let tagged = other.current().await;
    other.tag(tagged).await;
    append(&mut table, 1).await;
    let kept = [tagged, other.rewrite_manifests("experiment").await, other.rewrite_manifests("experiment").await];
    run(&mut table, 25).await;
    assert!(kept.iter().all(|id| table.metadata().snapshot(*id).is_some()));
    assert!(table.metadata().snapshots.len() < 10);
    other.roll_back(kept[2]).await;
    world.assert_rows(0..3).await;
}

#[tokio::test]
async fn a_late_expiry_does_not_remove_the_target_of_a_rollback() {
    let (world, store) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 1).await;
    let first = other.current().await;
    for _ in 0..5 {
        append(&mut table, 1).await;
    }
    world.network.set(Fault::Delay);
    assert_fails(table.maintain(OWN).await, Unavailable, "timeout");
    other.roll_back(first).await;
    assert_fails(world.network.deliver().await, Conflict, "has changed");
    assert!(store.take_deleted().iter().all(|key| key.contains("/metadata/v")));
    world.assert_rows(0..1).await;
}

#[tokio::test]
async fn young_snapshots_and_shared_files_do_not_expire() {
    let (world, _) = World::new();
    let mut table = Table::open(world.config(Limits { snapshot_age: Duration::from_hours(1), ..SMALL })).await.unwrap();
    assert!(run(&mut table, 6).await.iter().all(|done| done.expired_snapshots == 0));
    world.clock.advance(DAY_MS);
    for (is_enabled, expires) in [("false", false), ("true", true)] {
        OtherProgram(&world).set_property("gc.enabled", is_enabled).await;
        assert_eq!(run(&mut table, 1).await[0].expired_snapshots > 0, expires);
    }
}

#[tokio::test]
async fn only_our_own_orphans_are_deleted() {
    let (world, store) = World::new();
    let mut table = world.open().await;
    Prepared::new(&table, 1).await;
    let orphan = unused(&world, &store).await.pop_first().unwrap();
    let uuid = table.metadata().table_uuid.replace('-', "");
    let foreign =
        [orphan.replace(&uuid, &"0".repeat(32)), format!("{orphan}.bak"), "orders/data/00000-0-a.parquet".into()];
    for key in &foreign {
        store.insert(key, "foreign".into());
    }
    run(&mut table, 3).await;
    assert!(store.object(&orphan).is_some());
    run(&mut table, 15).await;
    assert_eq!(unused(&world, &store).await, foreign.into());
}

#[tokio::test]
async fn nothing_is_deleted_while_a_manifest_is_missing() {
    let (world, store) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 1).await;
    let branch = other.rewrite_manifests("experiment").await;
    let list = world.metadata().await.snapshot(branch).unwrap().manifest_list.clone();
    store.remove(world.storage.key_of(&list).unwrap()).unwrap();
    let mut errors = 0;
    for _ in 0..15 {
        append(&mut table, 1).await;
        errors += usize::from(table.maintain(OWN).await.is_err());
    }
    assert!(errors > 0);
    assert!(store.take_deleted().iter().all(|key| key.contains("/metadata/v")));
}

#[tokio::test]
async fn a_damaged_old_snapshot_expires_like_any_other() {
    let (world, store) = World::new();
    let mut table = world.open().await;
    for _ in 0..5 {
        append(&mut table, 1).await;
    }
    store.insert(world.storage.key_of(&table.metadata().snapshots[0].manifest_list).unwrap(), "damaged".into());
    assert_eq!(table.maintain(OWN).await.unwrap().expired_snapshots, 2);
    world.assert_rows(0..5).await;
}

#[tokio::test]
async fn retention_drops_whole_days_and_deletes_their_files_even_if_the_topic_is_idle() {
    let (world, store) = World::new();
    let mut table = Table::open(world.config(Limits::default())).await.unwrap();
    append(&mut table, 5).await;
    let compacted = OtherProgram(&world).compact().await;
    append_on(&mut table, TODAY + 5, 3).await;
    let retention = Maintenance::Own { retention: Some(Duration::from_hours(48)) };
    world.clock.advance(3 * DAY_MS - 60_000);
    assert_eq!(table.maintain(retention).await.unwrap().dropped_files, 0);
    while table.maintain(retention).await.unwrap() != Maintained::default() {}
    world.clock.advance(120_000);
    assert_eq!(table.maintain(retention).await.unwrap().dropped_files, 1);
    assert_eq!(store.object(&compacted), None);
    append(&mut world.open().await, 1).await;
    world.assert_rows(5..9).await;
}
