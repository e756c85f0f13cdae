// SPDX-License-Identifier: Apache-2.0
//! Checks ISR proposals. Until a leader knows for certain that its proposal was rejected, it must not propose a
//! different ISR for the same leader epoch and partition epoch.

use std::collections::BTreeMap;

use odradek_model::TopicIdPartition;
use odradek_partition::IsrChange;

use super::{Violation, ViolationKind, name};

#[derive(Debug, Default)]
pub(super) struct Proposals {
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

    pub(super) fn remove(&mut self, broker: usize, incarnation: u64, key: TopicIdPartition, change: &IsrChange) {
        let process = (broker, incarnation, key);
        if self.in_flight.get(&process).is_some_and(|other| other.attempt <= change.attempt) {
            self.in_flight.remove(&process);
        }
    }
}
