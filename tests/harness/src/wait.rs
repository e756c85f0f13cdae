// SPDX-License-Identifier: Apache-2.0
//! Waits for conditions that have no event, each with a deadline.

use anyhow::{Context, Result};
use std::time::{Duration, Instant};

/// Timeout for what usually takes a few seconds at most. Only a hang exceeds it, also on a busy machine.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// Short waits end soon after their event, and long ones cost little.
fn pause(begun: Instant) -> Duration {
    (begun.elapsed() / 10).clamp(Duration::from_millis(2), Duration::from_millis(500))
}

/// Retries `attempt` until it succeeds. After `timeout` it returns the last error.
pub fn eventually<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < timeout => std::thread::sleep(pause(begun)),
            result => return result.with_context(|| format!("not within {timeout:?}")),
        }
    }
}

/// As [`eventually`], without blocking the thread. An attempt is not interrupted.
pub async fn eventually_async<T>(timeout: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < timeout => tokio::time::sleep(pause(begun)).await,
            result => return result.with_context(|| format!("not within {timeout:?}")),
        }
    }
}

/// Waits for a condition, in a test that fails by a panic.
///
/// # Panics
/// [`TIMEOUT`] is over; with `expectation`.
#[track_caller]
pub fn wait_until(expectation: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {expectation}");
        std::thread::sleep(pause(begun));
    }
}

/// As [`wait_until`], without blocking the thread.
pub async fn wait_until_async(expectation: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {expectation}");
        tokio::time::sleep(pause(begun)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_returns_the_first_value_or_the_last_error() {
        let mut attempts = [None, None, Some(1), None].into_iter();
        let mut attempt = || attempts.next().flatten().context("no value");
        assert_eq!(eventually(TIMEOUT, &mut attempt).unwrap(), 1);
        let error = eventually(Duration::from_millis(5), attempt).unwrap_err();
        assert_eq!(format!("{error:#}"), "not within 5ms: no value");
    }
}
