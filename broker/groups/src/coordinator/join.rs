// SPDX-License-Identifier: Apache-2.0
//! JoinGroup (`classicGroupJoin` in Kafka's `GroupMetadataManager`).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::RequestToken;
use tracing::warn;

use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::{GroupCoordinator, GroupEffect};
use crate::GroupError;
use crate::classic::{ClassicGroup, Member, member_bytes};
use crate::messages::{GroupResponse, JoinGroup, join_error, sync_error};
use crate::records::{MAX_KEY_TEXT, encode_group_value};
use crate::status::ClassicState;
use crate::unstored::StaticMemberReplacement;

/// Maximum length of a string in a JoinGroup request: the group's record has int16 lengths, and a new member id is 37
/// bytes longer than the client id.
const MAX_TEXT: usize = MAX_KEY_TEXT - 128;
/// Maximum number of a member's protocols, which each generation searches. Clients have up to four.
const MAX_PROTOCOLS: usize = 64;
/// Maximum size of a group's members: twice the size of its record, since a Java consumer sends its subscription for two
/// protocols.
const MAX_MEMBERS_BYTES: usize = 16 << 20;

impl GroupCoordinator {
    pub(super) fn join(&mut self, token: RequestToken, mut request: JoinGroup) {
        let allowed_timeouts = self.settings.min_session_timeout_ms..=self.settings.max_session_timeout_ms;
        if request.group_id.is_empty() || request.group_id.len() > MAX_KEY_TEXT {
            return self.refuse_join(token, GroupError::InvalidGroupId, &request.member_id);
        }
        if !allowed_timeouts.contains(&request.session_timeout_ms) {
            return self.refuse_join(token, GroupError::InvalidSessionTimeout, &request.member_id);
        }
        if !texts(&request).all(|text| text.len() <= MAX_TEXT) {
            return self.refuse_join(token, GroupError::UnknownServerError, &request.member_id);
        }
        let mut names = BTreeSet::new();
        request.protocols.retain(|protocol| names.insert(Arc::clone(&protocol.name)));
        if request.protocols.len() > MAX_PROTOCOLS {
            return self.refuse_join(token, GroupError::InconsistentGroupProtocol, &request.member_id);
        }
        // The member keeps the list.
        request.protocols.shrink_to_fit();
        let id = Arc::clone(&request.group_id);
        if self.is_modern_group(&id) {
            return self.submit_to_modern_group(&id, token, request.into());
        }
        let is_new_group = !self.groups.contains_key(&id);
        if is_new_group {
            if !request.member_id.is_empty() {
                return self.refuse_join(token, GroupError::UnknownMemberId, &request.member_id);
            }
            if !self.reserve_for_group(&id) {
                return self.refuse_join(token, GroupError::MemoryLimitReached, &request.member_id);
            }
            self.groups.insert(Arc::clone(&id), ClassicGroup::new(Arc::clone(&id), self.wall_ms).into());
        }
        let first_append = self.next_append;
        self.with_classic_group(&id, |this, group| this.join_group(token, request, group));
        if is_new_group && self.next_append == first_append {
            self.append_new_group(&id);
            // A member that got its id before the group is stored would try again without a pause if that fails.
            let is_reply =
                |effect: &GroupEffect| matches!(effect, GroupEffect::Reply { token: to, .. } if *to == token);
            if let Some(at) = self.effects.iter().position(is_reply)
                && let GroupEffect::Reply { response, .. } = self.effects.remove(at)
            {
                self.reply_once_committed(first_append, token, response);
            }
        }
    }

    /// Appends the first record of a new group, or removes the group if the join was refused.
    fn append_new_group(&mut self, id: &Arc<str>) {
        let Some(group) = self.classic_group(id) else { return };
        if group.members.is_empty() && group.pending_join.is_empty() {
            self.remove_group_if_unused(id);
            return;
        }
        let empty = ClassicGroup::new(Arc::clone(id), self.wall_ms);
        let value = encode_group_value(&empty.to_value(|member| member.assignment.clone()), self.accounts.of_group(id));
        let change = JournalChange::Group { group: Arc::clone(id), value: Some(value) };
        self.append(vec![change], Completion::NewGroup(Arc::clone(id)));
    }

    fn refuse_join(&mut self, token: RequestToken, error: GroupError, member_id: &Arc<str>) {
        self.reply(token, GroupResponse::Join(join_error(error, member_id)));
    }

    fn join_group(&mut self, token: RequestToken, request: JoinGroup, group: &mut ClassicGroup) {
        let returning = request.group_instance_id.as_ref().and_then(|instance| group.static_members.get(instance));
        let known_id = if request.member_id.is_empty() { returning.cloned() } else { None };
        if !self.may_join(group, known_id.as_ref().unwrap_or(&request.member_id)) {
            if let Some(member) = group.remove(&request.member_id) {
                self.fail_requests_of_removed(group, &member);
            }
            return self.refuse_join(token, GroupError::GroupMaxSizeReached, &Arc::from(""));
        }
        if !group.supports_protocols(&request.protocol_type, &request.protocols) {
            return self.refuse_join(token, GroupError::InconsistentGroupProtocol, &request.member_id);
        }
        let bytes =
            member_bytes(&group.id, request.group_instance_id.as_deref(), &request.client_id, &request.protocols);
        let present = group.members.get(known_id.as_ref().unwrap_or(&request.member_id));
        let growth = bytes.saturating_sub(present.map_or(0, |member| member.bytes(&group.id)));
        if growth > 0 && group.bytes + growth > MAX_MEMBERS_BYTES {
            let limit_bytes = MAX_MEMBERS_BYTES;
            warn!(group = %group.id, limit_bytes, "metadata of the members exceeds the limit; refusing the join");
            return self.refuse_join(token, GroupError::GroupMaxSizeReached, &Arc::from(""));
        }
        let new_protocols = request.protocols.len().saturating_sub(present.map_or(0, |member| member.protocols.len()));
        if !self.reserve_for_protocol_type(group, &request.protocol_type)
            || !self.reserve_for_member(&group.id, present.is_none(), new_protocols, growth)
        {
            return self.refuse_join(token, GroupError::MemoryLimitReached, &request.member_id);
        }
        group.received_bytes = group.received_bytes.saturating_add(bytes);
        if !request.member_id.is_empty() {
            return self.join_existing(token, request, group);
        }
        let new_id = request.new_member_id();
        if let Some(instance) = &request.group_instance_id {
            match group.static_members.get(instance).cloned() {
                Some(old_id) => self.join_returning_static(token, &request, group, &old_id, &new_id),
                None => self.add_member(token, request, group, &new_id),
            }
        } else if request.requires_known_member_id {
            group.pending_join.insert(Arc::clone(&new_id));
            self.schedule_session_timeout(group, &new_id, i64::from(request.session_timeout_ms));
            self.refuse_join(token, GroupError::MemberIdRequired, &new_id);
        } else {
            self.add_member(token, request, group, &new_id);
        }
    }

    /// Whether the member can join without exceeding `group.max.size` (KIP-389). During a rebalance only members
    /// that have rejoined count, so the last ones are refused if the group is above the limit.
    fn may_join(&self, group: &ClassicGroup, member_id: &str) -> bool {
        let member = group.members.get(member_id);
        match group.state {
            ClassicState::Empty => true,
            ClassicState::PreparingRebalance => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || group.awaiting_join_count() < self.settings.max_size
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                member.is_some() || group.members.len() < self.settings.max_size
            }
        }
    }

    fn join_existing(&mut self, token: RequestToken, request: JoinGroup, group: &mut ClassicGroup) {
        let id = Arc::clone(&request.member_id);
        if group.pending_join.contains(&id) {
            if request.group_instance_id.is_some() {
                // Pending members are never static, so the id belongs to another member.
                return self.refuse_join(token, GroupError::UnknownMemberId, &id);
            }
            return self.add_member(token, request, group, &id);
        }
        if let Err(error) = group.check_member(&id, request.group_instance_id.as_deref()) {
            return self.refuse_join(token, error, &id);
        }
        let unchanged = group.members.get(&id).is_some_and(|member| member.protocols == request.protocols);
        let rejoins = match group.state {
            ClassicState::PreparingRebalance => true,
            // With the same metadata it repeats its join, whose response may have been lost.
            ClassicState::CompletingRebalance => !unchanged,
            // The leader can trigger a rebalance at any time, e.g. because of new partitions.
            ClassicState::Stable => group.is_leader(&id) || !unchanged,
            ClassicState::Empty => return self.refuse_join(token, GroupError::UnknownMemberId, &id),
        };
        if rejoins {
            self.update_member(token, &request, group, &id);
            return self.rebalance_or_complete(group);
        }
        let mut response = group.join_response(&id);
        if group.state == ClassicState::Stable {
            response.members = Vec::new();
        }
        self.reply(token, GroupResponse::Join(response));
    }

    /// Updates the member from its JoinGroup request, which then waits for the next generation.
    fn update_member(&mut self, token: RequestToken, request: &JoinGroup, group: &mut ClassicGroup, id: &Arc<str>) {
        group.update_member(id, &request.protocols, request.rebalance_timeout_ms, request.session_timeout_ms);
        let replaced = group.members.get_mut(id).and_then(|member| member.awaiting_join.replace(token));
        if let Some(replaced) = replaced {
            // Each request gets a response, even if its client no longer waits.
            self.refuse_join(replaced, GroupError::RebalanceInProgress, id);
        }
    }

    fn add_member(&mut self, token: RequestToken, request: JoinGroup, group: &mut ClassicGroup, id: &Arc<str>) {
        if group.state == ClassicState::PreparingRebalance && group.previous_state == ClassicState::Empty {
            group.new_member_added = true;
        }
        if group.members.is_empty() {
            group.protocol_type = Some(Arc::clone(&request.protocol_type));
        }
        group.add(Member {
            id: Arc::clone(id),
            instance: request.group_instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            assignment: bytes::Bytes::new(),
            awaiting_join: Some(token),
            awaiting_sync: None,
            is_new: true,
        });
        // A new member sends no heartbeats until its join completes, so its first session has a fixed length.
        self.schedule_session_timeout(group, id, self.settings.new_member_join_timeout_ms);
        self.rebalance_or_complete(group);
    }

    /// Replaces the id of a static member that joins without its member id (KIP-345).
    fn join_returning_static(
        &mut self,
        token: RequestToken,
        request: &JoinGroup,
        group: &mut ClassicGroup,
        old_id: &Arc<str>,
        new_id: &Arc<str>,
    ) {
        let Some(instance) = request.group_instance_id.clone() else { return };
        let old_leader = group.leader.clone();
        let (join, sync) = group.replace_static(&instance, old_id, new_id);
        if let Some(fenced) = join {
            self.refuse_join(fenced, GroupError::FencedInstanceId, old_id);
        }
        if let Some(fenced) = sync {
            self.reply(fenced, GroupResponse::Sync(sync_error(GroupError::FencedInstanceId)));
        }
        self.cancel_session_timeout(group, old_id);
        let Some(member) = group.members.get(new_id) else { return };
        let old_protocols = member.protocols.clone();
        let (old_rebalance_timeout_ms, old_session_timeout_ms) =
            (member.rebalance_timeout_ms, member.session_timeout_ms);
        let supports_skipping_assignment = request.supports_skipping_assignment;
        self.update_member(token, request, group, new_id);
        self.renew_session(group, new_id);
        match group.state {
            ClassicState::Stable if group.select_protocol() == group.protocol => {
                let change = StaticMemberReplacement {
                    instance,
                    old_id: Arc::clone(old_id),
                    new_id: Arc::clone(new_id),
                    token,
                    old_protocols,
                    old_rebalance_timeout_ms,
                    old_session_timeout_ms,
                    old_leader,
                    supports_skipping_assignment,
                };
                group.unstored.add_replacement(change);
                self.store_group(group);
            }
            ClassicState::Stable | ClassicState::CompletingRebalance => self.prepare_rebalance(group),
            ClassicState::PreparingRebalance => self.maybe_complete_join(group),
            ClassicState::Empty => unreachable!("an empty group has no static members"),
        }
    }
}

fn texts(request: &JoinGroup) -> impl Iterator<Item = &Arc<str>> {
    [&request.member_id, &request.client_id, &request.client_host, &request.protocol_type, &request.new_member_suffix]
        .into_iter()
        .chain(&request.group_instance_id)
        .chain(request.protocols.iter().map(|protocol| &protocol.name))
}
