// SPDX-License-Identifier: Apache-2.0
//! Back-off between attempts, until a deadline.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// First pause between attempts, Kafka's `retry.backoff.ms`.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Longest pause between attempts, Kafka's `retry.backoff.max.ms`.
pub(crate) const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Counts the time since the first failure.
#[derive(Debug)]
pub(crate) struct Retry {
    deadline: Instant,
    pause: Duration,
}

impl Retry {
    /// Allows attempts for this time from now on.
    pub(crate) fn within(limit: Duration) -> Self {
        Self { deadline: Instant::now() + limit, pause: FIRST_PAUSE }
    }

    /// Waits before the next attempt. False if the time is over.
    pub(crate) async fn pause(&mut self) -> bool {
        if Instant::now() + self.pause > self.deadline {
            return false;
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(MAX_PAUSE);
        true
    }
}
