// SPDX-License-Identifier: Apache-2.0
//! Membership in a consumer group that uses the classic protocol.
//!
//! It supports the range assignor, which all of Kafka's clients offer by default, so they can be in the same group as
//! this client. If the group also has members that use KIP-848, the coordinator assigns the partitions and no member is
//! the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::consumer_protocol::{self, AssignedPartitions, Assignment, PROTOCOL_TYPE, Subscription};
use odradek_wire::messages::{JoinGroupResponse, JoinGroupResponseMember, SyncGroupRequestAssignment};

use crate::cluster::{Client, JOIN_TIMEOUT};
use crate::error::{Error, Subject};
use crate::group_member::{GroupMember, GroupProtocol};
use crate::groups::{Commit, Committer, partitions_of};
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
    /// If this member leads the group: the number of partitions of each topic of any member, at the last join.
    assigned_topics: BTreeMap<TopicName, usize>,
}

impl Membership {
    /// A member that has not joined yet.
    pub fn new(group: String, topics: Vec<TopicName>) -> Self {
        Self { member: GroupMember::new(group, RANGE), topics, assigned_topics: BTreeMap::new() }
    }

    /// A static member without topics (KIP-345). Its first join replaces the member with the same `group.instance.id`,
    /// which then gets `FENCED_INSTANCE_ID`. That join causes no rebalance, even if the topics differ.
    pub fn new_static(group: String, instance_id: &str) -> Self {
        let mut membership = Self::new(group, Vec::new());
        membership.member.committer.instance_id = Some(instance_id.into());
        membership
    }

    /// Sets the topics for the next join. The classic protocol has no patterns: a member passes the topics that match,
    /// and joins again when they change.
    pub fn subscribe(&mut self, topics: Vec<TopicName>) {
        self.topics = topics;
    }

    /// For [`Client::commit`] on another client, until the next join.
    pub fn committer(&self) -> Committer {
        self.member.committer.clone()
    }

    /// Whether this member leads the group and must join again, because a topic of any member was created, was deleted,
    /// or has more partitions. The coordinator does not watch topics.
    ///
    /// # Errors
    /// Fails if no broker returns the metadata of the topics.
    pub async fn is_assignment_outdated(&self, client: &mut Client) -> Result<bool, Error> {
        let topics: Vec<TopicName> = self.assigned_topics.keys().cloned().collect();
        Ok(count_partitions(client, topics).await? != self.assigned_topics)
    }

    /// Name of the group.
    pub fn group(&self) -> &str {
        &self.member.group
    }

    /// Joins the group, or joins again. Returns the partitions that are assigned to this member.
    ///
    /// # Errors
    /// Fails on an error that joining again cannot resolve, such as a missing permission, or if the group keeps
    /// rebalancing until the join times out.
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
        // Only the leader's response has members.
        let subscribers = subscribers(&joined);
        self.assigned_topics = count_partitions(client, subscribers.keys().cloned().collect()).await?;
        let assignments = if joined.leader == joined.member_id && !joined.skip_assignment {
            assign(&joined, subscribers, &self.assigned_topics)?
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

    /// Tells the coordinator that this member is alive.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the heartbeat. [`must_rejoin`](crate::must_rejoin) says
    /// whether the member has to join again.
    pub async fn heartbeat(&mut self, client: &mut Client) -> Result<(), Error> {
        self.member.heartbeat(client).await
    }

    /// Commits offsets.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the offset of any partition.
    /// [`must_rejoin`](crate::must_rejoin) says whether the member has to join again.
    pub async fn commit(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        client.commit(&self.member.group, &self.member.committer, &Commit::of_offsets(offsets)).await
    }

    /// Leaves the group, so that its other members get the partitions at once.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or does not remove the member. It succeeds if the member is gone.
    pub async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        self.member.leave(client).await
    }
}

/// The members that subscribe to each topic.
fn subscribers(joined: &JoinGroupResponse) -> BTreeMap<TopicName, Vec<&JoinGroupResponseMember>> {
    let mut subscribers: BTreeMap<TopicName, Vec<&JoinGroupResponseMember>> = BTreeMap::new();
    for member in &joined.members {
        // A member with an unreadable subscription gets no partitions.
        let Ok(subscription) = consumer_protocol::decode::<Subscription>(member.metadata.clone()) else { continue };
        let topics: BTreeSet<_> = subscription.topics.iter().filter_map(|topic| TopicName::new(topic).ok()).collect();
        for topic in topics {
            subscribers.entry(topic).or_default().push(member);
        }
    }
    subscribers
}

/// Topics that do not exist have no partitions.
async fn count_partitions(client: &mut Client, topics: Vec<TopicName>) -> Result<BTreeMap<TopicName, usize>, Error> {
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let metadata = client.metadata(Some(&topics)).await?;
    let counts: BTreeMap<&str, usize> =
        metadata.topics.iter().filter_map(|found| Some((found.name.as_deref()?, found.partitions.len()))).collect();
    Ok(topics.iter().map(|topic| (topic.clone(), counts.get(topic.as_str()).copied().unwrap_or(0))).collect())
}

/// Assigns the partitions of all subscribed topics, as the leader of the group.
fn assign(
    joined: &JoinGroupResponse,
    mut subscribers: BTreeMap<TopicName, Vec<&JoinGroupResponseMember>>,
    counts: &BTreeMap<TopicName, usize>,
) -> Result<Vec<SyncGroupRequestAssignment>, Error> {
    let mut assignments: BTreeMap<&str, Assignment> =
        joined.members.iter().map(|member| (&*member.member_id, Assignment::default())).collect();
    for (topic, members) in &mut subscribers {
        let partitions = counts.get(topic).copied().unwrap_or(0);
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
