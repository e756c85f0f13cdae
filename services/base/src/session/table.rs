// SPDX-License-Identifier: Apache-2.0
//! The in-memory table of all sessions of a service.
//!
//! A session is created only after the brokers have accepted its account. A login evicts another account's session only
//! if the table is full.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_client::{Client, ClientConfig, RecordMemory, Sasl};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::recheck::Recheck;
use super::{Account, Caller, Session, Shared, Use};
use crate::refusal::Refusal;

/// Sessions of all accounts. One needs some KB, mostly for its tokens.
const MAX_SESSIONS: usize = 1000;
/// Sessions of one account: enough for a team that shares it, while it takes 50 accounts to fill the table.
const MAX_ACCOUNT_SESSIONS: usize = 20;
/// A session ends after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_mins(30);
/// A session ends this long after the login: a working day.
const LIFETIME: Duration = Duration::from_hours(8);

/// Identifies a session: a keyed hash of its cookie or its `Authorization` header. The table has neither of them, and
/// the time of a lookup reveals nothing about them.
pub type SessionKey = [u8; 32];

#[derive(Debug)]
struct Entry {
    session: Arc<Session>,
    expires: Instant,
}

impl Entry {
    fn account(&self) -> &str {
        self.session.account.as_ref().map_or("", |account| &account.name)
    }

    /// Ends the session if its time is over. Returns whether it goes on.
    fn check(&self) -> bool {
        if !self.session.is_idle() {
            self.session.mark_used();
        }
        if Instant::now() >= self.expires || self.session.last_use().elapsed() >= IDLE_TIMEOUT {
            self.session.end();
        }
        !self.session.has_ended()
    }
}

/// At most 1,000 sessions, 20 of each account.
#[derive(Debug)]
pub struct Sessions {
    pub(crate) service: &'static str,
    pub(crate) keeps_passwords: bool,
    shared: Arc<Shared>,
    entries: Mutex<HashMap<SessionKey, Entry>>,
    recheck: Recheck,
}

impl Sessions {
    /// Messages name the `service`. Callers log in at the listener of `cluster`. All clients share `memory`.
    pub fn new(service: &'static str, cluster: watch::Receiver<ClientConfig>, memory: RecordMemory) -> Self {
        let shared = Arc::new(Shared::new(cluster, memory));
        Self { service, keeps_passwords: false, shared, entries: Mutex::default(), recheck: Recheck::default() }
    }

    /// Whether sessions with SCRAM keep the password, for a login at another service. By default they keep only the keys
    /// that are derived from it.
    #[must_use]
    pub fn keep_passwords(self, keeps_passwords: bool) -> Self {
        Self { keeps_passwords, ..self }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<SessionKey, Entry>> {
        self.entries.lock()
    }

    /// The caller of a service without login, with the service's own account. Its session never ends.
    pub fn anonymous(&self) -> Caller {
        Caller::new(Arc::new(Session::new(Arc::clone(&self.shared), None)), Use::Request)
    }

    /// How a caller connects. Has nothing that identifies the service.
    pub(crate) fn caller_config(&self, sasl: Option<Sasl>) -> ClientConfig {
        self.shared.caller_config(sasl)
    }

    /// The SASL mechanism of the service's own account, if it has one.
    pub(crate) fn own_mechanism(&self) -> Option<&'static str> {
        self.shared.cluster.borrow().sasl.as_ref().map(Sasl::mechanism)
    }

    /// The caller of a session that has not ended.
    pub fn find(&self, key: &SessionKey, purpose: Use) -> Option<Caller> {
        self.entries()
            .get(key)
            .filter(|entry| entry.check())
            .map(|entry| Caller::new(Arc::clone(&entry.session), purpose))
    }

    /// Starts a session for an account that the brokers have accepted. `lifetime` shortens the usual one. The first
    /// request reuses `client`. If the account or the table has too many sessions, one ends.
    ///
    /// # Errors
    /// Fails with 429 if the table is full of sessions that are in use.
    pub fn start(
        &self,
        key: SessionKey,
        account: Account,
        lifetime: Option<Duration>,
        client: Option<Client>,
    ) -> Result<Caller, Refusal> {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.check());
        // Requests of a script with the same header may log in at the same time.
        if let Some(entry) = entries.get(&key) {
            return Ok(Caller::new(Arc::clone(&entry.session), Use::Request));
        }
        let own = entries.values().filter(|entry| entry.account() == account.name).count();
        if own >= MAX_ACCOUNT_SESSIONS || entries.len() >= MAX_SESSIONS {
            let full = || {
                Refusal::too_many(format!(
                    "the {} has {MAX_SESSIONS} sessions, its limit; try again later",
                    self.service
                ))
            };
            let displaced = choose_displaced(&entries, &account.name).ok_or_else(full)?;
            if let Some(entry) = entries.remove(&displaced) {
                entry.session.end();
            }
        }
        let session = Arc::new(Session::new(Arc::clone(&self.shared), Some(account)));
        if let Some(mut client) = client {
            client.set_memory(self.shared.memory.clone());
            session.pool.put(client, Instant::now());
        }
        let expires = Instant::now() + lifetime.map_or(LIFETIME, |lifetime| lifetime.min(LIFETIME));
        entries.insert(key, Entry { session: Arc::clone(&session), expires });
        Ok(Caller::new(session, Use::Request))
    }

    /// Ends a session and its streams.
    pub fn end(&self, key: &SessionKey) {
        if let Some(entry) = self.entries().remove(key) {
            entry.session.end();
        }
    }

    /// Logs each session in again, and ends those that the brokers reject.
    pub(crate) async fn recheck(&self) {
        let sessions: Vec<_> = self.entries().values().map(|entry| Arc::clone(&entry.session)).collect();
        self.recheck.check_all(sessions).await;
    }

    /// Ends the sessions whose time is over, and closes old connections of the others.
    pub(crate) fn remove_expired(&self) {
        self.entries().retain(|_, entry| {
            entry.session.pool.close_old_clients();
            entry.check()
        });
    }
}

/// A session of the account that has most, with the new one of `account`: an idle one if possible, and the least recently
/// used. The only session of another account stays while it is in use.
fn choose_displaced(entries: &HashMap<SessionKey, Entry>, account: &str) -> Option<SessionKey> {
    let mut counts = HashMap::from([(account, 1_usize)]);
    for entry in entries.values() {
        *counts.entry(entry.account()).or_default() += 1;
    }
    let ranked = entries.iter().map(|(key, entry)| {
        (counts[entry.account()], entry.session.is_idle(), Reverse(entry.session.last_use()), *key)
    });
    ranked.max().filter(|(count, is_idle, ..)| *count > 1 || *is_idle).map(|(.., key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> Sessions {
        let own = Some(Sasl::plain("console", "secret"));
        let cluster = watch::channel(ClientConfig { sasl: own, ..ClientConfig::plaintext(vec!["b:1".into()]) }).1;
        Sessions::new("console", cluster, RecordMemory::default())
    }

    fn key(number: usize) -> SessionKey {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(number as u64).to_be_bytes());
        key
    }

    fn log_in(sessions: &Sessions, number: usize, name: &str) -> Result<Caller, Refusal> {
        let account = Account { name: name.into(), display_name: name.into(), sasl: Sasl::plain(name, "secret") };
        sessions.start(key(number), account, None, None)
    }

    fn exists(sessions: &Sessions, number: usize) -> bool {
        sessions.find(&key(number), Use::Refresh).is_some()
    }

    #[test]
    fn logins_of_one_account_end_only_its_own_sessions() {
        let sessions = sessions();
        log_in(&sessions, 0, "alice").unwrap();
        let all: Vec<Caller> = (1..=2 * MAX_SESSIONS).map(|n| log_in(&sessions, n, "mallory").unwrap()).collect();
        assert_eq!(all.iter().filter(|caller| !caller.has_ended()).count(), MAX_ACCOUNT_SESSIONS);
        assert_eq!(sessions.find(&key(0), Use::Request).unwrap().account(), Some("alice"));
    }

    #[test]
    fn a_full_table_admits_a_new_account_unless_each_session_is_the_only_one_and_in_use() {
        let sessions = sessions();
        let start = |number: usize| log_in(&sessions, number, &format!("user-{}", number.max(1)));
        let mut in_use: Vec<Caller> = (0..MAX_SESSIONS).map(|number| start(number).unwrap()).collect();
        in_use.remove(7);
        in_use.push(start(MAX_SESSIONS).unwrap());
        assert!(exists(&sessions, 0) != exists(&sessions, 1) && exists(&sessions, 7));
        in_use.push(start(MAX_SESSIONS + 1).unwrap());
        assert!(!exists(&sessions, 7) && start(MAX_SESSIONS + 2).is_err());
        assert_eq!(in_use.iter().filter(|caller| caller.has_ended()).count(), 1);
    }

    #[test]
    fn sessions_end_when_idle_or_old_or_by_logout() {
        let sessions = sessions();
        let callers = [0, 1, 2, 3].map(|number| log_in(&sessions, number, "alice").unwrap());
        let [idle, streaming, old, leaving] = callers;
        for caller in [&idle, &streaming] {
            *caller.session.last_use.lock() -= IDLE_TIMEOUT;
        }
        let _refresh = Caller::new(Arc::clone(&idle.session), Use::Refresh);
        drop(idle);
        sessions.entries().get_mut(&key(2)).unwrap().expires = Instant::now();
        sessions.end(&key(3));
        sessions.remove_expired();
        assert_eq!([0, 1, 2, 3].map(|number| exists(&sessions, number)), [false, true, false, false]);
        assert_eq!([&streaming, &old, &leaving].map(Caller::has_ended), [false, true, true]);
    }

    #[test]
    fn callers_do_not_get_the_account_of_the_service() {
        assert!(sessions().caller_config(None).sasl.is_none());
    }

    #[test]
    fn two_sessions_of_one_name_do_not_share_their_state() {
        let sessions = sessions();
        let [first, again, second] = [0, 0, 1].map(|number| log_in(&sessions, number, "alice").unwrap().state::<u8>());
        assert!(Arc::ptr_eq(&first, &again) && !Arc::ptr_eq(&first, &second));
    }
}
