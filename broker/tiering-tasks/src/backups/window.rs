// SPDX-License-Identifier: Apache-2.0
//! Adapts the bytes that a walk reads at a time to the speed of the link.
//!
//! Parallel reads share the link. With too many of them, all would time out together, and so would their retries.
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// One object of the default size, which takes seven seconds at 20 Mbit/s.
const MIN_BYTES: u64 = 16 << 20;
/// A sixth of the default timeout, so that reads still succeed after the window has doubled.
const SLOW_READ: Duration = Duration::from_secs(10);
/// The permits that stand for the whole window, whatever its current size.
const SHARES: u64 = 1 << 20;

/// A limit on the bytes in flight. It grows with each fast read, and halves with each slow one.
pub(super) struct ReadWindow {
    bytes: Mutex<u64>,
    max_bytes: u64,
    /// Only the first waiting read computes its share, so that the others use the latest size.
    turn: Semaphore,
    shares: Semaphore,
}

impl ReadWindow {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self {
            bytes: Mutex::new(MIN_BYTES),
            max_bytes: max_bytes.max(MIN_BYTES),
            turn: Semaphore::new(1),
            shares: Semaphore::new(SHARES as usize),
        }
    }

    /// Runs one attempt to read `size` bytes as soon as they fit. A read that exceeds the window runs alone.
    pub(super) async fn run<T, E>(&self, size: u64, read: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let turn = self.turn.acquire().await.expect("the semaphore is never closed");
        let share = (size.saturating_mul(SHARES) / *self.bytes.lock()).min(SHARES) as u32;
        let _permits = self.shares.acquire_many(share).await.expect("the semaphore is never closed");
        drop(turn);
        let started = Instant::now();
        let outcome = read.await;
        let mut bytes = self.bytes.lock();
        if started.elapsed() >= SLOW_READ {
            *bytes = (*bytes / 2).max(MIN_BYTES);
        } else if outcome.is_ok() {
            *bytes = bytes.saturating_add(size).min(self.max_bytes);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::parallel::in_parallel;

    #[tokio::test(start_paused = true)]
    async fn no_read_times_out_on_a_slow_link_and_a_fast_link_gets_the_whole_window() {
        for (megabits, expected_peak) in [(5_u64, 1..=1), (20, 1..=4), (10_000, 16..=16)] {
            let (window, running, peak) = (ReadWindow::new(16 * MIN_BYTES), &Cell::new(0_u64), &Cell::new(0_u64));
            let transfer = move || async move {
                running.set(running.get() + 1);
                peak.set(peak.get().max(running.get()));
                let mut received = 0;
                while received < MIN_BYTES {
                    sleep(Duration::from_secs(1)).await;
                    received += megabits * 125_000 / running.get();
                }
                running.set(running.get() - 1);
            };
            let read = |_| window.run(MIN_BYTES, async move { timeout(Duration::from_secs(30), transfer()).await });
            in_parallel(100, read).await.unwrap();
            assert!(expected_peak.contains(&peak.get()), "{peak:?} reads at {megabits} Mbit/s");
        }
    }
}
