// SPDX-License-Identifier: Apache-2.0
//! The queue in which clients' commands wait for the controller.
//!
//! Clients take turns, so a client with a thousand queued commands delays another client by only one command. If the
//! queue is full, the client that occupies the largest share of it loses its newest command. This module must not
//! depend on the content of a command.
use std::collections::{BTreeMap, VecDeque};

/// Maximum memory of the waiting commands: that of two full batches of the metadata log. A single command may be larger.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// What each command counts in addition to its memory, so that at most 1,024 wait. Each costs an fsync of a few ms, so the
/// last one waits for some seconds, well below the timeout of its reply.
const COMMAND_BYTES: usize = MAX_QUEUED_BYTES / 1024;

/// `K` identifies a client, and `T` is a command.
#[derive(Debug)]
pub(super) struct ClientQueue<K, T> {
    /// No client is without a command.
    clients: BTreeMap<K, Waiting<T>>,
    /// The same clients, the next one first.
    order: VecDeque<K>,
    bytes: usize,
}

#[derive(Debug)]
struct Waiting<T> {
    /// With their sizes, oldest first.
    commands: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<K, T> Default for ClientQueue<K, T> {
    fn default() -> Self {
        Self { clients: BTreeMap::new(), order: VecDeque::new(), bytes: 0 }
    }
}

impl<K: Clone + Ord, T> ClientQueue<K, T> {
    /// Adds a command with this much memory. Returns the commands that have no space now, possibly this one.
    pub(super) fn push(&mut self, client: &K, command: T, bytes: usize) -> Vec<T> {
        let bytes = bytes + COMMAND_BYTES;
        let is_alone = self.clients.is_empty();
        let waiting = self.clients.entry(client.clone()).or_insert_with(|| {
            self.order.push_back(client.clone());
            Waiting { commands: VecDeque::new(), bytes: 0 }
        });
        waiting.commands.push_back((command, bytes));
        waiting.bytes += bytes;
        self.bytes += bytes;
        let mut refused = Vec::new();
        while self.bytes > MAX_QUEUED_BYTES && !is_alone {
            // Among equals the sender loses, so that a command that waits is not replaced.
            let largest = self.clients.iter().max_by_key(|(other, waiting)| (waiting.bytes, *other == client));
            let Some(largest) = largest.map(|(largest, _)| largest.clone()) else { break };
            refused.extend(self.remove(&largest, VecDeque::pop_back));
            if !self.clients.contains_key(&largest) {
                self.order.retain(|other| *other != largest);
            }
        }
        refused
    }

    /// Takes the oldest command of the next client.
    pub(super) fn pop(&mut self) -> Option<T> {
        let client = self.order.pop_front()?;
        let command = self.remove(&client, VecDeque::pop_front);
        if self.clients.contains_key(&client) {
            self.order.push_back(client);
        }
        command
    }

    /// Leaves `order` to the caller.
    fn remove(&mut self, client: &K, take: impl FnOnce(&mut VecDeque<(T, usize)>) -> Option<(T, usize)>) -> Option<T> {
        let waiting = self.clients.get_mut(client)?;
        let (command, bytes) = take(&mut waiting.commands)?;
        waiting.bytes -= bytes;
        self.bytes -= bytes;
        if waiting.commands.is_empty() {
            self.clients.remove(client);
        }
        Some(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_neither_delays_nor_displaces_another_client() {
        let mut queue = ClientQueue::default();
        let refused: Vec<i32> = (0..1030).flat_map(|number| queue.push(&"flood", number, 0)).collect();
        assert_eq!(refused, [1024, 1025, 1026, 1027, 1028, 1029]);
        assert_eq!((queue.push(&"other", -1, 0), queue.push(&"other", -2, 0)), (vec![1023], vec![1022]));
        let all: Vec<i32> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!((&all[..6], all.len()), (&[0, -1, 1, -2, 2, 3][..], 1024));
        assert_eq!((queue.bytes, queue.clients.len(), queue.order.len()), (0, 0, 0));
    }

    #[test]
    fn a_command_above_the_limit_waits_only_alone() {
        let mut queue = ClientQueue::default();
        assert!(queue.push(&"large", 1, MAX_QUEUED_BYTES).is_empty());
        assert_eq!(queue.push(&"small", 2, 0), [1]);
        assert_eq!(queue.push(&"large", 3, MAX_QUEUED_BYTES), [3]);
        assert_eq!((queue.pop(), queue.pop()), (Some(2), None));
    }
}
