// SPDX-License-Identifier: Apache-2.0
//! Membership in a consumer group with the classic protocol. Supports the range assignor, which all of Kafka's clients
//! offer by default, so that they can share a group with this one. In a group with members of KIP-848 the coordinator
//! assigns the partitions, and no member is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::consumer_protocol::{self, AssignedPartitions, Assignment, PROTOCOL_TYPE, Subscription};
use odradek_wire::messages::{JoinGroupResponse, JoinGroupResponseMember, SyncGroupRequestAssignment};

use crate::cluster::{Client, JOIN_TIMEOUT};
use crate::error::{Error, Subject};
use crate::group_member::{GroupMember, GroupProtocol};
use crate::groups::partitions_of;
use crate::retry::Retry;

/// Interval of the heartbeats, Kafka's `heartbeat.interval.ms`.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The session timeout is Kafka's default of `session.timeout.ms`.
const RANGE: GroupProtocol = GroupProtocol {
    protocol_type: PROTOCOL_TYPE,
    name: "range",
    session_timeout_ms: 45_000,
    rebalance_timeout_ms: 60_000,
};

/// A member of a consumer group.
#[derive(Debug)]
pub struct Membership {
    member: GroupMember,
    topics: Vec<TopicName>,
}

impl Membership {
    /// A member that has not joined yet.
    pub fn new(group: String, topics: Vec<TopicName>) -> Self {
        Self { member: GroupMember::new(group, RANGE), topics }
    }

    /// Name of the group.
    pub fn group(&self) -> &str {
        &self.member.group
    }

    /// Joins the group, or joins again. Returns the partitions that are assigned to this member.
    pub async fn join(&mut self, client: &mut Client) -> Result<Vec<TopicPartition>, Error> {
        let mut retry = Retry::within(JOIN_TIMEOUT);
        loop {
            let error = match self.try_join(client).await {
                Ok(partitions) => return Ok(partitions),
                Err(error) => error,
            };
            if !self.member.prepare_rejoin(&error) || !retry.pause().await {
                return Err(error);
            }
        }
    }

    async fn try_join(&mut self, client: &mut Client) -> Result<Vec<TopicPartition>, Error> {
        let subject = self.member.subject();
        let unreadable = |reason: String| Error::Unreadable { subject: subject.clone(), reason };
        let topics = self.topics.iter().map(|topic| topic.as_str().into()).collect();
        let subscription = Subscription { topics, user_data: None };
        let metadata = consumer_protocol::encode(&subscription).map_err(|error| unreadable(error.to_string()))?;
        let joined = self.member.join(client, metadata).await?;
        let assignments = if joined.leader == joined.member_id && !joined.skip_assignment {
            assign(client, &joined).await?
        } else {
            Vec::new()
        };
        let assignment = self.member.sync(client, &joined, assignments).await?;
        if assignment.is_empty() {
            return Ok(Vec::new());
        }
        let assignment = consumer_protocol::decode::<Assignment>(assignment);
        Ok(partitions_of(&assignment.map_err(|error| unreadable(error.to_string()))?))
    }

    /// Tells the coordinator that this member is alive. See [`must_rejoin`](crate::must_rejoin) for its errors.
    pub async fn heartbeat(&mut self, client: &mut Client) -> Result<(), Error> {
        self.member.heartbeat(client).await
    }

    /// Commits offsets. See [`must_rejoin`](crate::must_rejoin) for its errors.
    pub async fn commit(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        client.commit(&self.member.group, &self.member.committer, offsets).await
    }

    /// Leaves the group, so that its other members get the partitions at once.
    pub async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        self.member.leave(client).await
    }
}

/// Assigns the partitions of all subscribed topics, as the leader of the group.
async fn assign(client: &mut Client, joined: &JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>, Error> {
    let mut subscribers: BTreeMap<TopicName, Vec<&JoinGroupResponseMember>> = BTreeMap::new();
    for member in &joined.members {
        // A member with an unreadable subscription gets no partitions.
        let Ok(subscription) = consumer_protocol::decode::<Subscription>(member.metadata.clone()) else { continue };
        let topics: BTreeSet<_> = subscription.topics.iter().filter_map(|topic| TopicName::new(topic).ok()).collect();
        for topic in topics {
            subscribers.entry(topic).or_default().push(member);
        }
    }
    let topics: Vec<TopicName> = subscribers.keys().cloned().collect();
    let metadata = client.metadata(Some(&topics)).await?;
    let mut assignments: BTreeMap<&str, Assignment> =
        joined.members.iter().map(|member| (&*member.member_id, Assignment::default())).collect();
    for (topic, members) in &mut subscribers {
        // Topics that do not exist have no partitions.
        let found = metadata.topics.iter().find(|found| found.name.as_deref() == Some(topic.as_str()));
        let partitions = found.map_or(0, |found| found.partitions.len());
        // Static members come first, ordered by instance id (`AbstractPartitionAssignor.MemberInfo`).
        members.sort_by_key(|member| {
            (member.group_instance_id.is_none(), member.group_instance_id.clone(), member.member_id.clone())
        });
        for (member, range) in members.iter().zip(ranges(partitions, members.len())) {
            if let Some(assignment) = assignments.get_mut(&*member.member_id)
                && !range.is_empty()
            {
                let partitions = range.filter_map(|index| i32::try_from(index).ok()).collect();
                assignment.assigned_partitions.push(AssignedPartitions { topic: topic.as_str().into(), partitions });
            }
        }
    }
    let encode = |(member, assignment): (&str, Assignment)| {
        let unreadable = |reason: String| Error::Unreadable { subject: Subject::Cluster, reason };
        let assignment = consumer_protocol::encode(&assignment).map_err(|error| unreadable(error.to_string()))?;
        Ok(SyncGroupRequestAssignment { member_id: member.into(), assignment })
    };
    assignments.into_iter().map(encode).collect()
}

/// Divides partitions into one range per member. The first members get one more if the numbers do not divide
/// (`RangeAssignor`).
fn ranges(partitions: usize, members: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let (each, rest) = (partitions / members.max(1), partitions % members.max(1));
    (0..members).map(move |member| {
        let start = member * each + member.min(rest);
        start..start + each + usize::from(member < rest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_those_of_the_java_assignor() {
        let divide = |partitions, members| ranges(partitions, members).collect::<Vec<_>>();
        assert_eq!(divide(7, 3), [0..3, 3..5, 5..7]);
        assert_eq!(divide(2, 3), [0..1, 1..2, 2..2]);
        assert_eq!(divide(4, 1).first(), Some(&(0..4)));
        assert_eq!(divide(0, 2), [0..0, 0..0]);
    }
}
