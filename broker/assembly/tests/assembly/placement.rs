// SPDX-License-Identifier: Apache-2.0
//! Real heartbeats carry the measured load to the controller, which places new partitions by it.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::time::{Duration, Instant};

use odradek_harness::TIMEOUT;
use odradek_model::{BALANCE_MIN_LOAD, BALANCE_TIME_DIVISOR};
use odradek_wire::requests;

use crate::support::cluster::Cluster;
use crate::support::{batch, now_ms, produce};

/// Creates a topic with a single replica, and returns the broker that has it.
async fn place(cluster: &Cluster, name: &str) -> usize {
    let request = requests::create_topic(name, Some(1), Some(1), [], 30_000);
    assert_eq!(cluster.client(0).await.call(request).await.unwrap().topics[0].error_code, 0);
    cluster.partition(0, name, 0, |_| true).await.replica_nodes[0] as usize
}

#[tokio::test(flavor = "multi_thread")]
async fn new_topics_avoid_the_busy_broker() {
    let mut cluster = Cluster::start_with(&[(BALANCE_MIN_LOAD, "0"), (BALANCE_TIME_DIVISOR, "60")]).await;
    let busy = place(&cluster, "busy").await;
    cluster.partition(busy, "busy", 0, |partition| partition.leader_id >= 0).await;
    let mut producer = cluster.client(busy).await;
    let (begun, mut created, mut in_a_row) = (Instant::now(), 0, 0);
    // Without loads, such a series has a chance of 1 in 650.
    while in_a_row < 16 {
        assert!(begun.elapsed() < TIMEOUT, "broker {busy} still gets new partitions");
        if in_a_row == 0 {
            assert_eq!(produce(&mut producer, "busy", batch(&[b"record"], now_ms())).await.error_code, 0);
            // Heartbeats are two seconds apart, and each new topic adds an assumed load.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        created += 1;
        in_a_row = if place(&cluster, &format!("new-{created}")).await == busy { 0 } else { in_a_row + 1 };
    }
    cluster.kill_all().await;
}
