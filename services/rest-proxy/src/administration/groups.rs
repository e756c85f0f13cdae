// SPDX-License-Identifier: Apache-2.0
//! Consumer groups, their members and their lag. In this API the lag is the difference of two offsets.

use std::collections::BTreeMap;

use odradek_admin::group::{self, DescribedGroup, DescribedMember, ListedGroup};
use odradek_admin::overview::PartitionName;
use odradek_client::{Client, GroupDescription};
use schemars::JsonSchema;
use serde::Serialize;

use super::resource::{Link, List, Location, Resource, constant_name, not_found, reply_list, route};
use crate::call::{Call, Outcome};
use crate::error::ApiError;
use crate::routes::Table;

pub(super) fn routes(table: &mut Table) {
    route!(table, get "/consumer-groups", list_groups, "Lists the consumer groups.".returns::<List<ConsumerGroup>>());
    route!(table, get "/consumer-groups/{group}", get_group, "Describes a group.".returns::<ConsumerGroup>());
    route!(table, get "/consumer-groups/{group}/consumers", list_members,
        "Lists the members of a group.".returns::<List<GroupMember>>());
    route!(table, get "/consumer-groups/{group}/consumers/{consumer}", get_member,
        "Describes a member.".returns::<GroupMember>());
    route!(table, get "/consumer-groups/{group}/consumers/{consumer}/assignments", list_assignments,
        "Lists the partitions of a member.".returns::<List<MemberAssignment>>());
    route!(table, get "/consumer-groups/{group}/consumers/{consumer}/assignments/{topic}/partitions/{partition}",
        get_assignment, "Describes a partition of a member.".returns::<MemberAssignment>());
    route!(table, get "/consumer-groups/{group}/lags", list_lags,
        "Lists the lag in each partition with a committed offset.".returns::<List<ConsumerLag>>());
    route!(table, get "/consumer-groups/{group}/lags/{topic}/partitions/{partition}", get_lag,
        "Returns the lag in a partition.".returns::<ConsumerLag>());
    route!(table, get "/consumer-groups/{group}/lag-summary", get_lag_summary,
        "Returns the largest and the total lag.".returns::<LagSummary>());
}

#[derive(Serialize, JsonSchema)]
struct ConsumerGroup {
    #[serde(flatten)]
    resource: Resource,
    #[serde(rename = "consumer_group_id")]
    id: String,
    /// Whether the group only stores offsets.
    is_simple: bool,
    partition_assignor: String,
    /// Such as `STABLE` or `EMPTY`.
    state: String,
    /// The rebalance protocol, such as `CLASSIC` or `CONSUMER`.
    #[serde(rename = "type")]
    protocol: String,
    /// Whether a group of the type `CONSUMER` has members with the classic protocol.
    #[serde(rename = "is_mixed_consumer_group")]
    is_mixed: bool,
    coordinator: Link,
    consumers: Link,
    lag_summary: Link,
}

/// The ids are empty if the partition is not assigned to a member.
#[derive(Default, Serialize, JsonSchema)]
struct MemberIds {
    #[serde(rename = "consumer_id")]
    consumer: String,
    #[serde(rename = "instance_id")]
    instance: Option<String>,
    #[serde(rename = "client_id")]
    client: String,
}

#[derive(Serialize, JsonSchema)]
struct GroupMember {
    #[serde(flatten)]
    resource: Resource,
    consumer_group_id: String,
    #[serde(flatten)]
    ids: MemberIds,
    assignments: Link,
}

#[derive(Serialize, JsonSchema)]
struct MemberAssignment {
    #[serde(flatten)]
    resource: Resource,
    consumer_group_id: String,
    consumer_id: String,
    topic_name: String,
    partition_id: i32,
    partition: Link,
    lag: Link,
}

#[derive(Serialize, JsonSchema)]
struct ConsumerLag {
    #[serde(flatten)]
    resource: Resource,
    consumer_group_id: String,
    topic_name: String,
    partition_id: i32,
    current_offset: i64,
    log_end_offset: i64,
    lag: i64,
    #[serde(flatten)]
    member: MemberIds,
}

#[derive(Serialize, JsonSchema)]
struct LagSummary {
    #[serde(flatten)]
    resource: Resource,
    consumer_group_id: String,
    max_lag_consumer_id: String,
    max_lag_instance_id: Option<String>,
    max_lag_client_id: String,
    max_lag_topic_name: String,
    max_lag_partition_id: i32,
    max_lag: i64,
    total_lag: i64,
    max_lag_consumer: Link,
    max_lag_partition: Link,
}

impl ConsumerGroup {
    async fn describe(client: &mut Client, cluster: &Location, listed: ListedGroup) -> Result<Self, ApiError> {
        let described = match client.describe_group(&listed.name).await.map_err(odradek_admin::Error::from) {
            // Describe on the cluster lists all groups.
            Err(error) if error.is_denied() => None,
            described => described?,
        };
        let (partition_assignor, is_mixed) = match described {
            Some(GroupDescription::Classic(group)) => (group.protocol_data.into(), false),
            // The type 0 is the classic protocol (KIP-1099).
            Some(GroupDescription::Consumer(group)) => {
                (group.assignor_name.into(), group.members.iter().any(|member| member.member_type == 0))
            }
            _ => (String::new(), false),
        };
        let location = cluster.child("consumer-group", &listed.name);
        Ok(Self {
            id: listed.name,
            is_simple: listed.protocol_type.is_empty(),
            partition_assignor,
            state: constant_name(&listed.state),
            protocol: constant_name(&listed.group_type),
            is_mixed,
            coordinator: cluster.child("broker", &listed.coordinator).link(),
            consumers: location.join("consumers").link(),
            lag_summary: location.join("lag-summary").link(),
            resource: location.resource("KafkaConsumerGroup"),
        })
    }
}

impl MemberIds {
    fn new(DescribedMember { member, instance, .. }: &DescribedMember) -> Self {
        Self { consumer: member.id.clone(), instance: instance.clone(), client: member.client.clone() }
    }
}

/// The group in the path.
struct Group {
    cluster: Location,
    location: Location,
    described: DescribedGroup,
}

impl Group {
    async fn find(call: &Call) -> Result<Self, ApiError> {
        let (cluster, name) = (Location::of_cluster(call).await?, call.param("group"));
        let described = match Box::pin(group::describe(&mut *call.caller.client().await?, name)).await {
            Err(error) if error.is_not_found() => return Err(not_found(&format!("group {name}"))),
            described => described?,
        };
        Ok(Self { location: cluster.child("consumer-group", &name), cluster, described })
    }

    fn members(&self) -> Result<&[DescribedMember], ApiError> {
        let hidden = || ApiError::new(40301, "the members are hidden; your account needs Describe on all their topics");
        self.described.members.as_deref().ok_or_else(hidden)
    }

    fn find_member(&self, call: &Call) -> Result<&DescribedMember, ApiError> {
        let id = call.param("consumer");
        self.members()?.iter().find(|one| one.member.id == id).ok_or_else(|| not_found(&format!("consumer {id}")))
    }

    fn member(&self, described: &DescribedMember) -> GroupMember {
        let location = self.location.child("consumer", &described.member.id);
        GroupMember {
            consumer_group_id: self.described.name.clone(),
            ids: MemberIds::new(described),
            assignments: location.join("assignments").link(),
            resource: location.resource("KafkaConsumer"),
        }
    }

    fn assignment(&self, member: &str, PartitionName { topic, partition }: &PartitionName) -> MemberAssignment {
        let below = |parent: &Location, kind| parent.child(kind, topic).child("partition", partition);
        MemberAssignment {
            resource: below(&self.location.child("consumer", &member), "assignment")
                .resource("KafkaConsumerAssignment"),
            consumer_group_id: self.described.name.clone(),
            consumer_id: member.to_owned(),
            topic_name: topic.clone(),
            partition_id: *partition,
            partition: below(&self.cluster, "topic").link(),
            lag: below(&self.location, "lag").link(),
        }
    }

    /// The largest first. Fails if the end of a partition is unknown, since the total would be too low.
    fn lags(&self) -> Result<Vec<ConsumerLag>, ApiError> {
        let (mut owners, mut lags) = (BTreeMap::new(), Vec::new());
        for member in self.described.members.iter().flatten() {
            owners.extend(member.partitions.iter().map(|one| ((&one.topic, one.partition), member)));
        }
        for one in &self.described.partitions {
            let (topic, index) = (&one.topic, one.partition);
            let Some(current_offset) = one.committed else { continue };
            let unknown = || ApiError::unavailable(format!("no leader has reported the end of {topic}-{index}"));
            let log_end_offset = one.end.ok_or_else(unknown)?;
            lags.push(ConsumerLag {
                resource: self.location.child("lag", topic).child("partition", &index).resource("KafkaConsumerLag"),
                consumer_group_id: self.described.name.clone(),
                topic_name: topic.clone(),
                partition_id: index,
                current_offset,
                log_end_offset,
                lag: log_end_offset.saturating_sub(current_offset).max(0),
                member: owners.get(&(topic, index)).copied().map_or_default(MemberIds::new),
            });
        }
        lags.sort_by_key(|one| -one.lag);
        Ok(lags)
    }
}

async fn list_groups(call: Call) -> Outcome {
    let cluster = Location::of_cluster(&call).await?;
    let (mut client, mut groups) = (call.caller.client().await?, Vec::new());
    for listed in group::list(&mut client).await? {
        if matches!(listed.protocol_type.as_str(), "" | "consumer") {
            groups.push(ConsumerGroup::describe(&mut client, &cluster, listed).await?);
        }
    }
    reply_list(&call, "KafkaConsumerGroupList", groups)
}

async fn get_group(call: Call) -> Outcome {
    let (cluster, name) = (Location::of_cluster(&call).await?, call.param("group"));
    let mut client = call.caller.client().await?;
    // Tells a denied group from a missing one.
    client.describe_group(name).await?;
    let listed = group::list(&mut client).await?.into_iter().find(|listed| listed.name == name);
    let listed = listed.ok_or_else(|| not_found(&format!("group {name}")))?;
    call.reply(&ConsumerGroup::describe(&mut client, &cluster, listed).await?)
}

async fn list_members(call: Call) -> Outcome {
    let group = Group::find(&call).await?;
    reply_list(&call, "KafkaConsumerList", group.members()?.iter().map(|one| group.member(one)))
}

async fn get_member(call: Call) -> Outcome {
    let group = Group::find(&call).await?;
    call.reply(&group.member(group.find_member(&call)?))
}

async fn list_assignments(call: Call) -> Outcome {
    let group = Group::find(&call).await?;
    let DescribedMember { member, partitions, .. } = group.find_member(&call)?;
    reply_list(&call, "KafkaConsumerAssignmentList", partitions.iter().map(|one| group.assignment(&member.id, one)))
}

async fn get_assignment(call: Call) -> Outcome {
    let (topic, index, group) = (call.param("topic"), call.partition()?, Group::find(&call).await?);
    let DescribedMember { member, partitions, .. } = group.find_member(&call)?;
    let found = partitions.iter().find(|one| one.topic == topic && one.partition == index);
    let found = found.ok_or_else(|| not_found(&format!("an assignment of {topic}-{index}")))?;
    call.reply(&group.assignment(&member.id, found))
}

async fn list_lags(call: Call) -> Outcome {
    reply_list(&call, "KafkaConsumerLagList", Group::find(&call).await?.lags()?)
}

async fn get_lag(call: Call) -> Outcome {
    let (topic, index, mut group) = (call.param("topic"), call.partition()?, Group::find(&call).await?);
    group.described.partitions.retain(|one| one.topic == topic && one.partition == index);
    call.reply(&group.lags()?.pop().ok_or_else(|| not_found(&format!("a committed offset in {topic}-{index}")))?)
}

async fn get_lag_summary(call: Call) -> Outcome {
    let group = Group::find(&call).await?;
    let lags = group.lags()?;
    let total_lag = lags.iter().map(|one| one.lag).fold(0, i64::saturating_add);
    let max = lags.into_iter().next().ok_or_else(|| not_found("a committed offset of the group"))?;
    call.reply(&LagSummary {
        resource: group.location.join("lag-summary").resource("KafkaConsumerGroupLagSummary"),
        max_lag_consumer: group.location.child("consumer", &max.member.consumer).link(),
        max_lag_partition: group.cluster.child("topic", &max.topic_name).child("partition", &max.partition_id).link(),
        consumer_group_id: max.consumer_group_id,
        max_lag_consumer_id: max.member.consumer,
        max_lag_instance_id: max.member.instance,
        max_lag_client_id: max.member.client,
        max_lag_topic_name: max.topic_name,
        max_lag_partition_id: max.partition_id,
        max_lag: max.lag,
        total_lag,
    })
}
