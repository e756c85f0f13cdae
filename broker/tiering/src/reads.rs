// SPDX-License-Identifier: Apache-2.0
//! The state machine of remote reads: what to load from the bucket, for which reader, and what to keep in memory.
//!
//! A caller asks [`ReadCache::find`], which never waits. If the answer is not in memory, the cache registers a *reader*, and
//! loads lists, index and blocks for it, even after the caller's request has ended. The blocks then stay in memory until a
//! later call claims them. So a store that is slower than a Fetch still makes progress. If the blocks are gone when their
//! caller returns, [`ReadCache::earlier_misses`] tells it to wait for the new load. So a slow caller makes progress too.
//!
//! The owner of the cache runs each [`ReadCache::start_load`], reports it to [`ReadCache::finish_load`], notifies the
//! callers from [`ReadCache::take_woken`], and calls [`ReadCache::sweep`] regularly unless the cache is idle.

mod ahead;
mod items;
mod load;
mod misses;
mod plan;
#[cfg(test)]
mod tests;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use odradek_model::{Account, Allowances, MonotonicTime, Offset, Planted, Timestamp};

use self::ahead::ReadAhead;
use self::items::{Class, Items};
pub use self::load::{ChainId, Goal, Load, LoadPart, Loaded, Query};
use self::load::{ItemKey, Kind};
use self::misses::Misses;
use self::plan::{Cursor, Planner, Step};
use self::turns::{Ticket, Turns};
use crate::PlantedBug;
use crate::blocks::{Blocks, RemoteBatches};
use crate::error::RemoteError;

/// A reader takes under 1 kB, so all take under 4 MB. One user can wait for 2,000 partitions; further ones ask again.
const MAX_READERS: usize = 4096;
/// Each account may have this number of readers, even if the common account has taken all others.
const MIN_READERS: usize = 16;
/// A client that has not asked again for this long is slow or has left. It then loses its place in the queue and its claim to
/// memory. This is twenty times the time that a Fetch waits by default.
const MAX_IDLE_MS: i64 = 10_000;
/// One timestamp for a lagging group on each of 16,000 partitions, in about 2 MB.
const MAX_TIMESTAMPS: usize = 16_384;
/// Indexes may be evicted between two computations of consumer lag, so its timestamps outlast several scrapes of the metrics.
const TIMESTAMP_EXPIRY_MS: i64 = 300_000;

/// The limits of remote reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReadSettings {
    /// The memory for lists, indexes and blocks.
    pub memory_bytes: usize,
    /// The largest window of one sequential reader.
    pub read_ahead_bytes: usize,
    /// How long results are kept if no caller asks for them, and no load needs their memory.
    pub expiry_ms: i64,
    /// How long a missing or damaged object is not requested again.
    pub backoff_ms: i64,
    /// What precedes the key of an object in errors.
    pub key_prefix: String,
}

/// The answer to a [`Query`].
#[derive(Debug)]
pub enum Answer {
    /// The answer was in memory. Only a search skips batches, namely those whose timestamps are too low.
    Ready {
        /// The next blocks, or `None` if the end of the query's offsets was reached.
        blocks: Option<Arc<Blocks>>,
        /// An upper bound of the skipped timestamps.
        skipped: Timestamp,
    },
    /// The answer is not known yet.
    Pending,
    /// A needed object is missing or damaged.
    Failed(Failure),
}

/// Where and why a reader cannot continue.
#[derive(Debug)]
pub struct Failure {
    /// The object that is missing or damaged.
    pub error: RemoteError,
    /// The offset that the reader has reached. The offsets before it contain nothing that the reader looks for.
    pub offset: Offset,
    /// An upper bound of the timestamps before that offset.
    pub skipped: Timestamp,
}

/// Callers with the same question share one reader.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ReaderKey {
    chain: ChainId,
    offset: Offset,
    goal: Goal,
    account: Account,
}

impl ReaderKey {
    fn of(query: &Query) -> Self {
        Self { chain: query.chain(), offset: query.offsets.start, goal: query.goal, account: query.account.clone() }
    }
}

#[derive(Debug)]
enum Phase {
    Queued(Ticket),
    Loading(ItemKey),
    /// Waits for the caller. A failure is kept here, so that even a caller that returns after the back-off learns of it.
    Done(Option<RemoteError>),
}

#[derive(Debug)]
struct Reader<W> {
    query: Query,
    cursor: Cursor,
    phase: Phase,
    /// The memory that the reader's next load did not get. Until that much is available, it would be useless to load an
    /// evicted index again.
    missing_bytes: usize,
    active_at: MonotonicTime,
    waiters: Vec<Weak<W>>,
}

impl<W> Reader<W> {
    /// Whether a request is waiting for this reader, whose load cannot start.
    fn blocks_request(&self) -> bool {
        matches!(self.phase, Phase::Queued(_)) && self.waiters.iter().any(|waiter| waiter.strong_count() > 0)
    }
}

/// The remote reads of a broker. `W` is whatever a caller waits on; the cache only hands it back.
#[derive(Debug)]
pub struct ReadCache<W> {
    settings: ReadSettings,
    items: Items,
    readers: BTreeMap<ReaderKey, Reader<W>>,
    reader_counts: Allowances<Account>,
    turns: Turns<ReaderKey>,
    /// The readers that wait for each running load.
    loading: BTreeMap<ItemKey, BTreeSet<ReaderKey>>,
    ahead: ReadAhead,
    misses: Misses<ReaderKey>,
    /// The readers that repeat an earlier reader's work, with the caller that started them and its number of earlier misses.
    repeated: BTreeMap<ReaderKey, (Weak<W>, u32)>,
    /// The answers for [`Goal::Timestamp`], with the time of their last use.
    timestamps: BTreeMap<(ChainId, Offset), (Timestamp, MonotonicTime)>,
    deferred: Vec<Weak<W>>,
    woken: Vec<Weak<W>>,
    planted: Planted<PlantedBug>,
}

impl<W> ReadCache<W> {
    /// An empty cache.
    pub fn new(settings: ReadSettings) -> Self {
        Self {
            items: Items::new(settings.memory_bytes),
            readers: BTreeMap::new(),
            reader_counts: Allowances::new(MAX_READERS),
            turns: Turns::new(),
            loading: BTreeMap::new(),
            ahead: ReadAhead::new(settings.read_ahead_bytes),
            misses: Misses::new(),
            repeated: BTreeMap::new(),
            timestamps: BTreeMap::new(),
            deferred: Vec::new(),
            woken: Vec::new(),
            planted: Planted::default(),
            settings,
        }
    }

    /// Answers from memory, or registers a reader. After [`Answer::Pending`], `waiter` is woken once. A caller that gets
    /// blocks reports their use to [`Self::consume`], [`Self::release`] or [`Self::pass_over`].
    pub fn find(&mut self, query: &Query, waiter: Option<&Arc<W>>, now: MonotonicTime) -> Answer {
        let key = ReaderKey::of(query);
        let reader = self.readers.get(&key);
        let mut cursor = reader.map_or(Cursor::at(key.offset), |reader| reader.cursor);
        let step =
            Planner { items: &mut self.items, query, key_prefix: &self.settings.key_prefix, now }.plan(&mut cursor);
        let failed = |error| Answer::Failed(Failure { error, offset: cursor.offset, skipped: cursor.skipped });
        let answer = match (step, reader.map(|reader| &reader.phase)) {
            (Step::Blocks(_, blocks), _) => Answer::Ready { blocks: Some(blocks), skipped: cursor.skipped },
            (Step::End, _) => Answer::Ready { blocks: None, skipped: cursor.skipped },
            (Step::Failed(error), _) => failed(error),
            (_, Some(Phase::Done(Some(error)))) => failed(error.clone()),
            _ => {
                self.register(&key, query, waiter, now);
                return Answer::Pending;
            }
        };
        self.remove_reader(&key);
        self.misses.remove(&key.account, &key);
        answer
    }

    /// The highest number of earlier misses among the pending reads whose loads `waiter` has started. Such a load has already
    /// been dropped, or its blocks have left the cache, before the client returned. So the caller should wait for it this
    /// time. Later callers that find the same load running are not told so, and an outage therefore delays few requests.
    pub fn earlier_misses(&self, waiter: &Arc<W>) -> u32 {
        if self.planted.has(PlantedBug::RepeatedLoadNotAwaited) {
            return 0;
        }
        let waiter = Arc::downgrade(waiter);
        let own = self.repeated.values().filter(|(starter, _)| starter.ptr_eq(&waiter));
        own.map(|(_, misses)| *misses).max().unwrap_or(0)
    }

    /// How long a reader keeps its place in the queue if no caller asks for it.
    pub fn idle_ms(&self) -> i64 {
        self.settings.expiry_ms.min(MAX_IDLE_MS)
    }

    /// Answers a query with [`Goal::Timestamp`]. Returns `None` while the timestamp is unknown, and then loads the index.
    pub fn find_timestamp(&mut self, query: &Query, now: MonotonicTime) -> Option<Timestamp> {
        let key = ReaderKey::of(query);
        if let Some((timestamp, used_at)) = self.timestamps.get_mut(&(key.chain, key.offset)) {
            *used_at = now;
            return Some(*timestamp);
        }
        let mut planner = Planner { items: &mut self.items, query, key_prefix: &self.settings.key_prefix, now };
        if let Step::Timestamp(timestamp) = planner.plan(&mut Cursor::at(key.offset)) {
            // Active consumers have a new offset each time, and must leave space for the groups that have stopped.
            if self.timestamps.len() < MAX_TIMESTAMPS / 2 {
                self.remember_timestamp(&key, timestamp, now);
            }
            return Some(timestamp);
        }
        // Most readers are left to consumers.
        if self.readers.len() < MAX_READERS / 4 && self.timestamps.len() < MAX_TIMESTAMPS {
            self.register(&key, query, None, now);
        }
        None
    }

    /// Records that a sequential reader has taken batches from the blocks that end at `end`, and reads ahead for it.
    pub fn consume(&mut self, query: &Query, end: Offset, taken: &RemoteBatches, now: MonotonicTime) {
        let class = if taken.next_offset < end { Class::Ahead } else { Class::Consumed };
        self.items.demote(blocks_key(query, end), class, now);
        self.ahead.advance(query, taken.next_offset, taken.records.len(), now);
    }

    /// Records that a caller no longer needs the blocks that end at `end`. Another reader's read-ahead is not affected.
    pub fn release(&mut self, query: &Query, end: Offset, now: MonotonicTime) {
        let key = blocks_key(query, end);
        if self.items.get(key).is_some_and(|item| item.class == Class::Needed) {
            self.items.demote(key, Class::Consumed, now);
        }
    }

    /// Records that a caller could not take any batch from the blocks that end at `end`.
    pub fn pass_over(&mut self, query: &Query, end: Offset) {
        self.items.pass_over(blocks_key(query, end));
    }

    /// Wakes `waiter` at the next sweep.
    pub fn defer(&mut self, waiter: Option<&Arc<W>>) {
        add_waiter(&mut self.deferred, waiter);
    }

    /// Reserves the memory for the next load, if one may start. Readers that wait go before read-ahead.
    pub fn start_load(&mut self, now: MonotonicTime) -> Option<Load> {
        let needed = self.turns.accounts().iter().find_map(|account| self.start_needed_load(account, now));
        needed.or_else(|| self.ahead.start_load(&mut self.items, |account| self.turns.first(account).is_some(), now))
    }

    /// Stores the result of a load. After [`RemoteError::Unavailable`] the load may start again at once, so the owner backs
    /// off before it reports that error. This also bounds the rate of requests to a store that is down.
    pub fn finish_load(&mut self, load: &Load, result: Result<Loaded, RemoteError>, now: MonotonicTime) {
        let item = load.item_key();
        let readers = self.loading.remove(&item).unwrap_or_default();
        let has_answer = !matches!(result, Err(RemoteError::Unavailable(_)));
        // The damage may be in other blocks than the ones that the readers need.
        let retries_single_blocks = matches!(
            (&result, &load.part),
            (Err(RemoteError::Damaged { .. }), LoadPart::Blocks(_, numbers)) if numbers.len() > 1
        );
        if result.is_ok() && item.kind != Kind::Blocks {
            self.ahead.mark_dirty(item.chain);
        }
        if has_answer && !retries_single_blocks {
            self.items.finish(item, result, !readers.is_empty(), now);
        } else {
            self.items.remove(item);
        }
        for key in readers {
            let reader = self.reader_mut(&key);
            if has_answer {
                reader.active_at = now;
            }
            if retries_single_blocks {
                reader.query.max_bytes = 0;
            }
            let step = self.plan(&key, now);
            self.take_step(&key, step, has_answer, now);
        }
    }

    /// Drops what has expired, and frees memory for readers that wait.
    pub fn sweep(&mut self, now: MonotonicTime) {
        let ReadSettings { expiry_ms, backoff_ms, .. } = self.settings;
        let idle_ms = self.idle_ms();
        // A reader whose load is running stays, so that it reaches its blocks however slow the store is.
        let expired = self.readers.iter().filter(|(_, reader)| {
            !matches!(reader.phase, Phase::Loading(_)) && now.millis_since(reader.active_at) >= idle_ms
        });
        for key in expired.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.remove_reader(&key);
        }
        self.items.expire(now, backoff_ms, idle_ms, expiry_ms);
        let blocked = self.readers.iter().filter(|(_, reader)| reader.blocks_request());
        let blocked: BTreeSet<_> = blocked.map(|(key, _)| &key.account).collect();
        self.items.revoke_protection(&self.turns.accounts(), &blocked, now);
        self.ahead.expire(now, idle_ms);
        self.timestamps.retain(|_, (_, used_at)| now.millis_since(*used_at) < TIMESTAMP_EXPIRY_MS);
        self.woken.append(&mut self.deferred);
    }

    /// Whether a sweep has nothing to do.
    pub fn is_idle(&self) -> bool {
        self.memory_bytes() == 0
            && self.readers.is_empty()
            && self.ahead.is_empty()
            && self.timestamps.is_empty()
            && self.deferred.is_empty()
    }

    /// Takes the waiters of the callers that should ask again.
    pub fn take_woken(&mut self) -> Vec<Weak<W>> {
        std::mem::take(&mut self.woken)
    }

    /// The memory that is used or reserved for lists, indexes and blocks.
    pub fn memory_bytes(&self) -> usize {
        self.items.total_bytes()
    }

    fn register(&mut self, key: &ReaderKey, query: &Query, waiter: Option<&Arc<W>>, now: MonotonicTime) {
        if !self.readers.contains_key(key) {
            let counts = &mut self.reader_counts;
            if counts.available_to(&key.account) == 0 && counts.used_by(&key.account) >= MIN_READERS {
                return self.defer(waiter);
            }
            counts.add(&key.account, 1);
        }
        let reader = self.readers.entry(key.clone()).or_insert_with(|| Reader {
            query: query.clone(),
            cursor: Cursor::at(key.offset),
            phase: Phase::Done(None),
            missing_bytes: 0,
            active_at: now,
            waiters: Vec::new(),
        });
        reader.query = Query { max_bytes: reader.query.max_bytes, ..query.clone() };
        reader.active_at = now;
        add_waiter(&mut reader.waiters, waiter);
        if matches!(reader.phase, Phase::Done(_)) {
            if let Some(waiter) = waiter.filter(|_| key.goal == Goal::Records) {
                let earlier = self.misses.add(&key.account, key);
                if earlier > 0 {
                    self.repeated.insert(key.clone(), (Arc::downgrade(waiter), earlier));
                }
            }
            let step = self.plan(key, now);
            self.take_step(key, step, false, now);
        }
    }

    /// Starts the load of an account's first reader. Later readers do not overtake it, or a large block would starve.
    fn start_needed_load(&mut self, account: &Account, now: MonotonicTime) -> Option<Load> {
        loop {
            let key = self.turns.first(account)?.clone();
            let reader = &self.readers[&key];
            if now.millis_since(reader.active_at) > self.idle_ms() {
                self.remove_reader(&key);
                continue;
            }
            if !self.items.admits(account, reader.missing_bytes) {
                return None;
            }
            match self.plan(&key, now) {
                Step::Load(mut load) if self.items.admits(account, load.memory_bytes()) => {
                    self.items.start(&mut load, account, now);
                    self.reader_mut(&key).missing_bytes = 0;
                    self.take_step(&key, Step::Wait(load.item_key()), false, now);
                    self.turns.end_turn(account);
                    return Some(load);
                }
                Step::Load(load) => {
                    self.reader_mut(&key).missing_bytes = load.memory_bytes();
                    return None;
                }
                step => self.take_step(&key, step, false, now),
            }
        }
    }

    fn plan(&mut self, key: &ReaderKey, now: MonotonicTime) -> Step {
        let Reader { query, cursor, .. } = self.readers.get_mut(key).expect("the reader is registered");
        Planner { items: &mut self.items, query, key_prefix: &self.settings.key_prefix, now }.plan(cursor)
    }

    /// Moves a reader into the phase for its next step.
    fn take_step(&mut self, key: &ReaderKey, step: Step, continues_turn: bool, now: MonotonicTime) {
        self.leave_phase(key);
        let phase = match step {
            Step::Load(_) => Phase::Queued(self.turns.push(&key.account, key.chain.key, key.clone(), continues_turn)),
            Step::Wait(item) => {
                self.loading.entry(item).or_default().insert(key.clone());
                Phase::Loading(item)
            }
            Step::Timestamp(timestamp) => {
                self.remember_timestamp(key, timestamp, now);
                return self.remove_reader(key);
            }
            // The caller finds these blocks without the cursor. It may never return, since dead letters ask for each
            // offset of a batch, and then take the batch once.
            Step::Blocks(..) if self.readers[key].cursor.offset == key.offset => return self.remove_reader(key),
            Step::Blocks(..) | Step::End => Phase::Done(None),
            Step::Failed(error) => Phase::Done(Some(error)),
        };
        let reader = self.readers.get_mut(key).expect("the reader is registered");
        if matches!(phase, Phase::Done(_)) {
            self.woken.append(&mut reader.waiters);
        }
        reader.phase = phase;
    }

    fn leave_phase(&mut self, key: &ReaderKey) {
        let Some(reader) = self.readers.get_mut(key) else { return };
        match std::mem::replace(&mut reader.phase, Phase::Done(None)) {
            Phase::Queued(ticket) => self.turns.remove(&key.account, ticket),
            Phase::Loading(item) => {
                if let Some(readers) = self.loading.get_mut(&item) {
                    readers.remove(key);
                }
            }
            Phase::Done(_) => {}
        }
    }

    /// Removes a reader, and wakes its remaining callers, so that none of them waits in vain.
    fn remove_reader(&mut self, key: &ReaderKey) {
        self.leave_phase(key);
        if let Some(reader) = self.readers.remove(key) {
            self.reader_counts.release(&key.account, 1);
            self.repeated.remove(key);
            self.woken.extend(reader.waiters);
        }
    }

    fn reader_mut(&mut self, key: &ReaderKey) -> &mut Reader<W> {
        self.readers.get_mut(key).expect("the reader is registered")
    }

    fn remember_timestamp(&mut self, key: &ReaderKey, timestamp: Timestamp, now: MonotonicTime) {
        if self.timestamps.len() < MAX_TIMESTAMPS {
            self.timestamps.insert((key.chain, key.offset), (timestamp, now));
        }
    }
}

fn blocks_key(query: &Query, end: Offset) -> ItemKey {
    ItemKey::new(query.chain(), Kind::Blocks, query.merges(), end)
}

/// Adds a waiter once, and drops those whose requests have ended. So the limit of waiting requests also bounds the list.
fn add_waiter<W>(waiters: &mut Vec<Weak<W>>, waiter: Option<&Arc<W>>) {
    if let Some(waiter) = waiter.map(Arc::downgrade)
        && !waiters.iter().rev().any(|other| other.ptr_eq(&waiter))
    {
        waiters.retain(|other| other.strong_count() > 0);
        waiters.push(waiter);
    }
}
