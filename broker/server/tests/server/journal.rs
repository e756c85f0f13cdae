// SPDX-License-Identifier: Apache-2.0
//! After a panic in a group coordinator, or a failed read, its journal is read again. A compacted journal is read completely.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use odradek_coordinator_tasks::{GroupCoordinators, LoadMode};
use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Outage, read_small_file};
use odradek_groups::{
    GroupError, GroupRequest, GroupResponse, GroupSettings, OffsetFetch, PartitionCommit, TopicCommit,
};
use odradek_harness::TIMEOUT;
use odradek_model::{OFFSETS_TOPIC, TopicId};
use odradek_records::Batches;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::support::requests::coordinator_commit;
use crate::support::{Folder, ManualClock};

/// Partitions in a commit, and the size of each one's metadata: six commits fill a segment.
const PARTITIONS: i32 = 50;
const METADATA: usize = 4_000;

fn commit(offset: i64) -> GroupRequest {
    commit_of("g", offset)
}

fn commit_of(group: &str, offset: i64) -> GroupRequest {
    let partition = |partition| PartitionCommit {
        partition,
        offset,
        leader_epoch: -1,
        metadata: Some("m".repeat(METADATA).into()),
    };
    GroupRequest::Commit(coordinator_commit(
        group,
        TopicCommit {
            topic: "t".into(),
            topic_id: TopicId::ZERO,
            partitions: (0..PARTITIONS).map(partition).collect(),
        },
    ))
}

fn outcomes(response: Result<GroupResponse, GroupError>) -> Vec<Option<GroupError>> {
    match response {
        Ok(GroupResponse::Commit(response)) => response.topics[0].partitions.iter().map(|(_, error)| *error).collect(),
        other => panic!("expected a commit response, got {other:?}"),
    }
}

struct World {
    folder: Folder,
    clock: Arc<ManualClock>,
    coordinators: Arc<GroupCoordinators>,
}

fn world() -> World {
    world_on(Folder::new())
}

fn world_on(folder: Folder) -> World {
    let clock = ManualClock::new();
    let replica = folder.replica(OFFSETS_TOPIC, &[("segment.bytes", "1048576")]);
    let (coordinators, _) =
        GroupCoordinators::new(GroupSettings::default(), Arc::clone(&clock) as _, Handle::current());
    coordinators.apply_leadership(&[Some(replica)], LoadMode::Blocking);
    World { folder, clock, coordinators }
}

impl World {
    async fn committed(&self) -> i64 {
        self.committed_of("g").await
    }

    async fn committed_of(&self, group: &str) -> i64 {
        let fetch = OffsetFetch { group_id: group.into(), member: None, topics: None, require_stable: false };
        match self.coordinators.start(group, GroupRequest::Fetch(fetch)).wait().await {
            Ok(GroupResponse::Fetch(response)) => response.topics[0].partitions[0].offset,
            other => panic!("expected offsets, got {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coordinator_reads_its_journal_again_after_a_panic() {
    let world = world();
    assert!(outcomes(world.coordinators.start("g", commit(5)).wait().await).iter().all(Option::is_none));
    world.clock.panics.store(true, Ordering::SeqCst);
    let request = || world.coordinators.start("g", commit(6));
    assert!(catch_unwind(AssertUnwindSafe(request)).is_err(), "the time is read under the coordinator's lock");

    let (coordinators, stop) = (Arc::clone(&world.coordinators), CancellationToken::new());
    let stopping = stop.clone();
    let timers = tokio::spawn(async move { coordinators.run_timers(stopping).await });
    let committed_again = async {
        while !outcomes(world.coordinators.start("g", commit(7)).wait().await).iter().all(Option::is_none) {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, committed_again).await.expect("the groups are served again");
    assert_eq!(world.committed().await, 7);
    stop.cancel();
    timers.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_is_read_again_after_a_failed_read() {
    let (folder, clock) = (Folder::new(), ManualClock::new());
    let journals = [Some(folder.replica(OFFSETS_TOPIC, &[]))];
    let (coordinators, _) =
        GroupCoordinators::new(GroupSettings::default(), Arc::clone(&clock) as _, Handle::current());
    let world = World { folder, clock, coordinators };
    world.coordinators.apply_leadership(&journals, LoadMode::Blocking);
    assert!(outcomes(world.coordinators.start("g", commit(5)).wait().await).iter().all(Option::is_none));
    world.coordinators.unload();

    world.folder.disk.inject(Fault { operation: DiskOperation::Read, path_suffix: ".log".into(), after: 0, times: 1 });
    world.coordinators.apply_leadership(&journals, LoadMode::Blocking);
    assert_eq!(world.coordinators.describe("g"), Err(GroupError::NotCoordinator), "the read has failed");
    let (coordinators, stop) = (Arc::clone(&world.coordinators), CancellationToken::new());
    let stopping = stop.clone();
    let timers = tokio::spawn(async move { coordinators.run_timers(stopping).await });
    let loaded = async {
        while world.coordinators.describe("g").is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, loaded).await.expect("the groups are served again");
    assert_eq!(world.committed().await, 5);
    stop.cancel();
    timers.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_journal_is_read_completely_after_a_kill() {
    let world = world();
    let other = world.coordinators.start("h", commit_of("h", 42)).wait().await;
    assert!(outcomes(other).iter().all(Option::is_none));
    for offset in 0..6 {
        assert!(outcomes(world.coordinators.start("g", commit(offset)).wait().await).iter().all(Option::is_none));
    }
    let disk = world.folder.disk.clone();
    world.coordinators.unload();
    drop(world);
    disk.restart(Outage::ProcessDeath);

    // Compaction deletes all but the first and the last batch of the sealed segment.
    let dir = Path::new("/data/__consumer_offsets-0");
    let segment = dir.join("00000000000000000000.log");
    let bytes = read_small_file(&disk, &segment, 2 << 20).unwrap().unwrap();
    let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
    assert!(
        batches.len() > 3 && disk.list(dir).unwrap().iter().filter(|entry| entry.name.ends_with("log")).count() > 1
    );
    let file = disk.open(&segment, OpenMode::ReadWrite).unwrap();
    file.truncate(0).unwrap();
    file.write_at(&[batches[0].bytes, batches[batches.len() - 1].bytes].concat(), 0).unwrap();
    for index in ["index", "timeindex"] {
        disk.remove_file(&segment.with_extension(index)).unwrap();
    }

    let world = world_on(Folder::open(disk));
    assert_eq!((world.committed_of("h").await, world.committed().await), (42, 5));
}
