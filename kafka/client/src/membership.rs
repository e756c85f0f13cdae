// SPDX-License-Identifier: Apache-2.0
//! Membership in a consumer group with the classic protocol. Supports the range assignor, which all of Kafka's clients
//! offer by default, so that they can share a group with this one. In a group with members of KIP-848 the coordinator
//! assigns the partitions, and no member is the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::consumer_protocol::{self, AssignedPartitions, Assignment, PROTOCOL_TYPE, Subscription};
use odradek_wire::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
    LeaveGroupRequest, MemberIdentity, SyncGroupRequest, SyncGroupRequestAssignment,
};

use crate::cluster::{Client, JOIN_TIMEOUT, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};
use crate::groups::{Committer, partitions_of};
use crate::retry::Retry;

/// Interval of the heartbeats, Kafka's `heartbeat.interval.ms`.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The coordinator removes a member without heartbeats after this time, Kafka's `session.timeout.ms`.
const SESSION_TIMEOUT_MS: i32 = 45_000;
/// How long the coordinator waits for a member to join again when the group rebalances.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// Name of the range assignor.
const RANGE: &str = "range";

/// A member of a group.
#[derive(Debug)]
pub struct Membership {
    group: String,
    topics: Vec<TopicName>,
    committer: Committer,
}

/// Whether a member must join again before it can go on: the group rebalances, or the session has expired.
pub fn must_rejoin(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration | ErrorCode::UnknownMemberId)
    )
}

impl Membership {
    /// A member that has not joined yet.
    pub fn new(group: String, topics: Vec<TopicName>) -> Self {
        Self { group, topics, committer: Committer { generation: -1, member_id: String::new() } }
    }

    /// Name of the group.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Joins the group, or joins again. Returns the partitions that are assigned to this member.
    pub async fn join(&mut self, client: &mut Client) -> Result<Vec<TopicPartition>, Error> {
        let mut retry = Retry::within(JOIN_TIMEOUT);
        loop {
            let error = match self.try_join(client).await {
                Ok(partitions) => return Ok(partitions),
                Err(error) => error,
            };
            match error.code() {
                // The new member id is known now.
                Some(ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress) => {}
                Some(ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => self.committer.member_id.clear(),
                _ => return Err(error),
            }
            if !retry.pause().await {
                return Err(error);
            }
        }
    }

    async fn try_join(&mut self, client: &mut Client) -> Result<Vec<TopicPartition>, Error> {
        let unreadable = |reason: String| Error::Unreadable { subject: Subject::Group(self.group.clone()), reason };
        let topics = self.topics.iter().map(|topic| topic.as_str().into()).collect();
        let subscription = Subscription { topics, user_data: None };
        let metadata = consumer_protocol::encode(&subscription).map_err(|error| unreadable(error.to_string()))?;
        let request = JoinGroupRequest {
            group_id: self.group.as_str().into(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: self.committer.member_id.as_str().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol { name: RANGE.into(), metadata }],
            ..JoinGroupRequest::default()
        };
        let joined =
            client.call_coordinator(&self.group, JOIN_TIMEOUT, |_| request.clone(), |joined| joined.error_code).await?;
        if !joined.member_id.is_empty() {
            joined.member_id.as_str().clone_into(&mut self.committer.member_id);
        }
        check(|| self.subject(), joined.error_code, None)?;
        self.committer.generation = joined.generation_id;
        let assignments = if joined.leader == joined.member_id && !joined.skip_assignment {
            assign(client, &joined).await?
        } else {
            Vec::new()
        };
        let request = SyncGroupRequest {
            group_id: self.group.as_str().into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: joined.protocol_name.clone(),
            assignments,
            ..SyncGroupRequest::default()
        };
        let synced =
            client.call_coordinator(&self.group, JOIN_TIMEOUT, |_| request.clone(), |synced| synced.error_code).await?;
        check(|| self.subject(), synced.error_code, None)?;
        if synced.assignment.is_empty() {
            return Ok(Vec::new());
        }
        let assignment = consumer_protocol::decode::<Assignment>(synced.assignment);
        Ok(partitions_of(&assignment.map_err(|error| unreadable(error.to_string()))?))
    }

    /// Tells the coordinator that this member is alive. See [`must_rejoin`] for its errors.
    pub async fn heartbeat(&mut self, client: &mut Client) -> Result<(), Error> {
        let request = HeartbeatRequest {
            group_id: self.group.as_str().into(),
            generation_id: self.committer.generation,
            member_id: self.committer.member_id.as_str().into(),
            ..HeartbeatRequest::default()
        };
        let response =
            client.call_coordinator(&self.group, REQUEST_TIMEOUT, |_| request.clone(), |response| response.error_code);
        check(|| self.subject(), response.await?.error_code, None)
    }

    /// Commits offsets. See [`must_rejoin`] for its errors.
    pub async fn commit(
        &mut self,
        client: &mut Client,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        client.commit(&self.group, &self.committer, offsets).await
    }

    /// Leaves the group, so that its other members get the partitions at once.
    pub async fn leave(&mut self, client: &mut Client) -> Result<(), Error> {
        if self.committer.member_id.is_empty() {
            return Ok(());
        }
        let member_id = || self.committer.member_id.as_str().into();
        let request = |version: i16| {
            let group_id = self.group.as_str().into();
            if version < 3 {
                return LeaveGroupRequest { group_id, member_id: member_id(), members: vec![] };
            }
            let member = MemberIdentity { member_id: member_id(), ..MemberIdentity::default() };
            LeaveGroupRequest { group_id, members: vec![member], ..LeaveGroupRequest::default() }
        };
        let response =
            client.call_coordinator(&self.group, REQUEST_TIMEOUT, request, |response| response.error_code).await?;
        check(|| self.subject(), response.error_code, None)
    }

    fn subject(&self) -> Subject {
        Subject::Group(self.group.clone())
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
