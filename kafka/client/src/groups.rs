// SPDX-License-Identifier: Apache-2.0
//! Administration of consumer groups.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::consumer_protocol::{self, Assignment};
use odradek_wire::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, DescribedConsumerGroup, DescribedGroup,
    DescribedGroupMember, DescribedShareGroup, DescribedStreamsGroup, ListGroupsRequest, ListedGroup,
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetFetchRequest,
    OffsetFetchRequestGroup, ShareGroupDescribeRequest, StreamsGroupDescribeRequest,
};
use odradek_wire::{ErrorCode, Request, Text};

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};
use crate::retry::Retry;

/// The group generation and member that commit offsets.
#[derive(Clone, Debug)]
pub struct Committer {
    /// Generation of the group; -1 for a group without members.
    pub(crate) generation: i32,
    /// Id of the member; empty for a group without members.
    pub(crate) member_id: String,
    /// `group.instance.id` of a static member (KIP-345).
    pub(crate) instance_id: Option<Text>,
}

impl Committer {
    /// Can commit only while the group has no members.
    pub const NO_MEMBER: Self = Self { generation: -1, member_id: String::new(), instance_id: None };

    /// The instance id, if the version of a request has the field. With brokers before Kafka 2.3 the member is dynamic.
    pub(crate) fn instance_id_if(&self, has_field: bool) -> Option<Text> {
        self.instance_id.clone().filter(|_| has_field)
    }
}

/// What a group stores for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// Offset of the next record to read.
    pub offset: Offset,
    /// Any text of the consumer. Brokers accept 4 KiB by default (`offset.metadata.max.bytes`).
    pub metadata: String,
}

impl Commit {
    /// These offsets without metadata.
    pub fn of_offsets(offsets: &BTreeMap<TopicPartition, Offset>) -> BTreeMap<TopicPartition, Self> {
        let plain = |offset| Self { offset, metadata: String::new() };
        offsets.iter().map(|(partition, offset)| (partition.clone(), plain(*offset))).collect()
    }
}

/// What a coordinator reports about a group.
#[derive(Clone, Debug)]
pub enum GroupDescription {
    Classic(DescribedGroup),
    /// KIP-848. Has only the error `TOPIC_AUTHORIZATION_FAILED` unless the account may describe all assigned topics.
    Consumer(DescribedConsumerGroup),
    /// KIP-1071. Has only that error unless the account may describe all topics of the topology.
    Streams(DescribedStreamsGroup),
    /// KIP-932. Has that error in the same case as a consumer group.
    Share(DescribedShareGroup),
}

impl GroupDescription {
    pub fn group_id(&self) -> &str {
        match self {
            Self::Classic(group) => &group.group_id,
            Self::Consumer(group) => &group.group_id,
            Self::Streams(group) => &group.group_id,
            Self::Share(group) => &group.group_id,
        }
    }

    /// `GROUP_ID_NOT_FOUND` also for the state `Dead`, which older versions of DescribeGroups have instead.
    pub fn error_code(&self) -> i16 {
        match self {
            Self::Classic(group) if group.group_state == "Dead" => ErrorCode::GroupIdNotFound.code(),
            Self::Classic(group) => group.error_code,
            Self::Consumer(group) => group.error_code,
            Self::Streams(group) => group.error_code,
            Self::Share(group) => group.error_code,
        }
    }

    /// Without an error, Odradek says here what prevents a new target assignment.
    pub fn error_message(&self) -> Option<&str> {
        match self {
            Self::Classic(group) => group.error_message.as_deref(),
            Self::Consumer(group) => group.error_message.as_deref(),
            Self::Streams(group) => group.error_message.as_deref(),
            Self::Share(group) => group.error_message.as_deref(),
        }
    }

    /// One bit for each operation that the account may do with the group, or `i32::MIN` if they are not reported.
    pub fn authorized_operations(&self) -> i32 {
        match self {
            Self::Classic(group) => group.authorized_operations,
            Self::Consumer(group) => group.authorized_operations,
            Self::Streams(group) => group.authorized_operations,
            Self::Share(group) => group.authorized_operations,
        }
    }
}

impl Client {
    /// All groups with the ids of their coordinators, ordered by name.
    ///
    /// # Errors
    /// Fails if any broker cannot be reached or returns an error. Waits for the successors of a fenced broker.
    pub async fn groups(&mut self) -> Result<Vec<(ListedGroup, i32)>, Error> {
        let mut retry = Retry::within(REQUEST_TIMEOUT);
        loop {
            match self.try_list_groups().await {
                Err(error) if error.is_failover() && retry.pause().await => {}
                outcome => return outcome,
            }
        }
    }

    async fn try_list_groups(&mut self) -> Result<Vec<(ListedGroup, i32)>, Error> {
        self.metadata(Some(&[])).await?;
        let requests = self.brokers().map(|broker| (broker, ListGroupsRequest::default())).collect();
        let mut groups = Vec::new();
        // Each broker lists the groups that it coordinates. Without one of the responses the list would be incomplete.
        for (broker, response) in self.call_brokers(requests).await {
            let response = response?;
            check(|| Subject::Cluster, response.error_code, None)?;
            groups.extend(response.groups.into_iter().map(|group| (group, broker)));
        }
        groups.sort_by(|(one, _), (other, _)| one.group_id.cmp(&other.group_id));
        Ok(groups)
    }

    /// State and members of a group; `None` if there is no such group, or if it has an unknown type.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, or if the account may not describe the group.
    pub async fn describe_group(&mut self, group: &str) -> Result<Option<GroupDescription>, Error> {
        let names = || vec![group.into()];
        let classic = |version| DescribeGroupsRequest { groups: names(), include_authorized_operations: version >= 3 };
        let consumer = |_| ConsumerGroupDescribeRequest { group_ids: names(), include_authorized_operations: true };
        let streams = |_| StreamsGroupDescribeRequest {
            group_ids: names(),
            include_authorized_operations: true,
            include_topology_description: false,
        };
        let mut found = self
            .describe_with(group, classic, |all| all.groups.first().cloned().map(GroupDescription::Classic))
            .await?;
        if found.is_none() {
            found = self
                .describe_with(group, consumer, |all| all.groups.first().cloned().map(GroupDescription::Consumer))
                .await?;
        }
        if found.is_none() {
            found = self
                .describe_with(group, streams, |all| all.groups.first().cloned().map(GroupDescription::Streams))
                .await?;
        }
        if found.is_none() {
            let share = |_| ShareGroupDescribeRequest { group_ids: names(), include_authorized_operations: true };
            found = self
                .describe_with(group, share, |all| all.groups.first().cloned().map(GroupDescription::Share))
                .await?;
        }
        Ok(found)
    }

    /// `None` unless the group has the type that this request describes.
    async fn describe_with<R: Request>(
        &mut self,
        group: &str,
        request: impl Fn(i16) -> R,
        first: fn(&R::Response) -> Option<GroupDescription>,
    ) -> Result<Option<GroupDescription>, Error> {
        let code = |response: &R::Response| first(response).map_or(0, |described| described.error_code());
        let described = match self.call_coordinator(group, REQUEST_TIMEOUT, request, code).await {
            Err(Error::Unsupported { .. }) => None,
            response => first(&response?),
        };
        let Some(described) = described else { return Ok(None) };
        match ErrorCode::from_code(described.error_code()) {
            // Kafka also advertises an API while its protocol is disabled.
            Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) => return Ok(None),
            Some(ErrorCode::TopicAuthorizationFailed) => {}
            _ => check(|| Subject::Group(group.to_owned()), described.error_code(), described.error_message())?,
        }
        Ok(Some(described))
    }

    /// All committed offsets of a group.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, the account may not describe the group, or the response reports
    /// an error for a partition.
    pub async fn committed_offsets(&mut self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        Ok(self.commits(group).await?.into_iter().map(|(partition, commit)| (partition, commit.offset)).collect())
    }

    /// All committed offsets of a group, with their metadata.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, the account may not describe the group, or the response reports
    /// an error for a partition.
    pub async fn commits(&mut self, group: &str) -> Result<BTreeMap<TopicPartition, Commit>, Error> {
        let response = self
            .call_coordinator(
                group,
                REQUEST_TIMEOUT,
                |version| {
                    let group_id = group.into();
                    if version < 8 {
                        return OffsetFetchRequest { group_id, topics: None, ..OffsetFetchRequest::default() };
                    }
                    let group =
                        OffsetFetchRequestGroup { group_id, topics: None, ..OffsetFetchRequestGroup::default() };
                    OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() }
                },
                |response| response.groups.first().map_or(response.error_code, |group| group.error_code),
            )
            .await?;
        let code = response.groups.first().map_or(response.error_code, |group| group.error_code);
        // Kafka 4 returns this for a group that does not exist.
        if code == ErrorCode::GroupIdNotFound.code() {
            return Ok(BTreeMap::new());
        }
        check(|| Subject::Group(group.to_owned()), code, None)?;
        let old = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|found| {
                (&topic.name, found.partition_index, found.committed_offset, &found.metadata, found.error_code)
            })
        });
        let new = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| {
            topic.partitions.iter().map(|found| {
                (&topic.name, found.partition_index, found.committed_offset, &found.metadata, found.error_code)
            })
        });
        let mut offsets = BTreeMap::new();
        for (topic, partition, offset, metadata, code) in old.chain(new) {
            let Ok(topic) = TopicName::new(topic) else { continue };
            let partition = TopicPartition { topic, partition };
            check(|| Subject::Partition(partition.clone()), code, None)?;
            if offset >= 0 {
                offsets
                    .insert(partition, Commit { offset, metadata: metadata.as_deref().unwrap_or_default().to_owned() });
            }
        }
        Ok(offsets)
    }

    /// Sets the committed offsets of a group without members.
    ///
    /// # Errors
    /// Fails with `UNKNOWN_MEMBER_ID` if the group has members. Also fails if the coordinator is unavailable, a
    /// partition does not exist, or the account lacks permission.
    pub async fn reset_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        self.commit(group, &Committer::NO_MEMBER, &Commit::of_offsets(offsets)).await
    }

    /// Deletes a group without members, and its committed offsets.
    ///
    /// # Errors
    /// Fails if the group does not exist or still has members, the account may not delete it, or its coordinator is
    /// unavailable.
    pub async fn delete_group(&mut self, group: &str) -> Result<(), Error> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let response = self
            .call_coordinator(
                group,
                REQUEST_TIMEOUT,
                |_| request.clone(),
                |response| response.results.first().map_or(0, |deleted| deleted.error_code),
            )
            .await?;
        for deleted in response.results {
            check(|| Subject::Group(group.to_owned()), deleted.error_code, deleted.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Commits offsets.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects the offset of any partition.
    /// [`must_rejoin`](crate::must_rejoin) says whether the member has to join again.
    pub async fn commit(
        &mut self,
        group: &str,
        committer: &Committer,
        commits: &BTreeMap<TopicPartition, Commit>,
    ) -> Result<(), Error> {
        let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
        for (partition, commit) in commits {
            if topics.last().is_none_or(|topic| topic.name != partition.topic.as_str()) {
                let name = partition.topic.as_str().into();
                topics.push(OffsetCommitRequestTopic {
                    name,
                    partitions: vec![],
                    ..OffsetCommitRequestTopic::default()
                });
            }
            if let Some(topic) = topics.last_mut() {
                topic.partitions.push(OffsetCommitRequestPartition {
                    partition_index: partition.partition,
                    committed_offset: commit.offset,
                    committed_metadata: Some(commit.metadata.as_str().into()),
                    ..OffsetCommitRequestPartition::default()
                });
            }
        }
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: committer.generation,
            member_id: committer.member_id.as_str().into(),
            topics,
            ..OffsetCommitRequest::default()
        };
        let response = self
            .call_coordinator(
                group,
                REQUEST_TIMEOUT,
                |version| OffsetCommitRequest {
                    group_instance_id: committer.instance_id_if(version >= 7),
                    ..request.clone()
                },
                |response| {
                    let mut codes =
                        response.topics.iter().flat_map(|topic| &topic.partitions).map(|done| done.error_code);
                    codes.find(|code| *code != 0).unwrap_or(0)
                },
            )
            .await?;
        for topic in &response.topics {
            for done in &topic.partitions {
                // These concern the group, others the partition.
                let subject = || match (ErrorCode::from_code(done.error_code), TopicName::new(&topic.name)) {
                    (Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed), Ok(topic)) => {
                        Subject::Partition(TopicPartition { topic, partition: done.partition_index })
                    }
                    _ => Subject::Group(group.to_owned()),
                };
                check(subject, done.error_code, None)?;
            }
        }
        Ok(())
    }
}

/// The partitions that are assigned to a member; none while the group rebalances, or if the member is no consumer.
pub fn assigned_partitions(member: &DescribedGroupMember) -> Vec<TopicPartition> {
    let Ok(assignment) = consumer_protocol::decode::<Assignment>(member.member_assignment.clone()) else {
        return Vec::new();
    };
    partitions_of(&assignment)
}

/// The partitions of an assignment.
pub(crate) fn partitions_of(assignment: &Assignment) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for assigned in &assignment.assigned_partitions {
        let Ok(topic) = TopicName::new(&assigned.topic) else { continue };
        partitions
            .extend(assigned.partitions.iter().map(|index| TopicPartition { topic: topic.clone(), partition: *index }));
    }
    partitions
}
