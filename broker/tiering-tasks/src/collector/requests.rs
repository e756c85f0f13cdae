// SPDX-License-Identifier: Apache-2.0
//! The collector's listings, retries and commands to the controller.
use std::time::Duration;

use odradek_metadata::{AlterBucket, BrokerSettings};

use super::{CollectorError, CollectorParts};
use crate::bucket::{ListedKey, RemoteError};

/// Attempts for one request of a longer piece of work, so that a listing of a thousand pages does not start over after each
/// failure. With the default back-off they bridge an outage of seven seconds.
const MAX_ATTEMPTS: usize = 5;
/// How long a command waits until this broker has applied it. Large topics can delay that by seconds.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A pause that doubles with each failure, up to the configured maximum.
pub(super) struct BackOff {
    next: Duration,
    max: Duration,
}

impl BackOff {
    pub(super) fn new(settings: &BrokerSettings) -> Self {
        Self {
            next: settings.time("remote.log.manager.task.retry.backoff.ms"),
            max: settings.time("remote.log.manager.task.retry.backoff.max.ms"),
        }
    }

    pub(super) async fn wait(&mut self) {
        tokio::time::sleep(self.next.min(self.max)).await;
        self.next = self.next.saturating_mul(2);
    }
}

/// Repeats a request a few times while the store is unavailable.
pub(super) async fn with_retries<T, F>(parts: &CollectorParts, request: impl Fn() -> F) -> Result<T, RemoteError>
where
    F: Future<Output = Result<T, RemoteError>>,
{
    let mut back_off = BackOff::new(&parts.settings);
    for _ in 1..MAX_ATTEMPTS {
        match request().await {
            Err(RemoteError::Unavailable(_)) => back_off.wait().await,
            outcome => return outcome,
        }
    }
    request().await
}

/// Lists the keys below a prefix, one page at a time.
pub(super) struct Listing<'a> {
    parts: &'a CollectorParts,
    prefix: &'a str,
    after: Option<String>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(parts: &'a CollectorParts, prefix: &'a str) -> Self {
        Self { parts, prefix, after: None }
    }

    /// The next keys in ascending order; `None` after the last one.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<ListedKey>>, RemoteError> {
        let (parts, prefix, after) = (self.parts, self.prefix, self.after.as_deref());
        let page = with_retries(parts, || parts.bucket.list(prefix, after)).await?;
        let Some(last) = page.last() else { return Ok(None) };
        self.after = Some(last.key.clone());
        Ok(Some(page))
    }
}

/// Executes a command, and waits until this broker's metadata shows its effect.
pub(super) async fn execute(parts: &CollectorParts, command: AlterBucket) -> Result<(), CollectorError> {
    let committed = parts.controller.execute(command).await?;
    if !parts.metadata.applies_within(committed.end, APPLY_TIMEOUT).await {
        return Err(CollectorError::Other("the broker has not applied the latest metadata".to_owned()));
    }
    committed.reply.map_err(|reason| CollectorError::Other(reason.to_owned()))
}
