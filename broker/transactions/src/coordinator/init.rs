// SPDX-License-Identifier: Apache-2.0
//! InitProducerId (`handleInitProducerId` in Kafka): decides which producer may continue to use a transactional id, and
//! with which epoch.

use odradek_model::{NO_PRODUCER_EPOCH, ProducerIdAndEpoch, TransactionVersion};

use super::{Decision, TransactionCoordinator};
use crate::TransactionError;
use crate::messages::{InitProducerId, TransactionResponse};
use crate::metadata::{FENCING_EPOCH, LAST_CLIENT_EPOCH, TransactionMetadata, TransactionState};

impl TransactionCoordinator {
    pub(super) fn init_producer_id(&self, request: &InitProducerId) -> Result<Decision, TransactionError> {
        if !(1..=self.settings.max_timeout_ms).contains(&request.timeout_ms) {
            return Err(TransactionError::InvalidTransactionTimeout);
        }
        let changed = match self.settled(&request.transactional_id)? {
            None => request.spare_producer_id.map(|id| {
                let mut metadata = TransactionMetadata::new(id, request.timeout_ms, self.wall_ms);
                metadata.producer.epoch = self.settings.first_epoch();
                metadata
            }),
            Some(metadata) => {
                if request.current.is_some_and(|current| !has_producer_id(metadata, current)) {
                    return Err(TransactionError::ProducerFenced);
                }
                if metadata.state == TransactionState::Ongoing {
                    // The transaction was opened with the present epoch, so its producer has received that epoch. An older
                    // one comes from a fenced instance or a delayed request. Kafka aborts the transaction before it checks this.
                    if request.current.is_some_and(|current| current.epoch < metadata.producer.epoch) {
                        return Err(TransactionError::ProducerFenced);
                    }
                    return Ok(Decision::ChangeFirst(self.fenced(metadata)));
                }
                self.initialized(metadata, request)?
            }
        };
        Ok(match changed {
            Some(changed) => {
                let response = TransactionResponse::Producer(Ok(changed.producer));
                Decision::Change(changed, response)
            }
            None => Decision::Reply(TransactionResponse::NeedsProducerId),
        })
    }

    /// The value with the producer of the next transaction; `None` if that needs a new producer id.
    fn initialized(
        &self,
        metadata: &TransactionMetadata,
        request: &InitProducerId,
    ) -> Result<Option<TransactionMetadata>, TransactionError> {
        let present = metadata.producer;
        let is_repeated = match request.current {
            Some(current) if current.epoch == present.epoch => false,
            // The client has not received the response to the request that raised the epoch.
            Some(current) if current.epoch == metadata.last_epoch => true,
            Some(_) => return Err(TransactionError::ProducerFenced),
            None => false,
        };
        let producer = if is_repeated && present.epoch != FENCING_EPOCH {
            present
        } else if present.epoch >= LAST_CLIENT_EPOCH {
            let Some(id) = request.spare_producer_id else { return Ok(None) };
            ProducerIdAndEpoch { id, epoch: 0 }
        } else {
            ProducerIdAndEpoch { id: present.id, epoch: present.epoch + 1 }
        };
        // Without a present producer this is another instance, which fences all earlier ones.
        let last_epoch = request.current.map_or(NO_PRODUCER_EPOCH, |current| current.epoch);
        Ok(Some(metadata.initialized(producer, last_epoch, request.timeout_ms, self.wall_ms)))
    }

    /// Aborts an open transaction whose producer does not know about it. Its epoch increases once (KAFKA-19367), by the
    /// rules of [`TransactionVersion::V2`] for all clients: the producer may continue after InitProducerId with its present
    /// epoch, unless another instance has called it. [`FENCING_EPOCH`] needs no new producer id, since the next request
    /// that returns a producer replaces it.
    pub(super) fn fenced(&self, metadata: &TransactionMetadata) -> TransactionMetadata {
        metadata.prepared(false, TransactionVersion::V2, None, self.wall_ms)
    }
}

/// Whether the client has the producer id of the transactional id, or the previous one with exhausted epochs: then it has
/// not received the response with the new one.
fn has_producer_id(metadata: &TransactionMetadata, producer: ProducerIdAndEpoch) -> bool {
    let is_previous = producer.id == metadata.previous_producer_id && producer.epoch >= LAST_CLIENT_EPOCH;
    producer.id == metadata.producer.id || is_previous
}
