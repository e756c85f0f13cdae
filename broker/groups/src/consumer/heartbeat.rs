// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (`consumerGroupHeartbeat` and `consumerGroupLeave` in Kafka's `GroupMetadataManager`).

use std::sync::Arc;

use super::records::MemberMetadata;
use super::regex::{MAX_REGEX_BYTES, Matcher};
use super::{CurrentAssignment, Draft};
use crate::error::{GroupError, Refusal};
use crate::messages::{ConsumerHeartbeat, ConsumerHeartbeatResponse};
use crate::modern::Admission;
use crate::partitions::Partitions;
use crate::planted::PlantedBug;
use crate::settings::ConsumerSettings;
use crate::subscription::Subscription;

/// Topic names of one member. Indexing them takes some 10 ms; a regex can match more.
pub(super) const MAX_TOPIC_NAMES: usize = 10_000;
/// Different regexes in a group. A rolling update has two, and each changed topic is looked up in all of them.
const MAX_REGEXES: usize = 32;
/// No topic has a longer name.
const MAX_TOPIC_NAME_BYTES: usize = 249;

impl ConsumerHeartbeat {
    /// Compiles the regex, which takes up to milliseconds. To be called before the coordinator gets the request.
    ///
    /// # Errors
    /// Fails if the regex is too long. Returns [`GroupError::InvalidRegularExpression`], with the reason, if it does
    /// not compile.
    pub fn check_regex(&self) -> Result<(), Refusal> {
        self.check_regex_length()?;
        let Some(regex) = self.topic_regex.as_ref().filter(|regex| !regex.is_empty()) else { return Ok(()) };
        Matcher::new(regex).map(drop).map_err(|cause| {
            Refusal::new(GroupError::InvalidRegularExpression, format!("Cannot compile `{regex}`: {cause}."))
        })
    }

    fn check_regex_length(&self) -> Result<(), Refusal> {
        if self.topic_regex.as_ref().is_some_and(|regex| regex.len() > MAX_REGEX_BYTES) {
            let message = format!("A regular expression can have at most {MAX_REGEX_BYTES} bytes.");
            return Err(Refusal::new(GroupError::InvalidRegularExpression, message));
        }
        Ok(())
    }
}

/// The checks that do not depend on the group (`throwIfConsumerGroupHeartbeatRequestIsInvalid`).
pub(crate) fn validate_heartbeat(request: &ConsumerHeartbeat, settings: &ConsumerSettings) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(GroupError::InvalidRequest, message));
    request.sender().validate()?;
    if request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH {
        if !request.owned.as_ref().is_some_and(Partitions::is_empty) {
            return invalid("A member that joins must send an empty list of partitions.");
        } else if request.topic_names.is_none() && request.topic_regex.is_none() {
            return invalid("A member that joins must send topic names or a regular expression.");
        }
    }
    validate_topic_names(request.topic_names.as_deref().unwrap_or_default())?;
    request.check_regex_length()?;
    let assignors = || settings.assignors.iter().map(|assignor| assignor.name());
    if let Some(wanted) = request.assignor.as_deref()
        && assignors().all(|name| name != wanted)
    {
        let message = format!(
            "ServerAssignor {wanted:.100} is not supported. Supported assignors: {}. Set group.remote.assignor to one \
             of them.",
            assignors().collect::<Vec<_>>().join(", ")
        );
        return Err(Refusal::new(GroupError::UnsupportedAssignor, message));
    }
    Ok(())
}

pub(crate) fn validate_topic_names(names: &[Arc<str>]) -> Result<(), Refusal> {
    if names.len() > MAX_TOPIC_NAMES || names.iter().any(|name| name.len() > MAX_TOPIC_NAME_BYTES) {
        let message =
            format!("A member can subscribe to {MAX_TOPIC_NAMES} names of up to {MAX_TOPIC_NAME_BYTES} bytes.");
        return Err(Refusal::new(GroupError::InvalidRequest, message));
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
        let Admission::Stays { replaced } =
            self.admit(&request.sender(), request.owned.as_ref(), CurrentAssignment::is_assigned)?
        else {
            return response(request.member_epoch, None);
        };
        let member = self.updated_member(request)?;
        let has_new_subscription = self.put_member(id, member, replaced.as_ref())?;
        self.assign_if_small();
        let has_changed = self.reconcile(id, request.owned.as_ref(), has_new_subscription);

        // Clients send all fields when they join, and after a lost response.
        let has_subscription = request.topic_names.is_some() || request.topic_regex.is_some();
        let is_full = has_subscription && request.rebalance_timeout_ms.is_some() && request.owned.is_some();
        let planted = self.context.planted;
        let is_full = is_full && !(planted.has(PlantedBug::FullHeartbeatWithoutAssignment) && request.member_epoch > 0);
        let needs_assignment = is_full || has_changed;
        let needs_assignment = needs_assignment || planted.has(PlantedBug::UnchangedAssignmentSent);
        let current = self.group.current(id);
        response(current.epoch, needs_assignment.then(|| current.assignment()))
    }

    /// A join replaces all fields: a static member may return without its regex or its assignor.
    fn updated_member(&self, request: &ConsumerHeartbeat) -> Result<MemberMetadata, Refusal> {
        let old =
            self.group.member(&request.member_id).filter(|_| request.member_epoch != ConsumerHeartbeat::JOIN_EPOCH);
        let old = old.map_or_default(|member| MemberMetadata::clone(member));
        let is_old_freed = self
            .group
            .member(&request.member_id)
            .and_then(|member| member.topic_regex.as_ref())
            .is_some_and(|regex| self.group.regexes().get(regex) == 1);
        let topic_regex = request.topic_regex.clone().or(old.topic_regex).filter(|regex| !regex.is_empty());
        let is_new = topic_regex.as_ref().is_some_and(|regex| self.group.regexes().get(regex) == 0);
        if is_new && self.group.regexes().len() >= MAX_REGEXES && !is_old_freed {
            let message = format!("A group can have at most {MAX_REGEXES} different regular expressions.");
            return Err(Refusal::new(GroupError::GroupMaxSizeReached, message));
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
}
