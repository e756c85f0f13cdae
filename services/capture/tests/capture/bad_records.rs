// SPDX-License-Identifier: Apache-2.0
//! Which records are bad, and what happens to them.
use std::time::Duration;

use odradek_capture::{BadRecordPolicy, State};
use tokio::time::sleep;

use crate::topic::value;
use crate::world::{Kind, NOW_MS, World, settle};

async fn errors(world: &World) -> Vec<(i64, bool)> {
    world.rows().await.iter().map(|row| (row.offset, row.error.is_some())).collect()
}

#[tokio::test(start_paused = true)]
async fn bad_records_are_kept_or_skipped_or_stop_the_table() {
    for (policy, rows, bad_records, state) in [
        (BadRecordPolicy::Keep, &[(0, false), (1, true), (2, true), (3, true), (4, false)][..], 3, State::Running),
        (BadRecordPolicy::Skip, &[(0, false), (4, false)], 3, State::Running),
        (BadRecordPolicy::Stop, &[(0, false)], 0, State::Stopped),
    ] {
        let mut world = World::new(Kind::Iceberg);
        world.options.on_bad_record = policy;
        let truncated = value(1, "text")[..7].to_vec();
        for bytes in [value(1, "a"), b"no id".to_vec(), value(9, "unknown"), truncated, value(1, "b")] {
            world.topic.append(0, NOW_MS, Some(bytes));
        }
        let writer = world.start();
        settle().await;
        let status = writer.status();
        assert_eq!((&errors(&world).await[..], status.bad_records, status.state), (rows, bad_records, state));
        let text = status.reason.or(status.last_bad_record).unwrap();
        assert!(text.contains(if state == State::Stopped { "offset 1; " } else { "offset 3: " }), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn while_the_registry_is_down_the_table_waits_and_commits_what_it_could_decode() {
    let world = World::new(Kind::Iceberg);
    world.produce(0, 1, "a");
    let writer = world.start();
    settle().await;
    world.registry.0.lock().is_down = true;
    world.registry.0.lock().highest_id = 2;
    world.produce(0, 1, "a");
    world.topic.append(0, NOW_MS, Some(value(2, "b")));
    settle().await;
    let status = writer.status();
    assert_eq!(
        (status.state, status.reason.as_deref(), status.lag),
        (State::Waiting, Some("the registry is down"), Some(1))
    );
    assert_eq!(errors(&world).await, [(0, false), (1, false)]);

    world.registry.0.lock().is_down = false;
    settle().await;
    assert_eq!(
        (errors(&world).await, writer.status().state),
        (vec![(0, false), (1, false), (2, false)], State::Running)
    );
    assert!(world.metadata().await.schema().find(&["field_2"]).is_some());
}

#[tokio::test(start_paused = true)]
async fn an_id_that_was_unknown_is_looked_up_again_for_later_records() {
    let world = World::new(Kind::Files);
    world.topic.append(0, NOW_MS, Some(value(2, "too early")));
    let _writer = world.start();
    settle().await;
    world.registry.0.lock().highest_id = 2;
    world.topic.append(0, NOW_MS, Some(value(2, "in time")));
    // This instance of the registry learns of schema 3 only after the first lookup.
    world.topic.append(0, NOW_MS, Some(value(3, "lagging")));
    sleep(Duration::from_millis(700)).await;
    assert_eq!(world.registry.0.lock().lookups, 4);
    world.registry.0.lock().highest_id = 3;
    settle().await;
    assert_eq!(errors(&world).await, [(0, true), (1, false), (2, false)]);
}

#[tokio::test(start_paused = true)]
async fn unknown_ids_are_looked_up_slowly_and_each_only_for_the_first_of_its_records() {
    let world = World::new(Kind::Files);
    for offset in 0..600 {
        world.topic.append(0, NOW_MS, Some(value(10 + offset % 300, "a")));
    }
    let writer = world.start();
    sleep(Duration::from_secs(10)).await;
    assert!((100..=201).contains(&world.registry.0.lock().lookups));
    settle().await;
    assert_eq!((writer.status().bad_records, world.registry.0.lock().lookups), (600, 2 * 300));
}

#[tokio::test(start_paused = true)]
async fn a_record_with_too_many_headers_is_bad() {
    let world = World::new(Kind::Iceberg);
    world.produce(0, 2, "a");
    world.topic.change(0, |log| (log.entries[0].headers, log.entries[1].headers) = (10_000, 10_001));
    let _writer = world.start();
    settle().await;
    assert_eq!(errors(&world).await, [(0, false), (1, true)]);
}
