// SPDX-License-Identifier: Apache-2.0
//! Counts the partitions that lack a leader or replicas.
use std::sync::Arc;

use odradek_metadata::{Image, PartitionHealth};
use odradek_model::Offset;
use parking_lot::Mutex;

use super::Cluster;

/// The partitions' health by the end offset of its image. Examining 100,000 partitions takes milliseconds, and callers
/// ask more often than the metadata changes.
#[derive(Debug, Default)]
pub(super) struct HealthCache(Mutex<Option<(Offset, Arc<PartitionHealth>)>>);

impl Cluster {
    /// The health of all partitions in this image.
    pub(super) fn partition_health(&self, image: &Image) -> Arc<PartitionHealth> {
        let mut cached = self.partition_health.0.lock();
        match &*cached {
            Some((end, health)) if *end == image.end_offset() => Arc::clone(health),
            _ => {
                let health = Arc::new(PartitionHealth::of(image, &self.settings.topic_defaults));
                *cached = Some((image.end_offset(), Arc::clone(&health)));
                health
            }
        }
    }
}
