// SPDX-License-Identifier: Apache-2.0
//! Decides which requests of a group need records, and builds the next batch from them.

use std::collections::VecDeque;
use std::sync::Arc;

use odradek_coordinator::{JournalRecord, RequestToken};
use odradek_model::MonotonicTime;
use tracing::warn;

use super::assignment::{JobId, RETRY_BACKOFF_MS};
use super::context::Context;
use super::draft::Draft;
use super::group::{Assigning, Batch, Departures, ModernGroup, QueuedRequest, Successor};
use super::kind::GroupKind;
use super::record::{Member, MemberState};
use super::snapshot::Snapshot;
use crate::GroupError;
use crate::classic::CONSUMER;
use crate::messages::{GroupRequest, GroupResponse};
use crate::planted::PlantedBug;
use crate::records::GroupValue;
use crate::status::{GroupType, ModernState};

/// A batch takes no more requests from this size on: some 500 joins, which are a few milliseconds of work.
const FULL_BATCH_BYTES: usize = 128 << 10;
/// Requests that wait in a group: two full batches. Further clients retry.
const MAX_QUEUED_REQUESTS: usize = 1_024;
/// A request needs no reservation of memory up to this size: a static member that returns with some 200 topics.
const UNRESERVED_REQUEST_BYTES: usize = 16 << 10;

impl<K: GroupKind> ModernGroup<K> {
    /// Notes whether the topics or configs of the assignment have changed since the last call.
    pub(crate) fn check_metadata(&mut self, context: &Context<'_>) {
        let checked = self.topics_version.replace(context.topic_changes.version());
        let has_changed =
            K::check_metadata(self, checked.and_then(|version| context.topic_changes.since(version)), context);
        let group = self.latest();
        self.needs_new_epoch |= group.size() > 0
            && match has_changed {
                Some(has_changed) => has_changed,
                None if group.state() == ModernState::Assigning => !matches!(self.assigning, Assigning::NotBefore(_)),
                None => K::metadata_hash(self, context) != group.group_epoch().metadata_hash,
            };
    }

    /// Queues a request that needs a record. Returns any other request with its response, and so an earlier request of the
    /// member that the new one replaces.
    pub(crate) fn submit(
        &mut self,
        token: RequestToken,
        request: GroupRequest,
        context: &mut Context<'_>,
    ) -> Option<(QueuedRequest, GroupResponse)> {
        let member = request.member_id().filter(|id| !id.is_empty());
        let earlier = member.and_then(|id| self.queue.iter().position(|queued| queued.request.member_id() == Some(id)));
        // A response from the committed state would hide a change of the member whose own response was lost.
        let is_changing = member.is_some_and(|id| self.is_changing(id));
        let mut draft = Draft::new(context, self.committed.clone(), &mut self.memory);
        draft.is_trial = true;
        draft.skips_reconciliation = is_changing || member.is_some_and(|id| self.blocked_members.contains(id));
        let response = draft.handle(&request).filter(|_| draft.records.is_empty());
        let growth = draft.group.member_bytes().saturating_sub(self.committed.member_bytes());
        self.visited_items += draft.visited_items;
        let outcome = response.as_ref().and_then(GroupResponse::heartbeat_outcome);
        if outcome == Some(Ok(())) && !is_changing {
            self.blocked_members
                .extend(member.filter(|id| self.committed.current(id).state == MemberState::Unreleased).cloned());
        }
        // These errors end a client, so it waits for members that are leaving.
        let needs_place =
            matches!(outcome, Some(Err(GroupError::UnreleasedInstanceId | GroupError::GroupMaxSizeReached)));
        let is_busy = self.in_flight.is_some() || !self.queue.is_empty() || !self.departures.is_empty();
        let must_wait = is_changing || (needs_place && is_busy);
        let (bytes, deadline) =
            (request.approximate_bytes(), context.after(context.settings.offsets_commit_timeout_ms));
        let mut queued = QueuedRequest { token, request, deadline, bytes: growth + bytes };
        if let Some(response) = response.filter(|_| !must_wait) {
            return Some((queued, response));
        } else if earlier.is_none() && self.queue.len() >= MAX_QUEUED_REQUESTS {
            return Some(queued.refuse(GroupError::JournalBusy));
        } else if !self.reserve(&mut queued, growth, context) {
            // The second error ends a client.
            return Some(queued.refuse(if growth == 0 {
                GroupError::JournalBusy
            } else {
                GroupError::MemoryLimitReached
            }));
        }
        self.queue.push_back(queued);
        Some(self.queue.remove(earlier?)?.refuse(GroupError::CoordinatorNotAvailable))
    }

    /// A member has one request in the queue. It may repeat what the group has of it, so that it goes on at the memory limit.
    fn reserve(&self, queued: &mut QueuedRequest, growth: usize, context: &mut Context<'_>) -> bool {
        /// A short topic name takes this many times its stored size.
        const REQUEST_OVERHEAD: usize = 4;
        let stored = queued.request.member_id().and_then(|id| {
            let (member, current) = (self.committed.member(id)?, self.committed.current(id));
            Some(
                REQUEST_OVERHEAD * member.bytes()
                    + size_of::<K::Item>() * (current.assigned.len() + current.revoking.len()),
            )
        });
        let unreserved = UNRESERVED_REQUEST_BYTES + stored.unwrap_or(0);
        let mut reserve = |bytes: usize| context.reserve(bytes.saturating_sub(unreserved).max(growth));
        reserve(queued.bytes) || {
            let shared = K::shrink(self, &mut queued.request);
            queued.bytes = growth + queued.request.approximate_bytes() - shared;
            reserve(queued.bytes)
        }
    }

    /// When [`Self::build_batch`] has something to do.
    pub(crate) fn next_batch_time(&self) -> Option<MonotonicTime> {
        let has_changes = !self.queue.is_empty()
            || !self.departures.is_empty()
            || self.is_expired
            || self.needs_new_epoch
            || K::has_job_results(&self.memory)
            || matches!(self.assigning, Assigning::Computed(_));
        match self.assigning {
            _ if self.in_flight.is_some() => None,
            _ if has_changes => Some(self.next_append),
            Assigning::NotBefore(time) if self.committed.state() == ModernState::Assigning => {
                Some(time.max(self.next_append))
            }
            _ => None,
        }
    }

    /// Puts the next batch in flight. Returns its records, which may be none, and the job for a large assignment.
    pub(crate) fn build_batch(&mut self, context: &mut Context<'_>) -> (Vec<JournalRecord>, Option<(JobId, K::Job)>) {
        assert!(self.in_flight.is_none(), "a group has one batch in flight");
        self.check_metadata(context);
        let mut memory = std::mem::take(&mut self.memory);
        let mut draft =
            Draft::new(context, if self.is_stored { self.committed.clone() } else { Snapshot::default() }, &mut memory);
        if !self.is_stored {
            self.committed.records().for_each(|record| draft.write(record));
        }
        draft.reserved_items = self.reserved_items;
        let full_bytes = draft.bytes + FULL_BATCH_BYTES;
        let departures = self.write_own_changes(&mut draft, full_bytes);
        let (mut replies, mut successor) = (VecDeque::new(), Successor::Same);
        while draft.bytes < full_bytes
            && let Some(queued) = self.queue.pop_front()
        {
            let Some(response) = draft.handle(&queued.request) else {
                self.queue.push_front(queued);
                successor = Successor::Classic(empty_classic_group(&draft.group, draft.context));
                break;
            };
            replies.push_back((queued, response));
        }
        // Any new epoch leads to an assignment with the current topics.
        if std::mem::take(&mut self.needs_new_epoch)
            && draft.group.group_epoch().epoch == self.committed.group_epoch().epoch
        {
            draft.raise_group_epoch();
        }
        if std::mem::take(&mut self.is_expired)
            && draft.group.size() == 0
            && self.queue.is_empty()
            && !K::has_external_state(&draft.group)
        {
            successor = Successor::Deleted;
        } else if let Some(value) = K::downgrade(&draft.group, draft.context) {
            successor = Successor::Classic(value);
        }
        let mut job = None;
        if matches!(successor, Successor::Same) {
            job = self.assign(&mut draft);
        } else {
            let keys: Vec<_> = draft.group.records().collect();
            draft.records.extend(keys.into_iter().rev().map(|record| K::encode(&record.into_tombstone(), &self.id)));
        }
        self.in_flight = Some(Batch {
            snapshot: draft.group,
            successor,
            changed_members: draft.changed_members,
            departures,
            replies,
        });
        self.visited_items += draft.visited_items;
        let records = draft.records;
        self.memory = memory;
        (records, job)
    }

    /// Writes the results of timers and jobs. Returns the departures that it has written.
    fn write_own_changes(&mut self, draft: &mut Draft<'_, '_, K>, full_bytes: usize) -> Departures {
        let (mut departures, mut has_removed) = (Departures::new(), false);
        while draft.bytes < full_bytes
            && let Some((id, epoch)) = self.departures.pop_first()
        {
            has_removed |= draft.group.member(&id).is_some() && draft.leave(&id, epoch);
            departures.insert(id, epoch);
        }
        if has_removed {
            draft.raise_group_epoch();
        }
        K::write_job_results(draft);
        match std::mem::replace(&mut self.assigning, Assigning::NotBefore(draft.context.now)) {
            Assigning::Computed(target) => draft.put_target(*target),
            other => self.assigning = other,
        }
        draft.may_assign = matches!(self.assigning, Assigning::NotBefore(time) if time <= draft.context.now);
        departures
    }

    /// Assigns if that is due, and sets the time of the next assignment.
    fn assign(&mut self, draft: &mut Draft<'_, '_, K>) -> Option<(JobId, K::Job)> {
        draft.assign_if_small();
        let context = &*draft.context;
        if draft.is_assignment_due() {
            let id = JobId::default();
            self.assigning = Assigning::Running(id.clone());
            return Some((id, K::assignment_job(draft)));
        }
        let (delay_ms, limit) = match (draft.assignment_delay_ms, draft.assigned.clone()) {
            // The next member does not wait (KAFKA-20442).
            _ if draft.group.size() == 0 && !matches!(self.assigning, Assigning::Running(_)) => (0, None),
            (Some(delay_ms), _) => (delay_ms, None),
            (None, Some(Ok(()))) => (K::assignment_interval_ms(context), None),
            (None, Some(Err(limit))) => (RETRY_BACKOFF_MS, Some(limit)),
            (None, None) => return None,
        };
        if let Some(limit) = limit.as_ref().filter(|_| self.blocked_by != limit) {
            warn!(group = %self.id, %limit, "cannot store a new assignment; the members keep their last one");
        }
        (self.assigning, self.blocked_by) = (Assigning::NotBefore(context.after(delay_ms)), limit);
        None
    }

    /// The memory beside that of an empty classic group.
    pub(crate) fn bytes(&self) -> usize {
        let (group, requests) = (self.latest(), self.queue.iter().map(|queued| queued.bytes).sum::<usize>());
        group.member_bytes()
            + K::own_bytes(self)
            + K::BYTES_PER_ITEM * group.item_count().max(self.reserved_items)
            + requests
    }
}

impl QueuedRequest {
    fn refuse(self, error: GroupError) -> (Self, GroupResponse) {
        let response = self.request.error_response(error);
        (self, response)
    }
}

impl<K: GroupKind> Draft<'_, '_, K> {
    /// Computes the target of a small group, so that the response to a join can have items.
    pub(crate) fn assign_if_small(&mut self) {
        if self.is_assignment_due()
            && let Some(target) = K::compute_if_small(self)
        {
            self.put_target(target);
        }
    }

    /// `None` if the group is empty, and has to become a classic group that handles the request.
    fn handle(&mut self, request: &GroupRequest) -> Option<GroupResponse> {
        Some(match request {
            GroupRequest::Join(_) if K::TYPE == GroupType::Share => K::handle(self, request),
            GroupRequest::DeleteGroup(_) if K::has_external_state(&self.group) => K::handle(self, request),
            GroupRequest::Join(join) if self.group.size() == 0 && !join.member_id.is_empty() => {
                request.error_response(GroupError::UnknownMemberId)
            }
            GroupRequest::Join(_) | GroupRequest::DeleteGroup(_) if self.group.size() == 0 => return None,
            GroupRequest::DeleteGroup(_) => request.error_response(GroupError::NonEmptyGroup),
            _ => K::handle(self, request),
        })
    }
}

pub(crate) fn empty_classic_group<K: GroupKind>(group: &Snapshot<K>, context: &Context<'_>) -> GroupValue {
    let (protocol_type, state_timestamp) = (Arc::from(CONSUMER), context.wall_ms);
    let generation = group.target_epoch().epoch;
    let generation = if context.planted.has(PlantedBug::GenerationFallsOnDowngrade) { 0 } else { generation };
    GroupValue { protocol_type, generation, protocol: None, leader: None, state_timestamp, members: Vec::new() }
}
