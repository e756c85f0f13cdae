// SPDX-License-Identifier: Apache-2.0
//! The trait `GroupKind`, which covers the behaviour that differs between consumer, streams and share groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::MonotonicTime;

use super::assignment::{ComputedTarget, JobId};
use super::context::Context;
use super::draft::Draft;
use super::group::ModernGroup;
use super::snapshot::{Schema, Snapshot};
use crate::messages::{GroupRequest, GroupResponse};
use crate::records::GroupValue;
use crate::settings::GroupSettings;
use crate::status::GroupType;

pub(crate) trait GroupKind: Schema {
    const TYPE: GroupType;
    /// The input of a [`Job`](crate::Job).
    type Job;

    /// The maximum number of members.
    fn max_size(settings: &GroupSettings) -> usize;

    fn session_timeout_ms(context: &Context<'_>) -> i32;

    fn assignment_interval_ms(context: &Context<'_>) -> i32;

    /// Handles a heartbeat of this type, or a request of the classic protocol. A refused request must leave no records.
    fn handle(draft: &mut Draft<'_, '_, Self>, request: &GroupRequest) -> GroupResponse;

    /// Adds what depends on the committed state to the response for a member that stays. May start a job.
    fn complete_response(
        group: &mut ModernGroup<Self>,
        request: &GroupRequest,
        response: &mut GroupResponse,
        context: &Context<'_>,
    ) -> Option<(JobId, Self::Job)>;

    /// Whether the metadata has changed since the last call so that the group needs a new assignment. `None` if the changed
    /// topics are unknown.
    fn check_metadata<'a>(
        group: &mut ModernGroup<Self>,
        changed_topics: Option<impl Iterator<Item = &'a Arc<str>>>,
        context: &Context<'_>,
    ) -> Option<bool>;

    /// The hash that an assignment would have now.
    fn metadata_hash(group: &ModernGroup<Self>, context: &Context<'_>) -> i64;

    /// The new target, if a thread that serves clients can compute it fast enough.
    fn compute_if_small(draft: &Draft<'_, '_, Self>) -> Option<ComputedTarget<Self>>;

    fn assignment_job(draft: &Draft<'_, '_, Self>) -> Self::Job;

    /// Updates the memory after the outcome of a batch that has changed these members.
    fn batch_ended(group: &mut ModernGroup<Self>, members: &BTreeSet<Arc<str>>, is_committed: bool);

    /// The size of the memory and the own records.
    fn own_bytes(group: &ModernGroup<Self>) -> usize;

    /// At the memory limit, removes what a request can do without. Returns the bytes that it now shares with the group.
    fn shrink(_group: &ModernGroup<Self>, _request: &mut GroupRequest) -> usize {
        0
    }

    /// Whether [`Self::write_job_results`] has something to write.
    fn has_job_results(_memory: &Self::Memory) -> bool {
        false
    }

    /// For jobs other than assignments.
    fn write_job_results(_draft: &mut Draft<'_, '_, Self>) {}

    /// Whether other coordinators keep state for the group. It then does not expire, and [`Self::handle`] gets DeleteGroups.
    fn has_external_state(_group: &Snapshot<Self>) -> bool {
        false
    }

    /// Whether jobs have yet to carry out an accepted change of the external state.
    fn awaits_job(_group: &Snapshot<Self>, _request: &GroupRequest) -> bool {
        false
    }

    /// When [`Self::start_due_job`] has something to do.
    fn next_job_time(_group: &ModernGroup<Self>) -> Option<MonotonicTime> {
        None
    }

    /// Called after each event, before the next batch is built.
    fn start_due_job(_group: &mut ModernGroup<Self>, _context: &Context<'_>) -> Option<(JobId, Self::Job)> {
        None
    }

    /// Deletes the own records that only this member needed.
    fn member_removed(_draft: &mut Draft<'_, '_, Self>, _member: &Self::Member) {}

    /// The classic group that replaces a group with members.
    fn downgrade(_group: &Snapshot<Self>, _context: &Context<'_>) -> Option<GroupValue> {
        None
    }
}
