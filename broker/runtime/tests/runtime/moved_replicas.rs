// SPDX-License-Identifier: Apache-2.0
//! Tests of a broker that returns after its replica has moved to other brokers.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use odradek_harness::{TIMEOUT, eventually_async};
use odradek_wire::messages::{AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic};

use crate::losses::{create_pair, write};
use crate::support::cluster::{Cluster, get};

/// Writes three records to brokers 0 and 1, kills broker 0, and moves the partition to broker 1 alone.
async fn move_while_down() -> Cluster {
    let mut cluster = Cluster::with_lease_file().await;
    cluster.three_voters().await;
    create_pair(&mut cluster.client(2).await, "t", [1, 0]).await;
    for offset in 0..3 {
        assert_eq!(write(&cluster, 2, "t", b"record").await, offset);
    }
    cluster.kill(0).await;
    cluster.partition(2, "t", 0, |partition| partition.isr_nodes == [1]).await;
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic { name: "t".into(), partitions }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let response = cluster.client(2).await.call(request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    cluster.partition(2, "t", 0, |partition| partition.replica_nodes == [1]).await;
    cluster
}

/// The names of the directories of `t` on broker 0.
fn directories(cluster: &Cluster) -> Vec<String> {
    let entries = std::fs::read_dir(&cluster.configs[0].data_folder).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("t-0")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_is_deleted_if_the_leader_has_its_records() {
    let mut cluster = move_while_down().await;
    assert_eq!(directories(&cluster), ["t-0"]);
    cluster.restart(0).await;
    cluster.until("the directory is gone", |cluster| directories(cluster).is_empty().then_some(())).await;
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_copy_is_kept_if_the_leader_was_restored_from_before_its_records() {
    let mut cluster = move_while_down().await;
    cluster.kill(1).await;
    // As in a snapshot from the moment after the topic was created.
    let data = cluster.configs[1].data_folder.clone();
    std::fs::remove_dir_all(data.join("t-0")).unwrap();
    for checkpoint in ["replication-offset", "recovery-point-offset", "log-start-offset"] {
        std::fs::write(data.join(format!("{checkpoint}-checkpoint")), "0\n0\n").unwrap();
    }
    cluster.restart(1).await;
    // Other records take the same offsets.
    for offset in 0..5 {
        assert_eq!(write(&cluster, 2, "t", b"other").await, offset);
    }

    cluster.restart(0).await;
    let is_reported = async || {
        let metrics = get(cluster.brokers[0].as_ref().unwrap(), "/metrics").await.1;
        anyhow::ensure!(metrics.contains("\nodradek_set_aside_directories 1\n"), "{:?}", directories(&cluster));
        Ok(())
    };
    eventually_async(2 * TIMEOUT, is_reported).await.unwrap();
    let kept = directories(&cluster);
    assert!(matches!(&kept[..], [name] if name.ends_with("-moved")), "{kept:?}");
    cluster.kill_all().await;
}
