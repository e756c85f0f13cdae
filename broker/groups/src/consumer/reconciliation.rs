// SPDX-License-Identifier: Apache-2.0
//! Moves a member step by step towards its target assignment, so that no partition ever has two owners
//! (`CurrentAssignmentBuilder`).

use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};

use super::{CurrentAssignment, Draft};
use crate::modern::MemberState;
use crate::partitions::Partitions;
use crate::planted::PlantedBug;

impl Draft<'_, '_> {
    /// Takes the next step for a member that reports to own `owned`. Returns whether its assignment has changed.
    pub(super) fn reconcile(&mut self, id: &Arc<str>, owned: Option<&Partitions>, has_new_subscription: bool) -> bool {
        let current = self.group.current(id);
        let must_stay = match current.state {
            MemberState::Stable => current.epoch == self.group.target_epoch().epoch,
            MemberState::Unrevoked => may_own_any(owned, &current.revoking),
            MemberState::Unreleased | MemberState::Unknown => false,
        };
        if self.skips_reconciliation || (must_stay && !has_new_subscription) {
            return false;
        }
        let next = if must_stay { self.without_unsubscribed(id, owned) } else { self.next_assignment(id, owned) };
        self.write_current(id, next)
    }

    fn without_unsubscribed(&self, id: &str, owned: Option<&Partitions>) -> CurrentAssignment {
        let (mut next, mut is_subscribed) = (self.group.current(id).clone(), self.subscription_filter(id));
        next.revoking.extend(next.assigned.extract_if(.., |(partition, _)| !is_subscribed(partition.topic)));
        next.revoking.sort_unstable();
        if may_own_any(owned, &next.revoking) {
            next.state = MemberState::Unrevoked;
        } else {
            next.revoking.clear();
        }
        next
    }

    fn next_assignment(&self, id: &str, owned: Option<&Partitions>) -> CurrentAssignment {
        let (current, target, epoch) =
            (self.group.current(id), self.subscribed_target(id), self.group.target_epoch().epoch);
        let (mut assigned, revoking): (Vec<_>, Vec<_>) =
            current.assigned.iter().copied().partition(|(partition, _)| target.contains(*partition));
        if may_own_any(owned, &revoking) {
            if self.context.planted.has(PlantedBug::EpochRaisedBeforeRevocation) {
                return CurrentAssignment { epoch, state: MemberState::Unrevoked, assigned, revoking, ..*current };
            }
            return CurrentAssignment { state: MemberState::Unrevoked, assigned, revoking, ..*current };
        }
        let (kept, mut state) = (current.assignment(), MemberState::Stable);
        for partition in target.iter().filter(|partition| !kept.contains(*partition)) {
            if self.is_owned_by_other(current, partition) {
                state = MemberState::Unreleased;
            } else {
                assigned.push((partition, epoch));
            }
        }
        assigned.sort_unstable();
        CurrentAssignment { epoch, state, assigned, revoking: Vec::new(), ..*current }
    }

    /// Whether another member still owns a partition of this member's target.
    pub(super) fn awaits_release(&self, id: &str) -> bool {
        self.subscribed_target(id).iter().any(|partition| self.is_owned_by_other(self.group.current(id), partition))
    }

    /// A member does not wait for a partition that it has just revoked itself (KAFKA-19449).
    fn is_owned_by_other(&self, member: &CurrentAssignment, partition: TopicIdPartition) -> bool {
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.context.planted.has(PlantedBug::RevokingNotOwned) {
            return self.is_assigned_to_other(member, partition);
        }
        member.assignment_epoch(&partition).is_none() && self.group.is_owned(partition)
    }

    /// The target can be older than the subscription.
    fn subscribed_target(&self, id: &str) -> Partitions {
        let mut is_subscribed = self.subscription_filter(id);
        self.group.target(id).iter().filter(|partition| is_subscribed(partition.topic)).collect()
    }

    /// Tells whether the member is subscribed to a topic. Successive calls for one topic share a lookup.
    fn subscription_filter(&self, id: &str) -> impl FnMut(TopicId) -> bool {
        let (group, metadata, member) = (&self.group, self.context.metadata, self.group.member(id));
        let mut last = (TopicId::ZERO, false);
        move |topic| {
            if last.0 != topic {
                let found = member.zip(metadata.topic_name(topic));
                last = (
                    topic,
                    found.is_some_and(|(member, name)| {
                        group.subscriptions_of(member).any(|topics| topics.contains(name))
                    }),
                );
            }
            last.1
        }
    }
}

/// A member that does not report its partitions may own all of them.
fn may_own_any(owned: Option<&Partitions>, partitions: &[(TopicIdPartition, i32)]) -> bool {
    partitions.iter().any(|(partition, _)| owned.is_none_or(|owned| owned.contains(*partition)))
}
