// SPDX-License-Identifier: Apache-2.0
//! The leader's management of the in-sync replicas (KIP-497, `Partition.scala`).
//!
//! This module decides which followers may join the ISR and which have to leave it, and tracks the one change that may
//! be in flight to the controller. It must not advance watermarks or send the changes itself.
//!
//! A change is proposed against the partition epoch that the leader knows. Until the outcome is known, the leader uses
//! the **maximal ISR**: a joining replica counts as a member at once, and a leaving replica counts until its removal is
//! committed. So whatever the controller decides, the high watermark waits for every replica that could be elected.

use std::ops::Range;

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch};

use crate::brokers::{BrokerStatus, Brokers};
use crate::leader::Leader;
use crate::planted::{Planted, PlantedBug};
use crate::progress::FollowerProgress;

/// A member of a proposed ISR.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct IsrMember {
    pub broker: BrokerId,
    /// Broker epoch of the fetches that the leader has received; the controller refuses any other (KIP-903). `None`
    /// (-1 on the wire) for the leader itself, whose epoch is in the request, and for a member that has not fetched
    /// in this leader epoch. If that member was fenced meanwhile, the partition epoch has risen and the change is
    /// refused.
    pub broker_epoch: Option<BrokerEpoch>,
}

/// A proposed ISR (AlterPartition). The leader is always declared recovered.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct IsrChange {
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR, the leader first.
    pub in_sync: Vec<IsrMember>,
    /// Number of this attempt, from 1 on. Counts all changes that this leader sends for the same partition epoch.
    ///
    /// After attempt n was refused and the leader has returned to the old ISR ([`IsrChangeOutcome::Refused`]), no
    /// attempt below n may take effect. Either attempts reach the controller in order, or the controller stores the
    /// refused attempt until the partition epoch rises and refuses lower ones.
    pub attempt: u32,
    /// The response to a requested hand-over. The ISR stays as it is then.
    pub hand_over: Option<HandOverProposal>,
}

/// The leader's response to a requested hand-over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum HandOverProposal {
    /// This replica is to lead.
    Complete(BrokerId),
    /// The leader stays.
    Cancel,
}

/// Outcome of a proposed change, by the error code in the response. A committed change takes effect only with the
/// metadata ([`crate::Partition::become_leader`]), in order with other decisions of the controller.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum IsrChangeOutcome {
    /// 0: committed; the metadata will follow.
    Accepted,
    /// INELIGIBLE_REPLICA 107, OPERATION_NOT_ATTEMPTED 55: not committed, and the partition epoch is current.
    Refused,
    /// UNKNOWN_TOPIC_OR_PARTITION 3, INVALID_REQUEST 42, FENCED_LEADER_EPOCH 74, INVALID_UPDATE_VERSION 95,
    /// UNKNOWN_TOPIC_ID 100, NEW_LEADER_ELECTED 108: this leader's metadata is old, and newer metadata will follow.
    AwaitMetadata,
    /// Any other error, or no response: the outcome is unknown. The same change is sent again.
    Retry,
}

/// A change without a known outcome.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingChange {
    change: IsrChange,
    joining: Option<BrokerId>,
    leaving: Vec<BrokerId>,
}

impl Leader {
    /// Whether a broker is in the maximal ISR.
    pub(crate) fn is_in_maximal_isr(&self, broker: BrokerId, planted: Planted) -> bool {
        let pending = self.pending.as_ref();
        if planted.has(PlantedBug::ShrinkBeforeCommit)
            && pending.is_some_and(|pending| pending.leaving.contains(&broker))
        {
            return false;
        }
        let joining = pending.is_some_and(|pending| pending.joining == Some(broker));
        let joining = joining && !planted.has(PlantedBug::HighWatermarkFromCommittedIsr);
        self.leadership.in_sync.contains(&broker) || joining
    }

    /// The change in flight.
    pub(crate) fn pending_change(&self) -> Option<&IsrChange> {
        self.pending.as_ref().map(|pending| &pending.change)
    }

    /// Size of the maximal ISR.
    pub(crate) fn maximal_isr_len(&self) -> usize {
        let joining = self.pending.as_ref().is_some_and(|pending| pending.joining.is_some());
        self.leadership.in_sync.len() + usize::from(joining)
    }

    /// Proposes that a follower joins, if it is eligible and its log end has reached the high watermark **and** the
    /// start of this leader epoch. Otherwise it could be elected without records that are committed between this
    /// leader's high watermark and its log end. Its log start must have reached the leader's too: it could be elected with
    /// deleted records, and with uncommitted ones that the leader can no longer compare with its own.
    ///
    /// `committed` are the offsets from the log start to the high watermark. `None` while another change is in flight.
    pub(crate) fn propose_expand(
        &mut self,
        broker: BrokerId,
        committed: &Range<Offset>,
        brokers: &dyn Brokers,
        planted: Planted,
    ) -> Option<IsrChange> {
        if self.pending.is_some() || self.leadership.in_sync.contains(&broker) {
            return None;
        }
        let progress = self.followers.get(&broker)?;
        let epoch_start = self.epoch_start_offset;
        let epoch_start = if planted.has(PlantedBug::JoinBelowEpochStart) { Offset::MIN } else { epoch_start };
        let has_all = progress.log_end.is_some_and(|end| end >= committed.end && end >= epoch_start);
        let has_no_deleted = progress.log_start >= Some(committed.start);
        let has_no_deleted = has_no_deleted || planted.has(PlantedBug::JoinBelowLogStart);
        if !has_all || !has_no_deleted || !is_eligible(progress, brokers.status(broker), planted) {
            return None;
        }
        let in_sync = self.leadership.in_sync.iter().copied().chain([broker]).collect();
        Some(self.propose(in_sync, Some(broker), Vec::new(), None, planted))
    }

    /// Proposes that members leave that are not caught up within the lag time. `None` while another change is in
    /// flight.
    pub(crate) fn propose_shrink(
        &mut self,
        is_caught_up: impl Fn(&FollowerProgress) -> bool,
        planted: Planted,
    ) -> Option<IsrChange> {
        if self.pending.is_some() {
            return None;
        }
        let lags = |broker: &BrokerId| {
            *broker != self.local && self.followers.get(broker).is_none_or(|progress| !is_caught_up(progress))
        };
        let (leaving, staying): (Vec<_>, Vec<_>) = self.leadership.in_sync.iter().partition(|broker| lags(broker));
        if leaving.is_empty() {
            return None;
        }
        Some(self.propose(staying, None, leaving, None, planted))
    }

    /// Proposes the end of the requested hand-over. Requires that no other change is in flight.
    pub(super) fn propose_hand_over(&mut self, proposal: HandOverProposal, planted: Planted) -> IsrChange {
        self.propose(self.leadership.in_sync.clone(), None, Vec::new(), Some(proposal), planted)
    }

    fn propose(
        &mut self,
        mut in_sync: Vec<BrokerId>,
        joining: Option<BrokerId>,
        leaving: Vec<BrokerId>,
        hand_over: Option<HandOverProposal>,
        planted: Planted,
    ) -> IsrChange {
        let local = self.local;
        in_sync.sort_by_key(|broker| (*broker != local, broker.0));
        let member = |broker: BrokerId| {
            let progress = self.followers.get(&broker);
            let progress = if planted.has(PlantedBug::BrokerEpochUnchecked) { None } else { progress };
            IsrMember { broker, broker_epoch: progress.and_then(|progress| progress.broker_epoch) }
        };
        let change = IsrChange {
            leader_epoch: self.leadership.leader_epoch,
            partition_epoch: self.leadership.partition_epoch,
            in_sync: in_sync.into_iter().map(member).collect(),
            attempt: self.next_attempt(),
            hand_over,
        };
        self.pending = Some(Box::new(PendingChange { change: change.clone(), joining, leaving }));
        change
    }

    fn next_attempt(&mut self) -> u32 {
        self.attempts = self.attempts.saturating_add(1);
        self.attempts
    }

    /// Handles the outcome of a change and returns the change to send again, if any. Outcomes of older attempts are
    /// ignored.
    pub(crate) fn handle_isr_outcome(
        &mut self,
        change: &IsrChange,
        outcome: IsrChangeOutcome,
        planted: Planted,
    ) -> Option<IsrChange> {
        self.pending.as_ref().filter(|pending| pending.change == *change)?;
        match outcome {
            IsrChangeOutcome::Retry if planted.has(PlantedBug::UnknownOutcomeReverted) => self.pending = None,
            IsrChangeOutcome::Retry => {
                let attempt = self.next_attempt();
                let pending = self.pending.as_mut()?;
                pending.change.attempt = attempt;
                return Some(pending.change.clone());
            }
            IsrChangeOutcome::Refused => self.pending = None,
            IsrChangeOutcome::Accepted | IsrChangeOutcome::AwaitMetadata => {}
        }
        None
    }
}

/// Whether the metadata allows a follower to join the ISR: it is unfenced, not shutting down, and registered with
/// the broker epoch of its fetches (KIP-903).
pub(crate) fn is_eligible(progress: &FollowerProgress, status: Option<BrokerStatus>, planted: Planted) -> bool {
    status.is_some_and(|status| {
        let same_registration = progress.broker_epoch == Some(status.epoch);
        let same_registration = same_registration || planted.has(PlantedBug::BrokerEpochUnchecked);
        !status.fenced && !status.shutting_down && same_registration
    })
}
