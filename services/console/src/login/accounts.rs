// SPDX-License-Identifier: Apache-2.0
//! Asks the brokers whether they accept a password or a token, and starts the session.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use odradek_client::oauth::{remaining_lifetime, unverified_claims};
use odradek_client::{Client, Error, Sasl, ScramMechanism, SecurityFailure};
use tokio::time::Instant;

use super::attempts::Attempts;
use super::cached::Cached;
use super::cookies::random_id;
use super::oidc::{OidcOptions, Provider};
use crate::limits::{Limit, LimitKey, Peer, Permit, Size};
use crate::problem::Problem;
use crate::session::{Account, Caller, SessionKey, Sessions, Use};

/// Logins at the same time. Each has a connection to a broker or to the provider. A broker delays a refusal by 100 ms, so
/// this also limits guesses to 160 a second. An address gets half of them.
const MAX_LOGINS: usize = 16;
/// How long a login waits for its turn: the timeout of one that runs.
const LOGIN_WAIT: Duration = Duration::from_secs(10);
/// Maximum size of user name and password together. Brokers accept names of 255 characters.
pub(super) const MAX_PASSWORD_BYTES: usize = 4096;
/// Characters of a user name in the log of a failure.
const MAX_LOGGED_NAME: usize = 255;
/// The account of a token whose subject only the brokers can read.
const UNKNOWN_SUBJECT: &str = "token";

/// A mechanism for passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PasswordMechanism {
    Scram(ScramMechanism),
    Plain,
}

/// An account that the brokers have accepted.
pub(super) struct Accepted {
    account: Account,
    client: Client,
    /// Until the token expires, if it cannot be renewed.
    lifetime: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Accounts {
    pub(super) sessions: Sessions,
    pub(super) provider: Option<Provider>,
    /// For [`SessionKey`]s, the keys of attempts, and the cookies of known browsers. Each process has its own.
    key: hmac::Key,
    logins: Limit,
    attempts: Attempts,
    mechanisms: Cached<Vec<String>>,
}

impl Accounts {
    pub(super) fn new(sessions: Sessions, oidc: Option<OidcOptions>) -> Self {
        let key = || {
            hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).expect("the system provides random numbers")
        };
        let provider = oidc.map(|options| Provider::new(options, key()));
        let logins = Limit::new("logins", Size::Count(MAX_LOGINS));
        Self { sessions, provider, key: key(), logins, attempts: Attempts::default(), mechanisms: Cached::new() }
    }

    pub(super) fn cookie_key(&self, id: &str) -> SessionKey {
        self.hash(b"cookie ", id.as_bytes())
    }

    fn hash(&self, kind: &[u8], secret: &[u8]) -> SessionKey {
        let mut key = SessionKey::default();
        key.copy_from_slice(hmac::sign(&self.key, &[kind, secret].concat()).as_ref());
        key
    }

    /// The cookie of a browser that has logged in as `user`.
    pub(super) fn browser_cookie(&self, user: &str) -> String {
        let id = random_id();
        format!("{id}.{}", URL_SAFE_NO_PAD.encode(self.hash(b"browser ", format!("{id}.{user}").as_bytes())))
    }

    /// The id of the browser, if its cookie is for `user`.
    fn known_browser<'a>(&self, cookie: &'a str, user: &str) -> Option<&'a str> {
        let (id, tag) = cookie.split_once('.')?;
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        hmac::verify(&self.key, format!("browser {id}.{user}").as_bytes(), &tag).ok().map(|()| id)
    }

    /// Waits until another login may run.
    pub(super) async fn turn(&self, limit_key: &LimitKey) -> Result<Permit, Problem> {
        self.logins.acquire(limit_key, 1, LOGIN_WAIT).await
    }

    /// The mechanisms for passwords, in the order in which they are tried. Not empty.
    pub(super) async fn password_mechanisms(&self) -> Result<Vec<PasswordMechanism>, Problem> {
        let config = self.sessions.caller_config(None);
        let expected = self.sessions.own_mechanism().or(self.provider.as_ref().map(|_| "OAUTHBEARER"));
        let offered = self.mechanisms.get(async { config.offered_mechanisms(expected).await.map_err(explain) }).await?;
        usable_mechanisms(&offered, config.tls.is_some()).map_err(Problem::unauthorized)
    }

    /// Limits and logs wrong passwords. `browser` is the cookie from [`Self::browser_cookie`].
    pub(super) async fn check_password(
        &self,
        peer: &Peer,
        browser: Option<&str>,
        user: &str,
        password: &str,
    ) -> Result<Accepted, Problem> {
        let wrong = || Problem::unauthorized("the user name or the password is wrong");
        // PLAIN separates its fields by the character 0.
        let is_valid = |text: &str| !text.is_empty() && !text.contains('\0');
        if !is_valid(user) || !is_valid(password) || user.len() + password.len() > MAX_PASSWORD_BYTES {
            return Err(wrong());
        }
        let mechanisms = self.password_mechanisms().await?;
        let (limit_key, source) = match browser.and_then(|cookie| self.known_browser(cookie, user)) {
            Some(id) => (LimitKey::Account(user.into()), id.to_owned()),
            None => (peer.limit_key(), format!("{:?}", peer.limit_key())),
        };
        let _turn = self.turn(&limit_key).await?;
        let key = self.hash(b"attempt ", format!("{source}\0{user}").as_bytes());
        let attempts_left = self.attempts.begin(key, Instant::now()).map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            Problem::too_many(format!("too many wrong passwords for this user name; try again in {seconds} s"))
        })?;
        // A peer that disconnects must not keep its failure out of the log.
        let mut failure = Failure { peer, user, attempts_left, result: Some("abandoned") };
        let outcome = self.try_password(mechanisms, user, password).await;
        failure.result = matches!(outcome, Ok(None)).then_some("refused");
        if failure.result.is_none() {
            self.attempts.take_back(&key);
        }
        outcome?.ok_or_else(wrong)
    }

    /// `None` if the brokers refuse it. With SCRAM the account keeps only the keys that are derived from the password.
    async fn try_password(
        &self,
        mechanisms: Vec<PasswordMechanism>,
        user: &str,
        password: &str,
    ) -> Result<Option<Accepted>, Problem> {
        // A user may have a credential for only one of them.
        for mechanism in mechanisms {
            let sasl = match mechanism {
                PasswordMechanism::Scram(mechanism) => Sasl::scram(mechanism, user, password),
                PasswordMechanism::Plain => Sasl::plain(user, password),
            };
            if let Some(client) = self.connect(&sasl).await? {
                sasl.forget_password();
                let account = Account { name: user.to_owned(), display_name: user.to_owned(), sasl };
                return Ok(Some(Accepted { account, client, lifetime: None }));
            }
        }
        Ok(None)
    }

    /// The caller has its [`Self::turn`].
    pub(super) async fn check_token(
        &self,
        peer: &Peer,
        account: Account,
        lifetime: Option<Duration>,
    ) -> Result<Accepted, Problem> {
        let refused = "the brokers refuse the token; it must be a JWT that has not expired, with the issuer and the \
                       audience of their listener, and the broker's log has the reason";
        let Some(client) = self.connect(&account.sasl).await? else {
            let (account, address) = (logged_name(&account.name), peer.address);
            tracing::info!(?account, %address, result = "refused", "login with a token failed");
            return Err(Problem::unauthorized(refused));
        };
        Ok(Accepted { account, client, lifetime })
    }

    /// `None` if the brokers refuse the account.
    async fn connect(&self, sasl: &Sasl) -> Result<Option<Client>, Problem> {
        match Client::connect(self.sessions.caller_config(Some(sasl.clone()))).await {
            Ok(client) => Ok(Some(client)),
            Err(_) if sasl.is_refused() => Ok(None),
            Err(error) => Err(explain(error)),
        }
    }

    pub(super) fn start_session(&self, key: SessionKey, accepted: Accepted) -> Result<Caller, Problem> {
        let Accepted { account, client, lifetime } = accepted;
        let mechanism = account.sasl.mechanism();
        let started = self.sessions.start(key, account, lifetime, Some(client));
        let caller = started.map_err(|error| Problem::too_many(error.to_string()))?;
        tracing::info!(account = ?caller.account().unwrap_or_default(), mechanism, "visitor logged in");
        Ok(caller)
    }

    /// The session of a script, by its header `Authorization`. Its first request logs in.
    pub(super) async fn authorize(&self, peer: &Peer, header: &[u8]) -> Result<Caller, Problem> {
        let key = self.hash(b"header ", header);
        if let Some(caller) = self.sessions.find(&key, Use::Request) {
            return Ok(caller);
        }
        let malformed =
            || Problem::unauthorized("`Authorization` must be `Basic` with USER:PASSWORD in Base64, or `Bearer TOKEN`");
        let header = std::str::from_utf8(header).map_err(|_| malformed())?;
        let (scheme, credentials) = header.split_once(' ').ok_or_else(malformed)?;
        let credentials = credentials.trim();
        let accepted = if scheme.eq_ignore_ascii_case("basic") {
            let text = STANDARD.decode(credentials).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let (user, password) = text.as_deref().and_then(|text| text.split_once(':')).ok_or_else(malformed)?;
            self.check_password(peer, None, user, password).await?
        } else if scheme.eq_ignore_ascii_case("bearer") {
            // The claims count only after the brokers have verified the token.
            let claims = unverified_claims(credentials).unwrap_or_default();
            let name = claims["sub"].as_str().unwrap_or(UNKNOWN_SUBJECT).to_owned();
            let sasl = Sasl::token(Arc::new(credentials.to_owned()));
            let _turn = self.turn(&peer.limit_key()).await?;
            let account = Account { display_name: name.clone(), name, sasl };
            self.check_token(peer, account, remaining_lifetime(&claims)).await?
        } else {
            return Err(malformed());
        };
        self.start_session(key, accepted)
    }
}

/// Logs a login with a password when it is dropped, unless `result` is `None`.
struct Failure<'a> {
    peer: &'a Peer,
    user: &'a str,
    attempts_left: u32,
    result: Option<&'static str>,
}

impl Drop for Failure<'_> {
    fn drop(&mut self) {
        if let Some(result) = self.result {
            let (account, address, attempts_left) = (logged_name(self.user), self.peer.address, self.attempts_left);
            tracing::info!(?account, %address, result, attempts_left, "login with a password failed");
        }
    }
}

/// The start of a name that any peer can choose. The log quotes it, so it cannot forge a line.
fn logged_name(name: &str) -> String {
    name.chars().take(MAX_LOGGED_NAME).collect()
}

/// The error says why the listener takes no password.
fn usable_mechanisms(offered: &[String], has_tls: bool) -> Result<Vec<PasswordMechanism>, String> {
    let has = |name: &str| offered.iter().any(|one| one == name);
    let scram = [ScramMechanism::Sha512, ScramMechanism::Sha256].into_iter().filter(|scram| has(scram.name()));
    let plain = (has("PLAIN") && has_tls).then_some(PasswordMechanism::Plain);
    let usable: Vec<_> = scram.map(PasswordMechanism::Scram).chain(plain).collect();
    if !usable.is_empty() {
        return Ok(usable);
    }
    Err(if offered.is_empty() {
        "the brokers' listener has no login by SASL; start the console for a listener with SCRAM, PLAIN or OAUTHBEARER"
            .to_owned()
    } else if has("PLAIN") {
        "the brokers' listener has PLAIN without TLS, which would reveal passwords; start the console for a listener \
         with SCRAM or TLS"
            .to_owned()
    } else {
        format!(
            "the brokers' listener has only {}, which takes no password; with OAUTHBEARER, scripts send a token, and \
             browsers need a console with `--oidc-issuer`",
            offered.join(" and ")
        )
    })
}

/// Why the console cannot ask the brokers about an account.
fn explain(error: Error) -> Problem {
    match &error {
        Error::Security { failure: SecurityFailure::ClientCertificateRequired, .. } => Problem::new(
            StatusCode::BAD_GATEWAY,
            format!("{error}, which visitors do not have; start the console for a listener with SASL"),
        ),
        Error::Security {
            failure: failure @ (SecurityFailure::MechanismNotOffered { .. } | SecurityFailure::LoginNotOffered),
            ..
        } => Problem::unauthorized(format!("the broker cannot check this account: {failure}")),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_is_the_last_choice_and_needs_tls() {
        use PasswordMechanism::{Plain, Scram};
        let usable = |offered: &[&str], has_tls| {
            usable_mechanisms(&offered.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), has_tls)
        };
        let all = ["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER", "SCRAM-SHA-512"];
        let scram = [Scram(ScramMechanism::Sha512), Scram(ScramMechanism::Sha256)];
        assert_eq!(usable(&all, true).unwrap(), [scram[0], scram[1], Plain]);
        assert_eq!(usable(&all, false).unwrap(), scram);
        assert!(usable(&["PLAIN"], false).unwrap_err().contains("without TLS"));
        assert!(usable(&["OAUTHBEARER"], true).unwrap_err().contains("--oidc-issuer"));
        assert!(usable(&[], true).unwrap_err().contains("no login"));
    }
}
