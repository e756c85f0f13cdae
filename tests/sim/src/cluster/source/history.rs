// SPDX-License-Identifier: Apache-2.0
//! All batches that the source has ever written. Each of them names its predecessor, so the batches of a partition form a tree,
//! which branches wherever the source has lost records. The path from the root to a batch is one *history* of the partition.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut, Range};

use odradek_model::{Offset, ProducerId, TopicIdPartition};

/// The position of a batch in the [`History`]. A marker stores it as its coordinator epoch.
pub(in crate::cluster) type BatchId = usize;

/// For each batch of a transaction, the marker that ends it, and whether that commits.
pub(in crate::cluster) type Outcomes = BTreeMap<BatchId, (BatchId, bool)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum Content {
    /// The number of the record at each offset.
    Records(Vec<u64>),
    Marker {
        is_commit: bool,
    },
}

#[derive(Clone, Debug)]
pub(in crate::cluster) struct WrittenBatch {
    pub(in crate::cluster) key: TopicIdPartition,
    pub(in crate::cluster) previous: Option<BatchId>,
    pub(in crate::cluster) offsets: Range<Offset>,
    pub(in crate::cluster) content: Content,
    /// The producer, if the batch belongs to a transaction.
    pub(in crate::cluster) transaction_of: Option<ProducerId>,
    /// When the producer has learnt that the records are committed. For a transaction, that is the time of the decision.
    pub(in crate::cluster) acknowledged_at: Option<u64>,
    /// A copy has to reach this offset, or a failover would lose the records. For a transaction, that includes the marker.
    pub(in crate::cluster) needed_end: Offset,
    /// Whether the source has lost the batch, or the marker of its transaction.
    pub(in crate::cluster) was_lost: bool,
    /// Whether one of its records has a value that the source's cleaner has never removed.
    pub(in crate::cluster) has_value: bool,
    /// Whether the source has copied the batch from the mirroring cluster.
    pub(in crate::cluster) is_from_cluster: bool,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct History {
    batches: Vec<WrittenBatch>,
    by_number: BTreeMap<u64, BatchId>,
}

impl History {
    pub(super) fn next_id(&self) -> BatchId {
        self.batches.len()
    }

    pub(super) fn add(&mut self, batch: WrittenBatch) -> BatchId {
        let id = self.next_id();
        if let Content::Records(numbers) = &batch.content {
            self.by_number.extend(numbers.iter().map(|number| (*number, id)));
        }
        self.batches.push(batch);
        id
    }

    pub(in crate::cluster) fn batches(&self) -> &[WrittenBatch] {
        &self.batches
    }

    /// The batch that contains the record with this number.
    pub(in crate::cluster) fn batch_of(&self, number: u64) -> Option<BatchId> {
        self.by_number.get(&number).copied()
    }

    /// The history that ends with this batch, in the order of the offsets. The ids rise in that order too.
    pub(in crate::cluster) fn path_to(&self, last: Option<BatchId>) -> Vec<BatchId> {
        let mut path: Vec<_> = std::iter::successors(last, |id| self.batches[*id].previous).collect();
        path.reverse();
        path
    }

    /// Notes that a partition has left the history that ends with `old` for the one that ends with `new`. Returns whether that has
    /// lost a batch.
    pub(super) fn note_loss(&mut self, old: Option<BatchId>, new: Option<BatchId>) -> bool {
        let (old, kept) = (self.path_to(old), self.path_to(new));
        let Some(first_lost) = old.iter().find(|id| kept.binary_search(id).is_err()) else { return false };
        let end = self[*first_lost].offsets.start;
        for id in old {
            self[id].was_lost |= self[id].needed_end > end;
        }
        true
    }

    /// The outcomes of the batches on a path. Open transactions are left out.
    pub(in crate::cluster) fn outcomes(&self, path: &[BatchId]) -> Outcomes {
        let (mut markers, mut outcomes) = (BTreeMap::new(), BTreeMap::new());
        for &id in path.iter().rev() {
            match (&self[id].content, self[id].transaction_of) {
                (Content::Marker { is_commit }, Some(producer)) => {
                    markers.insert(producer, (id, *is_commit));
                }
                (Content::Records(_), Some(producer)) => outcomes.extend(markers.get(&producer).map(|end| (id, *end))),
                (_, None) => {}
            }
        }
        outcomes
    }
}

impl Index<BatchId> for History {
    type Output = WrittenBatch;

    fn index(&self, id: BatchId) -> &WrittenBatch {
        &self.batches[id]
    }
}

impl IndexMut<BatchId> for History {
    fn index_mut(&mut self, id: BatchId) -> &mut WrittenBatch {
        &mut self.batches[id]
    }
}
