// SPDX-License-Identifier: Apache-2.0
//! Lists, describes, configures and deletes groups.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::{Client, GroupDescription, Subject};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::{Error, check_code, topic_name};
use crate::overview::{
    ConsumerMember, Group, GroupMember, Jobs, LagAccuracy, MemberReader, PartitionLag, PartitionName, Rebalance,
    StreamsMember, Survey, Verdict,
};
use crate::position::now_ms;
use crate::propagation::REQUEST_TIMEOUT;
use crate::setting_units::plain_values;
use crate::settings::{DEAD_LETTER_TOPIC, Setting};
use crate::topic::assignments;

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
    /// The rebalance protocol, such as `classic`, `consumer`, `streams` or `share`. Empty before Kafka 3.8.
    #[serde(rename = "type")]
    pub group_type: String,
}

/// The groups that the account may describe, ordered by name.
///
/// # Errors
/// Fails if any broker cannot be reached or returns an error, for example because a coordinator is still loading.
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
    /// Null if they are unknown.
    pub members: Option<Vec<DescribedMember>>,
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
    /// See [`Group::group_type`].
    #[serde(rename = "type")]
    pub group_type: String,
    /// See [`Group::assignor`].
    pub assignor: Option<String>,
    /// See [`Group::rebalance`].
    pub rebalance: Option<Rebalance>,
    /// Empty for a classic group.
    pub settings: Vec<Setting>,
    /// See [`Group::queue`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Jobs>,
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

/// A [`GroupMember`] whose JSON begins with the fields of a [`Member`].
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DescribedMember {
    #[serde(flatten)]
    pub member: Member,
    pub instance: Option<String>,
    pub partitions: Vec<PartitionName>,
    pub epoch: Option<i32>,
    pub consumer: Option<ConsumerMember>,
    pub streams: Option<StreamsMember>,
}

impl From<GroupMember> for DescribedMember {
    fn from(GroupMember { id, instance, client, host, partitions, epoch, consumer, streams }: GroupMember) -> Self {
        Self { member: Member { client, host, id }, instance, partitions, epoch, consumer, streams }
    }
}

/// The position of a group in a partition.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupPartition {
    /// Client id of the member that reads the partition, or null.
    pub client: Option<String>,
    /// See [`PartitionLag::committed`].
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
    /// See [`PartitionLag::queue`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<Jobs>,
}

/// Describes a group. Waits for its coordinator, but not for leaders.
///
/// # Errors
/// Fails if the group does not exist, the account may not describe it, or its coordinator is unavailable.
pub async fn describe(client: &mut Client, name: &str) -> Result<DescribedGroup, Error> {
    let described = client.describe_group(name).await?;
    let mut group = Group { name: name.to_owned(), are_offsets_known: true, ..Group::default() };
    if matches!(described, Some(GroupDescription::Share(_))) {
        group.set_share_offsets(&client.share_offsets(name).await?, now_ms());
    } else {
        let partitions = client.committed_offsets(name).await?.into_iter().map(|(one, offset)| PartitionLag {
            topic: one.topic.to_string(),
            partition: one.partition,
            committed: Some(offset),
            ..PartitionLag::default()
        });
        group.partitions = partitions.collect();
    }
    if described.as_ref().is_none_or(|one| one.error_code() != 0) {
        let listed = client.groups().await?.into_iter().find(|(listed, _)| listed.group_id == name);
        group.set_listed(&listed.ok_or_else(|| not_found(name))?.0);
    }
    let coordinator = client.coordinator(name).await?;
    let (mut survey, now) = (Survey::new(client), now_ms());
    if let Some(described) = &described {
        survey.add_description(&mut group, described, &mut MemberReader::default());
    }
    let settings = survey.group_settings(&group).await?;
    let mut groups = [group];
    survey.read_lag(&mut groups).await?;
    survey.count_unread(&mut groups, now, |_, _| true).await;
    survey.add_verdicts(&mut groups, now).await;
    let [Group { name, state, members, partitions, verdicts, group_type, assignor, rebalance, queue, .. }] = groups;
    let mut owners = BTreeMap::new();
    for member in members.iter().flatten() {
        owners.extend(member.partitions.iter().map(|one| ((one.topic.as_str(), one.partition), member)));
    }
    let partitions = partitions.into_iter().map(|one| {
        let lag_accuracy = one.accuracy();
        let PartitionLag { topic, partition, committed, end, lag, queue, .. } = one;
        let owner = owners.get(&(topic.as_str(), partition));
        let (client, host) = owner.map(|member| (member.client.clone(), member.host.clone())).unzip();
        GroupPartition { client, committed, end, host, lag, partition, topic, lag_accuracy, queue }
    });
    let (partitions, missing) = (partitions.collect(), survey.missing().to_vec());
    let members = members.map(|members| members.into_iter().map(DescribedMember::from).collect());
    Ok(DescribedGroup {
        coordinator,
        members,
        name,
        partitions,
        state,
        verdicts,
        missing,
        group_type,
        assignor,
        rebalance,
        settings,
        queue,
    })
}

fn not_found(group: &str) -> Error {
    let (subject, code) = (Subject::Group(group.to_owned()), ErrorCode::GroupIdNotFound.code());
    odradek_client::Error::Refused { subject, code, message: None }.into()
}

/// Fails unless the group is a share group.
pub(crate) async fn check_is_queue(client: &mut Client, group: &str) -> Result<(), Error> {
    match client.describe_group(group).await? {
        Some(GroupDescription::Share(_)) => Ok(()),
        Some(_) => Err(Error::Conflict(format!("group {group} is not a queue; this needs a group of the type share"))),
        None => Err(not_found(group)),
    }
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

/// The running members of a group; none if there is no such group, or if they are unknown.
///
/// # Errors
/// Fails if the group's coordinator is unavailable, or if the account may not describe the group.
pub async fn members(client: &mut Client, group: &str) -> Result<Vec<Member>, Error> {
    Ok(members_of(client.describe_group(group).await?.as_ref()))
}

pub(crate) fn members_of(described: Option<&GroupDescription>) -> Vec<Member> {
    let members = described.into_iter().flat_map(|described| MemberReader::default().read(described));
    members.map(|member| DescribedMember::from(member).member).collect()
}

/// Changes of the settings of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupChange {
    /// Name of the group, which need not exist.
    pub name: String,
    /// Settings to set, by name.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// Settings to remove, so that the brokers' default applies.
    #[serde(default)]
    pub unset: Vec<String>,
}

impl GroupChange {
    /// The command that makes the changes.
    pub fn command(&self) -> Command {
        Command::new("group alter")
            .argument(&self.name)
            .options("--set", assignments(&self.set))
            .options("--unset", &self.unset)
    }

    /// A sentence if the change leaves a queue without a dead letter topic.
    pub fn warning(&self) -> Option<String> {
        let is_removed = self.unset.iter().any(|name| name == DEAD_LETTER_TOPIC)
            || self.set.get(DEAD_LETTER_TOPIC).is_some_and(|topic| topic.trim().is_empty());
        let effect = "Without a dead letter topic, the queue skips jobs that are rejected or out of attempts.";
        is_removed.then(|| effect.to_owned())
    }
}

/// Changes the settings of a group, or with `dry_run` only checks whether that is possible. Needs AlterConfigs on the group.
///
/// # Errors
/// Fails if the change is empty, no broker can be reached, or the controller rejects the settings.
pub async fn alter(client: &mut Client, change: &GroupChange, dry_run: bool) -> Result<(), Error> {
    let set = plain_values("set", &change.set)?.into_iter().map(|(name, value)| (name, Some(value)));
    let changes: Vec<_> = set.chain(change.unset.iter().map(|name| (name.clone(), None))).collect();
    if changes.is_empty() {
        return Err(Error::invalid("set", "no setting was changed"));
    }
    Ok(client.change_group_settings(&change.name, &changes, dry_run).await?)
}

/// Deletes a group without members, and its committed offsets.
///
/// # Errors
/// Fails if the group does not exist or still has members, the account may not delete it, or its coordinator is
/// unavailable.
pub async fn delete(client: &mut Client, group: &str) -> Result<(), Error> {
    Ok(client.delete_group(group).await?)
}

/// Deletes a group's offsets in these topics. A share group must have no members, and also loses its unfinished jobs.
///
/// # Errors
/// Fails if the group does not exist, has no offsets in one of the topics or still reads them, if the account lacks
/// permission, or if the coordinator is unavailable.
pub async fn delete_offsets(client: &mut Client, group: &str, topics: &[TopicName]) -> Result<(), Error> {
    if !matches!(client.describe_group(group).await?.ok_or_else(|| not_found(group))?, GroupDescription::Share(_)) {
        return delete_committed_offsets(client, group, topics).await;
    }
    // Brokers report such a topic as one that does not exist.
    let known = client.share_offsets(group).await?;
    if let Some(topic) = topics.iter().find(|topic| !known.iter().any(|one| one.topic_name == topic.as_str())) {
        return Err(Error::invalid("topic", format!("group {group} has no offsets in topic {topic}")));
    }
    Ok(client.delete_share_offsets(group, topics).await?)
}

async fn delete_committed_offsets(client: &mut Client, group: &str, topics: &[TopicName]) -> Result<(), Error> {
    let committed = client.committed_offsets(group).await?;
    let mut request = OffsetDeleteRequest { group_id: group.into(), topics: Vec::new() };
    for topic in topics.iter().collect::<BTreeSet<_>>() {
        let partitions = committed.keys().filter(|one| one.topic == *topic);
        let partitions: Vec<_> =
            partitions.map(|one| OffsetDeleteRequestPartition { partition_index: one.partition }).collect();
        if partitions.is_empty() {
            return Err(Error::invalid("topic", format!("group {group} has no offsets in topic {topic}")));
        }
        request.topics.push(OffsetDeleteRequestTopic { name: topic.as_str().into(), partitions });
    }
    let coordinator = client.coordinator(group).await?;
    let response = client.call_broker(coordinator, REQUEST_TIMEOUT, |_| request.clone()).await?;
    check_code(Subject::Group(group.to_owned()), response.error_code, None)?;
    // The coordinator decides about each topic separately.
    let (mut deleted, mut failure) = (Vec::new(), None);
    for topic in &response.topics {
        match topic.partitions.iter().find(|partition| partition.error_code != ErrorCode::None.code()) {
            Some(partition) => failure = failure.or(Some((&topic.name, partition.error_code))),
            None => deleted.push(topic.name.to_string()),
        }
    }
    let Some((name, code)) = failure else { return Ok(()) };
    let outcome = if code == ErrorCode::GroupSubscribedToTopic.code() {
        Err(Error::Conflict(format!(
            "group {group} keeps its offsets in topic {name}, which its members still read; stop them first"
        )))
    } else {
        check_code(Subject::Topic(topic_name(name)?), code, None)
    };
    match outcome {
        Err(error) if !deleted.is_empty() => {
            Err(Error::Conflict(format!("deleted only the offsets in {}: {error}", deleted.join(", "))))
        }
        outcome => outcome,
    }
}

/// The command that deletes a group, after a confirmation.
pub fn delete_command(group: &str) -> Command {
    Command::new("group delete").argument(group)
}
