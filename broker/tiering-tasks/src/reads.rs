// SPDX-License-Identifier: Apache-2.0
//! Serves reads and searches below the local start from the bucket.
//!
//! [`ReadCache`] takes the decisions. This module adds the lock, the fetch quota, and the task that runs the loads. Batches
//! are copied, verified and decompressed outside the lock.

mod fallbacks;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use odradek_log::TimestampAndOffset;
use odradek_metadata::BrokerSettings;
use odradek_model::{Account, BrokerId, MonotonicTime, Offset, Timestamp, TopicIdPartition};
use odradek_partition::RemoteRange;
use odradek_platform::clock::Clock;
use odradek_platform::task_set::TaskSet;
use odradek_replication::Throttle;
use odradek_replication_tasks::MetadataCache;
pub use odradek_tiering::RemoteBatches;
use odradek_tiering::reads::{Answer, Goal, Load, Loaded, Query, ReadCache, ReadSettings};
use odradek_tiering::{Blocks, SearchOutcome};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use self::fallbacks::Searches;
use crate::bucket::{Bucket, RemoteError};
use crate::chain::run_load;

/// A reader that waits gets no more with one request, so that its first record arrives soon. This is the default of
/// `max.partition.fetch.bytes`.
const MAX_NEEDED_BYTES: usize = 1 << 20;
/// The precision of expiry, back-off and quota. It is well below the second for which the quota allows a burst.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);
/// While the store is down, failed reads are logged once in this time.
const WARNING_INTERVAL_MS: i64 = 60_000;
const BACKOFF_SETTING: &str = "remote.log.manager.task.retry.backoff.ms";
const QUOTA_SETTING: &str = "remote.log.manager.fetch.max.bytes.per.second";

/// What a reader will ask for next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadPattern {
    /// The following offsets, which are therefore read ahead.
    Sequential,
    /// Unrelated offsets, so only one block is loaded.
    SingleBlock,
}

/// A read of batches from the bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteRequest {
    /// The partition.
    pub key: TopicIdPartition,
    /// The partition's objects, and the end of what the reader may see.
    pub range: RemoteRange,
    /// The read begins with the first batch that ends above this offset.
    pub offset: Offset,
    /// The most bytes to return.
    pub max_bytes: usize,
    /// Whether the first batch is returned even if it is larger than `max_bytes`.
    pub first_batch_always: bool,
    /// What the reader will ask for next.
    pub pattern: ReadPattern,
    /// The account that is charged for the memory.
    pub account: Account,
}

/// The result of a read from the bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RemoteRead {
    /// The next batches. They all come from one object, so more may follow even if they are smaller than requested.
    Ready(RemoteBatches),
    /// It is proven that no batch lies between the requested offset and the end of the range.
    Gap {
        /// The end of the range, where the reader continues.
        next_offset: Offset,
    },
    /// The batches are being loaded, the store is unavailable, or the broker is over its fetch quota.
    Pending,
    /// A needed object is missing or damaged. The error is never [`RemoteError::Unavailable`].
    Failed(RemoteError),
}

/// The record that a search looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimeQuery {
    /// The first record with at least this timestamp.
    AtOrAfter(Timestamp),
    /// The first of the records with the largest timestamp.
    Largest,
}

/// What remote reads need from the rest of the broker.
#[derive(Debug)]
pub struct RemoteReadsParts {
    /// This broker.
    pub id: BrokerId,
    /// The cluster's objects.
    pub bucket: Arc<Bucket>,
    /// The broker's settings.
    pub settings: Arc<BrokerSettings>,
    /// Supplies the current quota, and shows whether an unreadable object is still live.
    pub metadata: Arc<MetadataCache>,
    /// The clock for expiry and the quota.
    pub clock: Arc<dyn Clock>,
    /// Runs the requests to the store.
    pub runtime: Handle,
    /// The memory for lists, indexes and blocks.
    pub memory_bytes: usize,
}

type FinishedLoad = (Load, Result<Loaded, RemoteError>);

/// The remote reads of a broker.
#[derive(Debug)]
pub struct RemoteReads {
    parts: RemoteReadsParts,
    cache: Mutex<ReadCache<Notify>>,
    /// Tells the task that a caller has used the cache, so that a load may be due.
    changed: Notify,
    quota: Mutex<Throttle>,
    searches: Mutex<Searches>,
    /// A decompressed batch can take 100 MiB, so only the holder of this lock decompresses.
    decompression: Arc<AsyncMutex<()>>,
    /// Only one search of each account waits for `decompression`, so accounts take turns. Lists only accounts that search.
    search_turns: Mutex<BTreeMap<Account, Weak<AsyncMutex<()>>>>,
}

impl RemoteReads {
    /// An empty cache. Nothing is loaded until [`Self::run`] is spawned.
    pub fn new(parts: RemoteReadsParts) -> Arc<Self> {
        let cache = ReadCache::new(ReadSettings {
            memory_bytes: parts.memory_bytes,
            read_ahead_bytes: parts.settings.number("remote.log.read.ahead.bytes") as usize,
            expiry_ms: parts.settings.number("remote.log.read.expiry.ms"),
            backoff_ms: parts.settings.number(BACKOFF_SETTING),
            key_prefix: parts.bucket.full_key(""),
        });
        Arc::new(Self {
            cache: Mutex::new(cache),
            changed: Notify::new(),
            quota: Mutex::new(Throttle::new(parts.settings.number(QUOTA_SETTING) as u64, parts.clock.monotonic())),
            searches: Mutex::default(),
            decompression: Arc::default(),
            search_turns: Mutex::default(),
            parts,
        })
    }

    /// Runs the loads until `stopping`, which cancels them. Sets no timer while nothing is cached or queued.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let (mut loads, mut searches) = (TaskSet::default(), TaskSet::default());
        let (mut sweep_at, mut warned_at) = (None, None);
        loop {
            self.start_loads(&mut loads);
            self.start_searches(&mut searches);
            if sweep_at.is_none() && !self.cache.lock().is_idle() {
                sweep_at = Some(Instant::now() + SWEEP_INTERVAL);
            }
            let sweep_is_due = async move {
                match sweep_at {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                () = sweep_is_due => {
                    sweep_at = None;
                    self.with_cache(ReadCache::sweep);
                }
                Some(finished) = loads.join_next() => {
                    let (load, result) = finished.expect("no load panics");
                    if let Err(error) = &result {
                        self.report(&load, error, &mut warned_at);
                    }
                    self.with_cache(|cache, now| cache.finish_load(&load, result, now));
                }
                Some(finished) = searches.join_next() => {
                    let (key, is_found) = finished.expect("no search for a fallback panics");
                    self.searches.lock().finish(key, is_found, self.parts.clock.monotonic());
                }
                () = self.changed.notified() => {}
            }
        }
    }

    /// Returns batches from memory, or starts to load them. Never blocks, and may be called on any thread.
    ///
    /// After [`RemoteRead::Pending`], `wake` is notified once when another call is worthwhile. It is held weakly.
    pub fn read(self: &Arc<Self>, request: &RemoteRequest, wake: Option<&Arc<Notify>>) -> RemoteRead {
        let mut query = new_query(request.key, &request.range, request.offset, Goal::Records, &request.account);
        if request.pattern == ReadPattern::Sequential {
            query.max_bytes = request.max_bytes.min(MAX_NEEDED_BYTES);
        }
        if query.offsets.is_empty() {
            self.change_cache(|cache, _| cache.defer(wake));
            return RemoteRead::Pending;
        }
        let up_to = query.offsets.end;
        let (query, answer) = self.find(&mut query, &mut -1, wake);
        let blocks = match answer {
            Answer::Ready { blocks: Some(blocks), .. } => blocks,
            Answer::Ready { blocks: None, .. } => return RemoteRead::Gap { next_offset: up_to },
            Answer::Pending => return RemoteRead::Pending,
            Answer::Failed(failure) => return RemoteRead::Failed(failure.error),
        };
        let first = blocks.first_batch(request.offset);
        if first.end > up_to {
            self.change_cache(|cache, now| cache.release(&query, blocks.end(), now));
            if first.start >= up_to {
                return RemoteRead::Gap { next_offset: up_to };
            }
            // The reader may see only a part of the batch so far, so the batch is neither returned nor skipped.
            self.change_cache(|cache, _| cache.defer(wake));
            return RemoteRead::Pending;
        }
        let batches = blocks.read(query.offsets.clone(), request.max_bytes, request.first_batch_always);
        self.change_cache(|cache, now| match request.pattern {
            _ if batches.records.is_empty() => cache.pass_over(&query, blocks.end()),
            ReadPattern::Sequential => cache.consume(&query, blocks.end(), &batches, now),
            ReadPattern::SingleBlock => cache.release(&query, blocks.end(), now),
        });
        RemoteRead::Ready(batches)
    }

    /// How often earlier requests have missed the pending records whose loads `wake` has started, because their client
    /// returned too late. See [`ReadCache::earlier_misses`].
    pub fn earlier_misses(&self, wake: &Arc<Notify>) -> u32 {
        self.cache.lock().earlier_misses(wake)
    }

    /// The first timestamp of the block that contains `offset`, for consumer lag; -1 if its records have none. Returns
    /// `None` if it is unknown, and then loads the index for a later call.
    pub fn block_timestamp(
        self: &Arc<Self>,
        key: TopicIdPartition,
        range: &RemoteRange,
        offset: Offset,
    ) -> Option<Timestamp> {
        let mut query = new_query(key, range, offset, Goal::Timestamp, &Account::COMMON);
        if let Some(entry) = self.parts.bucket.fallbacks.get(key, &range.state, offset) {
            query = query.within(entry);
        }
        self.change_cache(|cache, now| cache.find_timestamp(&query, now))
    }

    /// Searches from the log start to the end of the range. While the store is unavailable, the search retries until it is
    /// dropped, so the caller sets the deadline.
    ///
    /// # Errors
    /// Fails if an object that may contain the record is missing or damaged.
    pub async fn search(
        self: &Arc<Self>,
        key: TopicIdPartition,
        range: &RemoteRange,
        query: TimeQuery,
        account: &Account,
    ) -> Result<Option<TimestampAndOffset>, RemoteError> {
        // Lists and indexes only have upper bounds, since they include deleted and invisible records. Each pass that finds
        // nothing yields a smaller bound for the next one, until a record really has that timestamp.
        let mut wanted = match query {
            TimeQuery::AtOrAfter(timestamp) => timestamp,
            TimeQuery::Largest => Timestamp::MAX,
        };
        loop {
            let pass = new_query(key, range, range.state.log_start.0, Goal::Search(wanted), account);
            match self.search_once(pass, wanted).await? {
                SearchOutcome::Found(record) => return Ok(Some(record)),
                SearchOutcome::AtMost(bound) if query == TimeQuery::Largest && bound >= 0 => wanted = bound,
                SearchOutcome::AtMost(_) => return Ok(None),
            }
        }
    }

    /// The memory that is used or reserved for lists, indexes and blocks.
    pub fn memory_bytes(&self) -> usize {
        self.cache.lock().memory_bytes()
    }

    async fn search_once(&self, mut query: Query, wanted: Timestamp) -> Result<SearchOutcome, RemoteError> {
        let wake = Arc::new(Notify::new());
        let mut largest = -1;
        loop {
            let (asked, answer) = self.find(&mut query, &mut largest, Some(&wake));
            let (end, blocks) = match answer {
                Answer::Ready { blocks, skipped } => {
                    largest = skipped.max(largest);
                    let Some(blocks) = blocks else { return Ok(SearchOutcome::AtMost(largest)) };
                    (blocks.end(), Arc::downgrade(&blocks))
                }
                Answer::Pending => {
                    // Asking again in time keeps the reader's place in the queue.
                    let idle_ms = self.cache.lock().idle_ms();
                    let pause = (Duration::from_millis(idle_ms.unsigned_abs()) / 2).max(SWEEP_INTERVAL);
                    let _elapsed = timeout(pause, wake.notified()).await;
                    continue;
                }
                Answer::Failed(failure) => return Err(failure.error),
            };
            let Some(outcome) = self.search_blocks(&asked, blocks, wanted).await else { continue };
            self.change_cache(|cache, now| cache.release(&asked, end, now));
            let SearchOutcome::AtMost(bound) = outcome else { return Ok(outcome) };
            (largest, query.offsets.start) = (bound.max(largest), end);
        }
    }

    /// Searches blocks in the account's turn. Returns `None` if they were evicted meanwhile: a search that waits must not
    /// keep memory that the cache no longer counts.
    async fn search_blocks(&self, query: &Query, blocks: Weak<Blocks>, wanted: Timestamp) -> Option<SearchOutcome> {
        let turn = self.search_turn(&query.account).lock_owned().await;
        let decompression = Arc::clone(&self.decompression).lock_owned().await;
        let (blocks, offsets) = (blocks.upgrade()?, query.offsets.clone());
        let search = move || {
            let outcome = blocks.search(offsets, wanted);
            // The thread holds the locks, because it continues even if the search is dropped.
            drop((decompression, turn));
            outcome
        };
        Some(self.parts.bucket.compute(search).await)
    }

    fn search_turn(&self, account: &Account) -> Arc<AsyncMutex<()>> {
        let mut turns = self.search_turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(account).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(account.clone(), Arc::downgrade(&turn));
        turn
    }

    /// The fetch quota applies here, where accounts take turns. Footers wait for it but are not charged: with a low quota,
    /// an index would otherwise expire before the load of its blocks may start.
    fn start_loads(&self, loads: &mut TaskSet<FinishedLoad>) {
        while !self.is_over_quota()
            && let Some(load) = self.with_cache(ReadCache::start_load)
        {
            self.quota.lock().record(load.batch_bytes(), self.parts.clock.monotonic());
            let (bucket, backoff) = (Arc::clone(&self.parts.bucket), self.parts.settings.time(BACKOFF_SETTING));
            let _runtime = self.parts.runtime.enter();
            loads.spawn(async move {
                let result = run_load(&bucket, &load).await;
                if matches!(result, Err(RemoteError::Unavailable(_))) {
                    sleep(backoff).await;
                }
                (load, result)
            });
        }
    }

    fn report(&self, load: &Load, error: &RemoteError, warned_at: &mut Option<MonotonicTime>) {
        if matches!(error, RemoteError::Unavailable(_)) {
            let now = self.parts.clock.monotonic();
            if warned_at.is_none_or(|at| now.millis_since(at) >= WARNING_INTERVAL_MS) {
                *warned_at = Some(now);
                tracing::warn!(%error, "remote read failed; readers wait while the broker retries");
            }
            return;
        }
        // A slow reader may still ask for an object that the bucket manager has rightly deleted.
        let image = self.parts.metadata.image();
        if let Some(state) = image.bucket_state(load.partition())
            && state.generation <= load.entry.name.generation
            && state.log_start.0 < load.end()
            && state.objects.is_none_or(|objects| objects.head.merges <= load.merges)
        {
            self.parts.bucket.report_unreadable(error);
        }
    }

    fn is_over_quota(&self) -> bool {
        let RemoteReadsParts { id, settings, metadata, clock, .. } = &self.parts;
        let rate = settings.current_number(&metadata.image(), *id, QUOTA_SETTING).max(1) as u64;
        let (now, mut quota) = (clock.monotonic(), self.quota.lock());
        if quota.bytes_per_second() != rate {
            *quota = Throttle::new(rate, now);
        }
        quota.wait_until(now).is_some()
    }

    /// Like [`Self::with_cache`], for callers outside the task.
    fn change_cache<T>(&self, change: impl FnOnce(&mut ReadCache<Notify>, MonotonicTime) -> T) -> T {
        let result = self.with_cache(change);
        self.changed.notify_one();
        result
    }

    /// Uses the cache, and then notifies the callers that it has woken.
    fn with_cache<T>(&self, change: impl FnOnce(&mut ReadCache<Notify>, MonotonicTime) -> T) -> T {
        let now = self.parts.clock.monotonic();
        let mut cache = self.cache.lock();
        let result = change(&mut cache, now);
        let woken = cache.take_woken();
        drop(cache);
        for waiter in woken.iter().filter_map(Weak::upgrade) {
            waiter.notify_one();
        }
        result
    }
}

/// A query for one block.
fn new_query(key: TopicIdPartition, range: &RemoteRange, offset: Offset, goal: Goal, account: &Account) -> Query {
    let offsets = offset..range.up_to.min(range.state.tiered_end());
    Query { key, state: Arc::clone(&range.state), offsets, goal, max_bytes: 0, account: account.clone() }
}
