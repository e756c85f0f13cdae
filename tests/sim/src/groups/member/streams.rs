// SPDX-License-Identifier: Apache-2.0
//! The client's side of StreamsGroupHeartbeat (`StreamsGroupHeartbeatRequestManager` in Java).
//!
//! Unlike Java's client, it keeps running when topics are missing or incorrectly partitioned, so that it sees the group
//! become ready again.

use std::sync::Arc;

use odradek_groups::{
    Endpoint, GroupError, GroupRequest, GroupResponse, StreamsHeartbeat, TaskOffset, TaskRole, Tasks,
};

use super::session::{GROUP, Protocol, REBALANCE_TIMEOUT_MS, RETRY_MS, Session, is_retriable};
use crate::groups::application::{Application, READER};
use crate::groups::topics::Topics;

#[derive(Debug)]
pub(super) struct StreamsProtocol {
    application: Application,
    process: u16,
    /// It has found the state of the tasks below this partition on its disk.
    stored_tasks: i32,
    /// `None` at first and after an error.
    reported: Option<Tasks>,
    endpoint_epoch: i32,
    next_heartbeat: u64,
}

impl StreamsProtocol {
    pub(super) fn new(application: Application, process: u16, stored_tasks: i32) -> Self {
        Self { application, process, stored_tasks, reported: None, endpoint_epoch: 0, next_heartbeat: 0 }
    }

    /// A heartbeat that changes nothing.
    fn heartbeat(&self, session: &Session, member_epoch: i32) -> StreamsHeartbeat {
        StreamsHeartbeat {
            group_id: GROUP.into(),
            member_id: Arc::clone(&session.member_id),
            member_epoch,
            endpoint_epoch: self.endpoint_epoch,
            instance_id: session.instance_id.clone(),
            client_id: Arc::clone(&session.client_id),
            client_host: "/client".into(),
            ..StreamsHeartbeat::default()
        }
    }
}

impl Protocol for StreamsProtocol {
    fn next_request(&mut self, session: &mut Session, now: u64, _: &Topics) -> Option<GroupRequest> {
        let acknowledges = self.reported.as_ref().is_some_and(|reported| *reported != session.owned_tasks);
        if now < self.next_heartbeat && !acknowledges {
            return None;
        }
        let mut request = self.heartbeat(session, session.epoch);
        if self.reported.replace(session.owned_tasks.clone()).is_none() || acknowledges {
            let subtopology = Arc::from(READER);
            let offset =
                |partition| TaskOffset { subtopology: Arc::clone(&subtopology), partition, offset: now as i64 };
            request.task_offsets = Some((0..self.stored_tasks).map(offset).collect());
            request.owned = Some(session.owned_tasks.clone());
        }
        if session.epoch == 0 {
            request.topology = Some(Arc::new(self.application.topology()));
            request.rebalance_timeout_ms = Some(REBALANCE_TIMEOUT_MS as i32);
            request.process_id = Some(format!("process-{}", self.process).into());
            request.endpoint = (self.process != 1).then(|| Endpoint { host: "client".into(), port: self.process });
        }
        Some(request.into())
    }

    fn handle_response(&mut self, session: &mut Session, now: u64, response: Option<GroupResponse>, topics: &Topics) {
        match response {
            Some(GroupResponse::StreamsHeartbeat(Ok(response))) => {
                (session.epoch, self.endpoint_epoch) = (response.member_epoch, response.endpoint_epoch);
                self.next_heartbeat = now + response.heartbeat_interval_ms as u64;
                if let Some(tasks) = response.assignment.filter(|tasks| *tasks != session.assigned_tasks) {
                    let active = tasks.as_slice().iter().filter(|task| task.role == TaskRole::Active);
                    let inputs = active.flat_map(|task| self.application.inputs(task, topics));
                    session.assign(inputs.map(|(_, partition)| partition).collect());
                    session.assign_tasks(tasks);
                }
                return;
            }
            Some(GroupResponse::StreamsHeartbeat(Err(refusal))) => match refusal.error {
                GroupError::UnknownMemberId | GroupError::FencedMemberEpoch => session.lose_partitions(),
                error => session.has_failed = !is_retriable(error),
            },
            Some(other) => unreachable!("{other:?}"),
            None => {}
        }
        (self.reported, self.next_heartbeat) = (None, now + RETRY_MS);
    }

    fn leave(&self, session: &Session) -> Option<GroupRequest> {
        Some(self.heartbeat(session, session.leave_epoch()).into())
    }

    fn late_copy(&mut self, session: &mut Session) -> Option<GroupRequest> {
        // Otherwise the coordinator may count other tasks as the member's.
        self.reported.as_ref().filter(|reported| **reported == session.assigned_tasks)?;
        session.take_outdated_commit()
    }
}
