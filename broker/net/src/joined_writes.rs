// SPDX-License-Identifier: Apache-2.0
//! Lets the Produce requests that arrive together on a connection share their writes to the logs.
//!
//! If the next request is already arriving, the connection allows the current request to *defer* its write. The request then
//! only queues its batches, and writes them when its future is first polled. Before that poll, the connection starts the further
//! requests that it can read without waiting. So no write ever waits for a client or for a timer.
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Tells the request that a connection is starting whether it should defer its write.
#[derive(Debug, Default)]
pub struct JoinedWrites {
    is_allowed: AtomicBool,
    /// The destination of the last request that was allowed to defer its write.
    last_destination: AtomicU64,
}

impl JoinedWrites {
    /// Starts a request, which may defer its write if `is_allowed`. Also returns whether the request has done so.
    pub fn start_request<T>(&self, is_allowed: bool, start: impl FnOnce() -> T) -> (T, bool) {
        self.is_allowed.store(is_allowed, Ordering::Relaxed);
        let started = start();
        (started, is_allowed && !self.is_allowed.swap(false, Ordering::Relaxed))
    }

    /// Decides whether the starting request defers its write. `destination` returns a hash of the request's partitions, or
    /// `None` if the request has to write at once.
    ///
    /// Deferring costs a few allocations, and gains nothing if the next request has other partitions. Therefore only a request
    /// that repeats the previous destination defers its write.
    pub fn try_defer(&self, destination: impl FnOnce() -> Option<u64>) -> bool {
        let defers = self.is_allowed.load(Ordering::Relaxed)
            && destination().is_some_and(|hash| self.last_destination.swap(hash, Ordering::Relaxed) == hash);
        if defers {
            self.is_allowed.store(false, Ordering::Relaxed);
        }
        defers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_allowed_request_that_repeats_its_destination_defers() {
        let writes = JoinedWrites::default();
        for (is_allowed, destination, defers) in [
            (true, Some(1), false),
            (true, Some(1), true),
            (false, Some(1), false),
            (true, None, false),
            (true, Some(2), false),
        ] {
            assert_eq!(writes.start_request(is_allowed, || writes.try_defer(|| destination)), (defers, defers));
        }
        assert!(!writes.try_defer(|| Some(2)), "a request that continues on another thread writes at once");
    }
}
