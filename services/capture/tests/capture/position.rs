// SPDX-License-Identifier: Apache-2.0
//! Where a writer continues: after a restart, a gap, a divergence, and with another topic.
use std::time::Duration;

use odradek_capture::{Restart, RestartFrom, Resume, State};
use odradek_objects::{Operation, StoreErrorKind, StoreFaults};
use tokio::time::sleep;

use crate::topic::{Log, topic_id};
use crate::world::{INTERVAL, KINDS, NOW_MS, World, settle};

#[tokio::test(start_paused = true)]
async fn a_writer_resumes_finds_new_partitions_and_commits_at_its_stop() {
    for kind in KINDS {
        let world = World::new(kind);
        world.produce(0, 5, "a");
        // Records that were gone before the table existed are no gap.
        world.topic.change(0, |log| log.start = 2);
        let first = world.start();
        sleep(INTERVAL + Duration::from_secs(1)).await;
        assert_eq!((world.offsets(0).await, first.status().gaps), (vec![2, 3, 4], 0));
        drop(first);

        let second = world.start();
        settle().await;
        world.topic.0.lock().logs.push(Log::default());
        world.produce(0, 1, "b");
        world.produce(1, 2, "b");
        sleep(Duration::from_secs(5)).await;
        second.stop().await;
        assert_eq!((world.offsets(0).await, world.offsets(1).await), (vec![2, 3, 4, 5], vec![0, 1]), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_table_writes_nothing() {
    for kind in KINDS {
        let world = World::new(kind);
        let writer = world.start();
        settle().await;
        assert_eq!((writer.status().state, writer.status().commits), (State::Running, 0));
        world.produce(0, 3, "a");
        settle().await;
        let puts = world.store.requests(Operation::Put);
        sleep(30 * INTERVAL).await;
        let status = writer.status();
        assert_eq!((status.commits, status.rows, status.lag), (1, 3, Some(0)));
        assert_eq!(world.store.requests(Operation::Put), puts, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_retention_has_deleted_are_a_gap_but_a_marker_is_not() {
    for kind in KINDS {
        let world = World::new(kind);
        world.produce(0, 2, "a");
        // The marker has a later epoch than the last record, which is no divergence.
        world.topic.change(0, |log| log.epoch = 1);
        world.topic.append(0, NOW_MS, None);
        let first = world.start();
        settle().await;
        drop(first);

        world.topic.change(0, |log| log.start = 3);
        let second = world.start();
        settle().await;
        assert_eq!((second.status().gaps, second.status().divergences), (0, 0));
        drop(second);

        world.produce(0, 5, "b");
        world.topic.change(0, |log| log.start = 7);
        let third = world.start();
        settle().await;
        let status = third.status();
        assert_eq!((world.offsets(0).await, status.gaps, status.missed_offsets), (vec![0, 1, 7], 1, 4));
        assert!(world.has_stored("partition 0, offsets 3 to 6"), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_divergence_the_rows_stay_and_the_new_records_follow() {
    for kind in KINDS {
        let world = World::new(kind);
        world.produce(0, 5, "lost");
        let writer = world.start();
        settle().await;
        world.topic.change(0, |log| {
            log.entries.truncate(3);
            log.epoch = 1;
        });
        world.produce(0, 4, "new");
        settle().await;
        assert_eq!((world.offsets(0).await, writer.status().divergences), (vec![0, 1, 2, 3, 3, 4, 4, 5, 6], 1));
        assert!(world.has_stored("partition 0, from offset 5 back to 3"), "{kind:?}");
    }
}

/// Writes two records in each of these epochs.
fn produce_in(world: &World, epochs: impl IntoIterator<Item = i32>, text: &str) {
    for epoch in epochs {
        world.topic.change(0, |log| log.epoch = epoch);
        world.produce(0, 2, text);
    }
}

#[tokio::test(start_paused = true)]
async fn a_divergence_is_found_across_several_epochs_even_if_they_are_used_again() {
    // The new leader has an epoch between the lost ones; has only lower ones; has the same ones; has them with other ends.
    for epochs in [&[1, 1, 5][..], &[1], &[2, 4], &[2, 2, 4, 4], &[1, 4]] {
        let world = World::new(KINDS[0]);
        produce_in(&world, [0, 2, 4], "old");
        let writer = world.start();
        settle().await;
        world.topic.change(0, |log| log.entries.truncate(1));
        world.topic.0.lock().connection += 1;
        produce_in(&world, epochs.iter().copied(), "new");
        settle().await;
        let mut expected = Vec::from_iter((0..6).chain(1..=2 * epochs.len() as i64));
        expected.sort_unstable();
        assert_eq!((world.offsets(0).await, writer.status().divergences), (expected, 1), "{epochs:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_with_the_same_records_and_other_epochs_has_not_diverged() {
    let world = World::new(KINDS[0]);
    produce_in(&world, [7], "a");
    let writer = world.start();
    settle().await;
    world.topic.change(0, |log| *log = Log::default());
    world.produce(0, 3, "a");
    settle().await;
    assert_eq!((world.offsets(0).await, writer.status().divergences), (vec![0, 1, 2], 0));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_takes_the_offset_of_a_marker_is_not_skipped() {
    let world = World::new(KINDS[0]);
    world.produce(0, 1, "a");
    world.topic.append(0, NOW_MS, None);
    let _writer = world.start();
    settle().await;
    world.topic.change(0, |log| log.entries.truncate(1));
    world.topic.0.lock().connection += 1;
    world.produce(0, 1, "b");
    settle().await;
    assert_eq!(world.offsets(0).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn after_a_restore_an_id_gets_its_new_schema_at_once() {
    for kept_records in [0, 1] {
        let mut world = World::new(KINDS[0]);
        world.options.interval = Duration::from_hours(12);
        world.produce(0, 1, "a");
        let writer = world.start();
        sleep(Duration::from_secs(5)).await;
        world.topic.change(0, |log| log.entries.truncate(kept_records));
        world.topic.0.lock().connection += 1;
        world.registry.0.lock().renumbering = 6;
        produce_in(&world, [1], "b");
        sleep(Duration::from_secs(5)).await;
        writer.stop().await;
        assert!(world.metadata().await.schema().find(&["field_7"]).is_some(), "{kept_records}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_divergence_before_the_stored_epochs_stops_the_table_until_the_user_names_its_offset() {
    for kind in KINDS {
        let mut world = World::new(kind);
        produce_in(&world, 0..5, "old");
        let writer = world.start();
        settle().await;
        world.topic.change(0, |log| log.entries.truncate(1));
        produce_in(&world, [9], "new");
        settle().await;
        assert_eq!((writer.status().state, world.offsets(0).await.len()), (State::Stopped, 10));
        assert!(writer.status().reason.unwrap().contains("--resume=orders:0:10=OFFSET"));
        drop(writer);

        // The option stays, and has no effect when the table reaches the same offset again.
        world.options.resumes = vec![Resume { partition: 0, from: 10, to: 1 }];
        world.produce(0, 7, "new");
        for _ in 0..2 {
            let _writer = world.start();
            settle().await;
            assert_eq!(world.offsets(0).await, Vec::from_iter((1..20).map(|index| index / 2)), "{kind:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_continues_with_a_copy_of_its_topic_and_with_another_topic_only_on_request() {
    for (kind, from, expected) in [
        (KINDS[0], RestartFrom::Beginning, &[0, 0, 1, 1, 2, 2, 3, 3, 4, 5][..]),
        (KINDS[1], RestartFrom::End, &[0, 1, 2, 3, 5]),
    ] {
        let mut world = World::new(kind);
        world.produce(0, 3, "a");
        let writer = world.start();
        settle().await;
        world.topic.0.lock().id = topic_id(2);
        world.produce(0, 1, "a");
        settle().await;
        assert_eq!(world.offsets(0).await, [0, 1, 2, 3]);

        world.topic.0.lock().id = topic_id(3);
        world.topic.change(0, |log| *log = Log::default());
        world.produce(0, 5, "other");
        settle().await;
        let status = writer.status();
        assert_eq!((status.state, world.offsets(0).await), (State::Stopped, vec![0, 1, 2, 3]));
        assert!(status.reason.unwrap().contains(&format!("--restart={}=beginning", topic_id(3))));
        drop(writer);

        // The option stays, and must not restart the table a second time.
        world.options.restarts = vec![Restart { topic_id: topic_id(3), from }];
        let writer = world.start();
        settle().await;
        drop(writer);
        world.produce(0, 1, "other");
        let _writer = world.start();
        settle().await;
        assert_eq!(world.offsets(0).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_does_not_apply_again_when_a_failback_returns_to_its_topic() {
    for kind in KINDS {
        let mut world = World::new(kind);
        world.options.restarts = vec![Restart { topic_id: topic_id(2), from: RestartFrom::Beginning }];
        world.produce(0, 1, "a");
        let _writer = world.start();
        settle().await;
        world.topic.change(0, |log| *log = Log::default());
        for id in [2, 3, 2] {
            world.topic.0.lock().id = topic_id(id);
            world.produce(0, 1, "other");
            settle().await;
        }
        assert_eq!(world.offsets(0).await, [0, 0, 1, 2], "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_at_the_end_skips_nothing_more_after_a_rollback_to_the_earlier_topic() {
    let mut world = World::new(KINDS[0]);
    world.options.restarts = vec![Restart { topic_id: topic_id(2), from: RestartFrom::End }];
    world.produce(0, 1, "a");
    let _writer = world.start();
    settle().await;
    let earlier = world.metadata().await.current_snapshot_id.unwrap();
    world.topic.0.lock().id = topic_id(2);
    world.topic.change(0, |log| *log = Log::default());
    world.produce(0, 3, "other");
    settle().await;
    world.produce(0, 2, "other");
    settle().await;
    assert_eq!(world.offsets(0).await, [0, 3, 4]);
    world.roll_back(earlier).await;
    assert_eq!(world.offsets(0).await, [0]);
    settle().await;
    assert_eq!(world.offsets(0).await, [0, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn two_writers_that_are_killed_on_a_faulty_store_write_each_offset_once() {
    for kind in KINDS {
        let mut world = World::new(kind);
        world.options.limits.kept_claims = 1;
        world.store.set_faults(StoreFaults {
            jitter: Duration::from_millis(200),
            slow_per_mille: 20,
            failure_per_mille: 20,
            lost_response_per_mille: 20,
            late_per_mille: 40,
            max_delay: 4 * INTERVAL,
            ..StoreFaults::default()
        });
        let (mut writers, mut commits) = ([world.start(), world.start()], 0);
        for round in 0..100 {
            world.produce(0, 2, "a");
            sleep(Duration::from_millis(3700)).await;
            if round % 9 == 0 {
                commits += writers[round % 2].status().commits;
                writers[round % 2] = world.start();
            }
        }
        commits += writers.iter().map(|writer| writer.status().commits).sum::<u64>();
        world.store.set_faults(StoreFaults::default());
        settle().await;
        settle().await;
        assert_eq!(world.offsets(0).await, (0..200).collect::<Vec<_>>(), "{kind:?}");
        assert!(commits > 0, "{kind:?}: the faults have prevented every commit");
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_whose_store_fails_says_so_until_it_has_committed_again() {
    for kind in KINDS {
        for (outage, state) in [(StoreErrorKind::Unavailable, State::Waiting), (StoreErrorKind::Denied, State::Stopped)]
        {
            let world = World::new(kind);
            let writer = world.start();
            settle().await;
            world.store.set_outage(Some(outage));
            world.produce(0, 2, "a");
            settle().await;
            assert_eq!(writer.status().state, state);
            assert!(writer.status().reason.unwrap().contains("memory://bucket"));
            world.store.set_outage(None);
            settle().await;
            assert_eq!((writer.status().state, world.offsets(0).await), (State::Running, vec![0, 1]));
        }
    }
}
