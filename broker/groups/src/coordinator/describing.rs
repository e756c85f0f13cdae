// SPDX-License-Identifier: Apache-2.0
//! ListGroups and DescribeGroups (`listGroups` and `describeGroups` in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use bytes::Bytes;

use super::{GroupCoordinator, Phase};
use crate::GroupError;
use crate::group::{Group, GroupState, Member};

/// A group in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSummary {
    /// The group's id.
    pub group_id: Arc<str>,
    pub state: GroupState,
    /// Empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    pub generation: i32,
    /// Ids of its members.
    pub members: Vec<Arc<str>>,
}

/// A group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupDescription {
    /// The group's state.
    pub state: GroupState,
    /// Empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// The selected protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// In the order of their ids.
    pub members: Vec<MemberDescription>,
}

/// A member of a described group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberDescription {
    /// Its id.
    pub member_id: Arc<str>,
    /// Of a static member (KIP-345).
    pub group_instance_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// Its metadata for the group's protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// Its last assignment.
    pub assignment: Bytes,
}

impl GroupCoordinator {
    /// Checks that the coordinator serves requests.
    ///
    /// # Errors
    /// If it is loading or unloaded.
    pub fn check_serving(&self) -> Result<(), GroupError> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(GroupError::CoordinatorLoadInProgress),
            Phase::Unloaded => Err(GroupError::NotCoordinator),
        }
    }

    /// All groups, ordered by id.
    pub fn groups(&self) -> impl Iterator<Item = GroupSummary> {
        self.groups.values().map(|group| GroupSummary {
            group_id: Arc::clone(&group.id),
            state: group.state,
            protocol_type: protocol_type(group),
            generation: group.generation,
            members: group.members.keys().cloned().collect(),
        })
    }

    /// Describes one group.
    ///
    /// # Errors
    /// [`GroupError::GroupIdNotFound`], or as [`Self::check_serving`].
    pub fn describe(&self, group_id: &str) -> Result<GroupDescription, GroupError> {
        self.check_serving()?;
        let group = self.groups.get(group_id).ok_or(GroupError::GroupIdNotFound)?;
        // During a rebalance no protocol is selected.
        let protocol = group.protocol.clone().filter(|_| group.state == GroupState::Stable);
        let member = |member: &Member| MemberDescription {
            member_id: Arc::clone(&member.id),
            group_instance_id: member.instance.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            metadata: protocol.as_deref().map_or_else(Bytes::new, |name| member.metadata(Some(name))),
            assignment: member.assignment.clone(),
        };
        Ok(GroupDescription {
            state: group.state,
            protocol_type: protocol_type(group),
            members: group.members.values().map(member).collect(),
            protocol: protocol.unwrap_or_else(|| Arc::from("")),
        })
    }
}

fn protocol_type(group: &Group) -> Arc<str> {
    group.protocol_type.clone().unwrap_or_else(|| Arc::from(""))
}
