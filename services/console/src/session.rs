// SPDX-License-Identifier: Apache-2.0
//! The caller of a request, and the limits on that caller's searches and tails. The sessions themselves are managed by
//! `odradek-service`.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use odradek_service::{Limit, Permit, Size};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::limits::{MAX_SEARCHES, MAX_TAILS, SERVICE};
use crate::problem::Problem;

/// Tails of one session: more than a browser keeps open to one server with HTTP/1.1.
const MAX_SESSION_TAILS: usize = 8;
/// How long a search waits for another one to end. The console needs a moment to notice that a browser has left the
/// page of the previous search.
const SEARCH_WAIT: Duration = Duration::from_secs(2);

/// The searches and tails of all sessions. It is in the extensions of each request.
#[derive(Debug)]
pub(crate) struct Streams {
    searches: Limit,
    tails: Limit,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            searches: Limit::new(SERVICE, "searches", Size::Count(MAX_SEARCHES)),
            tails: Limit::new(SERVICE, "live tails", Size::Count(MAX_TAILS)),
        }
    }
}

/// The searches and tails of one session.
struct SessionStreams {
    searches: Arc<Semaphore>,
    tails: Arc<Semaphore>,
}

impl Default for SessionStreams {
    fn default() -> Self {
        Self { searches: Arc::new(Semaphore::new(1)), tails: Arc::new(Semaphore::new(MAX_SESSION_TAILS)) }
    }
}

/// The sender of a request. Handlers get it as an argument, and streams keep it.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    session: odradek_service::Caller,
    streams: Arc<Streams>,
}

impl Deref for Caller {
    type Target = odradek_service::Caller;

    fn deref(&self) -> &Self::Target {
        &self.session
    }
}

impl Caller {
    /// Without a login all visitors share one session, so only the limits of the console apply.
    fn own_streams(&self) -> Arc<SessionStreams> {
        if self.account().is_some() { self.state() } else { Arc::default() }
    }

    /// Allows a search until the permit is dropped.
    pub(crate) async fn search_permit(&self) -> Result<StreamPermit, Problem> {
        let Ok(Ok(own)) = timeout(SEARCH_WAIT, Arc::clone(&self.own_streams().searches).acquire_owned()).await else {
            return Err(Problem::too_many("another search of your session is running; stop it, or wait for it"));
        };
        Ok(StreamPermit { _permits: (own, self.streams.searches.acquire(self.limit_key(), 1, SEARCH_WAIT).await?) })
    }

    /// Allows a tail until the permit is dropped.
    pub(crate) fn tail_permit(&self) -> Result<StreamPermit, Problem> {
        let own = Arc::clone(&self.own_streams().tails).try_acquire_owned().map_err(|_| {
            Problem::too_many(format!("your session has {MAX_SESSION_TAILS} live tails, its limit; stop one"))
        })?;
        Ok(StreamPermit { _permits: (own, self.streams.tails.try_acquire(self.limit_key(), 1)?) })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = StatusCode;

    /// Only routes behind the login have a visitor.
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, StatusCode> {
        let streams = parts.extensions.get::<Arc<Streams>>().cloned().ok_or(StatusCode::UNAUTHORIZED)?;
        Ok(Self { session: odradek_service::Caller::from_request_parts(parts, state).await?, streams })
    }
}

/// Counts a search or a tail, in its session and in the console.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    _permits: (OwnedSemaphorePermit, Permit),
}

#[cfg(test)]
mod tests {
    use odradek_client::{ClientConfig, RecordMemory, Sasl};
    use odradek_service::{Account, Sessions};
    use tokio::sync::watch;

    use super::*;

    fn sessions() -> (Sessions, Arc<Streams>) {
        let cluster = watch::channel(ClientConfig::plaintext(vec!["b:1".into()])).1;
        (Sessions::new(SERVICE, cluster, RecordMemory::default()), Arc::default())
    }

    fn log_in((sessions, streams): &(Sessions, Arc<Streams>), number: u8, name: &str) -> Caller {
        let account = Account { name: name.into(), display_name: name.into(), sasl: Sasl::plain(name, "secret") };
        Caller { session: sessions.start([number; 32], account, None, None).unwrap(), streams: Arc::clone(streams) }
    }

    #[tokio::test]
    async fn a_session_has_one_search_an_account_two_and_the_console_four() {
        let sessions = sessions();
        let names = ["alice", "alice", "bob", "dave", "alice", "carol"];
        let visitors: Vec<_> = (0..).zip(names).map(|(number, name)| log_in(&sessions, number, name)).collect();
        let mut permits = Vec::new();
        for caller in &visitors[..4] {
            permits.push(caller.search_permit().await.unwrap());
        }
        let refusals = futures::future::join_all([0, 4, 5].map(|index| visitors[index].search_permit())).await;
        for (refusal, text) in refusals.into_iter().zip(["your session", "your account", "the console"]) {
            assert!(refusal.unwrap_err().detail.contains(text), "{text}");
        }
        permits.pop();
        assert!(visitors[5].search_permit().await.is_ok());
    }

    #[test]
    fn the_sessions_of_one_account_leave_tails_for_others() {
        let sessions = sessions();
        let all: Vec<_> = (1..=20).map(|n| log_in(&sessions, n, "mallory")).collect();
        let tails: Vec<_> = all.iter().flat_map(|caller| std::iter::from_fn(|| caller.tail_permit().ok())).collect();
        assert_eq!(tails.len(), 32);
        let all: Vec<_> = (21..=40).map(|n| log_in(&sessions, n, "eve")).collect();
        let more: Vec<_> = all.iter().flat_map(|caller| std::iter::from_fn(|| caller.tail_permit().ok())).collect();
        assert_eq!(more.len(), 16);
        assert!(log_in(&sessions, 0, "alice").tail_permit().is_ok());
    }
}
