// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (`consumerGroupHeartbeat` and `consumerGroupLeave` in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use super::draft::Draft;
use super::regex::{MAX_REGEX_BYTES, Matcher};
use crate::GroupError;
use crate::messages::{ConsumerHeartbeat, ConsumerHeartbeatResponse, Refusal};
use crate::partitions::Partitions;
use crate::planted::PlantedBug;
use crate::records::{ConsumerRecord, CurrentAssignment, MAX_KEY_TEXT, MemberMetadata, MemberState};
use crate::settings::ConsumerSettings;
use crate::subscription::Subscription;

/// Of a member, instance or rack id. Clients send a UUID, and Java allows 249 characters for an instance id.
pub(super) const MAX_ID_BYTES: usize = 1_024;
/// Topic names of one member. Indexing them takes some 10 ms; a regex can match more.
pub(super) const MAX_TOPIC_NAMES: usize = 10_000;
/// Different regexes in a group. A rolling update has two, and each changed topic is looked up in all of them.
const MAX_REGEXES: usize = 32;
/// No topic has a longer name.
const MAX_TOPIC_NAME_BYTES: usize = 249;

/// The checks that do not depend on the group (`throwIfConsumerGroupHeartbeatRequestIsInvalid`).
pub(crate) fn validate_heartbeat(request: &ConsumerHeartbeat, settings: &ConsumerSettings) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(GroupError::InvalidRequest, message));
    let ids = [
        ("member", Some(&request.member_id), MAX_ID_BYTES),
        ("group", Some(&request.group_id), MAX_KEY_TEXT),
        ("instance", request.instance_id.as_ref(), MAX_ID_BYTES),
        ("rack", request.rack_id.as_ref(), MAX_ID_BYTES),
    ];
    for (kind, id, limit) in ids {
        if id.is_some_and(|id| id.len() > limit || id.trim().is_empty()) {
            return invalid(&format!("The {kind} id must not be blank or longer than {limit} bytes."));
        }
    }
    match request.member_epoch {
        ConsumerHeartbeat::JOIN_EPOCH if request.rebalance_timeout_ms.is_none() => {
            return invalid("A member that joins must send its rebalance timeout.");
        }
        ConsumerHeartbeat::JOIN_EPOCH if !request.owned.as_ref().is_some_and(Partitions::is_empty) => {
            return invalid("A member that joins must send an empty list of partitions.");
        }
        ConsumerHeartbeat::JOIN_EPOCH if request.topic_names.is_none() && request.topic_regex.is_none() => {
            return invalid("A member that joins must send topic names or a regular expression.");
        }
        ConsumerHeartbeat::STATIC_LEAVE_EPOCH if request.instance_id.is_none() => {
            return invalid("Only a member with an instance id can leave with epoch -2.");
        }
        ..ConsumerHeartbeat::STATIC_LEAVE_EPOCH => return invalid("The member epoch must be at least -2."),
        _ => {}
    }
    let names = request.topic_names.as_deref().unwrap_or_default();
    if names.len() > MAX_TOPIC_NAMES || names.iter().any(|name| name.len() > MAX_TOPIC_NAME_BYTES) {
        return invalid(&format!(
            "A member can subscribe to {MAX_TOPIC_NAMES} names of up to {MAX_TOPIC_NAME_BYTES} bytes."
        ));
    }
    if request.topic_regex.as_ref().is_some_and(|regex| regex.len() > MAX_REGEX_BYTES) {
        let message = format!("A regular expression can have at most {MAX_REGEX_BYTES} bytes.");
        return Err(Refusal::new(GroupError::InvalidRegularExpression, message));
    }
    let assignors = || settings.assignors.iter().map(|assignor| assignor.name());
    if request.assignor.as_deref().is_some_and(|wanted| assignors().all(|name| name != wanted)) {
        let message = format!("Set group.remote.assignor to one of: {}.", assignors().collect::<Vec<_>>().join(", "));
        return Err(Refusal::new(GroupError::UnsupportedAssignor, message));
    }
    Ok(())
}

impl Draft<'_, '_> {
    /// The interval of the response is set when it is sent.
    pub(super) fn heartbeat(&mut self, request: &ConsumerHeartbeat) -> Result<ConsumerHeartbeatResponse, Refusal> {
        let id = &request.member_id;
        let response = |member_epoch, assignment| {
            Ok(ConsumerHeartbeatResponse {
                member_id: Arc::clone(id),
                member_epoch,
                heartbeat_interval_ms: 0,
                assignment,
            })
        };
        let mut replaced = None;
        if request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH {
            replaced = self.replaced_member(request)?;
        } else if self.find_member(id, request.instance_id.as_deref())?.classic.is_some() {
            return Err(GroupError::UnknownMemberId.into());
        } else if request.member_epoch < 0 {
            if self.leave(id, request.member_epoch) {
                self.raise_group_epoch();
            }
            return response(request.member_epoch, None);
        } else {
            self.check_epoch(request)?;
        }
        let member = self.updated_member(request)?;
        let has_new_subscription = self.put_member(id, member, replaced.as_ref())?;
        self.assign_if_small();
        let has_changed = self.reconcile(id, request.owned.as_ref(), has_new_subscription);

        // Clients send all fields when they join, and after a lost response.
        let has_subscription = request.topic_names.is_some() || request.topic_regex.is_some();
        let is_full = has_subscription && request.rebalance_timeout_ms.is_some() && request.owned.is_some();
        let planted = self.context.planted;
        let is_full = is_full && !(planted.has(PlantedBug::FullHeartbeatWithoutAssignment) && request.member_epoch > 0);
        let needs_assignment = is_full || has_changed || planted.has(PlantedBug::UnchangedAssignmentSent);
        let current = self.group.current(id);
        response(current.epoch, needs_assignment.then(|| current.assignment()))
    }

    /// The static member whose place a joining member takes. It can have the same member id.
    fn replaced_member(&self, request: &ConsumerHeartbeat) -> Result<Option<Arc<str>>, Refusal> {
        let id = &request.member_id;
        if self
            .group
            .member(id)
            .is_some_and(|known| known.instance_id != request.instance_id || known.classic.is_some())
        {
            return Err(Refusal::new(GroupError::InvalidRequest, "Another member has this member id."));
        }
        let holder = request.instance_id.as_ref().and_then(|instance| self.group.static_member(instance));
        let Some(holder) = holder else { return Ok(None) };
        let is_classic = self.group.member(holder).is_some_and(|member| member.classic.is_some());
        if is_classic || self.group.current(holder).epoch == ConsumerHeartbeat::STATIC_LEAVE_EPOCH {
            Ok(Some(Arc::clone(holder)))
        } else if holder == id {
            // It was fenced, or the response to its join was lost.
            Ok(None)
        } else {
            let message = format!("Member {holder} has this instance id until it leaves or its session expires.");
            Err(Refusal::new(GroupError::UnreleasedInstanceId, message))
        }
    }

    /// The previous epoch is valid after a lost response (`throwIfConsumerGroupMemberEpochIsInvalid`).
    fn check_epoch(&self, request: &ConsumerHeartbeat) -> Result<(), Refusal> {
        let (epoch, current) = (request.member_epoch, self.group.current(&request.member_id));
        let is_assigned = |owned: &Partitions| {
            let assignment = current.assignment();
            owned.iter().all(|partition| assignment.contains(partition))
                || self.context.planted.has(PlantedBug::PreviousEpochWithForeignPartitions)
        };
        let is_previous = epoch < current.epoch && epoch == current.previous_epoch;
        let is_valid = epoch == current.epoch || (is_previous && request.owned.as_ref().is_some_and(is_assigned));
        let is_known =
            current.state != MemberState::Unknown || request.owned.as_ref().is_some_and(Partitions::is_empty);
        if is_valid && is_known {
            return Ok(());
        }
        let message = format!("The member sent epoch {epoch} and has epoch {}. It has to join again.", current.epoch);
        Err(Refusal::new(GroupError::FencedMemberEpoch, message))
    }

    /// A join replaces all fields: a static member may return without its regex or its assignor.
    fn updated_member(&self, request: &ConsumerHeartbeat) -> Result<MemberMetadata, Refusal> {
        let old =
            self.group.member(&request.member_id).filter(|_| request.member_epoch != ConsumerHeartbeat::JOIN_EPOCH);
        let old = old.map(|member| MemberMetadata::clone(member)).unwrap_or_default();
        let is_old_freed = self
            .group
            .member(&request.member_id)
            .and_then(|member| member.topic_regex.as_ref())
            .is_some_and(|regex| self.group.regexes().get(regex) == 1);
        let topic_regex = request.topic_regex.clone().or(old.topic_regex).filter(|regex| !regex.is_empty());
        if let Some(regex) = topic_regex.as_ref().filter(|regex| self.group.regexes().get(*regex) == 0) {
            if self.group.regexes().len() >= MAX_REGEXES && !is_old_freed {
                let message = format!("A group can have at most {MAX_REGEXES} different regular expressions.");
                return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
            }
            Matcher::new(regex).map_err(|cause| {
                Refusal::new(GroupError::InvalidRegularExpression, format!("Cannot compile `{regex}`: {cause}."))
            })?;
        }
        let names =
            request.topic_names.as_ref().map(|names| Subscription::new(names.iter().map(Arc::as_ref).collect()));
        Ok(MemberMetadata {
            instance_id: request.instance_id.clone().or(old.instance_id),
            rack_id: request.rack_id.clone().or(old.rack_id),
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            topic_names: names.map_or(old.topic_names, Arc::new),
            topic_regex,
            rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: request.assignor.clone().or(old.assignor),
            classic: None,
        })
    }

    /// Leaves with one of the two epochs for that. Returns whether the caller has to raise the group epoch.
    pub(super) fn leave(&mut self, id: &Arc<str>, epoch: i32) -> bool {
        let current = self.group.current(id);
        if epoch == ConsumerHeartbeat::LEAVE_EPOCH {
            self.remove_member(id);
        } else if current.epoch != epoch {
            let assigned = current.assigned.clone();
            let left =
                CurrentAssignment { epoch, state: MemberState::Stable, assigned, revoking: Vec::new(), ..*current };
            self.write(ConsumerRecord::Current(Arc::clone(id), Some(Arc::new(left))));
        }
        epoch == ConsumerHeartbeat::LEAVE_EPOCH
    }
}
