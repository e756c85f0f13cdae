// SPDX-License-Identifier: Apache-2.0
//! Finds the partition that receives the dead letters of a share partition.
use std::sync::Arc;

use odradek_metadata::{BrokerSettings, Image, TopicImage, dead_letter_topic, effective_min_isr, is_compacted};
use odradek_model::TopicIdPartition;

/// A partition of a dead letter topic.
pub(super) struct LetterTarget {
    pub(super) topic: Arc<TopicImage>,
    pub(super) partition: TopicIdPartition,
    pub(super) is_compacted: bool,
}

impl LetterTarget {
    /// The partition of the topic `name` for jobs from the partition with the index `source`. Fails if the metadata
    /// already shows that an append would be rejected, so that no letter is built in vain.
    pub(super) fn find(image: &Image, settings: &BrokerSettings, name: &str, source: i32) -> Result<Self, String> {
        let topic = dead_letter_topic(image, &settings.configured, name)?;
        let index = source % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let partition = TopicIdPartition { topic: topic.id, partition: index };
        let state = image.partition(partition).filter(|state| state.leader.is_some());
        let state = state.ok_or_else(|| format!("{name}-{index} has no leader"))?;
        let defaults = image.topic_defaults(&settings.topic_defaults, state.leader);
        if state.isr.len() < effective_min_isr(topic, state, &defaults) {
            return Err(format!("{name}-{index} has fewer in-sync replicas than min.insync.replicas"));
        }
        Ok(Self { topic: Arc::clone(topic), partition, is_compacted: is_compacted(topic, &defaults) })
    }
}
