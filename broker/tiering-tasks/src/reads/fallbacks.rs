// SPDX-License-Identifier: Apache-2.0
//! Lets reads continue in a [fallback](crate::fallback) where the chain is unreadable.
//!
//! The cache knows nothing about fallbacks. It reads each of them like a chain that consists of one object.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{BucketState, MonotonicTime, Offset, Timestamp};
use odradek_platform::task_set::TaskSet;
use odradek_tiering::reads::{Answer, ChainId, Query};
use tokio::sync::Notify;

use super::{BACKOFF_SETTING, RemoteReads};
use crate::fallback;

/// The offsets whose searches are remembered. Only a failing store leads to searches, and without a place a read returns its error.
const MAX_SEARCHES: usize = 256;
/// Each search has one request in flight.
const MAX_RUNNING_SEARCHES: usize = 4;
/// A search takes about ten requests, so a fruitless one is repeated after this number of back-offs.
const BACKOFFS_BETWEEN_SEARCHES: i64 = 10;

pub(super) type SearchKey = (ChainId, Offset);

#[derive(Debug)]
enum Phase {
    Wanted(Arc<BucketState>),
    Running,
    Ended,
}

#[derive(Debug)]
struct Search {
    phase: Phase,
    /// When the search last ended without a fallback.
    failed_at: Option<MonotonicTime>,
}

/// The searches for the offsets at which reads have failed.
#[derive(Debug, Default)]
pub(super) struct Searches(BTreeMap<SearchKey, Search>);

impl Searches {
    /// Asks for a search. Returns whether the reader should wait for it, which it does only the first time.
    fn request(&mut self, query: &Query, offset: Offset, pause_ms: i64, now: MonotonicTime) -> bool {
        let key = (query.chain(), offset);
        if self.0.len() >= MAX_SEARCHES && !self.0.contains_key(&key) {
            let ended = self.0.iter().filter(|(_, search)| matches!(search.phase, Phase::Ended));
            let Some(oldest) = ended.min_by_key(|(_, search)| search.failed_at).map(|(key, _)| *key) else {
                return false;
            };
            self.0.remove(&oldest);
        }
        let search = self.0.entry(key).or_insert(Search { phase: Phase::Ended, failed_at: None });
        if matches!(search.phase, Phase::Ended) && search.failed_at.is_none_or(|at| now.millis_since(at) >= pause_ms) {
            search.phase = Phase::Wanted(Arc::clone(&query.state));
        }
        search.failed_at.is_none()
    }

    fn start_next(&mut self) -> Option<(SearchKey, Arc<BucketState>)> {
        if self.0.values().filter(|search| matches!(search.phase, Phase::Running)).count() >= MAX_RUNNING_SEARCHES {
            return None;
        }
        let wanted = self.0.iter_mut().filter(|(_, search)| matches!(search.phase, Phase::Wanted(_)));
        let (key, search) = wanted.min_by_key(|(_, search)| search.failed_at)?;
        let Phase::Wanted(state) = std::mem::replace(&mut search.phase, Phase::Running) else { return None };
        Some((*key, state))
    }

    pub(super) fn finish(&mut self, key: SearchKey, is_found: bool, now: MonotonicTime) {
        if is_found {
            self.0.remove(&key);
        } else {
            self.0.insert(key, Search { phase: Phase::Ended, failed_at: Some(now) });
        }
    }
}

impl RemoteReads {
    /// Like [`odradek_tiering::reads::ReadCache::find`], but also returns the query that the cache has answered. Moves `query`
    /// past the offsets that contain nothing for it, and raises `largest` to an upper bound of their timestamps.
    pub(super) fn find(
        &self,
        query: &mut Query,
        largest: &mut Timestamp,
        wake: Option<&Arc<Notify>>,
    ) -> (Query, Answer) {
        let known = &self.parts.bucket.fallbacks;
        loop {
            let fallback = known.get(query.key, &query.state, query.offsets.start);
            let asked = fallback.map_or_else(|| query.clone(), |entry| query.within(entry));
            let answer = self.change_cache(|cache, now| cache.find(&asked, wake, now));
            let (next, skipped) = match (&answer, fallback) {
                (Answer::Ready { blocks: None, skipped }, _) if asked.offsets.end < query.offsets.end => {
                    (asked.offsets.end, *skipped)
                }
                // The chain may be readable again, or a search may find another fallback for that offset.
                (Answer::Failed(failure), Some(entry)) => {
                    known.remove(&entry.name);
                    (failure.offset, failure.skipped)
                }
                (Answer::Failed(failure), None) if known.get(query.key, &query.state, failure.offset).is_some() => {
                    (failure.offset, failure.skipped)
                }
                (Answer::Failed(failure), None) if self.request_search(query, failure.offset) => {
                    self.change_cache(|cache, _| cache.defer(wake));
                    return (asked, Answer::Pending);
                }
                _ => return (asked, answer),
            };
            (query.offsets.start, *largest) = (next, skipped.max(*largest));
        }
    }

    fn request_search(&self, query: &Query, offset: Offset) -> bool {
        let pause_ms = self.parts.settings.number(BACKOFF_SETTING).saturating_mul(BACKOFFS_BETWEEN_SEARCHES);
        let should_wait = self.searches.lock().request(query, offset, pause_ms, self.parts.clock.monotonic());
        self.changed.notify_one();
        should_wait
    }

    /// A search that fails because of the store counts as fruitless, since the chain is known to be unreadable.
    pub(super) fn start_searches(&self, running: &mut TaskSet<(SearchKey, bool)>) {
        loop {
            let Some((key @ (chain, offset), state)) = self.searches.lock().start_next() else { return };
            let bucket = Arc::clone(&self.parts.bucket);
            let _runtime = self.parts.runtime.enter();
            running.spawn(async move {
                let found = Box::pin(fallback::find(&bucket, chain.partition(), &state, offset)).await;
                (key, matches!(found, Ok(Some(_))))
            });
        }
    }
}
