// SPDX-License-Identifier: Apache-2.0
//! Remembers the [fallbacks](crate::fallback) that a broker has found or uploaded, so that reads need no further listing.
use std::collections::VecDeque;

use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::reads::ChainId;
use odradek_tiering::substitute::is_substitute;
use parking_lot::Mutex;

/// The fallbacks that a broker remembers, in about 150 kB. They stand for 16 GiB of records, and a listing finds the others again.
const MAX_KNOWN: usize = 1024;

/// The fallbacks with their chains, oldest first.
#[derive(Debug, Default)]
pub(crate) struct KnownFallbacks(Mutex<VecDeque<(ChainId, ObjectEntry)>>);

impl KnownFallbacks {
    /// The newest fallback that contains `offset`.
    pub(crate) fn get(&self, key: TopicIdPartition, state: &BucketState, offset: Offset) -> Option<ObjectEntry> {
        let chain = ChainId::of(key, state.objects.as_ref()?);
        let known = self.0.lock();
        known.iter().rev().find(|(id, entry)| *id == chain && contains(&entry.name, offset)).map(|(_, entry)| *entry)
    }

    pub(crate) fn insert(&self, key: TopicIdPartition, state: &BucketState, entry: ObjectEntry) {
        let Some(objects) = &state.objects else { return };
        self.remove(&entry.name);
        let mut known = self.0.lock();
        if known.len() == MAX_KNOWN {
            known.pop_front();
        }
        known.push_back((ChainId::of(key, objects), entry));
    }

    pub(crate) fn remove(&self, name: &ObjectName) {
        self.0.lock().retain(|(_, entry)| entry.name != *name);
    }

    /// Whether substitutes contain all offsets of this object.
    pub(crate) fn replace_all_of(&self, key: TopicIdPartition, name: &ObjectName) -> bool {
        let known = self.0.lock();
        let names = known.iter().filter(|(chain, _)| chain.partition() == key).map(|(_, entry)| entry.name);
        let mut substitutes: Vec<_> =
            names.filter(|other| is_substitute(other) && other.generation == name.generation).collect();
        substitutes.sort_unstable();
        substitutes.iter().fold(name.base, |next, other| if contains(other, next) { other.end } else { next })
            >= name.end
    }
}

/// Whether the offset lies within the object.
pub(crate) fn contains(name: &ObjectName, offset: Offset) -> bool {
    (name.base..name.end).contains(&offset)
}
