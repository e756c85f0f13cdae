// SPDX-License-Identifier: Apache-2.0
//! Checks ISR proposals. Until a leader knows for certain that its proposal was rejected, it must not propose a
//! different ISR for the same leader epoch and partition epoch.

use std::collections::BTreeMap;

use odradek_model::{PartitionEpoch, TopicIdPartition};
use odradek_partition::IsrChange;

use super::{Violation, ViolationKind, name};

#[derive(Debug, Default)]
pub(in crate::cluster) struct Proposals {
    /// The last proposal of each process that was not refused.
    in_flight: BTreeMap<(usize, u64, TopicIdPartition), IsrChange>,
}

impl Proposals {
    pub(super) fn check(
        &mut self,
        broker: usize,
        incarnation: u64,
        key: TopicIdPartition,
        change: &IsrChange,
    ) -> Result<(), Violation> {
        let state = |change: &IsrChange| (change.leader_epoch, change.partition_epoch);
        let members = |change: &IsrChange| change.in_sync.iter().map(|member| member.broker).collect::<Vec<_>>();
        let before = self.in_flight.insert((broker, incarnation, key), change.clone());
        match before.filter(|before| state(before) == state(change)) {
            Some(before) if members(&before) != members(change) => {
                let reason =
                    format!("{}: broker {broker} proposes {change:?} while {before:?} is in flight", name(key));
                Err(Violation::new(ViolationKind::ConflictingIsrProposals, reason))
            }
            Some(before) if before.attempt >= change.attempt => {
                let reason = format!("{}: broker {broker} proposes {change:?} after {before:?}", name(key));
                Err(Violation::new(ViolationKind::ConflictingIsrProposals, reason))
            }
            _ => Ok(()),
        }
    }

    /// Whether the broker has proposed an ISR of only itself, which the controller can still accept in this partition epoch.
    pub(in crate::cluster) fn may_leave_leader_alone(
        &self,
        broker: usize,
        key: TopicIdPartition,
        epoch: PartitionEpoch,
    ) -> bool {
        self.in_flight.iter().any(|(&(leader, _, partition), change)| {
            (leader, partition, change.partition_epoch) == (broker, key, epoch) && change.in_sync.len() == 1
        })
    }

    pub(super) fn remove(&mut self, broker: usize, incarnation: u64, key: TopicIdPartition, change: &IsrChange) {
        let process = (broker, incarnation, key);
        if self.in_flight.get(&process).is_some_and(|other| other.attempt <= change.attempt) {
            self.in_flight.remove(&process);
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::{BrokerId, TopicId};
    use odradek_partition::IsrMember;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_an_open_proposal_without_followers_may_leave_the_leader_alone() {
        let key = TopicIdPartition { topic: TopicId(Uuid::from_u128(1)), partition: 0 };
        let change = |partition_epoch, members| {
            let in_sync = (0..members).map(|id| IsrMember { broker: BrokerId(id), broker_epoch: None }).collect();
            IsrChange { leader_epoch: 0, partition_epoch, in_sync, attempt: 1, hand_over: None }
        };
        let mut proposals = Proposals::default();
        proposals.check(0, 1, key, &change(4, 2)).unwrap();
        assert!(!proposals.may_leave_leader_alone(0, key, 4));
        proposals.check(0, 1, key, &change(5, 1)).unwrap();
        assert!(proposals.may_leave_leader_alone(0, key, 5));
        assert!(!proposals.may_leave_leader_alone(0, key, 6), "the proposal is outdated");
        assert!(!proposals.may_leave_leader_alone(1, key, 5), "another broker has sent it");
        proposals.remove(0, 1, key, &change(5, 1));
        assert!(!proposals.may_leave_leader_alone(0, key, 5), "the controller has refused it");
    }
}
