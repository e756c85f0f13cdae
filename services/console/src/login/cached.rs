// SPDX-License-Identifier: Apache-2.0
//! Keeps a response that the login needs from another server, so that visitors without an account cannot make the
//! console send many requests.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::problem::Problem;

/// How long a value is kept: short enough to follow a change of the server without a restart.
const VALUE_LIFETIME: Duration = Duration::from_secs(30);
/// How long a failure is kept: about the time until a visitor tries again.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

/// The last outcome, and when it expires.
#[derive(Debug)]
pub(super) struct Cached<T>(Mutex<Option<(Result<T, Problem>, Instant)>>);

impl<T: Clone> Cached<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Runs `fetch` if the last outcome has expired. Other callers wait for it.
    pub(super) async fn get(&self, fetch: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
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
