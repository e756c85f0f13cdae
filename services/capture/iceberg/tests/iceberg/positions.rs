// SPDX-License-Identifier: Apache-2.0
//! The position after other programs have compacted, expired, deleted or rolled back.
use odradek_capture_iceberg::ErrorKind::Stopped;
use odradek_capture_iceberg::{MAIN_BRANCH, Maintenance};
use serde_json::json;

use crate::other_program::OtherProgram;
use crate::world::{World, append, assert_fails, edit_metadata, next_offset};

#[tokio::test]
async fn the_position_survives_compaction_and_expiry() {
    let (world, store) = World::new();
    let other = OtherProgram(&world);
    append(&mut world.open().await, 5).await;
    other.compact().await;
    other.compact().await;
    other.expire().await;
    // pyiceberg does this to the child of an expired snapshot.
    edit_metadata(&store, |json| json["snapshots"][0]["parent-snapshot-id"] = json!(null));
    append(&mut world.open().await, 2).await;
    world.assert_rows(0..7).await;
}

#[tokio::test]
async fn the_records_after_a_rollback_are_written_again() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    let before_our_first = other.rewrite_manifests(MAIN_BRANCH).await;
    append(&mut table, 5).await;
    let middle = other.rewrite_manifests(MAIN_BRANCH).await;
    for (target, expected) in [(middle, 5), (before_our_first, 0)] {
        append(&mut table, 3).await;
        other.roll_back(target).await;
        other.rewrite_manifests(MAIN_BRANCH).await;
        table.refresh().await.unwrap();
        assert_eq!(next_offset(&table), expected);
        append(&mut table, 1).await;
        world.assert_rows(0..expected + 1).await;
    }
}

#[tokio::test]
async fn a_rollback_whose_history_has_expired_stops_until_the_user_accepts_it() {
    for later_commits in 0..3 {
        let (world, _) = World::new();
        let (mut table, other) = (world.open().await, OtherProgram(&world));
        append(&mut table, 5).await;
        let target = other.rewrite_manifests(MAIN_BRANCH).await;
        append(&mut table, 3).await;
        other.roll_back(target).await;
        for _ in 0..later_commits {
            other.compact().await;
        }
        other.expire().await;
        let (property, id) = ("odradek.capture.accepted-snapshot", other.current().await);
        assert_fails(world.try_open().await, Stopped, &format!("{property} to {id}-3;"));
        other.set_property(property, &format!("{id}-3")).await;
        let mut table = world.open().await;
        assert_eq!(next_offset(&table), 8);

        // The user has not accepted the loss of later records.
        append(&mut table, 1).await;
        other.roll_back(id).await;
        assert_fails(world.try_open().await, Stopped, "has been rolled back");
    }
}

#[tokio::test]
async fn a_running_writer_notes_a_rollback_or_a_deletion_before_its_history_expires() {
    for (is_rollback, expected) in [(true, 5), (false, 8)] {
        let (world, _) = World::new();
        let (mut table, other) = (world.open().await, OtherProgram(&world));
        append(&mut table, 5).await;
        let first = other.current().await;
        append(&mut table, 3).await;
        if is_rollback {
            other.roll_back(first).await;
        } else {
            other.delete_oldest_file().await;
        }
        table.maintain(Maintenance::External).await.unwrap();
        let renewed = world.metadata().await;
        table.maintain(Maintenance::External).await.unwrap();
        assert_eq!(world.metadata().await, renewed);
        other.compact().await;
        // The table has had more rows before, so their number proves nothing, and the writer notes each snapshot.
        table.maintain(Maintenance::External).await.unwrap();
        other.compact().await;
        other.expire().await;
        assert_eq!(next_offset(&world.open().await), expected);
    }
}

#[tokio::test]
async fn a_rollback_to_an_earlier_position_with_as_many_rows_is_not_taken_for_a_compaction() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 5).await;
    let first = other.current().await;
    other.delete_oldest_file().await;
    append(&mut table, 5).await;
    other.roll_back(first).await;
    other.compact().await;
    other.compact().await;
    other.expire().await;
    let error = table.refresh().await.unwrap_err();
    assert!(error.message.contains("rolled back or rewritten"), "{error}");
}

#[tokio::test]
async fn a_deletion_directly_after_our_commit_keeps_the_position() {
    let (world, _) = World::new();
    let (mut table, other) = (world.open().await, OtherProgram(&world));
    append(&mut table, 5).await;
    append(&mut table, 3).await;
    other.delete_oldest_file().await;
    other.expire().await;
    append(&mut world.open().await, 1).await;
    world.assert_rows(5..9).await;
}

#[tokio::test]
async fn a_removed_checkpoint_is_not_taken_for_a_new_table() {
    let (world, store) = World::new();
    let other = OtherProgram(&world);
    append(&mut world.open().await, 5).await;
    edit_metadata(&store, |json| {
        drop(json["properties"].as_object_mut().unwrap().remove("odradek.capture.checkpoint"));
    });
    other.compact().await;
    assert_eq!(next_offset(&world.open().await), 5);
    other.expire().await;
    assert_fails(world.try_open().await, Stopped, "odradek.capture.checkpoint");
}
