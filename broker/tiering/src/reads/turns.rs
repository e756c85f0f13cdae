// SPDX-License-Identifier: Apache-2.0
//! The order of the readers that wait for memory: accounts take turns, and so do the partitions of each account.

use std::collections::{BTreeMap, VecDeque};

use odradek_model::{Account, TopicIdPartition};

/// A reader's place in the queue of its account.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Ticket {
    round: u64,
    number: u64,
    partition: TopicIdPartition,
}

#[derive(Debug)]
struct Queue<R> {
    /// The latest round that was served. A partition's second reader waits one round longer than its first.
    round: u64,
    readers: BTreeMap<Ticket, R>,
    counts: BTreeMap<TopicIdPartition, u64>,
}

/// The queues of all accounts. The caller bounds the number of readers.
#[derive(Debug)]
pub(super) struct Turns<R> {
    /// The accounts that have a queue. No queue is empty.
    order: VecDeque<Account>,
    queues: BTreeMap<Account, Queue<R>>,
    last_number: u64,
}

impl<R> Turns<R> {
    pub(super) fn new() -> Self {
        Self { order: VecDeque::new(), queues: BTreeMap::new(), last_number: 0 }
    }

    /// The accounts that wait, in the order of their turns.
    pub(super) fn accounts(&self) -> Vec<Account> {
        self.order.iter().cloned().collect()
    }

    pub(super) fn first(&self, account: &Account) -> Option<&R> {
        self.queues.get(account)?.readers.values().next()
    }

    /// Queues a reader. A reader that `continues_turn` goes first, before the footer that it has just loaded is evicted.
    pub(super) fn push(
        &mut self,
        account: &Account,
        partition: TopicIdPartition,
        reader: R,
        continues_turn: bool,
    ) -> Ticket {
        let queue = self.queues.entry(account.clone()).or_insert_with(|| {
            self.order.push_back(account.clone());
            Queue { round: 0, readers: BTreeMap::new(), counts: BTreeMap::new() }
        });
        let count = queue.counts.entry(partition).or_default();
        *count += 1;
        self.last_number += 1;
        let round = if continues_turn { 0 } else { queue.round + *count };
        let ticket = Ticket { round, number: self.last_number, partition };
        queue.readers.insert(ticket, reader);
        if continues_turn {
            self.order.retain(|other| other != account);
            self.order.push_front(account.clone());
        }
        ticket
    }

    pub(super) fn remove(&mut self, account: &Account, ticket: Ticket) {
        let queue = self.queues.get_mut(account).expect("a ticket is in its account's queue");
        if queue.readers.keys().next() == Some(&ticket) {
            queue.round = queue.round.max(ticket.round);
        }
        queue.readers.remove(&ticket);
        if let Some(count @ 2..) = queue.counts.remove(&ticket.partition) {
            queue.counts.insert(ticket.partition, count - 1);
        }
        if queue.readers.is_empty() {
            self.queues.remove(account);
            self.order.retain(|other| other != account);
        }
    }

    /// Moves an account behind all others.
    pub(super) fn end_turn(&mut self, account: &Account) {
        if self.queues.contains_key(account) {
            self.order.retain(|other| other != account);
            self.order.push_back(account.clone());
        }
    }
}
