// SPDX-License-Identifier: Apache-2.0
//! A broker returns after its replicas have moved to another broker, which has lost some of them meanwhile.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests may panic")]

use std::time::{Duration, Instant};

use odradek_harness::TIMEOUT;
use odradek_wire::messages::{AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic};

use crate::losses::{create_pair, write};
use crate::support::cluster::{Cluster, get};

/// In the order in which the returning broker asks about them.
const TOPICS: [&str; 3] = ["corrupt", "restored", "unharmed"];

async fn reassign(cluster: &Cluster, topic: &str, replicas: &[i32]) {
    let partitions = vec![ReassignablePartition {
        partition_index: 0,
        replicas: Some(replicas.to_vec()),
        expected_replicas: Vec::new(),
    }];
    let request = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic { name: topic.into(), partitions }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    let response = cluster.client(2).await.call(request).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

/// Broker 1 restarts without the records of the topic `restored`.
async fn restore_new_leader(cluster: &mut Cluster) {
    cluster.kill(1).await;
    // As in a snapshot from the moment after the topic was created.
    let data = cluster.configs[1].data_folder.clone();
    std::fs::remove_dir_all(data.join("restored-0")).unwrap();
    for checkpoint in ["replication-offset", "recovery-point-offset", "log-start-offset"] {
        std::fs::write(data.join(format!("{checkpoint}-checkpoint")), "0\n0\n").unwrap();
    }
    cluster.restart(1).await;
}

/// Writes three records of each topic to brokers 0 and 1, kills broker 0, and moves the partitions to broker 1 alone.
async fn move_while_down() -> Cluster {
    let mut cluster = Cluster::with_lease_file().await;
    cluster.three_voters().await;
    for topic in TOPICS {
        create_pair(&mut cluster.client(2).await, topic, [1, 0]).await;
        for offset in 0..3 {
            assert_eq!(write(&cluster, 2, topic, b"record").await, offset);
        }
    }
    cluster.kill(0).await;
    for topic in TOPICS {
        cluster.partition(2, topic, 0, |partition| partition.isr_nodes == [1]).await;
        reassign(&cluster, topic, &[1]).await;
        cluster.partition(2, topic, 0, |partition| partition.replica_nodes == [1]).await;
    }
    cluster
}

/// The name of broker 0's directory of the topic.
fn directory(cluster: &Cluster, topic: &str) -> Option<String> {
    let entries = std::fs::read_dir(&cluster.configs[0].data_folder).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).find(|name| name.starts_with(topic))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_replica_is_deleted_only_if_the_leader_has_its_records() {
    let mut cluster = move_while_down().await;
    restore_new_leader(&mut cluster).await;
    // Other records take the same offsets.
    for offset in 0..5 {
        assert_eq!(write(&cluster, 2, "restored", b"other").await, offset);
    }
    // The magic byte of the second batch, which hides where the log ends.
    let segment = cluster.configs[0].data_folder.join("corrupt-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let magic = bytes.len() / 3 + 16;
    bytes[magic] = 7;
    std::fs::write(&segment, bytes).unwrap();

    cluster.restart(0).await;
    cluster.until("a directory is deleted", |cluster| directory(cluster, "unharmed").is_none().then_some(())).await;
    for topic in ["corrupt", "restored"] {
        let name = directory(&cluster, topic);
        assert!(name.as_ref().is_some_and(|name| name.ends_with("-moved")), "{topic}: {name:?}");
    }
    cluster.kill(0).await;
    cluster.restart(0).await;
    let metrics = get(cluster.brokers[0].as_ref().unwrap(), "/metrics").await.1;
    assert!(metrics.contains("\nodradek_set_aside_directories 2\n"), "{metrics}");
    cluster.kill_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_refuses_to_truncate_is_set_aside_when_it_is_reassigned() {
    let mut cluster = move_while_down().await;
    restore_new_leader(&mut cluster).await;
    assert_eq!(write(&cluster, 2, "restored", b"other").await, 0);
    // The broker was killed before its next checkpoint.
    let checkpoint = cluster.configs[0].data_folder.join("replication-offset-checkpoint");
    std::fs::write(checkpoint, "0\n2\nrestored 0 3\n__checksum 2147483647 4291634198\n").unwrap();
    reassign(&cluster, "restored", &[1, 0]).await;
    cluster.restart(0).await;
    let begun = Instant::now();
    let broker = cluster.brokers[0].as_ref().unwrap();
    while !get(broker, "/metrics").await.1.contains("\nodradek_replicas_refusing_truncation 1\n") {
        assert!(begun.elapsed() < TIMEOUT, "the replica does not refuse to truncate");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }

    reassign(&cluster, "restored", &[1]).await;
    let renamed =
        |cluster: &Cluster| Some(directory(cluster, "restored")).filter(|name| name.as_deref() != Some("restored-0"));
    let (name, _) = cluster.until("the directory is renamed", renamed).await;
    assert!(name.as_ref().is_some_and(|name| name.ends_with("-stray")), "{name:?}");
    cluster.kill_all().await;
}
