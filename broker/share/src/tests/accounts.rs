// SPDX-License-Identifier: Apache-2.0
//! Which client is charged for a share partition, and what one account leaves to the others.

use std::sync::Arc;

use odradek_model::Account;
use odradek_share_state::{Payer, ShareKey, StateError};

use super::queue::{ACCEPT, Queue, REJECT, partition, request};
use crate::{Budget, Limits, SessionRequest};

#[test]
fn the_rejecting_client_pays_until_its_letter_is_written() {
    let (mut queue, a) = Queue::new(2);
    let b = queue.join("b");
    queue.letters_end = 0;
    queue.fetch(a, 1);
    queue.fetch(b, 1);
    queue.acknowledge(a, 0, 0, &[REJECT]).unwrap();
    queue.writer.leader_epoch += 1;
    queue.fetch(b, 1);
    queue.acknowledge(b, 1, 1, &[ACCEPT]).unwrap();
    assert_eq!(queue.stored.payer, Payer::new("team", "a"));
    queue.letters_end = 1;
    queue.sleep(1000);
    assert_eq!(queue.stored.payer, Payer::default());
}

#[test]
fn an_account_leaves_ranges_to_the_others() {
    let budget = Arc::new(Budget::new(Limits { max_ranges: 1000, ..Limits::default() }));
    for (account, expected) in [(Some("first"), 500), (Some("second"), 250), (None, 250)] {
        let (mut queue, _) = Queue::with_budget(1000, budget.clone());
        let id = queue.leader.session(&SessionRequest { account, ..request("b", 0) }).unwrap();
        queue.leader.update_session(id, &[queue.key.partition], &[]).unwrap();
        assert_eq!(queue.fetch(id, 1000), [(0, expected - 1, 1)]);
    }
}

#[test]
fn a_group_does_not_wait_for_the_rereads_of_others() {
    let (queue, _) = Queue::new(0);
    let must_wait = |user: &str, group: &str, bytes| {
        queue.budget.charge_reread(&Account::user(user), &Arc::from(group), bytes, queue.now) > queue.now.monotonic
    };
    assert!((0..100).all(|group| must_wait("greedy", &group.to_string(), 60_000_000)));
    assert!(!must_wait("greedy", "small", 10_000));
    assert!(!must_wait("other", "large", 1_000_000));
}

/// Fetches 500 partitions, and returns the number of loads that start.
fn start_loads(queue: &mut Queue, user: &str, group: &str) -> usize {
    let id = queue.leader.session(&SessionRequest { group, account: Some(user), ..request("b", 0) }).unwrap();
    let (before, config) = (queue.leader.keys().count(), Arc::new(queue.config.clone()));
    let all: Vec<_> = (0..500).map(partition).collect();
    for partition in queue.leader.update_session(id, &all, &[]).unwrap() {
        let key = ShareKey { group: group.into(), partition };
        _ = queue.leader.plan_read(id, &key, queue.view(), &config, queue.now);
    }
    queue.leader.keys().count() - before
}

#[test]
fn loads_are_limited_for_each_group_and_each_account() {
    let (mut queue, _) = Queue::new(0);
    queue.store_error = Some(StateError::NotInitialized);
    for group in 0..64 {
        assert_eq!(start_loads(&mut queue, "greedy", &group.to_string()), 16);
        queue.settle();
    }
    queue.store_error = None;
    for (user, group, loads) in [("greedy", "0", 0), ("greedy", "new", 1), ("team", "g", 16), ("team", "g", 256)] {
        assert_eq!(start_loads(&mut queue, user, group), loads);
        queue.settle();
    }
    queue.sleep(101);
    assert_eq!(queue.budget.loads.lock().used(), 0);
}
