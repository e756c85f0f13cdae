// SPDX-License-Identifier: Apache-2.0
//! The assignor of share groups. It gives each partition to as many of its subscribers as the size of the group allows,
//! so that a job does not wait for a busy or dead member while other members are idle.
//!
//! The subscribers form a ring in the order of their ids, and the partitions are spread evenly around it. Each partition
//! goes to a run of neighbours. A join or a leave shifts each run only slightly, so a partition keeps most of its members.

use std::collections::BTreeMap;

use odradek_model::TopicIdPartition;

use super::GroupSpec;
use crate::partitions::Partitions;

/// Up to this number of pairs of a member and a partition (100 KB), every member gets every partition: 200 members with 10
/// partitions, or 32 with 64. A new job wakes the idle members of its partition, and each then checks all its partitions,
/// so this also bounds the work for one job.
const MAX_PAIRS: usize = 2_048;
/// Takes precedence over [`MAX_PAIRS`]. At 48 bytes a pair, it costs as much as the partition's entry in the group's table.
const MIN_MEMBERS_PER_PARTITION: usize = 4;

/// Takes time in proportion to the size of the result and of the members' subscriptions.
pub(crate) fn assign(group: &GroupSpec<'_>) -> Vec<Partitions> {
    let mut subscribers = vec![Vec::new(); group.topics.len()];
    for (index, member) in group.members.iter().enumerate() {
        for topic in &group.subscriptions[member.subscription] {
            subscribers[*topic].push(index);
        }
    }
    // Topics with the same subscribers use the same ring.
    let mut rings: BTreeMap<Vec<usize>, Vec<TopicIdPartition>> = BTreeMap::new();
    for (members, &(topic, size)) in subscribers.into_iter().zip(&group.topics) {
        rings.entry(members).or_default().extend((0..size).map(|partition| TopicIdPartition { topic, partition }));
    }
    let total: usize = rings.values().map(Vec::len).sum();
    let affordable = (MAX_PAIRS / total.max(1)).max(MIN_MEMBERS_PER_PARTITION);
    let mut targets = vec![Vec::new(); group.members.len()];
    for (members, partitions) in &rings {
        // Long enough to reach the next run, so that no member is left without a partition.
        let length = affordable.max(members.len().div_ceil(partitions.len().max(1))).min(members.len());
        for (index, partition) in partitions.iter().enumerate() {
            let first = index * members.len() / partitions.len();
            for position in first..first + length {
                targets[members[position % members.len()]].push(*partition);
            }
        }
    }
    targets.into_iter().map(Partitions::from_iter).collect()
}
