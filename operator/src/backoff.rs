// SPDX-License-Identifier: Apache-2.0
//! Exponential back-off between the reconciliations of a resource that is not ready. Kept in memory only, so a
//! restarted operator begins with short intervals.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// First interval. Changes without a watch, such as new endpoints of a Service, usually take less.
pub const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum interval, and so the maximum delay until changes without a watch are noticed.
pub const MAX_INTERVAL: Duration = Duration::from_mins(1);
/// Interval after a write conflict. The other write is complete, so this only keeps repeated conflicts from becoming a
/// busy loop.
pub const CONFLICT_RETRY: Duration = Duration::from_millis(500);

/// Back-off of all resources that are not ready.
#[derive(Debug, Default)]
pub struct Backoff {
    /// Number of attempts per resource. Removed once the resource is ready or deleted.
    attempts: Mutex<HashMap<String, u32>>,
}

impl Backoff {
    /// Returns the next interval, and doubles the one after it.
    pub fn next(&self, kind: &str, namespace: &str, name: &str) -> Duration {
        let mut attempts = self.lock();
        let count = attempts.entry(key(kind, namespace, name)).or_insert(0);
        // 2 s * 2^5 exceeds the maximum.
        let wait = MIN_INTERVAL.saturating_mul(1 << (*count).min(5)).min(MAX_INTERVAL);
        *count = count.saturating_add(1);
        wait
    }

    /// Resets the interval after a change, or when the resource is deleted.
    pub fn reset(&self, kind: &str, namespace: &str, name: &str) {
        self.lock().remove(&key(kind, namespace, name));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, u32>> {
        self.attempts.lock()
    }
}

fn key(kind: &str, namespace: &str, name: &str) -> String {
    format!("{kind}/{namespace}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_double_up_to_a_maximum_until_a_reset() {
        let backoff = Backoff::default();
        let attempts: Vec<u64> = (0..8).map(|_| backoff.next("Topic", "shop", "orders").as_secs()).collect();
        assert_eq!(attempts, [2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(backoff.next("Topic", "shop", "other"), MIN_INTERVAL);
        backoff.reset("Topic", "shop", "orders");
        assert_eq!(backoff.next("Topic", "shop", "orders"), MIN_INTERVAL);
    }

    #[test]
    fn a_reset_removes_the_entry() {
        let backoff = Backoff::default();
        for number in 0..100 {
            let name = number.to_string();
            backoff.next("Topic", "shop", &name);
            backoff.reset("Topic", "shop", &name);
        }
        assert!(backoff.lock().is_empty());
    }
}
