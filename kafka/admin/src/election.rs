// SPDX-License-Identifier: Apache-2.0
//! Moves the leaders of partitions, and requests preferred and unclean elections.
//! [`Survey::leaderless`](crate::overview::Survey::leaderless) says beforehand what an unclean election loses.

use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_model::TopicPartition;
use odradek_wire::messages::{
    ElectLeadersRequest, ElectLeadersResponse, ElectionType, MetadataResponse, TopicPartitions,
};
use odradek_wire::{ErrorCode, requests};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::error::{Error, topic_name};
use crate::overview::{LeaderlessPartition, PartitionName};
use crate::propagation;
use crate::reassignment::{self, Move};
use crate::reset::Selection;

/// How long the request is repeated. The controller may be changing, or may still wait for the replicas to report their logs.
const RETRY_TIME: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Elects a running replica for each of these partitions that still has no leader. Needs Alter on the cluster.
///
/// # Errors
/// Fails if the controller rejects an election. Other partitions may have got their leaders by then, and the call can be repeated.
pub async fn elect_unclean(client: &mut Client, partitions: &[LeaderlessPartition]) -> Result<(), Error> {
    let name = |one: &LeaderlessPartition| PartitionName { topic: one.topic.clone(), partition: one.partition };
    elect(client, ElectionType::Unclean, &partitions.iter().map(name).collect::<Vec<_>>()).await
}

/// The leader of a partition before and after an election.
#[derive(Clone, Debug, Serialize)]
pub struct LeaderChange {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Id of the old leader; null if there is none.
    pub before: Option<i32>,
    /// Id of the new leader.
    pub after: i32,
}

/// The partitions that their preferred leader does not lead.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PreferredElections {
    /// The partitions whose preferred leader is in sync, and can take over.
    pub partitions: Vec<LeaderChange>,
    /// The partitions whose preferred leader is not in sync.
    pub skipped: Vec<LeaderChange>,
}

/// Finds the selected partitions, or all if nothing is selected, that have another leader than their first replica.
///
/// # Errors
/// Fails if no broker can be reached, or if a selected partition does not exist or may not be described.
pub async fn plan_preferred(client: &mut Client, selections: &[Selection]) -> Result<PreferredElections, Error> {
    let names = selections.iter().map(|one| topic_name(&one.topic)).collect::<Result<Vec<_>, _>>()?;
    let mut plan = PreferredElections::default();
    for topic in client.topics((!names.is_empty()).then_some(&names[..])).await? {
        let name = topic.name.as_deref().unwrap_or_default();
        let selected =
            selections.iter().find(|one| one.topic == name).map(|one| &one.partitions).filter(|some| !some.is_empty());
        if let Some(&partition) =
            selected.and_then(|some| some.last()).filter(|last| **last as usize >= topic.partitions.len())
        {
            return Err(unknown_partition(TopicPartition { topic: topic_name(name)?, partition }));
        }
        for partition in
            topic.partitions.iter().filter(|one| selected.is_none_or(|some| some.contains(&one.partition_index)))
        {
            let Some(&after) = partition.replica_nodes.first().filter(|first| **first != partition.leader_id) else {
                continue;
            };
            let before = (partition.leader_id >= 0).then_some(partition.leader_id);
            let list = if partition.isr_nodes.contains(&after) { &mut plan.partitions } else { &mut plan.skipped };
            list.push(LeaderChange { topic: name.to_owned(), partition: partition.partition_index, before, after });
        }
    }
    Ok(plan)
}

/// Lets the preferred leaders of these partitions take over. Needs Alter on the cluster.
///
/// # Errors
/// Fails if the controller rejects an election. Other partitions may have got their leaders by then, and the call can be repeated.
pub async fn elect_preferred(client: &mut Client, changes: &[LeaderChange]) -> Result<(), Error> {
    let name = |one: &LeaderChange| PartitionName { topic: one.topic.clone(), partition: one.partition };
    elect(client, ElectionType::Preferred, &changes.iter().map(name).collect::<Vec<_>>()).await
}

/// Makes an in-sync replica the leader, or with `dry_run` only checks whether that is possible. Needs Alter on the cluster.
///
/// Kafka's protocol can only elect the first replica, so the replicas get a new order first. That order also keeps the
/// controller from moving the leader back.
///
/// # Errors
/// Fails if the partition does not exist or is being moved, the broker is not an in-sync replica, or the controller
/// rejects a step. After a failed election, the broker is already the preferred leader.
pub async fn move_leader(
    client: &mut Client,
    name: &TopicPartition,
    broker: i32,
    dry_run: bool,
) -> Result<LeaderChange, Error> {
    // A new order would replace a running move, and keep all of its old and new replicas. The replicas are read afterwards,
    // so that they do not belong to a move that has just ended.
    let moves = client.reassignments().await?;
    let mut moving = moves.iter().filter(|topic| topic.name == name.topic.as_str()).flat_map(|topic| &topic.partitions);
    if moving.any(|partition| partition.partition_index == name.partition) {
        return Err(Error::Conflict(format!(
            "partition {name} is being moved; wait until `odradek topic move list` no longer shows it"
        )));
    }
    let topics = client.topics(Some(std::slice::from_ref(&name.topic))).await?;
    let found = topics.iter().flat_map(|topic| &topic.partitions).find(|one| one.partition_index == name.partition);
    let partition = found.ok_or_else(|| unknown_partition(name.clone()))?;
    if !partition.replica_nodes.contains(&broker) {
        return Err(Error::invalid(
            "to",
            format!("broker {broker} has no replica of partition {name}; `odradek topic move start` copies one there"),
        ));
    }
    if !partition.isr_nodes.contains(&broker) {
        return Err(Error::Conflict(format!(
            "the replica of partition {name} on broker {broker} is not in sync; `odradek health` shows why"
        )));
    }
    let (topic, before) = (name.topic.to_string(), (partition.leader_id >= 0).then_some(partition.leader_id));
    let change = LeaderChange { topic: topic.clone(), partition: name.partition, before, after: broker };
    if dry_run {
        return Ok(change);
    }
    let mut replicas = partition.replica_nodes.clone();
    replicas.sort_by_key(|replica| *replica != broker);
    if replicas != partition.replica_nodes {
        reassignment::start(client, &Move { topic, partition: name.partition, replicas }).await?;
    }
    elect_preferred(client, std::slice::from_ref(&change)).await?;
    let has_leader = |response: &MetadataResponse| {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|one| one.partition_index == name.partition && one.leader_id == broker)
    };
    let brokers = client.brokers().collect();
    propagation::await_brokers(client, brokers, &requests::describe_topic(&name.topic), has_leader).await;
    Ok(change)
}

fn unknown_partition(partition: TopicPartition) -> Error {
    odradek_client::Error::refused(Subject::Partition(partition), ErrorCode::UnknownTopicOrPartition).into()
}

async fn elect(client: &mut Client, kind: ElectionType, partitions: &[PartitionName]) -> Result<(), Error> {
    let topics = partitions.chunk_by(|one, other| one.topic == other.topic).map(|same| TopicPartitions {
        topic: same[0].topic.as_str().into(),
        partitions: same.iter().map(|one| one.partition).collect(),
    });
    let request = ElectLeadersRequest {
        election_type: kind.into(),
        topic_partitions: Some(topics.collect()),
        timeout_ms: RETRY_TIME.as_millis() as i32,
    };
    let deadline = Instant::now() + RETRY_TIME;
    loop {
        let Err(error) = check(&client.call(|_| request.clone()).await?) else { return Ok(()) };
        let may_pass = matches!(
            error.code(),
            Some(ErrorCode::NotController | ErrorCode::EligibleLeadersNotAvailable | ErrorCode::RequestTimedOut)
        );
        if !may_pass || Instant::now() >= deadline {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn check(response: &ElectLeadersResponse) -> Result<(), Error> {
    let refused = |subject, code, message| Err(odradek_client::Error::Refused { subject, code, message }.into());
    if response.error_code != 0 {
        return refused(Subject::Cluster, response.error_code, None);
    }
    for topic in &response.replica_election_results {
        let successes = [ErrorCode::None.code(), ErrorCode::ElectionNotNeeded.code()];
        if let Some(failed) = topic.partition_result.iter().find(|result| !successes.contains(&result.error_code)) {
            let partition = TopicPartition { topic: topic_name(&topic.topic)?, partition: failed.partition_id };
            let message = failed.error_message.as_deref().map(Into::into);
            return refused(Subject::Partition(partition), failed.error_code, message);
        }
    }
    Ok(())
}
