// SPDX-License-Identifier: Apache-2.0
//! Brokers that have no list of the others, but an address where to ask.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use anyhow::ensure;
use odradek_assembly::config::Discovery;
use odradek_harness::{TIMEOUT, eventually_async};

use crate::support::cluster::{Cluster, create, metadata};

#[tokio::test(flavor = "multi_thread")]
async fn brokers_without_a_list_find_each_other_also_after_all_were_killed() {
    let mut cluster = Cluster::with_lease_in_memory();
    let port = cluster.configs[0].brokers[0].port;
    for config in &mut cluster.configs {
        config.brokers.clear();
        config.discovery = Some(Discovery { host: "127.0.0.1".to_owned(), port });
    }
    cluster.start_all().await;
    // The others do not find themselves at that address, so they do not know whether they have found all.
    assert_eq!(cluster.controller().await.0, 0);
    cluster.three_voters().await;
    let mut client = cluster.client(1).await;
    assert_eq!(create(&mut client, "t").await, 0);
    cluster.kill_all().await;
    cluster.start_all().await;
    cluster.controller().await;
    for id in 0..3 {
        // A broker serves as soon as it is unfenced itself. It may learn a moment later that the last broker is too.
        let mut client = cluster.client(id).await;
        eventually_async(TIMEOUT, async || {
            let seen = metadata(&mut client, "t").await;
            assert_eq!(seen.topics[0].partitions.len(), 3);
            ensure!(seen.brokers.len() == 3, "broker {id} lists {:?}", seen.brokers);
            Ok(())
        })
        .await
        .unwrap();
    }
    cluster.kill_all().await;
}
