// SPDX-License-Identifier: Apache-2.0
//! Takes a transaction from `PREPARE_*` to `COMPLETE_*`, by requesting a marker for each of its partitions and tracking
//! which markers have been written.

use std::sync::Arc;

use odradek_model::{MonotonicTime, Timestamp, TransactionVersion};

use super::{Completion, Timer, TransactionCoordinator, Unmarked};
use crate::messages::{EndedTransaction, SendMarkers, TransactionEffect};
use crate::metadata::{TopicPartitions, TransactionState};
use crate::planted::PlantedBug;

/// Time between attempts to append a record of an ended transaction. Long enough that thousands of transactions do not load a
/// journal that refuses appends.
const RETRY_MS: i64 = 500;

impl TransactionCoordinator {
    /// Reports partitions that have the marker of the transaction, or have been deleted. A report counts only for the
    /// transaction to which it belongs (KAFKA-16352), and only for its last `PREPARE_*` record.
    pub fn markers_written(
        &mut self,
        transaction: &EndedTransaction,
        partitions: &TopicPartitions,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<TransactionEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        let id = &transaction.transactional_id;
        let is_same = self.committed(id).is_some_and(|metadata| {
            metadata.producer == transaction.producer && metadata.updated_ms == transaction.ended_ms
        });
        let Some(Unmarked { partitions: unmarked, .. }) = self.unmarked.get_mut(id).filter(|_| is_same) else {
            return Vec::new();
        };
        for (topic, indexes) in partitions {
            let Some(remaining) = unmarked.get_mut(topic) else { continue };
            remaining.retain(|index| !indexes.contains(index));
            if remaining.is_empty() {
                unmarked.remove(topic);
            }
        }
        let has_all_markers = unmarked.is_empty();
        let has_all_markers = has_all_markers || self.settings.planted.has(PlantedBug::CompleteWithoutAllMarkers);
        if has_all_markers {
            self.unmarked.remove(id);
            self.append_complete(id);
        }
        self.take_effects()
    }

    /// Continues a transaction that was loaded in `PREPARE_*`. A marker of the first protocol would also end the producer's
    /// next transaction, and another replica may have a `COMPLETE_*` that lets this one begin. So `PREPARE_*` is written again
    /// first: then each later coordinator either sends markers with its higher epoch, or knows that these were written.
    pub(super) fn resume(&mut self, id: &Arc<str>) {
        let metadata = self.committed(id).expect("PREPARE_* is committed");
        if metadata.version == TransactionVersion::V2 {
            return self.send_markers(id);
        }
        let repeated = metadata.repeated(self.wall_ms);
        self.append(vec![(Arc::clone(id), Some(repeated))], Completion::Resume);
    }

    /// Asks for the markers of a transaction whose `PREPARE_*` is committed.
    pub(super) fn send_markers(&mut self, id: &Arc<str>) {
        let metadata = self.committed(id).expect("PREPARE_* is committed");
        if metadata.partitions.is_empty() {
            return self.append_complete(id);
        }
        let (partitions, is_commit) = (metadata.partitions.clone(), metadata.state == TransactionState::PrepareCommit);
        let action = SendMarkers {
            transaction: EndedTransaction {
                transactional_id: Arc::clone(id),
                producer: metadata.producer,
                ended_ms: metadata.updated_ms,
            },
            is_commit,
            version: metadata.version,
            partitions: partitions.clone(),
        };
        if is_commit {
            self.committing.entry(Arc::clone(id)).or_insert(self.now);
        }
        self.unmarked.insert(Arc::clone(id), Unmarked { partitions, since: self.now });
        self.effects.push(TransactionEffect::Act(action));
    }

    /// Appends `COMPLETE_*`, since no marker is missing.
    pub(super) fn append_complete(&mut self, id: &Arc<str>) {
        let metadata = self.committed(id).expect("PREPARE_* is committed").completed(self.wall_ms);
        self.committing.remove(id);
        self.append(vec![(Arc::clone(id), Some(metadata))], Completion::Nothing);
    }

    pub(super) fn retry(&mut self, append: Timer) {
        self.timers.schedule(append, self.after(RETRY_MS));
    }
}
