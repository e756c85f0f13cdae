// SPDX-License-Identifier: Apache-2.0
//! Collects the tombstones for one append. Each key occurs only once, and the total size is bounded and known before
//! the tombstones are encoded. The expiry adds the offsets that it renews instead of deleting them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::journal_change::JournalChange;
use crate::records::RecordKey;

/// A batch is complete at this size. Kafka refuses a larger one (`max.message.bytes`), so a deletion that is atomic in
/// Kafka is atomic here.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The least that a tombstone has beside its names: the other fields of its key and of its record.
const BYTES_PER_TOMBSTONE: usize = 17;

#[derive(Debug, Default)]
pub(super) struct Tombstones {
    keys: BTreeSet<RecordKey>,
    renewals: Vec<JournalChange>,
    bytes: usize,
}

impl Tombstones {
    pub(super) fn add_offset(&mut self, group: &Arc<str>, topic: &Arc<str>, partition: i32) {
        if self.keys.insert(RecordKey::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition }) {
            self.bytes += group.len() + topic.len() + BYTES_PER_TOMBSTONE;
        }
    }

    pub(super) fn add_group(&mut self, group: &Arc<str>) {
        if self.keys.insert(RecordKey::Group { group: Arc::clone(group) }) {
            self.bytes += group.len() + BYTES_PER_TOMBSTONE;
        }
    }

    /// The batch must not also contain a tombstone for this key.
    pub(super) fn add_renewal(&mut self, change: JournalChange) {
        self.bytes += change.approximate_bytes();
        self.renewals.push(change);
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.renewals.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BATCH_BYTES
    }

    /// The renewals, the offsets' tombstones, and then the groups' tombstones.
    pub(super) fn into_changes(self) -> Vec<JournalChange> {
        let change = |key| match key {
            RecordKey::Offset { group, topic, partition } => {
                JournalChange::Offset { group, topic, partition, value: None }
            }
            RecordKey::Group { group } => JournalChange::Group { group, value: None },
        };
        self.renewals.into_iter().chain(self.keys.into_iter().map(change)).collect()
    }
}
