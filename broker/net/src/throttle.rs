// SPDX-License-Identifier: Apache-2.0
//! The throttle of a connection whose client has exceeded a quota: the broker responds at once, and then reads no
//! further requests for a while (KIP-219).
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Without a throttle, the checks cost no look at the clock.
#[derive(Debug)]
pub struct ConnectionThrottle {
    opened: Instant,
    /// In milliseconds after `opened`; 0 before the first throttle.
    end_ms: AtomicU64,
}

impl ConnectionThrottle {
    /// Of a connection that is opened now.
    pub fn new() -> Self {
        Self { opened: Instant::now(), end_ms: AtomicU64::new(0) }
    }

    /// Stops reading requests for `time_ms`. Never shortens a running throttle.
    pub fn throttle(&self, time_ms: i64) {
        if let Ok(time_ms @ 1..) = u64::try_from(time_ms) {
            self.end_ms.fetch_max(self.age_ms().saturating_add(time_ms), Ordering::Relaxed);
        }
    }

    /// The rest of the throttle in milliseconds, for the client; 0 without one.
    pub fn time_ms(&self) -> i32 {
        let end = self.end_ms.load(Ordering::Relaxed);
        if end == 0 { 0 } else { i32::try_from(end.saturating_sub(self.age_ms())).unwrap_or(i32::MAX) }
    }

    /// The rest of the throttle, if there is one.
    pub(super) fn remaining(&self) -> Option<Duration> {
        Some(self.time_ms()).filter(|time_ms| *time_ms > 0).map(|time_ms| Duration::from_millis(time_ms as u64))
    }

    fn age_ms(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Default for ConnectionThrottle {
    fn default() -> Self {
        Self::new()
    }
}
