// SPDX-License-Identifier: Apache-2.0
//! While a write to one partition's log is blocked, clients can write and read another partition on the same brokers. A hook of
//! the simulated disk blocks the write until the test releases it.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};

use odradek_assembly::{HostResources, threads};
use odradek_disk::{Disk as _, DiskCall, SimulatedDisk};
use odradek_harness::TIMEOUT;
use odradek_wire::Records;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::support::cluster::Cluster;
use crate::support::{BY_NAME, batch, config, create_on, fetch_request, now_ms, produce};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
/// Records of each partition before a write blocks.
const WARM_UP_RECORDS: i64 = 5;

/// Blocks the next write to a file.
struct WriteGate {
    file: PathBuf,
    blocked: oneshot::Sender<()>,
    /// The write continues when the sender is dropped, even if the test fails.
    released: mpsc::Receiver<()>,
}

/// Starts a cluster whose disks obey the gate. Each follower has one fetcher for all partitions of a leader.
async fn start_cluster(gate: &Arc<Mutex<Option<WriteGate>>>, clients: &tokio::runtime::Handle) -> Cluster {
    let mut cluster = Cluster::with_lease_in_memory();
    for broker in &mut cluster.configs {
        broker.settings = config(&broker.data_folder, &[("num.replica.fetchers", "1")]).settings;
    }
    let directory = cluster.lease_file().parent().unwrap().to_owned();
    let resources = || {
        let (disk, gate) = (SimulatedDisk::new(1), Arc::clone(gate));
        disk.create_dir_all(&directory).unwrap();
        disk.before_calls(move |call| {
            let gate = gate.lock().unwrap().take_if(|gate| matches!(call, DiskCall::Write(path) if path == gate.file));
            if let Some(WriteGate { blocked, released, .. }) = gate {
                _ = blocked.send(());
                _ = released.recv();
            }
        });
        HostResources { disk: Arc::new(disk), clients: Some(clients.clone()), ..HostResources::default() }
    };
    cluster.start_all_with(resources).await;
    cluster
}

async fn check_blocked_write_of(broker: usize) {
    let (gate, clients) = (Arc::default(), threads::runtime(Some(2)).unwrap());
    let mut cluster = start_cluster(&gate, clients.handle()).await;
    let (mut client, mut slow_client) = (cluster.client(LEADER).await, cluster.client(LEADER).await);
    let record = || batch(&[b"x"], now_ms());
    for topic in ["slow", "fast"] {
        // The minimum keeps the leader from acknowledging a record without the follower.
        create_on(&mut client, topic, &[LEADER, FOLLOWER], &[("min.insync.replicas", "2")]).await;
        cluster.partition(LEADER, topic, 0, |partition| partition.leader_id == LEADER as i32).await;
    }
    // The first append to a log runs on a disk thread, and a new partition is at first fetched outside of the fetch session.
    for topic in ["slow", "fast"].repeat(WARM_UP_RECORDS as usize) {
        assert_eq!(produce(&mut client, topic, record()).await.error_code, 0);
    }

    let ((blocked, is_blocked), (release, released)) = (oneshot::channel(), mpsc::channel());
    let file = cluster.configs[broker].data_folder.join("slow-0/00000000000000000000.log");
    *gate.lock().unwrap() = Some(WriteGate { file, blocked, released });
    let slow = tokio::spawn(async move { produce(&mut slow_client, "slow", record()).await });
    timeout(TIMEOUT, is_blocked).await.expect("the write begins").unwrap();
    for offset in WARM_UP_RECORDS..WARM_UP_RECORDS + 3 {
        let written = timeout(TIMEOUT, produce(&mut client, "fast", record())).await.expect("the Produce completes");
        assert_eq!((written.error_code, written.base_offset), (0, offset));
        let fetch = fetch_request("fast", offset, 0, 1 << 20);
        let read = timeout(TIMEOUT, client.call_version(&fetch, BY_NAME)).await.expect("the Fetch completes");
        let records = read.unwrap().responses.remove(0).partitions.remove(0).records;
        assert!(records.and_then(Records::into_bytes).is_some_and(|records| !records.is_empty()));
    }
    assert!(!slow.is_finished(), "the blocked record is not acknowledged");

    drop(release);
    let written = timeout(TIMEOUT, slow).await.expect("the released partition continues").unwrap();
    assert_eq!((written.error_code, written.base_offset), (0, WARM_UP_RECORDS));
    assert_eq!(produce(&mut client, "slow", record()).await.base_offset, WARM_UP_RECORDS + 1);
    cluster.kill_all().await;
    clients.shutdown_background();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_write_of_a_leader_delays_no_other_partition() {
    check_blocked_write_of(LEADER).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_write_of_a_follower_delays_no_other_partition() {
    check_blocked_write_of(FOLLOWER).await;
}
