// SPDX-License-Identifier: Apache-2.0
//! Holds the newest metadata image that this broker has applied (`KRaftMetadataCache`).
//!
//! Replicas use the image to look up other brokers. Changes to their own roles are applied before the image is
//! published here.
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::Image;
use odradek_model::{BrokerId, Offset};
use odradek_partition::{BrokerStatus, Brokers};
use parking_lot::RwLock;
use tokio::sync::watch;

/// How long a response waits until this broker has applied the metadata that it depends on.
pub const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The metadata that this broker has applied.
#[derive(Debug, Default)]
pub struct MetadataCache {
    image: RwLock<Arc<Image>>,
    applied: watch::Sender<Offset>,
}

impl MetadataCache {
    /// The newest image that the replicas have applied.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.read())
    }

    /// Publishes an image that the replicas have applied. [`Self::set_applied`] has to follow.
    pub fn publish(&self, image: Arc<Image>) {
        *self.image.write() = image;
    }

    /// Reports that all parts of the broker have applied the metadata below `end`.
    pub fn set_applied(&self, end: Offset) {
        self.applied.send_replace(end);
    }

    /// The end offset of the applied metadata.
    pub fn applied(&self) -> watch::Receiver<Offset> {
        self.applied.subscribe()
    }

    /// Waits until this broker has applied the metadata below `end`. Returns false after the timeout.
    pub async fn applies_within(&self, end: Offset, timeout: Duration) -> bool {
        let mut applied = self.applied();
        let reached = applied.wait_for(|applied| *applied >= end);
        tokio::time::timeout(timeout, reached).await.is_ok()
    }

    /// Waits until this broker has applied the metadata below `end`, for at most [`APPLY_TIMEOUT`].
    pub async fn wait_until_applied(&self, end: Offset) {
        if !self.applies_within(end, APPLY_TIMEOUT).await {
            tracing::warn!(end, "metadata not applied in time; responding anyway");
        }
    }
}

impl Brokers for MetadataCache {
    fn status(&self, broker: BrokerId) -> Option<BrokerStatus> {
        let image = self.image.read();
        image.broker(broker).map(|broker| BrokerStatus {
            epoch: broker.epoch,
            fenced: broker.fenced,
            shutting_down: broker.shutting_down_at.is_some(),
        })
    }
}
