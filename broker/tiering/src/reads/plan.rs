// SPDX-License-Identifier: Apache-2.0
//! Finds a reader's next step on the way from the head through lists and an index to the blocks.
//!
//! The planner begins with the most specific item in the cache. So a reader only needs the item that it has loaded last,
//! and makes progress even if all others have been evicted.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use odradek_model::{MonotonicTime, ObjectEntry, Offset, Timestamp};

use super::items::Items;
use super::load::{Goal, ItemKey, Kind, Load, LoadPart, Loaded, Query};
use crate::blocks::Blocks;
use crate::error::RemoteError;
use crate::index::ObjectIndex;
use crate::keys::object_key;

/// How far a reader has come. The offsets that it has skipped are proven to contain nothing that it looks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor {
    pub(super) offset: Offset,
    /// No skipped record has a larger timestamp.
    pub(super) skipped: Timestamp,
    /// The object of the last planned load. The way continues from there even if the lists that led to it are evicted, but
    /// only while the head has this number of merges.
    object: Option<(ObjectEntry, u32)>,
}

impl Cursor {
    pub(super) fn at(offset: Offset) -> Self {
        Self { offset, skipped: -1, object: None }
    }
}

#[derive(Debug)]
pub(super) enum Step {
    Blocks(ItemKey, Arc<Blocks>),
    Timestamp(Timestamp),
    /// The cursor has reached the end of the query's offsets.
    End,
    Failed(RemoteError),
    /// The item is being loaded.
    Wait(ItemKey),
    Load(Load),
}

/// Either the next step, or offsets to skip.
type Progress = ControlFlow<Step, Cursor>;

pub(super) struct Planner<'a> {
    pub(super) items: &'a mut Items,
    pub(super) query: &'a Query,
    /// What precedes the key of an object in errors.
    pub(super) key_prefix: &'a str,
    pub(super) now: MonotonicTime,
}

impl Planner<'_> {
    /// Moves the cursor as far as the cache allows, and returns the step that follows.
    pub(super) fn plan(&mut self, cursor: &mut Cursor) -> Step {
        while cursor.offset < self.query.offsets.end {
            match self.inspect(cursor) {
                Break(step) => {
                    if let Step::Load(load) = &step {
                        cursor.object = Some((load.entry, load.merges));
                    }
                    return step;
                }
                Continue(next) => {
                    assert!(next.offset > cursor.offset, "a query ends at or below the tiered end");
                    (cursor.offset, cursor.skipped) = (next.offset, next.skipped.max(cursor.skipped));
                }
            }
        }
        Step::End
    }

    fn inspect(&mut self, cursor: &Cursor) -> Progress {
        let (objects, offset) = (self.query.objects(), cursor.offset);
        let known = cursor.object.filter(|(entry, merges)| offset < entry.name.end && *merges == objects.head.merges);
        let known = known.map_or(objects.head, |(entry, _)| entry);
        self.skip_if_older(objects.head.name.end, objects.max_timestamp)
            .or_else(|| self.inspect_cached(Kind::Blocks, offset))
            .or_else(|| self.inspect_cached(Kind::Index, offset))
            .unwrap_or_else(|| self.find_object(&known, offset))
    }

    /// Skips to `end` if the reader searches for a timestamp above `max_timestamp`.
    fn skip_if_older(&self, end: Offset, max_timestamp: Timestamp) -> Option<Progress> {
        matches!(self.query.goal, Goal::Search(wanted) if max_timestamp < wanted)
            .then_some(Continue(Cursor { skipped: max_timestamp, ..Cursor::at(end) }))
    }

    fn inspect_cached(&mut self, kind: Kind, offset: Offset) -> Option<Progress> {
        let nearest = self.items.above(self.query, kind, offset).next();
        let (key, item) = nearest.filter(|(_, item)| item.extent.base <= offset)?;
        if let Some(skip) = self.skip_if_older(key.end, item.extent.max_timestamp) {
            return Some(skip);
        }
        let needs_only_index = self.query.goal == Goal::Timestamp;
        let loaded = match &item.content {
            Some(Ok(loaded)) => loaded.clone(),
            _ if needs_only_index && kind == Kind::Blocks => return None,
            Some(Err(error)) => return Some(Break(Step::Failed(error.clone()))),
            None => return Some(Break(Step::Wait(key))),
        };
        self.items.touch(key, self.now);
        Some(match loaded {
            Loaded::Blocks(blocks) if needs_only_index => self.inspect_index(&blocks.index, offset),
            Loaded::Blocks(blocks) => Break(Step::Blocks(key, blocks)),
            Loaded::Index(index) => self.inspect_index(&index, offset),
            Loaded::Header(header) => Break(Step::Load(self.new_load(*header.entry(), LoadPart::LargeIndex(header)))),
            Loaded::List(_) => unreachable!("only the load of a list returns a list"),
        })
    }

    fn inspect_index(&mut self, index: &Arc<ObjectIndex>, offset: Offset) -> Progress {
        // Several loads have to fit into an account's allowance, even if the cache is small.
        let max_bytes = self.query.max_bytes.min(self.items.limit() / 8);
        let Some(mut numbers) = index.select(offset, max_bytes) else {
            return Continue(Cursor::at(index.entry.name.end));
        };
        let first = &index.blocks[numbers.start];
        if self.query.goal == Goal::Timestamp {
            return Break(Step::Timestamp(first.first_timestamp));
        }
        if let Some(skip) = self.skip_if_older(first.end, first.max_timestamp) {
            return skip;
        }
        if let Some(progress) = self.drop_overlapping_blocks(offset, first.end) {
            return progress;
        }
        // The load ends where the next cached blocks begin, so that no block is in memory twice.
        if let Some((_, next)) = self.items.above(self.query, Kind::Blocks, offset).next() {
            numbers.end = numbers.end.min(index.count_up_to(next.extent.base));
            if numbers.is_empty() {
                return Break(self.contradiction(&index.entry));
            }
        }
        Break(Step::Load(self.new_load(index.entry, LoadPart::Blocks(Arc::clone(index), numbers))))
    }

    /// Drops the cached blocks that begin inside the block from `offset` to `end`, if a merge has given them other boundaries.
    /// Returns a step instead if such blocks are still being loaded, or if they have hidden blocks that contain `offset`.
    fn drop_overlapping_blocks(&mut self, offset: Offset, end: Offset) -> Option<Progress> {
        loop {
            let (key, next) = self.items.above(self.query, Kind::Blocks, offset).next()?;
            if next.extent.base <= offset {
                return self.inspect_cached(Kind::Blocks, offset);
            } else if next.extent.base >= end || next.extent.merges == self.query.merges() {
                return None;
            } else if next.content.is_none() {
                return Some(Break(Step::Wait(key)));
            }
            self.items.remove(key);
        }
    }

    /// Looks for the object that contains `offset`, which is `known` or an earlier one.
    fn find_object(&mut self, known: &ObjectEntry, offset: Offset) -> Progress {
        let objects = self.query.objects();
        let contains_offset = |entry: &&ObjectEntry| (entry.name.base..entry.name.end).contains(&offset);
        if let Some(entry) = [&objects.oldest, known].into_iter().find(contains_offset) {
            return self.inspect_entry(entry, offset);
        }
        let cached = self.items.above(self.query, Kind::List, offset).find_map(|(key, item)| {
            let Some(Ok(Loaded::List(nearest))) = &item.content else { return None };
            Some((key, Arc::clone(nearest)))
        });
        let Some((key, nearest)) = cached.filter(|(key, _)| key.end <= known.name.base) else {
            return self.inspect_entry(known, offset);
        };
        let Some(group) = nearest.list.find(offset) else { return Break(Step::Failed(nearest.error.clone())) };
        // A list with a hole has to expire even while it is in use, since the lost objects may have been restored.
        if nearest.reaches(key.end) {
            self.items.touch(key, self.now);
        }
        self.skip_if_older(group.last.name.end, group.max_timestamp)
            .unwrap_or_else(|| self.inspect_entry(&group.last, offset))
    }

    /// Continues with an object that contains `offset`, or whose list leads there.
    fn inspect_entry(&self, entry: &ObjectEntry, offset: Offset) -> Progress {
        let part = if offset < entry.name.base {
            LoadPart::List
        } else if entry.record_bytes == 0 {
            return Continue(Cursor::at(entry.name.end));
        } else if let Some(skip) = self.skip_if_older(entry.name.end, entry.max_timestamp) {
            return skip;
        } else {
            LoadPart::Index
        };
        let load = self.new_load(*entry, part);
        Break(match self.items.get(load.item_key()).map(|item| &item.content) {
            None => Step::Load(load),
            Some(None) => Step::Wait(load.item_key()),
            Some(Some(Err(error))) => Step::Failed(error.clone()),
            Some(Some(Ok(_))) => self.contradiction(entry),
        })
    }

    fn new_load(&self, entry: ObjectEntry, part: LoadPart) -> Load {
        let (log_start, merges) = (self.query.state.log_start.0, self.query.merges());
        Load { chain: self.query.chain(), entry, part, log_start, merges }
    }

    /// Cached items overlap, which only forged footers can cause. Loading them again would never end.
    fn contradiction(&self, entry: &ObjectEntry) -> Step {
        Step::Failed(RemoteError::Damaged {
            key: format!("{}{}", self.key_prefix, object_key(self.query.key, &entry.name)),
            reason: "another object of the chain claims the same offsets".to_owned(),
        })
    }
}
