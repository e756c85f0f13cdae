// SPDX-License-Identifier: Apache-2.0
//! Sessions, loading and unloading.

use std::sync::Arc;

use odradek_share_state::{ShareState, StateError};

use super::queue::{ACCEPT, Queue, RELEASE, partition, request};
use crate::{Budget, ClosedBy, Demand, Effect, Limits, PlantedBug, SessionRequest, ShareError};

#[test]
fn a_session_takes_only_its_next_epoch_from_its_own_account() {
    let (mut queue, a) = Queue::new(0);
    for (request, expected) in [
        (request("b", 1), Err(ShareError::SessionNotFound)),
        (request("a", 2), Err(ShareError::InvalidSessionEpoch)),
        (SessionRequest { account: Some("other"), ..request("a", 0) }, Err(ShareError::SessionNotFound)),
        (request("a", 1), Ok(a)),
        (request("a", 1), Err(ShareError::InvalidSessionEpoch)),
        (request("a", -1), Ok(a)),
    ] {
        assert_eq!(queue.leader.session(&request), expected, "{request:?}");
    }
}

#[test]
fn locks_outlive_a_replaced_connection_and_a_forgotten_partition_but_not_the_session() {
    let (mut queue, old) = Queue::new(1);
    queue.fetch(old, 1);
    let new = queue.leader.session(&SessionRequest { connection: 2, ..request("a", 0) }).unwrap();
    assert_eq!(queue.leader.update_session(new, &[], &[]), Ok(vec![]));
    queue.leader.connection_closed(1, ClosedBy::Client, queue.now);
    queue.leader.close_session(old, queue.now);
    assert_eq!((queue.plan(old), queue.counts().locked), (Err(ShareError::SessionNotFound), 1));
    queue.leader.close_session(new, queue.now);
    assert_eq!((queue.counts().locked, queue.budget.sessions()), (0, 0));
}

#[test]
fn locks_outlive_a_connection_that_the_broker_closes() {
    // A client either continues its session or opens it again.
    for epoch in [0, 1] {
        let (mut queue, a) = Queue::new(2);
        queue.fetch(a, 2);
        queue.leader.connection_closed(1, ClosedBy::Broker, queue.now);
        queue.sleep(29_000);
        let b = queue.join("b");
        assert_eq!(queue.fetch(b, 2), []);
        let a = queue.leader.session(&SessionRequest { connection: 2, ..request("a", epoch) }).unwrap();
        queue.acknowledge(a, 0, 0, &[ACCEPT]).unwrap();
        queue.sleep(600_000);
        queue.leader.close_unused_session(a, queue.now);
        assert_eq!([1, 2].map(|connection| queue.leader.holds_jobs(connection, queue.now)), [false, true]);
        assert_eq!(queue.leader.partitions_with_held_jobs().count(), 1);
    }
}

#[test]
fn the_session_of_a_worker_that_does_not_return_ends_after_its_locks() {
    let (mut queue, a) = Queue::new(1);
    queue.fetch(a, 1);
    queue.join("without jobs");
    queue.leader.connection_closed(1, ClosedBy::Broker, queue.now);
    queue.sleep(89_999);
    assert_eq!(queue.budget.sessions(), 1);
    queue.sleep(1);
    assert_eq!((queue.budget.sessions(), queue.leader.keys().count(), queue.leader.next_deadline()), (0, 0, None));
}

#[test]
fn sessions_and_their_partitions_are_limited() {
    let limits = Limits { max_sessions: 2, max_session_partitions: 4, ..Limits::default() };
    let (mut queue, _) = Queue::with_budget(0, Arc::new(Budget::new(limits)));
    for _ in 0..2 {
        let a = queue.join("a");
        for (name, fits) in [("team", false), ("second", true), ("third", false)] {
            let result = queue.leader.session(&SessionRequest { account: Some(name), ..request(name, 0) });
            assert_eq!(result.err(), (!fits).then_some(ShareError::SessionLimitReached));
        }
        let mut order = queue.leader.update_session(a, &[partition(1); 9], &[]).unwrap();
        assert_eq!(queue.leader.update_session(a, &[partition(2)], &[]), Err(ShareError::SessionLimitReached));
        order.swap(0, 1);
        assert_eq!(queue.leader.update_session(a, &[], &[]), Ok(order));
        queue.leader.connection_closed(1, ClosedBy::Client, queue.now);
    }
}

#[test]
fn an_idle_partition_costs_nothing() {
    let (mut queue, a) = Queue::new(1);
    queue.config.record_lock_duration_ms = 90_000;
    queue.fetch(a, 1);
    queue.sleep(89_999);
    assert!(queue.leader.contains(&queue.key));
    queue.sleep(1);
    queue.acknowledge(a, 0, 0, &[RELEASE]).unwrap();
    assert_eq!((queue.leader.keys().count(), queue.leader.next_deadline(), queue.budget.ranges()), (0, None, 0));
    assert_eq!(queue.counts().waiting, 1);
    queue.sleep(5000);
    assert!(!queue.leader.contains(&queue.key));
    assert_eq!(queue.fetch(a, 1), [(0, 0, 2)]);
}

#[test]
fn a_reset_is_found_by_an_invalidation_a_new_session_or_a_write() {
    for way in 0..3 {
        let (mut queue, mut a) = Queue::new(9);
        queue.fetch(a, 1);
        queue.leader.invalidate(&queue.key, 0);
        assert!(queue.leader.contains(&queue.key));
        (queue.stored, queue.writer.state_epoch) = (ShareState::starting_at(8), 1);
        match way {
            0 => queue.leader.invalidate(&queue.key, 1),
            1 => a = queue.join("b"),
            _ => assert!(queue.acknowledge(a, 0, 0, &[ACCEPT]).is_err()),
        }
        assert_eq!(queue.drain(a), [8]);
    }
}

#[test]
fn a_lost_leadership_answers_all_waiters_and_ignores_earlier_reads() {
    let (mut queue, a) = Queue::new(3);
    queue.fetch(a, 2);
    let (plan, mut demand) = (queue.plan(a).unwrap().unwrap(), Demand::new(9, true));
    queue.send(a, 0, 0, &[ACCEPT]);
    queue.send(a, 1, 1, &[ACCEPT]);
    queue.leader.refresh(queue.now, |_| None);
    queue.settle();
    assert_eq!(queue.answers, [Err(ShareError::NotLeader); 2]);
    queue.writer.leader_epoch = 1;
    assert_eq!(queue.fetch(a, 1), [(1, 1, 2)], "the lock was stored with the first write");
    assert_eq!(queue.leader.acquire(a, &queue.key, &queue.log.read(plan, &demand), &mut demand, queue.now), []);
    queue.writer.leader_epoch = 0;
    assert_eq!(queue.plan(a), Err(ShareError::NotLeader));
}

fn raise_leader_epoch(queue: &mut Queue, leader_epoch: i32) {
    queue.leader.refresh(queue.now, |_| Some((leader_epoch, Arc::new(queue.config.clone()))));
}

/// Carries out only the write with which a change of the leader epoch begins.
fn store_in_old_epoch(queue: &mut Queue) {
    let Some(Effect::Execute { key, ticket, operation }) = queue.leader.take_effects().pop() else {
        panic!("no write")
    };
    let result = queue.execute(operation);
    queue.leader.executed(&key, ticket, result, queue.now);
}

#[test]
fn locks_outlive_a_new_leader_epoch_of_the_same_broker() {
    for is_planted in [false, true] {
        let (mut queue, a) = Queue::new(2);
        if is_planted {
            queue.leader.plant(PlantedBug::LocksEndWithLeaderEpoch);
        }
        queue.fetch(a, 1);
        queue.store_error = Some(StateError::Unavailable);
        raise_leader_epoch(&mut queue, 1);
        queue.settle();
        queue.store_error = None;
        queue.sleep(1000);
        let b = queue.join("b");
        assert_eq!(queue.drain(b) == [1], !is_planted);
        assert_eq!(queue.acknowledge(a, 0, 0, &[ACCEPT]).is_ok(), !is_planted);
    }
}

#[test]
fn an_accept_during_a_change_of_epoch_counts_only_if_the_stored_state_is_unchanged() {
    for event in ["next epoch", "failed load", "shorter log", "other leader", "reset"] {
        let (mut queue, a) = Queue::new(3);
        queue.fetch(a, 2);
        let (plan, mut demand) = (queue.plan(a).unwrap().unwrap(), Demand::new(9, true));
        raise_leader_epoch(&mut queue, 2);
        store_in_old_epoch(&mut queue);
        assert_eq!(queue.leader.acquire(a, &queue.key, &queue.log.read(plan, &demand), &mut demand, queue.now), []);
        queue.send(a, 1, 1, &[ACCEPT]);
        match event {
            "next epoch" => raise_leader_epoch(&mut queue, 3),
            "failed load" => queue.store_error = Some(StateError::Unavailable),
            "shorter log" => queue.stored.cut(1),
            "other leader" => queue.stored.ranges[0].delivery_count += 1,
            _ => queue.writer.state_epoch += 1,
        }
        queue.settle();
        queue.store_error = None;
        queue.sleep(1000);
        let is_kept = matches!(event, "next epoch" | "failed load");
        let expected = if is_kept { (Ok(()), vec![2]) } else { (Err(ShareError::NotLeader), vec![0, 1, 2]) };
        assert_eq!((queue.answers.pop().unwrap(), queue.drain(a)), expected, "{event}");
    }
}

#[test]
fn a_failed_load_is_reported_and_then_forgotten() {
    let (mut queue, a) = Queue::new(1);
    queue.store_error = Some(StateError::NotInitialized);
    assert_eq!(queue.plan(a), Err(ShareError::State(StateError::NotInitialized)));
    queue.store_error = None;
    queue.sleep(100);
    assert_eq!(queue.drain(a), [0]);
}
