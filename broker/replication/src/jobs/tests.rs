// SPDX-License-Identifier: Apache-2.0
//! Tests of the jobs on a broker that leads one partition, whose log is on a simulated disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, OpenMode, SimulatedDisk};
use odradek_log::{CleanerOptions, CompletedFlush, FlushHandle, Log, LogError, LogOptions, LogReader, LogSettings};
use odradek_metadata::records::{PartitionRecord, TopicRecord};
use odradek_metadata::{Image, PartitionImage, Record, apply};
use odradek_model::{
    BrokerEpoch, BrokerId, CleanupPolicy, MonotonicTime, NamedPartition, Offset, Timestamp, TopicIdPartition,
    TopicName, TopicPartition, TopicSettings,
};
use odradek_partition::{
    Acks, BrokerStatus, Brokers, CommittedEpochs, LocalBroker, MaintenanceJob, Partition, PartitionEffect,
    PartitionSettings, WaitToken,
};
use odradek_records::{BatchBuilder, BatchOptions};

use super::*;
use crate::{RepairOutcome, ScrubPosition, role_change};

const LOCAL: BrokerId = BrokerId(1);
const NOW_MS: Timestamp = 1_700_000_000_000;
const OPTIONS: CleanerOptions = CleanerOptions { offset_map_bytes: 4_096, hash_secret: [1, 2] };
const RECORDS: Offset = 20;

#[derive(Debug)]
struct NoBrokers;

impl Brokers for NoBrokers {
    fn status(&self, _: BrokerId) -> Option<BrokerStatus> {
        None
    }
}

struct Handle(TopicIdPartition, TopicName, LogReader, FetchEpochs);

impl ReplicaHandle for Handle {
    fn key(&self) -> TopicIdPartition {
        self.0
    }

    fn topic(&self) -> &TopicName {
        &self.1
    }

    fn reader(&self) -> &LogReader {
        &self.2
    }

    fn fetch_epochs(&self) -> &FetchEpochs {
        &self.3
    }
}

struct TestBroker {
    disk: SimulatedDisk,
    image: Arc<Image>,
    partition: Partition,
    replica: Arc<Handle>,
    is_open: bool,
    is_full: bool,
    now: MonotonicTime,
    /// The operations that matter for the order of steps.
    steps: Vec<&'static str>,
}

impl TestBroker {
    /// The log has several segments of committed and fsynced records with one key.
    fn new(cleanup: CleanupPolicy) -> Self {
        let topic = TopicRecord { id: vec![7; 16].into(), name: "t".to_owned(), ..TopicRecord::default() };
        let (topic_id, replicas, isr) = (topic.id.clone(), vec![1], vec![1]);
        let assigned = PartitionRecord { topic_id, replicas, isr, leader: 1, ..PartitionRecord::default() };
        let records: [Record; 2] = [topic.into(), assigned.into()];
        let image = records.iter().fold(Image::empty(), |image, record| apply(&image, 1, record).unwrap());
        let (key, topic, assigned) = image.partitions_on(LOCAL).next().unwrap();
        let settings =
            TopicSettings { cleanup, segment_bytes: 1_000, min_insync_replicas: 1, ..TopicSettings::default() };
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/data")).unwrap();
        let options = LogOptions {
            dir: "/data/t-0".into(),
            topic_id: key.topic,
            settings: LogSettings::new(&settings),
            had_clean_shutdown: false,
            recovery_point: 0,
            log_start_offset: 0,
            expected: None,
            reserve: None,
        };
        let (log, _) = Log::open(Arc::new(disk.clone()), Arc::default(), options, NOW_MS, &mut |_| {}).unwrap();
        let topic_partition = TopicPartition { topic: topic.name.clone(), partition: 0 };
        let local = LocalBroker { id: LOCAL, replica_lag_time_max_ms: 1_000, brokers: Arc::new(NoBrokers) };
        let id = NamedPartition { id: key.topic, topic_partition };
        let mut partition = Partition::new(id, local, PartitionSettings::new(&settings), log, 0);
        partition.change_role(role_change(LOCAL, topic, 0, assigned), None, MonotonicTime(0)).1.unwrap();
        for number in 0..RECORDS {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(NOW_MS, Some(b"key"), Some(&[7; 100]), &[]);
            partition.enqueue(WaitToken(number as u64), batch.build_validated(), Acks::All, None, NOW_MS).unwrap();
            let completed = partition.next_write().unwrap().run();
            drop(partition.complete_write(completed));
        }
        let flushed = partition.start_flush().unwrap().run();
        drop(partition.complete_flush(flushed));
        assert_eq!((partition.high_watermark(), partition.recovery_point()), (RECORDS, RECORDS));
        let reader = partition.reader();
        let replica = Arc::new(Handle(key, topic.name.clone(), reader.clone(), FetchEpochs::new(&reader)));
        let (image, now) = (Arc::new(image), MonotonicTime(0));
        Self { disk, image, partition, replica, is_open: true, is_full: false, now, steps: Vec::new() }
    }

    fn compacted() -> Self {
        Self::new(CleanupPolicy { delete: false, compact: true })
    }

    fn plain() -> Self {
        Self::new(CleanupPolicy { delete: true, compact: false })
    }

    fn take_steps(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.steps)
    }
}

impl LocalReplicas for TestBroker {
    type Replica = Handle;

    fn broker_id(&self) -> BrokerId {
        LOCAL
    }

    fn applied_image(&self) -> Arc<Image> {
        Arc::clone(&self.image)
    }

    fn now(&self) -> MonotonicTime {
        self.now
    }

    fn now_ms(&self) -> Timestamp {
        NOW_MS
    }

    fn find_replica(&self, _: TopicIdPartition) -> Option<Arc<Handle>> {
        self.is_open.then(|| Arc::clone(&self.replica))
    }

    fn all_replicas(&self) -> Vec<Arc<Handle>> {
        self.find_replica(self.replica.0).into_iter().collect()
    }

    fn take_compaction_worklist(&mut self) -> Vec<Arc<Handle>> {
        self.all_replicas()
    }

    fn mark_changed(&mut self, _: &Arc<Handle>) {
        self.steps.push("changed");
    }

    fn inspect<T>(&self, _: &Arc<Handle>, read: impl FnOnce(&Partition) -> T) -> T {
        read(&self.partition)
    }

    fn update<T>(&mut self, _: &Arc<Handle>, change: impl FnOnce(&mut Partition) -> T) -> T {
        change(&mut self.partition)
    }

    fn execute(&mut self, _: &Arc<Handle>, effects: Vec<PartitionEffect>) {
        self.steps.extend(effects.contains(&PartitionEffect::Checkpoint).then_some("request checkpoints"));
    }

    fn borrow_log<T>(&mut self, _: &Arc<Handle>, work: impl FnOnce(&mut MaintenanceJob) -> T) -> Option<T> {
        let mut job = self.partition.start_maintenance()?;
        let done = work(&mut job);
        self.partition.complete_maintenance(job);
        Some(done)
    }

    fn flush_log(&mut self, _: &Arc<Handle>) {
        self.steps.push("flush");
    }

    fn resume_fetch(&mut self, _: &Arc<Handle>) {
        self.steps.push("resume");
    }

    fn restart_fetch(&mut self, _: &Arc<Handle>) {
        self.steps.push("restart");
    }

    fn write_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), DiskError> {
        if self.is_full {
            return self.disk.remove_file(Path::new("/any error will do"));
        }
        self.steps.push(if checkpoint == Checkpoint::Logs { "logs" } else { "high watermarks" });
        Ok(())
    }

    fn damage_events(&self) -> u64 {
        self.replica.2.is_damaged().into()
    }

    fn previous_high_watermark(&self, _: &TopicPartition) -> (Offset, Option<CommittedEpochs>) {
        (0, None)
    }
}

impl ClosingReplicas for TestBroker {
    fn closing_flush(&mut self, _: &Arc<Handle>) -> Option<FlushHandle> {
        self.partition.closing_flush()
    }

    fn flush_volume(&mut self, flushes: &[FlushHandle]) -> Vec<Option<CompletedFlush>> {
        flushes.iter().map(|_| None).collect()
    }

    fn close_each_log(&mut self, replicas: &[Arc<Handle>]) -> Vec<Result<(), LogError>> {
        self.steps.push("close");
        replicas.iter().map(|_| self.partition.close_log()).collect()
    }

    fn has_offline_replicas(&self) -> bool {
        !self.is_open
    }

    fn mark_clean_shutdown(&mut self, _: Option<BrokerEpoch>) -> Result<(), DiskError> {
        self.steps.push("marker");
        Ok(())
    }
}

#[test]
fn the_checkpoints_are_written_before_a_pass_removes_a_record() {
    let (mut broker, mut cleaner) = (TestBroker::compacted(), LogCleaner::new(1_000));
    let size = broker.partition.size_bytes();
    let mut compaction = cleaner.start_pass(&mut broker, OPTIONS).0.unwrap();
    assert_eq!(broker.take_steps(), ["changed", "logs", "high watermarks"]);
    assert_eq!(broker.partition.size_bytes(), size);
    let mut steps = (0..1_000).map(|_| cleaner.run_step(&mut broker, &mut compaction));
    let end = steps.find(|progress| !matches!(progress, CompactionProgress::Running(_)));
    assert_eq!(end, Some(CompactionProgress::Complete));
    assert!(broker.partition.size_bytes() < size);
}

#[test]
fn a_log_is_skipped_for_a_while_after_its_checkpoints_have_failed() {
    let (mut broker, mut cleaner) = (TestBroker::compacted(), LogCleaner::new(1_000));
    for (now, is_full, expected) in
        [(0, true, (false, 1, 1)), (999, false, (false, 0, 1)), (1_000, false, (true, 0, 0))]
    {
        (broker.now, broker.is_full) = (MonotonicTime(now), is_full);
        let (compaction, survey) = cleaner.start_pass(&mut broker, OPTIONS);
        assert_eq!((compaction.is_some(), survey.failures, survey.uncleanable), expected, "at {now}");
    }
}

#[test]
fn the_pass_over_a_closed_replica_is_abandoned() {
    let (mut broker, mut cleaner) = (TestBroker::compacted(), LogCleaner::new(1_000));
    let mut compaction = cleaner.start_pass(&mut broker, OPTIONS).0.unwrap();
    broker.is_open = false;
    assert_eq!(cleaner.run_step(&mut broker, &mut compaction), CompactionProgress::Abandoned);
}

#[test]
fn requested_checkpoints_are_retried_until_they_are_written_or_the_replica_is_gone() {
    let (mut broker, mut requested) = (TestBroker::plain(), RequestedCheckpoints::default());
    let replicas = broker.all_replicas();
    for (is_open, expected) in [(true, vec!["logs", "high watermarks", "resume"]), (false, vec![])] {
        broker.is_full = true;
        requested.write(&mut broker, replicas.clone()).unwrap_err();
        assert_eq!(broker.take_steps(), ["resume"], "a follower that was not truncated fetches meanwhile");
        (broker.is_full, broker.is_open) = (false, is_open);
        requested.write(&mut broker, Vec::new()).unwrap();
        requested.write(&mut broker, Vec::new()).unwrap();
        assert_eq!(broker.take_steps(), expected);
    }
}

#[test]
fn retention_marks_a_replica_as_changed_only_if_it_deletes_a_segment() {
    let mut broker = TestBroker::plain();
    let replica = Arc::clone(&broker.replica);
    assert!(apply_retention(&mut broker, &replica, NOW_MS).unwrap().is_some_and(|due_ms| due_ms > NOW_MS));
    assert!(broker.steps.is_empty());
    apply_retention(&mut broker, &replica, 2 * NOW_MS).unwrap();
    assert_eq!((broker.partition.log_start_offset(), broker.steps[0]), (RECORDS, "changed"));
}

#[test]
fn a_follower_stores_the_log_start_that_its_own_retention_has_raised() {
    let mut broker = TestBroker::plain();
    let replica = Arc::clone(&broker.replica);
    let mut assigned = PartitionImage::clone(broker.image.partition(replica.key()).unwrap());
    (assigned.replicas, assigned.leader, assigned.leader_epoch) = (vec![LOCAL, BrokerId(2)], Some(BrokerId(2)), 1);
    let topic = broker.image.topic_by_id(replica.key().topic).unwrap();
    broker.partition.change_role(role_change(LOCAL, topic, 0, &assigned), None, MonotonicTime(0)).1.unwrap();
    apply_retention(&mut broker, &replica, 2 * NOW_MS).unwrap();
    assert_eq!(broker.steps[..2], ["changed", "request checkpoints"]);
}

#[test]
fn records_count_as_deleted_only_once_the_log_start_is_stored() {
    let mut broker = TestBroker::plain();
    let replica = Arc::clone(&broker.replica);
    let below = |offset: Offset| Deletion {
        replica: Arc::clone(&replica),
        offset: Some(offset),
        token: WaitToken(100 + offset as u64),
    };
    let results = delete_records(&mut broker, &[below(3), below(RECORDS + 1)]);
    assert!(matches!(results[..], [Ok(3), Err(DeletionError::Partition(_))]), "{results:?}");
    assert_eq!(broker.take_steps(), ["changed", "logs"]);
    broker.is_full = true;
    let results = delete_records(&mut broker, &[below(4), below(RECORDS + 1)]);
    assert!(matches!(results[..], [Err(DeletionError::NotStored), Err(DeletionError::Partition(_))]), "{results:?}");
}

#[test]
fn the_marker_of_a_clean_stop_needs_all_logs_and_the_checkpoints() {
    let stop = |prepare: fn(&mut TestBroker)| {
        let mut broker = TestBroker::plain();
        prepare(&mut broker);
        (close_logs(&mut broker).ok(), broker.steps)
    };
    assert_eq!(stop(|_| {}), (Some(true), vec!["close", "logs", "high watermarks", "marker"]));
    assert_eq!(stop(|broker| broker.is_full = true), (None, vec!["close"]));
    let unclean = (Some(false), vec!["close", "logs", "high watermarks"]);
    assert_eq!(stop(|broker| broker.is_open = false), unclean);
    assert_eq!(stop(|broker| drop(broker.partition.fail())), unclean);
}

#[test]
fn damage_that_the_scrubber_finds_starts_a_repair_which_limits_fetching() {
    let (mut broker, mut repairs) = (TestBroker::plain(), Repairs::default());
    let (key, mut scrubber) = (broker.replica.0, LogScrubber::new(None, MonotonicTime(0)));
    let position = ScrubPosition { key, offset: 0 };
    assert!(!scrubber.verify(&mut broker, position, u64::MAX).has_damage);
    assert_eq!(repairs.refresh(&mut broker, BTreeMap::new()).damaged, []);

    let segment = broker.disk.open(Path::new("/data/t-0/00000000000000000000.log"), OpenMode::ReadWrite).unwrap();
    segment.write_at(&[0], 100).unwrap();
    assert!(scrubber.verify(&mut broker, position, u64::MAX).has_damage);
    broker.steps.clear();
    assert_eq!(repairs.refresh(&mut broker, BTreeMap::new()).damaged.len(), 1);
    assert_eq!(
        (broker.take_steps(), broker.replica.3.admit(0), broker.replica.3.admit(1)),
        (vec!["restart"], true, false)
    );

    assert_eq!(repairs.next_action(&mut broker, key), RepairAction::Rewrite(0));
    let outcome = rewrite_segment(&mut broker, key, 0, &mut None).unwrap();
    assert!(matches!(outcome, RepairOutcome::NeedsBatch { offset: 0, .. }), "{outcome:?}");
    assert_eq!(broker.take_steps(), ["changed", "flush"]);
}

#[test]
fn the_scrubber_seals_an_active_segment_whose_deleted_records_are_damaged() {
    let (mut broker, mut scrubber) = (TestBroker::plain(), LogScrubber::new(None, MonotonicTime(0)));
    let replica = Arc::clone(&broker.replica);
    let active_base = || replica.2.segment_spans().last().unwrap().base;
    let base = active_base();
    broker.borrow_log(&replica, |job| job.advance_log_start(base + 1)).unwrap().unwrap();
    let segment = broker.disk.open(Path::new(&format!("/data/t-0/{base:020}.log")), OpenMode::ReadWrite).unwrap();
    segment.write_at(&[0], 100).unwrap();

    let position = ScrubPosition { key: replica.0, offset: 0 };
    assert!(!scrubber.verify(&mut broker, position, u64::MAX).has_damage);
    assert_eq!((active_base(), broker.take_steps()), (RECORDS, vec!["changed", "flush"]));
    assert!(!scrubber.verify(&mut broker, position, u64::MAX).has_damage);
    assert!(broker.take_steps().is_empty());
}

#[test]
fn a_resumed_copy_ends_with_the_removal_of_its_old_directory() {
    let (mut broker, mut repairs) = (TestBroker::plain(), Repairs::default());
    let key = broker.replica.0;
    repairs.resume_copy(&broker, key);
    assert_eq!(
        repairs.next_action(&mut broker, key),
        RepairAction::End { is_repaired: true, has_old_directories: true }
    );
    assert_eq!(repairs.keys(), []);
}

#[test]
fn damage_is_reported_until_a_registration_that_names_it_succeeds() {
    let (mut report, damaged) = (DamageReport::default(), [TestBroker::plain().replica.0]);
    assert_eq!(report.start_registration(), []);
    assert!(report.complete_recovery(damaged.to_vec()));
    assert_eq!(report.complete_registration(), [], "this registration was sent before the recovery ended");
    assert_eq!(report.start_registration(), damaged);
    assert_eq!(report.start_registration(), damaged, "the first attempt has failed");
    assert_eq!(report.complete_registration(), damaged);
    assert_eq!(report.start_registration(), []);
}
