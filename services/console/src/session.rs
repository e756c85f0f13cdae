// SPDX-License-Identifier: Apache-2.0
//! Sessions: how a request handler reaches the brokers with the account of its visitor. Must not depend on pages, or
//! on how visitors log in.

mod pool;
mod table;

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use odradek_client::{Client, ClientConfig, Error, RecordMemory, Sasl, Tls};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout};

use crate::limits::{Limit, LimitKey, MAX_SEARCHES, MAX_TAILS, Peer, Permit, Size};
use crate::problem::Problem;
use pool::Pool;
pub(crate) use pool::PooledClient;
pub(crate) use table::{SessionKey, Sessions};

/// Tails of one session: more than a browser keeps open to one server with HTTP/1.1.
const MAX_SESSION_TAILS: usize = 8;
/// How long a search waits for another one to end. The console needs a moment to notice that a browser has left the
/// page of the previous search.
const SEARCH_WAIT: Duration = Duration::from_secs(2);

/// The account of a login.
#[derive(Debug)]
pub(crate) struct Account {
    /// The user name, or the subject of the token.
    pub(crate) name: String,
    /// The name on pages.
    pub(crate) display_name: String,
    /// What proves the identity on further connections.
    pub(crate) sasl: Sasl,
}

/// What all sessions share.
#[derive(Debug)]
struct Shared {
    cluster: watch::Receiver<ClientConfig>,
    searches: Limit,
    tails: Limit,
    idle_clients: Arc<Semaphore>,
    memory: RecordMemory,
}

impl Shared {
    fn new(cluster: watch::Receiver<ClientConfig>, memory: RecordMemory) -> Self {
        let searches = Limit::new("searches", Size::Count(MAX_SEARCHES));
        let tails = Limit::new("live tails", Size::Count(MAX_TAILS));
        Self { cluster, searches, tails, idle_clients: permits(pool::MAX_IDLE_CLIENTS), memory }
    }

    /// The brokers and the authorities of the console, without its own account and its client certificate.
    fn caller_config(&self, sasl: Option<Sasl>) -> ClientConfig {
        let own = self.cluster.borrow();
        ClientConfig { bootstrap: own.bootstrap.clone(), tls: own.tls.clone().map(Tls::without_identity), sasl }
    }
}

fn permits(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

#[derive(Debug)]
struct Session {
    shared: Arc<Shared>,
    /// `None` in a console without login, where all visitors have one session.
    account: Option<Account>,
    pool: Pool,
    searches: Arc<Semaphore>,
    tails: Arc<Semaphore>,
    last_use: Mutex<Instant>,
    /// Each running request of [`Use::Request`] has a reference to it.
    activity: Arc<()>,
    has_ended: watch::Sender<bool>,
}

impl Session {
    fn new(shared: Arc<Shared>, account: Option<Account>) -> Self {
        let (clients, searches, tails) = match account {
            Some(_) => (pool::MAX_SESSION_CLIENTS, 1, MAX_SESSION_TAILS),
            // Only the limits of the console apply.
            None => (pool::MAX_SHARED_CLIENTS, Semaphore::MAX_PERMITS, Semaphore::MAX_PERMITS),
        };
        Self {
            pool: Pool::new(clients, Arc::clone(&shared.idle_clients)),
            shared,
            account,
            searches: permits(searches),
            tails: permits(tails),
            last_use: Mutex::new(Instant::now()),
            activity: Arc::default(),
            has_ended: watch::Sender::new(false),
        }
    }

    fn last_use(&self) -> Instant {
        *self.last_use.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mark_used(&self) {
        *self.last_use.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn end(&self) {
        self.has_ended.send_replace(true);
    }

    /// Also if the password has changed, the user is deleted, or the token cannot be renewed.
    fn has_ended(&self) -> bool {
        if self.account.as_ref().is_some_and(|account| account.sasl.is_refused()) {
            self.end();
        }
        *self.has_ended.borrow()
    }

    async fn connect(&self) -> Result<Client, Error> {
        let config = match &self.account {
            Some(account) => self.shared.caller_config(Some(account.sasl.clone())),
            None => self.shared.cluster.borrow().clone(),
        };
        let mut client = Client::connect(config).await?;
        client.set_memory(self.shared.memory.clone());
        Ok(client)
    }
}

/// What a session is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Use {
    /// The visitor has caused the request. The session is not idle until the request or its stream ends.
    Request,
    /// A page refreshes itself, also while the visitor is away.
    Refresh,
}

/// The sender of a request. Handlers get it as an argument, and streams keep it.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    session: Arc<Session>,
    limit_key: LimitKey,
    /// See [`Session::activity`].
    _activity: Option<Arc<()>>,
}

impl Caller {
    fn new(session: Arc<Session>, purpose: Use) -> Self {
        let activity = (purpose == Use::Request).then(|| {
            session.mark_used();
            Arc::clone(&session.activity)
        });
        // Only the request tells the address.
        let limit_key = match &session.account {
            Some(account) => LimitKey::Account(account.name.as_str().into()),
            None => LimitKey::Address(Ipv4Addr::UNSPECIFIED.into()),
        };
        Self { session, limit_key, _activity: activity }
    }

    /// Whose share of the console's limits the request uses.
    pub(crate) fn limit_key(&self) -> &LimitKey {
        &self.limit_key
    }

    /// The user name, or the subject of the token. `None` in a console without login.
    pub(crate) fn account(&self) -> Option<&str> {
        self.session.account.as_ref().map(|account| account.name.as_str())
    }

    /// The name for the header of a page. `None` in a console without login.
    pub(crate) fn display_name(&self) -> Option<&str> {
        self.session.account.as_ref().map(|account| account.display_name.as_str())
    }

    /// A client of the visitor's account, for the requests of one page. Waits while all clients of the session are in
    /// use, so a handler holds only one at a time.
    pub(crate) async fn client(&self) -> Result<PooledClient, Error> {
        PooledClient::take(Arc::clone(&self.session)).await
    }

    /// A new client of the visitor's account, for records. The permit of the caller bounds their number.
    pub(crate) async fn dedicated_client(&self) -> Result<Client, Error> {
        self.session.connect().await
    }

    /// Allows a search until the permit is dropped.
    pub(crate) async fn search_permit(&self) -> Result<StreamPermit, Problem> {
        let Ok(Ok(own)) = timeout(SEARCH_WAIT, Arc::clone(&self.session.searches).acquire_owned()).await else {
            return Err(Problem::too_many("another search of your session is running; stop it, or wait for it"));
        };
        Ok(StreamPermit {
            _permits: (own, self.session.shared.searches.acquire(&self.limit_key, 1, SEARCH_WAIT).await?),
        })
    }

    /// Allows a tail until the permit is dropped.
    pub(crate) fn tail_permit(&self) -> Result<StreamPermit, Problem> {
        let own = Arc::clone(&self.session.tails).try_acquire_owned().map_err(|_| {
            Problem::too_many(format!("your session has {MAX_SESSION_TAILS} live tails, its limit; stop one"))
        })?;
        Ok(StreamPermit { _permits: (own, self.session.shared.tails.try_acquire(&self.limit_key, 1)?) })
    }

    /// See [`Self::ended`].
    pub(crate) fn has_ended(&self) -> bool {
        self.session.has_ended()
    }

    /// Completes when the visitor has logged out or the session has expired. Cancel safe.
    pub(crate) async fn ended(&self) {
        // The session has the sender, so the channel is open.
        let _ = self.session.has_ended.subscribe().wait_for(|has_ended| *has_ended).await;
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = StatusCode;

    /// Only routes behind the login have a visitor.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        let (caller, peer) =
            parts.extensions.get::<Self>().zip(parts.extensions.get::<Peer>()).ok_or(StatusCode::UNAUTHORIZED)?;
        Ok(Self { limit_key: peer.limit_key(), ..caller.clone() })
    }
}

/// Counts a search or a tail, in its session and in the console.
#[derive(Debug)]
pub(crate) struct StreamPermit {
    _permits: (OwnedSemaphorePermit, Permit),
}
