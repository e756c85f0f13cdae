// SPDX-License-Identifier: Apache-2.0
//! Tests of the decisions that a repair makes on broker 1, for a partition with replicas on brokers 1, 2 and 3.

use odradek_metadata::records::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use odradek_metadata::{LastKnownReplica, Record, apply};
use odradek_model::{EndRecovery, LogPosition};

use super::RepairOutcome::{
    Failed, NoMoreDamage, Progress, SourceDamaged, SourceDiffers, SourceLacks, SourceUnusable, Verified,
};
use super::lost_end::END_REPORT_MS;
use super::*;

const NEEDS_BATCH: RepairOutcome = RepairOutcome::NeedsBatch { offset: 40, segment_end: 50 };

struct Test {
    image: Image,
    partition: PartitionImage,
    condition: LogCondition,
    has_cut_files: bool,
    high_watermark: Offset,
    committed_epochs: Option<CommittedEpochs>,
    tiered_end: Offset,
    backfill_start: Option<Offset>,
    repair: ReplicaRepair,
    now: MonotonicTime,
}

impl Test {
    /// The replica has last fetched in leader epoch 0.
    fn new(leader: i32, isr: &[i32]) -> Self {
        let broker = |id: i32| RegisterBrokerRecord {
            broker_id: id,
            broker_epoch: id.into(),
            incarnation: vec![id as u8; 16].into(),
            directory_id: vec![id as u8; 16].into(),
            ..RegisterBrokerRecord::default()
        };
        let topic = TopicRecord { id: vec![7; 16].into(), name: "t".to_owned(), ..TopicRecord::default() };
        let (topic_id, replicas, isr) = (topic.id.clone(), vec![1, 2, 3], isr.to_vec());
        let partition = PartitionRecord { topic_id, replicas, isr, leader, ..PartitionRecord::default() };
        let records: [Record; 5] =
            [broker(1).into(), broker(2).into(), broker(3).into(), topic.into(), partition.into()];
        let image = records.iter().fold(Image::empty(), |image, record| apply(&image, 1, record).expect("valid"));
        let partition = PartitionImage::clone(image.partitions_on(BrokerId(1)).next().expect("it exists").2);
        let now = MonotonicTime(0);
        Self {
            image,
            partition,
            condition: LogCondition::Damaged,
            has_cut_files: false,
            high_watermark: 100,
            committed_epochs: None,
            tiered_end: 0,
            backfill_start: None,
            repair: ReplicaRepair::new(now),
            now,
        }
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut ReplicaRepair, &RepairFacts<'_>, MonotonicTime) -> T) -> T {
        let Self { image, partition, condition, high_watermark, committed_epochs, tiered_end, repair, now, .. } = self;
        let (condition, high_watermark) = (*condition, *high_watermark);
        call(
            repair,
            &RepairFacts {
                local: BrokerId(1),
                image,
                partition,
                condition,
                damaged_ranges: 1,
                has_cut_files: self.has_cut_files,
                log_start: 0,
                first_damaged: 40,
                high_watermark,
                committed_epochs: *committed_epochs,
                last_fetch_epoch: 0,
                tiered_end: *tiered_end,
                backfill_start: self.backfill_start,
            },
            *now,
        )
    }

    fn next(&mut self) -> RepairStep {
        self.with(ReplicaRepair::next_step)
    }

    /// Whether the replica is reported, and up to which epoch it fetches.
    fn exclusion(&mut self) -> (bool, LeaderEpoch) {
        self.with(|repair, facts, _| (repair.needs_report(facts), repair.max_fetch_epoch(facts)))
    }

    #[track_caller]
    fn run(&mut self, steps: &[(RepairStep, RepairOutcome)]) {
        for (step, outcome) in steps {
            assert_eq!(self.next(), *step);
            self.with(|repair, facts, now| repair.complete(*outcome, facts, now));
        }
    }

    /// An attempt in which the leader, or broker 3 if this broker leads, and then the remaining broker give these answers.
    #[track_caller]
    fn patch_in_vain(&mut self, answers: [RepairOutcome; 2]) {
        let sources = if self.partition.leader == Some(BrokerId(2)) { [2, 3] } else { [3, 2] };
        let [first, second] = sources.map(|source| RepairStep::Fetch { source: BrokerId(source), offset: 40 });
        self.run(&[(RepairStep::Rewrite { from: 0 }, NEEDS_BATCH), (first, answers[0]), (second, answers[1])]);
        self.run(&[(RepairStep::Rewrite { from: 50 }, NoMoreDamage)]);
    }

    fn mark_lost(&mut self) {
        self.partition.isr.retain(|member| member.0 != 1);
        self.partition.lost_logs = vec![BrokerId(1)];
    }
}

fn verify(offset: Offset) -> RepairStep {
    RepairStep::VerifyLeader { leader: BrokerId(2), offset }
}

fn verified(next_offset: Offset, log_end: Offset) -> RepairOutcome {
    Verified { next_offset, log_start: 0, log_end, leader_epoch: 0 }
}

#[test]
fn an_election_is_advised_only_once_all_replicas_have_answered_and_the_new_end_is_reported() {
    let mut test = Test::new(-1, &[]);
    (test.condition, test.repair) = (LogCondition::Intact, ReplicaRepair::copying(test.now));
    test.partition.lost_logs = test.partition.replicas.clone();
    test.run(&[(RepairStep::Extend, RepairOutcome::SourceSilent(BrokerId(3)))]);
    assert_eq!(test.repair.obstacle(), Some(RepairObstacle::EndUnreachable(BrokerId(3))));
    test.now.0 += MAX_BACKOFF_MS;
    let progress = |test: &mut Test| test.with(|repair, facts, _| repair.end_recovery(facts));
    assert_eq!((test.next(), progress(&mut test)), (RepairStep::Extend, EndRecovery::Waiting), "a mere retry");
    test.run(&[(RepairStep::Extend, Progress)]);
    assert_eq!(progress(&mut test), EndRecovery::Running);
    test.run(&[(RepairStep::Extend, SourceLacks)]);
    assert_eq!(test.repair.obstacle(), None);
    test.now.0 += END_REPORT_MS;
    test.run(&[(RepairStep::Extend, SourceLacks)]);
    assert_eq!(test.repair.obstacle(), Some(RepairObstacle::NeedsElection));
}

#[test]
fn beside_an_intact_replica_only_a_log_with_cut_files_grows() {
    for has_cut_files in [true, false] {
        let mut test = Test::new(-1, &[]);
        (test.condition, test.repair) = (LogCondition::Intact, ReplicaRepair::copying(test.now));
        test.has_cut_files = has_cut_files;
        test.mark_lost();
        let left = |id| LastKnownReplica { broker: BrokerId(id), left_at: LogPosition::default(), was_leader: true };
        test.partition.last_known_isr = vec![left(2), left(1)];
        let progress = |test: &mut Test| test.with(|repair, facts, _| repair.end_recovery(facts));
        // The controller gets the time to elect a leader before an administrator is asked.
        for obstacle in [None, Some(RepairObstacle::NeedsElection)] {
            if has_cut_files {
                test.run(&[(RepairStep::Extend, SourceLacks)]);
            }
            assert_eq!((test.next(), test.repair.obstacle()), (RepairStep::Wait, obstacle));
            assert_eq!(progress(&mut test), EndRecovery::Finished);
            test.now.0 += END_REPORT_MS;
        }
        test.partition.partition_epoch += 1;
        assert_eq!(progress(&mut test), EndRecovery::Running);
    }
}

#[test]
fn a_log_is_not_replaced_if_the_leader_has_other_records_at_its_committed_offsets() {
    for (log_start, leader_epoch, is_replaced) in
        [(0, 3, true), (0, 4, false), (99, 4, false), (100, 4, false), (100, -1, true)]
    {
        let mut test = Test::new(2, &[2, 3]);
        test.committed_epochs = Some(CommittedEpochs::new(3, [None; 2], false));
        test.patch_in_vain([SourceDiffers, SourceDiffers]);
        test.run(&[(verify(99), Verified { next_offset: 200, log_start, log_end: 200, leader_epoch })]);
        let expected = if is_replaced { verify(0) } else { RepairStep::Wait };
        assert_eq!((test.next(), test.repair.state() == RepairState::NoIntactCopy), (expected, !is_replaced));
    }
    let mut test = Test::new(2, &[2, 3]);
    (test.committed_epochs, test.partition.unclean_epoch) = (Some(CommittedEpochs::new(3, [None; 2], false)), 4);
    test.patch_in_vain([SourceDiffers, SourceDiffers]);
    assert_eq!(test.next(), verify(0), "an unclean election has given the records up");
}

#[test]
fn a_shorter_log_is_copied_only_if_the_records_may_be_given_up() {
    let epochs = |confirmed_in, allows_loss| Some(CommittedEpochs { written_in: 3, confirmed_in, allows_loss });
    for (committed_epochs, unclean_epoch, is_first_leader, is_replaced) in [
        (epochs(3, false), 4, true, true),
        (epochs(3, true), 4, false, true),
        // The winner of the election had the record, so this leader has lost it in another way.
        (epochs(4, false), 4, false, false),
        // An intact follower would give it up too, since the topic allows that.
        (epochs(4, true), 4, false, true),
        (epochs(3, true), 0, false, true),
        (None, 4, true, true),
        (None, 2, true, false),
    ] {
        let mut test = Test::new(2, &[2]);
        let leader_epoch = if is_first_leader { 4 } else { 5 };
        (test.committed_epochs, test.partition.leader_epoch) = (committed_epochs, leader_epoch);
        (test.partition.recovering, test.partition.unclean_epoch, test.partition.leader_since) =
            (is_first_leader, unclean_epoch, leader_epoch);
        test.mark_lost();
        test.patch_in_vain([SourceDiffers, SourceDiffers]);
        if committed_epochs.is_some_and(|epochs| epochs.must_be_kept(unclean_epoch)) {
            // The leader's last epoch is the same, so only the length of its log shows the loss.
            test.run(&[(verify(99), Verified { next_offset: 99, log_start: 0, log_end: 99, leader_epoch: 3 })]);
        }
        test.run(&[(verify(0), Verified { next_offset: 99, log_start: 0, log_end: 99, leader_epoch: 0 })]);
        let is_behind = test.repair.obstacle() == Some(RepairObstacle::LeaderBehind(BrokerId(2)));
        assert_eq!((test.next() == RepairStep::ReplaceLog, is_behind), (is_replaced, !is_replaced));
    }
}

#[test]
fn a_follower_fetches_until_it_has_left_the_isr_and_again_once_it_is_intact() {
    let mut test = Test::new(2, &[1, 2, 3]);
    assert_eq!((test.next(), test.exclusion()), (RepairStep::Wait, (true, 0)));
    test.mark_lost();
    assert_eq!((test.next(), test.exclusion()), (RepairStep::Rewrite { from: 0 }, (false, -1)));
    test.condition = LogCondition::Intact;
    assert_eq!((test.next(), test.exclusion()), (RepairStep::Done, (false, LeaderEpoch::MAX)));
}

#[test]
fn a_log_is_replaced_only_after_the_leader_is_verified_and_in_a_new_epoch() {
    let mut test = Test::new(2, &[2, 3]);
    test.patch_in_vain([SourceDiffers, SourceDiffers]);
    test.run(&[(verify(0), verified(99, 99))]);
    assert_eq!((test.next(), test.repair.state()), (RepairStep::Wait, RepairState::Waiting), "the leader is behind");

    test.now.0 += MIN_BACKOFF_MS;
    test.patch_in_vain([SourceDiffers, Failed]);
    test.run(&[(verify(0), verified(60, 100))]);
    test.run(&[(verify(60), verified(100, 200))]);
    assert_eq!((test.next(), test.exclusion()), (RepairStep::Wait, (true, -1)));
    test.mark_lost();
    assert_eq!(test.next(), RepairStep::Wait, "the leader still knows the old log end");
    assert_eq!(test.exclusion(), (false, 0), "only a return to the ISR leads to a new epoch");
    test.partition.leader_epoch = 1;
    test.run(&[(RepairStep::ReplaceLog, Progress)]);

    test.condition = LogCondition::Intact;
    test.partition.isr = vec![BrokerId(1)];
    assert_eq!(test.next(), RepairStep::Wait, "after an unclean election the old directory may have the last copy");
    test.partition.isr.push(BrokerId(2));
    assert_eq!(test.next(), RepairStep::Done);
}

#[test]
fn a_replica_rejoins_with_its_damage_only_if_all_members_of_the_isr_lack_the_records() {
    let mut test = Test::new(2, &[2, 3]);
    for (answer, state, max_fetch_epoch) in [
        (Failed, RepairState::Waiting, -1),
        (SourceLacks, RepairState::NoIntactCopy, LeaderEpoch::MAX),
        (Failed, RepairState::NoIntactCopy, LeaderEpoch::MAX),
        (SourceDiffers, RepairState::Waiting, -1),
        (SourceUnusable, RepairState::Waiting, LeaderEpoch::MAX),
    ] {
        test.patch_in_vain([SourceLacks, answer]);
        test.run(&[(verify(0), SourceLacks)]);
        assert_eq!((test.next(), test.repair.state(), test.exclusion().1), (RepairStep::Wait, state, max_fetch_epoch));
        test.now.0 += MAX_BACKOFF_MS;
    }
}

#[test]
fn the_last_in_sync_replica_stays_leader_unless_only_uncommitted_records_are_lost() {
    let mut test = Test::new(1, &[1]);
    test.partition.elr = vec![BrokerId(2)];
    test.patch_in_vain([SourceLacks, SourceLacks]);
    assert_eq!((test.repair.state(), test.exclusion().0), (RepairState::NoIntactCopy, false));
    test.high_watermark = 40;
    assert!(test.exclusion().0);
}

#[test]
fn an_offline_winner_of_an_unclean_election_resigns_once_an_intact_replica_is_active() {
    let mut test = Test::new(1, &[1]);
    test.condition = LogCondition::Offline;
    assert!(!test.exclusion().0, "a leader with all committed records stays");
    (test.partition.recovering, test.partition.unclean_epoch) = (true, test.partition.leader_since);
    assert!(test.exclusion().0);
    test.partition.lost_logs = vec![BrokerId(2), BrokerId(3)];
    assert!(!test.exclusion().0);
}

#[test]
fn the_bucket_supplies_what_no_replica_has_and_its_failure_proves_nothing() {
    let mut test = Test::new(1, &[1]);
    test.tiered_end = 41;
    let ask = |source| (RepairStep::Fetch { source: BrokerId(source), offset: 40 }, SourceLacks);
    for outcome in [Progress, Failed] {
        test.run(&[(RepairStep::Rewrite { from: 0 }, NEEDS_BATCH), ask(3), ask(2)]);
        test.run(&[(RepairStep::FetchRemote { offset: 40 }, outcome)]);
    }
    test.run(&[(RepairStep::Rewrite { from: 50 }, NoMoreDamage)]);
    assert_eq!(test.repair.state(), RepairState::Waiting);

    let mut test = Test::new(1, &[1]);
    test.tiered_end = 40;
    test.patch_in_vain([SourceLacks, SourceLacks]);
    assert_eq!(test.repair.state(), RepairState::NoIntactCopy, "the batch was not uploaded");
}

#[test]
fn a_replica_outside_the_isr_keeps_no_damaged_replica_out_and_causes_no_alarm() {
    let third = BrokerId(3);
    for (answer, obstacle) in
        [(Failed, RepairObstacle::Unreachable(third)), (SourceDiffers, RepairObstacle::IntactFollower(third))]
    {
        let mut test = Test::new(2, &[2]);
        test.patch_in_vain([SourceDamaged { until: 45 }, answer]);
        test.run(&[(verify(0), SourceDamaged { until: 1 })]);
        assert_eq!((test.repair.obstacle(), test.exclusion().1), (Some(obstacle), LeaderEpoch::MAX));
    }
}

#[test]
fn only_offsets_that_stay_damaged_on_all_replicas_count_as_lost() {
    let mut test = Test::new(1, &[1]);
    for lost in [None, Some(40..42)] {
        test.patch_in_vain([SourceDamaged { until: 42 }, SourceDamaged { until: 48 }]);
        assert_eq!(test.repair.lost_offsets(), lost);
        test.now.0 += LOSS_CONFIRMATION_MS;
    }
}

#[test]
fn a_directory_that_cannot_be_written_is_replaced_unless_only_space_is_lacking() {
    for (is_shortage, next) in [(true, RepairStep::Wait), (false, verify(0))] {
        let mut test = Test::new(2, &[2, 3]);
        test.run(&[(RepairStep::Rewrite { from: 0 }, RepairOutcome::VolumeFailed { is_shortage })]);
        assert_eq!(test.next(), next);
    }
}

#[test]
fn a_log_is_not_replaced_while_the_leader_has_yet_to_backfill_its_records() {
    // The switch comes before or after the verification of the leader's log.
    for (before, after, expected) in
        [(Some(0), 0, RepairStep::Wait), (None, 0, RepairStep::Wait), (Some(60), 60, RepairStep::ReplaceLog)]
    {
        let mut test = Test::new(2, &[2, 3]);
        test.mark_lost();
        (test.partition.leader_epoch, test.backfill_start) = (1, before);
        test.patch_in_vain([SourceDiffers, SourceDiffers]);
        test.run(&[(verify(0), Verified { next_offset: 100, log_start: 60, log_end: 100, leader_epoch: 0 })]);
        test.backfill_start = Some(after);
        assert_eq!(test.next(), expected);
    }
}
