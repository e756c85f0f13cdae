// SPDX-License-Identifier: Apache-2.0
//! Runs a copier against a list of batches. The simulation of whole clusters combines these rules with faults.

use odradek_records::{BatchBuilder, BatchOptions};

use super::*;

const DELAY_MS: i64 = 1_000;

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
    last: Option<BatchHeader>,
    now: MonotonicTime,
}

impl Leader {
    /// A leader whose log has `batch(0, "a")`.
    fn new(state: MirrorState, tombstone_retention_ms: Option<i64>) -> Self {
        let rules = CopyRules {
            state,
            tombstone_retention_ms,
            started_ms: 0,
            synced_ms: None,
            deletion_delay_ms: DELAY_MS,
            failure: None,
        };
        let log = LocalLog {
            log_end: 2,
            high_watermark: 2,
            last_stable_offset: 2,
            has_enough_replicas: true,
            ..LocalLog::default()
        };
        let last = BatchHeader::parse(&batch(0, "a")).ok();
        Self { copier: PartitionCopier::new(3, rules, Planted::default()), log, last, now: MonotonicTime(0) }
    }

    fn verified(tombstone_retention_ms: Option<i64>) -> Self {
        let mut leader = Self::new(MirrorState::Mirroring, tombstone_retention_ms);
        leader.respond(&batch(0, "a"), 2);
        leader
    }

    fn action(&mut self) -> Option<CopierAction> {
        let action = self.copier.next_action(&self.log, true, self.now);
        if action == Some(CopierAction::ReadLastBatch) {
            self.copier.on_last_batch(Ok(self.last), self.now);
            return self.action();
        }
        action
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
        (self.log.log_end, self.log.high_watermark, self.last) = (end, end, batches.headers().last());
        self.copier.on_written(Ok(end), self.now);
    }

    fn report(&mut self) -> PartitionReport {
        self.copier.report(&self.log, self.now)
    }
}

#[test]
fn after_a_lost_connection_the_last_batch_is_compared_again() {
    let mut leader = Leader::verified(None);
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
    for tombstone_retention_ms in [None, Some(1_000)] {
        let mut leader = Leader::new(MirrorState::Mirroring, tombstone_retention_ms);
        leader.respond(&batch(1 << 50, "a"), 4);
        assert_eq!((leader.report().failure, leader.copier.fetch_plan()), (Some(Reason::InvalidRecords), None));
    }
}

#[test]
fn a_missing_last_batch_is_accepted_only_in_a_compacted_topic_and_never_in_a_check() {
    let reuse = MirrorState::Checking(MirrorCheck::Reuse);
    for (state, retention, is_accepted) in
        [(MirrorState::Copying, Some(1), true), (MirrorState::Copying, None, false), (reuse, Some(1), false)]
    {
        let mut leader = Leader::new(state, retention);
        leader.respond(&batch(6, "b"), 8);
        assert_eq!(leader.report().failure.is_none(), is_accepted, "{state:?} {retention:?}");
    }
    let mut leader = Leader::new(reuse, None);
    leader.out_of_range(2);
    assert!(leader.report().failure.is_some());
}

#[test]
fn an_offset_outside_the_source_is_skipped_only_if_it_lies_below_the_log_start() {
    let mut leader = Leader::verified(None);
    leader.out_of_range(2);
    assert_eq!(leader.report().failure, Some(Reason::Diverged));
    let mut leader = Leader::verified(None);
    leader.out_of_range(7);
    assert!(matches!(leader.action(), Some(CopierAction::Skip(batches)) if batches.offsets() == (2..7)));
}

#[test]
fn only_the_batch_with_the_log_start_is_trimmed() {
    let mut leader = Leader::verified(None);
    leader.respond(&batch(1, "b"), 3);
    assert_eq!(leader.report().failure, Some(Reason::Diverged));
    let mut leader = Leader::new(MirrorState::Copying, None);
    (leader.log.log_start, leader.last) = (2, None);
    leader.respond(&batch(1, "b"), 3);
    leader.append();
    leader.copier.start_over();
    leader.respond(&batch(1, "b"), 3);
    assert_eq!(leader.copier.fetch_plan().map(|plan| (plan.offset, plan.is_copying())), Some((3, true)));
}

#[test]
fn a_skipped_gap_that_is_not_deleted_yet_may_end_within_a_batch() {
    let mut leader = Leader::new(MirrorState::Copying, None);
    leader.last = BatchHeader::parse(&BatchBuilder::clearing_record(1, 2)).ok();
    leader.out_of_range(2);
    leader.respond_from(2, &batch(1, "b"), 3);
    assert!(matches!(leader.action(), Some(CopierAction::Append(batches)) if batches.offsets() == (2..3)));
}

#[test]
fn an_open_transaction_holds_back_the_sync_point_and_the_promotion() {
    let mut leader = Leader::verified(None);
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
    let mut leader = Leader::verified(None);
    leader.respond(&batch(2, "b"), 2);
    assert_eq!((leader.action(), leader.copier.problems().count()), (None, 0));
    leader.respond(&batch(2, "b"), 4);
    leader.append();
}

#[test]
fn a_high_watermark_that_has_fallen_is_reported() {
    let mut leader = Leader::verified(None);
    leader.respond(&batch(2, "b"), 9);
    leader.append();
    assert_eq!(leader.copier.silent_problem(leader.now), None);
    leader.respond(&[], 4);
    assert!(leader.copier.silent_problem(leader.now).unwrap().message().contains("from 9 to 4"));
}

#[test]
fn the_log_start_follows_after_the_delay_even_on_a_full_volume() {
    let mut leader = Leader::verified(None);
    leader.log.is_volume_full = true;
    leader.respond_from(1, &batch(2, "b"), 4);
    leader.now.0 = DELAY_MS;
    assert_eq!((leader.action(), leader.copier.fetch_plan()), (Some(CopierAction::AskForLogStart), None));
    leader.copier.on_log_start(2, leader.now);
    leader.now = leader.copier.next_wake_up().unwrap();
    assert_eq!(leader.action(), Some(CopierAction::DeleteBelow(1)));
}

#[test]
fn a_late_gap_in_a_compacted_topic_is_reported_and_stops_an_open_transaction() {
    for (age_ms, open_transactions, expected) in
        [(100, 1, None), (101, 0, Some(Reason::MayMissDeletions)), (101, 1, Some(Reason::MissingMarker))]
    {
        let mut leader = Leader::verified(Some(100));
        (leader.now.0, leader.log.open_transactions) = (age_ms, open_transactions);
        leader.respond(&batch(6, "b"), 8);
        assert_eq!(leader.copier.problems().next().map(|problem| problem.reason), expected);
    }
}
