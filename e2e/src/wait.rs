// SPDX-License-Identifier: Apache-2.0
//! Waits for a condition whose check may hang, as a request through a cut network does.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use odradek_harness::eventually_async;

/// Minimum time for the last check, so that it can return its error.
const LAST_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Calls `check` until it succeeds, and returns its result. After `limit` this fails with the last error, which should
/// say what is missing. `what` describes the condition.
pub async fn until<T>(what: &str, limit: Duration, check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let outcome = tokio::time::timeout(limit + LAST_CHECK_TIMEOUT, eventually_async(limit, check)).await;
    let outcome = outcome.with_context(|| format!("no response within {limit:?}")).flatten();
    outcome.map_err(|error| anyhow!("waiting until {what}: {error:#}"))
}
