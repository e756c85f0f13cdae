// SPDX-License-Identifier: Apache-2.0
//! Remembers the member ids that classic members have received with `MEMBER_ID_REQUIRED` but not yet used to join
//! (KIP-394).
//!
//! Kafka accepts any unknown id instead. There, a member whose session has expired can rejoin without learning that it
//! has lost its partitions, and then commits its old offsets for them.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A client uses its id after one round trip. If the id is forgotten by then, the client asks for another one.
const MAX_IDS: usize = 1_024;

/// Hashes, the oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingIds(VecDeque<u64>);

impl PendingIds {
    pub(super) fn add(&mut self, id: &str) {
        if self.0.len() == MAX_IDS {
            self.0.pop_front();
        }
        self.0.push_back(hash(id));
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.0.contains(&hash(id))
    }

    pub(super) fn remove(&mut self, id: &str) {
        let removed = hash(id);
        self.0.retain(|pending| *pending != removed);
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<u64>()
    }
}

fn hash(id: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(id)
}
