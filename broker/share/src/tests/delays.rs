// SPDX-License-Identifier: Apache-2.0
//! Back-off and delivery by timestamp.

use std::sync::Arc;

use odradek_model::{Account, TimestampType};
use odradek_records::{Batch, BatchOptions, Compression, HEADER_BYTES};

use super::queue::{ACCEPT, Queue, RELEASE, START};
use crate::ranges::{Range, State};
use crate::{Budget, Demand, Limits, Offer, ReadPlan, SessionId};

fn delaying(max_waiting_ranges: usize) -> (Queue, SessionId) {
    let (mut queue, a) =
        Queue::with_budget(0, Arc::new(Budget::new(Limits { max_waiting_ranges, ..Limits::default() })));
    queue.config.delay_by_timestamp = true;
    (queue, a)
}

#[test]
fn back_off_doubles_to_its_maximum_across_failovers() {
    let (mut queue, a) = Queue::new(1);
    (queue.config.retry_backoff_ms, queue.config.retry_backoff_max_ms) = (1000, 5000);
    queue.fetch(a, 1);
    for (pause, count) in [(1000, 2), (2000, 3), (4000, 4), (5000, 5)] {
        queue.acknowledge(a, 0, 0, &[RELEASE]).unwrap();
        queue.writer.leader_epoch += 1;
        queue.sleep(pause - 1);
        assert_eq!((queue.fetch(a, 1), queue.counts().delayed), (vec![], 1));
        let wakes = queue.wakes;
        queue.sleep(pause / 5 + 1);
        assert_eq!((queue.wakes, queue.fetch(a, 1)), (wakes + 1, vec![(0, 0, count)]));
    }
    queue.acknowledge(a, 0, 0, &[RELEASE]).unwrap();
    assert_eq!(queue.letter_attempts.len(), 1);
}

#[test]
fn new_jobs_wait_while_back_offs_fill_the_bound() {
    let (mut queue, a) = delaying(2);
    queue.config.retry_backoff_ms = 1000;
    queue.log.append(&[START; 4]);
    queue.fetch(a, 3);
    queue.acknowledge(a, 0, 2, &[RELEASE, ACCEPT, RELEASE]).unwrap();
    assert_eq!(queue.drain(a), []);
    queue.config.retry_backoff_ms = 0;
    assert_eq!(queue.drain(a), [0, 2, 3]);
}

#[test]
fn the_jobs_of_a_compressed_batch_arrive_at_their_times() {
    let (mut queue, a) = delaying(4000);
    let options = BatchOptions { compression: Compression::Gzip, ..BatchOptions::default() };
    queue.log.append_with(&[START, START + 5000, START + 2000], options);
    for (pause, due) in [(0, vec![0]), (1999, vec![]), (1, vec![2]), (2999, vec![]), (1, vec![1])] {
        queue.sleep(pause);
        assert_eq!(queue.drain(a), due);
    }
}

#[test]
fn due_batches_and_append_times_are_not_opened_and_corrupt_batches_block_nothing() {
    let (mut queue, a) = delaying(4000);
    queue.log.append(&[START, START + 9]);
    queue.log.batches[0].1[HEADER_BYTES..].fill(0xff);
    queue.log.append(&[-1, START]);
    let options = BatchOptions { timestamp_type: TimestampType::LogAppendTime, ..BatchOptions::default() };
    queue.log.append_with(&[START + 9; 2], options);
    let offer = Offer::new(queue.plan(a).unwrap().unwrap(), &Demand::new(9, true));
    let opened = queue.log.batches.iter().map(|(_, bytes)| offer.needs_records(&Batch::parse(bytes).unwrap().header));
    assert!(opened.eq([true, false, false]));
    assert_eq!(queue.drain(a), [2, 3, 4, 5]);
    queue.sleep(9);
    assert_eq!(queue.drain(a), [0, 1]);
}

#[test]
fn joins_let_immediate_jobs_pass_and_switching_off_releases_only_the_rest() {
    let (mut queue, a) = delaying(400);
    for round in 0..2 {
        for _ in 0..10 {
            queue.log.append(&[START + 3_600_000, START].repeat(250));
        }
        assert!(queue.drain(a).into_iter().eq((round * 5000 + 1..queue.log.end).step_by(2)));
        assert!(queue.stored.ranges.len() <= 400);
        assert!(round > 0 || queue.counts().delayed == 2500);
        queue.writer.leader_epoch += 1;
    }
    queue.config.delay_by_timestamp = false;
    assert!(queue.drain(a).into_iter().eq((0..10_000).step_by(2)));
}

#[test]
fn a_batch_with_more_records_than_an_offer_loses_none() {
    let (mut queue, a) = delaying(4000);
    queue.log.append(&[vec![START + 9; 17_000], vec![START]].concat());
    assert_eq!((queue.drain(a), queue.counts().delayed), (vec![17_000], 17_000));
}

#[test]
fn a_run_is_one_range_and_is_read_once_a_second() {
    let (mut queue, a) = delaying(4000);
    for delay in [100, 200, 300] {
        queue.log.append(&[START + delay]);
        queue.drain(a);
    }
    assert_eq!(queue.budget.ranges(), 1);
    for (pause, due) in [(100, vec![0]), (999, vec![]), (1, vec![1, 2])] {
        queue.sleep(pause);
        assert_eq!(queue.drain(a), due);
    }
}

#[test]
fn beyond_the_rate_of_rereads_a_partition_waits_for_its_turn() {
    let (mut queue, a) = delaying(4000);
    queue.log.append(&[START + 1; 2]);
    queue.drain(a);
    queue.sleep(1);
    queue.budget.charge_reread(&Account::user("team"), &queue.key.group, 64_000_000, queue.now);
    assert_eq!((queue.fetch(a, 1), queue.fetch(a, 1)), (vec![(0, 0, 1)], vec![]));
    queue.sleep(1000);
    assert_eq!(queue.drain(a), [1]);
}

#[test]
fn jobs_with_scattered_times_arrive_once_and_at_most_a_second_late() {
    let (mut queue, a) = delaying(40);
    let times: Vec<_> = (0..4000).map(|job| START + job % 2 * (job * 7919 % 10_007)).collect();
    times.chunks(50).for_each(|batch| queue.log.append(batch));
    let mut delivered = Vec::new();
    for _ in 0..24 {
        let offsets = queue.drain(a);
        assert!(offsets.iter().all(|offset| (0..=1000).contains(&(queue.now.wall - times[*offset as usize]))));
        delivered.extend(offsets);
        queue.sleep(500);
    }
    delivered.sort_unstable();
    assert!(delivered.into_iter().eq(0..queue.log.end));
}

#[test]
fn a_delayed_batch_is_opened_even_if_compaction_has_left_only_one_record() {
    let (queue, _) = Queue::new(3);
    let mut header = Batch::parse(&queue.log.batches[0].1).unwrap().header;
    header.record_count = 1;
    let plan = ReadPlan {
        leader_epoch: 0,
        from: 0,
        end: 3,
        is_backlog: false,
        max_records: 3,
        due_until: START,
        delayed_from: Some(START),
    };
    assert!(Offer::new(plan, &Demand::new(3, false)).needs_records(&header));
}

#[test]
fn each_part_of_a_joined_range_counts_all_jobs_that_it_may_contain() {
    let joined = Range::new(0, 9, State::available(0), 0).with_jobs(4);
    assert_eq!([joined.within(0, 2).jobs(), joined.within(3, 9).jobs()], [3, 4]);
}
