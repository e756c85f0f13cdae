// SPDX-License-Identifier: Apache-2.0
//! Decides in which order a poll reads single connectors. A poll has limited time for these reads, so a few slow connectors
//! would otherwise hide all those that follow them in the alphabet, in every poll.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::triggers::hash;

/// A read that takes this long is slow. An ordinary one takes about 10 ms.
const SLOW_READ_TIME: Duration = Duration::from_millis(500);
/// Maximum number of remembered reads: all three parts of 100 connectors.
const MAX_SLOW_READS: usize = 300;

/// The reads of one Connect that were slow the last time. Each is identified by a connector and a part of it, such as its status.
#[derive(Default)]
pub(super) struct SlowReads {
    /// The oldest first. They are hashes, since the worker chooses the length of a name.
    reads: VecDeque<u64>,
}

impl SlowReads {
    /// The connectors, with the slow ones at the end. Those take turns, so that each of them is tried again.
    pub(super) fn order<'a, T>(
        &self,
        connectors: &'a mut BTreeMap<String, T>,
        part: &str,
    ) -> Vec<(&'a String, &'a mut T)> {
        let mut ordered = Vec::from_iter(connectors);
        ordered.sort_by_cached_key(|(name, _)| self.position(name, part));
        ordered
    }

    /// Notes how long a read has taken.
    pub(super) fn record(&mut self, name: &str, part: &str, time: Duration) {
        if let Some(position) = self.position(name, part) {
            self.reads.remove(position);
        }
        if time >= SLOW_READ_TIME {
            self.add(name, part);
        }
    }

    /// Puts a read at the end of the order, unless it is already known to be slow.
    pub(super) fn add(&mut self, name: &str, part: &str) {
        if self.position(name, part).is_none() {
            self.reads.push_back(hash(&(name, part)));
        }
        if self.reads.len() > MAX_SLOW_READS {
            self.reads.pop_front();
        }
    }

    fn position(&self, name: &str, part: &str) -> Option<usize> {
        let wanted = hash(&(name, part));
        self.reads.iter().position(|read| *read == wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_connectors_come_last_and_take_turns() {
        let order = |slow: &SlowReads, part| {
            let mut connectors = BTreeMap::from(["a", "b", "c"].map(|name| (name.to_owned(), 0)));
            slow.order(&mut connectors, part).into_iter().map(|(name, _)| name.as_str()).collect::<String>()
        };
        let mut slow = SlowReads::default();
        for (name, expected) in [("a", "bca"), ("b", "cab"), ("a", "cba")] {
            slow.record(name, "/status", SLOW_READ_TIME);
            assert_eq!(order(&slow, "/status"), expected);
        }
        assert_eq!(order(&slow, "/topics"), "abc");
        slow.record("a", "/status", Duration::ZERO);
        assert_eq!(order(&slow, "/status"), "acb");
    }
}
