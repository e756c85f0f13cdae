// SPDX-License-Identifier: Apache-2.0
//! The client's side of SASL (KIP-152): SCRAM, PLAIN and OAUTHBEARER.

mod scram;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use odradek_security::sasl::{SaslMechanism, ScramMechanism};
use odradek_wire::client::{ClientError, Connection};
use odradek_wire::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use odradek_wire::{ErrorCode, Text};
use parking_lot::Mutex;
use serde_json::Value;

use crate::oauth::{TokenError, TokenSource, remaining_lifetime, unverified_claims};
use crate::security_failure::SecurityFailure;
use scram::Scram;

/// How a client proves its identity. Clones share derived keys and cached tokens.
#[derive(Clone)]
pub struct Sasl(Arc<State>);

struct State {
    proof: Proof,
    is_refused: AtomicBool,
    identity: Mutex<Option<LoginIdentity>>,
}

/// The principal and the groups that a broker has read from a token. Only the broker knows the configured claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginIdentity {
    /// Such as `User:alice@example.com`.
    pub principal: String,
    /// Sorted, and without `Group:`.
    pub groups: Vec<String>,
}

enum Proof {
    Scram(Scram),
    Plain { user: String, password: String },
    Token { source: Arc<dyn TokenSource>, extensions: String },
}

/// Without secrets.
impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sasl").field("mechanism", &self.mechanism()).field("user", &self.user()).finish()
    }
}

/// Why a connection was not established.
#[derive(Debug)]
pub(crate) enum ConnectError {
    Broken(ClientError),
    Security(SecurityFailure),
}

impl From<ClientError> for ConnectError {
    fn from(error: ClientError) -> Self {
        Self::Broken(error)
    }
}

impl From<SecurityFailure> for ConnectError {
    fn from(failure: SecurityFailure) -> Self {
        Self::Security(failure)
    }
}

impl Sasl {
    fn new(proof: Proof) -> Self {
        Self(Arc::new(State { proof, is_refused: AtomicBool::new(false), identity: Mutex::default() }))
    }

    /// SCRAM (RFC 5802). The first connection derives the keys from the password, on a blocking thread.
    pub fn scram(mechanism: ScramMechanism, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::new(Proof::Scram(Scram::new(mechanism, user.into(), password.into())))
    }

    /// PLAIN (RFC 4616), which sends the password to the broker.
    pub fn plain(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self::new(Proof::Plain { user: user.into(), password: password.into() })
    }

    /// OAUTHBEARER (RFC 7628).
    pub fn token(source: Arc<dyn TokenSource>) -> Self {
        Self::token_with_extensions(source, &[])
    }

    /// OAUTHBEARER with names and values that some services need beside the token (KIP-342).
    pub fn token_with_extensions(source: Arc<dyn TokenSource>, extensions: &[(String, String)]) -> Self {
        let extensions = extensions.iter().flat_map(|(name, value)| [name, "=", value, "\x01"]).collect();
        Self::new(Proof::Token { source, extensions })
    }

    /// The name of the mechanism, as in `sasl.mechanism`.
    pub fn mechanism(&self) -> &'static str {
        match &self.0.proof {
            Proof::Scram(scram) => scram.mechanism.name(),
            Proof::Plain { .. } => SaslMechanism::Plain.name(),
            Proof::Token { .. } => SaslMechanism::OAuthBearer.name(),
        }
    }

    /// The name of the user. `None` for tokens.
    pub fn user(&self) -> Option<&str> {
        match &self.0.proof {
            Proof::Scram(Scram { user, .. }) | Proof::Plain { user, .. } => Some(user),
            Proof::Token { .. } => None,
        }
    }

    /// What the broker of the last login with a token has said about it. `None` before that login, for a password, and for other
    /// brokers than Odradek's.
    pub fn identity(&self) -> Option<LoginIdentity> {
        self.0.identity.lock().clone()
    }

    /// With SCRAM, drops the password, also in all clones. Further connections use the client key and the server key of
    /// the last one, which are valid until the credential gets another salt. PLAIN needs its password.
    pub fn forget_password(&self) {
        if let Proof::Scram(scram) = &self.0.proof {
            scram.forget_password();
        }
    }

    /// The password (Basic) or the token (Bearer) as the value of HTTP's header `Authorization`. `None` after
    /// [`Self::forget_password`].
    ///
    /// # Errors
    /// Fails if the account uses tokens and its token source cannot provide one.
    pub async fn http_authorization(&self) -> Result<Option<String>, TokenError> {
        let basic = |user: &str, password: &str| format!("Basic {}", BASE64.encode(format!("{user}:{password}")));
        Ok(match &self.0.proof {
            Proof::Scram(scram) => scram.password().map(|password| basic(&scram.user, &password)),
            Proof::Plain { user, password } => Some(basic(user, password)),
            Proof::Token { source, .. } => Some(format!("Bearer {}", source.token().await?)),
        })
    }

    /// Whether a broker has refused the password or the token on any connection, or no further token can be had.
    pub fn is_refused(&self) -> bool {
        self.0.is_refused.load(Ordering::Relaxed)
    }

    /// Gets what the exchange needs. That may take long, so it happens before the broker's timeout starts.
    pub(crate) async fn prepare(&self) -> Result<Exchange<'_>, SecurityFailure> {
        let mut claims = None;
        let first = match &self.0.proof {
            Proof::Scram(scram) => FirstMessage::Scram(scram),
            Proof::Plain { user, password } => FirstMessage::Only(format!("\0{user}\0{password}")),
            Proof::Token { source, extensions } => {
                let token = source.token().await.map_err(|error| self.no_token(error))?;
                if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                    let reason = "the token is empty, or has spaces or other characters than ASCII".to_owned();
                    return Err(self.no_token(TokenError { reason, is_permanent: true }));
                }
                claims = unverified_claims(&token);
                FirstMessage::Only(format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01"))
            }
        };
        Ok(Exchange { sasl: self, first, claims })
    }

    fn no_token(&self, error: TokenError) -> SecurityFailure {
        self.0.is_refused.fetch_or(error.is_permanent, Ordering::Relaxed);
        SecurityFailure::NoToken(error)
    }

    fn refused(&self) -> SecurityFailure {
        self.0.is_refused.store(true, Ordering::Relaxed);
        SecurityFailure::AuthenticationFailed { mechanism: self.mechanism(), user: self.user().map(str::to_owned) }
    }
}

/// The authentication of one connection.
pub(crate) struct Exchange<'a> {
    sasl: &'a Sasl,
    first: FirstMessage<'a>,
    /// The claims of the token, if the client logs in with a JWT.
    claims: Option<Value>,
}

enum FirstMessage<'a> {
    Scram(&'a Scram),
    /// The client has no further message.
    Only(String),
}

impl Exchange<'_> {
    /// Authenticates a new connection. Returns for how long the broker accepts requests on it, if that is limited
    /// (KIP-368).
    pub(crate) async fn run(&self, connection: &mut Connection) -> Result<Option<Duration>, ConnectError> {
        let mechanism = self.sasl.mechanism();
        let offered = handshake(connection, mechanism).await?;
        if offered.is_empty() {
            return Err(SecurityFailure::LoginNotOffered.into());
        }
        if !offered.iter().any(|name| name == mechanism) {
            return Err(SecurityFailure::MechanismNotOffered { mechanism, offered }.into());
        }
        let last = match &self.first {
            FirstMessage::Scram(scram) => {
                let first = scram.first_message();
                let challenge = self.send(connection, first.text()).await?;
                let answer = scram.answer(&first, &challenge.auth_bytes).await?.ok_or_else(|| self.sasl.refused())?;
                let last = self.send(connection, answer.text.clone()).await?;
                answer.verify(&last.auth_bytes)?;
                last
            }
            FirstMessage::Only(message) => {
                let last = self.send(connection, message.clone()).await?;
                if !last.auth_bytes.is_empty() {
                    // The broker refuses a token by a challenge, which the client confirms (RFC 7628, section 3.2.3).
                    let _ = self.send(connection, "\x01".to_owned()).await;
                    return Err(self.sasl.refused().into());
                }
                last
            }
        };
        // Brokers accept a token for 30 s after its expiry, to allow for clock skew. They then report a session of 0 ms,
        // which also means "unlimited", and close the connection at its next request. That would look like an outage.
        let has_expired = self.claims.as_ref().and_then(remaining_lifetime) == Some(Duration::ZERO);
        if has_expired && last.session_lifetime_ms == 0 {
            return Err(self.sasl.refused().into());
        }
        if !last.principal.is_empty() {
            let groups = last.groups.iter().map(ToString::to_string).collect();
            *self.sasl.0.identity.lock() = Some(LoginIdentity { principal: last.principal.to_string(), groups });
        }
        Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
    }

    /// The broker's error message is not used: it may repeat the client's message.
    async fn send(&self, connection: &mut Connection, text: String) -> Result<SaslAuthenticateResponse, ConnectError> {
        let response = connection.call(SaslAuthenticateRequest { auth_bytes: Bytes::from(text) }).await?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => Ok(response),
            Some(ErrorCode::SaslAuthenticationFailed) => Err(self.sasl.refused().into()),
            _ => Err(SecurityFailure::InvalidResponse(format!("error code {}", response.error_code)).into()),
        }
    }
}

/// Chooses a mechanism, and returns those of the listener: none if it has no SASL.
pub(crate) async fn handshake(connection: &mut Connection, mechanism: &str) -> Result<Vec<String>, ClientError> {
    let response = match connection.call(SaslHandshakeRequest { mechanism: Text::from(mechanism) }).await {
        Err(ClientError::NoCommonVersion { .. }) => return Ok(Vec::new()),
        other => other?,
    };
    let mut offered: Vec<String> = response.mechanisms.iter().map(ToString::to_string).collect();
    match ErrorCode::from_code(response.error_code) {
        // A broker need not list the mechanism that it accepts.
        Some(ErrorCode::None) if !offered.iter().any(|name| name == mechanism) => offered.push(mechanism.to_owned()),
        Some(ErrorCode::None) => {}
        Some(ErrorCode::UnsupportedSaslMechanism) => offered.retain(|name| name != mechanism),
        _ => offered.clear(),
    }
    Ok(offered)
}
