// SPDX-License-Identifier: Apache-2.0
//! A consumer group as ConsumerGroupDescribe returns it.

use std::sync::Arc;

use odradek_model::TopicIdPartition;

use super::Snapshot;
use super::records::MemberMetadata;
use crate::assignors::Assignor;
use crate::modern::{self, Schema};
use crate::partitions::Partitions;
use crate::status::ModernState;

/// The committed state of a group. It takes constant time to get one, so read the members after releasing the coordinator.
#[derive(Clone, Debug)]
pub struct ConsumerGroupDescription {
    pub state: ModernState,
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    pub assignor: Assignor,
    /// The limit that prevents a new assignment, as a sentence for administrators.
    pub blocked_by: Option<Arc<str>>,
    pub(super) snapshot: Snapshot,
}

/// A member of a [`ConsumerGroupDescription`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerMemberDescription<'a> {
    pub member_id: &'a str,
    /// Of a static member.
    pub instance_id: Option<&'a str>,
    pub rack_id: Option<&'a str>,
    /// -2 for a static member that has left.
    pub member_epoch: i32,
    pub client_id: &'a str,
    pub client_host: &'a str,
    /// In ascending order.
    pub topic_names: Vec<&'a str>,
    pub topic_regex: Option<&'a str>,
    /// Includes the partitions that it has to revoke (KAFKA-20431), and may have deleted topics.
    pub assignment: Partitions,
    pub target: Partitions,
    /// Whether it uses JoinGroup and SyncGroup.
    pub is_classic: bool,
}

impl ConsumerGroupDescription {
    /// In the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = ConsumerMemberDescription<'_>> {
        describe_members(&self.snapshot)
    }
}

pub(crate) fn describe_members<S: Schema<Member = MemberMetadata, Item = TopicIdPartition>>(
    group: &modern::Snapshot<S>,
) -> impl Iterator<Item = ConsumerMemberDescription<'_>> {
    group.members().map(|(id, member)| {
        let current = group.current(id);
        ConsumerMemberDescription {
            member_id: id,
            instance_id: member.instance_id.as_deref(),
            rack_id: member.rack_id.as_deref(),
            member_epoch: current.epoch,
            client_id: &member.client_id,
            client_host: &member.client_host,
            topic_names: member.topic_names.iter().collect(),
            topic_regex: member.topic_regex.as_deref(),
            assignment: current.owned().collect(),
            target: group.target(id),
            is_classic: member.classic.is_some(),
        }
    })
}
