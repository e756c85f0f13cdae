// SPDX-License-Identifier: Apache-2.0
//! Caches the schemas that records refer to, and remembers failed lookups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_records::SchemaId;
use odradek_registry_formats::Schema;
use tokio::time::Instant;

use crate::error::Error;

/// What an entry takes besides its schema: the key, and the reason of a failure.
const ENTRY_BYTES: usize = 2048;
/// The schemas of one record stay, whatever their size.
const MIN_ENTRIES: usize = 2;
/// An entry in use is renewed when it expires. One that expired this long ago, the time of several lookups, is not in use.
const UNUSED_AGE: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// Accounts may read different schemas.
    pub(crate) caller: Option<Arc<str>>,
    /// Selects the context of the id.
    pub(crate) subject: Arc<str>,
    /// The subject of the topic that the headers of a dead letter name.
    pub(crate) source: Option<Arc<str>>,
    /// The index of the `RecordPart` that names the schema.
    pub(crate) part: usize,
    /// Whether a mask relies on the names of the fields.
    pub(crate) is_masked: bool,
    pub(crate) id: SchemaId,
}

#[derive(Debug)]
pub(crate) struct Entry<S = Schema> {
    pub(crate) schema: Result<Arc<S>, Error>,
    /// The estimated memory of the schema.
    pub(crate) bytes: usize,
    /// When the registry is asked again. The entry stays in use until it is replaced.
    pub(crate) expires: Instant,
    /// When the lookup began.
    pub(crate) requested: Instant,
}

impl Entry {
    /// Whether the registry rejected the id before a record was received. The id may have been registered in between.
    pub(crate) fn was_rejected_before(&self, received: Instant) -> bool {
        matches!(self.schema, Err(Error::Refused { status: 403 | 404, .. })) && self.requested < received
    }
}

/// A key whose entry belongs to one account.
pub(crate) trait AccountKey: Clone + Ord {
    /// `None` for the account of the process.
    fn account(&self) -> Option<&str>;
}

impl AccountKey for Key {
    fn account(&self) -> Option<&str> {
        self.caller.as_deref()
    }
}

impl<T: Clone + Ord> AccountKey for (Option<String>, T) {
    fn account(&self) -> Option<&str> {
        self.0.as_deref()
    }
}

/// Evicts unused entries first, and then the least recently used entries of the account that holds the most bytes.
#[derive(Debug)]
pub(crate) struct Cache<K = Key, S = Schema> {
    /// Each with the value of `uses` at its last use.
    entries: BTreeMap<K, (u64, Entry<S>)>,
    uses: u64,
    bytes: usize,
}

impl<K, S> Default for Cache<K, S> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), uses: 0, bytes: 0 }
    }
}

impl<K: AccountKey, S> Cache<K, S> {
    pub(crate) fn get(&mut self, key: &K) -> Option<&Entry<S>> {
        let (used, entry) = self.entries.get_mut(key)?;
        self.uses += 1;
        *used = self.uses;
        Some(entry)
    }

    /// Keeps a known schema in use without a lookup until at least this time.
    pub(crate) fn prolong(&mut self, key: &K, expires: Instant) {
        if let Some((_, entry)) = self.entries.get_mut(key).filter(|(_, entry)| entry.schema.is_ok()) {
            entry.expires = entry.expires.max(expires);
        }
    }

    pub(crate) fn insert(&mut self, key: K, entry: Entry<S>, max_bytes: usize) {
        self.remove(&key);
        self.uses += 1;
        self.bytes += entry.bytes + ENTRY_BYTES;
        self.entries.insert(key, (self.uses, entry));
        while self.bytes > max_bytes
            && let Some(evicted) = self.choose_evicted()
        {
            self.remove(&evicted);
        }
    }

    /// Never one of the [`MIN_ENTRIES`] most recently used entries.
    fn choose_evicted(&self) -> Option<K> {
        let candidates = self.entries.len().checked_sub(MIN_ENTRIES)?;
        let (mut bytes, mut by_use) = (BTreeMap::<Option<&str>, usize>::new(), Vec::new());
        for (key, (used, entry)) in &self.entries {
            *bytes.entry(key.account()).or_default() += entry.bytes + ENTRY_BYTES;
            by_use.push((*used, entry.expires, key));
        }
        by_use.select_nth_unstable_by_key(candidates, |(used, ..)| *used);
        let now = Instant::now();
        let older = by_use.into_iter().take(candidates);
        let evicted = older
            .max_by_key(|&(used, expires, key)| (expires + UNUSED_AGE < now, bytes[&key.account()], Reverse(used)));
        evicted.map(|(.., key)| key.clone())
    }

    fn remove(&mut self, key: &K) {
        self.bytes -= self.entries.remove(key).map_or(0, |(_, entry)| entry.bytes + ENTRY_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_that_floods_the_cache_evicts_its_own_entries() {
        let key = |account: &str, id: i32| (Some(account.to_owned()), id);
        let mut cache: Cache<(Option<String>, i32), ()> = Cache::default();
        for id in 0..100 {
            let entry =
                Entry { schema: Ok(Arc::new(())), bytes: 0, expires: Instant::now(), requested: Instant::now() };
            cache.insert(key(if id == 0 { "alice" } else { "mallory" }, id), entry, 5 * ENTRY_BYTES);
        }
        assert!(cache.entries.len() == 5 && cache.get(&key("alice", 0)).is_some());
    }

    #[test]
    fn unknown_ids_fill_neither_the_memory_nor_the_place_of_a_schema_in_use() {
        let key = |id| Key {
            caller: None,
            subject: "t-value".into(),
            source: None,
            part: 1,
            is_masked: false,
            id: SchemaId::Number(id),
        };
        let mut cache: Cache = Cache::default();
        for id in 1..100 {
            cache.insert(
                key(id),
                Entry {
                    schema: Err(Error::Invalid(String::new())),
                    bytes: 0,
                    expires: Instant::now(),
                    requested: Instant::now(),
                },
                5 * ENTRY_BYTES,
            );
            assert!(cache.get(&key(1)).is_some());
        }
        assert_eq!(cache.entries.len(), 5);
    }
}
