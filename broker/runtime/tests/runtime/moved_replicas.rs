// SPDX-License-Identifier: Apache-2.0
//! A broker returns after its replicas have moved to another broker, which has lost some of them meanwhile.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use odradek_wire::messages::{AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic};

use crate::losses::{create_pair, write};
use crate::support::cluster::{Cluster, get};

/// In the order in which the returning broker asks about them.
const TOPICS: [&str; 3] = ["corrupt", "restored", "unharmed"];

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
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
        let request = AlterPartitionReassignmentsRequest {
            topics: vec![ReassignableTopic { name: topic.into(), partitions }],
            ..AlterPartitionReassignmentsRequest::default()
        };
        let response = cluster.client(2).await.call(request).await.unwrap();
        assert_eq!(response.responses[0].partitions[0].error_code, 0);
        cluster.partition(2, topic, 0, |partition| partition.replica_nodes == [1]).await;
    }
    cluster
}

/// Whether broker 0 has a directory of the topic, under any name.
fn has_directory(cluster: &Cluster, topic: &str) -> bool {
    let mut entries = std::fs::read_dir(&cluster.configs[0].data_folder).unwrap();
    entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with(topic))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_replica_is_deleted_only_if_the_leader_has_its_records() {
    let mut cluster = move_while_down().await;
    cluster.kill(1).await;
    // As in a snapshot from the moment after the topic was created.
    let data = cluster.configs[1].data_folder.clone();
    std::fs::remove_dir_all(data.join("restored-0")).unwrap();
    for checkpoint in ["replication-offset", "recovery-point-offset", "log-start-offset"] {
        std::fs::write(data.join(format!("{checkpoint}-checkpoint")), "0\n0\n").unwrap();
    }
    cluster.restart(1).await;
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
    cluster.until("a directory is deleted", |cluster| (!has_directory(cluster, "unharmed")).then_some(())).await;
    assert!(has_directory(&cluster, "corrupt") && has_directory(&cluster, "restored"));
    cluster.kill(0).await;
    cluster.restart(0).await;
    let metrics = get(cluster.brokers[0].as_ref().unwrap(), "/metrics").await.1;
    assert!(metrics.contains("\nodradek_set_aside_directories 2\n"), "{metrics}");
    cluster.kill_all().await;
}
