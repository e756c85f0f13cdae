// SPDX-License-Identifier: Apache-2.0
//! Hand-overs in the model of a cluster, and what they promise to producers without idempotence.

use odradek_model::{BrokerId, LeaderEpoch};

use super::{Action, Cluster, Metadata};
use crate::{HandOverRequest, WaitToken};

/// One step ends a pause or makes it overdue, and two steps end the wait for a successor.
const TIME_STEP_MS: i64 = 2_000;

/// The state of the produce requests.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Producers {
    pub(super) sent: u64,
    /// The requests whose records are appended, and that wait for the commit.
    pub(super) waiting: Vec<(BrokerId, WaitToken)>,
    /// The brokers at which a hand-over has ended in the current step.
    pub(super) resumed: Vec<BrokerId>,
    handed_over: Vec<HandedOver>,
}

/// A hand-over that the controller has carried out.
#[derive(Clone, Hash, Debug)]
struct HandedOver {
    leader: BrokerId,
    epoch: LeaderEpoch,
    /// The successor's log at that time.
    records: Vec<LeaderEpoch>,
}

impl Cluster {
    pub(super) fn possible_successors(&self) -> Vec<BrokerId> {
        let metadata = &self.controller.now;
        metadata.in_sync.iter().copied().filter(|broker| Some(*broker) != metadata.leader).collect()
    }

    pub(super) fn hand_over_actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_requested = self.controller.now.hand_over.is_some();
        if self.budget.hand_overs > 0 {
            actions.extend(self.possible_successors().into_iter().map(Action::RequestHandOver));
            actions.extend((!actions.is_empty()).then_some(Action::RequireHandOver));
        }
        actions.extend((is_requested && self.budget.faults > 0).then_some(Action::WithdrawHandOver));
        actions.extend((is_requested && self.budget.timeouts > 0).then_some(Action::HandOverTimePasses));
        actions
    }

    pub(super) fn request_hand_over(&mut self, successors: Vec<BrokerId>, is_required: bool) {
        self.budget.hand_overs -= 1;
        self.controller.set_hand_over(Some(HandOverRequest { successors, is_required }));
        self.metadata_changed();
    }

    pub(super) fn withdraw_hand_over(&mut self) {
        self.budget.faults -= 1;
        self.controller.set_hand_over(None);
        self.metadata_changed();
    }

    pub(super) fn pass_hand_over_time(&mut self) {
        self.budget.timeouts -= 1;
        self.now.0 += TIME_STEP_MS;
    }

    /// To be called after the controller has accepted a proposal.
    pub(super) fn note_hand_over(&mut self, before: &Metadata) {
        let (Some(leader), Some(successor)) = (before.leader, self.controller.now.leader) else { return };
        // After a timeout, a required hand-over is like a failure.
        let may_be_forced =
            before.hand_over.as_ref().is_some_and(|request| request.is_required) && self.now.0 >= TIME_STEP_MS;
        if leader != successor && !may_be_forced {
            let records = self.broker(successor).log.contents().records.clone();
            self.producers.handed_over.push(HandedOver { leader, epoch: before.leader_epoch, records });
        }
    }

    /// A leader that has handed over, whether it knows that or not, has no record that its successor lacked, since it may have
    /// acknowledged that with `acks=1`. No appended request waits for it either, since the producer would send that again.
    pub(in crate::tests) fn check_hand_overs(&self) -> Result<(), String> {
        for HandedOver { leader, epoch, records } in &self.producers.handed_over {
            let leadership = self.replica(*leader).and_then(|replica| replica.leadership());
            if leadership.is_none_or(|leadership| leadership.leader_epoch != *epoch) {
                continue;
            }
            let own = &self.broker(*leader).log.contents().records;
            if !records.starts_with(own) {
                return Err(format!("{leader:?} has {own:?}, but has handed over to a replica with {records:?}"));
            }
            if self.producers.waiting.iter().any(|(broker, _)| broker == leader) {
                return Err(format!("{leader:?} has handed over while an appended request waits"));
            }
        }
        Ok(())
    }
}
