// SPDX-License-Identifier: Apache-2.0
//! Loads blocks and indexes before a sequential reader asks for them.
//!
//! Requests do not say which consumer they come from, so a *stream* is recognised by the offsets of its last read. The
//! next read begins at their end, or among them if the reader has used only a part, as queues and the REST proxy do. The
//! window is twice what the stream has consumed so far. A client that only peeks therefore causes few requests.
//!
//! A stream ends when its reader pauses, so a slow reader begins with a small window each time. The streams of an account
//! have equal shares of its allowance. Otherwise the first partitions of a consumer would take all of it, and the loads that
//! its other partitions need would evict their blocks.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Account, Allowances, MonotonicTime, Offset};

use super::items::Items;
use super::load::{ChainId, Kind, Load, Query};
use super::plan::{Cursor, Planner, Step};

/// A full window of 32 MiB takes 16 parallel requests of this size.
const MAX_LOAD_BYTES: usize = 2 << 20;
/// A window spans at most this number of loads, which bounds the work for each read if the objects are tiny.
const MAX_WINDOW_LOADS: usize = 64;
/// Four times the number of blocks of 256 KiB that fit into the largest cache. Further readers get no read-ahead.
const MAX_STREAMS: usize = 2048;

type StreamKey = (ChainId, Offset, Account);

#[derive(Debug)]
struct Stream {
    /// The read that is expected next.
    query: Query,
    window_bytes: usize,
    /// Whether the last read has continued an earlier one, which shows that the reader returns soon.
    is_quick: bool,
    /// The offset at which the last read began.
    read_from: Offset,
    read_at: MonotonicTime,
    /// The loads since that read. Without a bound, footers that evict each other would be loaded again and again.
    loads: usize,
}

/// The sequential readers of a broker.
#[derive(Debug)]
pub(super) struct ReadAhead {
    max_window_bytes: usize,
    streams: BTreeMap<StreamKey, Stream>,
    counts: Allowances<Account>,
    /// The streams whose windows may contain something to load.
    dirty: BTreeSet<StreamKey>,
}

impl ReadAhead {
    pub(super) fn new(max_window_bytes: usize) -> Self {
        Self {
            max_window_bytes,
            streams: BTreeMap::new(),
            counts: Allowances::new(MAX_STREAMS),
            dirty: BTreeSet::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Moves a stream to `next_offset`, after its reader has consumed `bytes`.
    pub(super) fn advance(&mut self, query: &Query, next_offset: Offset, bytes: usize, now: MonotonicTime) {
        let key = |offset| (query.chain(), offset, query.account.clone());
        let read_from = query.offsets.start;
        let continued = self.find_continued(query);
        let (reached, is_quick) = (continued.unwrap_or(read_from), continued.is_some());
        let growth = if next_offset > reached { 2 * bytes } else { 0 };
        let grown = self.remove(&key(reached)).saturating_add(growth);
        let next_offset = next_offset.max(reached);
        // Another stream of the account may be at that offset already.
        let window_bytes = grown.max(self.remove(&key(next_offset))).min(self.max_window_bytes);
        if window_bytes > 0 && self.counts.try_take(&query.account, 1).is_ok() {
            let (offsets, max_bytes) = (next_offset..query.offsets.end, window_bytes.min(MAX_LOAD_BYTES));
            let query = Query { offsets, max_bytes, ..query.clone() };
            let stream = Stream { query, window_bytes, is_quick, read_from, read_at: now, loads: 0 };
            self.streams.insert(key(next_offset), stream);
            self.dirty.insert(key(next_offset));
        }
    }

    /// Lets the streams of a chain continue after one of its footers was loaded.
    pub(super) fn mark_dirty(&mut self, chain: ChainId) {
        let streams = self.streams.range((chain, Offset::MIN, Account::COMMON)..).map(|(key, _)| key);
        self.dirty.extend(streams.take_while(|key| key.0 == chain).cloned());
    }

    /// Starts one load. An account gets none while one of its readers `is_waiting` for memory.
    pub(super) fn start_load(
        &mut self,
        items: &mut Items,
        is_waiting: impl Fn(&Account) -> bool,
        now: MonotonicTime,
    ) -> Option<Load> {
        while let Some(key) = self.dirty.first() {
            let stream = self.streams.get_mut(key).expect("a dirty stream exists");
            let share_bytes = items.allowance_ahead(&key.2) / self.counts.used_by(&key.2);
            if stream.loads < MAX_WINDOW_LOADS
                && !is_waiting(&stream.query.account)
                && let Some(mut load) = stream.find_load(items, share_bytes, now)
            {
                items.start(&mut load, &stream.query.account, now);
                stream.loads += 1;
                return Some(load);
            }
            self.dirty.pop_first();
        }
        None
    }

    pub(super) fn expire(&mut self, now: MonotonicTime, idle_ms: i64) {
        for (key, stream) in self.streams.extract_if(.., |_, stream| now.millis_since(stream.read_at) >= idle_ms) {
            self.dirty.remove(&key);
            self.counts.release(&stream.query.account, 1);
        }
    }

    /// The offset of the stream that a read continues or repeats.
    fn find_continued(&self, query: &Query) -> Option<Offset> {
        let (chain, offset) = (query.chain(), query.offsets.start);
        let later = self.streams.range((chain, offset, query.account.clone())..);
        let (key, stream) = later.take_while(|(key, _)| key.0 == chain).find(|(key, _)| key.2 == query.account)?;
        (stream.read_from <= offset).then_some(key.1)
    }

    /// Removes a stream, and returns its window, or 0 if there is no such stream.
    fn remove(&mut self, key: &StreamKey) -> usize {
        let Some(stream) = self.streams.remove(key) else { return 0 };
        self.dirty.remove(key);
        self.counts.release(&stream.query.account, 1);
        stream.window_bytes
    }
}

impl Stream {
    /// The first load within the window that may start. Also keeps the loaded part of the window from expiring. The
    /// stream's blocks take at most `share_bytes`, or one block.
    fn find_load(&self, items: &mut Items, share_bytes: usize, now: MonotonicTime) -> Option<Load> {
        let query = &Query { max_bytes: self.query.max_bytes.min(share_bytes), ..self.query.clone() };
        let mut cursor = Cursor::at(query.offsets.start);
        let (mut covered_bytes, mut held_bytes, mut is_full) = (0, 0, false);
        for _ in 0..MAX_WINDOW_LOADS {
            let step = Planner { items, query, key_prefix: "", now }.plan(&mut cursor);
            match step {
                Step::Blocks(key, _) | Step::Wait(key) if key.kind != Kind::List => {
                    let extent = items.get(key)?.extent;
                    // Blocks that the reader is in the middle of do not count, unlike a whole object whose index is missing.
                    if extent.base >= query.offsets.start || key.kind == Kind::Index {
                        covered_bytes += extent.record_bytes;
                    }
                    if key.kind == Kind::Blocks {
                        held_bytes += extent.record_bytes;
                    }
                    cursor.offset = key.end;
                }
                Step::Load(load) => {
                    let is_admitted = (held_bytes == 0 || held_bytes + load.batch_bytes() <= share_bytes)
                        && items.admits_ahead(&query.account, load.memory_bytes(), self.is_quick);
                    if load.item_key().kind != Kind::Blocks || (is_admitted && !is_full) {
                        return is_admitted.then_some(load);
                    }
                    if is_full {
                        return None;
                    }
                    // The blocks have to wait for memory, but the index of the next object may still fit.
                    (cursor.offset, is_full) = (load.entry.name.end, true);
                }
                _ => return None,
            }
            if covered_bytes >= self.window_bytes {
                break;
            }
        }
        None
    }
}
