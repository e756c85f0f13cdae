// SPDX-License-Identifier: Apache-2.0
//! The cache of fetch sessions (`FetchSessionCacheShard`). If it is full, a new session evicts another one that
//! - has not been used for two minutes, or
//! - belongs to a consumer while the new one belongs to a follower, or
//! - has at most as many partitions and is older than two minutes.
//!
//! If there is no such session, the new one is not created.
//!
//! An authenticated account may use only its allowance of the slots and of the memory. At its allowance it evicts only
//! sessions that have not been used for two minutes.
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use super::session::Session;
use super::{NO_SESSION, SessionCounts, SessionHost};
use odradek_model::{Account, Allowances, MonotonicTime};

/// Minimum time without use, or since creation, before a session can be evicted
/// (`MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`).
pub(super) const MIN_EVICTION_MS: i64 = 120_000;

/// A session's last use is updated at most this often, because reordering the sessions holds a lock that all Fetch requests
/// share. The error is less than a hundredth of [`MIN_EVICTION_MS`].
const LAST_USE_PRECISION_MS: i64 = 1_000;

/// Maximum memory of all sessions. Enough for 100,000 partitions: three followers of 33,000 led partitions, or a
/// thousand consumers of a hundred partitions. Kafka limits only the number of sessions, not of their partitions.
pub(super) const MAX_BYTES: usize = 64 << 20;

/// The order of eviction: sessions of consumers first, then by number of partitions (`FetchSession.EvictableKey`).
type EvictableKey = (bool, usize, i32);

#[derive(Debug)]
struct CachedSession<H: SessionHost> {
    session: Arc<Mutex<Session<H>>>,
    is_follower: bool,
    account: Account,
    opened: MonotonicTime,
    used: MonotonicTime,
    /// Number of partitions and memory at the last use.
    partitions: usize,
    bytes: usize,
}

/// The cache of fetch sessions.
#[derive(Debug)]
pub(super) struct SessionCache<H: SessionHost> {
    slots: Allowances<Account>,
    sessions: HashMap<i32, CachedSession<H>>,
    by_last_use: BTreeSet<(MonotonicTime, i32)>,
    /// Sessions that a new session of a consumer can evict.
    evictable_by_all: BTreeSet<EvictableKey>,
    /// Sessions that a new session of a follower can evict.
    evictable_by_followers: BTreeSet<EvictableKey>,
    partitions: usize,
    bytes: Allowances<Account>,
    evictions: u64,
}

impl<H: SessionHost> SessionCache<H> {
    pub(super) fn new(max_sessions: usize) -> Self {
        Self {
            slots: Allowances::new(max_sessions),
            sessions: HashMap::new(),
            by_last_use: BTreeSet::new(),
            evictable_by_all: BTreeSet::new(),
            evictable_by_followers: BTreeSet::new(),
            partitions: 0,
            bytes: Allowances::new(MAX_BYTES),
            evictions: 0,
        }
    }

    pub(super) fn counts(&self) -> SessionCounts {
        SessionCounts { sessions: self.sessions.len(), partitions: self.partitions }
    }

    /// Number of evictions since the start.
    pub(super) fn evictions(&self) -> u64 {
        self.evictions
    }

    /// Finds a session. Consumers cannot access sessions of followers, whose ids they could guess.
    pub(super) fn get(&self, id: i32, is_follower: bool) -> Option<Arc<Mutex<Session<H>>>> {
        self.sessions
            .get(&id)
            .filter(|cached| cached.is_follower == is_follower)
            .map(|cached| Arc::clone(&cached.session))
    }

    /// The number of partitions in a session at its last use; 0 if it does not exist.
    pub(super) fn partitions_of(&self, id: i32) -> usize {
        self.sessions.get(&id).map_or(0, |cached| cached.partitions)
    }

    /// Adds a session if there is space or another one can be evicted. Returns its id.
    pub(super) fn insert(
        &mut self,
        session: Session<H>,
        is_follower: bool,
        account: &Account,
        now: MonotonicTime,
        mut random: impl FnMut() -> u64,
    ) -> Option<i32> {
        let (partitions, bytes) = (session.len(), session.bytes());
        if bytes > MAX_BYTES {
            return None;
        }
        while self.slots.available_to(account) == 0 || self.bytes.available_to(account) < bytes {
            if !self.try_evict(is_follower, account, partitions, now) {
                return None;
            }
        }
        let id = loop {
            // Ids are positive.
            let id = i32::try_from(random() & 0x7fff_ffff).expect("31 bits");
            if id != NO_SESSION && !self.sessions.contains_key(&id) {
                break id;
            }
        };
        let session = Arc::new(Mutex::new(session));
        self.slots.add(account, 1);
        let account = account.clone();
        let cached = CachedSession { session, is_follower, account, opened: now, used: now, partitions: 0, bytes: 0 };
        self.sessions.insert(id, cached);
        let is_added = self.touch(id, partitions, bytes, now);
        assert!(is_added, "there is enough memory");
        Some(id)
    }

    /// Updates a session's last use and its size. Returns false, without an update, if the session is too large.
    pub(super) fn touch(&mut self, id: i32, partitions: usize, bytes: usize, now: MonotonicTime) -> bool {
        let Some(cached) = self.sessions.get_mut(&id) else { return false };
        if bytes > cached.bytes && self.bytes.try_take(&cached.account, bytes - cached.bytes).is_err() {
            return false;
        }
        if bytes < cached.bytes {
            self.bytes.release(&cached.account, cached.bytes - bytes);
        }
        let is_recent = now.millis_since(cached.used) < LAST_USE_PRECISION_MS;
        if is_recent && partitions > 0 && (cached.partitions, cached.bytes) == (partitions, bytes) {
            return true;
        }
        self.by_last_use.remove(&(cached.used, id));
        let before = (cached.is_follower, cached.partitions, id);
        self.evictable_by_all.remove(&before);
        self.evictable_by_followers.remove(&before);
        self.partitions = self.partitions - cached.partitions + partitions;
        (cached.used, cached.partitions, cached.bytes) = (now, partitions, bytes);
        self.by_last_use.insert((now, id));
        let key = (cached.is_follower, partitions, id);
        let is_old = now.millis_since(cached.opened) > MIN_EVICTION_MS;
        if is_old {
            self.evictable_by_all.insert(key);
        }
        if is_old || !cached.is_follower {
            self.evictable_by_followers.insert(key);
        }
        true
    }

    /// Removes a session if it exists.
    pub(super) fn remove(&mut self, id: i32, is_follower: bool) {
        if self.sessions.get(&id).is_none_or(|cached| cached.is_follower != is_follower) {
            return;
        }
        let cached = self.sessions.remove(&id).expect("the session exists");
        self.by_last_use.remove(&(cached.used, id));
        let key = (cached.is_follower, cached.partitions, id);
        self.evictable_by_all.remove(&key);
        self.evictable_by_followers.remove(&key);
        self.partitions -= cached.partitions;
        self.bytes.release(&cached.account, cached.bytes);
        self.slots.release(&cached.account, 1);
    }

    /// Removes the sessions of followers that are unused for [`MIN_EVICTION_MS`]. Each stopped fetcher leaves one, and each
    /// append has to notify it.
    pub(super) fn take_abandoned(&mut self, now: MonotonicTime) -> Vec<Arc<Mutex<Session<H>>>> {
        let unused = self.by_last_use.iter().take_while(|(used, _)| now.millis_since(*used) > MIN_EVICTION_MS);
        let (ids, sessions): (Vec<_>, _) = unused.filter_map(|(_, id)| Some((*id, self.get(*id, true)?))).unzip();
        for id in ids {
            self.remove(id, true);
        }
        sessions
    }

    /// Evicts the session that is first in the order of eviction, if a new one with this number of partitions may evict
    /// it.
    fn try_evict(&mut self, is_follower: bool, account: &Account, partitions: usize, now: MonotonicTime) -> bool {
        let Some((used, oldest)) = self.by_last_use.first().copied() else { return false };
        let least = if now.millis_since(used) > MIN_EVICTION_MS {
            oldest
        } else {
            let candidates = if is_follower { &self.evictable_by_followers } else { &self.evictable_by_all };
            match candidates.first() {
                Some(least) if account.is_common() && (is_follower, partitions, 0) >= *least => least.2,
                _ => return false,
            }
        };
        let of_follower = self.sessions[&least].is_follower;
        self.remove(least, of_follower);
        self.evictions += 1;
        true
    }
}
