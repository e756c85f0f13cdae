// SPDX-License-Identifier: Apache-2.0
//! Lists, describes and deletes consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::{Client, Subject, assigned_partitions};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::DescribedGroupMember;
use schemars::JsonSchema;
use serde::Serialize;

use crate::command::Command;
use crate::error::Error;
use crate::overview::{Group, LagAccuracy, PartitionLag, Survey, Verdict};
use crate::position::now_ms;

/// A group in the list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListedGroup {
    /// Id of the broker that coordinates the group.
    pub coordinator: i32,
    /// Name of the group.
    pub name: String,
    /// For example `consumer` or `connect`; empty for a group that only has committed offsets.
    pub protocol_type: String,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    /// The rebalance protocol, such as `classic`.
    #[serde(rename = "type")]
    pub group_type: String,
}

/// The groups that the account may describe, ordered by name.
pub async fn list(client: &mut Client) -> Result<Vec<ListedGroup>, Error> {
    let groups = client.groups().await?.into_iter().map(|(group, coordinator)| ListedGroup {
        coordinator,
        name: group.group_id.into(),
        protocol_type: group.protocol_type.into(),
        state: group.group_state.into(),
        group_type: group.group_type.into(),
    });
    Ok(groups.collect())
}

/// A group with its members and offsets.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DescribedGroup {
    /// Id of the broker that coordinates the group.
    pub coordinator: i32,
    /// The members; none for groups with another protocol than the classic one.
    pub members: Vec<Member>,
    /// Name of the group.
    pub name: String,
    /// The partitions with a committed offset, a member or records, as far as the account may describe their topics.
    pub partitions: Vec<GroupPartition>,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    /// How the group is doing and why, the worst first.
    pub verdicts: Vec<Verdict>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A running member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Member {
    /// The client id, which the member has chosen.
    pub client: String,
    /// The member's address, as the coordinator sees it.
    pub host: String,
    /// The member id.
    pub id: String,
}

impl From<&DescribedGroupMember> for Member {
    fn from(member: &DescribedGroupMember) -> Self {
        Self {
            client: member.client_id.to_string(),
            host: member.client_host.to_string(),
            id: member.member_id.to_string(),
        }
    }
}

/// The position of a group in a partition.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupPartition {
    /// Client id of the member that reads the partition, or null.
    pub client: Option<String>,
    /// Null without a committed offset.
    pub committed: Option<Offset>,
    /// Offset behind the last record; null if no leader has reported it.
    pub end: Option<Offset>,
    /// Address of the member that reads the partition, or null.
    pub host: Option<String>,
    /// See [`PartitionLag::lag`].
    pub lag: Option<i64>,
    /// Index of the partition.
    pub partition: i32,
    /// Name of the topic.
    pub topic: String,
    /// How `lag` relates to the true number.
    pub lag_accuracy: LagAccuracy,
}

/// Describes a group. Waits for its coordinator, but not for leaders.
pub async fn describe(client: &mut Client, group: &str) -> Result<DescribedGroup, Error> {
    let described = client.describe_group(group).await?;
    let committed = client.committed_offsets(group).await?;
    let (state, members) = if let Some(described) = described {
        (described.group_state.into(), described.members)
    } else {
        // Groups with another protocol than the classic one, such as KIP-848, cannot be described by this API.
        let listed = list(client).await?.into_iter().find(|listed| listed.name == group);
        let unknown = || odradek_client::Error::Refused {
            subject: Subject::Group(group.to_owned()),
            code: ErrorCode::GroupIdNotFound.code(),
            message: None,
        };
        (listed.ok_or_else(unknown)?.state, Vec::new())
    };
    let mut owners = BTreeMap::new();
    for member in &members {
        owners.extend(assigned_partitions(member).into_iter().map(|partition| (partition, member)));
    }
    let partitions: BTreeSet<TopicPartition> = committed.keys().chain(owners.keys()).cloned().collect();
    let coordinator = client.coordinator(group).await?;
    let partitions = partitions.iter().map(|one| PartitionLag {
        topic: one.topic.to_string(),
        partition: one.partition,
        committed: committed.get(one).copied(),
        ..PartitionLag::default()
    });
    let mut groups = [Group { state, partitions: partitions.collect(), are_offsets_known: true, ..Group::default() }];
    let (mut survey, now) = (Survey::new(client), now_ms());
    survey.read_lag(&mut groups).await?;
    survey.count_unread(&mut groups, now, |_, _| true).await;
    survey.add_verdicts(&mut groups, now).await;
    let [Group { state, partitions, verdicts, .. }] = groups;
    let partitions = partitions.into_iter().map(|one| {
        let lag_accuracy = one.accuracy();
        let PartitionLag { topic, partition, committed, end, lag, .. } = one;
        let owner = TopicName::new(&topic).ok().and_then(|topic| owners.get(&TopicPartition { topic, partition }));
        let (client, host) = owner.map(|member| (member.client_id.to_string(), member.client_host.to_string())).unzip();
        GroupPartition { client, committed, end, host, lag, partition, topic, lag_accuracy }
    });
    Ok(DescribedGroup {
        coordinator,
        members: members.iter().map(Member::from).collect(),
        name: group.to_owned(),
        partitions: partitions.collect(),
        state,
        verdicts,
        missing: survey.missing().to_vec(),
    })
}

/// Those partitions that exist and that the account may describe: a group keeps the offsets of deleted topics for a
/// while.
pub(crate) async fn existing_partitions(
    client: &mut Client,
    mut partitions: BTreeSet<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, Error> {
    let topics: BTreeSet<TopicName> = partitions.iter().map(|partition| partition.topic.clone()).collect();
    let topics: Vec<TopicName> = topics.into_iter().collect();
    let mut existing = BTreeSet::new();
    for topic in client.metadata(Some(&topics)).await?.topics {
        let Some(name) = topic.name.as_deref().and_then(|name| TopicName::new(name).ok()) else { continue };
        let name = |index| TopicPartition { topic: name.clone(), partition: index };
        existing.extend(topic.partitions.iter().map(|partition| name(partition.partition_index)));
    }
    partitions.retain(|partition| existing.contains(partition));
    Ok(partitions)
}

/// The running members of a group of the classic protocol; none if there is no such group.
pub async fn members(client: &mut Client, group: &str) -> Result<Vec<Member>, Error> {
    let described = client.describe_group(group).await?;
    Ok(described.iter().flat_map(|described| &described.members).map(Member::from).collect())
}

/// Deletes a group without members, and its committed offsets.
pub async fn delete(client: &mut Client, group: &str) -> Result<(), Error> {
    Ok(client.delete_group(group).await?)
}

/// The command that deletes a group, after a confirmation.
pub fn delete_command(group: &str) -> Command {
    Command::new("group delete").argument(group)
}
