// SPDX-License-Identifier: Apache-2.0
//! Sessions: how a request handler reaches the brokers with the account of its caller. Must not depend on how
//! callers log in.

mod pool;
mod recheck;
mod table;

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode};
use odradek_client::{Client, ClientConfig, Error, RecordMemory, Sasl, Tls};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::limits::{Limit, LimitKey, Peer, Size};
use pool::Pool;
pub use pool::PooledClient;
pub use recheck::RECHECK_INTERVAL;
pub use table::{SessionKey, Sessions};

/// The account of a login.
#[derive(Debug)]
pub struct Account {
    /// The name in ACLs, without `User:`. If the brokers do not report it for a token, it is the token's subject.
    pub name: String,
    /// The name on pages.
    pub display_name: String,
    /// What proves the identity on further connections.
    pub sasl: Sasl,
}

impl Account {
    /// The user name that a broker has reported at the last login with a token.
    pub(crate) fn reported_name(&self) -> Option<String> {
        let principal = self.sasl.identity()?.principal;
        Some(principal.strip_prefix("User:").unwrap_or(&principal).to_owned())
    }
}

/// What all sessions share.
#[derive(Debug)]
struct Shared {
    cluster: watch::Receiver<ClientConfig>,
    idle_clients: Arc<Limit>,
    memory: RecordMemory,
}

impl Shared {
    fn new(cluster: watch::Receiver<ClientConfig>, memory: RecordMemory) -> Self {
        let idle_clients = Arc::new(Limit::new("service", "idle clients", Size::Count(pool::MAX_IDLE_CLIENTS)));
        Self { cluster, idle_clients, memory }
    }

    /// The brokers and the authorities of the service, without its own account and its client certificate.
    fn caller_config(&self, sasl: Option<Sasl>) -> ClientConfig {
        let own = self.cluster.borrow();
        ClientConfig {
            tls: own.tls.clone().map(Tls::without_identity),
            sasl,
            ..ClientConfig::plaintext(own.bootstrap.clone())
        }
    }
}

#[derive(Debug)]
struct Session {
    shared: Arc<Shared>,
    /// `None` in a service without login, where all callers have one session.
    account: Option<Account>,
    limit_key: LimitKey,
    pool: Pool,
    /// The values of [`Caller::state`].
    state: Mutex<Extensions>,
    last_use: Mutex<Instant>,
    /// Each running request of [`Use::Request`] has a reference to it.
    activity: Arc<()>,
    has_ended: watch::Sender<bool>,
}

impl Session {
    fn new(shared: Arc<Shared>, account: Option<Account>) -> Self {
        let (clients, limit_key) = match &account {
            Some(account) => (pool::MAX_SESSION_CLIENTS, LimitKey::Account(account.name.as_str().into())),
            None => (pool::MAX_SHARED_CLIENTS, LimitKey::Common),
        };
        Self {
            pool: Pool::new(clients, Arc::clone(&shared.idle_clients), limit_key.clone()),
            limit_key,
            shared,
            account,
            state: Mutex::default(),
            last_use: Mutex::new(Instant::now()),
            activity: Arc::default(),
            has_ended: watch::Sender::new(false),
        }
    }

    fn last_use(&self) -> Instant {
        *self.last_use.lock()
    }

    fn mark_used(&self) {
        *self.last_use.lock() = Instant::now();
    }

    fn end(&self) {
        self.has_ended.send_replace(true);
    }

    /// Ends the session if a connection has found that the password has changed, that the user is deleted, or that the
    /// token cannot be renewed.
    fn end_if_rejected(&self) {
        if self.account.as_ref().is_some_and(|account| account.sasl.is_refused()) {
            self.end();
        }
    }

    /// Ends the session if a renewed token belongs to another user name. Its limits and its log would name the wrong one.
    fn end_if_renamed(&self) {
        if self.account.as_ref().is_some_and(|account| account.reported_name().is_some_and(|name| name != account.name))
        {
            self.end();
        }
    }

    fn has_ended(&self) -> bool {
        self.end_if_rejected();
        *self.has_ended.borrow()
    }

    fn config(&self) -> ClientConfig {
        match &self.account {
            Some(account) => self.shared.caller_config(Some(account.sasl.clone())),
            None => self.shared.cluster.borrow().clone(),
        }
    }

    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.activity) == 1
    }

    async fn connect(&self) -> Result<Client, Error> {
        let mut client = Client::connect(self.config()).await?;
        client.set_memory(self.shared.memory.clone());
        Ok(client)
    }
}

/// What a session is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The caller has caused the request. The session is not idle until the request or its stream ends.
    Request,
    /// A page refreshes itself, also while the caller is away.
    Refresh,
}

/// The sender of a request. Handlers get it as an argument, and streams keep it.
#[derive(Clone, Debug)]
pub struct Caller {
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
        let limit_key = session.limit_key.clone();
        Self { session, limit_key, _activity: activity }
    }

    /// Makes this caller the sender of the peer's current request. The request then counts for the account, and the
    /// server does not let a streamed response outlive the session.
    pub fn attach_to(&self, peer: &Peer) {
        peer.note_request(self.account());
        peer.set_session(self.session.has_ended.subscribe());
    }

    /// Whose allowance of the service's limits the request uses.
    pub fn limit_key(&self) -> &LimitKey {
        &self.limit_key
    }

    /// See [`Account::name`]. `None` in a service without login.
    pub fn account(&self) -> Option<&str> {
        self.session.account.as_ref().map(|account| account.name.as_str())
    }

    /// The sorted groups of the caller's token. Two callers of one account have the same permissions only if these are equal.
    pub fn groups(&self) -> Vec<String> {
        self.sasl().and_then(Sasl::identity).map_or_default(|identity| identity.groups)
    }

    /// The name for the header of a page. `None` in a service without login.
    pub fn display_name(&self) -> Option<&str> {
        self.session.account.as_ref().map(|account| account.display_name.as_str())
    }

    /// A client of the caller's account, for one handler. Waits while all clients of the session are in
    /// use, so a handler holds only one at a time.
    ///
    /// # Errors
    /// Fails if no client of the session becomes free in time, or if a new client cannot connect or log in.
    pub async fn client(&self) -> Result<PooledClient, Error> {
        PooledClient::take(Arc::clone(&self.session)).await
    }

    /// A new client of the caller's account, for records. The service must bound their number.
    ///
    /// # Errors
    /// Fails if no broker can be reached, or if TLS or the login fails.
    pub async fn dedicated_client(&self) -> Result<Client, Error> {
        self.session.connect().await
    }

    /// The current settings for new connections of the caller.
    pub fn config(&self) -> ClientConfig {
        self.session.config()
    }

    /// What proves the caller's identity. `None` in a service without login.
    pub fn sasl(&self) -> Option<&Sasl> {
        self.session.account.as_ref().map(|account| &account.sasl)
    }

    /// The session's value of this type, which the first call creates. It is dropped with the session.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut state = self.session.state.lock();
        Arc::clone(state.get_or_insert_default::<Arc<T>>())
    }

    /// See [`Self::ended`].
    pub fn has_ended(&self) -> bool {
        self.session.has_ended()
    }

    /// Completes when the caller has logged out, the session has expired, or the brokers reject its login. Cancel safe.
    pub async fn ended(&self) {
        // The session has the sender, so the channel is open.
        let _ = self.session.has_ended.subscribe().wait_for(|has_ended| *has_ended).await;
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = StatusCode;

    /// Only routes behind the login have a caller.
    fn from_request_parts(parts: &mut Parts, _: &S) -> impl Future<Output = Result<Self, StatusCode>> {
        let found = parts.extensions.get::<Self>().zip(parts.extensions.get::<Peer>());
        let caller = found.map(|(caller, peer)| Self { limit_key: peer.limit_key(), ..caller.clone() });
        std::future::ready(caller.ok_or(StatusCode::UNAUTHORIZED))
    }
}
