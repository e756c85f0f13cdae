// SPDX-License-Identifier: Apache-2.0
//! The leader's side of fetch sessions (KIP-227; `FetchManager` and `FetchContext` in Kafka).
//!
//! The first request of a session lists all partitions of the client. Later requests and responses contain only the
//! partitions that have changed.
//!
//! Sessions do not depend on connections. A session ends when its client closes it, when its last partition is
//! removed, or when it is evicted ([`cache`]).
//!
//! [`FetchSessions::begin`] returns the partitions to read for a request, in order. [`FetchSessions::end`] takes the
//! result of the read and selects the partitions for the response.
//!
//! The requests of a follower read only the partitions of its session that have changed ([`watch`]).
//!
//! Time and randomness are parameters. Must not depend on connections, logs or protocol messages. The broker
//! provides those through a [`SessionHost`].
mod cache;
#[cfg(test)]
mod follower_tests;
mod session;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use odradek_model::{Account, BrokerEpoch, BrokerId, MonotonicTime, Offset, TopicName};
use odradek_partition::FollowerFetch;

use self::cache::SessionCache;
use self::session::Session;
pub use self::watch::{PartitionWatch, Revisit};
use crate::follower_watch::ChangeList;
use crate::planted::{Planted, PlantedBug};
use crate::session::{FetchMetadata, SessionError};

/// The id for no session (`FetchMetadata.INVALID_SESSION_ID`).
const NO_SESSION: i32 = 0;

/// The epoch of a full request that opens a session (`FetchMetadata.INITIAL_EPOCH`).
const OPEN: i32 = 0;
/// The epoch of a full request without a session (`FetchMetadata.FINAL_EPOCH`).
const CLOSE: i32 = -1;

/// The types that the sessions store for the program that runs them.
pub trait SessionHost: Debug {
    /// A topic as a request names it.
    type Topic: Clone + Eq + Hash + Debug;
    /// Wakes a request that waits for records.
    type Waiter: Debug;
    /// Keeps a [`crate::Watcher`] registered with a replica, and removes it when dropped.
    type Watch: Debug;

    /// A copy of the topic that does not keep the request's frame alive.
    fn detach(topic: &Self::Topic) -> Self::Topic {
        topic.clone()
    }

    /// The memory that the topic's name takes.
    fn name_bytes(_topic: &Self::Topic) -> usize {
        0
    }

    /// Wakes the request.
    fn wake(waiter: Self::Waiter);
}

/// The fields of a partition in a request. As in the protocol, -1 stands for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    pub fetch_offset: Offset,
    pub max_bytes: i32,
    pub leader_epoch: i32,
    pub last_fetched_epoch: i32,
    /// The log start offset of a follower.
    pub log_start_offset: Offset,
}

impl FetchPosition {
    /// The fetch of a follower at this position.
    pub fn to_follower_fetch(&self, replica: BrokerId, broker_epoch: BrokerEpoch) -> FollowerFetch {
        FollowerFetch {
            replica,
            broker_epoch,
            leader_epoch: self.leader_epoch.max(-1),
            fetch_offset: self.fetch_offset,
            last_fetched_epoch: Some(self.last_fetched_epoch).filter(|epoch| *epoch >= 0),
            log_start_offset: self.log_start_offset,
        }
    }
}

/// A partition in a request or its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedPartition<Topic> {
    pub topic: Topic,
    pub partition: i32,
    pub position: FetchPosition,
    /// The last known name of a topic that is requested by id. Set by the caller after it has resolved the id.
    pub resolved: Option<TopicName>,
    /// Its number in the session, which a later partition may reuse; 0 in a full request.
    pub slot: usize,
}

/// The fields of a Fetch request that its session needs, apart from the partitions.
#[derive(Debug, Clone)]
pub struct SessionRequest {
    pub session: FetchMetadata,
    /// Whether the request identifies topics by id.
    pub by_id: bool,
    /// The broker epoch if the client is a follower. Followers' sessions take precedence over consumers' sessions.
    pub follower_epoch: Option<BrokerEpoch>,
    /// A consumer's new session uses this account's allowance of the cache.
    pub account: Account,
}

/// What the session needs to know about the response for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadSummary {
    pub status: ReadStatus,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
}

/// How the read of a partition ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadStatus {
    /// The read succeeded, but returned no records.
    Empty,
    /// The read returned records.
    Records,
    /// The consumer should read from another replica (KIP-392).
    Redirected,
    /// The client's log diverges from this log.
    Diverging,
    /// The response contains an error.
    Failed,
}

/// The relation of a request to its session (`FetchContext`).
#[derive(Debug)]
pub struct FetchContext<H: SessionHost>(Relation<H>);

#[derive(Debug)]
enum Relation<H: SessionHost> {
    /// The request has no session.
    Sessionless,
    /// The response opens a session.
    Full { by_id: bool, is_follower: bool, account: Account },
    /// The request continues a session. If the session is evicted, the response is still built from it.
    Incremental {
        id: i32,
        epoch: i32,
        session: Arc<Mutex<Session<H>>>,
        /// The watch of a follower's session. This request has taken it and its response returns it. A request that
        /// arrives in between reads all partitions.
        watch: parking_lot::Mutex<Option<PartitionWatch<H>>>,
    },
}

/// The partitions that a request has to read, in order, and its relation to its session.
pub type StartedFetch<H> = (Vec<RequestedPartition<<H as SessionHost>::Topic>>, FetchContext<H>);

impl<H: SessionHost> FetchContext<H> {
    /// Calls `act` with the watch; `None` without one.
    pub fn with_watch<R>(&self, act: impl FnOnce(&mut PartitionWatch<H>) -> R) -> Option<R> {
        let Relation::Incremental { watch, .. } = &self.0 else { return None };
        watch.lock().as_mut().map(act)
    }

    /// Whether partitions that [`FetchSessions::begin`] did not return can wake this request.
    pub fn is_watched(&self) -> bool {
        self.with_watch(|_| ()).is_some()
    }

    /// The changes of the watched partitions.
    pub fn changes(&self) -> Option<Arc<ChangeList>> {
        self.with_watch(|watch| Arc::clone(&watch.changes))
    }

    /// Whether a later request of the session has arrived.
    pub fn is_superseded(&self) -> bool {
        matches!(&self.0, Relation::Incremental { epoch, session, .. } if lock(session).epoch() != *epoch)
    }

    /// Wakes `waiter` once a later request of the session has arrived.
    pub fn wake_when_superseded(&self, waiter: H::Waiter) {
        let Relation::Incremental { epoch, session, .. } = &self.0 else { return };
        let mut session = lock(session);
        if session.epoch() == *epoch { session.set_waiting(waiter) } else { H::wake(waiter) }
    }

    /// The error and the session id of a response without partitions, because the consumer is throttled
    /// (`FetchContext.getThrottledResponse`). It opens no session, as the client does not know the partitions' offsets
    /// yet.
    pub fn throttled(&self) -> (Option<SessionError>, i32) {
        match &self.0 {
            Relation::Sessionless | Relation::Full { .. } => (None, NO_SESSION),
            Relation::Incremental { id, .. } => (self.is_superseded().then_some(SessionError::InvalidEpoch), *id),
        }
    }

    /// The partitions that have changed since the last read, except for the slots that the request has already.
    pub fn take_changed(&self, present: impl Iterator<Item = usize>) -> Vec<RequestedPartition<H::Topic>> {
        let Relation::Incremental { session, .. } = &self.0 else { return Vec::new() };
        let Some(mut changed) = self.with_watch(|watch| watch.changes.take()) else { return Vec::new() };
        let mut present: Vec<usize> = present.collect();
        present.sort_unstable();
        changed.retain(|slot| present.binary_search(slot).is_err());
        lock(session).select(changed.into_iter())
    }
}

/// The session's part of the response.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionOutcome {
    pub error: Option<SessionError>,
    pub session_id: i32,
    /// The partitions in the response, in the order in which they were read.
    pub included: IncludedPartitions,
    /// Number of evicted sessions.
    pub evicted: u64,
}

/// The partitions that a response includes.
#[derive(Debug, PartialEq, Eq)]
pub enum IncludedPartitions {
    All,
    Selected(Vec<bool>),
    None,
}

impl IncludedPartitions {
    /// Whether the response includes the partition at this place in the order of reads.
    pub fn contains(&self, place: usize) -> bool {
        match self {
            Self::All => true,
            Self::Selected(selected) => selected[place],
            Self::None => false,
        }
    }
}

/// The number of sessions and of their partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionCounts {
    pub sessions: usize,
    /// Partitions of all sessions.
    pub partitions: usize,
}

/// The fetch sessions of a broker.
///
/// All requests share the cache's lock, so their partitions are processed only under the lock of their session. (Kafka
/// instead divides its cache into eight shards.) A thread that holds the cache's lock must not lock a session.
#[derive(Debug)]
pub struct FetchSessions<H: SessionHost> {
    cache: parking_lot::Mutex<SessionCache<H>>,
    /// Interval between scans ([`Revisit::NextScan`]).
    scan_interval_ms: i64,
    planted: Planted,
}

/// Maximum interval between scans ([`Revisit::NextScan`]). The requests of an idle follower have the same interval
/// (`replica.fetch.wait.max.ms`).
const MAX_SCAN_INTERVAL_MS: i64 = 500;

impl<H: SessionHost> FetchSessions<H> {
    /// Creates an empty cache for at most `slots` sessions (`max.incremental.fetch.session.cache.slots`). Scans
    /// are frequent enough that no follower seems to lag for `lag_time_max_ms` (`replica.lag.time.max.ms`).
    pub fn new(slots: usize, lag_time_max_ms: i64) -> Self {
        let scan_interval_ms = MAX_SCAN_INTERVAL_MS.min(lag_time_max_ms / 4);
        Self { cache: parking_lot::Mutex::new(SessionCache::new(slots)), scan_interval_ms, planted: Planted::default() }
    }

    /// Drops all sessions, and keeps at most `slots` from now on. For tests: a real eviction needs minutes without requests.
    #[cfg(feature = "planted-bugs")]
    pub fn evict_all(&self, slots: usize) {
        let evicted = std::mem::replace(&mut *self.cache(), SessionCache::new(slots));
        drop(evicted);
    }

    /// The number of sessions and of their partitions.
    pub fn counts(&self) -> SessionCounts {
        self.cache().counts()
    }

    /// The number of partitions in the session that a request continues; 0 for a full request.
    pub fn partitions_of(&self, session: FetchMetadata) -> usize {
        let is_full = session.epoch == OPEN || session.epoch == CLOSE;
        if is_full { 0 } else { self.cache().partitions_of(session.id) }
    }

    /// Starts a request that names partitions, grouped by topic, and removes the `forgotten` ones from its session.
    ///
    /// # Errors
    /// Fails if the session does not exist, or the request does not match the session's epoch or its way of naming
    /// topics.
    pub fn begin<P: IntoIterator<Item = (i32, FetchPosition)>>(
        &self,
        request: SessionRequest,
        named: impl Iterator<Item = (H::Topic, P)> + Clone,
        forgotten: impl Iterator<Item = (H::Topic, i32)>,
        now: MonotonicTime,
    ) -> Result<StartedFetch<H>, SessionError> {
        let SessionRequest { session: FetchMetadata { id, epoch }, by_id, follower_epoch, account } = request;
        let is_follower = follower_epoch.is_some();
        if epoch == OPEN || epoch == CLOSE {
            if id != NO_SESSION {
                self.cache().remove(id, is_follower);
            }
            let account = if is_follower { Account::COMMON } else { account };
            let relation =
                if epoch == OPEN { Relation::Full { by_id, is_follower, account } } else { Relation::Sessionless };
            return Ok((distinct_partitions::<H, P>(named), FetchContext(relation)));
        }
        let session = self.cache().get(id, is_follower).ok_or(SessionError::NotFound)?;
        // After a panic under its lock a session may be inconsistent, so the client opens another one.
        let mut locked = session.lock().map_err(|_| SessionError::NotFound)?;
        let epoch = if self.planted.has(PlantedBug::SessionEpochUnchecked) { locked.epoch() } else { epoch };
        if locked.epoch() != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if locked.by_id() != by_id {
            return Err(SessionError::TopicIdMismatch);
        }
        let watch = locked.update(named.clone(), forgotten);
        // Also if the session ends here: a request that still waits must not select its partitions from the changed one.
        let epoch = locked.advance_epoch();
        if locked.is_empty() {
            self.cache().remove(id, is_follower);
            return Ok((distinct_partitions::<H, P>(named), FetchContext(Relation::Sessionless)));
        }
        let (partitions, bytes) = (locked.len(), locked.bytes());
        let mut cache = self.cache();
        if !cache.touch(id, partitions, bytes, now) {
            // The session exceeds the memory limit, or has just been evicted. The client sends a full request.
            cache.remove(id, is_follower);
            return Err(SessionError::NotFound);
        }
        drop(cache);
        let (requested, watch) = match watch.filter(|watch| Some(watch.broker_epoch) == follower_epoch) {
            Some(mut watch) => {
                (locked.select(watch.start_request(now, self.scan_interval_ms).into_iter()), Some(watch))
            }
            None => (locked.requested(), follower_epoch.map(|broker_epoch| PartitionWatch::new(broker_epoch, now))),
        };
        drop(locked);
        let watch = parking_lot::Mutex::new(watch);
        Ok((requested, FetchContext(Relation::Incremental { id, epoch, session, watch })))
    }

    /// Ends a request. `read` has the result of each partition in the order of [`Self::begin`]. Selects the
    /// partitions for the response.
    pub fn end<'a>(
        &self,
        context: &FetchContext<H>,
        read: impl Iterator<Item = (&'a RequestedPartition<H::Topic>, ReadSummary)>,
        now: MonotonicTime,
        random: impl FnMut() -> u64,
    ) -> SessionOutcome
    where
        H::Topic: 'a,
    {
        let (error, included) = (None, IncludedPartitions::All);
        match &context.0 {
            Relation::Sessionless => SessionOutcome { error, session_id: NO_SESSION, included, evicted: 0 },
            Relation::Full { by_id, is_follower, account } => {
                let session = Session::from_first_response(*by_id, read);
                if *is_follower {
                    let abandoned = self.cache().take_abandoned(now);
                    // Without the cache's lock, since this locks each watched partition.
                    drop(abandoned);
                }
                let mut cache = self.cache();
                let evicted = cache.evictions();
                let session_id = cache.insert(session, *is_follower, account, now, random).unwrap_or(NO_SESSION);
                SessionOutcome { error, session_id, included, evicted: cache.evictions() - evicted }
            }
            Relation::Incremental { id, epoch, session, watch } => {
                let mut session = lock(session);
                if session.epoch() == *epoch {
                    let mut watch = watch.lock().take();
                    let read = read.inspect(|(at, data)| {
                        let has_failed = matches!(data.status, ReadStatus::Failed | ReadStatus::Diverging);
                        if let Some(watch) = watch.as_mut().filter(|_| has_failed) {
                            watch.revisit(at.slot, Revisit::NextRequest);
                        }
                    });
                    let included = IncludedPartitions::Selected(
                        read.map(|(at, data)| session.update_response_data(at, data)).collect(),
                    );
                    session.set_watch(watch);
                    SessionOutcome { error, session_id: *id, included, evicted: 0 }
                } else {
                    // A later request of the session has arrived.
                    let error = Some(SessionError::InvalidEpoch);
                    SessionOutcome { error, session_id: *id, included: IncludedPartitions::None, evicted: 0 }
                }
            }
        }
    }

    fn cache(&self) -> parking_lot::MutexGuard<'_, SessionCache<H>> {
        self.cache.lock()
    }
}

/// Sessions use the standard library's lock, so that the next request drops a session in which a request has panicked.
fn lock<H: SessionHost>(session: &Mutex<Session<H>>) -> MutexGuard<'_, Session<H>> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The distinct partitions of a request. A repeated partition has the position of its first occurrence and the
/// fields of its last one (`FetchRequest.fetchData`).
fn distinct_partitions<H: SessionHost, P: IntoIterator<Item = (i32, FetchPosition)>>(
    named: impl Iterator<Item = (H::Topic, P)>,
) -> Vec<RequestedPartition<H::Topic>> {
    let mut requested = Vec::new();
    for (topic, partitions) in named {
        // Copied, because the request would otherwise keep the received frame in memory while it waits.
        let topic = H::detach(&topic);
        requested.extend(partitions.into_iter().map(|(partition, position)| RequestedPartition {
            topic: topic.clone(),
            partition,
            position,
            resolved: None,
            slot: 0,
        }));
    }
    let mut once: Vec<RequestedPartition<H::Topic>> = Vec::with_capacity(requested.len());
    let mut places = HashMap::with_capacity(requested.len());
    for at in requested {
        match places.entry((at.topic.clone(), at.partition)) {
            Entry::Occupied(place) => {
                let first: &mut RequestedPartition<H::Topic> = &mut once[*place.get()];
                first.position = at.position;
            }
            Entry::Vacant(place) => {
                place.insert(once.len());
                once.push(at);
            }
        }
    }
    once
}
