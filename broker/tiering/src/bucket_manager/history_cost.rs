// SPDX-License-Identifier: Apache-2.0
//! Estimates the size of the objects that the current chains do not need, and that the bucket therefore contains for the history.

use odradek_metadata::Image;
use odradek_model::{ObjectName, TopicIdPartition};

use super::rounds::Rounds;

/// Begins with a listing, and then follows the expiries and deletions. The inputs of merges only count in the next listing.
#[derive(Debug)]
pub struct HistoryCost {
    listed_bytes: u64,
    live_bytes: u64,
    /// The states up to which expiries are counted.
    counted: Rounds,
}

impl HistoryCost {
    /// Begins a listing. All calls of [`Self::visit`] take the same image.
    pub fn new(image: &Image) -> Self {
        let sizes = image.topics().flat_map(|topic| topic.bucket_states()).map(|(_, state)| state.stored_bytes());
        Self { listed_bytes: 0, live_bytes: sizes.fold(0, u64::saturating_add), counted: Rounds::new(image) }
    }

    /// Takes an object of the listing.
    pub fn visit(&mut self, image: &Image, key: TopicIdPartition, name: &ObjectName, size: u64) {
        let is_older = match image.bucket_state(key) {
            Some(state) => (name.generation, name.end) <= (state.generation, state.tiered_end()),
            None => image.is_deleted_tiered_topic(key.topic),
        };
        if is_older {
            self.listed_bytes = self.listed_bytes.saturating_add(size);
        }
    }

    /// Adds the objects that have expired since the last image.
    pub fn observe(&mut self, image: &Image) {
        let expired = std::mem::replace(&mut self.counted, Rounds::new(image)).delete_lag_bytes(image);
        self.listed_bytes = self.listed_bytes.max(self.live_bytes).saturating_add(expired);
    }

    /// Subtracts expired objects after their deletion.
    pub fn note_deleted(&mut self, bytes: u64) {
        self.listed_bytes = self.listed_bytes.saturating_sub(bytes);
    }

    /// The estimate.
    pub fn bytes(&self) -> u64 {
        self.listed_bytes.saturating_sub(self.live_bytes)
    }
}
