// SPDX-License-Identifier: Apache-2.0
//! Rebalances: the join phase and the assignment (`prepareRebalance`, `completeClassicGroupJoin`, `classicGroupSync`
//! in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::RequestToken;
use tracing::{debug, info};

use super::group_record::has_allowed_size;
use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::{GroupCoordinator, Timer};
use crate::GroupError;
use crate::classic::{ClassicGroup, Member};
use crate::messages::{GroupResponse, SyncGroup, SyncGroupResponse, join_error, sync_error};
use crate::records::encode_group_value;
use crate::status::ClassicState;
use crate::unstored::{Assignments, Proposal};

impl GroupCoordinator {
    pub(super) fn rebalance_or_complete(&mut self, group: &mut ClassicGroup) {
        if group.state == ClassicState::PreparingRebalance {
            self.maybe_complete_join(group);
        } else {
            self.prepare_rebalance(group);
        }
    }

    /// Completes the join phase if all members have joined. The first rebalance always lasts for its initial delay.
    pub(super) fn maybe_complete_join(&mut self, group: &mut ClassicGroup) {
        if group.state == ClassicState::PreparingRebalance
            && group.previous_state != ClassicState::Empty
            && group.have_all_joined()
        {
            self.complete_join(group);
        }
    }

    pub(super) fn prepare_rebalance(&mut self, group: &mut ClassicGroup) {
        if group.state == ClassicState::CompletingRebalance {
            self.reset_assignments(group, GroupError::RebalanceInProgress);
        }
        group.pending_sync.clear();
        self.timers.cancel(&Timer::Sync(Arc::clone(&group.id)));
        let initial = group.state == ClassicState::Empty;
        group.transition(ClassicState::PreparingRebalance, self.wall_ms);
        self.rebalances += 1;
        info!(group = %group.id, generation = group.generation, members = group.members.len(), "rebalance started");
        if initial {
            let delay = i64::from(self.settings.initial_rebalance_delay_ms);
            group.initial_wait = Some((delay, (group.rebalance_timeout_ms() - delay).max(0)));
            group.new_member_added = false;
            self.schedule(Timer::Join(Arc::clone(&group.id)), delay);
        } else if group.have_all_joined() {
            self.complete_join(group);
        } else {
            self.wait_for_joins(group);
        }
    }

    fn wait_for_joins(&mut self, group: &mut ClassicGroup) {
        group.initial_wait = None;
        self.schedule(Timer::Join(Arc::clone(&group.id)), group.rebalance_timeout_ms());
    }

    pub(super) fn handle_join_timeout(&mut self, id: &Arc<str>) {
        self.with_classic_group(id, |this, group| {
            if group.state != ClassicState::PreparingRebalance {
                return;
            }
            let initial = this.settings.initial_rebalance_delay_ms;
            match group.initial_wait {
                Some((delay, remaining)) if group.new_member_added && remaining > 0 => {
                    // A member joined during the delay: wait for more, for at most the rebalance timeout in total.
                    group.new_member_added = false;
                    let next = i64::from(initial).min(remaining);
                    group.initial_wait = Some((next, (remaining - delay).max(0)));
                    this.schedule(Timer::Join(Arc::clone(&group.id)), next);
                }
                _ => this.complete_join(group),
            }
        });
    }

    /// Ends the join phase with the members that have joined.
    pub(super) fn complete_join(&mut self, group: &mut ClassicGroup) {
        self.timers.cancel(&Timer::Join(Arc::clone(&group.id)));
        group.initial_wait = None;
        // One small request can begin a generation, whose leader gets all members and whose record has them.
        if let Some(next) = self.rewrite_delay(group).filter(|_| !group.members.is_empty()) {
            return self.timers.schedule(Timer::Join(Arc::clone(&group.id)), next);
        }
        let late: Vec<Arc<str>> = group
            .members
            .values()
            .filter(|member| member.awaiting_join.is_none() && member.instance.is_none())
            .map(|member| Arc::clone(&member.id))
            .collect();
        for id in late {
            debug!(group = %group.id, member = %id, "removing member that did not rejoin in time");
            if let Some(member) = group.remove(&id) {
                self.fail_requests_of_removed(group, &member);
            }
        }
        if !group.elect_joined_leader() && !group.members.is_empty() {
            // Only static members are left and none has joined. They stay until their sessions expire.
            return self.wait_for_joins(group);
        }
        group.begin_next_generation(self.wall_ms);
        self.charge_rewrite(group, group.bytes);
        if group.state == ClassicState::Empty {
            info!(group = %group.id, generation = group.generation, "group is empty");
            let value = encode_group_value(&group.to_value(|_| Bytes::new()), self.accounts.of_group(&group.id));
            self.append(
                vec![JournalChange::Group { group: Arc::clone(&group.id), value: Some(value) }],
                Completion::Nothing,
            );
            return;
        }
        info!(group = %group.id, generation = group.generation, members = group.members.len(), "join phase complete");
        let ids: Vec<Arc<str>> = group.members.keys().cloned().collect();
        for id in ids {
            let response = group.join_response(&id);
            let Some(member) = group.members.get_mut(&id) else { continue };
            member.is_new = false;
            let waiting = member.awaiting_join.take();
            group.pending_sync.insert(Arc::clone(&id));
            self.renew_session(group, &id);
            if let Some(token) = waiting {
                self.reply(token, GroupResponse::Join(response));
            }
        }
        group.sync_generation = group.generation;
        self.schedule(Timer::Sync(Arc::clone(&group.id)), group.rebalance_timeout_ms());
    }

    /// Ends the session of a removed member and fails its waiting requests.
    pub(super) fn fail_requests_of_removed(&mut self, group: &ClassicGroup, member: &Member) {
        self.cancel_session_timeout(group, &member.id);
        if let Some(token) = member.awaiting_join {
            self.reply(token, GroupResponse::Join(join_error(GroupError::UnknownMemberId, &Arc::from(""))));
        }
        if let Some(token) = member.awaiting_sync {
            self.reply(token, GroupResponse::Sync(sync_error(GroupError::UnknownMemberId)));
        }
    }

    pub(super) fn sync(&mut self, token: RequestToken, request: SyncGroup) {
        let refuse = |this: &mut Self, error| this.reply(token, GroupResponse::Sync(sync_error(error)));
        if request.group_id.is_empty() {
            return refuse(self, GroupError::InvalidGroupId);
        }
        let id = Arc::clone(&request.group_id);
        let found = self.with_classic_group(&id, |this, group| {
            let error = check_sync(group, &request).err().or_else(|| {
                (group.state == ClassicState::PreparingRebalance).then_some(GroupError::RebalanceInProgress)
            });
            match error {
                Some(error) => refuse(this, error),
                None => this.sync_group(token, request, group),
            }
        });
        if found.is_none() {
            refuse(self, GroupError::UnknownMemberId);
        }
    }

    fn sync_group(&mut self, token: RequestToken, request: SyncGroup, group: &mut ClassicGroup) {
        let id = request.member_id;
        group.pending_sync.remove(&id);
        if group.pending_sync.is_empty() {
            self.timers.cancel(&Timer::Sync(Arc::clone(&group.id)));
        }
        let Some(member) = group.members.get_mut(&id) else { return };
        if group.state == ClassicState::Stable {
            let response = SyncGroupResponse {
                error: None,
                protocol_type: group.protocol_type.clone(),
                protocol_name: group.protocol.clone(),
                assignment: member.assignment.clone(),
            };
            return self.reply(token, GroupResponse::Sync(response));
        }
        if let Some(old) = member.awaiting_sync.replace(token) {
            self.reply(old, GroupResponse::Sync(sync_error(GroupError::RebalanceInProgress)));
        }
        if group.is_leader(&id) {
            self.propose_assignments(group, request.assignments);
        }
    }

    /// Stores the first assignments of a generation. A repeated request waits for those: with a second record, members
    /// would get other assignments than the next coordinator reads.
    fn propose_assignments(&mut self, group: &mut ClassicGroup, given: Vec<(Arc<str>, Bytes)>) {
        let is_first = matches!(group.unstored.proposal, Proposal::Missing);
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.planted.has(crate::PlantedBug::SecondAssignmentAppended) && !is_first {
            return self.append_second_assignments(group, given);
        }
        if !is_first {
            return;
        }
        let assignments: Assignments = given.into_iter().filter(|(id, _)| group.members.contains_key(id)).collect();
        let value = group.to_value(|member| assignments.get(&member.id).cloned().unwrap_or_default());
        if !has_allowed_size(group, &value) {
            self.fail_assignment(group, GroupError::UnknownServerError);
        } else if !self.reserve_for_record(&group.id, value.encoded_len()) {
            self.fail_assignment(group, GroupError::MemoryLimitReached);
        } else {
            group.unstored.proposal = Proposal::Queued(assignments);
            self.store_group(group);
        }
    }

    /// Distributes the leader's assignments after their append, or rebalances again if it failed.
    pub(super) fn complete_assignment(
        &mut self,
        group: &mut ClassicGroup,
        assignments: &Assignments,
        error: Option<GroupError>,
    ) {
        // A group has one record in flight. So if its generation has ended, no later proposal is appended.
        if !matches!(group.unstored.proposal, Proposal::Appended) {
            return;
        }
        if let Some(error) = error {
            return self.fail_assignment(group, error);
        }
        for member in group.members.values_mut() {
            member.assignment = assignments.get(&member.id).cloned().unwrap_or_default();
        }
        self.complete_syncs(group, None);
        group.transition(ClassicState::Stable, self.wall_ms);
    }

    /// Ends a generation whose assignments were not stored.
    pub(super) fn fail_assignment(&mut self, group: &mut ClassicGroup, error: GroupError) {
        self.reset_assignments(group, error);
        self.prepare_rebalance(group);
    }

    fn reset_assignments(&mut self, group: &mut ClassicGroup, error: GroupError) {
        for member in group.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.complete_syncs(group, Some(error));
    }

    fn complete_syncs(&mut self, group: &mut ClassicGroup, error: Option<GroupError>) {
        let ids: Vec<Arc<str>> = group.members.keys().cloned().collect();
        for id in ids {
            let Some(member) = group.members.get_mut(&id) else { continue };
            let Some(token) = member.awaiting_sync.take() else { continue };
            let response = match error {
                Some(error) => sync_error(error),
                None => SyncGroupResponse {
                    error: None,
                    protocol_type: group.protocol_type.clone(),
                    protocol_name: group.protocol.clone(),
                    assignment: member.assignment.clone(),
                },
            };
            self.reply(token, GroupResponse::Sync(response));
            // The session may have expired while the request waited.
            self.renew_session(group, &id);
        }
    }

    pub(super) fn handle_sync_timeout(&mut self, id: &Arc<str>) {
        self.with_classic_group(id, |this, group| {
            let may_sync = matches!(group.state, ClassicState::CompletingRebalance | ClassicState::Stable);
            if group.generation != group.sync_generation || !may_sync || group.pending_sync.is_empty() {
                return;
            }
            for late in std::mem::take(&mut group.pending_sync) {
                debug!(group = %group.id, member = %late, "removing member that did not sync in time");
                if let Some(member) = group.remove(&late) {
                    this.fail_requests_of_removed(group, &member);
                }
            }
            this.prepare_rebalance(group);
        });
    }
}

fn check_sync(group: &ClassicGroup, request: &SyncGroup) -> Result<(), GroupError> {
    if group.state == ClassicState::Empty {
        return Err(GroupError::UnknownMemberId);
    }
    group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
    if request.generation_id != group.generation {
        return Err(GroupError::IllegalGeneration);
    }
    let differs = |given: &Option<Arc<str>>, ours: &Option<Arc<str>>| match (given, ours) {
        (Some(given), Some(ours)) => given != ours,
        _ => false,
    };
    if differs(&request.protocol_type, &group.protocol_type) || differs(&request.protocol_name, &group.protocol) {
        return Err(GroupError::InconsistentGroupProtocol);
    }
    Ok(())
}
