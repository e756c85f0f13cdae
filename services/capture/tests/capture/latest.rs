// SPDX-License-Identifier: Apache-2.0
//! The bounds and the errors of a table with one row for each key. The simulation checks its rows.
use odradek_capture::{Mode, State};
use tokio::time::sleep;

use crate::topic::{Log, value};
use crate::world::{INTERVAL, Kind, NOW_MS, World, settle};

fn world(max_keys: usize) -> World {
    let mut world = World::new(Kind::Iceberg);
    world.options.mode = Mode::Latest { max_keys };
    world
}

fn put(world: &World, key: &str) {
    world.topic.append_keyed(0, NOW_MS, key, Some(value(1, "text")));
}

/// A figure in the summary of the current snapshot.
async fn total(world: &World, name: &str) -> u64 {
    world.metadata().await.current_snapshot().unwrap().summary[&format!("total-{name}")].parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_leaves_a_bounded_number_of_files_and_rows() {
    let mut world = world(100);
    let limits = &mut world.options.limits.table;
    (limits.merged_files, limits.kept_snapshots, limits.expiry_batch, limits.snapshot_age) = (4, 2, 2, INTERVAL);
    let writer = world.start();
    for number in 0..40 {
        for key in ["hot", "hot", "hot", &format!("cold-{}", number % 20)] {
            put(&world, key);
        }
        sleep(INTERVAL).await;
    }
    settle().await;
    assert_eq!((writer.status().keys, writer.status().maintenance_error), (Some(21), None));
    let (rows, deletes) = (total(&world, "records").await, total(&world, "position-deletes").await);
    assert!(rows - deletes == 21 && rows < 2 * 21, "{rows} rows, {deletes} deletes");
    assert!(total(&world, "data-files").await < 4 && total(&world, "delete-files").await < 4);
    let stored = world.store.objects().into_keys().filter(|key| key.contains("/data/")).count();
    assert!(stored < 20, "{stored} of more than 80 files remain");
}

#[tokio::test(start_paused = true)]
async fn a_table_stops_before_it_exceeds_the_bound_of_keys() {
    let mut world = world(2);
    let writer = world.start();
    for key in ["a", "b"] {
        put(&world, key);
    }
    settle().await;
    world.topic.append_keyed(0, NOW_MS, "a", None);
    put(&world, "c");
    settle().await;
    assert_eq!((writer.status().state, writer.status().keys), (State::Running, Some(2)));
    put(&world, "d");
    settle().await;
    assert!(writer.status().state == State::Stopped && writer.status().reason.unwrap().contains("--max-keys"));
    drop(writer);
    for (max_keys, state, keys) in [(1, State::Stopped, None), (3, State::Running, Some(3))] {
        world.options.mode = Mode::Latest { max_keys };
        let writer = world.start();
        settle().await;
        assert_eq!((writer.status().state, writer.status().keys), (state, keys));
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_keeps_its_mode() {
    let modes = [(Mode::Append, "--mode=append"), (Mode::Latest { max_keys: 1 }, "--mode=latest")];
    for [(stored, advice), (other, _)] in [modes, [modes[1], modes[0]]] {
        let mut world = World::new(Kind::Iceberg);
        for (mode, is_stopped) in [(stored, false), (other, true)] {
            world.options.mode = mode;
            let writer = world.start();
            settle().await;
            assert_eq!(writer.status().reason.map(|reason| reason.contains(advice)), is_stopped.then_some(true));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_tombstone_that_is_read_before_the_older_value_of_another_partition_still_removes_it() {
    let mut world = world(100);
    world.options.limits.commit_keys = 1;
    world.topic.0.lock().logs.push(Log::default());
    // The keys have moved from partition 1 to partition 0, which is read first.
    for key in ["deleted", "updated", "unchanged"] {
        world.topic.append_keyed(1, NOW_MS - 1, key, Some(value(1, "old")));
    }
    world.topic.append_keyed(0, NOW_MS, "deleted", None);
    put(&world, "updated");
    let writer = world.start();
    settle().await;
    let summary = world.metadata().await.current_snapshot().unwrap().summary.clone();
    assert_eq!((&*summary["operation"], &*summary["added-position-deletes"]), ("delete", "1"));
    assert_eq!(writer.status().keys, Some(2));
}
