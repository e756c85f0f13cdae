// SPDX-License-Identifier: Apache-2.0
//! Limits warnings that clients can trigger to one line a second, and counts the suppressed ones.
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// One line a second is visible and cannot fill a disk (86,400 lines a day).
const INTERVAL: Duration = Duration::from_secs(1);

/// The rate limiter of one kind of warning.
#[derive(Debug, Default)]
pub struct LogRateLimiter {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Instant>,
    suppressed: u64,
}

impl LogRateLimiter {
    /// `Some(number of suppressed warnings since the last one)` if this warning may be logged.
    pub fn admit(&self) -> Option<u64> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.last.is_some_and(|last| now.duration_since(last) < INTERVAL) {
            state.suppressed += 1;
            return None;
        }
        state.last = Some(now);
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_warnings_give_one_line() {
        let limiter = LogRateLimiter::default();
        assert_eq!(limiter.admit(), Some(0));
        assert!((0..1000).all(|_| limiter.admit().is_none()));
    }
}
