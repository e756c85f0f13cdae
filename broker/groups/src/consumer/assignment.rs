// SPDX-License-Identifier: Apache-2.0
//! Computes the target assignment of a group (`TargetAssignmentBuilder`).

use std::collections::BTreeMap;

use odradek_coordinator::ClusterMetadata;
use odradek_model::TopicId;

use super::{Consumer, Snapshot};
use crate::assignors::{Assignor, GroupSpec, MemberSpec};
use crate::modern::{ComputedTarget, MAX_INLINE_WORK, TargetAssignment, hash_topics};
use crate::subscription::Subscription;

/// The topics of all different subscriptions of a group: a thousand with a thousand topics each take some 100 ms.
const MAX_SUBSCRIBED_TOPICS: usize = 1_000_000;

/// Whether [`compute`] is fast enough for a thread that serves clients.
pub(super) fn is_small(group: &Snapshot, metadata: &dyn ClusterMetadata) -> bool {
    let pairs = group.size().saturating_mul(group.max_subscribed_topics() + 1);
    let partitions = || existing_topics(group, metadata).map(|(_, (_, count))| count as usize).sum::<usize>();
    pairs <= MAX_INLINE_WORK && pairs + partitions().max(group.item_count()) <= MAX_INLINE_WORK
}

pub(crate) fn compute(
    group: &Snapshot,
    assignor: Assignor,
    metadata: &dyn ClusterMetadata,
) -> ComputedTarget<Consumer> {
    let (names, topics): (Vec<_>, Vec<_>) = existing_topics(group, metadata).unzip();
    let mut spec = GroupSpec { topics, ..GroupSpec::default() };
    let (mut distinct, mut subscribed) = (BTreeMap::new(), 0);
    for (id, member) in group.members() {
        let next = distinct.len();
        let subscription = *distinct.entry((&member.topic_names, &member.topic_regex)).or_insert(next);
        if subscription == next {
            subscribed += group.subscriptions_of(member).map(Subscription::len).sum::<usize>();
            if subscribed > MAX_SUBSCRIBED_TOPICS {
                return Err(format!(
                    "The different subscriptions of the members have more than {MAX_SUBSCRIBED_TOPICS} topics in total. \
                     Use one group for each subscription."
                )
                .into());
            }
            let topics = group.subscriptions_of(member).flat_map(Subscription::iter);
            let mut indexes: Vec<_> = topics.filter_map(|topic| names.binary_search(&topic).ok()).collect();
            indexes.sort_unstable();
            indexes.dedup();
            spec.subscriptions.push(indexes);
        }
        spec.members.push(MemberSpec {
            instance_id: member.instance_id.as_deref(),
            subscription,
            target: group.target(id),
        });
    }
    let metadata_hash = hash_topics(spec.topics.iter().copied());
    Ok(TargetAssignment { input: group.clone(), metadata_hash, targets: assignor.assign(&spec) })
}

/// A hash of the ids and sizes of the subscribed topics.
pub(super) fn metadata_hash(group: &Snapshot, metadata: &dyn ClusterMetadata) -> i64 {
    hash_topics(existing_topics(group, metadata).map(|(_, topic)| topic))
}

/// Ordered by name.
fn existing_topics<'a>(
    group: &'a Snapshot,
    metadata: &dyn ClusterMetadata,
) -> impl Iterator<Item = (&'a str, (TopicId, i32))> {
    group.subscribed_topics().into_iter().filter_map(|name| Some((name, metadata.topic(name)?)))
}
