// SPDX-License-Identifier: Apache-2.0
//! Jobs and dead letters whose records tiered storage does not supply.

use super::queue::{ACCEPT, Queue, REJECT, RELEASE};
use crate::{Acquired, Demand, Offer};

#[test]
fn new_jobs_overtake_a_retry_that_is_being_loaded() {
    let (mut queue, a) = Queue::new(4);
    queue.fetch(a, 2);
    queue.acknowledge(a, 0, 1, &[RELEASE]).unwrap();
    let (pending, log) = (queue.plan(a).unwrap().unwrap(), queue.view());
    assert_eq!((pending.from, pending.is_backlog), (0, false));
    let later = queue.leader.plan_later_read(&queue.key, log, 1, queue.now).unwrap();
    assert_eq!((later.from, later.is_backlog), (2, true));
    let mut demand = Demand::new(10, true);
    let offer = queue.log.read(later, &demand);
    let acquired = queue.leader.acquire(a, &queue.key, &offer, &mut demand, queue.now);
    assert_eq!(acquired, [Acquired { first: 2, last: 3, delivery_count: 1 }]);

    let wakes = queue.wakes;
    assert_eq!(queue.leader.plan_later_read(&queue.key, log, 1, queue.now), None);
    queue.settle();
    assert_eq!(queue.wakes, wakes, "the fetch would read in a loop");
    assert_eq!(queue.fetch(a, 10), [(0, 1, 2)]);
}

#[test]
fn an_unreadable_range_keeps_its_attempts_and_wakes_the_fetch_for_a_retry() {
    let (mut queue, a) = Queue::new(4);
    queue.fetch(a, 3);
    queue.acknowledge(a, 0, 2, &[RELEASE, ACCEPT, RELEASE]).unwrap();
    for offset in [0, 2] {
        let plan = queue.plan(a).unwrap().unwrap();
        assert_eq!(plan.from, offset);
        queue.leader.postpone_read(&queue.key, &plan, queue.now);
    }
    assert_eq!(queue.drain(a), [3]);
    let wakes = queue.wakes;
    queue.sleep(5000);
    assert_eq!((queue.wakes, queue.stored.start_offset), (wakes + 1, 0));
    assert_eq!(queue.fetch(a, 10), [(0, 0, 2), (2, 2, 2)]);
}

#[test]
fn a_gap_finishes_only_its_own_offsets() {
    let (mut queue, a) = Queue::new(4);
    let mut demand = Demand::new(10, true);
    let mut offer = Offer::new(queue.plan(a).unwrap().unwrap(), &demand);
    offer.skip_gap(2);
    assert_eq!(queue.leader.acquire(a, &queue.key, &offer, &mut demand, queue.now), []);
    assert_eq!(queue.drain(a), [2, 3]);
}

#[test]
fn postponed_letters_hold_up_neither_other_letters_nor_jobs() {
    let (mut queue, a) = Queue::new(200);
    (queue.config.max_record_locks, queue.letters_start) = (100, 99);
    assert_eq!(queue.fetch(a, 500), [(0, 99, 1)]);
    queue.acknowledge(a, 0, 99, &[REJECT]).unwrap();
    assert_eq!(queue.stored.pending_dead_letters(), 99);
    let writes = queue.writes;
    queue.sleep(100_000);
    assert!((60..70).contains(&queue.letter_attempts.len()), "{}", queue.letter_attempts.len());
    assert_eq!((queue.writes, queue.budget.ranges()), (writes, 99));

    assert_eq!(queue.fetch(a, 500), [(100, 199, 1)]);
    queue.acknowledge(a, 100, 199, &[REJECT]).unwrap();
    assert_eq!((queue.stored.start_offset, queue.stored.pending_dead_letters()), (0, 99));
    queue.letters_start = 0;
    queue.sleep(1600);
    assert_eq!((queue.stored.start_offset, queue.budget.ranges()), (200, 0));
}

#[test]
fn a_letter_behind_more_postponed_ones_than_an_attempt_takes_is_written() {
    let (mut queue, a) = Queue::new(1200);
    (queue.config.max_record_locks, queue.letters_start) = (1200, 1200);
    queue.fetch(a, 1200);
    queue.acknowledge(a, 0, 1199, &[ACCEPT, REJECT].repeat(600)).unwrap();
    queue.letters_start = 1199;
    queue.sleep(100);
    assert_eq!(queue.stored.pending_dead_letters(), 599);
}
