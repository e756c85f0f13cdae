// SPDX-License-Identifier: Apache-2.0
//! What the alerts learn between two commits.
use std::time::Duration;

use tokio::time::sleep;

use crate::topic::value;
use crate::world::{INTERVAL, Kind, NOW_MS, World, settle};

#[tokio::test(start_paused = true)]
async fn a_gap_shows_before_its_commit_and_a_commit_is_due_only_while_there_is_a_lag() {
    let world = World::new(Kind::Iceberg);
    world.produce(0, 1, "a");
    let writer = world.start();
    while writer.status().commits == 0 {
        sleep(Duration::from_millis(100)).await;
    }
    world.produce(0, 3, "b");
    world.topic.change(0, |log| log.start = 3);
    sleep(INTERVAL / 2).await;
    let status = writer.status();
    assert_eq!((status.gaps, status.progress.gap_ms.is_some(), status.progress.offsets[&0]), (0, true, 1));
    settle().await;
    let status = writer.status();
    assert_eq!((status.progress.gap_ms, status.progress.commit_due_ms), (status.last_commit_ms, None));

    world.registry.0.lock().is_down = true;
    world.topic.append(0, NOW_MS, Some(value(2, "needs the registry")));
    sleep(INTERVAL).await;
    let due_ms = writer.status().progress.commit_due_ms.unwrap();
    settle().await;
    assert_eq!(writer.status().progress.commit_due_ms, Some(due_ms));
}
