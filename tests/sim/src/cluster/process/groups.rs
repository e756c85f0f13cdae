// SPDX-License-Identifier: Apache-2.0
//! Requests to the group coordinators of this broker.

use std::sync::Arc;

use odradek_coordinator::CoordinatorMachine;
use odradek_groups::{GroupCoordinator, GroupError, GroupRequest, GroupResponse, GroupSettings, Job};
use odradek_metadata::TopicImage;
use odradek_model::{LeaderEpoch, TopicIdPartition};

use super::coordinators::{Coordinators, Hosted, Waiting, journal_of};
use super::read_barrier::BarrierRead;
use super::{Input, Output, Process};
use crate::cluster::message::{CallId, Response};
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

/// The longest time of most jobs.
const JOB_MS: u64 = 100;
/// How many of a thousand jobs wait behind those of other groups, so that their group may change meanwhile.
const SLOW_JOBS: u64 = 100;
const SLOW_JOB_MS: u64 = 1_500;

impl Hosted for GroupCoordinator {
    fn coordinators(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.groups
    }

    fn settings(process: &Process) -> GroupSettings {
        process.group_settings.clone()
    }

    fn plant(&mut self, planted: Planted) {
        if let Planted::Groups(bug) = planted {
            self.plant(bug);
        }
    }

    fn act(process: &mut Process, job: Job, _: LeaderEpoch) {
        process.group_jobs.push_back(job);
        if process.group_jobs.len() == 1 {
            process.start_group_job();
        }
    }

    fn respond(process: &mut Process, to: Waiting, response: GroupResponse, _: (TopicIdPartition, LeaderEpoch)) {
        match (to, response) {
            (Waiting::Call(from, call), response) => process.respond(from, call, Response::Group(Ok(response))),
            (Waiting::Marker(write), GroupResponse::EndTransaction(error)) => {
                process.complete_marker(write, error.map_or(Ok(()), Err));
            }
            (Waiting::Marker(_), other) => unreachable!("{other:?} does not belong to a marker"),
            (Waiting::Verification(..), _) => unreachable!("partitions ask only transaction coordinators"),
        }
    }
}

impl Process {
    fn start_group_job(&mut self) {
        let longest = if self.random.per_mille(SLOW_JOBS) { SLOW_JOB_MS } else { JOB_MS };
        self.out.push(Output::After(self.random.between(1, longest), Input::FinishGroupJob));
    }

    /// The result goes to the group's current coordinator, which may not be the one that has asked for it.
    pub(super) fn finish_group_job(&mut self) {
        let result = self.group_jobs.pop_front().expect("a job has started").run();
        if !self.group_jobs.is_empty() {
            self.start_group_job();
        }
        let (now, wall_ms) = (self.monotonic(), self.wall_ms());
        if let Some(key) = journal_of::<GroupCoordinator>(&self.applied, result.group_id())
            && let Some(coordinator) = self.groups.get_mut(key)
        {
            coordinator.change(now, wall_ms, |groups| groups.job_completed(result, now, wall_ms));
            self.run_coordinator::<GroupCoordinator>(key);
        }
    }

    pub(super) fn delete_offsets_of(&mut self, deleted_topics: &[&Arc<TopicImage>]) {
        if !deleted_topics.is_empty() {
            let deleted: Vec<_> = deleted_topics.iter().map(|topic| (&*topic.name, topic.id)).collect();
            self.change_all::<GroupCoordinator>(|groups| groups.topics_deleted(&deleted));
        }
    }

    /// Offset fetches pass the read barrier first.
    pub(super) fn handle_group_request(&mut self, from: Endpoint, call: CallId, group: &str, request: GroupRequest) {
        let key = journal_of::<GroupCoordinator>(&self.applied, group).filter(|_| self.is_serving);
        let serving = key.and_then(|key| Some((key, self.groups.get(key)?)));
        let serving = serving.filter(|(_, coordinator)| coordinator.machine().is_serving());
        if let (GroupRequest::Fetch(_), Some((key, coordinator))) = (&request, serving) {
            let epoch = coordinator.leader_epoch();
            self.read_behind_barrier((key, epoch), BarrierRead::Offsets((from, call), group.to_owned(), request));
        } else {
            self.call_group_coordinator(from, call, group, request);
        }
    }

    /// Hands a request to the coordinator of the group.
    pub(super) fn call_group_coordinator(&mut self, from: Endpoint, call: CallId, group: &str, request: GroupRequest) {
        let key = journal_of::<GroupCoordinator>(&self.applied, group);
        if self.request_coordinator::<GroupCoordinator>(key, request, Waiting::Call(from, call)).is_err() {
            self.respond(from, call, Response::Group(Err(GroupError::NotCoordinator)));
        }
    }
}
