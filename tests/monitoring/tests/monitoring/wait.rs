// SPDX-License-Identifier: Apache-2.0
//! Waits for what other processes do.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// Timeout for what usually takes seconds, on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
const PAUSE: Duration = Duration::from_millis(500);

/// Repeats `attempt` until it succeeds. After `limit` it returns the last error.
pub(crate) fn until<T>(limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(PAUSE),
            result => return result.with_context(|| format!("after {limit:?}")),
        }
    }
}
