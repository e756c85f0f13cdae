// SPDX-License-Identifier: Apache-2.0
//! Allocates ids for idempotent producers (`RPCProducerIdManager`), out of blocks from the controller. Ids that are
//! left in a block when the broker stops are never used.
use std::time::Duration;

use odradek_metadata::{AllocateProducerIds, Image, ProducerIdBlock};
use odradek_model::{BrokerEpoch, BrokerId, ProducerId};
use odradek_peers::ControllerClient;
use parking_lot::Mutex;

/// Timeout of the request for a block. The producer's request waits meanwhile (`request.timeout.ms`, 30 s) and is
/// repeated after an error.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The current block of this broker.
#[derive(Debug, Default)]
pub(crate) struct ProducerIdManager {
    block: Mutex<Option<ProducerIdBlock>>,
    /// Held during a request for a block. Concurrent callers wait and then use the new block.
    refilling: tokio::sync::Mutex<()>,
}

impl ProducerIdManager {
    /// The next id, unless the block is exhausted or the controller has skipped its ids after a loss of metadata.
    pub(crate) fn next(&self, image: &Image) -> Option<ProducerId> {
        self.block.lock().take_if(|block| image.has_skipped_producer_id(block.first));
        self.take_id()
    }

    fn take_id(&self) -> Option<ProducerId> {
        let mut block = self.block.lock();
        let block = block.as_mut().filter(|block| block.len > 0)?;
        let id = block.first;
        block.first += 1;
        block.len -= 1;
        Some(id)
    }

    /// The next id, from a new block if necessary; `None` if the controller returns none.
    pub(crate) async fn refill(
        &self,
        controller: &ControllerClient,
        broker_id: BrokerId,
        broker_epoch: impl Fn() -> Option<BrokerEpoch>,
    ) -> Option<ProducerId> {
        let _guard = self.refilling.lock().await;
        if let Some(id) = self.take_id() {
            return Some(id);
        }
        let command = AllocateProducerIds { broker_id, broker_epoch: broker_epoch()? };
        match controller.allocate_producer_ids(&command, BLOCK_TIMEOUT).await {
            Ok(Ok(block)) => *self.block.lock() = Some(block),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot allocate producer ids");
                return None;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot allocate producer ids");
                return None;
            }
        }
        self.take_id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_from_before_a_jump_is_discarded() {
        let (ids, mut image) = (ProducerIdManager::default(), Image::default());
        *ids.block.lock() = Some(ProducerIdBlock { first: 0, len: 10 });
        assert_eq!(ids.next(&image), Some(0));
        let jump = image.skip_lost_producer_ids();
        image.apply_mut(0, &jump).unwrap();
        assert_eq!((ids.next(&image), ids.take_id()), (None, None));
    }
}
