// SPDX-License-Identifier: Apache-2.0
//! Two replicas of a tiered partition. The test commits the uploads, and keeps the newest footer in place of a bucket.

use std::sync::Arc;

use odradek_model::{
    BackupPhase, BucketPhase, BucketState, LeaderEpoch, LogStart, ObjectEntry, ObjectName, Offset, ProducerIdAndEpoch,
    TieredObjects, TieredPhase, TransactionVersion,
};
use odradek_partition::{
    Acks, DeleteOutcome, HeadState, Isolation, LeaderInput, Leadership, LeadershipError, OffsetSpec, PartitionEffect,
    ReadError, ReadOutcome, RestoreStep, TieredRestart, WaitToken,
};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker, ValidatedBatch};
use proptest::prelude::*;

use crate::harness::{NOW, Replicas, id, plain};

const READ: Isolation = Isolation::ReadCommitted;

struct Tiered {
    replicas: Replicas,
    state: BucketState,
    head: Option<HeadState>,
    leader: i32,
    epoch: LeaderEpoch,
}

/// The first batch of a producer. Three of them fill a segment.
fn first_batch(producer_id: i64, transactional: bool) -> ValidatedBatch {
    let options =
        BatchOptions { producer_id, producer_epoch: 0, base_sequence: 0, transactional, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    builder.append(NOW, None, Some(&[7; 400]), &[]);
    builder.build_validated()
}

impl Tiered {
    /// Broker 0 leads, and has committed this number of records.
    fn new(records: usize) -> Self {
        let mut replicas = Replicas::new(2, plain(1));
        replicas.is_tiered = true;
        // A fenced follower neither joins the ISR nor holds back the high watermark.
        for broker in 0..2 {
            replicas.registered.change(broker, |status| status.fenced = true);
        }
        let state = BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 0,
            log_start: LogStart(0),
            objects: None,
        };
        let mut test = Self { replicas, state, head: None, leader: 0, epoch: -1 };
        test.elect(0);
        test.produce(records);
        test
    }

    fn publish(&mut self) {
        for broker in 0..2 {
            self.replicas.on(broker).set_bucket_state(Some(Arc::new(self.state)), self.epoch);
        }
    }

    /// An unclean election.
    fn elect(&mut self, leader: i32) {
        (self.leader, self.epoch) = (leader, self.epoch + 1);
        self.publish();
        self.replicas.elect(leader, self.epoch, self.epoch, &[leader]);
        self.replicas.on(leader).complete_checkpoint();
    }

    fn append(&mut self, batch: ValidatedBatch) {
        let (appended, _) = self.replicas.on(self.leader).append(batch, Acks::Leader, None, NOW).expect("appended");
        assert_eq!((appended.duplicate, appended.log_start_offset), (false, self.state.log_start.0));
    }

    /// Each record has a producer of its own, so a complete producer state has one entry for each offset.
    fn produce(&mut self, records: usize) {
        for _ in 0..records {
            self.append(first_batch(self.replicas.end(self.leader), false));
        }
    }

    fn upload(&mut self, end: Offset) {
        let (base, leader) = (self.state.tiered_end(), self.replicas.on(self.leader));
        let name =
            ObjectName { generation: 1, base, end, leader_epoch: self.epoch, id: end as u64, previous: base as u64 };
        let (reader, epochs) = (leader.reader(), leader.leader_epochs());
        self.head = Some(HeadState {
            head: name,
            producers: reader.producers_at(end, NOW).expect("known").encode().into(),
            epochs: epochs.entries().to_vec(),
            aborted: reader.aborted_transactions(base, end).expect("readable"),
            last_batch: reader.read(end - 1, 0, Offset::MAX, true).expect("readable").bytes,
        });
        let (head, end_epoch) =
            (ObjectEntry { name, ..ObjectEntry::default() }, epochs.epoch_at(end - 1).expect("known"));
        self.state.objects = Some(TieredObjects { head, end_epoch, ..TieredObjects::default() });
        self.publish();
    }

    /// Deletes as much as the replica allows, and returns its local start.
    fn delete_local(&mut self, broker: i32) -> Offset {
        let partition = self.replicas.on(broker);
        let mut job = partition.start_maintenance().expect("open");
        let mut next = job.start_local_deletion(Offset::MAX, NOW).expect("started");
        while let Some(step) = next {
            next = job.continue_local_deletion(step.run().expect("synced")).expect("continued");
        }
        partition.complete_maintenance(job);
        partition.local_start().0
    }

    fn restore(&mut self, broker: i32) {
        let partition = self.replicas.on(broker);
        for _ in 0..8 {
            match partition.next_restore_step(self.head.as_ref()).expect("no fault") {
                RestoreStep::Checkpoint => partition.complete_checkpoint(),
                RestoreStep::Run(job) => partition.complete_restore(job.run(NOW)).1.expect("restored"),
                RestoreStep::Done(_) => return,
            }
        }
        panic!("the restore does not end");
    }

    fn follow(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.replicas.round(1 - self.leader).result.expect("applied");
        }
    }
}

#[test]
fn a_read_is_deleted_remote_local_or_pending() {
    let mut test = Tiered::new(10);
    test.state.log_start = LogStart(2);
    test.upload(7);
    let earlier = test.replicas.on(0).view(None).expect("leads");
    assert_eq!(earlier.list_offset(OffsetSpec::AtTime(0), READ).expect("found").offset, 2);
    assert_eq!(test.delete_local(0), 7);
    assert_eq!(earlier.read(3, 1, READ, true).expect("in range"), ReadOutcome::Pending);

    let view = test.replicas.on(0).view(None).expect("leads");
    let read = |offset| view.read(offset, 1, READ, true);
    assert!(matches!(read(1), Ok(ReadOutcome::Deleted)));
    assert!(matches!(read(6), Ok(ReadOutcome::Remote(range)) if range.up_to == 7));
    assert!(matches!(read(7), Ok(ReadOutcome::Local(fetched)) if fetched.next_offset == 8));
    assert!(read(11).is_err() && !view.may_block(6, READ) && view.has_all_epochs());
    assert!(matches!(view.read_local(6, 1, READ, true), Err(ReadError::NotLocal)));
    assert!(matches!(view.aborted_transactions(6..7), Err(ReadError::NotLocal)));
    for (spec, offset) in [
        (OffsetSpec::Earliest, 2),
        (OffsetSpec::EarliestLocal, 7),
        (OffsetSpec::LatestTiered, 6),
        (OffsetSpec::EarliestPendingUpload, 7),
    ] {
        let listed = view.list_offset(spec, READ).expect("listed");
        assert_eq!((listed.offset, listed.leader_epoch), (offset, Some(0)), "{spec:?}");
    }

    let lagging = test.replicas.on(1);
    assert_eq!(lagging.replica_view(None).expect("follows").source_of(5, READ), ReadOutcome::Pending);
    assert_eq!(lagging.diverging(5, 0).expect("in range"), None);
}

#[test]
fn only_the_committed_state_deletes_records() {
    let mut test = Tiered::new(10);
    assert_eq!(test.delete_local(0), 0);
    let (leader, token) = (test.replicas.on(0), WaitToken(1));
    assert!(!leader.apply_retention(2 * NOW).expect("applied"));
    leader.advance_log_start(4).expect("ignored");
    assert!(leader.local_start().0 == 0 && leader.wait_deletion(token, 4).is_err());

    test.state.log_start = LogStart(4);
    test.publish();
    let outcome = DeleteOutcome::Deleted { low_watermark: 4 };
    assert_eq!(
        test.replicas.on(0).wait_deletion(token, 4).expect("committed"),
        [PartitionEffect::WakeDeletion { token, outcome }]
    );

    test.state.phase = BucketPhase::Disabled;
    test.publish();
    assert_eq!(test.replicas.on(0).log_start_offset(), 4);
    assert!(test.replicas.on(0).apply_retention(2 * NOW).expect("applied"));
    assert_eq!(test.replicas.on(0).log_start_offset(), 10);
}

#[test]
fn a_follower_with_late_metadata_applies_and_reports_its_leaders_log_start() {
    let mut test = Tiered::new(10);
    test.upload(7);
    test.follow(6);
    for start in [4, 9] {
        test.state = test.state.starting_at(LogStart(start));
        test.replicas.on(0).set_bucket_state(Some(Arc::new(test.state)), test.epoch);
        test.follow(2);
        test.replicas.on(1).complete_checkpoint();
        assert_eq!(test.replicas.plan(1).log_start_offset, start);
        let view = test.replicas.on(1).replica_view(None).expect("follows");
        assert_eq!(view.source_of(start - 1, READ), ReadOutcome::Deleted);
    }
}

#[test]
fn a_switch_off_flushes_all_records_even_if_an_earlier_flush_is_running() {
    for (phase, is_flushing) in
        [TieredPhase::Stopping, TieredPhase::Backfilling].into_iter().flat_map(|phase| [(phase, false), (phase, true)])
    {
        // Both records fit into one segment, so nothing else makes a flush due.
        let mut test = Tiered::new(1);
        let running = is_flushing.then(|| test.replicas.on(0).start_flush().expect("unflushed records"));
        test.produce(1);
        let state = Arc::new(BucketState { phase: BucketPhase::Tiered(phase), generation: 3, ..test.state });
        let leader = test.replicas.on(0);
        assert_eq!(leader.set_bucket_state(Some(Arc::clone(&state)), test.epoch), [PartitionEffect::Flush]);
        if let Some(running) = running {
            assert!(leader.start_flush().is_none());
            assert_eq!(leader.complete_flush(running.run()), [PartitionEffect::Flush]);
        }
        let flush = leader.start_flush().expect("unflushed records");
        assert_eq!(leader.complete_flush(flush.run()), []);
        assert_eq!(leader.recovery_point(), 2);
        assert_eq!(leader.set_bucket_state(Some(state), test.epoch), [], "one flush is enough");
    }
}

#[test]
fn a_backup_allows_no_deletion_and_delays_no_election() {
    let mut test = Tiered::new(10);
    test.state.phase = BucketPhase::Backup(BackupPhase::Uploading);
    test.upload(7);
    assert_eq!(test.delete_local(0), 0);
    assert_eq!(test.replicas.on(0).follower_restart_offset(), None);
    assert!(test.replicas.on(0).apply_retention(2 * NOW).expect("applied"));

    test.elect(1);
    let leader = test.replicas.on(1);
    assert!(leader.view(None).is_ok() && !leader.needs_head() && leader.log_end_offset() == 0);
    assert_eq!(leader.bucket_state(), Some(&Arc::new(test.state)));
}

#[test]
fn a_new_follower_copies_only_the_tail() {
    let mut test = Tiered::new(10);
    test.upload(7);
    test.follow(6);
    let follower = test.replicas.on(1);
    assert_eq!((follower.local_start().0, follower.log_end_offset(), follower.producer_count()), (7, 10, 10));
    assert!(!follower.needs_head());
    assert_eq!(test.replicas.plan(1).log_start_offset, 0);
}

#[test]
fn a_follower_checks_its_leaders_state_and_takes_missing_parts_from_the_head() {
    let mut test = Tiered::new(10);
    test.upload(7);
    let plan = test.replicas.plan(1);
    let bare = TieredRestart { generation: 1, offset: 7, producers: Vec::new().into(), epochs: Vec::new() };
    let follower = test.replicas.on(1);
    assert!(matches!(follower.start_tiered_restart(&plan, TieredRestart { generation: 2, ..bare.clone() }), Ok(None)));
    assert!(follower.start_tiered_restart(&plan, TieredRestart { offset: -1, ..bare.clone() }).is_err());
    let job = follower.start_tiered_restart(&plan, bare).expect("valid").expect("current");
    follower.complete_response(job.run(NOW)).1.expect("restarted");
    test.follow(6);
    test.replicas.restart(1, 10);
    test.elect(1);
    assert!(test.replicas.on(1).waits_to_lead(), "the loss is still known after a restart");
    test.restore(1);
    assert!(!test.replicas.on(1).view(None).expect("leads without the epochs").has_all_epochs());
    test.restore(1);
    let leader = test.replicas.on(1);
    assert_eq!(
        (leader.needs_head(), leader.producer_count(), leader.leader_epochs().epoch_at(0)),
        (false, 10, Some(0))
    );
}

#[test]
fn an_elected_replica_below_the_tiered_end_restarts_there_and_ends_the_open_transactions() {
    let mut test = Tiered::new(1);
    test.follow(2);
    test.upload(1);
    let outdated = test.head.clone();
    for id in [100, 101] {
        test.append(first_batch(id, true));
    }
    for (id, is_commit) in [(100, true), (101, false)] {
        let (producer, version) = (ProducerIdAndEpoch { id, epoch: 0 }, TransactionVersion::V1);
        test.append(BatchBuilder::marker(
            TransactionMarker { producer, coordinator_epoch: 0, is_commit, version },
            NOW,
        ));
    }
    test.upload(3);
    test.elect(1);
    let elected = test.replicas.on(1);
    assert!(matches!(elected.next_restore_step(outdated.as_ref()), Ok(RestoreStep::Done(_))));
    assert!(elected.needs_head() && matches!(elected.replica_view(Some(1)), Err(LeadershipError::NotLeader)));
    assert!(matches!(elected.next_restore_step(test.head.as_ref()), Ok(RestoreStep::Checkpoint)));
    assert_eq!((elected.high_watermark(), elected.checkpointed_high_watermark()), (1, 0));

    test.restore(1);
    let view = test.replicas.on(1).view(Some(1)).expect("leads");
    assert_eq!((view.log_start_offset(), view.local_start().0, view.last_stable_offset()), (0, 3, 5));
    let aborted = view.aborted_transactions(3..5).expect("readable");
    assert_eq!(aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect::<Vec<_>>(), [(101, 2)]);
}

#[test]
fn a_mirror_that_restarts_at_the_tiered_end_leaves_the_markers_to_its_source() {
    let mut test = Tiered::new(1);
    test.follow(2);
    test.append(first_batch(100, true));
    let (producer, version) = (ProducerIdAndEpoch { id: 100, epoch: 0 }, TransactionVersion::V1);
    test.append(BatchBuilder::marker(
        TransactionMarker { producer, coordinator_epoch: 0, is_commit: true, version },
        NOW,
    ));
    test.upload(2);
    test.replicas.input = LeaderInput::Mirror;
    test.elect(1);
    test.restore(1);
    let view = test.replicas.on(1).view(Some(1)).expect("leads");
    assert_eq!((view.log_end_offset(), view.last_stable_offset()), (2, 1));
}

#[test]
fn the_end_of_a_mirror_keeps_the_commits_that_the_head_shows_and_then_clears_the_producers() {
    let mut test = Tiered::new(1);
    test.follow(2);
    test.append(first_batch(100, true));
    let (producer, version) = (ProducerIdAndEpoch { id: 100, epoch: 0 }, TransactionVersion::V1);
    let commit = TransactionMarker { producer, coordinator_epoch: 0, is_commit: true, version };
    test.append(BatchBuilder::marker(commit, NOW));
    test.upload(2);
    test.replicas.ended_epoch = Some(1);
    test.elect(1);
    test.restore(1);
    let leader = test.replicas.on(1);
    assert_eq!((leader.last_stable_offset(), leader.producer_count()), (4, 0));
    assert_eq!(leader.reader().aborted_transactions(2, 4).expect("readable"), []);
}

#[test]
fn an_elected_replica_below_the_log_start_needs_no_object() {
    let mut test = Tiered::new(10);
    test.state.log_start = LogStart(8);
    test.elect(1);
    assert!(test.replicas.on(1).waits_to_lead() && !test.replicas.on(1).needs_head());
    test.restore(1);
    assert_eq!(test.replicas.on(1).view(None).expect("leads").high_watermark(), 8);
}

#[test]
fn only_a_replica_that_may_lead_stores_its_epoch_in_advance() {
    let mut test = Tiered::new(10);
    test.upload(7);
    for (broker, may_lead) in [(0, true), (1, false)] {
        let (replicas, in_sync) = (vec![id(0), id(1)], vec![id(broker)]);
        let leadership = Leadership {
            leader_epoch: 1,
            partition_epoch: 1,
            unclean_epoch: 1,
            input: LeaderInput::Producers,
            ended_epoch: None,
            replicas,
            in_sync,
            hand_over: None,
        };
        assert_eq!(test.replicas.on(broker).start_storing_epoch(&leadership).is_some(), may_lead);
    }
}

#[test]
fn the_uploads_of_a_later_leader_neither_commit_nor_restore_anything() {
    let mut test = Tiered::new(3);
    test.replicas.become_leader(0, 0, 1, &[0, 1]);
    test.produce(3);
    test.upload(6);
    test.produce(1);
    assert_eq!(test.replicas.high_watermark(0), 3);

    test.elect(1);
    test.epoch += 1;
    test.publish();
    test.restore(1);
    assert_eq!((test.replicas.end(1), test.replicas.on(1).leadership().is_some()), (0, false));
}

#[test]
fn an_adoption_replaces_other_records_of_the_same_epoch_on_all_replicas() {
    for (differs, leader) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let (mut original, mut restored) = (Tiered::new(6), Tiered::new(3));
        original.upload(6);
        for offset in 3..9 {
            restored.append(first_batch(if differs { offset + 100 } else { offset }, false));
        }
        restored.follow(10);
        restored.state.objects = original.state.objects.map(|objects| TieredObjects { is_adopted: true, ..objects });
        restored.head = original.head.clone();
        restored.epoch += 1 << 20;
        restored.elect(leader);
        assert_eq!([0, 1].map(|broker| restored.delete_local(broker)), [0, 0]);
        restored.restore(leader);
        restored.produce(1);
        restored.follow(20);
        for broker in 0..2 {
            let partition = restored.replicas.on(broker);
            let offsets = partition.local_start().0..partition.log_end_offset();
            assert_eq!(offsets, if differs { 6..7 } else { 0..10 }, "broker {broker} with leader {leader}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_leader_continues_the_bucket(steps in prop::collection::vec((0..6, 0..2_i32, 1..5_usize), 1..30)) {
        let (mut test, mut uploaded) = (Tiered::new(1), Vec::new());
        for (kind, broker, count) in steps {
            let tiered_end = test.state.tiered_end();
            match kind {
                0 => test.produce(count),
                1 => test.follow(2 * count),
                2 => {
                    test.produce(count);
                    let end = tiered_end + count as Offset;
                    test.upload(end);
                    let epochs = test.replicas.on(test.leader).leader_epochs();
                    uploaded.extend((tiered_end..end).map(|offset| (offset, epochs.epoch_at(offset))));
                }
                3 => prop_assert!(test.delete_local(broker) <= tiered_end),
                4 => test.elect(broker),
                _ => {
                    test.replicas.restart(broker, 0);
                    test.elect(test.leader);
                }
            }
            test.restore(test.leader);
            let leader = test.replicas.on(test.leader);
            prop_assert!(leader.leadership().is_some() && leader.high_watermark() >= test.state.tiered_end());
            prop_assert_eq!((leader.log_start_offset(), leader.producer_count() as Offset), (0, leader.log_end_offset()));
            for (offset, epoch) in &uploaded {
                prop_assert_eq!(leader.leader_epochs().epoch_at(*offset), *epoch);
            }
        }
        test.follow(100);
        prop_assert_eq!(test.replicas.end(0), test.replicas.end(1));
    }
}
