// SPDX-License-Identifier: Apache-2.0
//! The ids of deleted topics, which prove to a broker that was down that it may delete a topic's directories.
//!
//! The mere absence of a topic is no proof, because the metadata may be damaged or older than the directory
//! (docs/decisions/0029-only-proof-deletes-a-directory.md).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::TopicId;
use uuid::Uuid;

/// Maximum number of ids. They take 800 KB in memory and in a snapshot, and are copied once for each batch that deletes
/// topics. A broker that misses more deletions sets the directories of the oldest ones aside.
const MAX_IDS: usize = 50_000;

/// The oldest id is first.
#[derive(Clone, Debug, Default)]
pub(super) struct DeletedTopics(Arc<VecDeque<TopicId>>);

impl DeletedTopics {
    pub(super) fn add(&mut self, id: TopicId) {
        let ids = Arc::make_mut(&mut self.0);
        if ids.len() == MAX_IDS {
            ids.pop_front();
        }
        ids.push_back(id);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = TopicId> {
        self.0.iter().copied()
    }

    pub(super) fn encode(&self) -> Bytes {
        self.iter().flat_map(|id| id.0.into_bytes()).collect()
    }

    /// Adds the ids from [`Self::encode`].
    pub(super) fn add_encoded(&mut self, bytes: &[u8]) {
        for id in bytes.as_chunks::<16>().0 {
            self.add(TopicId(Uuid::from_bytes(*id)));
        }
    }
}
