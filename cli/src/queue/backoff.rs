// SPDX-License-Identifier: Apache-2.0
//! Slows down deliveries to a failing target, because each failed delivery uses up one of a job's attempts. Does no
//! I/O.
use std::time::Duration;

use tokio::time::Instant;

/// One job that fails 5 times in a row delays the others by 3 s.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Also the longest time until a repaired target gets jobs.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// After a failure, and until a success, one job is taken after each pause.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    pause: Duration,
    last_failure: Option<Instant>,
    /// `None` while the target works.
    pub(super) next_job: Option<Instant>,
}

impl Backoff {
    /// Requests that ran at the same time count as one failure.
    pub(super) fn note_failure(&mut self, begun: Instant, retry_after: Duration, now: Instant) {
        if self.last_failure.is_none_or(|last| begun >= last) {
            (self.pause, self.last_failure) = (self.pause * 2, Some(now));
        }
        self.pause = self.pause.max(retry_after).clamp(FIRST_PAUSE, MAX_PAUSE);
        self.next_job = Some(now + self.pause);
    }

    pub(super) fn note_job(&mut self, now: Instant) {
        self.next_job = self.next_job.map(|_| now + self.pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_for_successive_failures_only() {
        let (mut backoff, start) = (Backoff::default(), Instant::now());
        let pauses = [(0, 1, 0), (0, 2, 0), (3, 4, 0), (5, 6, 20), (30, 31, 0)].map(|times| {
            let [begun, now, retry_after] = <[u64; 3]>::from(times).map(Duration::from_secs);
            backoff.note_failure(start + begun, retry_after, start + now);
            (backoff.next_job.unwrap() - (start + now)).as_millis()
        });
        assert_eq!(pauses, [100, 100, 200, 20_000, 30_000]);
    }
}
