// SPDX-License-Identifier: Apache-2.0
//! Checks which partitions would lose availability if a broker stopped now.
//!
//! The check is a pure function of an image. When it runs as a command it appends no records, and its reply is sent
//! once everything in the image is committed.
//!
//! An affected partition blocks the stop only while a replica outside the ISR may still rejoin it. Once all replicas
//! are in sync, waiting no longer helps: a partition with a single replica, or with only as many replicas as its min
//! ISR, is unavailable during any stop.

use odradek_model::{BrokerId, METADATA_TOPIC, TopicDefaults, TopicName};

use super::min_isr::effective_min_isr;
use super::{ControllerSettings, Decision};
use crate::{Image, PartitionImage, TopicImage};

/// Maximum number of partitions that a verdict names, of each kind. The counts cover all partitions.
pub(super) const MAX_NAMED_PARTITIONS: usize = 10;

/// Asks whether a broker may stop now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MayStop {
    /// The broker.
    pub broker_id: BrokerId,
    /// Whether the broker is a voter of the metadata log. The controller's node sets this and the next field, since the
    /// voters are not in the image.
    pub is_voter: bool,
    /// Whether the other voters are too few to commit records.
    pub costs_metadata_quorum: bool,
}

impl MayStop {
    /// The question for a broker that is no voter.
    pub fn new(broker_id: BrokerId) -> Self {
        Self { broker_id, is_voter: false, costs_metadata_quorum: false }
    }
}

/// The effect of the stop on a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopReason {
    /// The partition has no other replica and would be offline while the broker is stopped.
    SoleReplica,
    /// No other replica is in sync, so no other replica could be elected.
    LastInSync,
    /// The partition has no leader, and this is the last replica that is eligible without data loss.
    LastEligible,
    /// The ISR would fall below min ISR: `acks=all` would fail, and the high watermark would not advance.
    UnderMinInSync {
        /// In-sync replicas without the broker.
        left: usize,
        /// The effective min ISR.
        needed: usize,
    },
    /// Metadata changes would wait: too few voters of the metadata log would be left.
    MetadataQuorum,
}

/// A partition that the stop would affect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AffectedPartition {
    pub topic: TopicName,
    /// The index.
    pub partition: i32,
    /// The effect.
    pub reason: StopReason,
}

/// The number of partitions, and the first 10 of them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AffectedPartitions {
    /// Number of all of them.
    pub count: usize,
    /// The first ones.
    pub first: Vec<AffectedPartition>,
}

impl AffectedPartitions {
    fn push(&mut self, topic: &TopicName, partition: i32, reason: StopReason) {
        self.count += 1;
        if self.first.len() < MAX_NAMED_PARTITIONS {
            self.first.push(AffectedPartition { topic: topic.clone(), partition, reason });
        }
    }
}

/// The effects of a stop, and what the broker still has to do in the cluster. A broker that is cordoned, has no
/// replicas and is not a voter can be removed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StopVerdict {
    /// Whether the broker gets no new replicas.
    pub cordoned: bool,
    /// Number of partitions with a replica on the broker. Replicas that a reassignment adds or removes count too.
    pub replicas: usize,
    /// Whether the broker is a voter of the metadata log, or may become one by a change of voters that is under way.
    pub is_voter: bool,
    /// Partitions that will tolerate the stop later, when other replicas are in sync again.
    pub blocking: AffectedPartitions,
    /// Partitions that tolerate no stop of this broker at any time. They do not prevent it.
    pub waived: AffectedPartitions,
}

impl StopVerdict {
    /// Whether nothing is gained by waiting.
    pub fn may_stop(&self) -> bool {
        self.blocking.count == 0
    }
}

/// Decides the command. The reply is `None` if no such broker is registered.
pub(super) fn decide(image: &Image, settings: &ControllerSettings, command: MayStop) -> Decision<Option<StopVerdict>> {
    let verdict = || may_stop(image, &settings.topic_defaults, command);
    Decision { records: Vec::new(), reply: image.broker(command.broker_id).map(|_| verdict()) }
}

/// Finds the partitions that would go offline, fall below min ISR, or lose their last in-sync or eligible replica if
/// the broker stopped now. A broker without replicas may stop.
pub fn may_stop(image: &Image, defaults: &TopicDefaults, command: MayStop) -> StopVerdict {
    let defaults = &image.topic_defaults(defaults, None);
    let cordoned = image.broker(command.broker_id).is_some_and(|broker| broker.cordoned);
    let mut verdict = StopVerdict { cordoned, is_voter: command.is_voter, ..StopVerdict::default() };
    if command.costs_metadata_quorum {
        let topic = TopicName::new(METADATA_TOPIC).expect("a valid name");
        verdict.blocking.push(&topic, 0, StopReason::MetadataQuorum);
    }
    for (key, topic, partition) in image.partitions_on(command.broker_id) {
        verdict.replicas += 1;
        let Some(reason) = reason(topic, partition, defaults, command.broker_id) else { continue };
        let is_complete = partition.replicas.iter().all(|replica| partition.isr.contains(replica));
        let affected = if is_complete { &mut verdict.waived } else { &mut verdict.blocking };
        affected.push(&topic.name, key.partition, reason);
    }
    verdict
}

fn reason(
    topic: &TopicImage,
    partition: &PartitionImage,
    defaults: &TopicDefaults,
    broker: BrokerId,
) -> Option<StopReason> {
    if !partition.isr.contains(&broker) {
        let last_eligible = partition.isr.is_empty() && partition.elr == [broker];
        return last_eligible.then_some(StopReason::LastEligible);
    }
    if partition.replicas == [broker] {
        return Some(StopReason::SoleReplica);
    }
    let left = partition.isr.len() - 1;
    if left == 0 {
        return Some(StopReason::LastInSync);
    }
    let needed = effective_min_isr(topic, partition, defaults);
    (left < needed).then_some(StopReason::UnderMinInSync { left, needed })
}
