// SPDX-License-Identifier: Apache-2.0
//! A map from each key to its last offset, in a fixed amount of memory (`SkimpyOffsetMap` in Kafka). It stores a
//! 128-bit hash instead of the key itself.
//!
//! If two keys had the same hash, compaction would lose a record. The map therefore uses a keyed hash, SipHash with two
//! secrets, so that clients cannot construct colliding keys. The probability of an accidental collision among a billion
//! keys is 10^-21.

use odradek_model::Offset;
use std::hash::{DefaultHasher, Hasher};

/// Bytes for each slot: hash and offset.
const SLOT_BYTES: usize = size_of::<Slot>();

/// The two halves of the hash, and the offset + 1. All zeros is an empty slot; the allocator returns untouched pages
/// for it.
type Slot = [u64; 3];

/// An open-addressing hash table with linear probing.
#[derive(Debug)]
pub(crate) struct OffsetMap {
    slots: Vec<Slot>,
    len: usize,
    len_max: usize,
    hashers: [DefaultHasher; 2],
}

impl OffsetMap {
    /// A map of at most `bytes_max` bytes, and not larger than `keys_max` keys need. Holds at least one key.
    pub(crate) fn new(bytes_max: usize, keys_max: u64, secret: [u64; 2]) -> Self {
        // At most 4 of 5 slots are used: an unsuccessful search then probes 13 slots on average.
        let wanted = usize::try_from(keys_max).unwrap_or(usize::MAX).saturating_add(1).saturating_mul(5) / 4 + 1;
        let slots = wanted.min(bytes_max / SLOT_BYTES).max(2);
        let hashers = secret.map(|secret| {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(secret);
            hasher
        });
        Self { slots: vec![[0; 3]; slots], len: 0, len_max: slots * 4 / 5, hashers }
    }

    /// Stores the offset of a key, which must be higher than its previous one. Returns false if the map is full.
    pub(crate) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let hash = self.hash(key);
        let at = self.find(hash);
        if self.slots[at][2] == 0 {
            if self.len == self.len_max {
                return false;
            }
            self.len += 1;
        }
        self.slots[at] = [hash[0], hash[1], offset as u64 + 1];
        true
    }

    /// The last offset of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let slot = self.slots[self.find(self.hash(key))];
        (slot[2] != 0).then(|| (slot[2] - 1) as Offset)
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        self.hashers.clone().map(|mut hasher| {
            hasher.write(key);
            hasher.finish()
        })
    }

    /// The slot with this hash, or the empty one where it belongs. There always is an empty slot.
    fn find(&self, hash: [u64; 2]) -> usize {
        let mut at = ((u128::from(hash[0]) * self.slots.len() as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[at];
            if slot[2] == 0 || slot[..2] == hash {
                return at;
            }
            at = (at + 1) % self.slots.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn returns_the_last_offset_of_each_key_until_it_is_full() {
        for keys in [1, 2, 3, 10, 1000] {
            let mut map = OffsetMap::new(1 << 20, keys, [1, 2]);
            let mut model = BTreeMap::new();
            for offset in 0..3 * keys as Offset {
                let key = (offset * 7 % keys as Offset).to_be_bytes();
                assert!(map.insert(&key, offset), "{keys} keys fit");
                model.insert(key, offset);
            }
            for (key, offset) in &model {
                assert_eq!(map.get(key), Some(*offset));
            }
            assert_eq!(map.get(b"other"), None);
        }
    }

    #[test]
    fn memory_is_limited() {
        let mut map = OffsetMap::new(240, u64::MAX, [1, 2]);
        let inserted = (0..100).take_while(|offset: &i64| map.insert(&offset.to_be_bytes(), *offset)).count();
        assert_eq!((map.slots.len(), inserted), (10, 8));
        assert!(map.insert(&5i64.to_be_bytes(), 200), "a known key needs no space");
        assert_eq!((map.get(&5i64.to_be_bytes()), map.get(b"unknown")), (Some(200), None));
        let mut smallest = OffsetMap::new(0, 0, [1, 2]);
        assert!(smallest.insert(b"a", 0) && !smallest.insert(b"b", 1));
    }
}
