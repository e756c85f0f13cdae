// SPDX-License-Identifier: Apache-2.0
//! Tests compare-and-set on both local implementations of the Lease.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, DiskOperation, Fault, OpenMode, Outage, SimulatedDisk};
use odradek_model::{BrokerId, BrokerIncarnation, DirectoryId, LogPosition, Voter};
use uuid::Uuid;

use super::*;

fn cluster() -> ClusterId {
    ClusterId::new("c").expect("an id")
}

fn holder(id: i32) -> BrokerIncarnation {
    BrokerIncarnation { broker_id: BrokerId(id), incarnation: "x".into() }
}

fn change(epoch: i64, id: i32) -> LeaseChange {
    let voter = Voter { broker_id: BrokerId(id), directory_id: DirectoryId(Uuid::from_u128(1)) };
    LeaseChange { epoch, holder: Some(holder(id)), voters: vec![voter], committed: LogPosition { epoch, end: 7 } }
}

fn file(disk: &SimulatedDisk) -> FileLease {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    FileLease::of_single_broker(disk, Path::new("/leases/controller.json"))
}

fn file_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    disk.create_dir_all(Path::new("/leases")).expect("a folder");
    disk.sync_dir(Path::new("/")).expect("synced");
    disk
}

fn written(outcome: Result<WriteOutcome, LeaseError>) -> LeaseView {
    match outcome {
        Ok(WriteOutcome::Written(view)) => view,
        other => panic!("{other:?}"),
    }
}

fn check_compare_and_set(lease: &dyn ControllerLease) {
    let first = lease.read().expect("reads").expect("there");
    assert_eq!((first.epoch, first.sequence, &first.holder, first.voters.len()), (0, 0, &None, 0));
    let acquired = written(lease.compare_and_set(&first, &change(1, 1)));
    assert_eq!((acquired.epoch, acquired.sequence, &acquired.holder), (1, 1, &Some(holder(1))));
    // A change that is based on an older view conflicts.
    assert_eq!(lease.compare_and_set(&first, &change(9, 2)).expect("answers"), WriteOutcome::Conflict);
    assert_eq!(lease.read().expect("reads"), Some(acquired.clone()));
    let renewed = written(lease.compare_and_set(&acquired, &change(1, 1)));
    assert_eq!(renewed.order(&acquired), ViewOrder::Newer);
    assert_eq!(acquired.order(&renewed), ViewOrder::Older);
    assert_eq!(acquired.order(&acquired), ViewOrder::Same);
    let again = LeaseView { uid: "other".into(), ..renewed.clone() };
    assert_eq!(lease.compare_and_set(&again, &change(2, 1)).expect("answers"), WriteOutcome::Conflict);
    // Other software raises only the epoch.
    let raised = LeaseView { epoch: 2, ..renewed.clone() };
    assert_eq!((raised.order(&renewed), renewed.order(&raised)), (ViewOrder::Newer, ViewOrder::Older));
    let rolled_back = LeaseView { epoch: 2, ..acquired.clone() };
    assert_eq!(rolled_back.order(&renewed), ViewOrder::Unordered);
    assert_eq!(renewed.order(&rolled_back), ViewOrder::Unordered);
    let released = LeaseChange { holder: None, ..change(1, 1) };
    assert_eq!(written(lease.compare_and_set(&renewed, &released)).holder, None);
}

#[test]
fn both_local_leases_compare_and_set() {
    check_compare_and_set(&InProcessLease::new("uid", &cluster()));
    let lease = file(&file_disk());
    assert_eq!(lease.read().expect("reads"), None);
    lease.format("uid", &cluster()).expect("created");
    assert!(matches!(lease.format("uid", &cluster()), Err(LeaseError::Exists)));
    check_compare_and_set(&lease);
}

#[test]
fn a_written_lease_survives_a_power_loss_at_any_call() {
    for at in 0.. {
        let disk = file_disk();
        let lease = file(&disk);
        lease.format("uid", &cluster()).expect("created");
        let first = lease.read().expect("reads").expect("there");
        disk.crash_at(Some(at));
        let outcome = lease.compare_and_set(&first, &change(1, 1));
        let finished = !disk.is_crashed();
        disk.restart(Outage::PowerLoss);
        let found = file(&disk).read().expect("reads").expect("there");
        match outcome {
            Ok(WriteOutcome::Written(view)) => assert_eq!(found, view),
            Ok(WriteOutcome::Conflict) => panic!("there is no other writer"),
            Ok(WriteOutcome::Unknown(_)) => assert!(found.epoch <= 1),
            Err(_) => assert_eq!(found, first, "at {at}: an error means not written"),
        }
        if finished {
            assert!(at > 3);
            break;
        }
    }
}

#[test]
fn a_failed_sync_leaves_the_outcome_unknown() {
    let disk = file_disk();
    let lease = file(&disk);
    let first = lease.format("uid", &cluster()).expect("created");
    disk.inject(Fault { operation: DiskOperation::SyncDir, path_suffix: String::new(), after: 0, times: 1 });
    assert!(matches!(lease.compare_and_set(&first, &change(1, 1)), Ok(WriteOutcome::Unknown(_))));
}

#[test]
fn a_malformed_lease_is_lost_and_never_starts_a_new_cluster() {
    let text = |cluster: &str, holder: &str, voters: &[&str], epoch: i64| {
        let stored = serde_json::json!({
            "uid": "u", "clusterId": cluster, "leaseTransitions": epoch, "sequence": 1, "holderIdentity": holder,
            "voters": voters, "committedEpoch": 0, "committedEnd": 0,
            "checksum": crate::checksum::checksum(&("u", cluster, holder, voters, [epoch, 1, 0, 0])),
        });
        stored.to_string()
    };
    let disk_with = |text: &str| {
        let disk = file_disk();
        let opened = disk.open(Path::new("/leases/controller.json"), OpenMode::Create).expect("opens");
        opened.write_at(text.as_bytes(), 0).expect("written");
        disk
    };
    let whole = text("c", "1/x", &[], 1);
    assert!(file(&disk_with(&whole)).read().expect("reads").is_some());
    for malformed in [
        text("c", "me", &[], 1),
        text("c", "1/x", &["1"], 1),
        text("", "1/x", &[], 1),
        text("c", "1/x", &[], -1),
        whole.replace('{', ""),
        whole.replace("uid", "other"),
        whole.replace("checksum", "other"),
    ] {
        let disk = disk_with(&malformed);
        assert_eq!(file(&disk).read().expect("reads"), None, "{malformed}");
        let error = file(&disk).format("uid", &cluster()).expect_err("malformed");
        assert!(matches!(error, LeaseError::Malformed(_)), "{malformed}: {error}");
    }
}

#[test]
fn no_flipped_bit_yields_another_lease() {
    let (disk, path) = (file_disk(), Path::new("/leases/controller.json"));
    let lease = file(&disk);
    let first = lease.format("uid", &cluster()).expect("created");
    let intact = written(lease.compare_and_set(&first, &change(1, 1)));
    for bit in 0..8 * disk.file_len(path).expect("reads").expect("exists") {
        disk.corrupt(path, bit / 8, 1 << (bit % 8));
        assert!(lease.read().expect("reads").is_none_or(|found| found == intact), "bit {bit}");
        disk.corrupt(path, bit / 8, 1 << (bit % 8));
    }
}
