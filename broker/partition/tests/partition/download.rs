// SPDX-License-Identifier: Apache-2.0
//! Two replicas that download a backup. The test builds the objects in place of a bucket.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::{Disk as _, Outage};
use odradek_log::AbortedTransaction;
use odradek_model::{
    BackupPhase, BucketPhase, BucketState, LeaderEpoch, LogStart, ObjectEntry, ObjectName, Offset,
    PARTITION_EPOCH_JUMP, TieredObjects,
};
use odradek_partition::{DownloadStep, DownloadedObject, FollowerStep, LeaderInput, LeadershipError};
use odradek_records::{BatchBuilder, BatchOptions};

use crate::harness::{NOW, Replicas, plain};

const SOURCE_EPOCH: LeaderEpoch = 3;
const MARKER_EPOCH: LeaderEpoch = SOURCE_EPOCH + PARTITION_EPOCH_JUMP;

/// A batch of two records, in a transaction if it has a producer.
fn batch(base_offset: Offset, producer: Option<i64>) -> Bytes {
    let plain = BatchOptions { base_offset, partition_leader_epoch: SOURCE_EPOCH, ..BatchOptions::default() };
    let in_transaction =
        |producer_id| BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, transactional: true, ..plain };
    let mut builder = BatchBuilder::new(producer.map_or(plain, in_transaction));
    builder.append(NOW, None, Some(&[7; 400]), &[]).append(NOW, None, None, &[]);
    builder.build()
}

struct Download {
    replicas: Replicas,
    state: BucketState,
    objects: Vec<DownloadedObject>,
    first_local_epoch: LeaderEpoch,
}

impl Download {
    /// The backup ends at 20, and compaction has removed the offsets 6 to 9 and 14 to 19. The transactions of the producers 1
    /// and 2 are open at the end, and producer 2 aborts later.
    fn new(log_start: Offset, is_adopted: bool) -> Self {
        let abort = AbortedTransaction { producer_id: 2, first_offset: 4, last_offset: 20, last_stable_offset: 10 };
        let object = |base, end, batches: &[Bytes]| DownloadedObject {
            name: ObjectName { generation: 2, base, end, leader_epoch: SOURCE_EPOCH, ..ObjectName::default() },
            batches: batches.concat().into(),
            aborted: vec![abort],
        };
        let objects = vec![
            object(0, 8, &[batch(0, None), batch(2, None), batch(4, Some(2))]),
            object(8, 20, &[batch(10, Some(1)), batch(12, None)]),
        ];
        let head = ObjectEntry { name: objects[1].name, created_ms: NOW, ..ObjectEntry::default() };
        let state = BucketState {
            phase: BucketPhase::Backup(BackupPhase::Restoring),
            generation: 2,
            version: 0,
            log_start: LogStart(log_start),
            objects: Some(TieredObjects { head, end_epoch: -1, is_adopted, ..TieredObjects::default() }),
        };
        let mut test = Self { replicas: Replicas::new(2, plain(1)), state, objects, first_local_epoch: 0 };
        test.publish(BucketPhase::Backup(BackupPhase::Restoring));
        test
    }

    fn publish(&mut self, phase: BucketPhase) {
        let epoch = MARKER_EPOCH + 1 + i32::from(phase == BackupPhase::Uploading);
        for broker in 0..2 {
            self.replicas.on(broker).set_bucket_state(Some(Arc::new(BucketState { phase, ..self.state })), epoch);
        }
        self.replicas.elect(0, epoch, epoch, &[0, 1]);
    }

    /// Returns the number of steps. Each broker has a different clock.
    fn write(&mut self, broker: i32, object: usize) -> usize {
        let (partition, now_ms) = (self.replicas.on(broker), NOW + i64::from(broker));
        for steps in 0..8 {
            match partition.next_download_step(&self.objects[object], self.first_local_epoch) {
                DownloadStep::Checkpoint => partition.complete_checkpoint(),
                DownloadStep::Run(job) => partition.complete_download(job.run(now_ms)).1.expect("written"),
                DownloadStep::Done => return steps,
            }
        }
        panic!("the steps do not end");
    }

    fn download(&mut self) {
        for broker in 0..2 {
            self.write(broker, 0);
            assert!(!self.replicas.on(broker).is_downloaded());
            self.write(broker, 1);
            assert!(self.replicas.on(broker).is_downloaded());
        }
    }

    fn bytes(&mut self, broker: i32) -> Vec<u8> {
        let reader = self.replicas.on(broker).reader();
        let (mut next, mut bytes) = (reader.local_start().0, Vec::new());
        while next < reader.log_end_offset() {
            let slice = reader.read(next, 1 << 20, Offset::MAX, true).expect("readable");
            bytes.extend_from_slice(&slice.bytes);
            next = slice.next_offset;
        }
        bytes
    }
}

#[test]
fn replicas_get_equal_logs_and_no_role_before_the_restore_ends() {
    let mut test = Download::new(0, false);
    test.download();
    assert_eq!(test.bytes(0), test.bytes(1));
    assert!(matches!(test.replicas.on(0).view(Some(MARKER_EPOCH + 1)), Err(LeadershipError::NotLeader)));
    assert_eq!(test.replicas.on(1).next_step(), FollowerStep::Nothing);
    assert!(!test.replicas.on(0).apply_retention(2 * NOW).expect("skipped"));

    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    let batches = test.replicas.batches(0);
    assert_eq!(batches[..6], [2, 4, 6, 12, 14, 20].map(|next| (next, SOURCE_EPOCH)));
    assert_eq!(batches[6..], [(21, MARKER_EPOCH), (22, MARKER_EPOCH)]);
    assert_eq!(test.replicas.on(0).reader().removal_offset(), 20);
    test.replicas.append(0, 1);
    test.replicas.round(1).result.expect("applied");
    assert_eq!(test.replicas.end(1), 23);
}

#[test]
fn open_transactions_end_as_in_the_source_unless_the_head_is_adopted() {
    for (is_adopted, expected) in [(false, vec![2]), (true, vec![1, 2])] {
        let mut test = Download::new(0, is_adopted);
        test.download();
        let partition = test.replicas.on(0);
        let aborted = partition.reader().aborted_transactions(0, 22).expect("readable");
        assert_eq!(aborted.iter().map(|aborted| aborted.producer_id).collect::<Vec<_>>(), expected);
        assert_eq!(partition.last_stable_offset(), 22);
    }
}

#[test]
fn the_log_begins_at_the_log_start_or_with_the_batch_that_contains_it() {
    for (log_start, local_start, end) in [(2, 2, 22), (3, 2, 22), (7, 7, 21), (15, 15, 20)] {
        let mut test = Download::new(log_start, false);
        test.download();
        let partition = test.replicas.on(0);
        assert_eq!((partition.log_start_offset(), partition.local_start().0), (log_start, local_start));
        assert_eq!((partition.high_watermark(), partition.log_end_offset()), (end, end));
    }
}

#[test]
fn a_download_is_durable_and_a_restarted_broker_repeats_it() {
    let mut test = Download::new(3, false);
    test.replicas.each[0].disk.sync_dir(Path::new("/")).expect("the data directory is durable");
    test.download();
    assert_eq!(test.replicas.on(0).recovery_point(), 22);
    test.replicas.each[0].disk.restart(Outage::PowerLossOfAllUnsynced);
    test.replicas.restart(0, 22);
    test.publish(BucketPhase::Backup(BackupPhase::Restoring));
    assert_eq!(test.bytes(0), test.bytes(1));

    let partition = test.replicas.on(0);
    assert_eq!((partition.download_position(), partition.checkpointed_high_watermark()), (Some(3), 22));
    assert!(matches!(partition.next_download_step(&test.objects[0], 0), DownloadStep::Checkpoint));
    assert_eq!((partition.log_end_offset(), partition.checkpointed_high_watermark()), (22, 0));
    test.write(0, 0);
    assert_eq!(test.replicas.end(0), 6);
    test.write(0, 1);
    assert_eq!(test.bytes(0), test.bytes(1));
}

#[test]
fn replicas_give_up_their_roles_when_the_download_begins_again() {
    let mut test = Download::new(0, false);
    test.download();
    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    for broker in 0..2 {
        let partition = test.replicas.on(broker);
        partition.set_bucket_state(Some(Arc::new(test.state)), MARKER_EPOCH + 3);
        assert!(partition.leadership().is_none() && partition.following().is_none() && partition.is_downloaded());
    }
}

#[test]
fn a_refill_replaces_only_a_log_that_ends_below_the_backup() {
    let mut test = Download::new(0, false);
    test.replicas.on(0).begin_refill(7);
    test.write(0, 0);
    // The next election finds a part of the records, and the one after it finds all.
    test.replicas.on(0).begin_refill(9);
    // The backup has gaps, so the log cannot be continued. It stays until each object has been read once.
    for (position, object) in [(5, 0), (8, 1)] {
        assert_eq!(test.replicas.on(0).download_position(), Some(position));
        assert_eq!((test.write(0, object), test.replicas.end(0)), (0, 6));
    }
    assert_eq!(test.replicas.on(0).download_position(), Some(0));
    test.write(0, 0);
    test.replicas.on(0).begin_refill(9);
    test.write(0, 1);
    test.replicas.on(0).begin_refill(11);
    assert!(test.replicas.on(0).is_downloaded() && test.replicas.on(0).refill_epoch() == Some(11));
    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    assert_eq!(test.replicas.batches(0)[6..], [(21, 9), (22, 9)], "the markers have the epoch of their election");
}

impl Download {
    /// Replaces the backup with three objects without gaps, which end at 2, 4 and 6. The second one opens a transaction.
    fn use_whole_objects(&mut self) {
        self.objects = [(0, None), (2, Some(1)), (4, None)]
            .map(|(base, producer)| DownloadedObject {
                name: ObjectName { base, end: base + 2, ..self.objects[0].name },
                batches: batch(base, producer),
                aborted: Vec::new(),
            })
            .into();
        let chain = self.state.objects.as_mut().expect("a chain");
        (chain.head.name, chain.end_epoch) = (self.objects[2].name, SOURCE_EPOCH);
        self.publish(BucketPhase::Backup(BackupPhase::Restoring));
    }
}

#[test]
fn a_refill_continues_a_prefix_of_the_backup_without_its_older_objects() {
    let mut test = Download::new(0, false);
    test.use_whole_objects();
    for broker in 0..2 {
        test.replicas.on(broker).begin_refill(7 + 2 * broker);
        test.write(broker, 0);
        test.write(broker, 1);
    }
    test.replicas.on(0).begin_refill(9);
    assert_eq!((test.write(0, 1), test.replicas.on(0).download_position(), test.replicas.end(0)), (0, Some(4), 4));
    for broker in 0..2 {
        assert_eq!((test.write(broker, 2), test.replicas.on(broker).last_stable_offset()), (1, 7));
        assert!(test.replicas.on(broker).is_downloaded());
    }
    assert_eq!(test.bytes(0), test.bytes(1));
}

#[test]
fn the_backup_of_a_mirror_gets_no_markers_before_a_leader_ends_the_mirror() {
    let mut test = Download::new(0, false);
    // The mirror is failed over between the two downloads.
    for (broker, first_local_epoch) in [(0, LeaderEpoch::MAX), (1, MARKER_EPOCH + 1)] {
        test.first_local_epoch = first_local_epoch;
        test.write(broker, 0);
        test.write(broker, 1);
        assert!(test.replicas.on(broker).is_downloaded());
        assert_eq!(test.replicas.end(broker), 20);
    }
    test.replicas.ended_epoch = Some(MARKER_EPOCH + 1);
    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    let leader = test.replicas.on(0);
    let aborted = leader.reader().aborted_transactions(0, 20).expect("readable");
    assert_eq!((aborted.len(), leader.log_end_offset(), leader.producer_count()), (2, 23, 0));
}

#[test]
fn a_refill_that_is_given_up_aborts_the_transactions_whose_markers_it_has_not_reached() {
    // A mirror fetches these markers from its source.
    for (input, expected) in [(LeaderInput::Producers, &[(1, 4)][..]), (LeaderInput::Mirror, &[])] {
        let mut test = Download::new(0, false);
        test.replicas.input = input;
        test.use_whole_objects();
        test.replicas.on(0).begin_refill(7);
        test.write(0, 0);
        test.write(0, 1);
        test.publish(BucketPhase::Backup(BackupPhase::Uploading));
        let partition = test.replicas.on(0);
        assert!(partition.leadership().is_some());
        let aborted = partition.reader().aborted_transactions(0, 5).expect("readable");
        assert_eq!(
            aborted.iter().map(|aborted| (aborted.producer_id, aborted.last_offset)).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn a_refill_replaces_the_records_of_a_deposed_leader_however_many_they_are() {
    for stale_objects in [1, 3] {
        let mut test = Download::new(0, false);
        test.use_whole_objects();
        let objects = test.objects.clone();
        for object in &mut test.objects {
            let options =
                BatchOptions { base_offset: object.name.base, partition_leader_epoch: 1, ..BatchOptions::default() };
            let mut builder = BatchBuilder::new(options);
            builder.append(NOW, None, None, &[]).append(NOW, None, None, &[]);
            object.batches = builder.build();
        }
        test.replicas.on(0).begin_refill(7);
        for object in 0..stale_objects {
            test.write(0, object);
        }
        let stale = test.bytes(0);

        test.objects = objects;
        test.replicas.on(0).begin_refill(9);
        for object in 0..3 {
            assert_eq!((test.write(0, object), test.bytes(0)), (0, stale.clone()));
        }
        test.replicas.on(1).begin_refill(9);
        for object in 0..3 {
            test.write(0, object);
            test.write(1, object);
        }
        assert!(test.replicas.on(0).is_downloaded());
        assert_eq!(test.bytes(0), test.bytes(1));
    }
}

#[test]
fn a_refill_keeps_a_short_log_with_records_that_are_newer_than_the_backup() {
    let mut test = Download::new(0, false);
    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    test.replicas.append(0, 1);
    let partition = test.replicas.on(0);
    partition.set_bucket_state(Some(Arc::new(test.state)), MARKER_EPOCH + 3);
    partition.begin_refill(MARKER_EPOCH + 3);
    assert!(partition.is_downloaded() && partition.log_end_offset() == 1);
}

#[test]
fn only_the_next_object_of_a_running_restore_is_written() {
    let mut test = Download::new(0, false);
    assert_eq!([1, 0, 0, 1, 0, 1].map(|object| test.write(0, object)), [0, 1, 0, 1, 0, 0]);
    test.publish(BucketPhase::Backup(BackupPhase::Uploading));
    assert_eq!((test.write(1, 0), test.replicas.end(1)), (0, 0));
}
