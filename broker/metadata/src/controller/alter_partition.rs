// SPDX-License-Identifier: Apache-2.0
//! Handles the ISR that a partition leader proposes (`ReplicationControlManager.alterPartition` in Kafka). The checks
//! run in Kafka's order, because the leader reacts differently to each error.
//!
//! The leader learns that an ISR is committed from its metadata image, never from the reply. This guarantees that it
//! has first applied all earlier changes to min ISR, on which the controller based the ELR.
//!
//! When a proposal is rejected, the leader drops the proposed members, and the high watermark may advance past them.
//! The controller must therefore never accept a delayed copy of a proposal that it has rejected. Three rules ensure
//! this:
//! - [`AlterPartition`] carries the epoch of the controller that it is meant for, and a sequence number that rises with
//!   each request. [`ActiveController`](super::ActiveController) checks both.
//! - Only the rejection of the *newest* request is final. After an earlier request is rejected, the newest one may
//!   still be accepted.
//! - A retried proposal names the same broker epochs as the first attempt, namely the epochs under which the members
//!   caught up.
//!
//! The test `without_stored_refusals_an_earlier_isr_attempt_takes_effect` of `broker/partition` shows that
//! replication is unsafe if the controller accepts such a copy.

use std::collections::BTreeSet;

use odradek_model::{BrokerEpoch, BrokerId, ControllerEpoch, LeaderEpoch, PartitionEpoch, TopicId, TopicIdPartition};
use thiserror::Error;

use super::partition_change::{Election, PartitionChange};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::{ControllerSettings, Decision, PlantedBug};
use crate::records::RecordBody;
use crate::{Image, PartitionImage, Record, TopicImage};

/// A member of a proposed ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProposedReplica {
    /// The replica.
    pub broker_id: BrokerId,
    /// The broker epoch under which it fetched. `None` is not checked (-1 on the wire; used for the leader itself).
    pub broker_epoch: Option<BrokerEpoch>,
}

/// A leader's response to a requested [`HandOver`](crate::HandOver).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposedHandOver {
    /// The leader has stopped appending, and this replica is to lead.
    Complete(BrokerId),
    /// No successor has caught up in time, and the leader stays.
    Cancel,
}

/// The proposed ISR of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProposedPartition {
    /// The partition.
    pub key: TopicIdPartition,
    /// The leader epoch that the leader knows.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR, including the leader.
    pub isr: Vec<ProposedReplica>,
    /// Whether the leader is still recovering from an unclean election.
    pub recovering: bool,
    /// With this, the ISR is checked as usual, but does not change.
    pub hand_over: Option<ProposedHandOver>,
}

/// The proposals of one broker. Each partition occurs once, since it has at most one change in flight.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartition {
    /// The leader.
    pub broker_id: BrokerId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The epoch of the controller that the request is meant for.
    pub controller_epoch: ControllerEpoch,
    /// Rises with each request of this registration, retries included.
    pub sequence: u64,
    /// The proposals.
    pub partitions: Vec<ProposedPartition>,
}

/// The state of a partition after its proposal was accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlteredPartition {
    /// The leader, which is the proposer.
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// The new partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR. It is smaller than proposed if a reassignment was completed.
    pub isr: Vec<BrokerId>,
    /// Whether the leader is recovering.
    pub recovering: bool,
}

/// Why the whole request was refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AlterPartitionRefusal {
    /// The broker is not registered with this epoch (`STALE_BROKER_EPOCH`, 77).
    #[error("broker {0} is not registered with epoch {1}")]
    StaleBrokerEpoch(BrokerId, BrokerEpoch),
    /// A request with the same or a higher sequence was handled already, or the request is meant for another
    /// controller (`NOT_CONTROLLER`, 41). The leader no longer waits for this reply.
    #[error("the request is superseded by request {0} of the same broker, or is meant for another controller")]
    Superseded(u64),
    /// More partitions than one decision may change (`INVALID_REQUEST`, 42).
    #[error("{0} partitions given, at most {MAX_CHANGES} are allowed")]
    TooManyPartitions(usize),
}

/// Why the proposal for one partition was refused, in the order of the checks.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AlterPartitionError {
    /// `UNKNOWN_TOPIC_ID`, 100.
    #[error("no topic has this id")]
    UnknownTopicId,
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3. The leader waits for newer metadata.
    #[error("the topic has no such partition")]
    UnknownPartition,
    /// The leader knows a higher epoch than this controller, which is therefore no longer active (`NOT_CONTROLLER`,
    /// 41).
    #[error("the leader epoch or partition epoch is higher than any that this controller knows")]
    NotController,
    /// `FENCED_LEADER_EPOCH`, 74.
    #[error("leader epoch {given} is fenced, the current one is {present}")]
    FencedLeaderEpoch {
        /// The epoch in the request.
        given: LeaderEpoch,
        /// The current epoch.
        present: LeaderEpoch,
    },
    /// `INVALID_REQUEST`, 42.
    #[error("broker {0} does not lead the partition")]
    NotLeader(BrokerId),
    /// `INVALID_UPDATE_VERSION`, 95.
    #[error("partition epoch {given} is stale, the current one is {present}")]
    StalePartitionEpoch {
        /// The epoch in the request.
        given: PartitionEpoch,
        /// The current epoch.
        present: PartitionEpoch,
    },
    /// The ISR is empty, has duplicates, or names a broker that is not a replica (`INVALID_REQUEST`, 42).
    #[error("the ISR is empty, has duplicates, or is not a subset of the replicas")]
    IsrNotWithinReplicas,
    /// `INVALID_REQUEST`, 42.
    #[error("the ISR does not contain the leader")]
    IsrWithoutLeader,
    /// `INVALID_REQUEST`, 42.
    #[error("the ISR of a recovering leader must contain only the leader")]
    RecoveringNotAlone,
    /// `INVALID_REQUEST`, 42.
    #[error("a leader that has recovered cannot return to recovering")]
    RecoveringAfterRecovered,
    /// A member is not registered with the given epoch, fenced or shutting down (`INELIGIBLE_REPLICA`, 107).
    #[error("broker {0} is not eligible for the ISR: unregistered, restarted, fenced or shutting down")]
    IneligibleReplica(BrokerId),
    /// The proposal was accepted and ended the leadership of the proposer (`NEW_LEADER_ELECTED`, 108). The proposer
    /// waits for newer metadata.
    #[error("the change elected a new leader")]
    NewLeaderElected,
}

type Outcome = Result<AlteredPartition, AlterPartitionError>;
/// Per partition in the order of the request.
pub type AlterPartitionReply = Result<Vec<(TopicIdPartition, Outcome)>, AlterPartitionRefusal>;

pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    command: &AlterPartition,
) -> Decision<AlterPartitionReply> {
    let refuse = |error| Decision { records: Vec::new(), reply: Err(error) };
    let (id, epoch) = (command.broker_id, command.broker_epoch);
    if image.broker(id).is_none_or(|broker| broker.epoch != epoch) {
        return refuse(AlterPartitionRefusal::StaleBrokerEpoch(id, epoch));
    }
    if command.partitions.len() > MAX_CHANGES {
        return refuse(AlterPartitionRefusal::TooManyPartitions(command.partitions.len()));
    }
    let mut records = Vec::new();
    let mut seen = BTreeSet::new();
    let mut reply = Vec::with_capacity(command.partitions.len());
    for proposed in &command.partitions {
        let (record, outcome) = if seen.insert(proposed.key) {
            alter(image, settings, id, proposed).unwrap_or_else(|error| (None, Err(error)))
        } else {
            // A second proposal for the same partition is based on the state before the first.
            let present = image.partition(proposed.key).map_or(0, |partition| partition.partition_epoch + 1);
            (None, Err(AlterPartitionError::StalePartitionEpoch { given: proposed.partition_epoch, present }))
        };
        records.extend(record);
        reply.push((proposed.key, outcome));
    }
    Decision { records, reply: Ok(reply) }
}

fn alter(
    image: &Image,
    settings: &ControllerSettings,
    proposer: BrokerId,
    proposed: &ProposedPartition,
) -> Result<(Option<Record>, Outcome), AlterPartitionError> {
    let topic = known_topic(image, proposed.key.topic)?;
    let partition = image.partition(proposed.key).ok_or(AlterPartitionError::UnknownPartition)?;
    check(image, settings, partition, proposer, proposed)?;
    let mut change = PartitionChange::new(settings, topic, proposed.key, partition);
    match proposed.hand_over {
        None => change.isr = proposed.isr.iter().map(|replica| replica.broker_id).collect(),
        // The request ends even if the successor is not eligible, since the leader appends nothing until then.
        Some(ProposedHandOver::Complete(successor)) => {
            (change.election, change.hand_over) = (Election::Successor(successor), None);
        }
        Some(ProposedHandOver::Cancel) => change.cancel_hand_over(),
    }
    change.recovering = proposed.recovering;
    if change.isr != partition.isr {
        // The leader has applied all earlier changes, and may have committed records since.
        change.last_known_isr.clear();
    }
    let record = change.build(|broker| is_active(image, broker));
    let altered = match record.as_ref().map(|record| &record.body) {
        Some(RecordBody::Partition(next)) if next.leader != proposer.0 => Err(AlterPartitionError::NewLeaderElected),
        Some(RecordBody::Partition(next)) => Ok(AlteredPartition {
            leader: proposer,
            leader_epoch: next.leader_epoch,
            partition_epoch: next.partition_epoch,
            isr: next.isr.iter().copied().map(BrokerId).collect(),
            recovering: next.recovering,
        }),
        _ => Ok(AlteredPartition {
            leader: proposer,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.clone(),
            recovering: partition.recovering,
        }),
    };
    Ok((record, altered))
}

fn known_topic(image: &Image, id: TopicId) -> Result<&TopicImage, AlterPartitionError> {
    image.topic_by_id(id).map(AsRef::as_ref).ok_or(AlterPartitionError::UnknownTopicId)
}

fn check(
    image: &Image,
    settings: &ControllerSettings,
    partition: &PartitionImage,
    proposer: BrokerId,
    proposed: &ProposedPartition,
) -> Result<(), AlterPartitionError> {
    use AlterPartitionError as Error;
    if proposed.leader_epoch > partition.leader_epoch || proposed.partition_epoch > partition.partition_epoch {
        return Err(Error::NotController);
    }
    if proposed.leader_epoch < partition.leader_epoch {
        let (given, present) = (proposed.leader_epoch, partition.leader_epoch);
        return Err(Error::FencedLeaderEpoch { given, present });
    }
    if partition.leader != Some(proposer) {
        return Err(Error::NotLeader(proposer));
    }
    let is_stale = proposed.partition_epoch < partition.partition_epoch;
    let is_stale = is_stale && !settings.planted.has(PlantedBug::PartitionEpochNotChecked);
    if is_stale {
        let (given, present) = (proposed.partition_epoch, partition.partition_epoch);
        return Err(Error::StalePartitionEpoch { given, present });
    }
    let isr: Vec<BrokerId> = proposed.isr.iter().map(|replica| replica.broker_id).collect();
    let is_distinct = isr.iter().enumerate().all(|(i, broker)| !isr[..i].contains(broker));
    if isr.is_empty() || !is_distinct || !isr.iter().all(|broker| partition.replicas.contains(broker)) {
        return Err(Error::IsrNotWithinReplicas);
    }
    if !isr.contains(&proposer) {
        return Err(Error::IsrWithoutLeader);
    }
    if proposed.recovering && isr.len() > 1 {
        return Err(Error::RecoveringNotAlone);
    }
    if proposed.recovering && !partition.recovering {
        return Err(Error::RecoveringAfterRecovered);
    }
    if settings.planted.has(PlantedBug::IneligibleReplicasAccepted) {
        return Ok(());
    }
    let is_eligible = |replica: &ProposedReplica| {
        image
            .broker(replica.broker_id)
            .is_some_and(|broker| broker.is_active() && replica.broker_epoch.is_none_or(|epoch| epoch == broker.epoch))
    };
    match proposed.isr.iter().find(|replica| !is_eligible(replica)) {
        Some(replica) => Err(Error::IneligibleReplica(replica.broker_id)),
        None => Ok(()),
    }
}
