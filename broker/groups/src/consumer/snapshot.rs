// SPDX-License-Identifier: Apache-2.0
//! The stored state of a consumer group: the latest value of each key, and indexes of them (`ConsumerGroup` in Kafka).

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{Timestamp, TopicIdPartition};
use rpds::RedBlackTreeMapSync;

use super::counts::Counts;
use crate::assignors::Assignor;
use crate::partitions::Partitions;
use crate::records::{
    ConsumerRecord, CurrentAssignment, GroupEpoch, MemberMetadata, MemberState, ResolvedRegex, TargetEpoch,
};
use crate::status::ConsumerState;
use crate::subscription::Subscription;

/// The memory of a member beside its strings: its entries in four maps, and two timers.
const BYTES_PER_MEMBER: usize = 1_024;
/// The memory of an entry of an index: a node, its entry, and its key.
const BYTES_PER_ENTRY: usize = 144;
/// The memory of a partition in the target, the current assignment and the index of owners.
pub(super) const BYTES_PER_PARTITION: usize = BYTES_PER_ENTRY + 48;

static UNASSIGNED: CurrentAssignment = CurrentAssignment {
    epoch: 0,
    previous_epoch: -1,
    state: MemberState::Stable,
    assigned: Vec::new(),
    revoking: Vec::new(),
};

type ByName<V> = RedBlackTreeMapSync<Arc<str>, V>;

/// Changes only by [`Self::apply`]. A clone takes constant time.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Snapshot {
    group_epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    members: ByName<Arc<MemberMetadata>>,
    targets: ByName<Partitions>,
    currents: ByName<Arc<CurrentAssignment>>,
    resolved: ByName<ResolvedRegex>,
    /// Instance id to member id.
    instances: ByName<Arc<str>>,
    topic_names: Counts<Arc<str>>,
    regexes: Counts<Arc<str>>,
    assignors: Counts<Arc<str>>,
    classic_protocols: Counts<Arc<str>>,
    classic_members: usize,
    /// Above 1 only while a compacted journal is loaded (KAFKA-19862).
    owners: Counts<TopicIdPartition>,
    /// The epochs of the members in [`MemberState::Stable`].
    stable_epochs: Counts<i32>,
    target_partitions: usize,
    member_bytes: usize,
}

impl Snapshot {
    /// A group without members. As in Kafka, a new one has epoch 1.
    pub(crate) fn empty(epoch: i32, timestamp: Timestamp) -> Self {
        let mut snapshot = Self::default();
        snapshot.apply(ConsumerRecord::GroupEpoch(Some(GroupEpoch { epoch, metadata_hash: 0 })));
        snapshot.apply(ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch, timestamp })));
        snapshot
    }

    /// Accepts each record in each state: compaction removes any of the earlier ones.
    pub(crate) fn apply(&mut self, record: ConsumerRecord) {
        match record {
            ConsumerRecord::GroupEpoch(value) => self.group_epoch = value,
            ConsumerRecord::TargetEpoch(value) => self.target_epoch = value,
            ConsumerRecord::Member(id, new) => {
                let old = set(&mut self.members, Arc::clone(&id), new.clone());
                self.index_member(&id, [old.as_deref(), new.as_deref()]);
            }
            ConsumerRecord::Target(id, new) => {
                self.target_partitions += new.as_ref().map_or(0, Partitions::len);
                self.target_partitions -= set(&mut self.targets, id, new).as_ref().map_or(0, Partitions::len);
            }
            ConsumerRecord::Current(id, new) => {
                let old = set(&mut self.currents, id, new.clone());
                let both = [old.as_deref(), new.as_deref()];
                self.owners.replace(both.map(|current| current.map(CurrentAssignment::owned)));
                let stable = both.map(|current| current.filter(|current| current.state == MemberState::Stable));
                self.stable_epochs.replace(stable.map(|current| Some([current?.epoch])));
            }
            ConsumerRecord::Regex(regex, new) => drop(set(&mut self.resolved, regex, new)),
        }
    }

    fn index_member(&mut self, id: &Arc<str>, both @ [old, new]: [Option<&MemberMetadata>; 2]) {
        if let Some(instance) = old.and_then(|member| member.instance_id.as_ref())
            && self.instances.get(instance) == Some(id)
        {
            self.instances.remove_mut(instance);
        }
        if let Some(instance) = new.and_then(|member| member.instance_id.clone()) {
            self.instances.insert_mut(instance, Arc::clone(id));
        }
        self.topic_names.replace(both.map(|member| Some(member?.topic_names.iter())));
        self.regexes.replace(both.map(|member| Some(member?.topic_regex.clone())));
        self.assignors.replace(both.map(|member| Some(member?.assignor.clone())));
        let classic = both.map(|member| member?.classic.as_ref());
        self.classic_protocols
            .replace(classic.map(|classic| Some(classic?.protocols.iter().map(|one| Arc::clone(&one.name)))));
        let [removed, added] = classic.map(|classic| usize::from(classic.is_some()));
        self.classic_members = self.classic_members + added - removed;
        let [removed, added] = both.map(|member| member.map_or(0, |member| id.len() + member_bytes(member)));
        self.member_bytes = self.member_bytes + added - removed;
    }

    /// The records that build this snapshot. Kafka needs their tombstones in the reverse order.
    pub(crate) fn records(&self) -> impl Iterator<Item = ConsumerRecord> {
        fn of<V: Clone>(
            map: &ByName<V>,
            record: fn(Arc<str>, Option<V>) -> ConsumerRecord,
        ) -> impl Iterator<Item = ConsumerRecord> {
            map.iter().map(move |(name, value)| record(Arc::clone(name), Some(value.clone())))
        }
        (self.group_epoch.map(|value| ConsumerRecord::GroupEpoch(Some(value))).into_iter())
            .chain(of(&self.resolved, ConsumerRecord::Regex))
            .chain(of(&self.members, ConsumerRecord::Member))
            .chain(self.target_epoch.map(|value| ConsumerRecord::TargetEpoch(Some(value))))
            .chain(of(&self.targets, ConsumerRecord::Target))
            .chain(of(&self.currents, ConsumerRecord::Current))
    }

    pub(crate) fn group_epoch(&self) -> GroupEpoch {
        self.group_epoch.unwrap_or_default()
    }

    pub(crate) fn target_epoch(&self) -> TargetEpoch {
        self.target_epoch.unwrap_or_default()
    }

    pub(crate) fn state(&self) -> ConsumerState {
        let target = self.target_epoch().epoch;
        if self.members.is_empty() {
            ConsumerState::Empty
        } else if self.group_epoch().epoch > target {
            ConsumerState::Assigning
        } else if self.stable_epochs.get(&target) < self.size() {
            ConsumerState::Reconciling
        } else {
            ConsumerState::Stable
        }
    }

    /// The number of members.
    pub(crate) fn size(&self) -> usize {
        self.members.size()
    }

    /// Ordered by id.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<MemberMetadata>)> {
        self.members.iter()
    }

    pub(crate) fn member(&self, id: &str) -> Option<&Arc<MemberMetadata>> {
        self.members.get(id)
    }

    /// The id of the member with this instance id.
    pub(super) fn static_member(&self, instance: &str) -> Option<&Arc<str>> {
        self.instances.get(instance)
    }

    /// Epoch 0 and no partitions for a new member.
    pub(crate) fn current(&self, id: &str) -> &CurrentAssignment {
        self.currents.get(id).map_or(&UNASSIGNED, Arc::as_ref)
    }

    pub(super) fn target(&self, id: &str) -> Partitions {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn is_owned(&self, partition: TopicIdPartition) -> bool {
        self.owners.get(&partition) > 0
    }

    pub(super) fn regexes(&self) -> &Counts<Arc<str>> {
        &self.regexes
    }

    /// The topics that the regex matches; `None` until it is resolved.
    pub(super) fn resolved(&self, regex: &str) -> Option<&Arc<Subscription>> {
        self.resolved.get(regex).map(|resolved| &resolved.topics)
    }

    pub(super) fn has_unresolved_regex(&self) -> bool {
        self.resolved.size() < self.regexes.len()
    }

    /// The topics of the member's names, and those of its regex.
    pub(super) fn subscriptions_of<'a>(&'a self, member: &'a MemberMetadata) -> impl Iterator<Item = &'a Subscription> {
        let matched = member.topic_regex.as_ref().and_then(|regex| self.resolved(regex));
        [&member.topic_names].into_iter().chain(matched).map(Arc::as_ref)
    }

    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        self.topic_names.get(topic) > 0 || self.resolved.values().any(|resolved| resolved.topics.contains(topic))
    }

    pub(super) fn subscribed_topics(&self) -> BTreeSet<&str> {
        let matched = self.resolved.values().flat_map(|resolved| resolved.topics.iter());
        self.topic_names.keys().map(Arc::as_ref).chain(matched).collect()
    }

    /// At least the size of [`Self::subscribed_topics`].
    pub(super) fn max_subscribed_topics(&self) -> usize {
        self.topic_names.len() + self.resolved.values().map(|resolved| resolved.topics.len()).sum::<usize>()
    }

    /// The assignor that most members name; of several, the first.
    pub(super) fn assignor(&self, allowed: &[Assignor]) -> Assignor {
        let votes = |assignor: &Assignor| Reverse(self.assignors.get(assignor.name()));
        allowed.iter().copied().min_by_key(votes).unwrap_or(Assignor::Uniform)
    }

    pub(super) fn has_only_classic_members(&self) -> bool {
        self.classic_members > 0 && self.classic_members == self.size()
    }

    /// Whether all classic members support the protocol.
    pub(super) fn supports_protocol(&self, name: &str) -> bool {
        self.classic_protocols.get(name) == self.classic_members
    }

    /// The partitions that take memory.
    pub(super) fn partition_count(&self) -> usize {
        self.target_partitions.max(self.owners.len())
    }

    /// The memory of the members without their partitions.
    pub(super) fn member_bytes(&self) -> usize {
        self.member_bytes + BYTES_PER_ENTRY * self.topic_names.len()
    }

    /// The memory of the topics that regexes match.
    pub(super) fn resolved_bytes(&self) -> usize {
        self.resolved.values().map(|resolved| resolved.topics.bytes()).sum()
    }
}

/// Returns the old value.
fn set<V: Clone>(map: &mut ByName<V>, name: Arc<str>, value: Option<V>) -> Option<V> {
    let old = map.get(&name).cloned();
    match value {
        Some(value) => map.insert_mut(name, value),
        None => _ = map.remove_mut(&name),
    }
    old
}

fn member_bytes(member: &MemberMetadata) -> usize {
    let texts = [&member.instance_id, &member.rack_id, &member.topic_regex, &member.assignor].into_iter().flatten();
    let texts = texts.chain([&member.client_id, &member.client_host]).map(|text| text.len());
    let protocols = member.classic.iter().flat_map(|classic| &classic.protocols);
    let protocols = protocols.map(|protocol| 2 * BYTES_PER_ENTRY + protocol.name.len() + protocol.metadata.len());
    // The index may have a copy of each topic name.
    BYTES_PER_MEMBER + texts.chain(protocols).sum::<usize>() + 2 * member.topic_names.bytes()
}
