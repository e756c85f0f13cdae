// SPDX-License-Identifier: Apache-2.0
//! Divides each topic into contiguous ranges, one for each subscriber (`RangeAssignor`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use odradek_model::TopicIdPartition;

use super::GroupSpec;
use crate::partitions::Partitions;

/// The work grows with the partitions and the lengths of the subscriptions, not with members times topics.
pub(super) fn assign(group: &GroupSpec<'_>) -> Vec<Partitions> {
    // Static members come first, so that they keep their ranges when their member ids change.
    let mut order: Vec<_> = group.members.iter().enumerate().collect();
    order.sort_by_key(|(_, member)| (member.instance_id.is_none(), member.instance_id));
    let mut ranks = vec![Vec::new(); group.subscriptions.len()];
    for (rank, (_, member)) in order.iter().enumerate() {
        ranks[member.subscription].push(rank);
    }
    let mut subscribers = vec![Vec::new(); group.topics.len()];
    for (topics, ranks) in group.subscriptions.iter().zip(&ranks) {
        for topic in topics {
            subscribers[*topic].push(ranks.as_slice());
        }
    }

    let mut targets = vec![Vec::new(); group.members.len()];
    for (&(topic, count), lists) in group.topics.iter().zip(subscribers) {
        let members: usize = lists.iter().map(|ranks| ranks.len()).sum();
        let mut partitions = (0..count).map(|partition| TopicIdPartition { topic, partition });
        let count = partitions.len();
        for (position, rank) in merge(lists).take(count).enumerate() {
            let length = count / members + usize::from(position < count % members);
            targets[order[rank].0].extend(partitions.by_ref().take(length));
        }
    }
    targets.into_iter().map(Partitions::from_iter).collect()
}

/// The items of ascending lists in ascending order.
fn merge(lists: Vec<&[usize]>) -> impl Iterator<Item = usize> {
    let mut heads: BinaryHeap<_> = lists.into_iter().filter_map(<[usize]>::split_first).map(Reverse).collect();
    std::iter::from_fn(move || {
        let Reverse((first, rest)) = heads.pop()?;
        heads.extend(rest.split_first().map(Reverse));
        Some(*first)
    })
}
