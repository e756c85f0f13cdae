// SPDX-License-Identifier: Apache-2.0
//! A broker reports a compaction that hangs, and a data directory that was emptied.
use odradek_disk::write_file_durably;
use odradek_metadata::records::BrokerSettingRecord;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::full_volume::Voters;
use super::*;
use crate::support::ManualClock;

/// The default time after which a task counts as stalled.
const STALL_TIMEOUT_MS: i64 = 60_000;

/// The replicas for which the broker reports a stall with this text.
fn stalled_with(started: &Started, text: &str) -> Vec<TopicIdPartition> {
    let stalls = started.broker.replica_manager.stalls();
    stalls.iter().filter(|stall| stall.description.contains(text)).map(|stall| stall.key).collect()
}

#[test]
fn a_cleaner_that_hangs_is_reported_for_the_compacted_logs() {
    let (mut rig, clock) = (Rig::new(), ManualClock::new());
    rig.clock = Arc::<ManualClock>::clone(&clock);
    let (topic_id, name) = (vec![1; 16].into(), "cleanup.policy".to_owned());
    let policy = TopicSettingRecord { topic_id, name, value: Some("compact".to_owned()) };
    let name = "log.cleaner.backoff.ms".to_owned();
    let back_off = BrokerSettingRecord { broker_id: -1, name, value: Some("10".to_owned()) };
    let image = with_topic(&with_topic(&Image::empty(), 1, "slow", None), 2, "orders", None);
    let started = rig.start_and_create(&changed(&image, [policy.into(), back_off.into()]));
    // The cleaner waits for the log, which a blocked append holds.
    rig.gate.block_appends(true);
    let (replica, mut batch) = (started.replica("slow"), BatchBuilder::new(BatchOptions::default()));
    batch.append(FixedClock.now_ms(), Some(b"key"), Some(b"value"), &[]);
    let _pending = replica.append(batch.build_validated(), Acks::Leader, FixedClock.now_ms()).unwrap();
    rig.gate.wait_for_blocked_appends(1);
    let stopping = CancellationToken::new();
    started.broker.replica_manager.spawn_tasks(Arc::new(Voters::default()), &TaskTracker::new(), &stopping);

    let stalled = || stalled_with(&started, "compaction has made no progress");
    wait_until("the cleaner is reported", || {
        clock.advance(STALL_TIMEOUT_MS);
        stalled() == [replica.key()]
    });
    rig.gate.block_appends(false);
    wait_until("the report ends", || stalled().is_empty());
    stopping.cancel();
}

#[test]
fn an_emptied_data_directory_is_reported() {
    let mut rig = Rig::on(Builder::new_current_thread().enable_all().start_paused(true).build().unwrap());
    let clock = ManualClock::new();
    rig.clock = Arc::<ManualClock>::clone(&clock);
    let identities = ["odradek-meta.json", "odradek-meta.copy.json"].map(|name| Path::new(DATA).join(name));
    for path in &identities {
        write_file_durably(&rig.disk, path, b"{}").unwrap();
    }
    let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", None));
    let (voters, stopping) = (Arc::new(Voters::default()), CancellationToken::new());
    started.broker.replica_manager.spawn_tasks(voters, &TaskTracker::new(), &stopping);
    let stalled_without = |path: &Path| {
        rig.disk.remove_file(path).unwrap();
        rig.runtime.block_on(async { tokio::time::sleep(Duration::from_secs(25)).await });
        clock.advance(STALL_TIMEOUT_MS);
        stalled_with(&started, "the data directory /data was emptied")
    };
    assert!(stalled_without(&identities[0]).is_empty(), "a start restores the identity from its copy");
    assert_eq!(stalled_without(&identities[1]), [started.replica("orders").key()]);
}
