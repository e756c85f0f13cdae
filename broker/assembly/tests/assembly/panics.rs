// SPDX-License-Identifier: Apache-2.0
//! A panic stops the broker if the broker cannot work without the thread or task, and otherwise affects only its
//! partition. A hook of the simulated disk panics.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use odradek_assembly::{HostResources, RunningBroker};
use odradek_disk::{Disk as _, DiskCall, SimulatedDisk};
use odradek_harness::TIMEOUT;
use tokio::time::timeout;

use crate::support::cluster::{Cluster, create as create_replicated};
use crate::support::{batch, config, connect, create, now_ms, produce};

/// A disk on which these calls panic.
fn host(folder: &Path, panics: impl Fn(DiskCall<'_>) -> bool + Send + Sync + 'static) -> HostResources {
    let disk = SimulatedDisk::new(1);
    disk.create_dir_all(folder).unwrap();
    disk.before_calls(move |call| assert!(!panics(call), "panic of the test"));
    HostResources { disk: Arc::new(disk), ..HostResources::default() }
}

async fn start(panics: impl Fn(DiskCall<'_>) -> bool + Send + Sync + 'static) -> RunningBroker {
    let folder = Path::new("/data");
    odradek_assembly::start(config(folder, &[]), host(folder, panics)).await.unwrap()
}

/// Whether the call writes records to a log in the folder.
fn writes_records(call: &DiskCall<'_>, folder: &Path) -> bool {
    matches!(call, DiskCall::Write(path) if path.starts_with(folder) && path.extension().is_some_and(|e| e == "log"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_while_metadata_is_applied_stops_the_broker() {
    let broker = start(|call| matches!(call, DiskCall::Open(path, _) if path.starts_with("/data/bad-0"))).await;
    let failed = broker.failed();
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "good", 1, &[]).await;
    let creation = tokio::spawn(async move { create(&mut client, "bad", 1, &[]).await });
    let reason = timeout(TIMEOUT, failed).await.expect("the broker stops").to_string();
    assert_eq!(reason, "panic in thread \"images\": panic of the test");
    creation.abort();
    timeout(TIMEOUT, broker.shutdown()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_during_an_append_takes_only_that_partition_offline() {
    let broker = start(|call| writes_records(&call, Path::new("/data/bad-0"))).await;
    let mut client = connect(broker.address("plain").unwrap()).await;
    create(&mut client, "good", 1, &[]).await;
    create(&mut client, "bad", 1, &[]).await;
    for _ in 0..2 {
        let refused = timeout(TIMEOUT, produce(&mut client, "bad", batch(&[b"x"], now_ms()))).await.unwrap();
        assert_ne!(refused.error_code, 0);
        assert_eq!(produce(&mut client, "good", batch(&[b"x"], now_ms())).await.error_code, 0);
    }
    assert!(timeout(Duration::ZERO, broker.failed()).await.is_err(), "the broker goes on");
    timeout(TIMEOUT, broker.shutdown()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_replica_leads_after_a_panic_in_the_leaders_partition() {
    let mut cluster = Cluster::with_lease_in_memory();
    let bad = Arc::new(OnceLock::<PathBuf>::new());
    let folder = cluster.lease_file().parent().unwrap().to_owned();
    cluster
        .start_all_with(|| {
            let bad = Arc::clone(&bad);
            host(&folder, move |call| bad.get().is_some_and(|bad| writes_records(&call, bad)))
        })
        .await;
    let (controller, _) = cluster.controller().await;
    assert_eq!(create_replicated(&mut cluster.client(controller).await, "t").await, 0);
    let before = cluster.partition(controller, "t", 0, |partition| partition.leader_id >= 0).await;
    let leader = before.leader_id as usize;
    bad.set(cluster.configs[leader].data_folder.join("t-0")).unwrap();
    let refused = produce(&mut cluster.client(leader).await, "t", batch(&[b"x"], now_ms())).await;
    assert_ne!(refused.error_code, 0);

    let after = cluster.partition(leader, "t", 0, |partition| ![-1, before.leader_id].contains(&partition.leader_id));
    let next = after.await.leader_id as usize;
    assert_eq!(produce(&mut cluster.client(next).await, "t", batch(&[b"x"], now_ms())).await.error_code, 0);
    let other = cluster.partition(next, "t", 1, |_| true).await;
    assert!(other.isr_nodes.contains(&before.leader_id), "the broker goes on with its other partitions: {other:?}");
    cluster.kill_all().await;
}
