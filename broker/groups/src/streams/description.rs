// SPDX-License-Identifier: Apache-2.0
//! A streams group as StreamsGroupDescribe returns it.

use std::sync::Arc;

use super::configured::ConfiguredTopology;
use super::reported_offsets::ReportedOffsets;
use super::{Snapshot, Streams};
use crate::messages::Endpoint;
use crate::modern::ModernGroup;
use crate::status::ModernState;
use crate::task::{TaskOffset, Tasks};
use crate::topology::{InternalTopic, Topology};

/// The committed state of a group. It takes constant time to get one, so read the members after releasing the coordinator.
#[derive(Clone, Debug)]
pub struct StreamsGroupDescription {
    pub state: ModernState,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    /// The topics or the limit that prevent an assignment, as a sentence for administrators.
    pub blocked_by: Option<Arc<str>>,
    /// As the first member has sent it.
    pub topology: Arc<Topology>,
    configured: Arc<ConfiguredTopology>,
    offsets: ReportedOffsets,
    snapshot: Snapshot,
}

/// A member of a [`StreamsGroupDescription`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsMemberDescription<'a> {
    pub member_id: &'a str,
    /// -2 for a static member that has left.
    pub member_epoch: i32,
    /// Of a static member.
    pub instance_id: Option<&'a str>,
    pub rack_id: Option<&'a str>,
    pub client_id: &'a str,
    pub client_host: &'a str,
    pub topology_epoch: i32,
    pub process_id: &'a str,
    pub endpoint: Option<&'a Endpoint>,
    /// Keys and values.
    pub client_tags: &'a [(Arc<str>, Arc<str>)],
    /// As last reported to this coordinator.
    pub task_offsets: &'a [TaskOffset],
    pub task_end_offsets: &'a [TaskOffset],
    /// Includes the tasks that it has to revoke.
    pub assignment: Tasks,
    pub target: Tasks,
}

impl StreamsGroupDescription {
    /// The number of partitions that a topic of the topology needs; 0 if missing source topics leave it open.
    pub fn partitions_of(&self, topic: &InternalTopic) -> i32 {
        self.configured.sizes.get(&topic.name).copied().unwrap_or(topic.partitions)
    }

    /// In the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = StreamsMemberDescription<'_>> {
        self.snapshot.members().map(|(id, member)| {
            let (current, [task_offsets, task_end_offsets]) = (self.snapshot.current(id), self.offsets.of(id));
            StreamsMemberDescription {
                member_id: id,
                member_epoch: current.epoch,
                instance_id: member.instance_id.as_deref(),
                rack_id: member.rack_id.as_deref(),
                client_id: &member.client_id,
                client_host: &member.client_host,
                topology_epoch: member.topology_epoch,
                process_id: &member.process_id,
                endpoint: member.endpoint.as_ref(),
                client_tags: &member.client_tags,
                task_offsets,
                task_end_offsets,
                assignment: current.owned().collect(),
                target: self.snapshot.target(id),
            }
        })
    }
}

impl ModernGroup<Streams> {
    pub(crate) fn state(&self) -> ModernState {
        if self.problem().is_some() { ModernState::NotReady } else { self.committed.state() }
    }

    fn problem(&self) -> Option<&Arc<str>> {
        self.memory.configured.problem.as_ref().filter(|_| self.committed.size() > 0).map(|status| &status.detail)
    }

    pub(crate) fn describe(&self) -> StreamsGroupDescription {
        StreamsGroupDescription {
            state: self.state(),
            group_epoch: self.committed.group_epoch().epoch,
            assignment_epoch: self.committed.target_epoch().epoch,
            assignor: "sticky",
            blocked_by: self.problem().or(self.blocked_by.as_ref()).cloned(),
            topology: self.committed.index().topology.clone().unwrap_or_default(),
            configured: Arc::clone(&self.memory.configured),
            offsets: self.memory.offsets.clone(),
            snapshot: self.committed.clone(),
        }
    }
}
