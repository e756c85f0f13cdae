// SPDX-License-Identifier: Apache-2.0
//! SASL authentication: an exchange of tokens between a client and the broker. The caller reads and writes the socket,
//! and limits the time and the number of attempts.

mod credentials;
mod oauthbearer;
mod passwords;
mod plain;
mod scram;
mod token_claims;
mod token_verifier;

pub use credentials::{
    InvalidCredential, MAX_ITERATIONS, MAX_USER_NAME_CHARS, MIN_ITERATIONS, ScramCredential, ScramMechanism,
};
pub use passwords::{PasswordChecker, ScramCredentials, salt_like_kafka};
pub use token_claims::{ClaimPath, Claims, IdentityClaims, InvalidClaimPath, MAX_GROUPS, PrefixedClaim, TokenIdentity};
pub use token_verifier::{InvalidTokenKeys, InvalidTokenSettings, TokenSettings, TokenVerifier};

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use scram::ScramChallenge;

use odradek_model::Principal;

/// Maximum length of a client's token. Tokens of OAuth providers with many claims are some 10 KiB long.
pub const MAX_TOKEN_BYTES: usize = 64 * 1024;

/// How a client proves its identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SaslMechanism {
    /// SCRAM (RFC 5802, RFC 7677) with SHA-256: neither side sends the password.
    ScramSha256,
    /// SCRAM with SHA-512.
    ScramSha512,
    /// User and password in clear text (RFC 4616), compared with the user's SCRAM credentials.
    Plain,
    /// A signed token of an OAuth provider (RFC 7628, KIP-768).
    OAuthBearer,
}

impl SaslMechanism {
    /// All mechanisms.
    pub const ALL: [Self; 4] = [Self::ScramSha256, Self::ScramSha512, Self::Plain, Self::OAuthBearer];

    /// The name in SaslHandshake and in `sasl.enabled.mechanisms`.
    pub fn name(self) -> &'static str {
        match self {
            Self::ScramSha256 => ScramMechanism::Sha256.name(),
            Self::ScramSha512 => ScramMechanism::Sha512.name(),
            Self::Plain => "PLAIN",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// The mechanism with exactly this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

/// What follows a token of the client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SaslStep {
    /// Send this token, and wait for the client's next one.
    Continue(Vec<u8>),
    /// The client has proved its identity.
    Authenticated {
        /// The last token for the client.
        response: Vec<u8>,
        /// The client's identity.
        principal: Principal,
        /// When the proof expires, in milliseconds since 1970; `None` is never.
        expires_at_ms: Option<i64>,
        /// What the client's token says about it. `None` for a password.
        token: Option<TokenIdentity>,
    },
    /// The client has not proved its identity. All further tokens are refused too.
    Refused {
        /// A last token for the client.
        response: Option<Vec<u8>>,
        /// For the log of the broker only: it says whether the user exists. It contains no secret.
        reason: String,
    },
}

/// One authentication attempt.
pub struct SaslExchange {
    mechanism: SaslMechanism,
    nonce: [u8; 24],
    state: State,
    claimed_user: Option<String>,
}

enum State {
    /// Before the client's first token.
    New,
    /// The client must answer the challenge.
    ScramChallenged(Box<ScramChallenge>),
    /// The client knows that its OAuth token was refused, for this reason, and must confirm it (RFC 7628, section
    /// 3.2.3).
    TokenRefused(String),
    Finished,
}

impl SaslExchange {
    /// Starts an attempt. The nonce must be random, and never used before.
    pub fn new(mechanism: SaslMechanism, nonce: [u8; 24]) -> Self {
        Self { mechanism, nonce, state: State::New, claimed_user: None }
    }

    /// The name that the client has sent with a password. Unless a user has this name, it may be a password itself.
    pub fn claimed_user(&self) -> Option<&str> {
        self.claimed_user.as_deref()
    }

    /// Whether the last step has told the client that its OAuth token is invalid. The client need not confirm that.
    pub fn has_refused_token(&self) -> bool {
        matches!(self.state, State::TokenRefused(_))
    }

    /// Answers a token of the client if that takes microseconds: all of SCRAM, and passwords that have been correct
    /// before. `None` if [`Self::respond`] has to be called.
    pub fn respond_at_once(&mut self, token: &[u8], users: &dyn ScramCredentials) -> Option<SaslStep> {
        match self.mechanism {
            SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => Some(self.respond(token, users, None, 0)),
            SaslMechanism::Plain if matches!(self.state, State::New) && token.len() <= MAX_TOKEN_BYTES => {
                let user = plain::authenticate_again(token, users)?;
                self.state = State::Finished;
                Some(authenticated(Ok((user, Vec::new()))))
            }
            SaslMechanism::Plain | SaslMechanism::OAuthBearer => None,
        }
    }

    /// Answers a token of the client. `users` finds the SCRAM credentials of a user; `tokens` verifies the tokens of
    /// OAUTHBEARER. PLAIN hashes the password thousands of times, which takes milliseconds: call it on a thread that
    /// serves no sockets.
    pub fn respond(
        &mut self,
        token: &[u8],
        users: &dyn ScramCredentials,
        tokens: Option<&TokenVerifier>,
        now_ms: i64,
    ) -> SaslStep {
        let state = std::mem::replace(&mut self.state, State::Finished);
        if token.len() > MAX_TOKEN_BYTES {
            return refused(format!("token of {} bytes; the maximum is {MAX_TOKEN_BYTES}", token.len()));
        }
        match state {
            State::New => match self.mechanism {
                SaslMechanism::ScramSha256 => self.challenge(ScramMechanism::Sha256, token, users),
                SaslMechanism::ScramSha512 => self.challenge(ScramMechanism::Sha512, token, users),
                SaslMechanism::Plain => {
                    self.claimed_user = plain::user(token);
                    authenticated(plain::authenticate(token, users).map(|user| (user, Vec::new())))
                }
                SaslMechanism::OAuthBearer => self.verify_token(token, tokens, now_ms),
            },
            State::ScramChallenged(challenge) => authenticated(challenge.verify(token)),
            State::TokenRefused(reason) => refused(reason),
            State::Finished => refused("token after the end of the exchange".to_owned()),
        }
    }

    fn challenge(&mut self, mechanism: ScramMechanism, token: &[u8], users: &dyn ScramCredentials) -> SaslStep {
        match ScramChallenge::new(mechanism, token, &BASE64.encode(self.nonce), users) {
            Ok(challenge) => {
                let message = challenge.message().to_owned();
                self.claimed_user = Some(challenge.user().to_owned());
                self.state = State::ScramChallenged(Box::new(challenge));
                SaslStep::Continue(message.into_bytes())
            }
            Err(reason) => refused(reason),
        }
    }

    fn verify_token(&mut self, token: &[u8], tokens: Option<&TokenVerifier>, now_ms: i64) -> SaslStep {
        let Some(tokens) = tokens else {
            return refused("no verification of OAuth tokens is configured".to_owned());
        };
        let response = match oauthbearer::parse(token) {
            Ok(response) => response,
            Err(reason) => return refused(reason),
        };
        match tokens.verify(&response.token, now_ms) {
            Ok(verified) if response.authorization_id.as_ref().is_none_or(|id| verified.is_known_as(id)) => {
                SaslStep::Authenticated {
                    response: Vec::new(),
                    principal: Principal::user(verified.user),
                    expires_at_ms: Some(verified.expires_at_ms),
                    token: Some(verified.identity),
                }
            }
            Ok(verified) => refused(format!("the client asked for another identity than {:?}", verified.user)),
            Err(reason) => {
                self.state = State::TokenRefused(reason);
                SaslStep::Continue(oauthbearer::INVALID_TOKEN.to_vec())
            }
        }
    }
}

/// The result of a mechanism with users and passwords, whose proofs do not expire.
fn authenticated(result: Result<(String, Vec<u8>), String>) -> SaslStep {
    match result {
        Ok((user, response)) => {
            SaslStep::Authenticated { response, principal: Principal::user(user), expires_at_ms: None, token: None }
        }
        Err(reason) => refused(reason),
    }
}

fn refused(reason: String) -> SaslStep {
    SaslStep::Refused { response: None, reason }
}

/// Without nonces and credentials.
impl fmt::Debug for SaslExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslExchange").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
