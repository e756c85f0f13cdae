// SPDX-License-Identifier: Apache-2.0
//! Elections between replicas whose logs differ. A log is written as the leader epoch of each of its records.

use super::journal::Journal;
use super::{DONE, check, write};
use crate::*;

fn describe(records: &[i32], start: i64, leader_epoch: i32) -> LogEpochs {
    let mut ends: Vec<EpochOffset> = Vec::new();
    for (&epoch, offset) in records.iter().zip(1..).skip(start as usize) {
        ends.retain(|end| end.leader_epoch != epoch);
        ends.push(EpochOffset { leader_epoch: epoch, offset });
    }
    ends.push(EpochOffset { leader_epoch, offset: i64::MAX });
    LogEpochs { start, ends }
}

/// Loads from a new coordinator, as the leader of a log that has deleted the records below `start`.
fn elect(journal: &mut Journal, records: &[i32], start: i64, leader_epoch: i32) -> Loaded {
    journal.fail_over();
    let Ok(Outcome::Summary(stored)) = journal.ask(Operation::Read) else { panic!("the state exists") };
    let offset = records.partition_point(|epoch| *epoch <= stored.leader_epoch) as i64;
    let epoch_end = Some(EpochOffset { leader_epoch: stored.leader_epoch, offset });
    let result = journal.ask(Operation::Load { leader_epoch, epoch_end, log: describe(records, start, leader_epoch) });
    let Ok(Outcome::Loaded(loaded)) = result else { panic!("{result:?}") };
    loaded
}

/// The leader of epoch 3 gets to offset 6, by workers or by a reset. Returns where the leader of epoch 4 continues.
fn start_after_election(bug: Option<PlantedBug>, is_reset: bool, before: &[i32], after: &[i32]) -> i64 {
    let (mut journal, _) =
        Journal::loaded(ShareStateSettings { planted: planted::Planted { bug }, ..Default::default() });
    let operation = if is_reset {
        let start = EpochOffset { leader_epoch: 3, offset: 6 };
        Operation::Initialize { state_epoch: 2, start, log: describe(before, 0, 3) }
    } else {
        write(elect(&mut journal, before, 0, 3).writer, 1, 6, &[])
    };
    assert_eq!(journal.ask(operation), DONE);
    elect(&mut journal, after, 0, 4).state.start_offset
}

#[test]
fn the_state_is_cut_exactly_where_the_logs_diverge() {
    for (before, after, common) in [
        // Two unclean elections, there and back, without a common record.
        (vec![], vec![2, 2, 2], 0),
        // One unclean election of a replica with an uncommitted tail.
        (vec![0, 0], vec![0, 0, 0, 0], 2),
        // Each log has an epoch that the other one lacks.
        (vec![0, 0, 2, 2], vec![0, 1, 1, 1], 1),
    ] {
        for is_reset in [false, true] {
            assert_eq!(start_after_election(None, is_reset, &before, &after), common);
            assert!(start_after_election(Some(PlantedBug::StateCutAtOneEpoch), is_reset, &before, &after) > common);
        }
    }
    assert_eq!(start_after_election(None, false, &[0, 2], &[0, 2, 3, 3, 3, 3, 3]), 6);
}

#[test]
fn clean_elections_repeat_no_job_whatever_retention_has_deleted() {
    check(&[], |journal, _| {
        let writer = elect(journal, &[], 0, 1).writer;
        assert_eq!(journal.ask(write(writer, 1, 3, &[])), DONE);
        for leader_epoch in 2..40 {
            assert_eq!(elect(journal, &[1; 3], 3, leader_epoch).state.start_offset, 3);
        }
        assert_eq!(elect(journal, &[1; 3], 0, 40).state.start_offset, 3);
    });
}

#[test]
fn a_load_without_epochs_leaves_no_outdated_history() {
    check(&[], |journal, _| {
        elect(journal, &[], 0, 1);
        let writer = journal.load(2, 1).writer;
        assert_eq!(journal.ask(write(writer, 1, 3, &[])), DONE);
        assert_eq!(elect(journal, &[1, 2, 2], 0, 3).state.start_offset, 3);
    });
}

#[test]
fn accepted_jobs_stay_finished_if_the_next_leader_has_missed_a_trim() {
    check(&[], |journal, _| {
        let writer = elect(journal, &[], 0, 1).writer;
        let accepted = StoredRange { state: RangeState::Finished, ..StoredRange::undelivered(1, 2) };
        assert_eq!(journal.ask(write(writer, 1, 0, &[StoredRange::undelivered(0, 0), accepted])), DONE);
        elect(journal, &[1; 3], 3, 2);
        assert_eq!(elect(journal, &[1; 3], 0, 3).state.end_offset, 3);
    });
}
