// SPDX-License-Identifier: Apache-2.0
//! The SASL state of a connection. Must not depend on the messages that carry the tokens.
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odradek_security::sasl::{PasswordChecker, SaslExchange, SaslMechanism, TokenVerifier};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::Flow;
use super::turns::Turns;
use crate::token_keys::TokenKeys;

/// How the clients of a listener prove their identity.
pub struct SaslSettings {
    /// The accepted mechanisms (`sasl.enabled.mechanisms`).
    pub mechanisms: Vec<SaslMechanism>,
    /// A client has to prove its identity again within this time (`connections.max.reauth.ms`). `None`: only when its
    /// credential expires.
    pub max_session: Option<Duration>,
    /// Checks passwords; one for all listeners.
    pub passwords: Arc<PasswordChecker>,
    /// Verifies the tokens of OAUTHBEARER.
    pub tokens: Option<Arc<TokenVerifier>>,
    /// Fetches the keys for the tokens, if they are not in a file.
    pub token_keys: Option<Arc<TokenKeys>>,
    /// Bounds the threads that verify passwords, which takes milliseconds for each. Addresses take turns.
    pub computing: Arc<Turns<Flow>>,
    /// Whether the names of Kubernetes are rejected, because another listener accepts ServiceAccounts.
    pub reserves_names: bool,
}

impl SaslSettings {
    /// Whether the clients are pods that log in as their ServiceAccounts.
    pub fn is_for_service_accounts(&self) -> bool {
        self.tokens.as_ref().is_some_and(|tokens| tokens.is_for_service_accounts())
    }
}

impl fmt::Debug for SaslSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslSettings").field("mechanisms", &self.mechanisms).finish_non_exhaustive()
    }
}

/// What the client has to send next.
#[derive(Debug)]
pub enum SaslState {
    /// It has to choose a mechanism.
    Handshake,
    /// It has to send a token.
    Exchange {
        /// The chosen mechanism.
        mechanism: SaslMechanism,
        /// The attempt.
        exchange: SaslExchange,
        /// Whether tokens are in SaslAuthenticate requests. Old clients send them alone (SaslHandshake version 0).
        has_headers: bool,
    },
    /// Nothing until its token is answered.
    Waiting,
    /// Requests.
    Authenticated {
        /// The mechanism, which it cannot change.
        mechanism: SaslMechanism,
        /// When the client last reauthenticated; `None` in the first session of the connection.
        reauthenticated_at: Option<Instant>,
        /// When it has to have done so again.
        until: Option<Instant>,
    },
}

#[derive(Debug)]
pub struct SaslSession {
    /// The settings of the listener.
    pub settings: Arc<SaslSettings>,
    /// Whether the client has proved its identity once.
    is_authenticated: AtomicBool,
    state: Mutex<SaslState>,
}

impl SaslSession {
    /// The state of a new connection.
    pub fn new(settings: Arc<SaslSettings>) -> Self {
        Self { settings, is_authenticated: AtomicBool::new(false), state: Mutex::new(SaslState::Handshake) }
    }

    /// Whether the client has proved its identity once.
    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Acquire)
    }

    /// The current state.
    pub fn state(&self) -> MutexGuard<'_, SaslState> {
        self.state.lock()
    }

    /// The client has proved its identity with `mechanism`. The proof is valid for `lifetime`.
    pub fn set_authenticated(&self, mechanism: SaslMechanism, lifetime: Option<Duration>) {
        let now = Instant::now();
        let until = lifetime.and_then(|lifetime| now.checked_add(lifetime));
        let reauthenticated_at = self.is_authenticated().then_some(now);
        *self.state() = SaslState::Authenticated { mechanism, reauthenticated_at, until };
        // The list of clients reads this flag on another thread, and must then find the connection's principal and token.
        self.is_authenticated.store(true, Ordering::Release);
    }
}
