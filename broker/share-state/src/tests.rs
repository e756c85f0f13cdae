// SPDX-License-Identifier: Apache-2.0
//! Scenarios for the share coordinator. Each scenario also runs with the planted bugs that it is meant to detect.

mod divergence;
mod journal;
mod property;

use std::panic::catch_unwind;

use odradek_coordinator::{AppendError, CoordinatorMachine};
use odradek_model::Account;

use self::journal::{Journal, key};
use crate::planted::Planted;
use crate::records::{RecordType, Value, encode_key};
use crate::*;

const DONE: StateResult = Ok(Outcome::Done);

fn initialize(state_epoch: StateEpoch, offset: i64) -> Operation {
    Operation::Initialize { state_epoch, start: EpochOffset { leader_epoch: 0, offset }, log: LogEpochs::default() }
}

fn write(writer: Writer, sequence: i64, start_offset: i64, ranges: &[StoredRange]) -> Operation {
    let change = StateChange {
        start_offset,
        ranges: ranges.into(),
        payer: Payer::default(),
        largest_timestamp: 77,
        dead: 3,
        removed: 0,
    };
    Operation::Write { writer, sequence, change }
}

/// Finishes the odd offsets, which leaves `count` unfinished ranges.
fn alternating(count: i64) -> Vec<StoredRange> {
    (0..count).map(|index| StoredRange::finished(2 * index + 1, 2 * index + 1)).collect()
}

/// The scenario passes, and fails with each of the bugs. It starts with state epoch 1, loaded in leader epoch 0.
fn check(bugs: &[PlantedBug], scenario: fn(&mut Journal, Writer)) {
    let run = |bug| {
        let (mut journal, writer) =
            Journal::loaded(ShareStateSettings { planted: Planted { bug }, ..Default::default() });
        scenario(&mut journal, writer);
    };
    run(None);
    for bug in bugs {
        assert!(catch_unwind(|| run(Some(*bug))).is_err(), "{bug:?} was not found");
    }
}

#[test]
fn only_the_newest_write_of_the_newest_load_is_accepted() {
    check(&[PlantedBug::OldLeaderWriteAccepted], |journal, old| {
        let (first, second) = (journal.load(1, 100).writer, journal.load(1, 100).writer);
        assert_eq!(journal.ask(write(first, 3, 9, &[])), Err(StateError::UnusedLoad { load_id: second.load_id }));
        assert_eq!(journal.ask(write(second, 2, 5, &[])), DONE);
        journal.fail_over();
        assert_eq!(journal.ask(write(old, 3, 9, &[])), Err(StateError::FencedLeaderEpoch));
        assert_eq!(
            journal.ask(Operation::Load { leader_epoch: 0, epoch_end: None, log: LogEpochs::default() }),
            Err(StateError::FencedLeaderEpoch)
        );
        assert_eq!(journal.ask(write(first, 3, 9, &[])), Err(StateError::FencedWriter));
        assert_eq!(journal.ask(write(second, 1, 9, &[])), Err(StateError::FencedWriter));
        assert_eq!(journal.ask(write(second, 2, 5, &[])), DONE);
        assert_eq!(journal.state().start_offset, 5);
    });
}

#[test]
fn state_ahead_of_the_log_is_cut_once_for_each_leader_epoch() {
    check(&[PlantedBug::StateNotCut], |journal, writer| {
        assert_eq!(journal.ask(write(writer, 1, 10, &[StoredRange::finished(20, 29)])), DONE);
        let cut = journal.load(1, 15).state;
        assert_eq!((cut.end_offset, cut.ranges), (15, vec![StoredRange::undelivered(10, 14)]));
        let writer = journal.load(2, 4).writer;
        journal.fail_over();
        assert_eq!((journal.state().start_offset, journal.state().end_offset), (4, 4));
        assert_eq!(journal.ask(write(writer, 1, 50, &[])), DONE);
        let epoch_end = Some(EpochOffset { leader_epoch: 1, offset: 4 });
        journal.ask(Operation::Load { leader_epoch: 2, epoch_end, log: LogEpochs::default() }).unwrap();
        let with_wrong_epoch = journal.ask(Operation::Load { leader_epoch: 3, epoch_end, log: LogEpochs::default() });
        assert_eq!(with_wrong_epoch, Err(StateError::EpochEndNeeded { leader_epoch: 2 }));
        assert_eq!(journal.state().start_offset, 50);
    });
}

#[test]
fn a_start_that_the_log_lost_before_the_first_load_is_cut() {
    check(&[PlantedBug::StateNotCut], |journal, _| {
        assert_eq!(journal.ask(initialize(2, 100)), DONE);
        assert_eq!(journal.load(1, 60).state, ShareState::starting_at(60));
    });
}

#[test]
fn late_operations_of_a_deleted_group_leave_its_successor_alone() {
    check(&[PlantedBug::DeletionForgetsEpoch], |journal, old| {
        assert_eq!(journal.ask(Operation::Delete { state_epoch: 7 }), DONE);
        journal.fail_over();
        assert_eq!(journal.ask(write(old, 1, 99, &[])), Err(StateError::NotInitialized));
        assert_eq!(journal.ask(initialize(7, 0)), Err(StateError::FencedStateEpoch { current: 7 }));
        assert_eq!(journal.ask(initialize(8, 5)), DONE);
        for late in [initialize(7, 99), Operation::Delete { state_epoch: 7 }, write(old, 1, 99, &[])] {
            assert_eq!(journal.ask(late), Err(StateError::FencedStateEpoch { current: 8 }));
        }
        assert_eq!(journal.ask(initialize(8, 99)), DONE);
        journal.pass(3_600_000);
        assert_eq!(journal.state(), ShareState::starting_at(5));
    });
}

#[test]
fn deleted_groups_and_topics_leave_no_records() {
    check(&[PlantedBug::DeletedTopicKept], |journal, _| {
        assert_eq!(journal.ask(Operation::Delete { state_epoch: 1 }), DONE);
        journal.pass(600_000);
        journal.fail_over();
        assert_eq!(journal.records, []);
        assert_eq!(journal.ask(initialize(1, 0)), DONE);
        journal.fail_over();
        journal.delete_topic();
        assert_eq!(journal.ask(initialize(2, 0)), Err(StateError::UnknownPartition));
        journal.fail_over();
        assert_eq!(journal.records, []);
    });
}

#[test]
fn a_deletion_is_not_confirmed_for_a_partition_that_the_coordinator_does_not_know() {
    check(&[], |journal, _| {
        journal.delete_topic();
        assert_eq!(journal.ask(Operation::Delete { state_epoch: 2 }), Err(StateError::UnknownPartition));
    });
}

#[test]
fn a_reset_keeps_pending_dead_letters() {
    check(&[], |journal, writer| {
        let letter = |offset| StoredRange { state: RangeState::Archiving, ..StoredRange::finished(offset, offset) };
        assert_eq!(journal.ask(write(writer, 1, 0, &[letter(2), StoredRange::finished(4, 7), letter(8)])), DONE);
        assert_eq!(journal.ask(initialize(2, 6)), DONE);
        journal.fail_over();
        assert_eq!(journal.machine.pending_dead_letters(), [key()]);
        let Loaded { writer, state } = journal.load(0, 0);
        assert_eq!((state.start_offset, state.dead), (2, 3));
        assert_eq!(state.ranges, [letter(2), StoredRange::undelivered(6, 7), letter(8)]);
        assert_eq!(journal.ask(write(writer, 1, 9, &[])), DONE);
        assert_eq!(journal.machine.pending_dead_letters(), []);
    });
}

#[test]
fn removed_jobs_survive_resets_failovers_and_leaders_that_do_not_count_them() {
    check(&[], |journal, _| {
        let reset = |state_epoch, offset| {
            let log = LogEpochs { start: offset, ends: vec![EpochOffset { leader_epoch: 0, offset: i64::MAX }] };
            Operation::Initialize { state_epoch, start: EpochOffset { leader_epoch: 0, offset }, log }
        };
        assert_eq!(journal.ask(reset(2, 100)), DONE);
        assert_eq!(journal.state().removed, 0, "no leader had looked up the previous start");
        assert_eq!(journal.ask(reset(3, 105)), DONE);
        let writer = journal.load(0, 0).writer;
        assert_eq!(journal.ask(write(writer, 1, 105, &[StoredRange::finished(107, 108)])), DONE);
        assert_eq!(journal.ask(reset(4, 110)), DONE);
        journal.fail_over();
        assert_eq!(journal.state().removed, 5 + 3);
    });
}

#[test]
fn small_writes_to_a_large_state_are_small_and_survive_compaction() {
    use PlantedBug::{LargestTimestampNotStored, NotBeforeNotStored, UpdatesNotCumulative};
    check(&[UpdatesNotCumulative, NotBeforeNotStored, LargestTimestampNotStored], |journal, writer| {
        assert_eq!(journal.ask(write(writer, 1, 0, &alternating(1_000))), DONE);
        let delayed = [0, 2].map(|offset| StoredRange { not_before: 9, ..StoredRange::undelivered(offset, offset) });
        for (range, sequence) in delayed.into_iter().zip(2..) {
            assert_eq!(journal.ask(write(writer, sequence, 0, &[range])), DONE);
            assert!(journal.records.last().unwrap().size() < 200);
        }
        journal.fail_over();
        assert_eq!((&journal.state().ranges[..2], journal.state().largest_timestamp), (&delayed[..], 77));
    });
}

#[test]
fn responses_wait_for_the_commit_and_share_an_append() {
    check(&[PlantedBug::AnsweredBeforeStored], |journal, writer| {
        let before = journal.records.len();
        (1..=10).for_each(|sequence| journal.send(write(writer, sequence, sequence, &[])));
        assert_eq!(journal.responses, []);
        journal.complete(Ok(()));
        assert_eq!(journal.responses, [DONE]);
        journal.complete(Ok(()));
        assert_eq!((journal.responses.len(), journal.records.len() - before), (10, 2));
    });
}

#[test]
fn a_retry_after_a_failed_append_waits_until_the_state_is_stored() {
    check(&[PlantedBug::AnsweredBeforeStored], |journal, _| {
        journal.send(initialize(2, 5));
        journal.complete(Err(AppendError::NotEnoughReplicas));
        journal.send(initialize(2, 5));
        assert_eq!(journal.responses, [Err(StateError::Unavailable)]);
        journal.pass(500);
        assert_eq!(journal.responses[1..], [DONE]);
        journal.fail_over();
        assert_eq!(journal.state().start_offset, 5);
    });
}

#[test]
fn ranges_memory_and_waiting_responses_are_bounded() {
    check(&[], |journal, writer| {
        let too_many = alternating(i64::try_from(MAX_STORED_RANGES).unwrap() + 1);
        assert_eq!(journal.ask(write(writer, 1, 0, &too_many)), Err(StateError::Full));
        assert_eq!(journal.ask(write(writer, 1, 0, &[StoredRange::finished(0, i64::MAX)])), Err(StateError::Invalid));
        journal.send(write(writer, 1, 0, &[]));
        (0..32_768).for_each(|_| journal.send(Operation::Read));
        assert_eq!(journal.responses, [Err(StateError::Unavailable)]);
        assert_eq!(journal.machine.unload().len(), 32_768);
    });
    let (mut journal, writer) = Journal::loaded(ShareStateSettings::new(5_000));
    assert_eq!(journal.ask(write(writer, 1, 0, &alternating(100))), DONE);
    assert_eq!(journal.ask(write(writer, 2, 0, &alternating(200))), Err(StateError::Full));
    assert_eq!(journal.ask(write(writer, 3, 200, &[])), DONE);
    assert_eq!(journal.ask(write(writer, 4, 200, &alternating(200))), DONE);
}

#[test]
fn states_and_deletion_markers_stay_charged_to_their_account() {
    let settings = ShareStateSettings::new(100_000);
    let (mut journal, writer) = Journal::loaded(settings.clone());
    let [greedy, other] = ["greedy", "other"].map(Account::user);
    assert_eq!(journal.ask_for(&greedy, "g", initialize(1, 0)), DONE, "takes over the state without an account");
    for (prefix, operation) in [("a", initialize(1, 0)), ("b", Operation::Delete { state_epoch: 1 })] {
        let mut results =
            (0..100).map(|group| journal.ask_for(&greedy, &format!("{prefix}{group}"), operation.clone()));
        assert_eq!(results.find(Result::is_err), Some(Err(StateError::Full)));
    }
    let used = settings.memory.used_by(&greedy);
    journal.fail_over();
    assert_eq!((settings.memory.used_by(&greedy), settings.memory.used_by(&Account::COMMON)), (used, 0));
    assert_eq!(journal.ask(write(writer, 1, 0, &alternating(100))), Err(StateError::Full));
    assert_eq!(journal.ask_for(&other, "other", initialize(1, 0)), DONE);
    journal.delete_topic();
    assert_eq!(settings.memory.used_by(&greedy), 0);
}

#[test]
fn records_have_the_layout_of_kafkas_schemas() {
    assert_eq!(key().coordinator_key(), "g:AAAAAAAAAAAAAAAAAAAAAA:3");
    assert_eq!(encode_key(RecordType::Update, &key()), [&[0, 1, 0, 1, b'g'][..], &[0; 19], &[3]].concat());
    let change = StateChange { start_offset: 4, ranges: vec![StoredRange::finished(6, 7)], ..StateChange::default() };
    let writer = Writer { state_epoch: 0, leader_epoch: 3, load_id: 0 };
    let value = Value {
        snapshot_epoch: 1,
        writer,
        sequence: 0,
        change: Some(change),
        account: Account::COMMON,
        history: Vec::new(),
    };
    let (int, long) = (i32::to_be_bytes, i64::to_be_bytes);
    let rest = [&[2][..], &long(6), &long(7), &[2, 0, 0, 0], &[1, 0, 4], &int(2)].concat();
    for (record_type, bytes) in [
        (RecordType::Snapshot, [&[0, 0][..], &int(1), &int(0), &int(3), &long(4), &long(5), &long(5), &rest].concat()),
        (RecordType::Update, [&[0, 0][..], &int(1), &int(3), &long(4), &rest].concat()),
    ] {
        assert_eq!(value.encode(record_type, 2, 5), bytes);
        assert_eq!(Value::decode(record_type, &bytes).as_ref(), Ok(&value));
        assert!((0..bytes.len()).all(|length| Value::decode(record_type, &bytes[..length]).is_err()));
    }
}
