// SPDX-License-Identifier: Apache-2.0
//! Which logs a start reports as damaged. A loss of power or a lack of resources is no damage.
use super::*;

/// A damaged log without a checkpoint, and its metadata.
fn damaged() -> (Rig, Image, TopicIdPartition) {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    for sequence in 0..3 {
        append(&first.replica("orders"), sequence);
    }
    rig.kill();
    rig.disk.corrupt(Path::new("/data/orders-0/00000000000000000000.log"), 30, 0xff);
    let key = TopicIdPartition { topic: image.topic("orders").unwrap().id, partition: 0 };
    (rig, image, key)
}

#[test]
fn unreported_damage_is_reported_by_the_next_start() {
    let mut call = 0;
    loop {
        let (rig, image, key) = damaged();
        rig.disk.crash_at(Some(call));
        let second = rig.try_start(&image);
        if let Ok((second, found)) = &second {
            assert_eq!(*found, [key], "crash in call {call}");
            // A clean stop, with all checkpoints and the marker, before the damage was reported.
            second.broker.replica_manager.close();
        }
        let is_over = !rig.disk.is_crashed();
        rig.disk.crash_at(None);
        rig.kill();
        assert!(!is_over || rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap());
        let (third, found) = rig.try_start(&image).unwrap();
        assert_eq!(found, [key], "crash in call {call}");
        assert_eq!(third.replica("orders").checkpointed_offsets().recovery_point, 0);
        if is_over {
            break;
        }
        call += 1;
    }
    assert!(call > 10, "{call} calls");
}

#[test]
fn reported_damage_is_not_reported_again() {
    let mut call = 0;
    loop {
        let (rig, image, key) = damaged();
        let (second, found) = rig.try_start(&image).unwrap();
        assert_eq!(found, [key]);
        rig.disk.crash_at(Some(call));
        second.broker.replica_manager.clear_damage_markers(&found);
        let is_over = !rig.disk.is_crashed();
        assert_eq!(second.failure.reason().is_some(), !is_over, "a failure to remove the marker stops the broker");
        rig.disk.crash_at(None);
        rig.disk.restart(Outage::PowerLossOfAllUnsynced);
        let (_, found) = rig.try_start(&image).unwrap();
        assert!(found.is_empty() || (!is_over && found == [key]), "crash in call {call}: {found:?}");
        if is_over {
            break;
        }
        call += 1;
    }
    assert_eq!(call, 2, "the marker is removed, and the folder fsynced");
}

#[test]
fn cut_files_are_retired_once_their_log_is_no_longer_lost_in_spite_of_restarts() {
    for is_down_at_election in [false, true] {
        let (rig, image, _) = damaged();
        let partition = |epoch: i32, leader: i32, isr: Vec<i32>, lost_logs: Vec<i32>| -> Record {
            let (topic_id, replicas) = (bytes::Bytes::from(vec![1; 16]), vec![1]);
            PartitionRecord {
                topic_id,
                replicas,
                isr,
                leader,
                lost_logs,
                leader_epoch: epoch,
                partition_epoch: epoch,
                ..PartitionRecord::default()
            }
            .into()
        };
        let lost = changed(&image, [partition(1, -1, vec![], vec![1])]);
        let elected = changed(&lost, [partition(2, 1, vec![1], vec![])]);
        let has_cut_file = || rig.disk.exists(Path::new("/data/orders-0/00000000000000000000.log.cut")).unwrap();
        rig.start(&image);
        rig.kill();
        let (second, found) = rig.try_start(&image).unwrap();
        assert!(has_cut_file(), "the controller has not learned of the damage");
        second.broker.replica_manager.clear_damage_markers(&found);
        rig.kill();
        let third = rig.start(&lost);
        assert!(has_cut_file(), "the log is still lost");
        if is_down_at_election {
            rig.kill();
            rig.start(&elected);
        } else {
            third.broker.publish(Arc::new(elected));
        }
        assert!(!has_cut_file(), "down at the election: {is_down_at_election}");
    }
}

#[test]
fn an_incomplete_log_after_a_loss_of_power_is_not_damage() {
    let (rig, image, _) = damaged();
    rig.disk.restart(Outage::PowerLoss);
    // A start that was killed before it recovered any log.
    let mut folder = ReplicaFolder::open(Arc::new(rig.disk.clone()), PathBuf::from(DATA)).unwrap();
    folder.set_boot_id("the next boot").unwrap();
    assert_eq!(rig.try_start_on("the next boot", &image).unwrap().1, []);
}

#[test]
fn a_log_that_lost_its_end_with_the_power_is_not_damaged_after_further_kills() {
    let mut call = 0;
    loop {
        let rig = Rig::new();
        let image = with_topic(&Image::empty(), 1, "orders", None);
        let first = rig.start_and_create(&image);
        append(&first.replica("orders"), 0);
        first.broker.replicas.folder.checkpoint_high_watermarks(&*first.broker.replicas).unwrap();
        assert_eq!(rig.checkpoint(HIGH_WATERMARK_CHECKPOINT), BTreeMap::from([(at("orders"), 1)]));
        rig.disk.restart(Outage::PowerLossOfAllUnsynced);
        rig.disk.crash_at(Some(call));
        let _ = rig.try_start_on("the next boot", &image);
        let is_over = !rig.disk.is_crashed();
        rig.disk.crash_at(None);
        rig.kill();
        let (third, found) = rig.try_start_on("the next boot", &image).unwrap();
        assert_eq!(
            (third.replica("orders").checkpointed_offsets().high_watermark, found),
            (0, vec![]),
            "killed in call {call}"
        );
        if is_over {
            break;
        }
        call += 1;
    }
}

#[test]
fn a_start_without_enough_open_files_fails_and_damages_no_log() {
    let rig = Rig::new();
    let image = with_topic(&with_topic(&Image::empty(), 1, "orders", None), 2, "payments", None);
    let first = rig.start(&image);
    append(&first.replica("orders"), 0);
    first.broker.replicas.write_checkpoints().unwrap();
    for after in 0.. {
        rig.kill();
        let before = rig.disk.counts().shortages;
        rig.disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after, times: 1 }));
        match rig.try_start(&image) {
            Ok((started, damaged)) => assert_eq!((damaged, started.broker.replicas.offline()), (vec![], 0), "{after}"),
            Err(error) => assert!(error.is_lack_of_resources(), "{after}: {error}"),
        }
        rig.disk.set_shortage(None);
        rig.kill();
        let (next, damaged) = rig.try_start(&image).unwrap();
        assert_eq!((damaged, next.replica("orders").log_end()), (vec![], 1), "{after}");
        if rig.disk.counts().shortages == before {
            break;
        }
    }
}

#[test]
fn a_replica_without_space_is_no_damage_and_is_opened_later() {
    let rig = Rig::new();
    let orders = with_topic(&Image::empty(), 1, "orders", None);
    // The volume has space for small files, but not for a log.
    rig.disk.set_capacity(Some(10 << 10));
    let (started, damaged) = rig.try_start(&orders).unwrap();
    started.broker.publish(Arc::new(with_topic(&orders, 2, "payments", None)));
    started.broker.retry_failed_changes();
    assert_eq!((damaged, started.broker.replicas.offline()), (vec![], 2));
    rig.disk.set_capacity(None);
    started.broker.retry_failed_changes();
    assert_eq!((started.broker.replicas.offline(), started.failure.reason()), (0, None));
    for topic in ["orders", "payments"] {
        append(&started.replica(topic), 0);
    }
}

#[test]
fn a_lost_log_is_still_reported_after_a_start_without_space() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start(&image);
    append(&first.replica("orders"), 0);
    first.broker.replicas.write_checkpoints().unwrap();
    rig.kill();
    rig.disk.remove_dir_all(Path::new("/data/orders-0")).unwrap();
    rig.disk.set_capacity(Some(10 << 10));
    let second = rig.start(&image);
    second.broker.replicas.write_checkpoints().unwrap();
    rig.disk.set_capacity(None);
    second.broker.retry_failed_changes();
    assert_eq!(second.broker.replicas.offline_replicas(), [at("orders")], "an empty log must not lead");
    rig.kill();
    assert_eq!(rig.try_start(&image).unwrap().1.len(), 1);
}

#[test]
fn a_log_without_a_topic_id_does_not_pass_to_a_later_topic() {
    let old = with_topic(&Image::empty(), 1, "orders", None);
    let new = with_topic(&without_topic(&old, 1), 2, "orders", None);
    for (case, image, records, is_set_aside) in [
        ("the same topic", &old, 3, false),
        ("an interrupted creation", &new, 0, false),
        ("a later topic", &new, 3, true),
    ] {
        let rig = Rig::new();
        let first = rig.start(&old);
        for sequence in 0..records {
            append(&first.replica("orders"), sequence);
        }
        rig.kill();
        rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
        let (second, damaged) = rig.try_start(image).unwrap();
        let has_stray = rig.disk.list(Path::new(DATA)).unwrap().iter().any(|entry| entry.name.ends_with("-stray"));
        assert_eq!((has_stray, !damaged.is_empty()), (is_set_aside, is_set_aside), "{case}");
        assert_eq!(second.replica("orders").log_end(), if is_set_aside { 0 } else { i64::from(records) }, "{case}");
    }
}

#[test]
fn an_interrupted_start_does_not_pass_a_log_without_a_topic_id_to_a_later_topic() {
    let old = with_topic(&Image::empty(), 1, "orders", None);
    let new = with_topic(&without_topic(&old, 1), 2, "orders", None);
    for call in 0..1_000 {
        let rig = Rig::new();
        let first = rig.start(&old);
        append(&first.replica("orders"), 0);
        rig.kill();
        rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
        rig.disk.crash_at(Some(call));
        let _ = rig.try_start(&new);
        let is_over = !rig.disk.is_crashed();
        rig.disk.crash_at(None);
        rig.kill();
        assert_eq!(rig.start(&new).replica("orders").log_end(), 0, "crash in call {call}");
        if is_over {
            return;
        }
    }
    panic!("the start does not end");
}

#[test]
fn a_new_log_survives_the_loss_of_its_topic_id_once_its_replica_is_listed() {
    let image = with_topic(&Image::empty(), 1, "orders", None);
    for is_listed in [false, true] {
        let rig = Rig::new();
        let first = rig.start_and_create(&image);
        append(&first.replica("orders"), 0);
        if is_listed {
            first.broker.replicas.store_ids();
        }
        rig.kill();
        rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
        let (second, damaged) = rig.try_start(&image).unwrap();
        assert_eq!((second.replica("orders").log_end(), damaged.is_empty()), (i64::from(is_listed), is_listed));
    }
}

/// Without its high watermark, a follower would truncate committed records to the log of a leader that was restored.
#[test]
fn a_listed_replica_keeps_its_high_watermark_if_it_loses_its_topic_id() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    for sequence in 0..3 {
        append(&first.replica("orders"), sequence);
    }
    first.broker.replicas.folder.checkpoint_high_watermarks(&*first.broker.replicas).unwrap();
    first.broker.replicas.store_ids();
    rig.kill();
    rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
    // As the only member of the ISR, a leader would commit the records again at once.
    let leaderless = PartitionRecord {
        topic_id: vec![1; 16].into(),
        replicas: vec![1],
        elr: vec![1],
        leader: -1,
        leader_epoch: 1,
        partition_epoch: 1,
        ..PartitionRecord::default()
    };
    let second = rig.start(&changed(&image, [leaderless.into()]));
    assert_eq!(second.replica("orders").checkpointed_offsets().high_watermark, 3);
}

/// A killed broker whose listed replica has three committed records, and its metadata.
fn killed_with_committed_records(allows_loss: bool) -> (Rig, Image) {
    let rig = Rig::new();
    let (name, value) = ("unclean.leader.election.enable".to_owned(), Some(allows_loss.to_string()));
    let setting = TopicSettingRecord { topic_id: vec![1; 16].into(), name, value };
    let image = changed(&with_topic(&Image::empty(), 1, "orders", None), [setting.into()]);
    let first = rig.start_and_create(&image);
    for sequence in 0..3 {
        append(&first.replica("orders"), sequence);
    }
    first.broker.replicas.folder.checkpoint_high_watermarks(&*first.broker.replicas).unwrap();
    first.broker.replicas.store_ids();
    rig.kill();
    (rig, image)
}

/// Starts a broker that cannot open that log. Returns whether its repair must keep the records if the leader lacks them, or `None`
/// if the repair only knows how long the leader's log has to be.
fn offline_log_must_be_kept(rig: &Rig, image: &Image) -> Option<bool> {
    let started = rig.start(image);
    assert_eq!(started.broker.replicas.offline_replicas(), [at("orders")]);
    let (high_watermark, epochs) = started.broker.replicas.folder.previous_high_watermark(&at("orders"));
    assert_eq!(high_watermark, 3);
    epochs.map(|epochs| epochs.must_be_kept(0))
}

#[test]
fn a_topic_that_allows_the_loss_gives_up_an_offline_log_even_without_its_epochs() {
    for (allows_loss, has_epochs, must_be_kept) in
        [(false, true, Some(true)), (false, false, None), (true, true, Some(false)), (true, false, Some(false))]
    {
        let (rig, image) = killed_with_committed_records(allows_loss);
        if !has_epochs {
            rig.disk.corrupt(Path::new("/data/orders-0/leader-epoch-checkpoint"), 0, 0xff);
        }
        rig.fail(DiskOperation::Open, "orders-0/00000000000000000000.log");
        assert_eq!(offline_log_must_be_kept(&rig, &image), must_be_kept, "loss: {allows_loss}, epochs: {has_epochs}");
    }
}

/// Without the epochs, the repair would replace the log by any leader's log that is long enough, even an older copy with other records.
#[test]
fn an_offline_log_keeps_its_epochs_if_a_step_before_its_recovery_has_failed() {
    for allows_loss in [false, true] {
        let (rig, image) = killed_with_committed_records(allows_loss);
        rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
        // The start reads the list once for all directories, and once more for a log without a topic id.
        let path_suffix = "replica-ids".to_owned();
        rig.disk.inject(Fault { operation: DiskOperation::Open, path_suffix, after: 1, times: 1 });
        assert_eq!(offline_log_must_be_kept(&rig, &image), Some(!allows_loss));
    }
}

#[test]
fn a_new_topic_does_not_adopt_a_log_without_a_topic_id_that_cannot_be_renamed() {
    let rig = Rig::new();
    let old = with_topic(&Image::empty(), 1, "orders", None);
    let started = rig.start(&old);
    append(&started.replica("orders"), 0);
    rig.disk.remove_file(Path::new("/data/orders-0/partition.metadata")).unwrap();
    let deleted = without_topic(&old, 1);
    let new = with_topic(&deleted, 2, "orders", None);
    for image in [deleted, new] {
        rig.fail(DiskOperation::Rename, "/data/orders-0");
        started.broker.publish(Arc::new(image));
    }
    assert_eq!(started.broker.replicas.offline_replicas(), [at("orders")]);
}
