// SPDX-License-Identifier: Apache-2.0
//! The behaviour that is specific to consumer groups (the implementation of `GroupKind`), and the state that such a
//! group keeps only in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::description::ConsumerGroupDescription;
use super::job::ConsumerJob;
use super::pending_ids::PendingIds;
use super::records::MemberMetadata;
use super::regex::Search;
use super::resolver::Resolver;
use super::{Consumer, Draft, Snapshot, assignment, migration};
use crate::messages::{GroupRequest, GroupResponse};
use crate::modern::{ComputedTarget, Context, GroupKind, JobId, ModernGroup};
use crate::planted::PlantedBug;
use crate::records::GroupValue;
use crate::settings::GroupSettings;
use crate::status::GroupType;
use crate::subscription::Subscription;

#[derive(Default, Debug)]
pub(crate) struct Memory {
    resolver: Resolver,
    pub(super) pending_ids: PendingIds,
}

impl GroupKind for Consumer {
    const TYPE: GroupType = GroupType::Consumer;
    type Job = ConsumerJob;

    fn max_size(settings: &GroupSettings) -> usize {
        settings.consumer.max_size
    }

    fn session_timeout_ms(context: &Context<'_>) -> i32 {
        context.config("consumer.session.timeout.ms", context.settings.consumer.session_timeout_ms)
    }

    fn assignment_interval_ms(context: &Context<'_>) -> i32 {
        context.config("consumer.assignment.interval.ms", context.settings.consumer.assignment_interval_ms)
    }

    fn handle(draft: &mut Draft<'_, '_>, request: &GroupRequest) -> GroupResponse {
        let outcome = match request {
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                Ok(GroupResponse::ConsumerHeartbeat(draft.atomically(|draft| draft.heartbeat(heartbeat))))
            }
            GroupRequest::Join(join) => {
                let outcome = draft.atomically(|draft| draft.join_classic(join));
                if !draft.is_trial {
                    draft.memory.pending_ids.remove(&join.member_id);
                }
                outcome.map(GroupResponse::Join)
            }
            GroupRequest::Sync(sync) => draft.sync_classic(sync).map(GroupResponse::Sync),
            GroupRequest::Heartbeat(heartbeat) => {
                draft.heartbeat_classic(heartbeat).map(|()| GroupResponse::Heartbeat(None))
            }
            GroupRequest::Leave(leave) => Ok(GroupResponse::Leave(draft.remove_members(leave))),
            _ => unreachable!("the coordinator handles offsets and the heartbeats of other types"),
        };
        outcome.unwrap_or_else(|error| request.error_response(error))
    }

    fn complete_response(
        group: &mut ModernGroup<Self>,
        request: &GroupRequest,
        response: &mut GroupResponse,
        context: &Context<'_>,
    ) -> Option<(JobId, ConsumerJob)> {
        let (GroupRequest::ConsumerHeartbeat(request), GroupResponse::ConsumerHeartbeat(Ok(response))) =
            (request, response)
        else {
            return None;
        };
        let latest = group.in_flight.as_ref().map_or(&group.committed, |batch| &batch.snapshot);
        let configured =
            context.config("consumer.heartbeat.interval.ms", context.settings.consumer.heartbeat_interval_ms);
        let is_rebalancing = group.is_rebalancing() || latest.has_unresolved_regex();
        response.heartbeat_interval_ms = context.settings.members.heartbeat_interval_ms(configured, is_rebalancing);

        let mut regex = latest.member(&request.member_id)?.topic_regex.as_ref();
        if context.planted.has(PlantedBug::RegexOfOtherMemberResolved) {
            regex = regex.or(latest.regexes().keys().next());
        }
        group.memory.resolver.refresh(regex?, &request.requester, latest, context)
    }

    fn check_metadata<'a>(
        group: &mut ModernGroup<Self>,
        changed_topics: Option<impl Iterator<Item = &'a Arc<str>>>,
        _: &Context<'_>,
    ) -> Option<bool> {
        Some(changed_topics?.any(|topic| group.latest().is_subscribed(topic)))
    }

    fn metadata_hash(group: &ModernGroup<Self>, context: &Context<'_>) -> i64 {
        assignment::metadata_hash(group.latest(), &**context.metadata)
    }

    fn compute_if_small(Draft { group, context, .. }: &Draft<'_, '_>) -> Option<ComputedTarget<Self>> {
        let (assignor, metadata) = (group.assignor(&context.settings.consumer.assignors), &**context.metadata);
        assignment::is_small(group, metadata).then(|| assignment::compute(group, assignor, metadata))
    }

    fn assignment_job(Draft { group, context, .. }: &Draft<'_, '_>) -> ConsumerJob {
        ConsumerJob::Assignment(Box::new(group.clone()), group.assignor(&context.settings.consumer.assignors))
    }

    fn batch_ended(group: &mut ModernGroup<Self>, _: &BTreeSet<Arc<str>>, is_committed: bool) {
        if is_committed {
            group.memory.resolver.retain_used(&group.committed);
        } else {
            group.memory.resolver = Resolver::default();
        }
    }

    fn own_bytes(group: &ModernGroup<Self>) -> usize {
        group.latest().resolved_bytes() + group.memory.pending_ids.bytes() + group.memory.resolver.bytes()
    }

    fn has_job_results(memory: &Memory) -> bool {
        memory.resolver.result.is_some()
    }

    fn write_job_results(draft: &mut Draft<'_, '_>) {
        if let Some((regex, topics)) = draft.memory.resolver.result.take() {
            draft.put_resolved(regex, topics);
        }
    }

    fn member_removed(draft: &mut Draft<'_, '_>, member: &MemberMetadata) {
        draft.delete_unused_regex(member);
    }

    fn downgrade(group: &Snapshot, context: &Context<'_>) -> Option<GroupValue> {
        migration::downgrade(group, context)
    }
}

impl ModernGroup<Consumer> {
    /// Keeps the topics of a complete search for the next batch, or returns its next step.
    pub(crate) fn search_step_completed(
        &mut self,
        job: &JobId,
        search: Box<Search>,
        topics: Option<Arc<Subscription>>,
        context: &mut Context<'_>,
    ) -> Option<(JobId, ConsumerJob)> {
        let latest = self.in_flight.as_ref().map_or(&self.committed, |batch| &batch.snapshot);
        self.memory.resolver.step_completed(job, search, topics, latest, context)
    }

    pub(crate) fn describe(&self, settings: &GroupSettings) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            state: self.committed.state(),
            group_epoch: self.committed.group_epoch().epoch,
            assignment_epoch: self.committed.target_epoch().epoch,
            assignor: self.committed.assignor(&settings.consumer.assignors),
            blocked_by: self.blocked_by.as_ref().or(self.memory.resolver.blocked_by()).cloned(),
            snapshot: self.committed.clone(),
        }
    }
}
