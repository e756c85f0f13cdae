// SPDX-License-Identifier: Apache-2.0
//! Computes the target assignment of a share group. The target includes partitions that are not initialised yet, so
//! that members can get those partitions later without waiting for another assignment.

use std::collections::BTreeMap;

use odradek_coordinator::ClusterMetadata;
use odradek_model::TopicId;

use super::{Share, Snapshot};
use crate::assignors::{GroupSpec, MemberSpec, simple};
use crate::modern::{MAX_INLINE_WORK, TargetAssignment, hash_topics};

/// Whether [`compute`] is fast enough for a thread that serves clients.
pub(super) fn is_small(group: &Snapshot, metadata: &dyn ClusterMetadata) -> bool {
    let pairs = group.size().saturating_mul(group.index().topic_names.len());
    let partitions = || existing_topics(group, metadata).map(|(_, (_, count))| count as usize).sum::<usize>();
    pairs <= MAX_INLINE_WORK && pairs + (partitions() * group.size()).max(group.item_count()) <= MAX_INLINE_WORK
}

/// Without regexes, the limit of the members' bytes also bounds the subscriptions.
pub(crate) fn compute(group: &Snapshot, metadata: &dyn ClusterMetadata) -> TargetAssignment<Share> {
    let (names, topics): (Vec<_>, Vec<_>) = existing_topics(group, metadata).unzip();
    let mut spec = GroupSpec { topics, ..GroupSpec::default() };
    let mut distinct = BTreeMap::new();
    for (id, member) in group.members() {
        let subscription = *distinct.entry(&member.topic_names).or_insert_with(|| {
            spec.subscriptions
                .push(member.topic_names.iter().filter_map(|name| names.binary_search(&name).ok()).collect());
            spec.subscriptions.len() - 1
        });
        spec.members.push(MemberSpec { instance_id: None, subscription, target: group.target(id) });
    }
    let metadata_hash = hash_topics(spec.topics.iter().copied());
    TargetAssignment { input: group.clone(), metadata_hash, targets: simple::assign(&spec) }
}

/// The subscribed topics, ordered by name.
pub(super) fn existing_topics<'a>(
    group: &'a Snapshot,
    metadata: &dyn ClusterMetadata,
) -> impl Iterator<Item = (&'a str, (TopicId, i32))> {
    group.index().topic_names.keys().filter_map(|name| Some((&**name, metadata.topic(name)?)))
}
