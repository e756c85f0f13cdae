// SPDX-License-Identifier: Apache-2.0
//! The assignor of share groups. It runs the uniform assignor first. Each member that is left without a partition then
//! shares the partition that has the fewest members.

use std::collections::BTreeMap;

use odradek_model::TopicIdPartition;

use super::{GroupSpec, uniform};
use crate::partitions::Partitions;

/// Beside the uniform assignment, takes time in proportion to the square of the members, of which there are at most 1,000.
pub(crate) fn assign(group: &GroupSpec<'_>) -> Vec<Partitions> {
    let mut targets = uniform::assign(group);
    let idle: Vec<_> = (0..targets.len()).filter(|at| targets[*at].is_empty()).collect();
    let mut sharers: BTreeMap<TopicIdPartition, usize> = BTreeMap::new();
    // First the members that can keep their partition in any balanced assignment.
    for is_keeping in [true, false] {
        for &at in &idle {
            if !targets[at].is_empty() {
                continue;
            }
            let member = &group.members[at];
            let topics = group.subscriptions[member.subscription].iter().map(|topic| group.topics[*topic]);
            let all =
                topics.flat_map(|(topic, size)| (0..size).map(move |partition| TopicIdPartition { topic, partition }));
            // With more partitions than members, a balanced assignment would have one for this member.
            let mut candidates = all.take(group.members.len());
            let load = |partition: &TopicIdPartition| sharers.get(partition).copied().unwrap_or(0);
            let chosen = if is_keeping {
                let peers =
                    idle.iter().filter(|other| group.members[**other].subscription == member.subscription).count();
                let quota = peers / candidates.clone().count().max(1);
                candidates.find(|partition| member.target.contains(partition) && load(partition) < quota)
            } else {
                candidates.min_by_key(|partition| (load(partition), !member.target.contains(partition)))
            };
            if let Some(partition) = chosen {
                *sharers.entry(partition).or_default() += 1;
                targets[at] = Partitions::from_iter([partition]);
            }
        }
    }
    targets
}
