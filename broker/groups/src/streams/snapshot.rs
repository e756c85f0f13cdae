// SPDX-License-Identifier: Apache-2.0
//! The topology of a streams group, and indexes of its tasks and endpoints.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use super::memory::Memory;
use super::records::StreamsMember;
use super::{CurrentAssignment, Snapshot, Streams};
use crate::messages::TopicCommit;
use crate::modern::{BYTES_PER_ENTRY, Counts, Member, Record, Schema};
use crate::task::{Task, TaskRole};
use crate::topology::Topology;

/// An endpoint in a response beside its host: the port, three lengths, and the tags.
const BYTES_PER_ENDPOINT: usize = 8;
/// The memory of a tag beside its texts.
const BYTES_PER_TAG: usize = 64;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Index {
    /// Never changes while the group exists.
    pub(super) topology: Option<Arc<Topology>>,
    /// Tasks with the ids of the members that own them.
    owners: Counts<(Task, Arc<str>)>,
    /// The size of the members' endpoints in a response.
    pub(super) endpoint_bytes: usize,
    /// The hashes of each member's endpoint and of its assignment, combined by XOR.
    endpoints_hash: u64,
}

impl Index {
    /// The members that have the task in its role, or still have to revoke it.
    pub(super) fn owners(&self, task: Task) -> impl Iterator<Item = &Arc<str>> {
        let owners = self.owners.keys_from((task.clone(), Arc::default()));
        owners.take_while(move |(owned, _)| *owned == task).map(|(_, id)| id)
    }

    /// Kafka counts in memory, so after a failover a member can take outdated endpoints for current ones.
    pub(super) fn endpoint_epoch(&self, topics_hash: i64) -> i32 {
        let positive = i32::try_from(hash((self.endpoints_hash, topics_hash)) >> 33).expect("31 bits").max(1);
        if self.endpoint_bytes == 0 { 0 } else { positive }
    }
}

impl Snapshot {
    /// Such a member has not sent the group's topics, so it must neither create them nor learn their names.
    pub(super) fn has_stale_topology(&self, id: &str) -> bool {
        let both = self.member(id).zip(self.index().topology.as_ref());
        both.is_some_and(|(member, topology)| member.topology_epoch < topology.epoch())
    }
}

/// Another function in another version only causes one more list of endpoints.
fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Schema for Streams {
    type Index = Index;
    type Memory = Memory;
    const BYTES_PER_ITEM: usize = BYTES_PER_ENTRY + 80;

    fn apply_own(index: &mut Index, (): (), topology: Option<Arc<Topology>>) {
        index.topology = topology;
    }

    fn own_records(index: &Index) -> impl Iterator<Item = Record<Self>> {
        index.topology.iter().map(|topology| Record::Own((), Some(Arc::clone(topology))))
    }

    fn index_member(index: &mut Index, id: &Arc<str>, both: [Option<&StreamsMember>; 2]) {
        let endpoints = both.map(|member| member?.endpoint.as_ref());
        let [removed, added] = endpoints.map(|endpoint| endpoint.map_or(0, |one| one.host.len() + BYTES_PER_ENDPOINT));
        index.endpoint_bytes = index.endpoint_bytes + added - removed;
        for endpoint in endpoints.into_iter().flatten() {
            index.endpoints_hash ^= hash((id, endpoint));
        }
    }

    fn index_current(index: &mut Index, id: &Arc<str>, both: [Option<&CurrentAssignment>; 2]) {
        index.owners.replace(both.map(|current| Some(current?.owned().map(|task| (task, Arc::clone(id))))));
        for current in both.into_iter().flatten() {
            index.endpoints_hash ^= hash((id, &current.assigned));
        }
    }

    fn item_of(index: &Index, topic: &TopicCommit, partition: i32) -> Option<Task> {
        let subtopology = Arc::clone(&index.topology.as_ref()?.reader(&topic.topic)?.id);
        Some(Task { role: TaskRole::Active, subtopology, partition })
    }

    fn may_be_subscribed(group: &Snapshot, topic: &str) -> bool {
        group.size() > 0 && group.index().topology.as_ref().is_some_and(|topology| topology.reader(topic).is_some())
    }
}

impl Member for StreamsMember {
    fn instance_id(&self) -> Option<&Arc<str>> {
        self.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(&self) -> i32 {
        self.rebalance_timeout_ms
    }

    fn bytes(&self) -> usize {
        let texts = self.instance_id.iter().chain(&self.rack_id).chain(self.endpoint.iter().map(|one| &one.host));
        let texts = texts.chain([&self.client_id, &self.client_host, &self.process_id]).map(|text| text.len());
        texts.chain(self.client_tags.iter().map(|(key, value)| BYTES_PER_TAG + key.len() + value.len())).sum()
    }
}
