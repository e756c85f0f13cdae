// SPDX-License-Identifier: Apache-2.0
//! Checks that a client keeps to its interval (`ClientMetricsInstance` in Kafka).
//!
//! A session belongs to a connection, not to the id that the client presents. So a client can neither disturb the session
//! of another one nor make the broker remember more sessions than it has connections.

use odradek_model::MonotonicTime;

use crate::subscription::Selection;

/// Why a broker rejects a request for subscriptions, or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TelemetryError {
    /// The instance id is reserved, the client has announced its last push, or the connection is not a client's.
    InvalidClient,
    /// The request is early, or the account has used up its allowance of the rate.
    Throttled,
    /// The subscriptions have changed since the client asked for them.
    UnknownSubscription,
    UnsupportedCompression,
    TooLarge,
    Malformed,
}

/// The last request that was accepted on a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Session(Option<Accepted>);

#[derive(Clone, Copy, Debug)]
struct Accepted {
    /// Another instance id or other subscriptions change it, and so begin a new session.
    selection_id: i32,
    kind: RequestKind,
    at: MonotonicTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Subscribe,
    Push,
    LastPush,
}

impl Accepted {
    /// Whether the next request would be early. A tenth of the interval allows for the client's clock.
    fn is_recent(self, selection: &Selection, now: MonotonicTime) -> bool {
        now.millis_since(self.at) < i64::from(selection.interval_ms) * 9 / 10
    }
}

impl Session {
    /// Accepts a request for subscriptions.
    ///
    /// # Errors
    /// Fails if the interval has not passed since the previous request.
    pub fn subscribe(&mut self, selection: &Selection, now: MonotonicTime) -> Result<(), TelemetryError> {
        if self.previous(selection).is_some_and(|previous| previous.is_recent(selection, now)) {
            return Err(TelemetryError::Throttled);
        }
        self.0 = Some(Accepted { selection_id: selection.id, kind: RequestKind::Subscribe, at: now });
        Ok(())
    }

    /// Accepts a push. Clients send their first push after a random time, and their last one when they close.
    ///
    /// # Errors
    /// Fails if any other push is early, or if the client has already sent its last one.
    pub fn push(&mut self, selection: &Selection, is_last: bool, now: MonotonicTime) -> Result<(), TelemetryError> {
        match self.previous(selection).map(|previous| (previous.kind, previous.is_recent(selection, now))) {
            Some((RequestKind::LastPush, _)) => return Err(TelemetryError::InvalidClient),
            Some((RequestKind::Push, true)) if !is_last => return Err(TelemetryError::Throttled),
            _ => {}
        }
        let kind = if is_last { RequestKind::LastPush } else { RequestKind::Push };
        self.0 = Some(Accepted { selection_id: selection.id, kind, at: now });
        Ok(())
    }

    fn previous(&self, selection: &Selection) -> Option<Accepted> {
        self.0.filter(|previous| previous.selection_id == selection.id)
    }
}
