// SPDX-License-Identifier: Apache-2.0
//! Locks, acknowledgements, attempts, dead letters and bounds.

use std::sync::Arc;

use odradek_records::BatchOptions;
use odradek_share_state::StateError;

use super::queue::{ACCEPT, POSTPONE, Queue, REJECT, RELEASE, RENEW, START};
use crate::{Acknowledgement, Acquired, Budget, ClosedBy, Demand, Letter, Limits, OldestDue, ShareError};

#[test]
fn a_held_job_does_not_stop_the_jobs_behind_it() {
    let (mut queue, a) = Queue::new(500);
    queue.config.max_record_locks = 100;
    let b = queue.join("b");
    assert_eq!(queue.fetch(a, 1), [(0, 0, 1)]);
    assert_eq!(queue.fetch(b, 500), [(1, 99, 1)]);
    assert_eq!(queue.fetch(b, 500), []);
    let wakes = queue.wakes;
    queue.acknowledge(b, 1, 99, &[ACCEPT]).unwrap();
    assert_eq!(queue.wakes, wakes + 1);
    let counts = queue.counts();
    assert_eq!((counts.waiting, counts.locked, counts.oldest_due), (400, 1, Some(OldestDue::Offset(0))));
    assert_eq!(queue.drain(b).len(), 400);
    assert_eq!((queue.stored.start_offset, queue.stored.ranges.len()), (0, 1));
}

#[test]
fn only_a_record_limit_splits_batches() {
    let (mut queue, a) = Queue::new(5);
    queue.log.append(&[START; 5]);
    queue.log.append(&[START; 5]);
    assert_eq!(queue.fetch(a, 2), [(0, 1, 1)]);
    assert_eq!(queue.fetch_for(a, &mut Demand::new(4, false)), [(2, 9, 1)]);
}

#[test]
fn a_bad_acknowledgement_changes_nothing() {
    let (mut queue, a) = Queue::new(4);
    let b = queue.join("b");
    queue.fetch(a, 3);
    queue.fetch(b, 1);
    let cases: [(i64, i64, &[i8], bool); 9] = [
        (1, 3, &[ACCEPT], false),
        (1, i64::MAX, &[ACCEPT], false),
        (0, 1, &[ACCEPT], true),
        (i64::MIN, i64::MAX, &[ACCEPT], true),
        (2, 1, &[ACCEPT], true),
        (1, 1, &[], true),
        (1, 2, &[ACCEPT; 3], true),
        (1, 1, &[5], true),
        (1, 1, &[RENEW], true),
    ];
    for (first, last, types, is_malformed) in cases {
        let batches = [Acknowledgement { first: 0, last: 0, types: &[REJECT] }, Acknowledgement { first, last, types }];
        queue.leader.acknowledge(a, &queue.key, &batches, false, (), queue.now);
        queue.settle();
        let error = queue.answers.pop().unwrap().unwrap_err();
        assert_eq!(error != ShareError::InvalidRecordState, is_malformed, "{batches:?}: {error}");
    }
    assert_eq!((queue.counts().locked, queue.counts().dead, queue.writes), (4, 0, 0));
}

#[test]
fn acknowledgements_share_a_write() {
    let (mut queue, a) = Queue::new(4000);
    queue.config.max_record_locks = 4000;
    queue.fetch(a, 4000);
    for offset in (0..4000).step_by(2) {
        queue.send(a, offset, offset, &[ACCEPT]);
    }
    queue.settle();
    assert_eq!((queue.writes, queue.stored.ranges.len()), (2, 2000));
    assert_eq!(queue.answers, vec![Ok(()); 2000]);
}

#[test]
fn a_failed_write_is_repeated_and_holds_back_new_jobs_and_dead_letters() {
    let (mut queue, a) = Queue::new(4);
    queue.fetch(a, 3);
    queue.store_error = Some(StateError::Unavailable);
    assert_eq!(queue.acknowledge(a, 1, 2, &[ACCEPT, REJECT]), Err(ShareError::State(StateError::Unavailable)));
    queue.sleep(5000);
    assert_eq!((queue.fetch(a, 1), queue.letter_attempts.len()), (vec![], 0));
    queue.store_error = None;
    queue.sleep(1000);
    assert_eq!((queue.stored.finished(), queue.fetch(a, 1)), (2, vec![(3, 3, 1)]));
}

#[test]
fn a_lock_expires_on_time_unless_it_is_renewed() {
    let (mut queue, a) = Queue::new(2);
    queue.fetch(a, 2);
    queue.sleep(29_999);
    queue.acknowledge(a, 0, 0, &[RENEW]).unwrap();
    assert_eq!((queue.fetch(a, 2), queue.writes), (vec![], 0));
    let wakes = queue.wakes;
    queue.sleep(1);
    assert_eq!((queue.wakes, queue.leader.take_counters().expired_locks), (wakes + 1, 1));
    queue.config.renew_enabled = false;
    assert_eq!(queue.fetch(a, 2), [(1, 1, 2)]);
    assert_eq!(queue.acknowledge(a, 0, 0, &[RENEW]), Err(ShareError::RenewalDisabled));
}

#[test]
fn a_late_acknowledgement_counts_until_another_worker_receives_the_job() {
    let (mut queue, a) = Queue::new(4);
    queue.fetch(a, 4);
    // Far longer than a share partition without fetches stays loaded.
    queue.sleep(600_000);
    let b = queue.join("b");
    assert_eq!(queue.fetch(b, 1), [(0, 0, 2)]);
    queue.acknowledge(b, 0, 0, &[RELEASE]).unwrap();
    for (worker, offset, kind) in [(a, 0, ACCEPT), (b, 1, ACCEPT), (a, 1, RENEW)] {
        assert_eq!(queue.acknowledge(worker, offset, offset, &[kind]), Err(ShareError::InvalidRecordState));
    }
    queue.acknowledge(a, 1, 3, &[ACCEPT, REJECT, RELEASE]).unwrap();
    assert_eq!((queue.fetch(b, 9), queue.stored.dead), (vec![(0, 0, 3), (3, 3, 2)], 1));
}

#[test]
fn a_poison_job_takes_no_other_to_the_dead_letters() {
    for (limit, expected) in [(2, vec![16, 1]), (3, vec![16, 16, 1]), (7, vec![16, 16, 16, 16, 8, 4, 1])] {
        let (mut queue, a) = Queue::new(16);
        queue.config.delivery_count_limit = limit;
        let mut sizes = Vec::new();
        while let [(first, last, _)] = queue.fetch_for(a, &mut Demand::new(500, false))[..] {
            if (first..=last).contains(&2) {
                sizes.push(last - first + 1);
                queue.sleep(30_000);
            } else {
                queue.acknowledge(a, first, last, &[ACCEPT]).unwrap();
            }
        }
        assert_eq!((sizes, queue.stored.start_offset, queue.stored.dead), (expected, 16, 1));
        assert_eq!(queue.letter_attempts, [[Letter { first: 2, last: 2, delivery_count: limit, is_rejected: false }]]);
    }
}

#[test]
fn each_attempt_halves_a_range_once_and_the_second_one_never_does() {
    for (limit, attempt, expected) in [(2, 2, vec![16]), (5, 4, vec![8, 8]), (7, 6, vec![4, 4, 4, 4])] {
        let (mut queue, a) = Queue::new(16);
        queue.config.delivery_count_limit = limit;
        let mut sizes = Vec::new();
        while let [(first, last, count)] = queue.fetch(a, 500)[..] {
            sizes.extend((count == attempt).then_some(last - first + 1));
            queue.acknowledge(a, first, last, &[if count == attempt { ACCEPT } else { RELEASE }]).unwrap();
        }
        assert_eq!(sizes, expected, "limit {limit}");
    }
}

#[test]
fn a_job_can_have_one_attempt_or_a_thousand() {
    for (limit, as_batch) in [(1, 1), (1000, 13)] {
        let (mut queue, a) = Queue::new(2);
        queue.config.delivery_count_limit = limit;
        for count in 1..=limit {
            let last = i64::from(count <= as_batch);
            assert_eq!(queue.fetch(a, 9), [(0, last, count)]);
            queue.acknowledge(a, 0, last, &[RELEASE]).unwrap();
        }
        assert_eq!(queue.letter_attempts[0][0].delivery_count, limit);
    }
}

#[test]
fn the_last_attempt_is_alone_in_its_response_and_survives_its_leader() {
    let (mut queue, a) = Queue::new(2);
    queue.config.delivery_count_limit = 3;
    queue.fetch(a, 9);
    queue.acknowledge(a, 0, 1, &[RELEASE]).unwrap();
    let mut demand = Demand::new(500, false);
    queue.fetch_for(a, &mut demand);
    queue.acknowledge(a, 0, 0, &[RELEASE]).unwrap();
    assert_eq!(queue.fetch_for(a, &mut demand), []);
    let mut demand = Demand::new(500, false);
    assert_eq!(queue.fetch_for(a, &mut demand), [(0, 0, 3)]);
    assert!(demand.is_met());
    queue.acknowledge(a, 1, 1, &[ACCEPT]).unwrap();
    queue.writer.leader_epoch += 1;
    assert_eq!(queue.fetch(a, 9), [(0, 0, 3)]);
}

#[test]
fn only_unsent_responses_cost_no_attempt() {
    let (mut queue, a) = Queue::new(1);
    queue.config.retry_backoff_ms = 1000;
    queue.fetch(a, 1);
    queue.leader.give_back(a, &queue.key, &[Acquired { first: 0, last: 0, delivery_count: 1 }], queue.now);
    assert_eq!(queue.fetch(a, 1), [(0, 0, 1)]);
    for (is_lost, count) in [(true, 1), (false, 2)] {
        if is_lost {
            queue.leader.responses_lost(1, queue.now);
        }
        queue.leader.connection_closed(1, ClosedBy::Client, queue.now);
        let a = queue.join("a");
        assert_eq!(queue.fetch(a, 1), [(0, 0, count)]);
    }
}

#[test]
fn a_postponed_job_lets_others_pass_and_keeps_its_only_attempt() {
    let (mut queue, a) = Queue::new(2);
    (queue.config.delivery_count_limit, queue.config.retry_backoff_ms) = (1, 60_000);
    queue.fetch(a, 1);
    queue.acknowledge(a, 0, 0, &[POSTPONE]).unwrap();
    for kind in [POSTPONE, ACCEPT, RELEASE, REJECT] {
        assert_eq!(queue.acknowledge(a, 0, 0, &[kind]), Err(ShareError::InvalidRecordState));
    }
    assert_eq!(queue.drain(a), [1]);
    queue.sleep(5_000);
    assert_eq!(queue.fetch(a, 1), [(0, 0, 1)]);
    queue.acknowledge(a, 0, 0, &[POSTPONE]).unwrap();
    queue.leader.connection_closed(1, ClosedBy::Client, queue.now);
    let a = queue.join("a");
    assert_eq!(queue.fetch(a, 1), [(0, 0, 1)]);
}

#[test]
fn dead_letters_are_retried_with_back_off_and_resumed_without_workers() {
    let (mut queue, a) = Queue::new(3);
    queue.fetch(a, 3);
    queue.letters_end = 1;
    queue.acknowledge(a, 0, 2, &[REJECT]).unwrap();
    queue.sleep(100_000);
    assert!((20..30).contains(&queue.letter_attempts.len()));
    assert_eq!(queue.stored.pending_dead_letters(), 2);
    (queue.writer.leader_epoch, queue.letters_end) = (1, 2);
    assert_eq!(queue.counts().pending_dead_letters, 1);
    queue.config.dead_letter_topic = None;
    assert_eq!((queue.counts().lag(), queue.stored.start_offset, queue.stored.dead), (0, 3, 3));
}

#[test]
fn markers_aborted_batches_and_gaps_are_finished_without_delivery() {
    let (mut queue, a) = Queue::new(1);
    let options = BatchOptions { transactional: true, producer_id: 4, ..BatchOptions::default() };
    queue.log.append_with(&[START; 2], options);
    queue.log.append_with(&[START], BatchOptions { control: true, producer_id: 5, ..options });
    queue.log.aborted.push((4, 1, 4));
    queue.log.end += 3;
    queue.log.append_with(&[START], options);
    queue.log.end += 3;
    assert_eq!((queue.drain(a), queue.stored.start_offset), (vec![0, 7], 11));
}

#[test]
fn the_log_start_finishes_all_but_locked_jobs() {
    let (mut queue, a) = Queue::new(6);
    queue.fetch(a, 3);
    queue.acknowledge(a, 1, 1, &[RELEASE]).unwrap();
    queue.log_start = 5;
    assert_eq!(queue.drain(a), [5]);
    queue.acknowledge(a, 0, 0, &[ACCEPT]).unwrap();
    queue.acknowledge(a, 2, 2, &[RELEASE]).unwrap();
    assert_eq!((queue.drain(a), queue.stored.start_offset), (vec![], 6));
    queue.writer.leader_epoch += 1;
    assert_eq!((queue.counts().removed, queue.stored.removed), (4, 4), "all but the two accepted jobs");
}

#[test]
fn a_full_budget_slows_other_groups_but_stops_none() {
    let budget = Arc::new(Budget::new(Limits { max_ranges: 2 * 600, ..Limits::default() }));
    let (mut victim, a) = Queue::with_budget(1000, budget.clone());
    victim.fetch(a, 300);
    victim.acknowledge(a, 0, 299, &[RELEASE, RELEASE, ACCEPT].repeat(100)).unwrap();
    let (mut hoarder, b) = Queue::with_budget(1000, budget.clone());
    assert_eq!(hoarder.fetch(b, 1000), [(0, 499, 1)]);
    assert_eq!((hoarder.fetch(b, 1), hoarder.leader.take_counters().fetches_at_range_limit), (vec![], 1));
    let (mut late, c) = Queue::with_budget(1000, budget.clone());
    assert_eq!(late.fetch(c, 1000), [(0, 63, 1)]);
    assert_eq!(victim.drain(a).len(), 900);
    let wakes = hoarder.wakes;
    hoarder.sleep(1000);
    assert_eq!((hoarder.wakes, budget.ranges()), (wakes + 1, 564));
}

#[test]
fn dead_letters_make_room_in_a_full_coordinator() {
    let (mut queue, a) = Queue::new(3);
    queue.fetch(a, 3);
    queue.store_error = Some(StateError::Full);
    assert_eq!(queue.acknowledge(a, 0, 2, &[REJECT, ACCEPT, REJECT]), Err(ShareError::State(StateError::Full)));
    assert_eq!((queue.letter_attempts.concat().len(), queue.budget.ranges()), (2, 0));
}
