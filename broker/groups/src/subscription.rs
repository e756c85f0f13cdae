// SPDX-License-Identifier: Apache-2.0
//! The set of topics that the consumers of a group subscribe to. It takes about as much memory as the consumers'
//! metadata, whereas a set of strings would take ten times as much for short names.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use odradek_coordinator::RecordReader;

/// More topics than the metadata of a cluster can have.
const MAX_TOPICS: usize = 150_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subscription {
    /// The sorted names, without separators.
    names: Box<str>,
    /// The end of each name.
    ends: Box<[u32]>,
}

impl Subscription {
    /// The topics of each `ConsumerProtocolSubscription`: all its versions begin with the version and the topics. `None` if
    /// one is malformed, or if there are too many topics.
    pub(crate) fn of_members(metadata: &[Bytes]) -> Option<Self> {
        let mut topics = BTreeSet::new();
        for metadata in metadata {
            let mut reader = RecordReader::new("subscription", metadata);
            if reader.i16().ok()? < 0 {
                return None;
            }
            for _ in 0..reader.count(false).ok()? {
                topics.insert(reader.text(false).ok()?);
                if topics.len() > MAX_TOPICS {
                    return None;
                }
            }
        }
        Some(Self::new(topics))
    }

    pub(crate) fn new(topics: BTreeSet<&str>) -> Self {
        let (mut names, mut ends) = (String::new(), Vec::with_capacity(topics.len()));
        for topic in topics {
            names.push_str(topic);
            ends.push(u32::try_from(names.len()).expect("requests and records are far below 4 GiB"));
        }
        Self { names: names.into(), ends: ends.into() }
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// In ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|index| &self.names[self.range(index)])
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        let mut candidates = 0..self.ends.len();
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            match self.names[self.range(middle)].cmp(topic) {
                std::cmp::Ordering::Less => candidates.start = middle + 1,
                std::cmp::Ordering::Equal => return true,
                std::cmp::Ordering::Greater => candidates.end = middle,
            }
        }
        false
    }

    /// Its memory.
    pub(crate) fn bytes(&self) -> usize {
        self.names.len() + size_of_val(&*self.ends)
    }

    fn range(&self, index: usize) -> Range<usize> {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        start as usize..self.ends[index] as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_takes_its_name_and_four_bytes() {
        let members = [&b"\0\0\0\0\0\x02\0\x01c\0\x02ab"[..], &b"\0\0\0\0\0\x02\0\x01c\0\x01a"[..]];
        let subscription = Subscription::of_members(&members.map(Bytes::from_static)).expect("they are valid");
        let found = ["", "a", "ab", "b", "c", "d"].map(|topic| subscription.contains(topic));
        assert_eq!((found, subscription.bytes()), ([false, true, true, false, true, false], 16));
    }
}
