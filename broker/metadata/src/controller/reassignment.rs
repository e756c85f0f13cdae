// SPDX-License-Identifier: Apache-2.0
//! Partition reassignments (`alterPartitionReassignments` and `PartitionReassignmentRevert` in Kafka).
//!
//! During a reassignment, a partition's replicas are the target replicas together with the replicas to be removed. The
//! reassignment completes with the ISR change that adds the last new replica ([`PartitionChange`]). Cancelling it
//! restores the original replicas by dropping the added ones. A new target replaces the target of a reassignment in
//! progress. Throttles are ordinary settings, which are changed with [`AlterSettings`](super::AlterSettings).
//!
//! A leader hands over before its replica is removed. If an added replica leads, a request that drops it therefore only starts
//! that hand-over, and has to be repeated afterwards ([`ReassignmentError::HandingOver`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerId, TopicIdPartition};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::partition_change::{Election, PartitionChange};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::refill::{Permission, with_refill};
use super::{ControllerSettings, Decision, MAX_RECORDS_BYTES, PlantedBug, hand_over, manual_assignment};
use crate::{Image, PartitionImage, Record, TopicImage};

/// The requested reassignment of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The index.
    pub partition: i32,
    /// The target replicas, the preferred leader first; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<i32>>,
    /// Makes the change conditional, so that an outdated plan cannot replace a newer assignment: the partition must have
    /// exactly these replicas in this order, all of them in sync, and no reassignment in progress.
    pub expected_replicas: Option<Vec<i32>>,
}

/// Reassignments to start, change or cancel.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterReassignments {
    /// One entry per partition.
    pub reassignments: Vec<Reassignment>,
    /// Whether the number of replicas may change (KIP-860).
    pub allow_replication_factor_change: bool,
}

/// Why a reassignment was not started or cancelled.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ReassignmentError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3.
    #[error("there is no such topic or partition")]
    UnknownPartition,
    /// There is no reassignment to cancel (`NO_REASSIGNMENT_IN_PROGRESS`, 85).
    #[error("no reassignment of the partition is in progress")]
    NoneInProgress,
    /// `INVALID_REPLICA_ASSIGNMENT`, 39.
    #[error("{0}")]
    InvalidAssignment(String),
    /// `INVALID_REPLICATION_FACTOR`, 38.
    #[error("the replication factor would change from {present} to {wanted}, which the request does not allow")]
    ReplicationFactorChanged {
        /// The current number, or that of the reassignment in progress.
        present: usize,
        /// The requested number.
        wanted: usize,
    },
    /// The same partition twice in the request (`INVALID_REQUEST`, 42).
    #[error("the partition is named twice in the request")]
    Duplicate,
    /// More partitions than one request may change (`INVALID_REQUEST`, 42).
    #[error("more than {MAX_CHANGES} partitions, or records of more than {MAX_RECORDS_BYTES} bytes, in one request")]
    TooMany,
    /// The request drops an added replica that leads, so it has started a hand-over (`REQUEST_TIMED_OUT`, 7).
    #[error("the request removes the leader, which has not handed the partition over yet; repeat the request")]
    HandingOver,
    /// A broker cannot take another replica (`POLICY_VIOLATION`, 44).
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// The outcome per entry of the request.
pub(super) type AlterReassignmentsReply = Vec<Result<(), ReassignmentError>>;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterReassignments,
) -> Decision<AlterReassignmentsReply> {
    let mut records = Vec::new();
    let mut seen = BTreeSet::new();
    let mut bytes_left = MAX_RECORDS_BYTES;
    let mut headroom = Headroom::new(image, settings);
    let reply = command
        .reassignments
        .iter()
        .map(|request| {
            if !seen.insert((&request.topic, request.partition)) {
                return Err(ReassignmentError::Duplicate);
            }
            if records.len() >= MAX_CHANGES {
                return Err(ReassignmentError::TooMany);
            }
            let record = alter(image, settings, request, command.allow_replication_factor_change)?;
            let first = record.as_ref().and_then(|record| hand_over::before_removal(image, settings, record));
            let (record, outcome) = match first {
                Some(change) => (change.build(|broker| is_active(image, broker)), Err(ReassignmentError::HandingOver)),
                None => (record, Ok(())),
            };
            let new = record.map_or_else(Vec::new, |record| with_refill(image, settings, record, Permission::Setting));
            let bytes = new.iter().map(Record::encoded_len).sum();
            let rest = bytes_left.checked_sub(bytes).ok_or(ReassignmentError::TooMany)?;
            // A refill only changes an existing state, which needs no further capacity.
            headroom.take_for_topics(&new[new.len().saturating_sub(1)..])?;
            bytes_left = rest;
            records.extend(new);
            outcome
        })
        .collect();
    Decision { records, reply }
}

fn alter(
    image: &Image,
    settings: &ControllerSettings,
    request: &Reassignment,
    allow_replication_factor_change: bool,
) -> Result<Option<Record>, ReassignmentError> {
    let topic = image.topic(&request.topic).ok_or(ReassignmentError::UnknownPartition)?;
    let key = TopicIdPartition { topic: topic.id, partition: request.partition };
    let partition = image.partition(key).ok_or(ReassignmentError::UnknownPartition)?;
    let expected = request.expected_replicas.as_deref();
    let expected = expected.filter(|_| !settings.planted.has(PlantedBug::ExpectedReplicasIgnored));
    if let Some(expected) = expected {
        check_unchanged(partition, expected)?;
    }
    let Some(target) = &request.replicas else {
        return cancel(image, settings, topic, key, partition);
    };
    let target = manual_assignment::check(image, target, &partition.replicas)
        .map_err(|reason| ReassignmentError::InvalidAssignment(format!("invalid replica assignment: {reason}")))?;
    // The target in progress counts, so that another one can replace it after a change of their number.
    let (present, wanted) = (partition.replicas.len() - partition.removing.len(), target.len());
    if present != wanted && !allow_replication_factor_change {
        return Err(ReassignmentError::ReplicationFactorChanged { present, wanted });
    }
    start(image, settings, topic, key, partition, &target)
}

/// Checks the condition of [`Reassignment::expected_replicas`].
fn check_unchanged(partition: &PartitionImage, expected: &[i32]) -> Result<(), ReassignmentError> {
    let reason = if partition.is_reassigning() {
        "another reassignment of the partition is in progress"
    } else if !partition.replicas.iter().map(|broker| broker.0).eq(expected.iter().copied()) {
        "the partition's replicas have changed"
    } else if !partition.replicas.iter().all(|broker| partition.isr.contains(broker)) {
        "a replica of the partition is out of sync"
    } else {
        return Ok(());
    };
    Err(ReassignmentError::InvalidAssignment(format!("{reason}; plan the move again")))
}

/// Returns the record that starts a reassignment to the target, or changes the one in progress; `None` if nothing
/// changes. Added replicas that are not in the new target are removed at once.
pub(super) fn start(
    image: &Image,
    settings: &ControllerSettings,
    topic: &TopicImage,
    key: TopicIdPartition,
    partition: &PartitionImage,
    target: &[BrokerId],
) -> Result<Option<Record>, ReassignmentError> {
    let original: Vec<BrokerId> = partition.original_replicas().collect();
    let mut change = PartitionChange::new(settings, topic, key, partition);
    change.removing = original.iter().copied().filter(|broker| !target.contains(broker)).collect();
    change.adding = target.iter().copied().filter(|broker| !original.contains(broker)).collect();
    change.replicas = target.iter().copied().chain(change.removing.iter().copied()).collect();
    finish(image, partition, change)
}

fn cancel(
    image: &Image,
    settings: &ControllerSettings,
    topic: &TopicImage,
    key: TopicIdPartition,
    partition: &PartitionImage,
) -> Result<Option<Record>, ReassignmentError> {
    if !partition.is_reassigning() {
        return Err(ReassignmentError::NoneInProgress);
    }
    let mut change = PartitionChange::new(settings, topic, key, partition);
    change.replicas = partition.original_replicas().collect();
    change.adding.clear();
    change.removing.clear();
    finish(image, partition, change)
}

/// Removes former replicas from the ISR. Refuses the change if no remaining replica has all committed records.
fn finish(
    image: &Image,
    partition: &PartitionImage,
    mut change: PartitionChange<'_>,
) -> Result<Option<Record>, ReassignmentError> {
    let is_eligible = |broker: &BrokerId| partition.isr.contains(broker) || partition.elr.contains(broker);
    let loses_records = partition.replicas.iter().any(is_eligible) && !change.replicas.iter().any(is_eligible);
    if loses_records && change.election != Election::Unclean {
        let reason = "only replicas that the reassignment adds are in sync: removing them would need an unclean \
                      leader election, which the topic does not allow";
        return Err(ReassignmentError::InvalidAssignment(reason.to_owned()));
    }
    if change.replicas != partition.replicas || change.removing != partition.removing {
        // The successors were chosen for the previous assignment.
        change.hand_over.take_if(|hand_over| !hand_over.is_required);
    }
    let replicas = &change.replicas;
    change.isr.retain(|broker| replicas.contains(broker));
    Ok(change.build(|broker| is_active(image, broker)))
}

/// A reassignment in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OngoingReassignment {
    pub topic: Arc<TopicImage>,
    /// The index.
    pub partition: i32,
    /// All replicas, including those being added and removed.
    pub replicas: Vec<BrokerId>,
    /// The replicas being added.
    pub adding: Vec<BrokerId>,
    /// The replicas being removed.
    pub removing: Vec<BrokerId>,
}

/// The reassignments in progress, by topic id and index (`ListPartitionReassignments`). Call it with a committed
/// image.
pub fn ongoing_reassignments(image: &Image) -> impl Iterator<Item = OngoingReassignment> {
    image.reassigning_partitions().map(|(key, topic, partition)| OngoingReassignment {
        topic: Arc::clone(topic),
        partition: key.partition,
        replicas: partition.replicas.clone(),
        adding: partition.adding.clone(),
        removing: partition.removing.clone(),
    })
}
