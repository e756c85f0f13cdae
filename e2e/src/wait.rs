// SPDX-License-Identifier: Apache-2.0
//! Waits for a condition with a timeout.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time for the last check, so that it can return its error.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls `check` every 100 ms until it succeeds, and returns its result. After `limit` this fails with the last
/// error, which should say what is missing. `what` describes the condition.
pub async fn until<T>(what: &str, limit: Duration, mut check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now()).max(LAST_CHECK_TIMEOUT);
        let missing = match tokio::time::timeout(remaining, check()).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "no response".to_owned(),
        };
        if Instant::now() > deadline {
            bail!("timed out after {limit:?} waiting until {what}: {missing}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
