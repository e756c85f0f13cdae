// SPDX-License-Identifier: Apache-2.0
//! A semaphore whose clients take turns. A permit goes to the client that has waited longest since its last permit, not
//! to the oldest request.
//!
//! So a client with a thousand waiting requests delays another client by only one request. Requests can also name a
//! group, and the groups of a client then share its turns in the same way.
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

/// Bounded by the requests that wait, of which each connection or share partition has one.
#[derive(Debug)]
struct State<K: Clone + Eq + Hash> {
    free: usize,
    /// By client, and then by group.
    waiting: Rotation<K, Rotation<Arc<str>, Requests<K>>>,
}

/// Waiting requests, oldest first.
type Requests<K> = VecDeque<oneshot::Sender<Permit<K>>>;

/// Queues that are served in round-robin order. No queue is empty.
#[derive(Debug)]
struct Rotation<K, Q> {
    by_key: HashMap<K, Q>,
    /// The keys of `by_key`, the next one first.
    order: VecDeque<K>,
}

impl<K, Q> Default for Rotation<K, Q> {
    fn default() -> Self {
        Self { by_key: HashMap::new(), order: VecDeque::new() }
    }
}

impl<K: Clone + Eq + Hash, Q: Default> Rotation<K, Q> {
    /// The caller must add to the queue.
    fn queue(&mut self, key: &K) -> &mut Q {
        self.by_key.entry(key.clone()).or_insert_with(|| {
            self.order.push_back(key.clone());
            Q::default()
        })
    }

    /// Serves the next queue. `take` also returns whether the queue is now empty.
    fn serve<T>(&mut self, take: impl FnOnce(&mut Q) -> (Option<T>, bool)) -> Option<T> {
        let key = self.order.pop_front()?;
        let (taken, is_empty) = take(self.by_key.get_mut(&key).expect("each key in the order has a queue"));
        if is_empty {
            self.by_key.remove(&key);
        } else {
            self.order.push_back(key);
        }
        taken
    }
}

/// The permission to do one piece of work. Dropping it lets the next client begin.
#[derive(Debug)]
pub struct Permit<K: Clone + Eq + Hash>(Option<Arc<Turns<K>>>);

impl<K: Clone + Eq + Hash> Turns<K> {
    /// A semaphore with `permits`.
    pub fn new(permits: usize) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(State { free: permits, waiting: Rotation::default() }) })
    }

    fn lock(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock()
    }

    /// Waits for a permit. Cancel safe.
    pub async fn acquire(self: &Arc<Self>, client: &K) -> Permit<K> {
        self.acquire_for_group(client, &Arc::default()).await
    }

    /// Waits for a permit for one of the client's groups. Cancel safe.
    pub async fn acquire_for_group(self: &Arc<Self>, client: &K, group: &Arc<str>) -> Permit<K> {
        let waits = {
            let mut state = self.lock();
            if state.free > 0 {
                state.free -= 1;
                return Permit(Some(Arc::clone(self)));
            }
            let (sender, receiver) = oneshot::channel();
            let requests = state.waiting.queue(client).queue(group);
            // A request that is repeated after a timeout takes the place of the cancelled one.
            while requests.pop_front_if(|oldest| oldest.is_closed()).is_some() {}
            requests.push_back(sender);
            receiver
        };
        waits.await.expect("a waiting request stays in the list until it has a permit")
    }
}

impl<K: Clone + Eq + Hash> State<K> {
    /// The next waiting request. Without one, the permit is free.
    fn next(&mut self) -> Option<oneshot::Sender<Permit<K>>> {
        let next = self.waiting.serve(|groups| {
            let next = groups.serve(|requests| (requests.pop_front(), requests.is_empty()));
            (next, groups.order.is_empty())
        });
        self.free += usize::from(next.is_none());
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
    /// those at the places in `cancelled` stop waiting. A digit after the name of a client is a group.
    async fn order(clients: &[&'static str], cancelled: &[usize]) -> Vec<&'static str> {
        let turns = Turns::new(1);
        let held = turns.acquire(&"holder").await;
        let got = Arc::new(Mutex::new(Vec::new()));
        let mut requests = Vec::new();
        for client in clients.iter().copied() {
            let (turns, got) = (Arc::clone(&turns), Arc::clone(&got));
            let (name, group) = client.split_at(1);
            requests.push(tokio::spawn(async move {
                let _permit = turns.acquire_for_group(&name, &Arc::from(group)).await;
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
        assert!(turns.lock().waiting.by_key.is_empty());
        let got = got.lock();
        got.clone()
    }

    #[tokio::test]
    async fn a_client_with_one_request_does_not_wait_for_all_of_another() {
        assert_eq!(order(&["a", "a", "a", "b", "c", "a"], &[]).await, ["a", "b", "c", "a", "a", "a"]);
    }

    #[tokio::test]
    async fn the_groups_of_a_client_share_its_turns() {
        assert_eq!(order(&["a1", "a1", "a2", "a3", "b", "b"], &[]).await, ["a1", "b", "a2", "b", "a3", "a1"]);
    }

    #[tokio::test]
    async fn a_cancelled_request_passes_its_permit_on() {
        assert_eq!(order(&["a", "a", "b"], &[0, 1]).await, ["b"]);
        assert_eq!(order(&["a", "a", "b"], &[0, 1, 2]).await, Vec::<&str>::new());
    }
}
