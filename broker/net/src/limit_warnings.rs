// SPDX-License-Identifier: Apache-2.0
//! Limits the warnings about clients that exceed a limit to one a minute for each client and limit.
use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{CloseReason, Flow};

const INTERVAL: Duration = Duration::from_mins(1);
/// Maximum warnings in an interval, so that clients with many addresses cannot fill a disk.
const MAX_WARNINGS: usize = 1000;

/// When each warning was logged. `R` distinguishes the warnings about one client.
#[derive(Debug)]
pub struct LimitWarnings<R = CloseReason>(Mutex<HashMap<(R, Flow), Instant>>);

impl<R> Default for LimitWarnings<R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<R: Eq + Hash> LimitWarnings<R> {
    /// Whether a warning may be logged.
    pub fn admit(&self, reason: R, flow: &Flow) -> bool {
        let now = Instant::now();
        let mut logged = self.0.lock();
        let key = (reason, flow.clone());
        if logged.get(&key).is_some_and(|at| now.duration_since(*at) < INTERVAL) {
            return false;
        }
        if logged.len() >= MAX_WARNINGS {
            logged.retain(|_, at| now.duration_since(*at) < INTERVAL);
        }
        let may_log = logged.len() < MAX_WARNINGS;
        if may_log {
            logged.insert(key, now);
        }
        may_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_and_limit_gives_one_warning() {
        let warnings = LimitWarnings::default();
        let flow = |last: u8| Flow::Address([10, 0, 0, last].into());
        assert!(warnings.admit(CloseReason::BadSize, &flow(1)));
        assert!(!warnings.admit(CloseReason::BadSize, &flow(1)));
        assert!(warnings.admit(CloseReason::SlowRequest, &flow(1)) && warnings.admit(CloseReason::BadSize, &flow(2)));
        let addresses = (0..2000).map(|n: u16| Flow::Address([10, 1, (n >> 8) as u8, n as u8].into()));
        let logged = addresses.filter(|flow| warnings.admit(CloseReason::BadSize, flow)).count();
        assert_eq!(logged, MAX_WARNINGS - 3);
    }
}
