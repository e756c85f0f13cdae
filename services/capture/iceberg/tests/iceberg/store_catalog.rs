// SPDX-License-Identifier: Apache-2.0
//! The catalog in a store, with late writes of old versions and hints.
use std::time::Duration;

use odradek_capture_iceberg::ErrorKind::{Stopped, Unavailable};
use odradek_capture_iceberg::{Outcome, topic_directory};
use odradek_objects::{Operation, StoreErrorKind, StoreFaults, check_key};
use serde_json::json;

use crate::world::{Prepared, World, append, assert_fails, edit_metadata, next_offset};

const HINT: &str = "orders/metadata/version-hint.text";

#[tokio::test]
async fn the_highest_version_counts_and_the_hint_is_repaired() {
    let (world, store) = World::new();
    store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
    let mut table = world.open().await;
    for _ in 0..10 {
        append(&mut table, 1).await;
    }
    let versions: Vec<String> = store.objects().into_keys().filter(|key| key.ends_with(".metadata.json")).collect();
    assert_eq!(versions, [10, 11, 9].map(|version| format!("orders/metadata/v{version}.metadata.json")));
    store.insert(HINT, "9".into());
    assert_eq!(next_offset(&world.open().await), 10);
    assert_eq!(store.object(HINT).unwrap(), "11");
}

/// Pauses a commit after each number of its requests, while another writer deletes the version that it is about to create.
#[tokio::test(start_paused = true)]
async fn a_version_that_is_created_again_is_no_commit() {
    let mut has_created_again = false;
    for requests in 0..10 {
        let (world, store) = World::new();
        let (mut paused, mut active) = (world.open().await, world.open().await);
        let mut prepared = Prepared::new(&paused, 100).await;
        store.set_faults(StoreFaults { latency: Duration::from_secs(2), ..StoreFaults::default() });
        let mut commit = Box::pin(prepared.commit(&mut paused));
        let before_response = Duration::from_millis(2000 * requests + 1990);
        assert!(tokio::time::timeout(before_response, &mut commit).await.is_err());
        store.set_faults(StoreFaults::default());
        tokio::time::sleep(Duration::from_secs(2)).await;
        active.refresh().await.unwrap();
        let has_committed = next_offset(&active) == 100;
        for _ in 0..5 {
            append(&mut active, 1).await;
        }
        store.take_deleted();
        assert!(commit.await != Ok(Outcome::Committed) || has_committed, "paused after {requests} requests");
        has_created_again |= store.take_deleted() == ["orders/metadata/v2.metadata.json"];
        world.assert_rows(0..if has_committed { 105 } else { 5 }).await;
    }
    assert!(has_created_again);
}

#[tokio::test]
async fn a_late_version_of_a_deleted_table_does_not_replace_the_new_table() {
    let (world, store) = World::new();
    world.open().await;
    store.insert("orders/metadata/v57.metadata.json", store.object("orders/metadata/v1.metadata.json").unwrap());
    assert_fails(world.try_open().await, Stopped, "v57.metadata.json has no previous version");
}

#[tokio::test]
async fn a_failure_is_not_taken_for_a_missing_table() {
    let (world, store) = World::new();
    for (outage, expected) in [(StoreErrorKind::Unavailable, Unavailable), (StoreErrorKind::Denied, Stopped)] {
        store.set_outage(Some(outage));
        assert_fails(world.try_open().await, expected, "cannot list");
    }
    assert_eq!(store.requests(Operation::Put), 0);
}

#[tokio::test]
async fn unknown_keys_survive_a_commit() {
    let (world, store) = World::new();
    let mut table = world.open().await;
    append(&mut table, 1).await;
    let places = ["", "/snapshots/0", "/refs/main", "/schemas/0", "/partition-specs/0/fields/0"];
    edit_metadata(&store, |json| {
        for place in places {
            json.pointer_mut(place).unwrap()["new-key"] = json!(i64::MAX);
        }
    });
    append(&mut table, 1).await;
    let json = json!(world.metadata().await);
    assert!(places.iter().all(|place| json.pointer(place).unwrap()["new-key"] == i64::MAX), "{json}");
}

#[test]
fn each_topic_has_its_own_directory() {
    let directories = [".a", "..a", "a", "_a.b-c"].map(topic_directory);
    assert_eq!(directories, ["=a", "=.a", "a", "_a.b-c"]);
    assert!(directories.iter().all(|directory| check_key(directory).is_ok()));
}
