// SPDX-License-Identifier: Apache-2.0
//! Counts the partitions that lack a leader or in-sync replicas, and finds the brokers whose replicas are out of sync.
//!
//! This is a pure function of an image. Its cost is proportional to the number of partitions, so callers cache the
//! result.

use std::collections::BTreeSet;

use odradek_model::{BrokerId, TopicDefaults, TopicPartition};

use super::may_stop::MAX_NAMED_PARTITIONS;
use super::min_isr::TopicElectionSettings;
use crate::Image;

/// Number of partitions by state. A partition without a leader counts only as leaderless.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionHealth {
    /// All partitions.
    pub total: usize,
    /// Partitions without a leader.
    pub leaderless: usize,
    /// Partitions whose ISR is smaller than min ISR.
    pub under_min_in_sync: usize,
    /// Partitions whose ISR is not larger than min ISR, although they have more replicas than that.
    pub at_min_in_sync: usize,
    /// Partitions with a replica outside of the ISR.
    pub under_replicated: usize,
    /// The first partitions without a leader.
    pub leaderless_partitions: Vec<TopicPartition>,
    /// The first partitions whose ISR is smaller than min ISR.
    pub under_min_in_sync_partitions: Vec<TopicPartition>,
    /// The brokers for which [`crate::PartitionImage::is_out_of_sync`] holds for a partition.
    pub out_of_sync: BTreeSet<BrokerId>,
}

impl PartitionHealth {
    /// Examines all partitions.
    pub fn of(image: &Image, defaults: &TopicDefaults) -> Self {
        let defaults = &image.topic_defaults(defaults, None);
        let mut health = Self { total: image.partition_count(), ..Self::default() };
        for topic in image.topics() {
            let settings = TopicElectionSettings::of(topic, defaults);
            for (index, partition) in (0..).zip(topic.partitions.iter()) {
                let name = |named: &mut Vec<TopicPartition>| {
                    if named.len() < MAX_NAMED_PARTITIONS {
                        named.push(TopicPartition { topic: topic.name.clone(), partition: index });
                    }
                };
                if partition.leader.is_none() {
                    health.leaderless += 1;
                    name(&mut health.leaderless_partitions);
                    continue;
                }
                let replica_count = partition.original_replicas().count();
                let min_isr = settings.effective_min_isr(replica_count);
                if partition.isr.len() < min_isr {
                    health.under_min_in_sync += 1;
                    name(&mut health.under_min_in_sync_partitions);
                }
                health.at_min_in_sync += usize::from(replica_count > min_isr && partition.isr.len() <= min_isr);
                let replicas = partition.replicas.iter().copied();
                let out_of_sync: Vec<_> = replicas.filter(|replica| partition.is_out_of_sync(*replica)).collect();
                health.under_replicated += usize::from(!out_of_sync.is_empty());
                health.out_of_sync.extend(out_of_sync);
            }
        }
        health
    }
}
