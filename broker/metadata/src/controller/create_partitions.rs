// SPDX-License-Identifier: Apache-2.0
//! Adds partitions to topics (`ReplicationControlManager.createPartitions` in Kafka).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_model::{AUDIT_TOPIC, Account, BrokerId};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::placement::{self, PlacementError, Placer};
use super::{ControllerSettings, Decision, MAX_PARTITIONS_PER_REQUEST, manual_assignment, tiering_switch};
use crate::records::PartitionRecord;
use crate::{Image, Record};

/// The new partitions of one topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    /// The topic's name.
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition; `None` for automatic placement.
    pub assignments: Option<Vec<Vec<i32>>>,
}

/// Adds partitions to topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatePartitions {
    pub topics: Vec<NewPartitions>,
    /// Only validate the request.
    pub validate_only: bool,
    /// Random seed of replica placement.
    pub placement_seed: u64,
}

/// Why no partitions were added to a topic.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CreatePartitionsError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3.
    #[error("there is no such topic")]
    UnknownTopic,
    /// The new number is not higher than the current one (`INVALID_PARTITIONS`, 37).
    #[error("{0}")]
    InvalidPartitions(String),
    /// `INVALID_REPLICA_ASSIGNMENT`, 39.
    #[error("{0}")]
    InvalidAssignment(String),
    /// Fewer brokers than the topic has replicas (`INVALID_REPLICATION_FACTOR`, 38).
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// The topic occurs twice in the request (`INVALID_REQUEST`, 42).
    #[error("the topic is named twice in the request")]
    Duplicate,
    /// More than [`MAX_PARTITIONS_PER_REQUEST`] (`POLICY_VIOLATION`, 44).
    #[error("the request asks for more than {MAX_PARTITIONS_PER_REQUEST} partitions")]
    TooManyPartitions,
    /// The topic is read-only, and has the partitions of its source (`POLICY_VIOLATION`, 44).
    #[error("mirror {0} copies this topic; add the partitions at the source, or promote the topic first")]
    Mirrored(String),
    /// `POLICY_VIOLATION`, 44.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// The origin of a request for partitions. Only its mirror may add partitions to a read-only topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requester {
    Client,
    Mirror,
}

/// The outcome per topic name, duplicates once.
pub(super) type CreatePartitionsReply = Vec<(String, Result<(), CreatePartitionsError>)>;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    account: &Account,
    requester: Requester,
    command: &CreatePartitions,
) -> Decision<CreatePartitionsReply> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    command.topics.iter().for_each(|topic| *counts.entry(&topic.topic).or_default() += 1);
    let mut headroom = Headroom::new(image, settings).for_account(account);
    let mut placer = Placer::new(placement::placeable(image), command.placement_seed)
        .with_capacity(|broker| headroom.free_replicas(broker));
    // Also those that are refused afterwards, since they take the same time.
    let mut placed = 0;
    let mut records: Vec<Record> = Vec::new();
    let mut answered = BTreeSet::new();
    let mut reply = Vec::new();
    for topic in command.topics.iter().filter(|topic| answered.insert(&topic.topic)) {
        let mirror = image.topic(&topic.topic).and_then(|topic| topic.mirror.as_ref());
        let outcome = if counts[topic.topic.as_str()] > 1 {
            Err(CreatePartitionsError::Duplicate)
        } else if let Some(mirror) =
            mirror.filter(|mirror| mirror.state.is_read_only() && requester == Requester::Client)
        {
            Err(CreatePartitionsError::Mirrored(mirror.mirror_name.clone()))
        } else {
            add_partitions(image, settings, &mut placer, topic, placed).and_then(|mut new| {
                let count = new.len();
                placed += count;
                if let Some(tiered) = image.topic(&topic.topic).filter(|topic| topic.is_tiering_enabled()) {
                    let present = tiered.partitions.len();
                    new.extend(tiering_switch::first_states(tiered.id, present..present + count));
                }
                headroom.take_for_topics(&new)?;
                records.extend(new);
                Ok(())
            })
        };
        reply.push((topic.topic.clone(), outcome));
    }
    if command.validate_only {
        records.clear();
    }
    Decision { records, reply }
}

fn add_partitions(
    image: &Image,
    settings: &ControllerSettings,
    placer: &mut Placer<'_>,
    request: &NewPartitions,
    placed_before: usize,
) -> Result<Vec<Record>, CreatePartitionsError> {
    let topic = image.topic(&request.topic).ok_or(CreatePartitionsError::UnknownTopic)?;
    let present = topic.partitions.len();
    // The partition of a group or a transactional id depends on their number.
    if topic.name.is_internal() {
        let reason =
            format!("the number of partitions of {} cannot change: clients would lose their state", topic.name);
        return Err(CreatePartitionsError::InvalidPartitions(reason));
    }
    if topic.name.as_str() == AUDIT_TOPIC {
        return Err(CreatePartitionsError::InvalidPartitions(format!(
            "the brokers write {AUDIT_TOPIC} to one partition"
        )));
    }
    if topic.restoring_count() > 0 {
        let reason = format!("topic {} is being restored; add the partitions afterwards", topic.name);
        return Err(CreatePartitionsError::InvalidPartitions(reason));
    }
    let more =
        usize::try_from(request.count).unwrap_or(0).checked_sub(present).filter(|more| *more > 0).ok_or_else(|| {
            let name = &topic.name;
            CreatePartitionsError::InvalidPartitions(format!(
                "topic {name} has {present} partitions; {} would not be an increase",
                request.count
            ))
        })?;
    if placed_before + more > MAX_PARTITIONS_PER_REQUEST {
        return Err(CreatePartitionsError::TooManyPartitions);
    }
    let replication_factor = topic.partitions.first().map_or(1, |partition| partition.original_replicas().count());
    let assignments = match &request.assignments {
        Some(assignments) => check_assignments(image, assignments, more, replication_factor)?,
        None => {
            placer.place_by_load(more, replication_factor, &settings.loads, topic.leader_rack()).map_err(|error| {
                CreatePartitionsError::InvalidReplicationFactor(placement_message(image, replication_factor, error))
            })?
        }
    };
    let id = Bytes::copy_from_slice(topic.id.0.as_bytes());
    assignments
        .iter()
        .enumerate()
        .map(|(at, replicas)| {
            let index = (present + at) as i32;
            first_record(image, settings, &id, index, replicas).ok_or_else(|| {
                let reason = format!("all brokers of partition {index} are fenced or shutting down");
                match request.assignments {
                    Some(_) => CreatePartitionsError::InvalidAssignment(reason),
                    None => CreatePartitionsError::InvalidReplicationFactor(reason),
                }
            })
        })
        .collect()
}

fn check_assignments(
    image: &Image,
    assignments: &[Vec<i32>],
    more: usize,
    replication_factor: usize,
) -> Result<Vec<Vec<BrokerId>>, CreatePartitionsError> {
    let refuse = CreatePartitionsError::InvalidAssignment;
    if assignments.len() != more {
        let given = assignments.len();
        let only = if given < more { "only " } else { "" };
        return Err(refuse(format!(
            "Attempted to add {more} additional partition(s), but {only}{given} assignment(s) were specified."
        )));
    }
    let check = |replicas: &Vec<i32>| {
        if replicas.len() != replication_factor {
            let given = replicas.len();
            return Err(refuse(format!(
                "{given} replicas are given, the topic's partitions have {replication_factor}"
            )));
        }
        manual_assignment::check(image, replicas, &[])
            .map_err(|reason| refuse(format!("invalid replica assignment: {reason}")))
    };
    assignments.iter().map(check).collect()
}

/// The record that creates a partition; `None` if none of its replicas is active.
pub(super) fn first_record(
    image: &Image,
    settings: &ControllerSettings,
    topic_id: &Bytes,
    index: i32,
    replicas: &[BrokerId],
) -> Option<Record> {
    let isr = manual_assignment::first_isr(image, replicas);
    // A client that keeps creating topics would otherwise keep a stopping broker from ending its hand-overs.
    let leader = *isr.iter().find(|id| !settings.stopping.contains(id)).or(isr.first())?;
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect();
    let record = PartitionRecord {
        topic_id: topic_id.clone(),
        partition: index,
        replicas: ids(replicas),
        isr: ids(&isr),
        leader: leader.0,
        ..PartitionRecord::default()
    };
    Some(record.into())
}

/// The message for a placement error, which tells cordoned or stopping brokers from unregistered ones.
pub(super) fn placement_message(image: &Image, replication_factor: usize, error: PlacementError) -> String {
    let registered = image.brokers().count();
    let reason = match error {
        PlacementError::TooFewBrokers(available) if available < registered => format!(
            "only {available} of {registered} broker(s) accept new replicas; the others are cordoned or shutting down"
        ),
        PlacementError::TooFewBrokers(available) => format!("only {available} broker(s) are registered"),
        PlacementError::AllFenced => "every broker is fenced or shutting down".to_owned(),
    };
    format!("cannot place partitions with a replication factor of {replication_factor}: {reason}")
}
