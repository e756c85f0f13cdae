// SPDX-License-Identifier: Apache-2.0
//! A multiset that is cheap to clone. An index that counts its keys does not depend on the order in which records are
//! applied.

use std::borrow::Borrow;

use rpds::RedBlackTreeMapSync;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Counts<K: Ord>(RedBlackTreeMapSync<K, usize>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::new_sync())
    }
}

impl<K: Ord> Counts<K> {
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.0.get(key).copied().unwrap_or(0)
    }

    /// The number of distinct keys.
    pub(crate) fn len(&self) -> usize {
        self.0.size()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    /// The keys from `first` on, in ascending order.
    pub(crate) fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.0.range(first..).map(|(key, _)| key)
    }

    /// Counts the keys of a new value instead of those of the old one. Keys of both cost nothing if they are sorted.
    pub(crate) fn replace<T: Ord + Into<K>, I: IntoIterator<Item = T>>(&mut self, [old, new]: [Option<I>; 2]) {
        let mut old = old.into_iter().flatten().peekable();
        for key in new.into_iter().flatten() {
            while let Some(removed) = old.next_if(|removed| *removed < key) {
                self.remove(removed.into());
            }
            if old.next_if_eq(&key).is_none() {
                let key: K = key.into();
                let count = self.get(&key) + 1;
                self.0.insert_mut(key, count);
            }
        }
        old.for_each(|removed| self.remove(removed.into()));
    }

    fn remove(&mut self, key: K) {
        match self.get(&key).checked_sub(1).expect("the keys of the old value were counted") {
            0 => _ = self.0.remove_mut(&key),
            count => self.0.insert_mut(key, count),
        }
    }
}
