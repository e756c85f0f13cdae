// SPDX-License-Identifier: Apache-2.0
//! Authenticates clients by SASL (`SaslServerAuthenticator`): SaslHandshake chooses a mechanism, SaslAuthenticate
//! carries the tokens. Other requests have to wait until then, except for ApiVersions.
//!
//! If a client's session has a limited lifetime, the client re-authenticates on the same connection, with the same
//! mechanism and as the same principal (KIP-368).
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_metadata::ScramUsers;
use odradek_model::Principal;
use odradek_net::sasl_session::{SaslSession, SaslSettings, SaslState};
use odradek_net::{CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, StartedRequest};
use odradek_security::sasl::{SaslExchange, SaslMechanism, SaslStep, ScramMechanism};
use odradek_security::service_account;
use odradek_wire::messages::{
    ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use odradek_wire::{ApiKey, ErrorCode, Message, RequestHeader};
use tokio::time::{Instant, sleep_until};

use super::{Dispatcher, ParsedRequest, ReplyTo, refused_request};
use crate::broker::Broker;
use crate::metrics::Metrics;
use crate::planted::PlantedBug;

/// Time until a refusal is answered, counted from the client's token (`connection.failed.authentication.delay.ms`). It
/// limits the passwords that a connection can try, and hides how long the check took.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);
/// Time between two reauthentications (`KafkaChannel.maybeBeginServerReauthentication`). The first one is always allowed:
/// the token of the login may be about to expire.
const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// Handles a frame of a client that has to authenticate itself. `None` if it is a request that the client may send now.
pub(super) fn start(
    dispatcher: &Dispatcher,
    frame: &Bytes,
    session: &Arc<SaslSession>,
    connection: &ConnectionContext,
) -> Option<StartedRequest> {
    let key = frame.first_chunk().and_then(|key| ApiKey::try_from(i16::from_be_bytes(*key)).ok());
    let mut state = session.state();
    match &*state {
        SaslState::Handshake if key == Some(ApiKey::ApiVersions) => None,
        SaslState::Handshake if key == Some(ApiKey::SaslHandshake) => {
            drop(state);
            Some(choose_mechanism(dispatcher, frame, session, connection))
        }
        SaslState::Exchange { has_headers, .. } if !has_headers || key == Some(ApiKey::SaslAuthenticate) => {
            let taken = std::mem::replace(&mut *state, SaslState::Waiting);
            drop(state);
            let SaslState::Exchange { mechanism, exchange, has_headers } = taken else { return None };
            let (session, connection) = (Arc::clone(session), connection.clone());
            Some(Attempt { mechanism, exchange, has_headers, session, connection }.start(dispatcher, frame))
        }
        SaslState::Authenticated { reauthenticated_at, until, .. } if key == Some(ApiKey::SaslHandshake) => {
            if until.is_none() || reauthenticated_at.is_some_and(|at| at.elapsed() < MIN_REAUTHENTICATION_INTERVAL) {
                return None;
            }
            drop(state);
            Some(choose_mechanism(dispatcher, frame, session, connection))
        }
        SaslState::Authenticated { mechanism, until, .. } => {
            if until.is_some_and(|until| until < Instant::now()) {
                return Some(close(CloseReason::SessionExpired));
            }
            let is_removed = !is_known(dispatcher.broker(), &session.settings, *mechanism, connection.principal());
            is_removed.then(|| close(CloseReason::UserRemoved))
        }
        SaslState::Exchange { .. } if matches!(key, Some(ApiKey::SaslHandshake | ApiKey::ApiVersions)) => {
            drop(state);
            Some(match dispatcher.parse(frame.clone(), connection) {
                Ok(request) if key == Some(ApiKey::ApiVersions) => {
                    let error_code = ErrorCode::IllegalSaslState.code();
                    refuse(dispatcher, &request.header, ApiVersionsResponse { error_code, ..Default::default() })
                }
                Ok(request) => refuse(dispatcher, &request.header, illegal_handshake()),
                Err(outcome) => StartedRequest::Complete(outcome),
            })
        }
        SaslState::Handshake | SaslState::Exchange { .. } | SaslState::Waiting => {
            connection.set_refusal(format!("{} before authentication", refused_request::describe(frame)));
            Some(close(CloseReason::NotAuthenticated))
        }
    }
}

/// Whether the user can still authenticate itself. Kafka's brokers keep the connections of removed users. Here access
/// ends with the next request.
fn is_known(broker: &Broker, settings: &SaslSettings, mechanism: SaslMechanism, principal: &Principal) -> bool {
    let (image, user) = (broker.image(), &principal.name);
    let has = |mechanism| image.scram_credentials(user).is_some_and(|credentials| credentials.contains_key(&mechanism));
    match mechanism {
        SaslMechanism::ScramSha256 => has(ScramMechanism::Sha256),
        SaslMechanism::ScramSha512 => has(ScramMechanism::Sha512),
        SaslMechanism::Plain => image.scram_credentials(user).is_some(),
        // Any pod can get a token for any audience. It must not gain the ACLs of `User:*` and a share of each limit by that.
        SaslMechanism::OAuthBearer if settings.is_for_service_accounts() => {
            image.acls().names_service_account(user)
                || broker.settings.authorizer().is_some_and(|authorizer| authorizer.super_users.contains(principal))
        }
        // The provider of the tokens knows the user.
        SaslMechanism::OAuthBearer => true,
    }
}

fn illegal_handshake() -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() }
}

fn choose_mechanism(
    dispatcher: &Dispatcher,
    frame: &Bytes,
    session: &SaslSession,
    connection: &ConnectionContext,
) -> StartedRequest {
    let (header, request) = match decode::<SaslHandshakeRequest>(dispatcher, frame, connection) {
        Ok(decoded) => decoded,
        Err(outcome) => return StartedRequest::Complete(outcome),
    };
    let mut state = session.state();
    let mechanisms = match &*state {
        SaslState::Authenticated { mechanism, .. } => std::slice::from_ref(mechanism),
        _ => &session.settings.mechanisms,
    };
    let chosen = SaslMechanism::from_name(&request.mechanism).filter(|chosen| mechanisms.contains(chosen));
    let response = |error: ErrorCode| SaslHandshakeResponse {
        error_code: error.code(),
        mechanisms: mechanisms.iter().map(|mechanism| mechanism.name().into()).collect(),
    };
    let Some(mechanism) = chosen else {
        connection.set_refusal("unsupported SASL mechanism".to_owned());
        return refuse(dispatcher, &header, response(ErrorCode::UnsupportedSaslMechanism));
    };
    let response = response(ErrorCode::None);
    let exchange = SaslExchange::new(mechanism, nonce(dispatcher.broker()));
    *state = SaslState::Exchange { mechanism, exchange, has_headers: header.version > 0 };
    StartedRequest::Complete(ReplyTo::new(&header).encode(response.into(), &dispatcher.broker().metrics))
}

fn nonce(broker: &Broker) -> [u8; 24] {
    let mut nonce = [0; 24];
    nonce[..16].copy_from_slice(&broker.platform.random.bytes());
    nonce[16..].copy_from_slice(&broker.platform.random.bytes()[..8]);
    nonce
}

fn decode<T: Message>(
    dispatcher: &Dispatcher,
    frame: &Bytes,
    connection: &ConnectionContext,
) -> Result<(RequestHeader, T), RequestOutcome> {
    let ParsedRequest { header, mut decoder, .. } = dispatcher.parse(frame.clone(), connection)?;
    match T::decode(&mut decoder, header.version) {
        Ok(request) => Ok((header, request)),
        Err(_) => Err(RequestOutcome::Close(CloseReason::Malformed)),
    }
}

/// A token of the client that is being checked.
struct Attempt {
    mechanism: SaslMechanism,
    exchange: SaslExchange,
    has_headers: bool,
    session: Arc<SaslSession>,
    connection: ConnectionContext,
}

/// The outcome of a token.
enum Answer {
    /// A token for the client. With it the client is authenticated for a time, or has to send another token.
    Token(Vec<u8>, Option<Duration>),
    /// The client is refused, with a last token for it.
    Refusal(Option<Vec<u8>>),
}

impl Attempt {
    fn start(self, dispatcher: &Dispatcher, frame: &Bytes) -> StartedRequest {
        let (received, broker) = (Instant::now(), Arc::clone(dispatcher.broker()));
        if !self.has_headers {
            let token = frame.clone();
            return StartedRequest::Pending(Box::pin(async move {
                match self.answer(broker, token).await {
                    Answer::Token(token, _) => RequestOutcome::Reply(EncodedResponse {
                        parts: vec![
                            Bytes::copy_from_slice(&(token.len() as u32).to_be_bytes()).into(),
                            Bytes::from(token).into(),
                        ],
                        charge: None,
                    }),
                    Answer::Refusal(_) => {
                        sleep_until(received + REFUSAL_DELAY).await;
                        RequestOutcome::Close(CloseReason::AuthenticationFailed)
                    }
                }
            }));
        }
        let (header, request) = match decode::<SaslAuthenticateRequest>(dispatcher, frame, &self.connection) {
            Ok(decoded) => decoded,
            Err(outcome) => return StartedRequest::Complete(outcome),
        };
        StartedRequest::Pending(Box::pin(async move {
            let (mechanism, metrics) = (self.mechanism.name(), Arc::clone(&broker.metrics));
            let connection = self.connection.clone();
            match self.answer(broker, request.auth_bytes).await {
                Answer::Token(token, lifetime) => {
                    let response = SaslAuthenticateResponse {
                        auth_bytes: token.into(),
                        session_lifetime_ms: lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64),
                        ..identity_response(&connection)
                    };
                    ReplyTo::new(&header).encode(response.into(), &metrics)
                }
                Answer::Refusal(token) => {
                    // The same for an unknown user and a wrong password.
                    let message = format!("authentication with {mechanism} failed: invalid credentials");
                    let response = SaslAuthenticateResponse {
                        error_code: ErrorCode::SaslAuthenticationFailed.code(),
                        error_message: Some(message.into()),
                        auth_bytes: token.unwrap_or_default().into(),
                        ..SaslAuthenticateResponse::default()
                    };
                    refusal(&header, response, received, &metrics).await
                }
            }
        }))
    }

    /// Checks a token. What takes long runs on a thread that serves no sockets, and addresses take turns.
    async fn answer(self, broker: Arc<Broker>, token: Bytes) -> Answer {
        let Self { mechanism, mut exchange, has_headers, session, connection } = self;
        let (settings, now_ms) = (Arc::clone(&session.settings), broker.platform.clock.now_ms());
        let users = |image| ScramUsers { image, passwords: &settings.passwords };
        // The client only confirms a refusal, which is logged already.
        let is_confirmation = exchange.has_refused_token();
        let at_once = exchange.respond_at_once(&token, &users(&broker.image()));
        let (exchange, step) = if let Some(step) = at_once {
            (exchange, step)
        } else {
            if let (SaslMechanism::OAuthBearer, Some(keys)) = (mechanism, &settings.token_keys) {
                keys.await_key(&token).await;
            }
            let turn = settings.computing.acquire(&connection.flow()).await;
            let (settings, image) = (Arc::clone(&settings), broker.image());
            let checked = tokio::task::spawn_blocking(move || {
                // The check continues after a disconnect, so it keeps its turn until it ends.
                let _turn = turn;
                let users = ScramUsers { image: &image, passwords: &settings.passwords };
                let step = exchange.respond(&token, &users, settings.tokens.as_deref(), now_ms);
                (exchange, step)
            });
            match checked.await {
                Ok(checked) => checked,
                Err(error) => {
                    connection.set_refusal(format!("the check of a SASL token failed: {error}"));
                    return Answer::Refusal(None);
                }
            }
        };
        match step {
            SaslStep::Continue(token) => {
                if exchange.has_refused_token() {
                    broker.clients.audit.record_failed_login(&connection, mechanism.name(), None);
                }
                *session.state() = SaslState::Exchange { mechanism, exchange, has_headers };
                Answer::Token(token, None)
            }
            SaslStep::Authenticated { response, principal, expires_at_ms, token } => {
                if let Err(reason) = admit(&broker, &settings, mechanism, &principal, &connection) {
                    broker.clients.audit.record_failed_login(&connection, mechanism.name(), Some(&principal));
                    connection.set_refusal(reason);
                    return Answer::Refusal(None);
                }
                let keeps_groups = session.is_authenticated() && broker.platform.planted.has(PlantedBug::OldGroupsKept);
                if let Some(token) = token.filter(|_| !keeps_groups) {
                    connection.token.set(token);
                }
                let credential =
                    expires_at_ms.map(|end| Duration::from_millis(end.saturating_sub(now_ms).max(0) as u64));
                let lifetime = [credential, session.settings.max_session].into_iter().flatten().min();
                session.set_authenticated(mechanism, lifetime);
                broker.clients.audit.record_login(&connection, mechanism.name());
                Answer::Token(response, lifetime)
            }
            SaslStep::Refused { response, reason } => {
                if !is_confirmation {
                    let user = exchange.claimed_user().filter(|user| broker.image().scram_credentials(user).is_some());
                    broker.clients.audit.record_failed_login(
                        &connection,
                        mechanism.name(),
                        user.map(Principal::user).as_ref(),
                    );
                }
                connection.set_refusal(format!("{}: {reason}", mechanism.name()));
                Answer::Refusal(response)
            }
        }
    }
}

/// Gives the connection the identity that its client has proved, unless this listener does not accept it.
fn admit(
    broker: &Broker,
    settings: &SaslSettings,
    mechanism: SaslMechanism,
    principal: &Principal,
    connection: &ConnectionContext,
) -> Result<(), String> {
    if settings.reserves_names && service_account::is_reserved(&principal.name) {
        Err(format!("the name {principal} is reserved for ServiceAccounts"))
    } else if settings.is_for_service_accounts() && !is_known(broker, settings, mechanism, principal) {
        Err(format!("no ACL names {principal}; create a User for this ServiceAccount"))
    } else if !connection.authenticate(principal.clone()) {
        Err("the principal of a connection cannot change".to_owned())
    } else {
        Ok(())
    }
}

/// Returns the principal and the groups of a token to Odradek's own clients, since only the broker knows the configured claims.
/// Other clients do not use these fields.
fn identity_response(connection: &ConnectionContext) -> SaslAuthenticateResponse {
    let token = connection.token.get().filter(|_| connection.client_software().0 == "odradek");
    token.map_or_else(SaslAuthenticateResponse::default, |token| SaslAuthenticateResponse {
        principal: connection.principal().to_string().into(),
        groups: token.groups.iter().map(Into::into).collect(),
        ..SaslAuthenticateResponse::default()
    })
}

/// Answers with a refusal after the delay, and closes the connection.
fn refuse<T: Message + Send + 'static>(dispatcher: &Dispatcher, header: &RequestHeader, response: T) -> StartedRequest {
    let (header, received, metrics) = (header.clone(), Instant::now(), Arc::clone(&dispatcher.broker().metrics));
    StartedRequest::Pending(Box::pin(async move { refusal(&header, response, received, &metrics).await }))
}

async fn refusal<T: Message>(
    header: &RequestHeader,
    response: T,
    received: Instant,
    metrics: &Metrics,
) -> RequestOutcome {
    let encoded = ReplyTo::new(header).encode(response.into(), metrics);
    sleep_until(received + REFUSAL_DELAY).await;
    match encoded {
        RequestOutcome::Reply(response) => RequestOutcome::ReplyAndClose(response, CloseReason::AuthenticationFailed),
        other => other,
    }
}

fn close(reason: CloseReason) -> StartedRequest {
    StartedRequest::Complete(RequestOutcome::Close(reason))
}
