// SPDX-License-Identifier: Apache-2.0
//! Checkpoints of offsets survive kills, and never pass to another topic with the same name.
use super::*;

#[test]
fn a_topic_recreated_while_the_broker_was_down_inherits_no_checkpoints() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    let replica = first.replica("orders");
    for sequence in 0..5 {
        append(&replica, sequence);
    }
    assert!(replica.flush());
    first.broker.replicas.delete_records([(replica, Some(4))]).remove(0).unwrap();
    first.broker.replicas.folder.checkpoint_logs(&*first.broker.replicas).unwrap();
    first.broker.replicas.folder.checkpoint_high_watermarks(&*first.broker.replicas).unwrap();
    rig.kill();

    let image = with_topic(&without_topic(&image, 1), 2, "orders", None);
    let second = rig.start(&image);
    let replica = second.replica("orders");
    assert_eq!(replica.checkpointed_offsets(), offsets(0, 0));
    for sequence in 0..2 {
        assert_eq!(append(&replica, sequence).base_offset, i64::from(sequence));
    }
    rig.kill();
    // Killed before the next periodic checkpoints.
    let names = [HIGH_WATERMARK_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, LOG_START_CHECKPOINT];
    assert_eq!(names.map(|name| rig.checkpoint(name).get(&at("orders")).copied()), [None; 3]);
}

#[test]
fn a_topic_whose_name_differs_only_in_case_does_not_take_the_folder_of_another() {
    let mut rig = Rig::new();
    rig.ignores_case = true;
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    append(&first.replica("orders"), 0);
    // The other two are opened at the same time.
    let image = with_topic(&with_topic(&with_topic(&image, 2, "Orders", None), 3, "bills", None), 4, "Bills", None);
    first.broker.publish(Arc::new(image.clone()));
    assert_eq!(first.broker.replicas.offline(), 2);
    rig.kill();
    let second = rig.start(&image);
    assert_eq!((second.replica("orders").log_end(), second.broker.replicas.offline()), (1, 2));
}

#[test]
fn deleted_records_do_not_return_after_a_kill() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    for sequence in 0..5 {
        append(&first.replica("orders"), sequence);
    }
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
    let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    let deleted = rig.runtime.block_on(later(&first.broker, &request, 2));
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 3);
    rig.kill();
    let second = rig.start(&image);
    assert_eq!(second.replica("orders").checkpointed_offsets().log_start, 3, "the last segment has all records");
}

#[test]
fn a_deletion_fails_if_its_log_start_cannot_be_stored() {
    let rig = Rig::new();
    let started = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", None));
    for sequence in 0..5 {
        append(&started.replica("orders"), sequence);
    }
    let delete = || {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
        let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
        let deleted =
            rig.runtime.block_on(later(&started.broker, &DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2));
        (deleted.topics[0].partitions[0].error_code, rig.checkpoint(LOG_START_CHECKPOINT).get(&at("orders")).copied())
    };
    rig.disk.set_capacity(Some(0));
    assert_eq!(delete(), (56, None));
    rig.disk.set_capacity(None);
    assert_eq!(delete(), (0, Some(3)));
}

#[test]
fn a_recovery_point_above_the_log_end_is_corrected_at_the_start() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    append(&first.replica("orders"), 0);
    rig.kill();
    // The state after a kill between a truncation and its checkpoint.
    let path = Path::new(DATA).join(RECOVERY_POINT_CHECKPOINT);
    write_offset_checkpoint(&rig.disk, &path, &BTreeMap::from([(at("orders"), 100)])).unwrap();
    let second = rig.start(&image);
    assert_eq!(second.replica("orders").log_end(), 1);
    assert_eq!(rig.checkpoint(RECOVERY_POINT_CHECKPOINT), BTreeMap::from([(at("orders"), 1)]));
}

#[test]
fn a_partition_that_returns_after_its_removal_is_not_taken_for_lost() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    append(&first.replica("orders"), 0);
    assert!(first.replica("orders").flush());
    first.broker.replicas.write_checkpoints().unwrap();
    rig.kill();
    // It moved to another broker meanwhile. This start removes the folder, and is killed before the next checkpoints.
    rig.start(&Image::empty());
    rig.kill();
    assert_eq!(rig.try_start(&image).unwrap().1, []);
}

#[test]
fn a_replica_that_returns_after_its_removal_from_a_full_volume_is_not_damaged() {
    let assigned = |replicas: &[i32], adding: &[i32], isr: &[i32]| {
        let id = bytes::Bytes::from(vec![1; 16]);
        let topic = TopicRecord { id: id.clone(), name: "orders".to_owned(), ..TopicRecord::default() };
        let (replicas, adding, isr) = (replicas.to_vec(), adding.to_vec(), isr.to_vec());
        let partition = PartitionRecord {
            topic_id: id,
            replicas,
            adding,
            isr,
            leader: 2,
            leader_epoch: 1,
            ..PartitionRecord::default()
        };
        changed(&Image::empty(), [topic.into(), partition.into()])
    };
    // Once the replica is in sync, its missing log has to be reported.
    for (isr, damaged) in [(&[2][..], 0), (&[2, 1], 1)] {
        let rig = Rig::new();
        let first = rig.start_and_create(&with_topic(&Image::empty(), 1, "orders", None));
        append(&first.replica("orders"), 0);
        first.broker.replicas.write_checkpoints().unwrap();
        rig.disk.set_capacity(Some(0));
        first.broker.publish(Arc::new(assigned(&[2], &[], &[2])));
        rig.kill();
        rig.disk.set_capacity(None);
        assert!(rig.checkpoint(HIGH_WATERMARK_CHECKPOINT).contains_key(&at("orders")));
        assert_eq!(rig.try_start(&assigned(&[2, 1, 3], &[1, 3], isr)).unwrap().1.len(), damaged);
    }
}

#[test]
fn a_topic_created_again_after_its_deletion_from_a_full_volume_is_damaged_only_by_a_real_loss() {
    for is_created_before_kill in [false, true] {
        let rig = Rig::new();
        let old = with_topic(&Image::empty(), 1, "orders", None);
        let deleted = without_topic(&old, 1);
        let new = with_topic(&deleted, 2, "orders", None);
        let first = rig.start_and_create(&old);
        append(&first.replica("orders"), 0);
        first.broker.replicas.write_checkpoints().unwrap();
        rig.disk.set_capacity(Some(0));
        first.broker.publish(Arc::new(deleted));
        rig.disk.set_capacity(None);
        assert!(rig.checkpoint(HIGH_WATERMARK_CHECKPOINT).contains_key(&at("orders")));
        let running = if is_created_before_kill {
            first.broker.publish(Arc::new(new.clone()));
            first
        } else {
            rig.kill();
            let (second, damaged) = rig.try_start(&new).unwrap();
            assert_eq!(damaged, []);
            second
        };
        append(&running.replica("orders"), 0);
        running.broker.replicas.write_checkpoints().unwrap();
        rig.kill();
        rig.disk.remove_dir_all(Path::new("/data/orders-0")).unwrap();
        assert_eq!(rig.try_start(&new).unwrap().1.len(), 1, "created before the kill: {is_created_before_kill}");
    }
}

#[test]
fn the_marker_of_a_deleted_partition_fits_the_longest_topic_name() {
    let (rig, name) = (Rig::new(), "a".repeat(249));
    let old = with_topic(&Image::empty(), 1, &name, None);
    let deleted = without_topic(&old, 1);
    let new = with_topic(&deleted, 2, &name, None);
    let first = rig.start_and_create(&old);
    append(&first.replica(&name), 0);
    first.broker.replicas.write_checkpoints().unwrap();
    rig.disk.set_capacity(Some(0));
    first.broker.publish(Arc::new(deleted));
    rig.disk.set_capacity(None);
    assert!(rig.disk.list(Path::new("/data")).unwrap().iter().all(|entry| entry.name.len() <= 255));
    rig.kill();
    assert_eq!(rig.try_start(&new).unwrap().1, []);
}

#[test]
fn a_directory_with_the_name_of_a_marker_hides_no_loss() {
    let rig = Rig::new();
    let image = with_topic(&Image::empty(), 1, "orders", None);
    let first = rig.start_and_create(&image);
    append(&first.replica("orders"), 0);
    first.broker.replicas.write_checkpoints().unwrap();
    rig.kill();
    rig.disk.remove_dir_all(Path::new("/data/orders-0")).unwrap();
    rig.disk.create_dir_all(Path::new("/data/orders~0")).unwrap();
    assert_eq!(rig.try_start(&image).unwrap().1.len(), 1);
}

#[test]
fn checkpoints_keep_the_offsets_of_offline_replicas() {
    let rig = Rig::new();
    let image = with_topic(&with_topic(&Image::empty(), 1, "orders", None), 2, "payments", None);
    let first = rig.start_and_create(&image);
    for topic in ["orders", "payments"] {
        for sequence in 0..3 {
            append(&first.replica(topic), sequence);
        }
        assert!(first.replica(topic).flush());
    }
    let checkpoint = |started: &Started| {
        started.broker.replicas.folder.checkpoint_logs(&*started.broker.replicas).unwrap();
        started.broker.replicas.folder.checkpoint_high_watermarks(&*started.broker.replicas).unwrap();
    };
    checkpoint(&first);
    rig.kill();

    rig.fail(DiskOperation::Open, "orders-0/00000000000000000000.log");
    let second = rig.start(&image);
    assert_eq!(second.broker.replicas.offline_replicas(), [at("orders")]);
    append(&second.replica("payments"), 3);
    checkpoint(&second);
    second.broker.replica_manager.close();
    assert!(!rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap());
    for name in [RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT] {
        assert_eq!(rig.checkpoint(name), BTreeMap::from([(at("orders"), 3), (at("payments"), 4)]), "{name}");
    }
    rig.kill();

    let third = rig.start(&image);
    assert_eq!(third.replica("orders").checkpointed_offsets(), offsets(3, 3));
    rig.kill();

    // A new topic with the same name does not inherit them, even if it cannot be opened.
    let fourth = rig.start(&image);
    let without = without_topic(&image, 1);
    fourth.broker.publish(Arc::new(without.clone()));
    rig.fail(DiskOperation::Open, "orders-0/00000000000000000000.log");
    fourth.broker.publish(Arc::new(with_topic(&without, 3, "orders", None)));
    assert_eq!(fourth.broker.replicas.offline_replicas(), [at("orders")]);
    checkpoint(&fourth);
    for name in [RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT] {
        assert_eq!(rig.checkpoint(name).get(&at("orders")), None, "{name}");
    }
}

#[test]
fn an_interrupted_creation_inherits_no_end_from_a_deleted_topic() {
    for call in 0..1_000 {
        let rig = Rig::new();
        let old = with_topic(&Image::empty(), 1, "orders", None);
        let first = rig.start(&old);
        append(&first.replica("orders"), 0);
        assert!(first.replica("orders").flush());
        first.broker.replicas.write_checkpoints().unwrap();
        let deleted = without_topic(&old, 1);
        rig.disk.set_capacity(Some(0));
        first.broker.publish(Arc::new(deleted.clone()));
        rig.disk.set_capacity(None);
        assert_eq!(rig.checkpoint(RECOVERY_POINT_CHECKPOINT).get(&at("orders")), Some(&1));

        let new = with_topic(&deleted, 2, "orders", None);
        rig.disk.crash_at(Some(call));
        first.broker.publish(Arc::new(new.clone()));
        let is_over = !rig.disk.is_crashed();
        rig.disk.crash_at(None);
        rig.kill();
        assert_eq!(rig.try_start(&new).unwrap().1, [], "crash in call {call}");
        if is_over {
            return;
        }
    }
    panic!("the creation does not end");
}
