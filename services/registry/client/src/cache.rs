// SPDX-License-Identifier: Apache-2.0
//! Caches the schemas that records refer to, and remembers failed lookups.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_records::SchemaId;
use odradek_registry_formats::Schema;
use tokio::time::Instant;

use crate::error::Error;

/// What an entry takes besides its schema: the key, and the reason of a failure.
const ENTRY_BYTES: usize = 2048;
/// The schemas of one record stay, whatever their size.
const MIN_ENTRIES: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// Accounts may read different schemas.
    pub(crate) caller: Option<Arc<str>>,
    /// Selects the context of the id.
    pub(crate) subject: Arc<str>,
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
}

/// Evicts the least recently used entries.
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

impl<K: Clone + Ord, S> Cache<K, S> {
    pub(crate) fn get(&mut self, key: &K) -> Option<&Entry<S>> {
        let (used, entry) = self.entries.get_mut(key)?;
        self.uses += 1;
        *used = self.uses;
        Some(entry)
    }

    pub(crate) fn insert(&mut self, key: K, entry: Entry<S>, max_bytes: usize) {
        self.remove(&key);
        self.uses += 1;
        self.bytes += entry.bytes + ENTRY_BYTES;
        self.entries.insert(key, (self.uses, entry));
        while self.bytes > max_bytes
            && self.entries.len() > MIN_ENTRIES
            && let Some(oldest) = self.entries.iter().min_by_key(|(_, (used, _))| *used).map(|(key, _)| key.clone())
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &K) {
        self.bytes -= self.entries.remove(key).map_or(0, |(_, entry)| entry.bytes + ENTRY_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_ids_fill_neither_the_memory_nor_the_place_of_a_schema_in_use() {
        let key =
            |id| Key { caller: None, subject: "t-value".into(), part: 1, is_masked: false, id: SchemaId::Number(id) };
        let mut cache: Cache = Cache::default();
        for id in 1..100 {
            cache.insert(
                key(id),
                Entry { schema: Err(Error::Invalid(String::new())), bytes: 0, expires: Instant::now() },
                5 * ENTRY_BYTES,
            );
            assert!(cache.get(&key(1)).is_some());
        }
        assert_eq!(cache.entries.len(), 5);
    }
}
