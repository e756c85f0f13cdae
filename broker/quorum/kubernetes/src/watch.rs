// SPDX-License-Identifier: Apache-2.0
//! Watches the controller Lease: reads it, watches from there, and starts again after each failure.

use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{WatchEvent, WatchParams};
use odradek_model::ClusterId;
use odradek_quorum::{LeaseError, LeaseView};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::controller_object::view;
use crate::failure::{Failure, classify, classify_status};
use crate::settings::LeaseSettings;
use crate::store::{LeaseStore, deadline_in};

/// The shortest and longest back-off after a failure. A restarted API server gets at most two requests a second
/// from each watch, which reconnects within the longest back-off.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// The API server ends each watch after this time. A read follows.
const WATCH_SECONDS: u32 = 240;

/// An event of the watch. Views may be old or repeated.
#[derive(Debug)]
pub enum LeaseWatchEvent {
    /// A state of the Lease.
    View(LeaseView),
    /// The Lease was missing. Only a read shows whether it still is.
    Missing,
    /// The object is not a controller Lease of this cluster. The error names the field.
    Malformed(LeaseError),
    /// The watch failed, for this reason. It continues by itself.
    Unavailable(String),
}

type EventStream = BoxStream<'static, kube::Result<WatchEvent<Lease>>>;

/// A watch of the controller Lease. It never ends, and makes progress while [`Self::next`] is awaited.
pub struct LeaseWatch {
    store: LeaseStore,
    name: String,
    cluster_id: ClusterId,
    settings: LeaseSettings,
    state: State,
    backoff: Duration,
    next_request_at: Instant,
}

impl std::fmt::Debug for LeaseWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseWatch").field("name", &self.name).finish_non_exhaustive()
    }
}

enum State {
    /// Read the Lease.
    Read,
    /// Open a watch from this resourceVersion; empty if there was no Lease.
    Open(String),
    /// The watch is open.
    Watching(EventStream),
}

impl LeaseWatch {
    pub(crate) fn new(store: LeaseStore, name: String, cluster_id: ClusterId, settings: LeaseSettings) -> Self {
        let next_request_at = Instant::now();
        Self { store, name, cluster_id, settings, state: State::Read, backoff: MIN_BACKOFF, next_request_at }
    }

    /// Waits for the next event. Dropping the future loses no event.
    pub async fn next(&mut self) -> LeaseWatchEvent {
        loop {
            if !matches!(self.state, State::Watching(_)) {
                sleep_until(self.next_request_at.max(self.store.retry_after.current().until)).await;
            }
            let event = match &mut self.state {
                State::Read => Some(self.read().await),
                State::Open(version) => {
                    let version = version.clone();
                    self.open(&version).await
                }
                State::Watching(events) => {
                    let event = timeout(self.settings.watch_silence, events.try_next()).await;
                    self.handle_event(event.unwrap_or(Ok(None)))
                }
            };
            if let Some(event) = event {
                return event;
            }
        }
    }

    async fn read(&mut self) -> LeaseWatchEvent {
        match self.store.get(&self.name, deadline_in(self.settings.call_deadline)).await {
            Ok(found) => {
                let version = found.as_ref().and_then(|lease| lease.metadata.resource_version.clone());
                self.state = State::Open(version.unwrap_or_default());
                found.map_or(LeaseWatchEvent::Missing, |lease| self.parse(&lease))
            }
            Err(error) => self.back_off(error.to_string()),
        }
    }

    async fn open(&mut self, version: &str) -> Option<LeaseWatchEvent> {
        // RBAC authorizes the watch by the name in the field selector.
        let params = WatchParams::default().fields(&format!("metadata.name={}", self.name)).timeout(WATCH_SECONDS);
        let api = self.store.api.clone();
        let opened = timeout_at(deadline_in(self.settings.call_deadline), api.watch(&params, version)).await;
        match opened {
            Ok(Ok(events)) => {
                self.state = State::Watching(events.boxed());
                None
            }
            Ok(Err(error)) => self.handle_failure(classify(&error, &self.name)),
            Err(_) => self.handle_failure(Failure::Unknown("no response within the deadline".to_owned())),
        }
    }

    fn handle_event(&mut self, event: kube::Result<Option<WatchEvent<Lease>>>) -> Option<LeaseWatchEvent> {
        match event {
            Ok(Some(WatchEvent::Added(lease) | WatchEvent::Modified(lease))) => {
                self.backoff = MIN_BACKOFF;
                Some(self.parse(&lease))
            }
            Ok(Some(WatchEvent::Deleted(_))) => Some(LeaseWatchEvent::Missing),
            Ok(Some(WatchEvent::Bookmark(_))) => None,
            Ok(Some(WatchEvent::Error(status))) => self.handle_failure(classify_status(&status, &self.name)),
            // The watch ended, or was silent: read again, in case an event was missed. Not more often than the shortest
            // back-off, in case a server ends each watch at once.
            Ok(None) => {
                self.state = State::Read;
                self.backoff = MIN_BACKOFF;
                self.next_request_at = Instant::now() + MIN_BACKOFF.min(self.settings.watch_silence / 2);
                None
            }
            Err(error) => self.handle_failure(classify(&error, &self.name)),
        }
    }

    fn handle_failure(&mut self, failure: Failure) -> Option<LeaseWatchEvent> {
        match failure {
            // The resourceVersion was compacted: read again.
            Failure::Expired => {
                self.state = State::Read;
                self.next_request_at = Instant::now() + MIN_BACKOFF;
                None
            }
            Failure::Throttled(wait, reason) => {
                self.store.retry_after.extend(wait, Instant::now());
                Some(self.back_off(reason))
            }
            Failure::Rejected(reason) | Failure::Unknown(reason) => Some(self.back_off(reason)),
            Failure::NotFound | Failure::Conflict | Failure::RetryAfter(_) => {
                Some(self.back_off(format!("{failure:?}")))
            }
        }
    }

    fn back_off(&mut self, reason: String) -> LeaseWatchEvent {
        self.state = State::Read;
        self.next_request_at = Instant::now() + self.backoff;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        LeaseWatchEvent::Unavailable(reason)
    }

    fn parse(&self, lease: &Lease) -> LeaseWatchEvent {
        match view(lease, &self.cluster_id) {
            Ok(view) => LeaseWatchEvent::View(view),
            Err(error) => LeaseWatchEvent::Malformed(error),
        }
    }
}
