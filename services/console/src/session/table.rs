// SPDX-License-Identifier: Apache-2.0
//! All sessions of the console, in memory. A session exists only after the brokers have accepted its account, and a
//! login ends only sessions of the same account.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use odradek_client::{Client, ClientConfig, RecordMemory, Sasl};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Account, Caller, Session, Shared, Use};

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
pub(crate) type SessionKey = [u8; 32];

/// The table is full.
#[derive(Debug, Error)]
#[error("the console has {MAX_SESSIONS} sessions, its limit; try again later")]
pub(crate) struct TooManySessions;

#[derive(Debug)]
struct Entry {
    session: Arc<Session>,
    expires: Instant,
}

impl Entry {
    /// Ends the session if its time is over. Returns whether it goes on.
    fn check(&self) -> bool {
        if Arc::strong_count(&self.session.activity) > 1 {
            self.session.mark_used();
        }
        if Instant::now() >= self.expires || self.session.last_use().elapsed() >= IDLE_TIMEOUT {
            self.session.end();
        }
        !self.session.has_ended()
    }
}

#[derive(Debug)]
pub(crate) struct Sessions {
    shared: Arc<Shared>,
    entries: Mutex<HashMap<SessionKey, Entry>>,
}

impl Sessions {
    pub(crate) fn new(cluster: watch::Receiver<ClientConfig>, memory: RecordMemory) -> Self {
        Self { shared: Arc::new(Shared::new(cluster, memory)), entries: Mutex::default() }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<SessionKey, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The visitor of a console without login, with the console's own account. Its session never ends.
    pub(crate) fn anonymous(&self) -> Caller {
        Caller::new(Arc::new(Session::new(Arc::clone(&self.shared), None)), Use::Request)
    }

    /// How a visitor connects. Has nothing that identifies the console.
    pub(crate) fn caller_config(&self, sasl: Option<Sasl>) -> ClientConfig {
        self.shared.caller_config(sasl)
    }

    /// The SASL mechanism of the console's own account, if it has one.
    pub(crate) fn own_mechanism(&self) -> Option<&'static str> {
        self.shared.cluster.borrow().sasl.as_ref().map(Sasl::mechanism)
    }

    pub(crate) fn find(&self, key: &SessionKey, purpose: Use) -> Option<Caller> {
        self.entries()
            .get(key)
            .filter(|entry| entry.check())
            .map(|entry| Caller::new(Arc::clone(&entry.session), purpose))
    }

    /// Starts a session for an account that the brokers have accepted. `lifetime` shortens the usual one. The first
    /// page reuses `client`. If the account has too many sessions, its least recently used one ends.
    pub(crate) fn start(
        &self,
        key: SessionKey,
        account: Account,
        lifetime: Option<Duration>,
        client: Option<Client>,
    ) -> Result<Caller, TooManySessions> {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.check());
        // Requests of a script with the same header may log in at the same time.
        if let Some(entry) = entries.get(&key) {
            return Ok(Caller::new(Arc::clone(&entry.session), Use::Request));
        }
        let is_own = |entry: &Entry| entry.session.account.as_ref().is_some_and(|other| other.name == account.name);
        let own = || entries.iter().filter(|(_, entry)| is_own(entry));
        if own().count() >= MAX_ACCOUNT_SESSIONS || entries.len() >= MAX_SESSIONS {
            let oldest = *own().min_by_key(|(_, entry)| entry.session.last_use()).ok_or(TooManySessions)?.0;
            if let Some(entry) = entries.remove(&oldest) {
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
    pub(crate) fn end(&self, key: &SessionKey) {
        if let Some(entry) = self.entries().remove(key) {
            entry.session.end();
        }
    }

    /// Ends the sessions whose time is over, and closes old connections of the others.
    pub(crate) fn remove_expired(&self) {
        self.entries().retain(|_, entry| {
            entry.session.pool.close_old_clients();
            entry.check()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> Sessions {
        let own = Some(Sasl::plain("console", "secret"));
        let cluster = watch::channel(ClientConfig { sasl: own, ..ClientConfig::plaintext(vec!["b:1".into()]) }).1;
        Sessions::new(cluster, RecordMemory::default())
    }

    fn key(number: usize) -> SessionKey {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(number as u64).to_be_bytes());
        key
    }

    fn log_in(sessions: &Sessions, number: usize, name: &str) -> Result<Caller, TooManySessions> {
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
    fn a_full_table_refuses_new_accounts() {
        let sessions = sessions();
        for number in 0..MAX_SESSIONS {
            log_in(&sessions, number, &format!("user-{number}")).unwrap();
        }
        assert!(log_in(&sessions, MAX_SESSIONS, "new").is_err());
        log_in(&sessions, MAX_SESSIONS, "user-7").unwrap();
        let ended: Vec<usize> = (0..=MAX_SESSIONS).filter(|number| !exists(&sessions, *number)).collect();
        assert_eq!(ended, [7]);
    }

    #[test]
    fn sessions_end_when_idle_or_old_or_by_logout() {
        let sessions = sessions();
        let visitors = [0, 1, 2, 3].map(|number| log_in(&sessions, number, "alice").unwrap());
        let [idle, streaming, old, leaving] = visitors;
        for caller in [&idle, &streaming] {
            *caller.session.last_use.lock().unwrap() -= IDLE_TIMEOUT;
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
    fn visitors_do_not_get_the_account_of_the_console() {
        assert!(sessions().caller_config(None).sasl.is_none());
    }

    #[tokio::test]
    async fn a_session_has_one_search_an_account_two_and_the_console_four() {
        let sessions = sessions();
        let names = ["alice", "alice", "bob", "bob", "alice", "carol"];
        let visitors: Vec<_> =
            (0..).zip(names).map(|(number, name)| log_in(&sessions, number, name).unwrap()).collect();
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
        let all: Vec<_> = (1..=MAX_ACCOUNT_SESSIONS).map(|n| log_in(&sessions, n, "mallory").unwrap()).collect();
        let tails: Vec<_> = all.iter().flat_map(|caller| std::iter::from_fn(|| caller.tail_permit().ok())).collect();
        assert_eq!(tails.len(), 32);
        assert!(log_in(&sessions, 0, "alice").unwrap().tail_permit().is_ok());
    }
}
