// SPDX-License-Identifier: Apache-2.0
//! Caches a response that the login needs from another server, so that unauthenticated callers cannot make the service
//! send many requests to that server.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long a value is kept: short enough to follow a change of the server without a restart.
const VALUE_LIFETIME: Duration = Duration::from_secs(30);
/// How long a failure is kept: about the time until a caller tries again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// The last outcome, and when it expires.
#[derive(Debug)]
pub struct Cached<T, E>(Mutex<Option<(Result<T, E>, Instant)>>);

impl<T, E> Default for Cached<T, E> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone, E: Clone> Cached<T, E> {
    /// Runs `fetch` if the last outcome has expired. Other callers wait for it.
    ///
    /// # Errors
    /// Returns the error from `fetch`, or the cached error of an earlier call until that expires.
    pub async fn get(&self, fetch: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let mut last = self.0.lock().await;
        if let Some((outcome, _)) = last.as_ref().filter(|(_, expires)| Instant::now() < *expires) {
            return outcome.clone();
        }
        let outcome = fetch.await;
        let lifetime = if outcome.is_ok() { VALUE_LIFETIME } else { FAILURE_LIFETIME };
        *last = Some((outcome.clone(), Instant::now() + lifetime));
        outcome
    }
}
