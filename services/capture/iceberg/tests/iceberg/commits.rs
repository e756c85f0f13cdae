// SPDX-License-Identifier: Apache-2.0
//! Each record is in the table once, whatever happens to a commit.
use std::collections::BTreeMap;
use std::time::Duration;

use odradek_capture_iceberg::ErrorKind::{Conflict, Stopped, Unavailable};
use odradek_capture_iceberg::Outcome::{Committed, Outdated};
use odradek_capture_iceberg::{Error, MAIN_BRANCH, Table, TableConfig};
use odradek_objects::{MemoryStore, StoreFaults};
use serde_json::json;

use crate::other_program::OtherProgram;
use crate::world::{
    DAY_MS, Fault, OWN, Prepared, SMALL, TODAY, World, append, assert_fails, edit_metadata, memory_storage,
    next_offset, position, run, source, widen,
};

#[tokio::test]
async fn a_new_writer_continues_at_the_position() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    assert_eq!((table.position(), table.location()), (None, "s3://lake/shop/orders"));
    append(&mut table, 5).await;
    let gap = BTreeMap::from([("odradek.gap".to_owned(), "5..9".to_owned())]);
    assert_eq!(table.commit(&mut table.begin(), &position(9), &gap).await, Ok(Committed));

    let table = world.open().await;
    assert_eq!(table.position(), Some(&position(9)));
    let summary = &table.metadata().current_snapshot().unwrap().summary;
    assert_eq!([&summary["odradek.gap"], &summary["total-records"]], ["5..9", "5"]);
    world.assert_rows(0..5).await;
}

#[tokio::test]
async fn only_one_of_two_writers_commits_the_same_records() {
    let (world, _) = World::new();
    let (mut first, mut second) = (world.open().await, world.open().await);
    let mut late = Prepared::new(&second, 3).await;
    append(&mut first, 5).await;
    assert_eq!(late.commit(&mut second).await, Ok(Outdated));
    append(&mut second, 2).await;
    world.assert_rows(0..7).await;
}

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_can_be_repeated() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    for (first, second) in [(Fault::LoseResponse, None), (Fault::Delay, Some(Fault::Overtake)), (Fault::Delay, None)] {
        let mut prepared = Prepared::new(&table, 2).await;
        world.network.set(first);
        assert_fails(prepared.commit(&mut table).await, Unavailable, "timeout");
        if let Some(second) = second {
            world.network.set(second);
        }
        assert_eq!(prepared.commit(&mut table).await, Ok(Committed));
    }
    assert_fails(world.network.deliver().await, Conflict, "has changed");
    world.assert_rows(0..6).await;
}

#[tokio::test]
async fn a_late_commit_of_a_dead_writer_outdates_its_successor() {
    let (world, _) = World::new();
    let mut dead = world.open().await;
    world.network.set(Fault::Delay);
    assert_fails(Prepared::new(&dead, 2).await.commit(&mut dead).await, Unavailable, "timeout");
    let mut successor = world.open().await;
    world.network.set(Fault::Overtake);
    assert_eq!(Prepared::new(&successor, 5).await.commit(&mut successor).await, Ok(Outdated));
    assert_eq!(next_offset(&successor), 2);
    world.assert_rows(0..2).await;
}

#[tokio::test]
async fn files_survive_the_commits_of_other_programs() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 2).await;
    let mut prepared = Prepared::new(&table, 3).await;
    world.network.set(Fault::Delay);
    assert_fails(prepared.commit(&mut table).await, Unavailable, "timeout");
    other.rewrite_manifests("experiment").await;
    assert_fails(world.network.deliver().await, Conflict, "newer snapshot");
    other.rewrite_manifests(MAIN_BRANCH).await;
    assert_eq!(prepared.commit(&mut table).await, Ok(Committed));
    world.assert_rows(0..5).await;
}

#[tokio::test]
async fn files_that_were_rolled_back_and_deleted_are_not_committed_again() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 2).await;
    let (before, mut prepared) = (other.current().await, Prepared::new(&table, 3).await);
    world.network.set(Fault::LoseResponse);
    assert_fails(prepared.commit(&mut table).await, Unavailable, "timeout");
    other.roll_back(before).await;
    other.expire().await;
    assert_eq!(prepared.commit(&mut table).await, Ok(Outdated));
    append(&mut table, 3).await;
    world.assert_rows(0..5).await;
}

#[tokio::test]
async fn a_paused_writer_does_not_commit_files_that_were_deleted_as_orphans() {
    let (world, store) = World::new();
    let (mut active, other) = (world.open().await, OtherProgram(&world));
    append(&mut active, 2).await;
    let (start, before) = (other.current().await, store.objects());
    other.tag(start).await;
    let mut paused = world.open().await;
    let mut prepared = Prepared::new(&paused, 3).await;
    let file = store.objects().into_keys().find(|key| !before.contains_key(key)).unwrap();
    run(&mut active, 20).await;
    assert_eq!(store.object(&file), None);
    other.roll_back(start).await;
    assert_eq!(prepared.commit(&mut paused).await, Ok(Outdated));
    world.assert_rows(0..2).await;
}

#[tokio::test]
async fn old_files_are_not_committed() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    let mut prepared = Prepared::new(&table, 3).await;
    world.clock.advance(2 * DAY_MS);
    assert_eq!(prepared.commit(&mut table).await, Ok(Outdated));
}

#[tokio::test]
async fn the_times_of_snapshots_do_not_follow_a_clock_backwards() {
    let (world, _) = World::new();
    let mut table = world.open().await;
    append(&mut table, 1).await;
    world.clock.advance(-DAY_MS);
    append(&mut table, 1).await;
    assert!(table.metadata().snapshots.is_sorted_by_key(|snapshot| snapshot.timestamp_ms));
}

#[tokio::test]
async fn two_writers_never_give_one_id_to_different_columns() {
    let (world, _) = World::new();
    let (mut first, mut second) = (world.open().await, world.open().await);
    let mut prepared = Prepared::new(&second, 1).await;
    widen(&mut first, &source("price", "int")).await.unwrap();
    assert_fails(widen(&mut second, &source("colour", "string")).await, Conflict, "has changed");
    widen(&mut second, &source("colour", "string")).await.unwrap();
    assert_eq!(prepared.commit(&mut second).await, Ok(Committed));
    let table = world.open().await;
    assert_eq!(["price", "colour"].map(|name| table.columns().schema().find(&[name]).unwrap().id), [14, 15]);
    assert!(table.columns().plan(&source("price", "int")).unwrap().wider.is_none());
}

#[tokio::test]
async fn rows_are_dropped_if_the_catalog_has_lost_their_schema() {
    let (world, store) = World::new();
    let mut table = world.open().await;
    widen(&mut table, &source("price", "int")).await.unwrap();
    let mut prepared = Prepared::new(&table, 1).await;
    store.remove("orders/metadata/v2.metadata.json").unwrap();
    widen(&mut world.open().await, &source("colour", "string")).await.unwrap();
    assert_eq!(prepared.commit(&mut table).await, Ok(Outdated));
}

#[tokio::test]
async fn a_table_that_was_dropped_and_created_again_gets_no_old_commit() {
    let (world, store) = World::new();
    let mut table = world.open().await;
    let mut prepared = Prepared::new(&table, 3).await;
    world.network.set(Fault::Delay);
    assert_fails(prepared.commit(&mut table).await, Unavailable, "timeout");
    for key in store.objects().keys() {
        store.remove(key);
    }
    assert_fails(table.refresh().await, Stopped, "has been dropped");
    world.open().await;
    assert_fails(world.network.deliver().await, Conflict, "AssertTableUuid");
    assert_eq!(prepared.commit(&mut table).await, Ok(Outdated));
    append(&mut table, 4).await;
    world.assert_rows(0..4).await;
}

#[tokio::test]
async fn a_table_that_cannot_be_written_stops_the_writer_with_the_reason() {
    for (pointer, value, reason) in [
        ("/format-version", json!(3), "format version 3"),
        ("/properties", json!({}), "was not created by a capture"),
        ("/properties/odradek.capture.checkpoint", json!("{"), "odradek.capture.checkpoint"),
        ("/partition-specs/0/fields/0/transform", json!("hour"), "changed the partitioning"),
        ("/partition-specs/0/fields", json!([]), "changed the partitioning"),
        ("/location", json!("s3://lake/shopping/orders"), "outside of the capture's storage"),
        ("/location", json!("s3://lake/shop/../orders"), "not a valid key"),
        ("/current-schema-id", json!(9), "current schema is missing"),
    ] {
        let (world, store) = World::new();
        world.open().await;
        edit_metadata(&store, |json| *json.pointer_mut(pointer).unwrap() = value);
        assert_fails(world.try_open().await, Stopped, reason);
    }
    let (world, _) = World::new();
    world.open().await;
    let config = TableConfig { topic: "refunds".to_owned(), ..world.config(SMALL) };
    assert_fails(Table::open(config).await, Stopped, "belongs to the topic \"orders\"");
}

async fn write_until(world: &World, end: i64) {
    async fn attempt(world: &World, end: i64) -> Result<(), Error> {
        let mut table = world.try_open().await?;
        while next_offset(&table) < end {
            let records = (end - next_offset(&table)).min(1 + next_offset(&table) % 2);
            let mut prepared = Prepared::try_new(&table, TODAY, records).await?;
            while let Err(error) = prepared.commit(&mut table).await {
                assert_ne!(error.kind, Stopped, "{error}");
            }
            if let Err(error) = table.maintain(OWN).await {
                assert_ne!(error.kind, Stopped, "{error}");
            }
        }
        Ok(())
    }
    while let Err(error) = attempt(world, end).await {
        assert_ne!(error.kind, Stopped, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_writers_store_each_record_once_in_a_faulty_store() {
    let mut deleted = Vec::new();
    for seed in 0..4 {
        let store = MemoryStore::new(seed);
        let world = World::in_storage(memory_storage(&store));
        store.set_faults(StoreFaults {
            jitter: Duration::from_millis(20),
            slow_per_mille: 20,
            failure_per_mille: 10,
            lost_response_per_mille: 10,
            late_per_mille: 50,
            max_delay: Duration::from_secs(5),
            has_short_pages: seed % 2 == 1,
            ..StoreFaults::default()
        });
        tokio::join!(write_until(&world, 40), write_until(&world, 40));
        store.set_faults(StoreFaults::default());
        tokio::time::sleep(Duration::from_secs(10)).await;
        world.assert_rows(0..40).await;
        deleted.extend(store.take_deleted());
    }
    assert!(deleted.iter().any(|key| key.contains("/data/")));
}
