// SPDX-License-Identifier: Apache-2.0
//! A broker that lacks inodes or open files can still start and free space. Without current metadata it deletes no records.
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_replication_tasks::MetadataBarrier;
use odradek_replication_tasks::replication::ResponseFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::support::ManualClock;

#[test]
fn new_replicas_leave_inodes_for_a_start() {
    let rig = Rig::new();
    rig.disk.set_inodes(Some(200));
    let image = (1..=80).fold(Image::empty(), |image, id| with_topic(&image, id, &format!("topic{id}"), None));
    let free_inodes = || rig.disk.inodes(Path::new(DATA)).unwrap().unwrap().free;
    // Directories without any file use inodes too.
    for id in 30..=80 {
        rig.disk.create_dir_all(&Path::new(DATA).join(format!("topic{id}-0"))).unwrap();
    }
    for _ in 0..2 {
        let (started, damaged) = rig.try_start(&image).unwrap();
        started.broker.replicas.write_checkpoints().unwrap();
        assert_eq!((damaged, started.failure.reason()), (vec![], None));
        assert!(started.broker.replicas.offline() > 0 && free_inodes() >= 8, "{} inodes are free", free_inodes());
        rig.kill();
    }
}

#[test]
fn the_removal_of_a_deleted_partition_is_retried_after_a_lack_of_open_files() {
    // The removal runs only within `block_on`.
    let rig = Rig::on(Builder::new_current_thread().enable_all().build().unwrap());
    let deleted = Path::new("/data/orders-0.1-delete");
    rig.disk.create_dir_all(deleted).unwrap();
    let _started = rig.start(&Image::empty());
    rig.disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 0, times: 1 }));
    wait_until("the directory is removed", || {
        rig.runtime.block_on(async { tokio::time::sleep(SHORT_WAIT).await });
        !rig.disk.exists(deleted).unwrap()
    });
    assert_eq!(rig.disk.counts().shortages, 1);
}

#[derive(Debug, Default)]
pub(super) struct Voters {
    are_silent: AtomicBool,
}

impl MetadataBarrier for Voters {
    fn catch_up(&self) -> ResponseFuture<'_, (), String> {
        let are_silent = self.are_silent.load(Ordering::SeqCst);
        Box::pin(async move { if are_silent { Err("no voter responds".to_owned()) } else { Ok(()) } })
    }
}

#[test]
fn a_broker_that_is_cut_off_applies_no_retention_even_to_a_full_volume() {
    let mut rig = Rig::on(Builder::new_current_thread().enable_all().start_paused(true).build().unwrap());
    let clock = ManualClock::new();
    rig.clock = Arc::<ManualClock>::clone(&clock);
    let (topic_id, name) = (vec![1; 16].into(), "retention.bytes".to_owned());
    let setting = TopicSettingRecord { topic_id, name, value: Some("0".to_owned()) };
    let started = rig.start_and_create(&changed(&with_topic(&Image::empty(), 1, "orders", None), [setting.into()]));
    let replica = started.replica("orders");
    append(&replica, 0);
    let voters = Arc::new(Voters { are_silent: AtomicBool::new(true) });
    started.broker.replica_manager.spawn_tasks(
        Arc::<Voters>::clone(&voters),
        &TaskTracker::new(),
        &CancellationToken::new(),
    );
    let log_start_after = |time| {
        rig.runtime.block_on(async { tokio::time::sleep(time).await });
        replica.checkpointed_offsets().log_start
    };
    assert_eq!(log_start_after(Duration::from_mins(6)), 0);
    let is_reported =
        || started.broker.replica_manager.stalls().iter().any(|stall| stall.description.contains("no voter responds"));
    clock.advance(60_000);
    assert!(is_reported());
    rig.disk.set_capacity(Some(0));
    assert_eq!(log_start_after(Duration::from_secs(2)), 0);
    assert!(is_reported());
    voters.are_silent.store(false, Ordering::SeqCst);
    assert_eq!(log_start_after(Duration::from_secs(2)), 1);
    assert!(!is_reported());
}
