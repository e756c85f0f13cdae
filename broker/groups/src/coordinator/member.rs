// SPDX-License-Identifier: Apache-2.0
//! Heartbeat, LeaveGroup and session expiry.

use std::sync::Arc;

use odradek_coordinator::RequestToken;
use tracing::info;

use super::{GroupCoordinator, Timer};
use crate::GroupError;
use crate::classic::ClassicGroup;
use crate::messages::{GroupResponse, Heartbeat, LeaveGroup, LeaveGroupResponse, MemberIdentity};
use crate::status::ClassicState;

impl GroupCoordinator {
    pub(super) fn heartbeat(&mut self, token: RequestToken, request: &Heartbeat) {
        let error = if request.group_id.is_empty() {
            Some(GroupError::InvalidGroupId)
        } else {
            self.with_classic_group(&request.group_id, |this, group| this.check_heartbeat(group, request))
                .unwrap_or(Some(GroupError::UnknownMemberId))
        };
        self.reply(token, GroupResponse::Heartbeat(error));
    }

    fn check_heartbeat(&mut self, group: &mut ClassicGroup, request: &Heartbeat) -> Option<GroupError> {
        if let Err(error) = group.check_member(&request.member_id, request.group_instance_id.as_deref()) {
            return Some(error);
        }
        if request.generation_id != group.generation {
            return Some(GroupError::IllegalGeneration);
        }
        match group.state {
            ClassicState::Empty => Some(GroupError::UnknownMemberId),
            ClassicState::PreparingRebalance => {
                self.renew_session(group, &request.member_id);
                Some(GroupError::RebalanceInProgress)
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.renew_session(group, &request.member_id);
                None
            }
        }
    }

    pub(super) fn leave(&mut self, token: RequestToken, request: LeaveGroup) {
        if request.group_id.is_empty() {
            let error = Some(GroupError::InvalidGroupId);
            return self.reply(token, GroupResponse::Leave(LeaveGroupResponse { error, members: Vec::new() }));
        }
        let first_append = self.next_append;
        let LeaveGroup { group_id, members } = request;
        let outcomes = self.with_classic_group(&group_id, |this, group| {
            let outcomes: Vec<_> = members.iter().map(|member| this.remove_leaving_member(group, member)).collect();
            if outcomes.contains(&None) {
                match group.state {
                    ClassicState::Stable | ClassicState::CompletingRebalance => this.prepare_rebalance(group),
                    ClassicState::PreparingRebalance => this.maybe_complete_join(group),
                    ClassicState::Empty => {}
                }
            }
            outcomes
        });
        let outcomes = outcomes.unwrap_or_else(|| vec![Some(GroupError::UnknownMemberId); members.len()]);
        let response = LeaveGroupResponse { error: None, members: members.into_iter().zip(outcomes).collect() };
        self.reply_once_committed(first_append, token, GroupResponse::Leave(response));
    }

    fn remove_leaving_member(&mut self, group: &mut ClassicGroup, member: &MemberIdentity) -> Option<GroupError> {
        let id = if member.member_id.is_empty() {
            // An administrator removes a static member by its instance id alone.
            let instance = member.group_instance_id.as_ref();
            match instance.and_then(|instance| group.static_members.get(instance)).cloned() {
                Some(id) => id,
                None => return Some(GroupError::UnknownMemberId),
            }
        } else if group.pending_join.contains(&member.member_id) {
            group.remove(&member.member_id);
            self.cancel_session_timeout(group, &member.member_id);
            return None;
        } else if let Err(error) = group.check_member(&member.member_id, member.group_instance_id.as_deref()) {
            return Some(error);
        } else {
            Arc::clone(&member.member_id)
        };
        info!(group = %group.id, member = %id, "member left the group");
        if let Some(removed) = group.remove(&id) {
            self.fail_requests_of_removed(group, &removed);
        }
        None
    }

    /// Removes a member, or a pending one, whose session has expired.
    pub(super) fn handle_session_timeout(&mut self, group_id: &Arc<str>, member_id: &Arc<str>) {
        self.with_classic_group(group_id, |this, group| {
            if group.pending_join.contains(member_id) {
                group.remove(member_id);
                if group.state == ClassicState::PreparingRebalance && group.have_all_joined() {
                    this.complete_join(group);
                }
                return;
            }
            let Some(member) = group.members.get(member_id) else { return };
            if member.is_awaiting_response() {
                return;
            }
            info!(group = %group.id, member = %member_id, "session expired; removing the member");
            if let Some(removed) = group.remove(member_id) {
                this.fail_requests_of_removed(group, &removed);
            }
            match group.state {
                ClassicState::Stable | ClassicState::CompletingRebalance => this.prepare_rebalance(group),
                ClassicState::PreparingRebalance if group.have_all_joined() => this.complete_join(group),
                ClassicState::PreparingRebalance | ClassicState::Empty => {}
            }
        });
        self.timers.cancel(&Timer::Session(Arc::clone(group_id), Arc::clone(member_id)));
    }
}
