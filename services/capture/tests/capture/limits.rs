// SPDX-License-Identifier: Apache-2.0
//! The bounds on buffers and memory.
use std::time::Duration;

use odradek_capture::{Memory, State, ValueFormat};
use odradek_objects::StoreFaults;
use tokio::time::sleep;

use crate::topic::value;
use crate::world::{HOUR_MS, KINDS, Kind, NOW_MS, World, settle};

#[tokio::test(start_paused = true)]
async fn hostile_timestamps_open_a_bounded_number_of_buffers() {
    for kind in KINDS {
        let mut world = World::new(kind);
        world.options.limits.open_buffers = 4;
        let days = (1..=8).map(|day| NOW_MS + day * 24 * HOUR_MS);
        for timestamp in [i64::MIN, -1, 253_402_300_799_999 - 24 * HOUR_MS, i64::MAX].into_iter().chain(days) {
            world.topic.append(0, timestamp, Some(value(1, "a")));
        }
        let writer = world.start();
        settle().await;
        let files = world.files().await;
        assert_eq!((world.offsets(0).await, files.len(), writer.status().commits), ((0..12).collect(), 12, 3));
        for hour in ["0001-01-01/hour=00", "1969-12-31/hour=23", "2027-01-09/hour=00", "9999-12-31/hour=23"] {
            let is_there = files.iter().any(|(key, _)| key.starts_with(&format!("orders/date={hour}/")));
            assert_eq!(is_there, kind == Kind::Files, "{hour}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tables_share_one_budget_and_a_hung_table_delays_no_other() {
    const BUDGET: usize = 400_000;
    const RECORDS: i64 = 300;
    let memory = Memory::new(BUDGET);
    let world = |records| {
        let mut world = World::new(Kind::Files);
        (world.memory, world.options.value) = (memory.clone(), ValueFormat::Bytes);
        world.options.interval = Duration::from_hours(1);
        (0..records).for_each(|_| world.topic.append(0, NOW_MS, Some(vec![7; 1000])));
        world
    };
    let (small, hung, busy) = (world(2), world(0), [world(RECORDS), world(RECORDS), world(RECORDS)]);
    let (small_writer, hung_writer) = (small.start(), hung.start());
    sleep(Duration::from_secs(1)).await;
    hung.store.set_faults(StoreFaults { latency: Duration::from_hours(1), ..StoreFaults::default() });
    (0..2 * RECORDS).for_each(|_| hung.topic.append(0, NOW_MS, Some(vec![7; 1000])));
    sleep(Duration::from_secs(1)).await;
    let held = memory.used_bytes();
    assert!(held > BUDGET, "the hung table holds {held} bytes");

    let writers = busy.each_ref().map(World::start);
    sleep(Duration::from_secs(1)).await;
    // A buffer grows by doubling, so it can reach twice its share.
    assert!(memory.used_bytes() - held <= 3 * 2 * BUDGET / 5, "{}", memory.used_bytes());
    for (world, writer) in busy.iter().zip(writers) {
        assert_eq!(writer.status().state, State::Running);
        writer.stop().await;
        assert_eq!(world.offsets(0).await, (0..RECORDS).collect::<Vec<_>>());
        assert!(world.files().await.len() > 1);
    }
    small_writer.stop().await;
    assert_eq!(small.files().await.len(), 1);
    drop(hung_writer);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(memory.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_response_that_is_slow_to_decode_is_read_in_slices_with_commits_between_them() {
    let world = World::new(Kind::Files);
    world.produce(0, 100, "a");
    world.slow_down(1000);
    let writer = world.start();
    settle().await;
    assert_eq!(world.offsets(0).await, Vec::from_iter(0..100));
    assert!(writer.status().commits >= 10, "{:?}", writer.status());
}
