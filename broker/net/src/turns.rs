// SPDX-License-Identifier: Apache-2.0
//! A semaphore whose clients take turns. A permit goes to the client that has waited longest since its last permit, not
//! to the oldest request.
//!
//! So a client with a thousand waiting requests delays another client by only one request.
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// `K` identifies a client.
#[derive(Debug)]
pub struct Turns<K: Clone + Eq + Hash> {
    state: Mutex<State<K>>,
}

/// Bounded by the requests that wait, of which each connection has one.
#[derive(Debug)]
struct State<K: Clone + Eq + Hash> {
    free: usize,
    /// The waiting requests of each client, oldest first. No list is empty.
    waiting: HashMap<K, VecDeque<oneshot::Sender<Permit<K>>>>,
    /// The clients in `waiting`, the next one first.
    order: VecDeque<K>,
}

/// The permission to do one piece of work. Dropping it lets the next client begin.
#[derive(Debug)]
pub struct Permit<K: Clone + Eq + Hash>(Option<Arc<Turns<K>>>);

impl<K: Clone + Eq + Hash> Turns<K> {
    /// A semaphore with `permits`.
    pub fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(State { free: permits, waiting: HashMap::new(), order: VecDeque::new() }) })
    }

    fn lock(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock()
    }

    /// Waits for a permit. Cancel safe.
    pub async fn acquire(self: &Arc<Self>, client: &K) -> Permit<K> {
        let waits = {
            let mut state = self.lock();
            if state.free > 0 {
                state.free -= 1;
                return Permit(Some(Arc::clone(self)));
            }
            let (sender, receiver) = oneshot::channel();
            if let Some(requests) = state.waiting.get_mut(client) {
                requests.push_back(sender);
            } else {
                state.waiting.insert(client.clone(), VecDeque::from([sender]));
                state.order.push_back(client.clone());
            }
            receiver
        };
        waits.await.expect("a waiting request stays in the list until it has a permit")
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    /// The next waiting request. Without one, the permit is free.
    fn next(&mut self) -> Option<oneshot::Sender<Permit<K>>> {
        let Some(client) = self.order.pop_front() else {
            self.free += 1;
            return None;
        };
        let requests = self.waiting.get_mut(&client).expect("each client in the order has a waiting request");
        let next = requests.pop_front();
        if requests.is_empty() {
            self.waiting.remove(&client);
        } else {
            self.order.push_back(client);
        }
        next
    }
}

impl<K: Clone + Eq + Hash> Drop for Permit<K> {
    fn drop(&mut self) {
        let Some(turns) = self.0.take() else { return };
        loop {
            let next = turns.lock().next();
            let Some(next) = next else { return };
            match next.send(Permit(Some(Arc::clone(&turns)))) {
                Ok(()) => return,
                // That request was cancelled. Dropping the permit as a whole would recurse once for each of them.
                Err(mut unused) => unused.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "the tasks of a test end with it")]
    use super::*;

    /// The order in which waiting requests get the only permit. `clients` has the clients of the requests, oldest first;
    /// those at the places in `cancelled` stop waiting.
    async fn order(clients: &[&'static str], cancelled: &[usize]) -> Vec<&'static str> {
        let turns = Turns::new(1);
        let held = turns.acquire(&"holder").await;
        let got = Arc::new(Mutex::new(Vec::new()));
        let mut requests = Vec::new();
        for client in clients.iter().copied() {
            let (turns, got) = (Arc::clone(&turns), Arc::clone(&got));
            requests.push(tokio::spawn(async move {
                let _permit = turns.acquire(&client).await;
                got.lock().push(client);
            }));
            // Lets the request begin to wait: the test has a single thread.
            tokio::task::yield_now().await;
        }
        for at in cancelled {
            requests[*at].abort();
        }
        tokio::task::yield_now().await;
        drop(held);
        for request in requests {
            let _ = request.await;
        }
        assert_eq!(turns.lock().free, 1);
        assert!(turns.lock().waiting.is_empty());
        let got = got.lock();
        got.clone()
    }

    #[tokio::test]
    async fn a_client_with_one_request_does_not_wait_for_all_of_another() {
        assert_eq!(order(&["a", "a", "a", "b", "c", "a"], &[]).await, ["a", "b", "c", "a", "a", "a"]);
    }

    #[tokio::test]
    async fn a_cancelled_request_passes_its_permit_on() {
        assert_eq!(order(&["a", "a", "b"], &[0, 1]).await, ["b"]);
        assert_eq!(order(&["a", "a", "b"], &[0, 1, 2]).await, Vec::<&str>::new());
    }
}
