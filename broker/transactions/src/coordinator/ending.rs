// SPDX-License-Identifier: Apache-2.0
//! EndTxn (`endTransaction` in Kafka, which has a table of all cases). The decision to commit or abort takes effect
//! once the `PREPARE_*` record is committed.

use odradek_model::TransactionVersion;

use super::{Decision, TransactionCoordinator, check_producer};
use crate::TransactionError;
use crate::messages::{EndTransaction, TransactionResponse};
use crate::metadata::{FENCING_EPOCH, LAST_CLIENT_EPOCH, TransactionMetadata, TransactionState};
use crate::planted::PlantedBug;

impl TransactionCoordinator {
    pub(super) fn end_transaction(&self, request: &EndTransaction) -> Result<Decision, TransactionError> {
        match request.version {
            TransactionVersion::V1 => self.end_v1(request),
            TransactionVersion::V2 => self.end_v2(request),
        }
    }

    /// The producer keeps its epoch, so a repeated request looks like the first one, and also like the end of the next
    /// transaction. If another broker coordinates that, this one must not respond from memory. So the value is written again.
    fn end_v1(&self, request: &EndTransaction) -> Result<Decision, TransactionError> {
        let unknown = TransactionError::InvalidProducerIdMapping;
        check_producer(self.committed(&request.transactional_id).ok_or(unknown)?, request.producer)?;
        let metadata = self.settled(&request.transactional_id)?.ok_or(unknown)?;
        // librdkafka aborts while its AddPartitionsToTxn is in flight. If that was refused, the abort ends an empty
        // transaction, not the committed one before.
        let has_begun = self.begun.contains(&request.transactional_id);
        let has_begun = has_begun && !self.settings.planted.has(PlantedBug::AbortAfterRefusedAddFails);
        match (metadata.state, request.is_commit) {
            (TransactionState::Ongoing, is_commit) => {
                let changed = metadata.prepared(is_commit, request.version, None, self.wall_ms);
                Ok(Decision::Change(changed, TransactionResponse::Producer(Ok(metadata.producer))))
            }
            (TransactionState::Empty | TransactionState::CompleteCommit, false) if has_begun => {
                let changed = metadata.prepared(false, request.version, None, self.wall_ms);
                Ok(Decision::Change(changed, TransactionResponse::Producer(Ok(metadata.producer))))
            }
            (TransactionState::CompleteCommit, true) | (TransactionState::CompleteAbort, false) => {
                let response = TransactionResponse::Producer(Ok(metadata.producer));
                if self.settings.planted.has(PlantedBug::RepeatedEndNotWritten) {
                    return Ok(Decision::Reply(response));
                }
                Ok(Decision::Change(metadata.repeated(self.wall_ms), response))
            }
            _ => Err(TransactionError::InvalidTransactionState),
        }
    }

    /// The epoch increases with each transaction, so a repeated request has the previous one.
    fn end_v2(&self, request: &EndTransaction) -> Result<Decision, TransactionError> {
        // First, since the producer may already use the producer id that a change in flight introduces.
        let metadata = self.settled(&request.transactional_id)?.ok_or(TransactionError::InvalidProducerIdMapping)?;
        let (present, given) = (metadata.producer, request.producer);
        // The client has not received the response that replaced its exhausted producer id.
        let has_previous_id = given.id != present.id
            && given.id == metadata.previous_producer_id
            && (given.epoch, present.epoch) == (LAST_CLIENT_EPOCH, 0);
        if given.id != present.id && !has_previous_id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        // After an end by the first protocol the epoch is that of InitProducerId, so it belongs to another instance.
        let is_repeated = metadata.version == TransactionVersion::V2
            && (has_previous_id || i32::from(present.epoch) == i32::from(given.epoch) + 1);
        let is_current = present == given && given.epoch != FENCING_EPOCH;
        match metadata.state {
            TransactionState::Ongoing if is_current => Ok(self.prepare_v2(metadata, request)),
            TransactionState::CompleteCommit | TransactionState::CompleteAbort if is_repeated => {
                if request.is_commit == (metadata.state == TransactionState::CompleteCommit) {
                    Ok(self.repeat_end(metadata, request))
                } else {
                    Err(TransactionError::InvalidTransactionState)
                }
            }
            // The client does not know whether its transaction has partitions. The epoch increases, since a leader may
            // still be adding one.
            TransactionState::Empty | TransactionState::CompleteCommit | TransactionState::CompleteAbort
                if is_current && !request.is_commit =>
            {
                Ok(self.prepare_v2(metadata, request))
            }
            _ if is_current => Err(TransactionError::InvalidTransactionState),
            _ => Err(TransactionError::ProducerFenced),
        }
    }

    fn prepare_v2(&self, metadata: &TransactionMetadata, request: &EndTransaction) -> Decision {
        let is_exhausted = metadata.producer.epoch >= LAST_CLIENT_EPOCH;
        if is_exhausted && request.spare_producer_id.is_none() {
            return Decision::Reply(TransactionResponse::NeedsProducerId);
        }
        let next_producer_id = request.spare_producer_id.filter(|_| is_exhausted);
        let changed = metadata.prepared(request.is_commit, request.version, next_producer_id, self.wall_ms);
        let response = TransactionResponse::Producer(Ok(changed.next_producer()));
        Decision::Change(changed, response)
    }

    /// The response to a transaction that ended earlier: by this request, or because the coordinator aborted it. The
    /// latter may have used [`FENCING_EPOCH`], which the client must not get.
    fn repeat_end(&self, metadata: &TransactionMetadata, request: &EndTransaction) -> Decision {
        if metadata.producer.epoch != FENCING_EPOCH {
            return Decision::Reply(TransactionResponse::Producer(Ok(metadata.producer)));
        }
        let Some(id) = request.spare_producer_id else {
            return Decision::Reply(TransactionResponse::NeedsProducerId);
        };
        let changed = metadata.with_new_producer_id(id, self.wall_ms);
        let response = TransactionResponse::Producer(Ok(changed.producer));
        Decision::Change(changed, response)
    }
}
