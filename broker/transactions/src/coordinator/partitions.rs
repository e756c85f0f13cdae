// SPDX-License-Identifier: Apache-2.0
//! AddPartitionsToTxn: adds partitions to a transaction, or verifies that they are part of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Decision, TransactionCoordinator, check_producer};
use crate::TransactionError;
use crate::messages::{AddPartitions, TransactionResponse, VerifyPartitions};
use crate::metadata::{TopicPartitions, TransactionState};
use crate::planted::PlantedBug;
use crate::records::{MAX_PARTITIONS_BYTES, partitions_bytes};

impl TransactionCoordinator {
    /// Notes that the producer has begun its next transaction, whatever becomes of the request.
    pub(super) fn note_begin(&mut self, request: &AddPartitions) {
        let committed = self.committed(&request.transactional_id);
        if committed.is_some_and(|value| value.producer == request.producer && value.state != TransactionState::Ongoing)
        {
            self.begun.insert(Arc::clone(&request.transactional_id));
        }
    }

    /// Writes the value also if the transaction has these partitions. With the first protocol the request may belong to the
    /// next transaction, after another coordinator has ended this one. A response from memory would let the producer write
    /// before the marker, so that its batches would end with the wrong transaction.
    pub(super) fn add_partitions(&self, request: &AddPartitions) -> Result<Decision, TransactionError> {
        // A change in flight may replace the producer, so it is checked afterwards.
        let metadata = self.settled(&request.transactional_id)?.ok_or(TransactionError::InvalidProducerIdMapping)?;
        check_producer(metadata, request.producer)?;
        let response = TransactionResponse::Added(Ok(()));
        if self.settings.planted.has(PlantedBug::RepeatedAddNotWritten) && metadata.contains_all(&request.partitions) {
            return Ok(Decision::Reply(response));
        }
        let changed = metadata.with_partitions(&request.partitions, self.wall_ms);
        if partitions_bytes(&changed.partitions) > MAX_PARTITIONS_BYTES {
            return Err(TransactionError::TooManyPartitions);
        }
        Ok(Decision::Change(changed, response))
    }

    /// A change in flight does not matter, since the partition's leader verifies again when it appends: a marker in
    /// between voids the verification.
    pub(super) fn verify_partitions(&self, request: &VerifyPartitions) -> Result<Decision, TransactionError> {
        let metadata = self.committed(&request.transactional_id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        check_producer(metadata, request.producer)?;
        if metadata.state.is_prepared() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let mut missing = TopicPartitions::new();
        for (topic, indexes) in &request.partitions {
            let present = metadata.partitions.get(topic);
            let absent: BTreeSet<i32> =
                present.map_or_else(|| indexes.clone(), |present| indexes.difference(present).copied().collect());
            if !absent.is_empty() {
                missing.insert(Arc::clone(topic), absent);
            }
        }
        Ok(Decision::Reply(TransactionResponse::Verified(Ok(missing))))
    }
}
