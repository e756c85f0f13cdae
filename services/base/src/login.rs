// SPDX-License-Identifier: Apache-2.0
//! Asks the brokers whether they accept a password or a token, and starts the session.

mod attempts;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use odradek_client::oauth::{remaining_lifetime, unverified_claims};
use odradek_client::{Client, Error, Sasl, ScramMechanism, SecurityFailure};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::cached::Cached;
use crate::limits::{Limit, LimitKey, Peer, Permit, Size};
use crate::refusal::Refusal;
use crate::session::{Account, Caller, RECHECK_INTERVAL, SessionKey, Sessions, Use};
use attempts::Attempts;

/// How often expired sessions are ended. Their streams go on for at most this time.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// Logins at the same time. Each has a connection to a broker or to the provider. A broker delays a refusal by 100 ms, so
/// this also limits guesses to 160 a second. An address gets half of them.
const MAX_LOGINS: usize = 16;
/// How long a login waits for its turn: the timeout of one that runs.
const LOGIN_WAIT: Duration = Duration::from_secs(10);
/// Maximum size of user name and password together. Brokers accept names of 255 characters.
pub const MAX_PASSWORD_BYTES: usize = 4096;
/// Characters of a user name in the log of a failure.
const MAX_LOGGED_NAME: usize = 255;
/// The account of a token whose subject only the brokers can read, if they do not report its user.
pub const UNKNOWN_SUBJECT: &str = "token";

/// A mechanism for passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PasswordMechanism {
    Scram(ScramMechanism),
    Plain,
}

/// An account that the brokers have accepted.
#[derive(Debug)]
pub struct Accepted {
    account: Account,
    client: Client,
    /// Until the token expires, if it cannot be renewed.
    lifetime: Option<Duration>,
}

/// Logs callers in, and checks their logins again every [`RECHECK_INTERVAL`]. A service has no accounts of its own.
#[derive(Debug)]
pub struct Accounts {
    sessions: Sessions,
    expected_mechanism: Option<&'static str>,
    /// For [`SessionKey`]s and the keys of attempts. Each process has its own.
    key: hmac::Key,
    logins: Limit,
    /// A lock for each header that is being checked; at most one for each connection.
    header_locks: Mutex<HashMap<SessionKey, Weak<tokio::sync::Mutex<()>>>>,
    attempts: Attempts,
    mechanisms: Cached<Vec<String>, Refusal>,
}

impl Accounts {
    /// Needs a runtime. `expected_mechanism` is one that the listener probably has, if the service has no account there.
    pub fn start(sessions: Sessions, expected_mechanism: Option<&'static str>) -> Arc<Self> {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        let accounts = Arc::new(Self {
            logins: Limit::new(sessions.service, "logins", Size::Count(MAX_LOGINS)),
            sessions,
            expected_mechanism,
            key: key.expect("the system provides random numbers"),
            header_locks: Mutex::default(),
            attempts: Attempts::default(),
            mechanisms: Cached::default(),
        });
        tokio::spawn(remove_expired(Arc::downgrade(&accounts)));
        tokio::spawn(recheck(Arc::downgrade(&accounts)));
        accounts
    }

    /// The sessions of all logins.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The key of the session with the random `id` in a cookie. No `Authorization` header has the same key.
    pub fn cookie_key(&self, id: &str) -> SessionKey {
        self.hash(b"cookie ", id.as_bytes())
    }

    fn hash(&self, kind: &[u8], secret: &[u8]) -> SessionKey {
        let mut key = SessionKey::default();
        key.copy_from_slice(hmac::sign(&self.key, &[kind, secret].concat()).as_ref());
        key
    }

    /// Waits until another login may run.
    ///
    /// # Errors
    /// Fails with 429 if too many other logins are still running when the wait times out.
    pub async fn turn(&self, limit_key: &LimitKey) -> Result<Permit, Refusal> {
        self.logins.acquire(limit_key, 1, LOGIN_WAIT).await
    }

    /// Checks that the brokers' listener accepts passwords.
    ///
    /// # Errors
    /// Fails with 401 if the listener accepts no passwords, and with 502 or 503 if the brokers do not report their
    /// mechanisms.
    pub async fn require_passwords(&self) -> Result<(), Refusal> {
        self.password_mechanisms().await.map(drop)
    }

    /// The mechanisms for passwords, in the order in which they are tried. Not empty.
    async fn password_mechanisms(&self) -> Result<Vec<PasswordMechanism>, Refusal> {
        let config = self.sessions.caller_config(None);
        let expected = self.sessions.own_mechanism().or(self.expected_mechanism);
        let service = self.sessions.service;
        let ask = async { config.offered_mechanisms(expected).await.map_err(|error| explain(service, &error)) };
        let offered = self.mechanisms.get(ask).await?;
        usable_mechanisms(service, &offered, config.tls.is_some()).map_err(Refusal::unauthorized)
    }

    /// Limits and logs wrong passwords. `browser` is the id of a browser that has proved an earlier login as `user`.
    /// Its attempts count apart from those of its address.
    ///
    /// # Errors
    /// Fails with 401 if the credentials are wrong or the listener accepts no passwords, and with 429 after too many
    /// wrong passwords or concurrent logins. Also fails if the brokers cannot be reached.
    pub async fn check_password(
        &self,
        peer: &Peer,
        browser: Option<&str>,
        user: &str,
        password: &str,
    ) -> Result<Accepted, Refusal> {
        let wrong = || Refusal::unauthorized("the user name or the password is wrong");
        // PLAIN separates its fields by the character 0.
        let is_valid = |text: &str| !text.is_empty() && !text.contains('\0');
        if !is_valid(user) || !is_valid(password) || user.len() + password.len() > MAX_PASSWORD_BYTES {
            return Err(wrong());
        }
        let mechanisms = self.password_mechanisms().await?;
        let (limit_key, source) = match browser {
            Some(id) => (LimitKey::Account(user.into()), id.to_owned()),
            None => (peer.limit_key(), format!("{:?}", peer.limit_key())),
        };
        let _turn = self.turn(&limit_key).await?;
        let key = self.hash(b"attempt ", format!("{source}\0{user}").as_bytes());
        let attempts_left = self.attempts.begin(key, Instant::now()).map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            Refusal::too_many(format!("too many wrong passwords for this user name; try again in {seconds} s"))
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

    /// `None` if the brokers refuse it.
    async fn try_password(
        &self,
        mechanisms: Vec<PasswordMechanism>,
        user: &str,
        password: &str,
    ) -> Result<Option<Accepted>, Refusal> {
        // A user may have a credential for only one of them.
        for mechanism in mechanisms {
            let sasl = match mechanism {
                PasswordMechanism::Scram(mechanism) => Sasl::scram(mechanism, user, password),
                PasswordMechanism::Plain => Sasl::plain(user, password),
            };
            if let Some(client) = self.connect(&sasl).await? {
                if !self.sessions.keeps_passwords {
                    sasl.forget_password();
                }
                let account = Account { name: user.to_owned(), display_name: user.to_owned(), sasl };
                return Ok(Some(Accepted { account, client, lifetime: None }));
            }
        }
        Ok(None)
    }

    /// Needs a [`Self::turn`]. `lifetime` is the time until the token expires, if it cannot be renewed. The account gets the
    /// name that the brokers report for the token, and keeps its own only if they report none, like Apache Kafka.
    ///
    /// # Errors
    /// Fails with 401 if the brokers reject the token. Also fails if they cannot be reached.
    pub async fn check_token(
        &self,
        peer: &Peer,
        mut account: Account,
        lifetime: Option<Duration>,
    ) -> Result<Accepted, Refusal> {
        let refused = "the brokers refuse the token; it must be a JWT that has not expired, with the issuer and the \
                       audience of their listener, and the broker's log has the reason";
        let Some(client) = self.connect(&account.sasl).await? else {
            let (account, address) = (logged_name(&account.name), peer.address);
            tracing::info!(?account, %address, result = "refused", "login with a token failed");
            return Err(Refusal::unauthorized(refused));
        };
        if let Some(name) = account.reported_name() {
            (account.display_name, account.name) = (name.clone(), name);
        }
        Ok(Accepted { account, client, lifetime })
    }

    /// `None` if the brokers refuse the account.
    async fn connect(&self, sasl: &Sasl) -> Result<Option<Client>, Refusal> {
        match Client::connect(self.sessions.caller_config(Some(sasl.clone()))).await {
            Ok(client) => Ok(Some(client)),
            Err(_) if sasl.is_refused() => Ok(None),
            Err(error) => Err(explain(self.sessions.service, &error)),
        }
    }

    /// Starts a session for an accepted login.
    ///
    /// # Errors
    /// Fails with 429 if the table is full of sessions that are in use.
    pub fn start_session(&self, key: SessionKey, accepted: Accepted) -> Result<Caller, Refusal> {
        let Accepted { account, client, lifetime } = accepted;
        let mechanism = account.sasl.mechanism();
        let caller = self.sessions.start(key, account, lifetime, Some(client))?;
        tracing::info!(account = ?caller.account().unwrap_or_default(), mechanism, "caller logged in");
        Ok(caller)
    }

    /// The session of a program, by its header `Authorization`. Its first request logs in. From now on the request
    /// counts for the account, not for the address.
    ///
    /// # Errors
    /// Fails if the header is malformed, the brokers reject its credentials or cannot be reached, the login takes too
    /// long, or a limit on logins or sessions is reached.
    pub async fn authorize(&self, peer: &Peer, header: &[u8]) -> Result<Caller, Refusal> {
        let key = self.hash(b"header ", header);
        let caller = match self.sessions.find(&key, Use::Request) {
            Some(caller) => caller,
            None => Box::pin(self.log_in(key, peer, header)).await?,
        };
        caller.attach_to(peer);
        Ok(caller)
    }

    /// Requests with the same header take turns. So a program with many connections logs in once, and its wrong password
    /// occupies one login at a time.
    async fn log_in(&self, key: SessionKey, peer: &Peer, header: &[u8]) -> Result<Caller, Refusal> {
        let lock = {
            let mut locks = self.header_locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key, Arc::downgrade(&lock));
            lock
        };
        let late = |_| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the login takes too long; try again");
        let _turn = timeout(LOGIN_WAIT, lock.lock()).await.map_err(late)?;
        match self.sessions.find(&key, Use::Request) {
            Some(caller) => Ok(caller),
            None => self.start_session(key, self.check_header(peer, header).await?),
        }
    }

    async fn check_header(&self, peer: &Peer, header: &[u8]) -> Result<Accepted, Refusal> {
        let malformed =
            || Refusal::unauthorized("`Authorization` must be `Basic` with USER:PASSWORD in Base64, or `Bearer TOKEN`");
        let header = std::str::from_utf8(header).map_err(|_| malformed())?;
        let (scheme, credentials) = header.split_once(' ').ok_or_else(malformed)?;
        let credentials = credentials.trim();
        if scheme.eq_ignore_ascii_case("basic") {
            let text = STANDARD.decode(credentials).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let (user, password) = text.as_deref().and_then(|text| text.split_once(':')).ok_or_else(malformed)?;
            self.check_password(peer, None, user, password).await
        } else if scheme.eq_ignore_ascii_case("bearer") {
            // The claims count only after the brokers have verified the token.
            let claims = unverified_claims(credentials).unwrap_or_default();
            let name = claims["sub"].as_str().unwrap_or(UNKNOWN_SUBJECT).to_owned();
            let sasl = Sasl::token(Arc::new(credentials.to_owned()));
            let _turn = self.turn(&peer.limit_key()).await?;
            let account = Account { display_name: name.clone(), name, sasl };
            self.check_token(peer, account, remaining_lifetime(&claims)).await
        } else {
            Err(malformed())
        }
    }
}

async fn remove_expired(accounts: Weak<Accounts>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let Some(accounts) = accounts.upgrade() else { return };
        accounts.sessions.remove_expired();
    }
}

/// A task of its own, so that sessions expire on time even while the brokers are slow.
async fn recheck(accounts: Weak<Accounts>) {
    let mut rounds = interval(RECHECK_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Some(accounts) = accounts.upgrade() else { return };
        accounts.sessions.recheck().await;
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
fn usable_mechanisms(service: &str, offered: &[String], has_tls: bool) -> Result<Vec<PasswordMechanism>, String> {
    let has = |name: &str| offered.iter().any(|one| one == name);
    let scram = [ScramMechanism::Sha512, ScramMechanism::Sha256].into_iter().filter(|scram| has(scram.name()));
    let plain = (has("PLAIN") && has_tls).then_some(PasswordMechanism::Plain);
    let usable: Vec<_> = scram.map(PasswordMechanism::Scram).chain(plain).collect();
    if !usable.is_empty() {
        return Ok(usable);
    }
    let problem = if offered.is_empty() {
        format!("no login by SASL; start the {service} for a listener with SCRAM, PLAIN or OAUTHBEARER")
    } else if has("PLAIN") {
        format!("PLAIN without TLS, which would reveal passwords; start the {service} for a listener with SCRAM or TLS")
    } else {
        format!(
            "only {}, which takes no password; with OAUTHBEARER, programs send a token, and browsers need a console \
             with `--oidc-issuer`",
            offered.join(" and ")
        )
    };
    Err(format!("the brokers' listener has {problem}"))
}

/// Why the service cannot ask the brokers about an account.
fn explain(service: &str, error: &Error) -> Refusal {
    match error {
        Error::Security { failure: SecurityFailure::ClientCertificateRequired, .. } => Refusal::new(
            StatusCode::BAD_GATEWAY,
            format!("{error}, which callers do not have; start the {service} for a listener with SASL"),
        ),
        Error::Security {
            failure: failure @ (SecurityFailure::MechanismNotOffered { .. } | SecurityFailure::LoginNotOffered),
            ..
        } => Refusal::unauthorized(format!("the broker cannot check this account: {failure}")),
        Error::Unreachable { .. } => Refusal::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{error}; check that the brokers run, then try again"),
        ),
        _ if error.is_retriable() => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        _ => Refusal::new(StatusCode::BAD_GATEWAY, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_is_the_last_choice_and_needs_tls() {
        use PasswordMechanism::{Plain, Scram};
        let usable = |offered: &[&str], has_tls| {
            usable_mechanisms("console", &offered.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), has_tls)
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
