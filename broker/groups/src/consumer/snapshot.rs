// SPDX-License-Identifier: Apache-2.0
//! Indexes over the records of a consumer group, which tell what the group subscribes to and which partitions are
//! owned.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::TopicIdPartition;

use super::group::Memory;
use super::records::{MemberMetadata, ResolvedRegex};
use super::{Consumer, CurrentAssignment, Snapshot};
use crate::assignors::Assignor;
use crate::messages::TopicCommit;
use crate::modern::{BYTES_PER_ENTRY, ByName, Counts, Member, Record, Schema};
use crate::subscription::Subscription;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Index {
    resolved: ByName<ResolvedRegex>,
    topic_names: Counts<Arc<str>>,
    regexes: Counts<Arc<str>>,
    assignors: Counts<Arc<str>>,
    classic_protocols: Counts<Arc<str>>,
    classic_members: usize,
    /// Above 1 only while a compacted journal is loaded (KAFKA-19862).
    owners: Counts<TopicIdPartition>,
}

impl Schema for Consumer {
    type Index = Index;
    type Memory = Memory;
    const BYTES_PER_ITEM: usize = BYTES_PER_ENTRY + 48;

    fn apply_own(index: &mut Index, regex: Arc<str>, value: Option<ResolvedRegex>) {
        match value {
            Some(resolved) => index.resolved.insert_mut(regex, resolved),
            None => _ = index.resolved.remove_mut(&regex),
        }
    }

    fn own_records(index: &Index) -> impl Iterator<Item = Record<Self>> {
        index.resolved.iter().map(|(regex, resolved)| Record::Own(Arc::clone(regex), Some(resolved.clone())))
    }

    fn index_member(index: &mut Index, _: &Arc<str>, both: [Option<&MemberMetadata>; 2]) {
        index.topic_names.replace(both.map(|member| Some(member?.topic_names.iter())));
        index.regexes.replace(both.map(|member| Some(member?.topic_regex.clone())));
        index.assignors.replace(both.map(|member| Some(member?.assignor.clone())));
        let classic = both.map(|member| member?.classic.as_ref());
        index
            .classic_protocols
            .replace(classic.map(|classic| Some(classic?.protocols.iter().map(|one| Arc::clone(&one.name)))));
        let [removed, added] = classic.map(|classic| usize::from(classic.is_some()));
        index.classic_members = index.classic_members + added - removed;
    }

    fn index_current(index: &mut Index, _: &Arc<str>, both: [Option<&CurrentAssignment>; 2]) {
        index.owners.replace(both.map(|current| current.map(CurrentAssignment::owned)));
    }

    fn member_index_bytes(index: &Index) -> usize {
        BYTES_PER_ENTRY * index.topic_names.len()
    }

    fn item_of(_: &Index, topic: &TopicCommit, partition: i32) -> Option<TopicIdPartition> {
        Some(TopicIdPartition { topic: topic.topic_id, partition })
    }

    /// A regex may match any topic until it is resolved.
    fn may_be_subscribed(group: &Snapshot, topic: &str) -> bool {
        group.has_unresolved_regex() || group.is_subscribed(topic)
    }
}

impl Snapshot {
    pub(super) fn is_owned(&self, partition: TopicIdPartition) -> bool {
        self.index().owners.get(&partition) > 0
    }

    pub(super) fn regexes(&self) -> &Counts<Arc<str>> {
        &self.index().regexes
    }

    /// The topics that the regex matches; `None` until it is resolved.
    pub(super) fn resolved(&self, regex: &str) -> Option<&Arc<Subscription>> {
        self.index().resolved.get(regex).map(|resolved| &resolved.topics)
    }

    pub(super) fn has_unresolved_regex(&self) -> bool {
        self.index().resolved.size() < self.index().regexes.len()
    }

    /// The topics of the member's names, and those of its regex.
    pub(super) fn subscriptions_of<'a>(&'a self, member: &'a MemberMetadata) -> impl Iterator<Item = &'a Subscription> {
        let matched = member.topic_regex.as_ref().and_then(|regex| self.resolved(regex));
        [&member.topic_names].into_iter().chain(matched).map(Arc::as_ref)
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.index().topic_names.get(topic) > 0
            || self.index().resolved.values().any(|resolved| resolved.topics.contains(topic))
    }

    pub(super) fn subscribed_topics(&self) -> BTreeSet<&str> {
        let matched = self.index().resolved.values().flat_map(|resolved| resolved.topics.iter());
        self.index().topic_names.keys().map(Arc::as_ref).chain(matched).collect()
    }

    /// At least the size of [`Self::subscribed_topics`].
    pub(super) fn max_subscribed_topics(&self) -> usize {
        self.index().topic_names.len()
            + self.index().resolved.values().map(|resolved| resolved.topics.len()).sum::<usize>()
    }

    /// The assignor that most members name; of several, the first.
    pub(super) fn assignor(&self, allowed: &[Assignor]) -> Assignor {
        let votes = |assignor: &Assignor| Reverse(self.index().assignors.get(assignor.name()));
        allowed.iter().copied().min_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    pub(super) fn has_only_classic_members(&self) -> bool {
        self.index().classic_members > 0 && self.index().classic_members == self.size()
    }

    /// Whether all classic members support the protocol.
    pub(super) fn supports_protocol(&self, name: &str) -> bool {
        self.index().classic_protocols.get(name) == self.index().classic_members
    }

    /// The memory of the topics that regexes match.
    pub(super) fn resolved_bytes(&self) -> usize {
        self.index().resolved.values().map(|resolved| resolved.topics.bytes()).sum()
    }
}

impl Member for MemberMetadata {
    fn instance_id(&self) -> Option<&Arc<str>> {
        self.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(&self) -> Option<i32> {
        self.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }

    fn bytes(&self) -> usize {
        let texts = [&self.instance_id, &self.rack_id, &self.topic_regex, &self.assignor].into_iter().flatten();
        let texts = texts.chain([&self.client_id, &self.client_host]).map(|text| text.len());
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols.map(|protocol| 2 * BYTES_PER_ENTRY + protocol.name.len() + protocol.metadata.len());
        // The index may have a copy of each topic name.
        texts.chain(protocols).sum::<usize>() + 2 * self.topic_names.bytes()
    }
}
