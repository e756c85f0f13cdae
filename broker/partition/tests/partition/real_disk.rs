// SPDX-License-Identifier: Apache-2.0
//! A replica on a real disk: records are appended, read, found and flushed, and are there after a restart.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::RealDisk;
use odradek_log::{Log, LogOptions, LogSettings, SegmentCache};
use odradek_model::{
    BrokerId, MonotonicTime, NamedPartition, Offset, TopicId, TopicName, TopicPartition, TopicSettings,
};
use odradek_partition::{
    Acks, AppendError, Isolation, LeaderInput, Leadership, LocalBroker, OffsetSpec, Partition, PartitionEffect,
    PartitionSettings, ProduceOutcome, ProduceWait, ReadError, WaitToken,
};
use odradek_records::{
    BatchBuilder, BatchOptions, Batches, Compression, ProduceRules, ValidatedBatch, validate_produced,
};

use crate::harness::{NOW, log_options};

const READ: Isolation = Isolation::ReadUncommitted;

fn open(dir: &Path, settings: &TopicSettings, clean: bool, recovery_point: Offset) -> Partition {
    let topic = TopicName::new("orders").expect("a name");
    let id = NamedPartition { id: TopicId::ZERO, topic_partition: TopicPartition { topic, partition: 0 } };
    let options = LogOptions {
        dir: dir.join("orders-0"),
        topic_id: id.id,
        had_clean_shutdown: clean,
        recovery_point,
        ..log_options(LogSettings::new(settings))
    };
    let cache = Arc::new(SegmentCache::new(16, 1 << 20));
    let (log, _) = Log::open(Arc::new(RealDisk), cache, options, NOW, &mut |_| {}).expect("opens");
    Partition::new(id, LocalBroker::alone(BrokerId(1)), PartitionSettings::new(settings), log, 0)
}

fn become_leader(partition: &mut Partition, leader_epoch: i32) -> Vec<PartitionEffect> {
    let alone = vec![BrokerId(1)];
    let leadership = Leadership {
        leader_epoch,
        partition_epoch: leader_epoch,
        unclean_epoch: 0,
        input: LeaderInput::Producers,
        ended_epoch: None,
        replicas: alone.clone(),
        in_sync: alone,
        hand_over: None,
    };
    partition.become_leader(leadership, MonotonicTime(0)).expect("leads")
}

/// A valid batch, as a client sends it.
fn produced(compression: Compression, sequence: i32, records: usize, timestamp: i64) -> ValidatedBatch {
    let options = BatchOptions { compression, ..BatchOptions::idempotent(77, 0, sequence) };
    let mut builder = BatchBuilder::new(options);
    for record in 0..records {
        builder.append(timestamp, Some(format!("{sequence}+{record}").as_bytes()), Some(&[7; 100]), &[]);
    }
    let sent: Bytes = builder.build();
    validate_produced(&sent, &ProduceRules::new(&TopicSettings::default(), 12), NOW, &mut 0).expect("accepted")
}

fn offsets(records: &[u8]) -> Vec<Offset> {
    Batches::new(records)
        .map(|batch| {
            let batch = batch.expect("whole");
            batch.verify().expect("undamaged");
            batch.header.base_offset
        })
        .collect()
}

#[test]
fn produced_records_are_read_and_found_also_after_a_restart() {
    let dir = tempfile::tempdir().expect("a folder");
    let settings = TopicSettings::default();
    let mut partition = open(dir.path(), &settings, false, 0);
    become_leader(&mut partition, 1);
    let mut sequence = 0;
    for (number, compression) in Compression::ALL.into_iter().enumerate() {
        let batch = produced(compression, sequence, 10, NOW + number as i64 * 10);
        let (appended, _) = partition.append(batch, Acks::All, None, NOW).expect("appended");
        assert_eq!((appended.base_offset, appended.last_offset), (i64::from(sequence), i64::from(sequence) + 9));
        sequence += 10;
    }
    let (again, effects) =
        partition.append(produced(Compression::Zstd, 40, 10, NOW + 40), Acks::All, None, NOW).expect("known");
    assert!(again.duplicate && effects.is_empty());
    assert_eq!((again.base_offset, again.next_offset()), (40, 50));
    let gap = partition.append(produced(Compression::None, 60, 1, NOW), Acks::All, None, NOW).expect_err("a gap");
    assert!(matches!(
        gap,
        AppendError::Log(odradek_log::AppendError::OutOfOrderSequence { found: 60, expected: 50, .. })
    ));

    let check = |partition: &Partition, epoch| {
        let view = partition.view(Some(epoch)).expect("leads");
        assert_eq!(offsets(&view.read_local(0, 1 << 20, READ, true).expect("read").records), [0, 10, 20, 30, 40]);
        assert_eq!(offsets(&view.read_local(25, 1, READ, true).expect("read").records), [20]);
        assert!(view.read_local(25, 1, READ, false).expect("read").records.is_empty());
        assert!(view.read_local(50, 1, READ, true).expect("read").records.is_empty());
        assert!(matches!(
            view.read_local(51, 1, READ, true),
            Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { end: 50, .. }))
        ));
        let list = |spec| view.list_offset(spec, READ).expect("listed");
        assert_eq!((list(OffsetSpec::Earliest).offset, list(OffsetSpec::Latest).offset), (0, 50));
        let found = list(OffsetSpec::AtTime(NOW + 11));
        assert_eq!((found.offset, found.timestamp, found.leader_epoch), (20, NOW + 20, Some(1)));
        assert_eq!(list(OffsetSpec::MaxTimestamp).offset, 40);
        assert_eq!(list(OffsetSpec::AtTime(NOW + 41)).offset, -1);
    };
    check(&partition, 1);
    partition.close();
    partition.close_log().expect("closed");

    let mut partition = open(dir.path(), &settings, true, 50);
    assert_eq!(partition.high_watermark(), 0, "unknown before the replica leads");
    become_leader(&mut partition, 2);
    assert_eq!(partition.high_watermark(), 50);
    check(&partition, 2);
    assert_eq!(partition.epoch_end(1, Some(2)), Ok(Some((1, 50))));
    // The producer's state was recovered with the log.
    let (again, _) =
        partition.append(produced(Compression::Zstd, 40, 10, NOW + 40), Acks::All, None, NOW).expect("known");
    assert!(again.duplicate);
    partition.append(produced(Compression::None, 50, 1, NOW), Acks::All, None, NOW).expect("goes on");
}

#[test]
fn with_flush_messages_1_a_record_is_acknowledged_after_its_flush() {
    let dir = tempfile::tempdir().expect("a folder");
    let settings = TopicSettings { flush_messages: Some(1), ..TopicSettings::default() };
    let mut partition = open(dir.path(), &settings, false, 0);
    become_leader(&mut partition, 1);
    let (appended, effects) =
        partition.append(produced(Compression::None, 0, 3, NOW), Acks::All, None, NOW).expect("appended");
    assert_eq!(effects, [PartitionEffect::Flush]);
    assert_eq!(partition.wait_produce(WaitToken(1), appended.next_offset()), Ok(ProduceWait::Registered));
    assert!(partition.view(None).expect("leads").read_local(0, 1 << 20, READ, true).expect("read").records.is_empty());
    let job = partition.start_flush().expect("unflushed records");
    let result = job.run();
    let outcome = ProduceOutcome::Committed;
    assert_eq!(partition.complete_flush(result), [PartitionEffect::WakeProduce { token: WaitToken(1), outcome }]);
    assert_eq!((partition.high_watermark(), partition.recovery_point()), (3, 3));
    assert!(partition.start_flush().is_none(), "nothing is unflushed");
}

#[test]
fn retention_deletes_committed_records_and_reads_of_them_are_out_of_range() {
    let dir = tempfile::tempdir().expect("a folder");
    let settings = TopicSettings { retention_ms: Some(1_000), ..TopicSettings::default() };
    let mut partition = open(dir.path(), &settings, false, 0);
    become_leader(&mut partition, 1);
    partition.append(produced(Compression::None, 0, 3, NOW), Acks::All, None, NOW).expect("appended");
    assert!(!partition.apply_retention(NOW + 1_000).expect("kept"));
    assert!(partition.apply_retention(NOW + 1_002).expect("gone"));
    assert_eq!((partition.log_start_offset(), partition.log_end_offset()), (3, 3));
    let view = partition.view(None).expect("leads");
    assert!(matches!(
        view.read_local(2, 1 << 20, READ, true),
        Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { start: 3, .. }))
    ));
}

#[test]
fn new_topic_settings_keep_the_brokers_own_settings() {
    let dir = tempfile::tempdir().expect("a folder");
    let log_settings = LogSettings { producer_id_expiration_ms: 1_000, ..LogSettings::default() };
    let options = LogOptions { dir: dir.path().join("orders-0"), ..log_options(log_settings) };
    let (mut log, _) = Log::open(Arc::new(RealDisk), Arc::default(), options, NOW, &mut |_| {}).expect("opens");
    let settings = TopicSettings { retention_ms: Some(5), ..TopicSettings::default() };
    log.set_topic_settings(&settings);
    assert_eq!((log.settings().retention_ms, log.settings().producer_id_expiration_ms), (Some(5), 1_000));
}
