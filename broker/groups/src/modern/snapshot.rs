// SPDX-License-Identifier: Apache-2.0
//! The stored state of a group: the latest value of each key, and indexes of them (`ModernGroup` in Kafka).

use std::fmt::Debug;
use std::sync::Arc;

use odradek_model::Timestamp;
use rpds::RedBlackTreeMapSync;

use super::counts::Counts;
use super::record::{CurrentAssignment, Format, GroupEpoch, Member, MemberState, Record, TargetEpoch};
use crate::messages::{ConsumerHeartbeat, TopicCommit};
use crate::partitions::SortedSet;
use crate::status::ModernState;

/// The memory of a member beside its strings: its entries in four maps, and two timers.
const BYTES_PER_MEMBER: usize = 1_024;
/// The memory of an entry of an index: a node, its entry, and its key.
pub(crate) const BYTES_PER_ENTRY: usize = 144;

pub(crate) type ByName<V> = RedBlackTreeMapSync<Arc<str>, V>;

/// The state that one type of groups has in addition. Pairs are the old and the new value.
pub(crate) trait Schema: Format {
    /// The own records, and further indexes. It must not depend on the order of the records, and be cheap to clone.
    type Index: Clone + Default + Eq + Debug;
    /// The state that is not in the journal.
    type Memory: Default + Debug;
    /// The memory of an item in the target, the current assignment and the index.
    const BYTES_PER_ITEM: usize;

    fn apply_own(index: &mut Self::Index, key: Self::OwnKey, value: Option<Self::OwnValue>);

    fn own_records(index: &Self::Index) -> impl Iterator<Item = Record<Self>>;

    fn index_member(index: &mut Self::Index, id: &Arc<str>, member: [Option<&Self::Member>; 2]);

    fn index_current(index: &mut Self::Index, id: &Arc<str>, current: [Option<&CurrentAssignment<Self::Item>>; 2]);

    /// The memory of the index that counts for the limit of the members.
    fn member_index_bytes(_index: &Self::Index) -> usize {
        0
    }

    /// The item whose owner may commit the offset of a partition.
    fn item_of(index: &Self::Index, topic: &TopicCommit, partition: i32) -> Option<Self::Item>;

    /// Whether the offsets of the topic must be kept.
    fn may_be_subscribed(group: &Snapshot<Self>, topic: &str) -> bool;
}

/// Changes only by [`Self::apply`]. A clone takes constant time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Snapshot<S: Schema> {
    group_epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    members: ByName<Arc<S::Member>>,
    targets: ByName<SortedSet<S::Item>>,
    currents: ByName<Arc<CurrentAssignment<S::Item>>>,
    /// Stands for a missing entry of `currents`.
    unassigned: CurrentAssignment<S::Item>,
    /// Instance id to member id.
    instances: ByName<Arc<str>>,
    /// The epochs of the members in [`MemberState::Stable`].
    stable_epochs: Counts<i32>,
    target_items: usize,
    owned_items: usize,
    member_bytes: usize,
    index: S::Index,
}

impl<S: Schema> Default for Snapshot<S> {
    fn default() -> Self {
        Self {
            group_epoch: None,
            target_epoch: None,
            members: ByName::default(),
            targets: ByName::default(),
            currents: ByName::default(),
            unassigned: CurrentAssignment::default(),
            instances: ByName::default(),
            stable_epochs: Counts::default(),
            target_items: 0,
            owned_items: 0,
            member_bytes: 0,
            index: S::Index::default(),
        }
    }
}

impl<S: Schema> Snapshot<S> {
    /// A group without members. As in Kafka, a new one has epoch 1.
    pub(crate) fn empty(epoch: i32, timestamp: Timestamp) -> Self {
        let mut snapshot = Self::default();
        snapshot.apply(Record::GroupEpoch(Some(GroupEpoch { epoch, metadata_hash: 0 })));
        snapshot.apply(Record::TargetEpoch(Some(TargetEpoch { epoch, timestamp })));
        snapshot
    }

    /// Accepts each record in each state: compaction removes any of the earlier ones.
    pub(crate) fn apply(&mut self, record: Record<S>) {
        match record {
            Record::GroupEpoch(value) => self.group_epoch = value,
            Record::TargetEpoch(value) => self.target_epoch = value,
            Record::Member(id, new) => {
                let old = set(&mut self.members, Arc::clone(&id), new.clone());
                self.index_member(&id, [old.as_deref(), new.as_deref()]);
            }
            Record::Target(id, new) => {
                self.target_items += new.as_ref().map_or(0, SortedSet::len);
                self.target_items -= set(&mut self.targets, id, new).as_ref().map_or(0, SortedSet::len);
            }
            Record::Current(id, new) => {
                let old = set(&mut self.currents, Arc::clone(&id), new.clone());
                let both = [old.as_deref(), new.as_deref()];
                S::index_current(&mut self.index, &id, both);
                let [removed, added] = both.map(|one| one.map_or(0, |one| one.assigned.len() + one.revoking.len()));
                self.owned_items = self.owned_items + added - removed;
                let stable = both.map(|current| current.filter(|current| current.state == MemberState::Stable));
                self.stable_epochs.replace(stable.map(|current| Some([current?.epoch])));
            }
            Record::Own(key, new) => S::apply_own(&mut self.index, key, new),
        }
    }

    fn index_member(&mut self, id: &Arc<str>, both @ [old, new]: [Option<&S::Member>; 2]) {
        if let Some(instance) = old.and_then(Member::instance_id)
            && self.instances.get(instance) == Some(id)
        {
            self.instances.remove_mut(instance);
        }
        if let Some(instance) = new.and_then(Member::instance_id).cloned() {
            self.instances.insert_mut(instance, Arc::clone(id));
        }
        let [removed, added] =
            both.map(|member| member.map_or(0, |member| BYTES_PER_MEMBER + id.len() + member.bytes()));
        self.member_bytes = self.member_bytes + added - removed;
        S::index_member(&mut self.index, id, both);
    }

    /// The records that build this snapshot. Kafka needs their tombstones in the reverse order.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record<S>> {
        fn of<S: Schema, V: Clone>(
            map: &ByName<V>,
            record: fn(Arc<str>, Option<V>) -> Record<S>,
        ) -> impl Iterator<Item = Record<S>> {
            map.iter().map(move |(name, value)| record(Arc::clone(name), Some(value.clone())))
        }
        (self.group_epoch.map(|value| Record::GroupEpoch(Some(value))).into_iter())
            .chain(S::own_records(&self.index))
            .chain(of(&self.members, Record::Member))
            .chain(self.target_epoch.map(|value| Record::TargetEpoch(Some(value))))
            .chain(of(&self.targets, Record::Target))
            .chain(of(&self.currents, Record::Current))
    }

    pub(crate) fn group_epoch(&self) -> GroupEpoch {
        self.group_epoch.unwrap_or_default()
    }

    pub(crate) fn target_epoch(&self) -> TargetEpoch {
        self.target_epoch.unwrap_or_default()
    }

    pub(crate) fn state(&self) -> ModernState {
        let target = self.target_epoch().epoch;
        if self.members.is_empty() {
            ModernState::Empty
        } else if self.group_epoch().epoch > target {
            ModernState::Assigning
        } else if self.stable_epochs.get(&target) < self.size() {
            ModernState::Reconciling
        } else {
            ModernState::Stable
        }
    }

    /// The number of members.
    pub(crate) fn size(&self) -> usize {
        self.members.size()
    }

    /// Ordered by id.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<S::Member>)> {
        self.members.iter()
    }

    pub(crate) fn member(&self, id: &str) -> Option<&Arc<S::Member>> {
        self.members.get(id)
    }

    /// The id of the member with this instance id.
    pub(crate) fn static_member(&self, instance: &str) -> Option<&Arc<str>> {
        self.instances.get(instance)
    }

    /// Epoch 0 and no items for a new member.
    pub(crate) fn current(&self, id: &str) -> &CurrentAssignment<S::Item> {
        self.currents.get(id).map_or(&self.unassigned, Arc::as_ref)
    }

    pub(crate) fn target(&self, id: &str) -> SortedSet<S::Item> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    #[cfg(test)]
    pub(crate) fn check_indexes(&self) {
        let mut rebuilt = Self::default();
        for record in self.records().map(|record| S::encode(&record, "g")) {
            rebuilt.apply(S::decode(&record.key, record.value.as_deref()).unwrap().unwrap().1);
        }
        assert_eq!(rebuilt, *self, "the indexes follow from the records");
    }

    pub(crate) fn index(&self) -> &S::Index {
        &self.index
    }

    /// Whether all members, if any, are static ones that have left.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stable_epochs.get(&ConsumerHeartbeat::STATIC_LEAVE_EPOCH) == self.size()
    }

    /// The items that take memory.
    pub(crate) fn item_count(&self) -> usize {
        self.target_items.max(self.owned_items)
    }

    /// The memory of the members without their items.
    pub(crate) fn member_bytes(&self) -> usize {
        self.member_bytes + S::member_index_bytes(&self.index)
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
