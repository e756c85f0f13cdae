// SPDX-License-Identifier: Apache-2.0
//! Checks the properties of a streams group. The properties of epochs, fencing and offsets are the same as in a
//! consumer group.
//!
//! - No task is active on two live members, and no two live threads of one process hold the same task, in any
//!   combination of roles.
//! - A member is assigned no task while the group is not ready.
//! - After the faults, either each member knows why the group is not ready, or each task has its owner and its
//!   standbys. The active tasks are balanced, and each member knows the partitions of all endpoints.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_groups::TaskRole::{Active, Standby};
use odradek_groups::{
    Endpoint, Endpoints, StatusCode, StreamsHeartbeat, StreamsHeartbeatResponse, Task, TaskRole, Tasks,
};

use super::{Checker, MemberView};
use crate::groups::application::{Application, READER};
use crate::groups::topics::Topics;
use crate::{Happening, Violation};

#[derive(Debug, Default)]
pub(super) struct ThreadView {
    pub(super) owned: Tasks,
    process: Option<Arc<str>>,
    endpoint: Option<Endpoint>,
    /// As the responses have reported them.
    assignment: Tasks,
    problem: Option<StatusCode>,
    endpoints: Option<Endpoints>,
}

fn has_any_role(tasks: &Tasks, task: &Task) -> bool {
    TaskRole::ALL.into_iter().any(|role| tasks.contains(task.in_role(role)))
}

impl Checker {
    pub(super) fn check_tasks(&self, now: u64, member: &MemberView) -> Result<(), Violation> {
        let live =
            self.members.iter().filter(|(_, other)| member.membership.is_live(now) && other.membership.is_live(now));
        for (index, MemberView { thread: other, .. }) in live {
            for task in member.thread.owned.as_slice() {
                ensure!(
                    TwoOwners,
                    task.role != Active || !other.owned.contains(task),
                    "and member {index} both run {task:?}"
                );
                let is_twice = member.thread.process == other.process && has_any_role(&other.owned, task);
                ensure!(TaskTwiceInProcess, !is_twice, "and member {index} of the same process both have {task:?}");
            }
        }
        Ok(())
    }

    pub(super) fn check_streams_heartbeat(
        &mut self,
        MemberView { thread, membership, .. }: &mut MemberView,
        request: &StreamsHeartbeat,
        response: &StreamsHeartbeatResponse,
    ) -> Result<(), Violation> {
        let is_join = request.member_epoch == 0;
        if is_join {
            ensure!(AssignmentOmitted, response.assignment.is_some(), "got no assignment when it joined");
            (thread.process, thread.endpoint) = (request.process_id.clone(), request.endpoint.clone());
        }
        thread.problem =
            response.statuses.iter().map(|status| status.code).find(|code| *code != StatusCode::AssignmentDelayed);
        self.tally.add(Happening::GroupNotReady, thread.problem.is_some().into());
        let assignment = response.assignment.clone().unwrap_or_else(|| thread.assignment.clone());
        for task in assignment.iter().filter(|task| !thread.assignment.contains(task)) {
            let other_role = task.in_role(if task.role == Active { Standby } else { Active });
            ensure!(TaskTwiceInProcess, !assignment.contains(&other_role), "got {task:?} in both roles");
            // The task may be from the member's predecessor, or from a lost response.
            ensure!(
                TaskBeforeReady,
                thread.problem.is_none() || is_join || membership.failures > 0,
                "got {task:?} with {:?}",
                thread.problem
            );
            let change = if task.role == Active { Happening::StandbyPromoted } else { Happening::ActiveTaskDemoted };
            self.tally.add(change, thread.owned.contains(other_role).into());
        }
        let may_keep = |tasks: &Tasks| {
            tasks.iter().all(|task| assignment.contains(&task) || assignment.contains(task.in_role(Active)))
        };
        membership.check_epoch(response.member_epoch, may_keep(&thread.owned))?;
        membership.is_unrevoked = match &request.owned {
            Some(reported) => !may_keep(reported),
            None => membership.is_unrevoked || !may_keep(&thread.assignment),
        };
        thread.assignment = assignment;
        thread.endpoints = response.endpoints.clone().or(thread.endpoints.take());
        Ok(())
    }

    pub(super) fn check_tasks_converged(&self, application: Application, topics: &Topics) -> Result<(), Violation> {
        let tasks = application.tasks(topics);
        let problem = tasks.as_ref().err().copied();
        ensure!(
            GroupNotConverged,
            problem != Some(StatusCode::MissingInternalTopics) || topics.lacks_brokers,
            "the internal topics are not created"
        );
        for (index, MemberView { thread, .. }) in &self.members {
            ensure!(GroupNotConverged, thread.process.is_some(), "member {index} has not joined the streams group");
            ensure!(
                WrongGroupStatus,
                thread.problem == problem,
                "member {index} has status {:?} instead of {problem:?}",
                thread.problem
            );
        }
        let threads = self.members.values().map(|member| &member.thread);
        let processes: BTreeSet<_> = threads.clone().map(|thread| &thread.process).collect();
        let standbys = topics.standby_replicas.as_ref().map_or(0, |count| count.parse().expect("a number"));
        let mut expected = tasks.unwrap_or_default();
        for task in expected.clone().iter().filter(|task| *task.subtopology == *READER) {
            expected.extend(processes.iter().skip(1).take(standbys).map(|_| task.in_role(Standby)));
        }
        let mut owned: Vec<_> = threads.clone().flat_map(|thread| thread.owned.iter()).collect();
        owned.sort_unstable();
        ensure!(GroupNotConverged, owned == expected, "the members have {owned:?} instead of {expected:?}");
        let loads = threads.map(|thread| thread.owned.iter().filter(|task| task.role == Active).count());
        ensure!(
            GroupNotConverged,
            loads.clone().max() <= loads.min().map(|lowest| lowest + 1),
            "the active tasks are not balanced"
        );
        self.check_endpoints(application, topics)
    }

    fn check_endpoints(&self, application: Application, topics: &Topics) -> Result<(), Violation> {
        let mut expected = Vec::new();
        for MemberView { thread, .. } in self.members.values() {
            let Some(endpoint) = &thread.endpoint else { continue };
            for task in thread.owned.as_slice() {
                expected.extend(
                    application
                        .inputs(task, topics)
                        .map(|(topic, _)| (endpoint.port, task.role, topic, task.partition)),
                );
            }
        }
        expected.sort_unstable();
        for (index, member) in &self.members {
            let mut known = Vec::new();
            for (endpoint, partitions) in member.thread.endpoints.iter().flat_map(Endpoints::partitions) {
                for (role, by_topic) in [(Active, partitions.active), (Standby, partitions.standby)] {
                    for (topic, indexes) in by_topic {
                        known.extend(indexes.into_iter().map(|partition| (endpoint.port, role, topic, partition)));
                    }
                }
            }
            known.sort_unstable();
            ensure!(
                WrongEndpoints,
                known == expected,
                "member {index} knows the endpoints {known:?} instead of {expected:?}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn internal_topics_may_be_missing_only_while_too_many_brokers_are_cordoned() {
        let mut topics = Topics::default();
        for (id, name) in (1..).zip(Application::Count.sources()) {
            topics.set(name, Some((TopicId(Uuid::from_u128(id)), 2)));
        }
        let check = |topics: &Topics| Checker::default().check_tasks_converged(Application::Count, topics);
        check(&topics).expect_err("the brokers could have created them");
        topics.lacks_brokers = true;
        check(&topics).expect("no topic can be created");
    }
}
