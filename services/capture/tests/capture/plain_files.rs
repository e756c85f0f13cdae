// SPDX-License-Identifier: Apache-2.0
//! The claims of plain files.
use std::time::Duration;

use odradek_capture::{FileFormat, State};
use odradek_objects::{Operation, StoreErrorKind};
use tokio::time::sleep;

use crate::topic::value;
use crate::world::{HOUR_MS, INTERVAL, Kind, NOW_MS, World, settle};

fn private_keys(world: &World) -> Vec<String> {
    world
        .store
        .objects()
        .into_keys()
        .filter_map(|key| Some(key.strip_prefix("_positions/orders/")?.to_owned()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_successor_publishes_claimed_files_even_if_their_records_are_gone() {
    let world = World::new(Kind::Files);
    for hour in [0, 1, 0] {
        world.topic.append(0, NOW_MS + hour * HOUR_MS, Some(value(1, "a")));
    }
    world.store.set_refusal(Some((Operation::Copy, String::new())));
    let first = world.start();
    settle().await;
    assert_eq!((world.files().await.len(), private_keys(&world).len()), (0, 3));
    drop(first);

    world.store.set_refusal(None);
    world.topic.change(0, |log| log.start = 3);
    let second = world.start();
    settle().await;
    let keys: Vec<String> = world.files().await.into_iter().map(|(key, _)| key).collect();
    assert!(keys.len() == 2 && keys[1].starts_with("orders/date=2027-01-08/hour=01/000000000001-"), "{keys:?}");
    assert_eq!((world.offsets(0).await, second.status().gaps), (vec![0, 1, 2], 0));
    assert_eq!(private_keys(&world), ["claims/000000000001"]);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_a_user_has_moved_away_does_not_come_back() {
    let world = World::new(Kind::Files);
    world.produce(0, 2, "a");
    let first = world.start();
    settle().await;
    drop(first);
    world.store.remove(&world.files().await[0].0);
    world.produce(0, 1, "a");
    let _second = world.start();
    settle().await;
    assert_eq!(world.offsets(0).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn old_claims_are_deleted_and_a_late_writer_that_creates_one_again_publishes_nothing() {
    let mut world = World::new(Kind::Files);
    world.options.limits.kept_claims = 2;
    world.options.interval = Duration::from_hours(12);
    // This writer has read the first record, and commits it only at its stop.
    world.topic.append(0, NOW_MS + HOUR_MS, Some(value(1, "a")));
    let late = world.start();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(late.status().lag, Some(1));

    world.options.interval = INTERVAL;
    world.produce(0, 2, "a");
    let _other = world.start();
    for _ in 0..5 {
        settle().await;
        world.produce(0, 1, "a");
    }
    settle().await;
    assert_eq!(private_keys(&world), ["claims/000000000005", "claims/000000000006"]);

    late.stop().await;
    assert!(private_keys(&world).contains(&"claims/000000000001".to_owned()));
    world.produce(0, 1, "a");
    settle().await;
    assert_eq!(world.offsets(0).await, (0..9).collect::<Vec<_>>());
    assert_eq!(private_keys(&world), ["claims/000000000006", "claims/000000000007"]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_cannot_be_read_is_never_taken_for_a_missing_one() {
    let world = World::new(Kind::Files);
    world.produce(0, 1, "a");
    let client = world.store.client();
    client.set_client_outage(Some(StoreErrorKind::Unavailable));
    world.store.insert("_positions/orders/claims/000000000004", "{".into());
    let writer = world.start_with(client.clone());
    settle().await;
    assert_eq!(writer.status().state, State::Waiting);
    client.set_client_outage(None);
    settle().await;
    assert!(writer.status().reason.unwrap().contains("s3://lake/_positions/orders/claims/000000000004 cannot be read"));
    assert_eq!((writer.status().state, world.store.objects().len()), (State::Stopped, 1));
}

#[tokio::test(start_paused = true)]
async fn a_capture_with_another_format_takes_no_records_from_a_directory() {
    let mut world = World::new(Kind::Files);
    world.produce(0, 1, "a");
    let first = world.start();
    settle().await;
    drop(first);
    world.format = FileFormat::JsonLines;
    world.produce(0, 1, "a");
    let second = world.start();
    settle().await;
    assert!(second.status().reason.unwrap().contains("contains .parquet files"));
    assert_eq!(world.offsets(0).await, [0]);
}
