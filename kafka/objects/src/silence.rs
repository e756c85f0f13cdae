// SPDX-License-Identifier: Apache-2.0
//! Ends a request once it has transferred nothing for some time.
//!
//! A fixed deadline would fail each large request on a slow link, however well the transfer proceeds. So the caller runs a
//! request within [`with_silence_timeout`], and the adapter reports each transferred part to [`Activity::note`]. A task-local
//! value connects the two, so a store that only forwards requests to another one needs no code for this.
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::StoreFailure;

/// How long a request may transfer nothing, unless its caller has chosen a timeout.
pub const DEFAULT_SILENCE_TIMEOUT: Duration = Duration::from_mins(1);

tokio::task_local! {
    static CURRENT: Activity;
}

/// The time at which a request has last transferred bytes. Clones share it.
#[derive(Clone, Debug)]
pub struct Activity {
    timeout: Duration,
    noted_at: Arc<Mutex<Instant>>,
    /// The activity of an enclosing timeout, which may cover several requests.
    outer: Option<Arc<Self>>,
}

impl Activity {
    fn new(timeout: Duration) -> Self {
        let outer = CURRENT.try_with(Self::clone).ok().map(Arc::new);
        Self { timeout, noted_at: Arc::new(Mutex::new(Instant::now())), outer }
    }

    /// The activity of the request that is being polled. Outside of a timeout, the result has no effect.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_else(|_| Self::new(DEFAULT_SILENCE_TIMEOUT))
    }

    /// Starts the timeout again. An adapter calls this only for work of a limited size, so that each request still ends.
    pub fn note(&self) {
        *self.noted_at.lock() = Instant::now();
        if let Some(outer) = &self.outer {
            outer.note();
        }
    }

    /// How long the request may be silent.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }
}

/// Runs a request to a store. Returns `None` once the request has been silent for `timeout`. If calls are nested, a transfer
/// starts all their timeouts again.
pub async fn with_silence_timeout<T>(timeout: Duration, request: impl Future<Output = T>) -> Option<T> {
    let activity = Activity::new(timeout);
    let mut request = pin!(CURRENT.scope(activity.clone(), request));
    loop {
        let noted_at = *activity.noted_at.lock();
        let outcome = tokio::time::timeout(timeout.saturating_sub(noted_at.elapsed()), &mut request).await;
        if outcome.is_ok() || *activity.noted_at.lock() == noted_at {
            return outcome.ok();
        }
    }
}

/// Runs an operation of an adapter, and applies [`DEFAULT_SILENCE_TIMEOUT`] unless the caller has its own timeout.
///
/// # Errors
/// Fails if the operation fails or times out.
pub async fn with_default_timeout<T>(
    operation: impl Future<Output = Result<T, StoreFailure>>,
) -> Result<T, StoreFailure> {
    if CURRENT.try_with(|_| ()).is_ok() {
        return operation.await;
    }
    let outcome = with_silence_timeout(DEFAULT_SILENCE_TIMEOUT, operation).await;
    outcome.unwrap_or_else(|| Err(StoreFailure::timed_out(DEFAULT_SILENCE_TIMEOUT)))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    async fn transfer(parts: u32, pause: Duration) -> Result<(), StoreFailure> {
        let operation = async {
            for _ in 0..parts {
                sleep(pause).await;
                Activity::current().note();
            }
            Ok(())
        };
        with_default_timeout(operation).await
    }

    #[tokio::test(start_paused = true)]
    async fn only_silence_ends_a_request_and_the_timeout_of_the_caller_replaces_the_default() {
        let (short, long) = (DEFAULT_SILENCE_TIMEOUT / 2, DEFAULT_SILENCE_TIMEOUT * 2);
        assert_eq!(transfer(100, short).await, Ok(()));
        assert_eq!(transfer(1, long).await, Err(StoreFailure::timed_out(DEFAULT_SILENCE_TIMEOUT)));
        assert_eq!(with_silence_timeout(long * 2, transfer(3, long)).await, Some(Ok(())));
        assert_eq!(with_silence_timeout(short / 2, transfer(1, short)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_enclosing_timeout_sees_the_transfers_of_its_requests() {
        let limit = Duration::from_secs(10);
        let nested = |pause| with_silence_timeout(limit, with_silence_timeout(limit * 6, transfer(9, pause)));
        assert_eq!(nested(limit / 2).await, Some(Some(Ok(()))));
        assert_eq!(nested(limit * 2).await, None);
    }
}
