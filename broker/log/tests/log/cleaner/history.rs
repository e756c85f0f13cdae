// SPDX-License-Identifier: Apache-2.0
//! All records that were ever appended, and what a compacted log must still have of them.

use std::collections::BTreeMap;

use odradek_log::LogReader;
use odradek_model::Offset;

use crate::cleaner::passes::{Key, Value, records};

/// Key and value of each record, by offset.
#[derive(Debug, Default, Clone)]
pub(crate) struct History(pub(crate) Vec<(Key, Value)>);

impl History {
    /// The last value of each key, from `start` up to `end`.
    fn latest(records: impl Iterator<Item = (Key, Value)>) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut latest = BTreeMap::new();
        for (key, value) in records {
            match (key, value) {
                (Some(key), Some(value)) => drop(latest.insert(key, value)),
                (Some(key), None) => drop(latest.remove(&key)),
                (None, _) => {}
            }
        }
        latest
    }

    /// The log has only appended records, unchanged, in order, and the last value of each key. `first_dirty` is the end
    /// of the cleaned part, where each key occurs once.
    pub(crate) fn check(&self, reader: &LogReader, first_dirty: Offset, what: &str) {
        let found = records(reader);
        assert!(found.is_sorted_by(|a, b| a.0 < b.0), "{what}: offsets rise");
        for (offset, key, value) in &found {
            assert_eq!(self.0.get(*offset as usize), Some(&(key.clone(), value.clone())), "{what}: offset {offset}");
        }
        let end = reader.log_end_offset() as usize;
        let expected = Self::latest(self.0[..end].iter().cloned());
        assert_eq!(Self::latest(found.iter().map(|(_, key, value)| (key.clone(), value.clone()))), expected, "{what}");
        let mut keys = BTreeMap::new();
        for (offset, key, _) in found.iter().take_while(|(offset, ..)| *offset < first_dirty) {
            assert_eq!(keys.insert(key, offset), None, "{what}: {key:?} occurs twice below {first_dirty}");
        }
    }
}
