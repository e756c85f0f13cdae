// SPDX-License-Identifier: Apache-2.0
//! Shares the concurrent reconciliations of one kind between namespaces.
//!
//! A namespace gets another worker only while it uses fewer workers than are free. Of 32 workers, a busy namespace thus gets 16, a
//! second one at least 8, and a third one at least 4, even if none of their reconciliations ever ends.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Interval at which the waiting resources of one namespace ask again, one after another. So about 400 of them ask each second,
/// however many are waiting.
const RETRY_INTERVAL: Duration = Duration::from_micros(2500);

/// The workers of one controller.
pub(super) struct Workers(Arc<Mutex<State>>);

struct State {
    free: usize,
    /// The namespaces with running or waiting reconciliations.
    namespaces: HashMap<String, Usage>,
}

struct Usage {
    /// The sum of the weights of the running reconciliations.
    weight: usize,
    /// When the last of the waiting resources asks again.
    last_retry: Instant,
}

/// A worker, which becomes free when this value is dropped.
pub(super) struct Worker {
    state: Arc<Mutex<State>>,
    namespace: String,
    weight: usize,
}

impl Workers {
    pub(super) fn new(count: u16) -> Self {
        Self(Arc::new(Mutex::new(State { free: count.into(), namespaces: HashMap::new() })))
    }

    /// Takes a worker, or returns when to ask again. The worker counts `weight` times towards the allowance of its own
    /// namespace. `resources` is the number of resources that could be waiting.
    pub(super) fn take(
        &self,
        namespace: &str,
        weight: usize,
        resources: usize,
        now: Instant,
    ) -> Result<Worker, Duration> {
        let State { free, namespaces } = &mut *self.0.lock();
        namespaces.retain(|_, usage| usage.weight > 0 || usage.last_retry > now);
        let usage = namespaces.entry(namespace.to_owned()).or_insert(Usage { weight: 0, last_retry: now });
        if usage.weight >= *free {
            // A trigger makes waiting resources ask before their turn. If they always joined the end of the queue, the workers
            // would be idle during the turns that they have left.
            if usage.last_retry >= now + RETRY_INTERVAL * resources as u32 {
                usage.last_retry = now;
            }
            usage.last_retry = usage.last_retry.max(now) + RETRY_INTERVAL;
            return Err(usage.last_retry - now);
        }
        *free -= 1;
        usage.weight += weight;
        Ok(Worker { state: Arc::clone(&self.0), namespace: namespace.to_owned(), weight })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.free += 1;
        state.namespaces.get_mut(&self.namespace).expect("a namespace with a worker is listed").weight -= self.weight;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_busy_namespace_leaves_workers_for_the_next_one() {
        let (workers, now) = (Workers::new(32), Instant::now());
        let take_all = |namespace, weight| {
            std::iter::from_fn(|| workers.take(namespace, weight, 100, now).ok()).collect::<Vec<_>>()
        };
        let taken = ["a", "b", "c"].map(|namespace| take_all(namespace, 1));
        assert_eq!(taken.each_ref().map(Vec::len), [16, 8, 4]);
        assert_eq!(workers.take("a", 1, 100, now).err(), Some(2 * RETRY_INTERVAL));
        drop(taken);
        let heavy = take_all("a", 20);
        assert_eq!((heavy.len(), take_all("b", 1).len()), (2, 15));
    }

    #[test]
    fn repeated_triggers_do_not_lengthen_the_queue() {
        let (workers, now) = (Workers::new(0), Instant::now());
        let longest = (0..500).filter_map(|_| workers.take("a", 1, 100, now).err()).max();
        assert_eq!(longest, Some(100 * RETRY_INTERVAL));
    }
}
