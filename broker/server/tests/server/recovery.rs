// SPDX-License-Identifier: Apache-2.0
//! The recovery of a single log: its progress, and the check of its end.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]
use std::path::PathBuf;
use std::sync::Arc;

use odradek_disk::{Disk, SimulatedDisk};
use odradek_log::{PartitionOffsets, RECOVERY_POINT_CHECKPOINT, write_offset_checkpoint};
use odradek_model::{MonotonicTime, TopicName, TopicPartition, TopicSettings};
use odradek_partition::{Acks, LeaderInput, Leadership};
use odradek_platform::health::Health;
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_replication_tasks::folder::ReplicaFolder;

use crate::support::replica_spec;

const MIB: u64 = 1 << 20;

#[test]
fn bytes_move_within_one_log() {
    let simulated = SimulatedDisk::new(1);
    let path = PathBuf::from("/data");
    simulated.create_dir_all(&path).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(simulated);
    let topic = TopicName::new("t").unwrap();
    let settings = TopicSettings::default();
    let wanted = |is_new| replica_spec(&topic, &settings, is_new);

    let folder = ReplicaFolder::open(Arc::clone(&disk), path.clone()).unwrap();
    let health = Health::default();
    let mut partition = folder.open_partition(&wanted(true), 0, &mut health.recovery(0)).unwrap().partition;
    assert_eq!(health.bytes_recovered(), 0);
    let leadership = Leadership {
        leader_epoch: 0,
        partition_epoch: 0,
        unclean_epoch: 0,
        input: LeaderInput::Producers,
        ended_epoch: None,
        replicas: vec![odradek_model::BrokerId(0)],
        in_sync: vec![odradek_model::BrokerId(0)],
        hand_over: None,
    };
    partition.become_leader(leadership, MonotonicTime(0)).unwrap();
    for _ in 0..40 {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        batch.append(1, None, Some(&vec![7; 200_000]), &[]);
        partition.append(batch.build_validated(), Acks::All, None, 1).unwrap();
    }
    drop(partition);

    // No clean marker: every byte has to be looked at.
    let folder = ReplicaFolder::open(disk, path).unwrap();
    let bytes = folder.bytes_to_recover(&topic, 0);
    assert!(bytes > 7 * MIB);
    health.expect(1, bytes);
    let mut recovery = health.recovery(bytes);
    let report = folder.open_partition(&wanted(false), 2, &mut recovery).unwrap().report;
    assert_eq!((report.log_end_offset, report.truncation), (40, None));
    let within = health.bytes_recovered();
    assert!((bytes - 2 * MIB..=bytes).contains(&within), "{within} of {bytes} were told");
    assert!(health.progress_json().contains("\"logsRecovered\":0,"), "{}", health.progress_json());
    recovery.finish();
    assert_eq!(health.bytes_recovered(), bytes);
    assert!(health.progress_json().contains("\"logsRecovered\":1,"), "{}", health.progress_json());
}

#[test]
fn progress_is_counted_in_steps_and_never_beyond_the_log() {
    let health = Health::default();
    let mut recovery = health.recovery(3 * MIB);
    recovery.advance(100);
    assert_eq!(health.bytes_recovered(), 0);
    recovery.advance(MIB + 5);
    assert_eq!(health.bytes_recovered(), MIB + 5);
    recovery.advance(99 * MIB);
    assert_eq!(health.bytes_recovered(), 3 * MIB);
    recovery.finish();
    assert_eq!(health.bytes_recovered(), 3 * MIB);
}

#[test]
fn an_empty_log_without_a_topic_id_is_damaged_only_if_it_had_records() {
    let (path, topic, settings) = (PathBuf::from("/data"), TopicName::new("t").unwrap(), TopicSettings::default());
    // An interrupted creation, a log that was always empty, a new replica with a former name, and lost records.
    for (end, is_new, is_damaged) in
        [(None, false, false), (Some(0), false, false), (Some(5), true, false), (Some(5), false, true)]
    {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new(1));
        disk.create_dir_all(&path).unwrap();
        let open = |is_new| {
            let spec = replica_spec(&topic, &settings, is_new);
            let folder = ReplicaFolder::open(Arc::clone(&disk), path.clone()).unwrap();
            folder.open_partition(&spec, 0, &mut Health::default().recovery(0)).unwrap().report.damage
        };
        assert_eq!(open(true), None);
        disk.remove_file(&path.join("t-0/partition.metadata")).unwrap();
        if let Some(end) = end {
            let offsets = PartitionOffsets::from([(TopicPartition { topic: topic.clone(), partition: 0 }, end)]);
            write_offset_checkpoint(disk.as_ref(), &path.join(RECOVERY_POINT_CHECKPOINT), &offsets).unwrap();
        }
        assert_eq!(open(is_new).is_some(), is_damaged, "end {end:?}, new: {is_new}");
    }
}
