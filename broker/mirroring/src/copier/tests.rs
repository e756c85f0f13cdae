// SPDX-License-Identifier: Apache-2.0
//! Runs a copier against a list of batches. The simulation of whole clusters combines these rules with faults.

use odradek_records::{BatchBuilder, BatchOptions};

use super::*;

const DELAY_MS: i64 = 1_000;
const TOMBSTONE_RETENTION_MS: i64 = 100;

/// A batch of the source with two records.
fn batch(base_offset: Offset, value: &str) -> Vec<u8> {
    let mut builder =
        BatchBuilder::new(BatchOptions { base_offset, partition_leader_epoch: 9, ..BatchOptions::default() });
    builder.append(1, None, Some(value.as_bytes()), &[]).append(1, None, None, &[]);
    builder.build().to_vec()
}

struct Leader {
    copier: PartitionCopier,
    log: LocalLog,
    batches: Vec<BatchHeader>,
    /// What the source responds to ListOffsets. `None` is an error.
    settled: Option<Offset>,
    now: MonotonicTime,
}

impl Leader {
    /// A leader whose log has `batch(0, "a")`.
    fn new(state: MirrorState) -> Self {
        let rules = CopyRules {
            state,
            tombstone_retention_ms: TOMBSTONE_RETENTION_MS,
            started_ms: 0,
            synced_ms: None,
            deletion_delay_ms: DELAY_MS,
            failure: None,
            is_warning_stored: false,
        };
        let log = LocalLog {
            log_end: 2,
            high_watermark: 2,
            last_stable_offset: 2,
            has_enough_replicas: true,
            ..LocalLog::default()
        };
        let mut copier = PartitionCopier::new(3, rules, Planted::default());
        copier.on_leader_confirmed(MonotonicTime(i64::MAX));
        let batches = vec![BatchHeader::parse(&batch(0, "a")).unwrap()];
        Self { copier, log, batches, settled: None, now: MonotonicTime(0) }
    }

    fn verified() -> Self {
        let mut leader = Self { settled: Some(2), ..Self::new(MirrorState::Mirroring) };
        leader.respond(&batch(0, "a"), 2);
        assert_eq!(leader.action(), None);
        leader.settled = None;
        leader
    }

    /// A new leader that has to compare its log, which has two more batches, up to offset 102.
    fn after_outage() -> Self {
        let mut leader = Self::verified();
        leader.respond(&[batch(2, "b"), batch(100, "c")].concat(), 102);
        leader.append();
        Self { log: leader.log, batches: leader.batches, ..Self::new(MirrorState::Mirroring) }
    }

    fn action(&mut self) -> Option<CopierAction> {
        match self.copier.next_action(&self.log, true, self.now)? {
            CopierAction::ReadLastBatch(end) => {
                let last = self.batches.iter().rfind(|batch| batch.base_offset < end);
                self.copier.on_last_batch(Ok(last.copied()), self.now);
            }
            CopierAction::AskForHighWatermark => {
                let unavailable = Problem::new(Reason::SourceUnavailable, "not yet");
                self.copier.on_high_watermark(self.settled.ok_or(unavailable), self.now);
            }
            action => return Some(action),
        }
        self.action()
    }

    /// Responds from this log until the comparison has ended.
    fn compare_with(&mut self, source: &[Vec<u8>]) {
        let end_of = |batch: &Vec<u8>| BatchHeader::parse(batch).unwrap().next_offset();
        while let (None, Some(plan)) = (self.action(), self.copier.fetch_plan().filter(|plan| !plan.is_copying())) {
            let first = source.iter().find(|batch| end_of(batch) > plan.offset).unwrap();
            self.respond(first, end_of(source.last().unwrap()));
        }
    }

    fn reasons(&self) -> Vec<Reason> {
        self.copier.problems().map(|problem| problem.reason).collect()
    }

    fn respond_from(&mut self, log_start: Offset, records: &[u8], high_watermark: Offset) {
        assert_eq!(self.action(), None);
        let fetched = self.copier.fetch_plan().unwrap().examine(records, high_watermark);
        self.copier.on_response(
            SourceResponse { high_watermark, log_start, fetched },
            &self.log,
            self.now,
            (self.now, self.now.0),
        );
    }

    fn respond(&mut self, records: &[u8], high_watermark: Offset) {
        self.respond_from(0, records, high_watermark);
    }

    fn out_of_range(&mut self, log_start: Offset) {
        assert_eq!(self.action(), None);
        self.copier.on_out_of_range();
        assert_eq!(self.action(), Some(CopierAction::AskForLogStart));
        self.copier.on_log_start(log_start, self.now);
    }

    fn append(&mut self) {
        let Some(CopierAction::Append(batches)) = self.action() else { panic!("{:?}", self.copier) };
        let end = batches.offsets().end;
        (self.log.log_end, self.log.high_watermark) = (end, end);
        self.batches.extend(batches.headers().filter(|batch| batch.record_count > 0));
        self.copier.on_written(Ok(end), self.now);
    }

    fn report(&mut self) -> PartitionReport {
        self.copier.report(&self.log, self.now)
    }
}

#[test]
fn after_a_lost_connection_the_last_batch_is_compared_again() {
    let mut leader = Leader::verified();
    let plan = leader.copier.fetch_plan().unwrap();
    assert_eq!((plan.offset, plan.last_fetched_epoch), (2, 9));
    leader.respond(&batch(2, "b"), 4);
    leader.append();
    leader.copier.on_error(Problem::new(Reason::SourceUnavailable, "lost"), leader.now);
    leader.now.0 += MIN_BACKOFF_MS;
    leader.respond(&batch(2, "restored"), 4);
    assert_eq!((leader.report().failure, leader.copier.fetch_plan()), (Some(Reason::Diverged), None));
}

#[test]
fn a_compared_batch_above_the_high_watermark_proves_nothing() {
    let mut leader = Leader::new(MirrorState::Mirroring);
    leader.respond(&batch(1 << 50, "a"), 4);
    assert_eq!((leader.reasons(), leader.copier.fetch_plan().map(|plan| plan.is_copying())), (vec![], Some(false)));
}

#[test]
fn a_check_accepts_no_missing_last_batch() {
    let mut leader = Leader::new(MirrorState::Checking(MirrorCheck::Reuse));
    leader.respond(&batch(6, "b"), 8);
    assert_eq!(leader.reasons(), [Reason::Diverged]);
    let mut leader = Leader::new(MirrorState::Checking(MirrorCheck::Reuse));
    leader.out_of_range(2);
    assert_eq!(leader.reasons(), [Reason::Diverged]);
}

#[test]
fn after_compaction_the_last_remaining_batch_is_compared() {
    let (first, later) = (batch(0, "a"), batch(200, "z"));
    for (source, epoch) in [
        (vec![first.clone(), batch(2, "b"), later.clone()], Some(9)),
        (vec![later.clone()], Some(0)),
        (vec![first.clone(), batch(2, "restored"), later.clone()], None),
        (vec![first.clone(), batch(2, "b"), batch(50, "restored"), later.clone()], None),
        (vec![first.clone(), batch(99, "restored"), later.clone()], None),
    ] {
        let mut leader = Leader::after_outage();
        leader.compare_with(&source);
        let next = leader.copier.fetch_plan().map(|plan| (plan.offset, plan.last_fetched_epoch));
        assert_eq!((next, leader.reasons().is_empty()), (epoch.map(|epoch| (102, epoch)), epoch.is_some()));
        // The source says that this epoch has ended below our log end.
        leader.copier.on_diverging_epoch(50, &leader.log, leader.now);
        assert_eq!(leader.reasons(), [if epoch.is_some() { Reason::MayMissDeletions } else { Reason::Diverged }]);
    }
    let mut leader = Leader::after_outage();
    leader.log.open_transactions = 1;
    leader.compare_with(&[first, later]);
    assert_eq!(leader.reasons(), []);
    leader.copier.on_diverging_epoch(50, &leader.log, leader.now);
    assert_eq!(leader.reasons(), [Reason::MissingMarker]);
}

#[test]
fn nothing_is_appended_behind_records_that_could_not_be_compared() {
    let mut leader = Leader::new(MirrorState::Mirroring);
    leader.out_of_range(2);
    // The log start may also lie within a batch.
    leader.respond_from(2, &batch(1, "b"), 3);
    assert_eq!((leader.action(), leader.reasons()), (None, vec![Reason::Blocked]));
    leader.now.0 = DELAY_MS / 10;
    assert_eq!(leader.action(), Some(CopierAction::DeleteBelow(2)));
    leader.log.log_start = 2;
    leader.respond_from(2, &batch(1, "b"), 3);
    assert!(matches!(leader.action(), Some(CopierAction::Append(batches)) if batches.offsets() == (2..3)));
}

#[test]
fn a_high_watermark_counts_once_the_leader_has_settled_and_only_as_of_its_confirmation() {
    let mut leader = Leader::new(MirrorState::Mirroring);
    leader.copier.on_leader_confirmed(MonotonicTime(0));
    leader.respond(&batch(0, "a"), 2);
    leader.respond(&[], 2);
    assert_eq!(leader.report().sync_age_ms, None);
    (leader.now, leader.settled) = (leader.copier.next_wake_up().unwrap(), Some(2));
    leader.respond(&[], 2);
    assert_eq!(leader.report().sync_age_ms, Some(leader.now.0));
    leader.copier.on_leader_confirmed(leader.now);
    leader.respond(&[], 2);
    assert_eq!(leader.report().sync_age_ms, Some(0));
}

#[test]
fn a_shorter_log_is_a_divergence_only_at_a_confirmed_leader() {
    let mut leader = Leader::new(MirrorState::Mirroring);
    leader.copier.on_leader_changed();
    leader.settled = Some(1);
    leader.out_of_range(0);
    assert_eq!(leader.reasons(), [Reason::SourceUnavailable]);
    leader.now.0 += MIN_BACKOFF_MS;
    leader.copier.on_leader_confirmed(leader.now);
    assert_eq!((leader.action(), leader.report().failure), (None, None), "the broker may belong to another cluster");
    leader.respond(&[], 1);
    assert_eq!((leader.action(), leader.reasons()), (None, vec![Reason::Diverged]));
}

#[test]
fn an_offset_outside_the_source_is_skipped_only_if_it_lies_below_the_log_start() {
    let mut leader = Leader::verified();
    leader.out_of_range(2);
    assert_eq!(leader.report().failure, Some(Reason::Diverged));
    let mut leader = Leader::verified();
    leader.out_of_range(7);
    assert!(matches!(leader.action(), Some(CopierAction::Skip(batches)) if batches.offsets() == (2..7)));
}

#[test]
fn only_the_batch_with_the_log_start_is_trimmed() {
    let mut leader = Leader::verified();
    leader.respond(&batch(1, "b"), 3);
    assert_eq!(leader.report().failure, Some(Reason::Diverged));
    let mut leader = Leader::new(MirrorState::Copying);
    (leader.log.log_start, leader.batches) = (2, Vec::new());
    leader.respond(&batch(1, "b"), 3);
    leader.append();
    leader.copier.start_over();
    leader.respond(&batch(1, "b"), 3);
    assert_eq!(leader.copier.fetch_plan().map(|plan| (plan.offset, plan.is_copying())), Some((3, true)));
}

#[test]
fn an_open_transaction_holds_back_the_sync_point_and_the_promotion() {
    let mut leader = Leader::verified();
    leader.respond(&[], 2);
    leader.now.0 = 50;
    leader.respond(&batch(2, "b"), 4);
    leader.append();
    leader.now.0 = 80;
    assert_eq!((leader.report().sync_age_ms, leader.report().complete_for_ms), (Some(80), None));
    leader.log.last_stable_offset = 4;
    assert_eq!((leader.report().sync_age_ms, leader.report().complete_for_ms), (Some(30), Some(0)));
    leader.respond(&[], 3);
    assert_eq!((leader.report().sync_age_ms, leader.report().complete_for_ms), (Some(30), None));
}

#[test]
fn a_batch_above_the_high_watermark_is_fetched_again_at_once() {
    let mut leader = Leader::verified();
    leader.respond(&batch(2, "b"), 2);
    assert_eq!((leader.action(), leader.copier.problems().count()), (None, 0));
    leader.respond(&batch(2, "b"), 4);
    leader.append();
}

#[test]
fn a_high_watermark_that_has_fallen_is_reported() {
    let mut leader = Leader::verified();
    leader.respond(&batch(2, "b"), 9);
    leader.append();
    assert_eq!(leader.copier.silent_problem(leader.now), None);
    leader.respond(&[], 4);
    assert!(leader.copier.silent_problem(leader.now).unwrap().message().contains("from 9 to 4"));
    // A new leader confirms that the source has lost those records.
    leader.copier.start_over();
    leader.settled = Some(4);
    leader.respond(&batch(2, "b"), 4);
    leader.respond(&[], 4);
    assert_eq!((leader.copier.silent_problem(leader.now), leader.report().source_high_watermark), (None, Some(4)));
}

#[test]
fn the_log_start_follows_after_the_delay_even_on_a_full_volume() {
    let mut leader = Leader::verified();
    leader.log.is_volume_full = true;
    leader.respond_from(1, &batch(2, "b"), 4);
    leader.now.0 = DELAY_MS;
    assert_eq!((leader.action(), leader.copier.fetch_plan()), (Some(CopierAction::AskForLogStart), None));
    leader.copier.on_log_start(2, leader.now);
    leader.now = leader.copier.next_wake_up().unwrap();
    assert_eq!(leader.action(), Some(CopierAction::DeleteBelow(1)));
}

#[test]
fn a_late_gap_is_reported_and_stops_an_open_transaction() {
    for (age_ms, open_transactions, expected) in
        [(100, 1, None), (101, 0, Some(Reason::MayMissDeletions)), (101, 1, Some(Reason::MissingMarker))]
    {
        let mut leader = Leader::verified();
        (leader.now.0, leader.log.open_transactions) = (age_ms, open_transactions);
        leader.respond(&batch(6, "b"), 8);
        assert_eq!(leader.copier.problems().last().map(|problem| problem.reason), expected);
    }
}

#[test]
fn a_clock_that_is_far_behind_hides_no_late_gap() {
    let mut leader = Leader::verified();
    leader.log.open_transactions = 1;
    leader.copier.set_rules(CopyRules { started_ms: TOMBSTONE_RETENTION_MS + 1, ..leader.copier.rules.clone() });
    leader.respond(&batch(6, "b"), 8);
    assert_eq!(leader.reasons(), [Reason::MissingMarker]);
}

#[test]
fn nothing_is_appended_until_a_warning_is_stored() {
    let mut leader = Leader::verified();
    leader.now.0 = TOMBSTONE_RETENTION_MS + 1;
    leader.respond(&batch(6, "b"), 8);
    assert_eq!(leader.reasons(), [Reason::Blocked, Reason::MayMissDeletions]);
    assert!(leader.report().may_miss_deletions);

    leader.copier.set_rules(CopyRules { is_warning_stored: true, ..leader.copier.rules.clone() });
    leader.now = leader.copier.next_wake_up().unwrap();
    assert_eq!(leader.action(), None);
    leader.respond(&batch(6, "b"), 8);
    assert!(matches!(leader.action(), Some(CopierAction::Append(_))));
}
