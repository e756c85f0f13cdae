// SPDX-License-Identifier: Apache-2.0
//! A table that counts the repetitions of events, of which each holder has an allowance.
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use odradek_model::{AllowanceHolder, Allowances, Timestamp};

use crate::event::{EventType, Fields};

/// The memory of an entry beside its key and its fields: the entry itself, its place in two collections, and the headers of two
/// allocations.
const ENTRY_BYTES: usize = 160;

/// The repetitions of one event since its last line.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) kind: EventType,
    /// The fields that all repetitions share.
    pub(crate) fields: Fields,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// When the last line was queued.
    pub(crate) since_ms: Timestamp,
}

impl Summary {
    /// The fields of a line for the repetitions.
    pub(crate) fn line(&self) -> Fields {
        let counted = self.fields.clone().number("count", self.count);
        let counted = if self.bytes > 0 { counted.number("bytes", self.bytes) } else { counted };
        counted.time("since", self.since_ms)
    }

    /// The memory of an entry with this key.
    pub(crate) fn size(&self, key: &[u8]) -> usize {
        ENTRY_BYTES + key.len() + self.fields.as_str().len()
    }
}

#[derive(Debug)]
pub(crate) struct Summaries<K> {
    entries: BTreeMap<Arc<[u8]>, Summary>,
    /// The keys of each holder, the oldest first. No list is empty.
    keys: BTreeMap<K, VecDeque<Arc<[u8]>>>,
    pub(crate) memory: Allowances<K>,
}

impl<K: AllowanceHolder> Summaries<K> {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { entries: BTreeMap::new(), keys: BTreeMap::new(), memory: Allowances::new(max_bytes) }
    }

    /// Counts a repetition. Returns false if the table has no such entry.
    pub(crate) fn count(&mut self, key: &[u8], bytes: u64) -> bool {
        let Some(summary) = self.entries.get_mut(key) else { return false };
        summary.count += 1;
        summary.bytes += bytes;
        true
    }

    /// Adds an entry whose key is new. Gives it back if it exceeds the holder's allowance.
    pub(crate) fn insert(&mut self, holder: &K, key: &[u8], summary: Summary) -> Result<(), Summary> {
        if self.memory.try_take(holder, summary.size(key)).is_err() {
            return Err(summary);
        }
        let key = Arc::<[u8]>::from(key);
        self.keys.entry(holder.clone()).or_default().push_back(Arc::clone(&key));
        assert!(self.entries.insert(key, summary).is_none(), "the caller has tried to count it");
        Ok(())
    }

    pub(crate) fn remove_oldest(&mut self, holder: &K) -> Option<Summary> {
        let keys = self.keys.get_mut(holder)?;
        let key = keys.pop_front()?;
        if keys.is_empty() {
            self.keys.remove(holder);
        }
        let summary = self.entries.remove(&key).expect("each listed key has an entry");
        self.memory.release(holder, summary.size(&key));
        Some(summary)
    }

    /// Removes the entries without repetitions, and passes the others to `report`. An entry keeps its counts for the next time
    /// if `report` returns false.
    pub(crate) fn report_all(&mut self, now_ms: Timestamp, mut report: impl FnMut(&K, &Summary) -> bool) {
        let Self { entries, keys, memory } = self;
        keys.retain(|holder, keys| {
            keys.retain(|key| {
                let summary = entries.get_mut(key).expect("each listed key has an entry");
                if summary.count == 0 {
                    memory.release(holder, summary.size(key));
                    entries.remove(key);
                    return false;
                }
                if report(holder, summary) {
                    (summary.count, summary.bytes, summary.since_ms) = (0, 0, now_ms);
                }
                true
            });
            !keys.is_empty()
        });
    }
}
