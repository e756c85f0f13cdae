// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupHeartbeat (`streamsGroupHeartbeat` and `streamsGroupLeave` in Kafka's `GroupMetadataManager`).

use std::collections::BTreeMap;
use std::sync::Arc;

use tracing::warn;

use super::records::StreamsMember;
use super::{CurrentAssignment, Draft};
use crate::error::{GroupError, Refusal};
use crate::messages::{ConsumerHeartbeat, Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatResponse};
use crate::modern::{Admission, MAX_ID_BYTES};
use crate::planted::PlantedBug;
use crate::status::ModernState;
use crate::task::{Task, TaskRole, Tasks};

/// Kafka Streams allows five tags for the placement of standbys.
const MAX_CLIENT_TAGS: usize = 32;

fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(GroupError::InvalidRequest, message))
}

/// The checks that do not depend on the group (`throwIfStreamsGroupHeartbeatRequestIsInvalid`).
pub(crate) fn validate_heartbeat(request: &StreamsHeartbeat) -> Result<(), Refusal> {
    request.sender().validate()?;
    let is_join = request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH;
    let tags = request.client_tags.as_deref().unwrap_or_default();
    let texts = request.process_id.iter().chain(request.endpoint.iter().map(|endpoint| &endpoint.host));
    if is_join && !request.owned.as_ref().is_some_and(Tasks::is_empty) {
        invalid("A member that joins must send empty lists of tasks.")
    } else if is_join != request.topology.is_some() {
        invalid("A member must send its topology when it joins, and only then.")
    } else if tags.len() > MAX_CLIENT_TAGS {
        invalid(format!("A member can have at most {MAX_CLIENT_TAGS} tags."))
    } else if texts.chain(tags.iter().flat_map(|(key, value)| [key, value])).any(|text| text.len() > MAX_ID_BYTES) {
        invalid(format!("A process id, a host and a tag can have at most {MAX_ID_BYTES} bytes."))
    } else {
        Ok(())
    }
}

impl Draft<'_, '_> {
    /// The intervals and the endpoints of the response are set when it is sent.
    pub(super) fn heartbeat(&mut self, request: &StreamsHeartbeat) -> Result<StreamsHeartbeatResponse, Refusal> {
        let (id, owned) = (&request.member_id, request.owned.as_ref());
        let mut response = StreamsHeartbeatResponse {
            member_id: Arc::clone(id),
            member_epoch: request.member_epoch,
            ..StreamsHeartbeatResponse::default()
        };
        let may_keep = |current: &CurrentAssignment, task: &Task| {
            current.is_assigned(task) || current.is_assigned(&task.in_role(TaskRole::Active))
        };
        // As in Kafka, also if the member was removed before it leaves.
        if request.member_epoch < 0 {
            self.note_shutdown(request);
        }
        let Admission::Stays { replaced } = self.admit(&request.sender(), owned, may_keep)? else {
            return Ok(response);
        };
        self.check_topology(request)?;
        let (was_member, was_empty, was_stopped) =
            (self.group.member(id).is_some(), self.group.size() == 0, self.group.is_stopped());
        let has_new_process = self.put_member(request, replaced.as_ref())?;
        if was_member || !self.is_trial {
            self.memory.shutdown_by.take_if(|_| was_stopped);
            self.note_shutdown(request);
            self.memory.offsets.update(request, self.context);
        }
        if was_empty {
            let default = self.context.settings.streams.initial_rebalance_delay_ms;
            self.assignment_delay_ms =
                Some(self.context.config("streams.initial.rebalance.delay.ms", default)).filter(|delay| *delay > 0);
        }
        self.assign_if_small();
        let old_epoch = self.group.current(id).epoch;
        let has_changed = self.reconcile(id, owned, has_new_process);

        // A client reports its tasks after a lost response. Kafka does not repeat the assignment then.
        let current = self.group.current(id);
        let differs = |owned: &Tasks| owned.as_slice().iter().ne(current.assigned.iter().map(|(task, _)| task));
        let is_behind = request.member_epoch != old_epoch || owned.is_some_and(differs);
        let is_behind = is_behind && !self.context.planted.has(PlantedBug::LostTasksNotRepeated);
        let is_join = request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH;
        response.assignment = (is_join || has_changed || is_behind).then(|| current.assignment());
        response.member_epoch = current.epoch;
        response.statuses = self.statuses(id);
        if !self.group.has_stale_topology(id) {
            response.missing_topics = Arc::clone(&self.memory.configured.missing_topics);
        }
        Ok(response)
    }

    fn note_shutdown(&mut self, request: &StreamsHeartbeat) {
        if request.shutdown_application && self.memory.shutdown_by.is_none() {
            warn!(group = %request.group_id, member = %request.member_id, "a member has failed and asks all members to stop");
            self.memory.shutdown_by = Some(Arc::clone(&request.member_id));
        }
    }

    fn check_topology(&self, request: &StreamsHeartbeat) -> Result<(), Refusal> {
        let (configured, current) = (&self.memory.configured, self.group.current(&request.member_id));
        if request
            .topology
            .as_ref()
            .is_some_and(|sent| sent.epoch() >= configured.topology.epoch() && *sent != configured.topology)
        {
            return invalid(
                "Topology updates are not supported: the group has another topology. Use a new application.id, or delete the group.",
            );
        }
        // A topic may have been created again with fewer partitions.
        let was_assigned =
            |task: &Task| TaskRole::ALL.into_iter().any(|role| current.assignment_epoch(&task.in_role(role)).is_some());
        let owned = request.owned.as_ref().filter(|_| configured.problem.is_none()).map_or_default(Tasks::as_slice);
        match owned.iter().find(|task| !configured.has_task(task) && !was_assigned(task)) {
            Some(task) => invalid(format!("The topology has no task {}_{}.", task.subtopology, task.partition)),
            None => Ok(()),
        }
    }

    /// A join replaces all fields. Returns whether the member has moved to another process.
    fn put_member(&mut self, request: &StreamsHeartbeat, replaced: Option<&Arc<str>>) -> Result<bool, Refusal> {
        let old = self.group.member(replaced.unwrap_or(&request.member_id)).cloned();
        let kept = old
            .as_deref()
            .filter(|_| request.member_epoch != ConsumerHeartbeat::JOIN_EPOCH)
            .cloned()
            .unwrap_or_default();
        let tags = request.client_tags.clone().map(BTreeMap::from_iter);
        let new = StreamsMember {
            instance_id: request.instance_id.clone().or(kept.instance_id),
            rack_id: request.rack_id.clone().or(kept.rack_id),
            client_id: Arc::clone(&request.client_id),
            client_host: Arc::clone(&request.client_host),
            rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(kept.rebalance_timeout_ms),
            topology_epoch: request.topology.as_ref().map_or(kept.topology_epoch, |topology| topology.epoch()),
            process_id: request.process_id.clone().unwrap_or(kept.process_id),
            endpoint: request.endpoint.clone().or(kept.endpoint),
            client_tags: tags.map_or(kept.client_tags, Vec::from_iter),
        };
        if replaced.is_none() && old.as_deref() == Some(&new) {
            return Ok(false);
        }
        let has_new_process = old.as_ref().is_some_and(|old| old.process_id != new.process_id);
        let needs_epoch =
            has_new_process || old.is_none_or(|old| old.endpoint != new.endpoint || old.client_tags != new.client_tags);
        self.write_member(&request.member_id, Arc::new(new), replaced)?;
        if needs_epoch {
            self.raise_group_epoch();
        }
        Ok(has_new_process)
    }

    fn statuses(&self, id: &str) -> Vec<Status> {
        let (member, mut statuses) = (self.group.member(id).expect("the member stays"), Vec::new());
        let (configured, context) = (&self.memory.configured, &*self.context);
        let (sent, stored) = (member.topology_epoch, configured.topology.epoch());
        let mut problem = configured.problem.clone();
        if self.group.has_stale_topology(id) {
            problem =
                problem.map(|status| Status::new(status.code, "The topics of the group's topology are not ready."));
            statuses.push(Status::new(
                StatusCode::StaleTopology,
                format!("The member has topology epoch {sent}, and the group has {stored}."),
            ));
        }
        let has_become_ready =
            problem.is_none() && self.group.group_epoch().metadata_hash != self.memory.metadata_hash();
        // This status would pause the tasks of a member.
        if (has_become_ready || self.group.state() == ModernState::Assigning)
            && self.group.current(id).assigned.is_empty()
        {
            let detail = if self.assignment_delay_ms.is_some() {
                "Assignment delayed due to the configured initial rebalance delay."
            } else {
                "The assignment is delayed, so that more members can join."
            };
            statuses.push(Status::new(StatusCode::AssignmentDelayed, detail));
        }
        statuses.extend(problem);
        if let Some(failed) = &self.memory.shutdown_by {
            statuses.push(Status::new(
                StatusCode::ShutdownApplication,
                format!("Member {failed} has failed, and has asked the application to shut down."),
            ));
        }
        let required = context.metadata.group_config(&context.group_id, "streams.rack.aware.assignment.tags");
        let required =
            required.unwrap_or(&context.settings.streams.rack_aware_assignment_tags).split(',').take(MAX_CLIENT_TAGS);
        let is_missing = |key: &&str| !key.is_empty() && member.client_tags.iter().all(|(tag, _)| **tag != **key);
        let missing: Vec<_> = required.map(str::trim).filter(is_missing).collect();
        if !missing.is_empty() {
            statuses.push(Status::new(
                StatusCode::MissingClientTags,
                format!("Set client.tag.KEY for these keys: {}.", missing.join(", ")),
            ));
        }
        statuses
    }
}
