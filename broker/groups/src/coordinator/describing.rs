// SPDX-License-Identifier: Apache-2.0
//! ListGroups and DescribeGroups (`listGroups` and `describeGroups` in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::Account;

use super::{GroupCoordinator, Phase};
use crate::classic::Member;
use crate::consumer::ConsumerGroupDescription;
use crate::error::{GroupError, Refusal};
use crate::group::{Group, match_group};
use crate::share::ShareGroupDescription;
use crate::status::{ClassicState, GroupState, GroupType};
use crate::streams::StreamsGroupDescription;

/// A group in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSummary {
    /// The group's id.
    pub group_id: Arc<str>,
    /// The account that the group is charged to.
    pub account: Account,
    pub state: GroupState,
    /// Empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// The group epoch of a consumer group.
    pub generation: i32,
    /// Ids of its members.
    pub members: Vec<Arc<str>>,
}

/// A classic group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupDescription {
    /// The group's state.
    pub state: ClassicState,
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
    /// Fails if the coordinator is still loading or has been unloaded.
    pub fn check_serving(&self) -> Result<(), GroupError> {
        match self.phase {
            Phase::Active => Ok(()),
            Phase::Loading => Err(GroupError::CoordinatorLoadInProgress),
            Phase::Unloaded => Err(GroupError::NotCoordinator),
        }
    }

    /// All groups, ordered by id.
    pub fn groups(&self) -> impl Iterator<Item = GroupSummary> {
        self.groups.iter().map(|(id, group)| {
            let (generation, members) = match_group!(group, {
                Classic(group) => (group.generation, group.members.keys().cloned().collect()),
                Modern(group) => {
                    (group.committed.group_epoch().epoch, group.committed.members().map(|(id, _)| Arc::clone(id)).collect())
                },
            });
            GroupSummary {
                group_id: Arc::clone(id),
account: self.accounts.of_group(id).clone(),
                state: group.state(),
                protocol_type: group.protocol_type(),
                generation,
                members,
            }
        })
    }

    /// `None` if there is no such group.
    pub fn group_type(&self, group_id: &str) -> Option<GroupType> {
        Some(self.groups.get(group_id)?.state().group_type())
    }

    /// Describes one consumer group.
    ///
    /// # Errors
    /// Fails if the coordinator is loading or unloaded, or if no group of this type has the id.
    pub fn describe_consumer_group(&self, group_id: &str) -> Result<ConsumerGroupDescription, Refusal> {
        self.check_serving()?;
        match self.groups.get(group_id) {
            Some(Group::Consumer(group)) => Ok(group.describe(&self.settings)),
            _ => Err(self.no_group_of_type(group_id, GroupType::Consumer)),
        }
    }

    /// Describes one streams group.
    ///
    /// # Errors
    /// Fails if the coordinator is loading or unloaded, or if no group of this type has the id.
    pub fn describe_streams_group(&self, group_id: &str) -> Result<StreamsGroupDescription, Refusal> {
        self.check_serving()?;
        match self.groups.get(group_id) {
            Some(Group::Streams(group)) => Ok(group.describe()),
            _ => Err(self.no_group_of_type(group_id, GroupType::Streams)),
        }
    }

    /// Describes one share group.
    ///
    /// # Errors
    /// Fails if the coordinator is loading or unloaded, or if no group of this type has the id.
    pub fn describe_share_group(&self, group_id: &str) -> Result<ShareGroupDescription, Refusal> {
        self.check_serving()?;
        match self.groups.get(group_id) {
            Some(Group::Share(group)) => Ok(group.describe()),
            _ => Err(self.no_group_of_type(group_id, GroupType::Share)),
        }
    }

    /// Describes one classic group.
    ///
    /// # Errors
    /// Returns [`GroupError::GroupIdNotFound`] if no classic group has this id. Also fails if the coordinator is
    /// loading or unloaded.
    pub fn describe(&self, group_id: &str) -> Result<GroupDescription, GroupError> {
        self.check_serving()?;
        let group = self.classic_group(group_id).ok_or(GroupError::GroupIdNotFound)?;
        // During a rebalance no protocol is selected.
        let protocol = group.protocol.clone().filter(|_| group.state == ClassicState::Stable);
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
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            members: group.members.values().map(member).collect(),
            protocol: protocol.unwrap_or_else(|| Arc::from("")),
        })
    }
}
