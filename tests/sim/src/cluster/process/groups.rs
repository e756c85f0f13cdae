// SPDX-License-Identifier: Apache-2.0
//! Requests to the group coordinators of this broker.

use std::convert::Infallible;

use odradek_coordinator_runtime::CoordinatorMachine;
use odradek_groups::{GroupCoordinator, GroupError, GroupRequest, GroupResponse, GroupSettings};
use odradek_model::{LeaderEpoch, TopicIdPartition};

use super::Process;
use super::coordinators::{Coordinators, Hosted, Waiting, journal_of};
use super::read_barrier::BarrierRead;
use crate::cluster::message::{CallId, Response};
use crate::cluster::profile::Planted;
use crate::network::Endpoint;

impl Hosted for GroupCoordinator {
    fn coordinators(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.groups
    }

    fn settings(_: &Process) -> GroupSettings {
        GroupSettings::default()
    }

    fn plant(&mut self, planted: Planted) {
        if let Planted::Groups(bug) = planted {
            self.plant(bug);
        }
    }

    fn act(_: &mut Process, action: Infallible, _: LeaderEpoch) {
        match action {}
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
