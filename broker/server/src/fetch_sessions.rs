// SPDX-License-Identifier: Apache-2.0
//! Fetch sessions (KIP-227; `FetchManager` and `FetchContext` in Kafka).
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
//! Time and randomness are parameters. Must not depend on connections and logs.
mod cache;
#[cfg(test)]
mod follower_tests;
mod session;
#[cfg(test)]
mod tests;
mod watch;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use odradek_model::{MonotonicTime, TopicName};
use odradek_replication_tasks::ChangeList;
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use odradek_wire::{ErrorCode, Text};
use tokio::sync::Notify;
use uuid::Uuid;

use self::cache::SessionCache;
use self::session::Session;
use self::watch::PartitionWatch;
pub(crate) use self::watch::Revisit;

/// The id for no session (`FetchMetadata.INVALID_SESSION_ID`).
const NO_SESSION: i32 = 0;

/// The epoch of a full request that opens a session (`FetchMetadata.INITIAL_EPOCH`).
const OPEN: i32 = 0;
/// The epoch of a full request without a session (`FetchMetadata.FINAL_EPOCH`).
const CLOSE: i32 = -1;

/// The first version with topic ids.
const BY_ID: i16 = 13;

/// A topic in a request: by name, or by id with an empty name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RequestedTopic {
    pub(crate) name: Text,
    pub(crate) id: Uuid,
}

impl RequestedTopic {
    fn of(topic: &FetchTopic) -> Self {
        Self { name: topic.topic.clone(), id: topic.topic_id }
    }
}

/// The fields of a partition in a request. As in the protocol, -1 stands for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) fetch_offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
    /// The log start offset of a follower.
    pub(crate) log_start_offset: i64,
}

impl FetchPosition {
    fn of(partition: &FetchPartition) -> Self {
        Self {
            fetch_offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            log_start_offset: partition.log_start_offset,
        }
    }
}

/// A partition in a request or its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestedPartition {
    pub(crate) topic: RequestedTopic,
    pub(crate) partition: i32,
    pub(crate) position: FetchPosition,
    /// The last known name of a topic that is requested by id. Set by the caller after it has resolved the id.
    pub(crate) resolved: Option<TopicName>,
    /// Its number in the session, which a later partition may reuse; 0 in a full request.
    pub(crate) slot: usize,
}

/// A Fetch request with the data that its session needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionRequest<'a> {
    pub(crate) version: i16,
    pub(crate) request: &'a FetchRequest,
    /// Sessions of followers take precedence over those of consumers.
    pub(crate) is_follower: bool,
}

/// The relation of a request to its session (`FetchContext`).
#[derive(Debug)]
pub(crate) enum FetchContext {
    /// The request has no session.
    Sessionless,
    /// The response opens a session.
    Full { by_id: bool, is_follower: bool },
    /// The request continues a session. If the session is evicted, the response is still built from it.
    Incremental {
        id: i32,
        epoch: i32,
        session: Arc<Mutex<Session>>,
        /// The watch of a follower's session. This request has taken it and its response returns it. A request that
        /// arrives in between reads all partitions.
        watch: parking_lot::Mutex<Option<PartitionWatch>>,
    },
}

impl FetchContext {
    /// Calls `act` with the watch; `None` without one.
    pub(crate) fn with_watch<R>(&self, act: impl FnOnce(&mut PartitionWatch) -> R) -> Option<R> {
        let Self::Incremental { watch, .. } = self else { return None };
        watch.lock().as_mut().map(act)
    }

    /// Whether partitions that [`FetchSessions::begin`] did not return can wake this request.
    pub(crate) fn is_watched(&self) -> bool {
        self.with_watch(|_| ()).is_some()
    }

    /// The changes of the watched partitions.
    pub(crate) fn changes(&self) -> Option<Arc<ChangeList>> {
        self.with_watch(|watch| Arc::clone(&watch.changes))
    }

    /// Whether a later request of the session has arrived.
    pub(crate) fn is_superseded(&self) -> bool {
        matches!(self, Self::Incremental { epoch, session, .. } if lock(session).epoch() != *epoch)
    }

    /// Notifies `notify` once a later request of the session has arrived.
    pub(crate) fn notify_when_superseded(&self, notify: &Arc<Notify>) {
        let Self::Incremental { epoch, session, .. } = self else { return };
        let mut session = lock(session);
        if session.epoch() == *epoch { session.set_waiting(notify) } else { notify.notify_one() }
    }

    /// The error and the session id of a response without partitions, because the consumer is throttled
    /// (`FetchContext.getThrottledResponse`). It opens no session, as the client does not know the partitions' offsets
    /// yet.
    pub(crate) fn throttled(&self) -> (ErrorCode, i32) {
        match self {
            Self::Sessionless | Self::Full { .. } => (ErrorCode::None, NO_SESSION),
            Self::Incremental { id, epoch, session, .. } => {
                let is_current = lock(session).epoch() == *epoch;
                (if is_current { ErrorCode::None } else { ErrorCode::InvalidFetchSessionEpoch }, *id)
            }
        }
    }

    /// The partitions that have changed since the last read, except for the slots that the request has already.
    pub(crate) fn take_changed(&self, present: impl Iterator<Item = usize>) -> Vec<RequestedPartition> {
        let Self::Incremental { session, .. } = self else { return Vec::new() };
        let Some(mut changed) = self.with_watch(|watch| watch.changes.take()) else { return Vec::new() };
        let mut present: Vec<usize> = present.collect();
        present.sort_unstable();
        changed.retain(|slot| present.binary_search(slot).is_err());
        lock(session).select(changed.into_iter())
    }
}

/// The session's part of the response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SessionOutcome {
    pub(crate) error: ErrorCode,
    pub(crate) session_id: i32,
    /// The partitions in the response, in the order in which they were read.
    pub(crate) included: IncludedPartitions,
    /// Number of evicted sessions.
    pub(crate) evicted: u64,
}

/// The partitions that a response includes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IncludedPartitions {
    All,
    Selected(Vec<bool>),
    None,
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
/// The cache's lock is held only while the partitions of a request are processed. The other partitions of the
/// session are processed under the session's lock. (Kafka instead divides its cache into eight shards.)
#[derive(Debug)]
pub struct FetchSessions {
    cache: parking_lot::Mutex<SessionCache>,
    /// Interval between scans ([`Revisit::NextScan`]).
    scan_interval_ms: i64,
}

/// Maximum interval between scans ([`Revisit::NextScan`]). The requests of an idle follower have the same interval
/// (`replica.fetch.wait.max.ms`).
const MAX_SCAN_INTERVAL_MS: i64 = 500;

impl FetchSessions {
    /// Creates an empty cache for at most `slots` sessions (`max.incremental.fetch.session.cache.slots`). Scans
    /// are frequent enough that no follower seems to lag for `lag_time_max_ms` (`replica.lag.time.max.ms`).
    pub fn new(slots: usize, lag_time_max_ms: i64) -> Self {
        let scan_interval_ms = MAX_SCAN_INTERVAL_MS.min(lag_time_max_ms / 4);
        Self { cache: parking_lot::Mutex::new(SessionCache::new(slots)), scan_interval_ms }
    }

    /// The number of sessions and of their partitions.
    pub fn counts(&self) -> SessionCounts {
        self.cache().counts()
    }

    /// The number of partitions in the session that a request continues; 0 for a full request.
    pub(crate) fn partitions_of(&self, request: &FetchRequest) -> usize {
        let is_full = request.session_epoch == OPEN || request.session_epoch == CLOSE;
        if is_full { 0 } else { self.cache().partitions_of(request.session_id) }
    }

    /// Starts a request. Returns the partitions to read, in order.
    ///
    /// # Errors
    /// The session does not exist, or the request has the wrong session epoch.
    pub(crate) fn begin(
        &self,
        session_request: &SessionRequest<'_>,
        now: MonotonicTime,
    ) -> Result<(Vec<RequestedPartition>, FetchContext), ErrorCode> {
        let SessionRequest { version, request, is_follower } = *session_request;
        let (id, epoch, by_id) = (request.session_id, request.session_epoch, version >= BY_ID);
        if epoch == OPEN || epoch == CLOSE {
            if id != NO_SESSION {
                self.cache().remove(id, is_follower);
            }
            let context =
                if epoch == OPEN { FetchContext::Full { by_id, is_follower } } else { FetchContext::Sessionless };
            return Ok((distinct_partitions(&request.topics), context));
        }
        let mut cache = self.cache();
        // After a panic under its lock a session may be inconsistent, so the client opens another one.
        let session = cache.get(id, is_follower).filter(|session| !session.is_poisoned());
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut locked = lock(&session);
        if locked.epoch() != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if locked.by_id() != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let watch = locked.update(&request.topics, &request.forgotten_topics_data);
        // Also if the session ends here: a request that still waits must not select its partitions from the changed one.
        let epoch = locked.advance_epoch();
        if locked.is_empty() {
            cache.remove(id, is_follower);
            return Ok((distinct_partitions(&request.topics), FetchContext::Sessionless));
        }
        if !cache.touch(id, locked.len(), locked.bytes(), now) {
            // The session exceeds the memory limit. The client sends a full request, which gets no session.
            cache.remove(id, is_follower);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        drop(cache);
        let broker_epoch = request.replica_state.replica_epoch;
        let (requested, watch) = match watch.filter(|watch| watch.broker_epoch == broker_epoch) {
            Some(mut watch) => {
                (locked.select(watch.start_request(now, self.scan_interval_ms).into_iter()), Some(watch))
            }
            None => (locked.requested(), is_follower.then(|| PartitionWatch::new(broker_epoch, now))),
        };
        drop(locked);
        Ok((requested, FetchContext::Incremental { id, epoch, session, watch: parking_lot::Mutex::new(watch) }))
    }

    /// Ends a request. `read` has the result of each partition in the order of [`Self::begin`]. Selects the
    /// partitions for the response.
    pub(crate) fn end<'a>(
        &self,
        context: &FetchContext,
        read: impl Iterator<Item = (&'a RequestedPartition, &'a PartitionData)>,
        now: MonotonicTime,
        random: impl FnMut() -> u64,
    ) -> SessionOutcome {
        let (error, included) = (ErrorCode::None, IncludedPartitions::All);
        match context {
            FetchContext::Sessionless => SessionOutcome { error, session_id: NO_SESSION, included, evicted: 0 },
            FetchContext::Full { by_id, is_follower } => {
                let session = Session::from_first_response(*by_id, read);
                if *is_follower {
                    let abandoned = self.cache().take_abandoned(now);
                    // Without the cache's lock, since this locks each watched partition.
                    drop(abandoned);
                }
                let mut cache = self.cache();
                let evicted = cache.evictions();
                let session_id = cache.insert(session, *is_follower, now, random).unwrap_or(NO_SESSION);
                SessionOutcome { error, session_id, included, evicted: cache.evictions() - evicted }
            }
            FetchContext::Incremental { id, epoch, session, watch } => {
                let mut session = lock(session);
                if session.epoch() == *epoch {
                    let mut watch = watch.lock().take();
                    let read = read.inspect(|(at, data)| {
                        let has_failed = data.error_code != ErrorCode::None.code() || data.diverging_epoch.epoch >= 0;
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
                    let error = ErrorCode::InvalidFetchSessionEpoch;
                    SessionOutcome { error, session_id: *id, included: IncludedPartitions::None, evicted: 0 }
                }
            }
        }
    }

    fn cache(&self) -> parking_lot::MutexGuard<'_, SessionCache> {
        self.cache.lock()
    }
}

/// Sessions use the standard library's lock, so that the next request drops a session in which a request has panicked.
fn lock(session: &Mutex<Session>) -> MutexGuard<'_, Session> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The distinct partitions of a request. A repeated partition has the position of its first occurrence and the
/// fields of its last one (`FetchRequest.fetchData`).
fn distinct_partitions(topics: &[FetchTopic]) -> Vec<RequestedPartition> {
    let mut requested: Vec<RequestedPartition> = Vec::new();
    for topic in topics {
        // Copied, because the request would otherwise keep the received frame in memory while it waits.
        let name = RequestedTopic { name: topic.topic.detached(), id: topic.topic_id };
        requested.extend(topic.partitions.iter().map(|partition| RequestedPartition {
            topic: name.clone(),
            partition: partition.partition,
            position: FetchPosition::of(partition),
            resolved: None,
            slot: 0,
        }));
    }
    let mut once: Vec<RequestedPartition> = Vec::with_capacity(requested.len());
    let mut places = HashMap::with_capacity(requested.len());
    for at in requested {
        match places.entry((at.topic.clone(), at.partition)) {
            Entry::Occupied(place) => {
                let first: &mut RequestedPartition = &mut once[*place.get()];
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
