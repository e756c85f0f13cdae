// SPDX-License-Identifier: Apache-2.0
//! The effective min ISR of a partition, and whether its topic allows unclean elections. Must not depend on the state
//! of brokers.

use odradek_model::{TopicDefaults, TopicSettings};

use crate::{PartitionImage, TopicImage};

/// The number of in-sync replicas that the high watermark needs to advance: `min.insync.replicas` of the topic or of
/// the configuration, else max(1, replicas - 1), and never above the number of replicas
/// (docs/protocol/replication.md, "High watermark").
///
/// Replicas that a reassignment adds do not count until it is complete, so that raising a topic from one to three
/// replicas does not block writes. Leaders must call this function with the same image from which they take the ISR:
/// the controller bases the ELR on it, and a leader with a smaller minimum would advance the high watermark past the
/// ELR.
pub fn effective_min_isr(topic: &TopicImage, partition: &PartitionImage, defaults: &TopicDefaults) -> usize {
    TopicElectionSettings::of(topic, defaults).effective_min_isr(partition.replicas.len() - partition.adding.len())
}

/// The default of `min.insync.replicas` for a topic, by the number of replicas of its first partition.
pub fn default_min_isr(topic: &TopicImage) -> usize {
    default_min_isr_for_replicas(topic.partitions.first().map_or(1, |partition| partition.original_replicas().count()))
}

/// The default of `min.insync.replicas` for a number of replicas.
pub fn default_min_isr_for_replicas(replicas: usize) -> usize {
    replicas.saturating_sub(1).max(1)
}

/// The topic settings that elections depend on, resolved once for all partitions of a topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicElectionSettings {
    configured_min_isr: Option<usize>,
    pub(super) unclean_leader_election: bool,
}

impl TopicElectionSettings {
    pub(super) fn of(topic: &TopicImage, defaults: &TopicDefaults) -> Self {
        let mut settings = TopicSettings::default();
        let mut set = |name: &str| {
            let value = topic.overrides.get(name).or_else(|| defaults.overrides.get(name));
            // Values are validated before they are stored. An invalid value counts as not set.
            value.is_some_and(|value| settings.set(name, value).is_ok())
        };
        let has_min_isr = set("min.insync.replicas");
        set("unclean.leader.election.enable");
        Self {
            configured_min_isr: has_min_isr.then_some(settings.min_insync_replicas as usize),
            unclean_leader_election: settings.unclean_leader_election,
        }
    }

    pub(super) fn effective_min_isr(self, replicas: usize) -> usize {
        self.configured_min_isr.unwrap_or_else(|| default_min_isr_for_replicas(replicas)).min(replicas)
    }
}
