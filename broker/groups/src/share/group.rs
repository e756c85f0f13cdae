// SPDX-License-Identifier: Apache-2.0
//! The behaviour that is specific to share groups (the implementation of `GroupKind`).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::MonotonicTime;

use super::table::Step;
use super::{Draft, Share, ShareJob, Snapshot, assignment};
use crate::GroupError;
use crate::messages::{ChangeShareOffsets, GroupRequest, GroupResponse, OffsetsChange};
use crate::modern::{ComputedTarget, Context, GroupKind, JobId, ModernGroup, Schema, hash_topics};
use crate::settings::GroupSettings;
use crate::status::GroupType;

/// Heartbeats are this much faster than in a rebalance while partitions are initialised: 62 ms apart, for three commits.
const INITIALIZATION_SPEEDUP: i32 = 4;

impl GroupKind for Share {
    const TYPE: GroupType = GroupType::Share;
    type Job = ShareJob;

    fn max_size(settings: &GroupSettings) -> usize {
        settings.share.max_size
    }

    fn session_timeout_ms(context: &Context<'_>) -> i32 {
        context.config("share.session.timeout.ms", context.settings.share.session_timeout_ms)
    }

    fn assignment_interval_ms(context: &Context<'_>) -> i32 {
        context.config("share.assignment.interval.ms", context.settings.share.assignment_interval_ms)
    }

    fn handle(draft: &mut Draft<'_, '_>, request: &GroupRequest) -> GroupResponse {
        match request {
            GroupRequest::ShareHeartbeat(heartbeat) => {
                GroupResponse::ShareHeartbeat(draft.atomically(|draft| draft.share_heartbeat(heartbeat)))
            }
            GroupRequest::ShareOffsets(request) => GroupResponse::ShareOffsets(draft.change_offsets(&request.change)),
            GroupRequest::DeleteGroup(_) => {
                GroupResponse::DeleteGroup(draft.delete_state(|_| true).err().map(|refusal| refusal.error))
            }
            GroupRequest::Join(_) => request.error_response(GroupError::InconsistentGroupProtocol),
            _ => request.error_response(GroupError::UnknownMemberId),
        }
    }

    fn complete_response(
        group: &mut ModernGroup<Self>,
        _: &GroupRequest,
        response: &mut GroupResponse,
        context: &Context<'_>,
    ) -> Option<(JobId, ShareJob)> {
        let GroupResponse::ShareHeartbeat(Ok(response)) = response else { return None };
        let configured = context.config("share.heartbeat.interval.ms", context.settings.share.heartbeat_interval_ms);
        let interval = context.settings.members.heartbeat_interval_ms(configured, group.is_rebalancing());
        let is_initializing = group.committed.table().has_pending && group.memory.failure.is_none();
        response.heartbeat_interval_ms =
            if is_initializing { (interval / INITIALIZATION_SPEEDUP).max(1) } else { interval };
        None
    }

    fn check_metadata<'a>(
        group: &mut ModernGroup<Self>,
        changed_topics: Option<impl Iterator<Item = &'a Arc<str>>>,
        _: &Context<'_>,
    ) -> Option<bool> {
        let has_changed =
            changed_topics.map(|mut topics| topics.any(|topic| Self::may_be_subscribed(group.latest(), topic)));
        group.memory.is_table_stale |= has_changed != Some(false);
        has_changed
    }

    fn metadata_hash(group: &ModernGroup<Self>, context: &Context<'_>) -> i64 {
        hash_topics(assignment::existing_topics(group.latest(), &**context.metadata).map(|(_, topic)| topic))
    }

    fn compute_if_small(Draft { group, context, .. }: &Draft<'_, '_>) -> Option<ComputedTarget<Self>> {
        assignment::is_small(group, &**context.metadata).then(|| Ok(assignment::compute(group, &**context.metadata)))
    }

    fn assignment_job(draft: &Draft<'_, '_>) -> ShareJob {
        ShareJob::Assignment(Box::new(draft.group.clone()))
    }

    /// After a failed batch the committed table leads to the same calls again, but new partitions have to be added again.
    fn batch_ended(group: &mut ModernGroup<Self>, _: &BTreeSet<Arc<str>>, is_committed: bool) {
        group.memory.is_table_stale |= !is_committed;
    }

    fn own_bytes(group: &ModernGroup<Self>) -> usize {
        group.latest().table().bytes() + group.memory.bytes()
    }

    fn has_job_results(memory: &Self::Memory) -> bool {
        memory.is_table_stale
    }

    fn write_job_results(draft: &mut Draft<'_, '_>) {
        if std::mem::take(&mut draft.memory.is_table_stale) {
            draft.update_table();
        }
    }

    fn has_external_state(group: &Snapshot) -> bool {
        group.table().size > 0
    }

    fn awaits_job(group: &Snapshot, request: &GroupRequest) -> bool {
        match request {
            GroupRequest::ShareOffsets(ChangeShareOffsets {
                change: OffsetsChange::Reset(starts) | OffsetsChange::Copy { starts, .. },
                ..
            }) => {
                // If a deletion has replaced the reset, the old state remains until that deletion is stored.
                starts
                    .keys()
                    .any(|partition| group.table().step(*partition).is_some_and(|step| step != Step::Initialized))
            }
            _ => group.table().has_deleting,
        }
    }

    fn next_job_time(group: &ModernGroup<Self>) -> Option<MonotonicTime> {
        group.next_calls_time()
    }

    fn start_due_job(group: &mut ModernGroup<Self>, context: &Context<'_>) -> Option<(JobId, ShareJob)> {
        group.memory.awaiting_requests = group.awaiting.len();
        group.memory.is_being_deleted =
            group.awaiting.iter().any(|(queued, _)| matches!(queued.request, GroupRequest::DeleteGroup(_)));
        group.start_calls(context).map(|(id, calls)| (id, ShareJob::StateCalls(calls)))
    }
}
