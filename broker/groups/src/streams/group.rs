// SPDX-License-Identifier: Apache-2.0
//! The behaviour that is specific to streams groups (the implementation of `GroupKind`).

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::info;

use super::assignment::AssignmentInput;
use super::configured::ConfiguredTopology;
use super::endpoints::GroupEndpoints;
use super::{Draft, Streams};
use crate::GroupError;
use crate::messages::{Endpoints, GroupRequest, GroupResponse, StatusCode};
use crate::modern::{ComputedTarget, Context, GroupKind, JobId, ModernGroup};
use crate::settings::GroupSettings;
use crate::status::GroupType;

impl GroupKind for Streams {
    const TYPE: GroupType = GroupType::Streams;
    type Job = Box<AssignmentInput>;

    fn max_size(settings: &GroupSettings) -> usize {
        settings.streams.max_size
    }

    fn session_timeout_ms(context: &Context<'_>) -> i32 {
        context.config("streams.session.timeout.ms", context.settings.streams.session_timeout_ms)
    }

    fn assignment_interval_ms(context: &Context<'_>) -> i32 {
        context.config("streams.assignment.interval.ms", context.settings.streams.assignment_interval_ms)
    }

    fn handle(draft: &mut Draft<'_, '_>, request: &GroupRequest) -> GroupResponse {
        match request {
            GroupRequest::StreamsHeartbeat(heartbeat) => {
                GroupResponse::StreamsHeartbeat(draft.atomically(|draft| draft.heartbeat(heartbeat)))
            }
            GroupRequest::Join(_) => request.error_response(GroupError::InconsistentGroupProtocol),
            GroupRequest::Leave(leave) => GroupResponse::Leave(draft.remove_members(leave)),
            _ => request.error_response(GroupError::UnknownMemberId),
        }
    }

    fn shrink(group: &ModernGroup<Self>, request: &mut GroupRequest) -> usize {
        let GroupRequest::StreamsHeartbeat(request) = request else { return 0 };
        (request.task_offsets, request.task_end_offsets) = (None, None);
        let stored = &group.memory.configured.topology;
        let Some(sent) = request.topology.as_mut().filter(|sent| *sent == stored) else { return 0 };
        *sent = Arc::clone(stored);
        stored.bytes()
    }

    fn complete_response(
        group: &mut ModernGroup<Self>,
        request: &GroupRequest,
        response: &mut GroupResponse,
        context: &Context<'_>,
    ) -> Option<(JobId, Self::Job)> {
        let (GroupRequest::StreamsHeartbeat(request), GroupResponse::StreamsHeartbeat(Ok(response))) =
            (request, response)
        else {
            return None;
        };
        let (settings, configured) = (&context.settings.streams, &group.memory.configured);
        let interval_ms = context.config("streams.heartbeat.interval.ms", settings.heartbeat_interval_ms);
        response.heartbeat_interval_ms =
            context.settings.members.heartbeat_interval_ms(interval_ms, group.is_rebalancing());
        for status in &mut response.statuses {
            match (status.code, &group.blocked_by) {
                // The client gives its topics two intervals to appear.
                (StatusCode::MissingSourceTopics, _) => response.heartbeat_interval_ms = interval_ms,
                (StatusCode::AssignmentDelayed, Some(limit)) => status.detail = Arc::clone(limit),
                _ => {}
            }
        }
        response.task_offset_interval_ms =
            context.config("streams.task.offset.interval.ms", settings.task_offset_interval_ms);
        let lag = context.metadata.group_config(&group.id, "streams.acceptable.recovery.lag");
        response.acceptable_recovery_lag =
            lag.and_then(|lag| lag.trim().parse().ok()).unwrap_or(settings.acceptable_recovery_lag);
        response.endpoint_epoch = group.committed.index().endpoint_epoch(configured.topics_hash);
        if response.endpoint_epoch != request.endpoint_epoch && !group.committed.has_stale_topology(&request.member_id)
        {
            let source = GroupEndpoints { group: group.committed.clone(), configured: Arc::clone(configured) };
            response.endpoints = Some(Endpoints(Arc::new(source)));
        }
        None
    }

    fn check_metadata<'a>(
        group: &mut ModernGroup<Self>,
        changed_topics: Option<impl Iterator<Item = &'a Arc<str>>>,
        context: &Context<'_>,
    ) -> Option<bool> {
        let (topology, memory) = (group.committed.index().topology.as_ref()?, &mut group.memory);
        let is_used = |topic: &Arc<str>| topology.reader(topic).is_some() || topology.changelogs.contains_key(topic);
        let (has_new_topics, old_hash) = (changed_topics.map(|mut topics| topics.any(is_used)), memory.metadata_hash());
        if has_new_topics != Some(false) {
            let configured = ConfiguredTopology::new(topology, &**context.metadata, context.planted);
            if let Some(problem) = &configured.problem
                && memory.configured.problem.as_ref().is_none_or(|old| old.code != problem.code)
            {
                info!(group = %group.id, reason = %problem.detail, "streams group is not ready; no tasks are assigned");
            }
            group.visited_items += configured.sizes.len();
            memory.configured = Arc::new(configured);
        }
        memory.standby_replicas =
            context.config("streams.num.standby.replicas", context.settings.streams.num_standby_replicas);
        has_new_topics.map(|_| memory.metadata_hash() != old_hash)
    }

    fn metadata_hash(group: &ModernGroup<Self>, _: &Context<'_>) -> i64 {
        group.memory.metadata_hash()
    }

    fn compute_if_small(draft: &Draft<'_, '_>) -> Option<ComputedTarget<Self>> {
        let input = AssignmentInput::new(draft);
        input.is_small().then(|| input.compute())
    }

    fn assignment_job(draft: &Draft<'_, '_>) -> Self::Job {
        Box::new(AssignmentInput::new(draft))
    }

    fn batch_ended(group: &mut ModernGroup<Self>, members: &BTreeSet<Arc<str>>, _: bool) {
        for id in members.iter().filter(|id| group.committed.member(id).is_none()) {
            group.memory.offsets.remove(id);
        }
    }

    /// The configured topology is no larger than the topology.
    fn own_bytes(group: &ModernGroup<Self>) -> usize {
        2 * group.committed.index().topology.as_ref().map_or(0, |topology| topology.bytes())
            + group.memory.offsets.bytes()
    }
}
