// SPDX-License-Identifier: Apache-2.0
//! Moves a member towards its target assignment, so that no task is active on two members and no process holds the same
//! task twice (`CurrentAssignmentBuilder` of streams groups).
//!
//! When a task switches between active and standby on the same member, a single assignment makes the switch, so that
//! the client keeps the task's state open.

use std::sync::Arc;

use super::{CurrentAssignment, Draft};
use crate::modern::MemberState;
use crate::planted::PlantedBug;
use crate::task::{Task, TaskRole, Tasks};

/// Only active tasks have an assignment epoch.
pub(super) const NO_EPOCH: i32 = 0;

impl Draft<'_, '_> {
    /// Takes the next step for a member that reports to own `owned`. Returns whether its assignment has changed.
    pub(super) fn reconcile(&mut self, id: &Arc<str>, owned: Option<&Tasks>, has_new_process: bool) -> bool {
        let current = self.group.current(id);
        let must_stay = self.skips_reconciliation
            || match current.state {
                MemberState::Stable => current.epoch == self.group.target_epoch().epoch && !has_new_process,
                MemberState::Unrevoked => has_unrevoked(current, owned),
                MemberState::Unreleased | MemberState::Unknown => false,
            };
        if must_stay {
            return false;
        }
        // The target can be older than the topics.
        let target: Tasks = self.group.target(id).iter().filter(|task| self.memory.configured.has_task(task)).collect();
        // A static member can bring tasks into a process that has them. It gives them up, and waits for them like any other.
        let may_keep = |task: &Task| !(has_new_process && self.is_in_process(id, task));
        let revoked = revoke(current, &target.iter().filter(may_keep).collect());
        let next = if has_unrevoked(&revoked, owned) { revoked } else { self.grant(id, revoked, &target) };
        self.write_current(id, next)
    }

    /// Adds the free tasks of the target to a member that has revoked all others.
    fn grant(&self, id: &Arc<str>, mut next: CurrentAssignment, target: &Tasks) -> CurrentAssignment {
        let epoch = self.group.target_epoch().epoch;
        let (waiting, granted): (Vec<_>, Vec<_>) =
            target.iter().filter(|task| !next.is_assigned(task)).partition(|task| self.is_unreleased(id, task));
        next.assigned.retain(|(task, _)| granted.binary_search(&task.in_role(TaskRole::Active)).is_err());
        for task in granted {
            let since = if task.role == TaskRole::Active { epoch } else { NO_EPOCH };
            next.assigned.push((task, since));
        }
        next.assigned.sort_unstable();
        let state = if waiting.is_empty() { MemberState::Stable } else { MemberState::Unreleased };
        CurrentAssignment { epoch, state, revoking: Vec::new(), ..next }
    }

    fn is_unreleased(&self, id: &Arc<str>, task: &Task) -> bool {
        let is_other = |owner: &Arc<str>| {
            if self.context.planted.has(PlantedBug::TaskActiveTwice) {
                return owner != id && self.group.current(owner).is_assigned(task);
            }
            owner != id
        };
        let is_active_elsewhere =
            task.role == TaskRole::Active && self.group.index().owners(task.clone()).any(is_other);
        if self.context.planted.has(PlantedBug::TaskTwiceInProcess) {
            return is_active_elsewhere;
        }
        is_active_elsewhere || self.is_in_process(id, task)
    }

    /// Whether another thread of the member's process owns the task in any role.
    fn is_in_process(&self, id: &Arc<str>, task: &Task) -> bool {
        let process = |id| self.group.member(id).map(|member| &member.process_id);
        let mut owners = TaskRole::ALL.into_iter().flat_map(|role| self.group.index().owners(task.in_role(role)));
        owners.any(|owner| owner != id && process(owner) == process(id))
    }
}

/// A standby stays until it can become active. An active task becomes a standby at once, but the member has to confirm that.
fn revoke(current: &CurrentAssignment, target: &Tasks) -> CurrentAssignment {
    let stays = |task: &Task| target.contains(task) || target.contains(task.in_role(TaskRole::Active));
    let (mut assigned, revoking): (Vec<_>, Vec<_>) =
        current.assigned.iter().cloned().partition(|(task, _)| stays(task));
    let demoted = revoking.iter().map(|(task, _)| task.in_role(TaskRole::Standby)).filter(|task| target.contains(task));
    assigned.extend(demoted.map(|task| (task, NO_EPOCH)));
    assigned.sort_unstable();
    CurrentAssignment { state: MemberState::Unrevoked, assigned, revoking, ..*current }
}

/// A member that does not report its tasks may own all. After a lost response, it owns a task in its former role.
fn has_unrevoked(current: &CurrentAssignment, owned: Option<&Tasks>) -> bool {
    let is_revoking = |task: Task| current.revoking.binary_search_by_key(&&task, |(key, _)| key).is_ok();
    let is_unrevoked = |task: &Task| {
        !current.is_assigned(task) && TaskRole::ALL.into_iter().any(|role| is_revoking(task.in_role(role)))
    };
    !current.revoking.is_empty() && owned.is_none_or(|owned| owned.as_slice().iter().any(is_unrevoked))
}
