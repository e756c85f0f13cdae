// SPDX-License-Identifier: Apache-2.0
//! Appends the record of a classic group that has members. The record is needed to store the assignments of a
//! generation, and when a static member rejoins.
//!
//! The record contains all members and their assignments, so it can be much larger than the request that causes it. A
//! group therefore has at most one record in flight, and all changes that arrive in the meantime go into the next one.
//! The bytes that the requests themselves did not contain are charged to the `RewriteLimit` of the coordinator's log.

use std::sync::Arc;

use odradek_coordinator::JournalValue;
use odradek_model::MonotonicTime;
use tracing::warn;

use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::{GroupCoordinator, Timer};
use crate::GroupError;
use crate::classic::ClassicGroup;
use crate::messages::{GroupResponse, join_error, sync_error};
use crate::planted::PlantedBug;
use crate::records::{GroupValue, decode_group_value, encode_group_value, lacks_account};
use crate::status::ClassicState;
use crate::unstored::{Proposal, StaticMemberReplacement};

/// Maximum size of a group's record: a thousand members with 8 KB each. Kafka refuses more than `max.message.bytes`, 1 MB.
const MAX_GROUP_RECORD_BYTES: usize = 8 << 20;

/// Whether the journal accepts the record. Logs a refusal.
pub(super) fn has_allowed_size(group: &ClassicGroup, value: &GroupValue) -> bool {
    let bytes = value.encoded_len();
    if bytes > MAX_GROUP_RECORD_BYTES {
        let limit_bytes = MAX_GROUP_RECORD_BYTES;
        warn!(group = %group.id, bytes, limit_bytes, "members and assignments exceed the limit; refusing the request");
    }
    bytes <= MAX_GROUP_RECORD_BYTES
}

impl GroupCoordinator {
    /// The time until which the group must not cause work of its own size, if that is in the future.
    pub(super) fn rewrite_delay(&self, group: &ClassicGroup) -> Option<MonotonicTime> {
        if self.planted.has(PlantedBug::RewritesUnlimited) || self.planted.has(PlantedBug::RecordForEachStaticJoin) {
            return None;
        }
        Some(group.next_rewrite).filter(|next| *next > self.now)
    }

    /// Counts work on `bytes` of the group, as far as the joins since the last call did not contain them.
    pub(super) fn charge_rewrite(&mut self, group: &mut ClassicGroup, bytes: usize) {
        let repeated = bytes.saturating_sub(std::mem::take(&mut group.received_bytes));
        group.next_rewrite = self.rewrite_limit.charge(repeated, self.now);
    }

    /// Appends the record for the group's unstored changes, now or when it is the group's turn.
    pub(super) fn store_group(&mut self, group: &mut ClassicGroup) {
        if !group.unstored.needs_record() {
            return;
        }
        let is_stable = group.state == ClassicState::Stable;
        // A generation was charged when it began.
        if is_stable && let Some(next) = self.rewrite_delay(group) {
            return self.timers.schedule(Timer::Rewrite(Arc::clone(&group.id)), next);
        }
        if self.planted.has(PlantedBug::RecordForEachStaticJoin) && is_stable {
            return self.append_replacements(group);
        }
        let is_in_flight = self.values.get(&group.id).is_some_and(JournalValue::is_changing);
        if is_in_flight || !self.bytes_in_flight.admits_any() {
            if !std::mem::replace(&mut group.is_queued, true) {
                self.queued_groups.push_back(Arc::clone(&group.id));
            }
            let timer = Timer::Record(Arc::clone(&group.id));
            if !self.timers.is_scheduled(&timer) {
                self.timers.schedule(timer, self.journal_deadline());
            }
        } else if is_stable {
            self.append_replacements(group);
        } else if let Proposal::Queued(assignments) =
            std::mem::replace(&mut group.unstored.proposal, Proposal::Appended)
        {
            let value = group.to_value(|member| assignments.get(&member.id).cloned().unwrap_or_default());
            self.append_group(group, &value, Completion::Assignment { group: Arc::clone(&group.id), assignments });
        }
    }

    /// Gives each queued group its turn, while the journal has space.
    pub(super) fn store_queued_groups(&mut self) {
        for _ in 0..self.queued_groups.len() {
            if !self.bytes_in_flight.admits_any() {
                return;
            }
            let Some(id) = self.queued_groups.pop_front() else { return };
            self.with_classic_group(&id, |this, group| {
                group.is_queued = false;
                this.store_group(group);
            });
        }
    }

    fn append_replacements(&mut self, group: &mut ClassicGroup) {
        let replacements = std::mem::take(&mut group.unstored.replacements).into_values().collect();
        let value = group.to_value(|member| member.assignment.clone());
        if !has_allowed_size(group, &value) {
            return self.complete_replacements(group, replacements, Some(GroupError::UnknownServerError));
        }
        self.charge_rewrite(group, value.encoded_len());
        self.append_group(group, &value, Completion::StaticMembers { group: Arc::clone(&group.id), replacements });
    }

    pub(super) fn append_group(&mut self, group: &ClassicGroup, value: &GroupValue, completion: Completion) {
        let value = Some(encode_group_value(value, self.accounts.of_group(&group.id)));
        let change = JournalChange::Group { group: Arc::clone(&group.id), value };
        self.append(vec![change], completion);
        self.timers.schedule(Timer::Record(Arc::clone(&group.id)), self.journal_deadline());
    }

    /// Appends the record of a classic group if it is missing or lacks an account, because the records of offsets do not
    /// store the account. If that is not possible now, or the append fails, the next commit repeats it.
    pub(super) fn store_account(&mut self, id: &Arc<str>) {
        let account = self.accounts.of_group(id);
        if account.is_common() || self.classic_group(id).is_none() {
            return;
        }
        let stored = self.values.get(id);
        // A copy of a record in flight would take effect even if that record's append fails.
        let may_copy = !stored.is_some_and(JournalValue::is_changing) && self.bytes_in_flight.admits_any();
        let value = match stored.and_then(JournalValue::latest) {
            None => Some(ClassicGroup::new(Arc::clone(id), self.wall_ms).to_value(|member| member.assignment.clone())),
            Some(bytes) if may_copy && lacks_account(bytes) => decode_group_value(bytes).ok(),
            Some(_) => None,
        };
        if let Some(value) = value {
            let value = Some(encode_group_value(&value, account));
            self.append(vec![JournalChange::Group { group: Arc::clone(id), value }], Completion::Nothing);
        }
    }

    /// Fails the requests that wait for the group's record. A record in flight may still be committed, as in Kafka.
    pub(super) fn handle_record_timeout(&mut self, group: &mut ClassicGroup) {
        let error = GroupError::CoordinatorNotAvailable;
        if !matches!(group.unstored.proposal, Proposal::Missing) {
            warn!(group = %group.id, "assignments were not committed in time; rebalancing");
            return self.fail_assignment(group, error);
        }
        if group.state != ClassicState::Stable {
            return;
        }
        let unwritten = std::mem::take(&mut group.unstored.replacements).into_values().collect();
        self.complete_replacements(group, unwritten, Some(error));
        // The other members that wait keep their new ids, which the record in flight has.
        let members = group.members.values_mut();
        let waiting: Vec<_> =
            members.filter_map(|member| Some((member.awaiting_join.take()?, Arc::clone(&member.id)))).collect();
        for (token, id) in waiting {
            self.renew_session(group, &id);
            self.reply(token, GroupResponse::Join(join_error(error, &Arc::from(""))));
        }
    }

    /// Responds to the static members of a record, or reverts their replacements after an error.
    pub(super) fn complete_replacements(
        &mut self,
        group: &mut ClassicGroup,
        replacements: Vec<StaticMemberReplacement>,
        error: Option<GroupError>,
    ) {
        for change in replacements {
            // Otherwise the request has had its response, or a rebalance sends it.
            let is_stable = group.state == ClassicState::Stable;
            let member = group.members.get_mut(&change.new_id).filter(|_| is_stable);
            if member.and_then(|member| member.awaiting_join.take_if(|token| *token == change.token)).is_none() {
                continue;
            }
            match error {
                None => self.confirm_replacement(group, change),
                Some(error) => self.revert_replacement(group, &change, error),
            }
        }
    }

    fn confirm_replacement(&mut self, group: &ClassicGroup, change: StaticMemberReplacement) {
        let mut response = group.join_response(&change.new_id);
        if change.supports_skipping_assignment {
            response.skip_assignment = group.is_leader(&change.new_id);
        } else {
            response.members = Vec::new();
            response.leader = change.old_leader.unwrap_or_else(|| Arc::from(""));
        }
        // Its session may have ended during the append, which counts only now.
        self.renew_session(group, &change.new_id);
        self.reply(change.token, GroupResponse::Join(response));
    }

    fn revert_replacement(&mut self, group: &mut ClassicGroup, change: &StaticMemberReplacement, error: GroupError) {
        let StaticMemberReplacement { new_id, old_id, old_protocols, .. } = change;
        group.update_member(new_id, old_protocols, change.old_rebalance_timeout_ms, change.old_session_timeout_ms);
        let (_, sync) = group.replace_static(&change.instance, new_id, old_id);
        self.cancel_session_timeout(group, new_id);
        self.renew_session(group, old_id);
        if let Some(token) = sync {
            self.reply(token, GroupResponse::Sync(sync_error(error)));
        }
        self.reply(change.token, GroupResponse::Join(join_error(error, &Arc::from(""))));
    }
}
