// SPDX-License-Identifier: Apache-2.0
//! What the load meter derives from the assignments of partitions. A reassignment in progress counts as complete.
use std::collections::{BTreeMap, BTreeSet};

use odradek_metadata::{Image, PartitionImage, TopicImage};
use odradek_model::{BrokerId, TopicIdPartition};
use odradek_wire::messages::{CausedLoad, PartitionLoadReport};

fn target_replicas(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    partition.replicas.iter().copied().filter(|broker| !partition.removing.contains(broker))
}

/// How an assignment has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveKind {
    Reordered,
    /// A reassignment to other brokers has begun or ended.
    Copied,
}

pub(super) fn move_between(before: &PartitionImage, after: &PartitionImage) -> Option<MoveKind> {
    let brokers = |partition: &PartitionImage| target_replicas(partition).collect::<BTreeSet<_>>();
    if before.is_reassigning() && !after.is_reassigning() {
        Some(MoveKind::Copied)
    } else if target_replicas(before).eq(target_replicas(after)) {
        None
    } else if brokers(before) == brokers(after) {
        Some(MoveKind::Reordered)
    } else {
        Some(MoveKind::Copied)
    }
}

/// The load that the partitions of `leader` cause on each broker. Each replica receives and stores the written bytes,
/// and the leader also sends them to its followers and serves the reads.
pub(super) fn caused_loads(
    image: &Image,
    leader: BrokerId,
    led: &[(TopicIdPartition, PartitionLoadReport)],
) -> Vec<CausedLoad> {
    let mut caused = BTreeMap::<BrokerId, CausedLoad>::new();
    let mut add = |broker: BrokerId, short: i64, hour: i64, growth: i64| {
        let sum = caused.entry(broker).or_insert(CausedLoad { broker_id: broker.0, short: 0, hour: 0, growth: 0 });
        sum.short += short;
        sum.hour += hour;
        sum.growth += growth;
    };
    for (key, PartitionLoadReport { written, read, growth, .. }) in led {
        let Some(partition) = image.partition(*key) else { continue };
        for broker in target_replicas(partition) {
            add(broker, 2 * written.short, 2 * written.hour, *growth);
        }
        let followers = target_replicas(partition).skip(1).count() as i64;
        add(leader, followers * written.short + read.short, followers * written.hour + read.hour, 0);
    }
    caused.into_values().collect()
}

/// Counts the partitions that `leader` leads outside their topic's preferred rack, although a replica is in that rack.
pub(super) fn misplaced_leaders(image: &Image, leader: BrokerId) -> usize {
    let is_in = |broker, rack: &str| image.broker(broker).is_some_and(|broker| broker.rack.as_deref() == Some(rack));
    let count_in = |topic: &TopicImage| {
        let Some(rack) = topic.leader_rack().filter(|rack| !is_in(leader, rack)) else { return 0 };
        let led = topic.partitions.iter().filter(|partition| partition.leader == Some(leader));
        led.filter(|partition| target_replicas(partition).any(|broker| is_in(broker, rack))).count()
    };
    image.topics().filter(|topic| !topic.is_pinned() && !topic.name.is_internal()).map(|topic| count_in(topic)).sum()
}
