// SPDX-License-Identifier: Apache-2.0
//! A consumer group in its coordinator: the committed snapshot, the batch in flight, and what waits for the next batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_coordinator_runtime::{JournalRecord, RequestToken};
use odradek_model::MonotonicTime;
use tracing::warn;

use super::assignment::{self, ExceededLimit, RETRY_BACKOFF_MS, TargetAssignment};
use super::description::ConsumerGroupDescription;
use super::draft::{Context, Draft};
use super::job::{Input, Job, JobId, JobResult, Output};
use super::migration::{downgrade, empty_classic_group};
use super::pending_ids::PendingIds;
use super::resolver::Resolver;
use super::snapshot::{BYTES_PER_PARTITION, Snapshot};
use crate::GroupError;
use crate::heartbeat_interval::CountedMembers;
use crate::messages::{ConsumerHeartbeat, GroupRequest, GroupResponse, Refusal};
use crate::planted::PlantedBug;
use crate::records::GroupValue;
use crate::settings::GroupSettings;
use crate::status::ConsumerState;

/// A batch takes no more requests from this size on: some 500 joins, which are a few milliseconds of work.
const FULL_BATCH_BYTES: usize = 128 << 10;
/// Requests that wait in a group: two full batches. Further clients retry.
const MAX_QUEUED_REQUESTS: usize = 1_024;
/// A request needs no reservation of memory up to this size, so that members go on at the limit: 800 owned partitions.
const UNRESERVED_REQUEST_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) token: RequestToken,
    pub(crate) request: GroupRequest,
    pub(crate) deadline: MonotonicTime,
    /// The memory of the request, and that which it will add to the group.
    bytes: usize,
}

/// Members that leave without a waiting request, each with its epoch for leaving.
type Departures = BTreeMap<Arc<str>, i32>;

/// What the group is after a batch.
#[derive(Debug)]
pub(crate) enum Successor {
    Consumer,
    Classic(GroupValue),
    Deleted,
}

#[derive(Debug)]
pub(crate) struct Batch {
    /// Without the tombstones that end the group.
    pub(crate) snapshot: Snapshot,
    pub(crate) successor: Successor,
    pub(crate) changed_members: BTreeSet<Arc<str>>,
    /// To be repeated if the batch fails.
    pub(crate) departures: Departures,
    /// To be sent once the batch is committed. Ordered by deadline.
    pub(crate) replies: VecDeque<(QueuedRequest, GroupResponse)>,
}

/// The progress of the next target assignment.
#[derive(Debug)]
enum Assigning {
    NotBefore(MonotonicTime),
    Running(JobId),
    Computed(Box<Result<TargetAssignment, ExceededLimit>>),
}

#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    pub(crate) id: Arc<str>,
    pub(crate) committed: Snapshot,
    /// False until the first batch of a new or converted group is committed. That batch has the records of `committed`.
    pub(crate) is_stored: bool,
    pub(crate) in_flight: Option<Batch>,
    /// At most one request of each member. Ordered by deadline.
    pub(crate) queue: VecDeque<QueuedRequest>,
    pub(crate) departures: Departures,
    /// Whether the next batch deletes the group, unless it has members.
    pub(crate) is_expired: bool,
    /// The earliest time for the next batch.
    pub(crate) next_append: MonotonicTime,
    /// The last version of the topic changes that was compared with the subscriptions.
    topics_version: Option<u64>,
    needs_new_epoch: bool,
    assigning: Assigning,
    blocked_by: Option<ExceededLimit>,
    resolver: Resolver,
    pending_ids: PendingIds,
    /// The partitions of members that have left keep their memory for the next target.
    reserved_partitions: usize,
    counted: CountedMembers,
}

impl ConsumerGroup {
    pub(crate) fn new(id: Arc<str>, committed: Snapshot, is_stored: bool, settings: &GroupSettings) -> Self {
        Self {
            id,
            committed,
            is_stored,
            in_flight: None,
            queue: VecDeque::new(),
            departures: Departures::new(),
            is_expired: false,
            next_append: MonotonicTime(i64::MIN),
            topics_version: None,
            needs_new_epoch: false,
            assigning: Assigning::NotBefore(MonotonicTime(i64::MIN)),
            blocked_by: None,
            resolver: Resolver::default(),
            pending_ids: PendingIds::default(),
            reserved_partitions: 0,
            counted: CountedMembers::new(settings.members.clone()),
        }
    }

    /// The state at the end of the journal.
    pub(crate) fn latest(&self) -> &Snapshot {
        self.in_flight.as_ref().map_or(&self.committed, |batch| &batch.snapshot)
    }

    /// Whether members may soon get other partitions.
    pub(crate) fn is_rebalancing(&self) -> bool {
        let latest = self.latest();
        self.needs_new_epoch
            || !self.queue.is_empty()
            || latest.state() != ConsumerState::Stable
            || latest.has_unresolved_regex()
    }

    /// Notes whether a subscribed topic has changed since the last call.
    pub(crate) fn check_topics(&mut self, context: &Context<'_>) {
        let checked = self.topics_version.replace(context.topic_changes.version());
        let group = self.latest();
        self.needs_new_epoch |= group.size() > 0
            && match checked.and_then(|version| context.topic_changes.since(version)) {
                Some(mut changed) => changed.any(|topic| group.is_subscribed(topic)),
                None if group.state() == ConsumerState::Assigning => !matches!(self.assigning, Assigning::NotBefore(_)),
                None => assignment::metadata_hash(group, &**context.metadata) != group.group_epoch().metadata_hash,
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
        let mut draft = Draft::new(context, self.committed.clone());
        let response = draft.handle(&request, &mut self.pending_ids).filter(|_| draft.records.is_empty());
        let growth = draft.group.member_bytes().saturating_sub(self.committed.member_bytes());
        let member = request.member_id().filter(|id| !id.is_empty());
        let earlier = member.and_then(|id| self.queue.iter().position(|queued| queued.request.member_id() == Some(id)));
        // A response from the committed state would hide a change of the member whose own response was lost.
        let is_changing = member.is_some_and(|id| self.is_changing(id));
        // These errors end a client, so it waits for members that are leaving.
        let needs_place = matches!(
            response,
            Some(GroupResponse::ConsumerHeartbeat(Err(Refusal {
                error: GroupError::UnreleasedInstanceId | GroupError::GroupMaxSizeReached,
                ..
            })))
        );
        let is_busy = self.in_flight.is_some() || !self.queue.is_empty() || !self.departures.is_empty();
        let must_wait = is_changing || (needs_place && is_busy);
        let (bytes, deadline) =
            (request.approximate_bytes(), context.after(context.settings.offsets_commit_timeout_ms));
        let queued = QueuedRequest { token, request, deadline, bytes: growth + bytes };
        if let Some(response) = response.filter(|_| !must_wait) {
            return Some((queued, response));
        } else if earlier.is_none() && self.queue.len() >= MAX_QUEUED_REQUESTS {
            return Some(queued.refuse(GroupError::JournalBusy));
        } else if !context.reserve(growth + bytes.saturating_sub(UNRESERVED_REQUEST_BYTES)) {
            return Some(queued.refuse(GroupError::MemoryLimitReached));
        }
        self.queue.push_back(queued);
        Some(self.queue.remove(earlier?)?.refuse(GroupError::CoordinatorNotAvailable))
    }

    /// Whether a change of the member waits for the journal.
    pub(crate) fn is_changing(&self, id: &Arc<str>) -> bool {
        self.departures.contains_key(id)
            || self.in_flight.as_ref().is_some_and(|batch| batch.changed_members.contains(id))
            || self.queue.iter().any(|queued| queued.request.member_id() == Some(id))
    }

    /// Keeps a leave that has failed: a closed client does not repeat it, and its successor would be refused.
    pub(crate) fn keep_leave(&mut self, request: &GroupRequest) {
        if let GroupRequest::ConsumerHeartbeat(leave) = request
            && leave.member_epoch < 0
            && let Some(member) = self.latest().member(&leave.member_id)
            && member.classic.is_none()
            && (leave.instance_id.is_none() || leave.instance_id == member.instance_id)
        {
            self.departures.entry(Arc::clone(&leave.member_id)).or_insert(leave.member_epoch);
        }
    }

    /// When [`Self::build_batch`] has something to do.
    pub(crate) fn next_batch_time(&self) -> Option<MonotonicTime> {
        let has_changes = !self.queue.is_empty()
            || !self.departures.is_empty()
            || self.is_expired
            || self.needs_new_epoch
            || self.resolver.result.is_some()
            || matches!(self.assigning, Assigning::Computed(_));
        match self.assigning {
            _ if self.in_flight.is_some() => None,
            _ if has_changes => Some(self.next_append),
            Assigning::NotBefore(time) if self.committed.state() == ConsumerState::Assigning => {
                Some(time.max(self.next_append))
            }
            _ => None,
        }
    }

    /// Puts the next batch in flight. Returns its records, which may be none, and the job for a large assignment.
    pub(crate) fn build_batch(&mut self, context: &mut Context<'_>) -> (Vec<JournalRecord>, Option<Job>) {
        assert!(self.in_flight.is_none(), "a group has one batch in flight");
        self.check_topics(context);
        let mut draft = Draft::new(context, if self.is_stored { self.committed.clone() } else { Snapshot::default() });
        if !self.is_stored {
            self.committed.records().for_each(|record| draft.write(record));
        }
        draft.reserved_partitions = self.reserved_partitions;
        let full_bytes = draft.bytes + FULL_BATCH_BYTES;
        let departures = self.write_own_changes(&mut draft, full_bytes);
        let (mut replies, mut successor) = (VecDeque::new(), Successor::Consumer);
        while draft.bytes < full_bytes
            && let Some(queued) = self.queue.pop_front()
        {
            let Some(response) = draft.handle(&queued.request, &mut self.pending_ids) else {
                self.queue.push_front(queued);
                successor = Successor::Classic(empty_classic_group(&draft.group, draft.context));
                break;
            };
            if let GroupRequest::Join(join) = &queued.request {
                self.pending_ids.remove(&join.member_id);
            }
            replies.push_back((queued, response));
        }
        // Any new epoch leads to an assignment with the current topics.
        if std::mem::take(&mut self.needs_new_epoch)
            && draft.group.group_epoch().epoch == self.committed.group_epoch().epoch
        {
            draft.raise_group_epoch();
        }
        if std::mem::take(&mut self.is_expired) && draft.group.size() == 0 && self.queue.is_empty() {
            successor = Successor::Deleted;
        } else if let Some(value) = downgrade(&draft.group, draft.context) {
            successor = Successor::Classic(value);
        }
        let mut job = None;
        if matches!(successor, Successor::Consumer) {
            job = self.assign(&mut draft);
        } else {
            let keys: Vec<_> = draft.group.records().collect();
            draft.records.extend(keys.into_iter().rev().map(|record| record.into_tombstone().encode(&self.id)));
        }
        self.in_flight = Some(Batch {
            snapshot: draft.group,
            successor,
            changed_members: draft.changed_members,
            departures,
            replies,
        });
        (draft.records, job)
    }

    /// Writes the results of timers and jobs. Returns the departures that it has written.
    fn write_own_changes(&mut self, draft: &mut Draft<'_, '_>, full_bytes: usize) -> Departures {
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
        if let Some((regex, topics)) = self.resolver.result.take() {
            draft.put_resolved(regex, topics);
        }
        match std::mem::replace(&mut self.assigning, Assigning::NotBefore(draft.context.now)) {
            Assigning::Computed(target) => draft.put_target(*target),
            other => self.assigning = other,
        }
        draft.may_assign = matches!(self.assigning, Assigning::NotBefore(time) if time <= draft.context.now);
        departures
    }

    /// Assigns if that is due, and sets the time of the next assignment.
    fn assign(&mut self, draft: &mut Draft<'_, '_>) -> Option<Job> {
        draft.assign_if_small();
        let context = &*draft.context;
        if draft.is_assignment_due() {
            let assignor = draft.group.assignor(&context.settings.consumer.assignors);
            let job = Job::new(Input::Assignment(Box::new(draft.group.clone()), assignor), context);
            self.assigning = Assigning::Running(job.id.clone());
            return Some(job);
        }
        let (delay_ms, limit) = match draft.assigned.clone() {
            // The next member does not wait (KAFKA-20442).
            _ if draft.group.size() == 0 && !matches!(self.assigning, Assigning::Running(_)) => (0, None),
            Some(Ok(())) => (context.assignment_interval_ms(), None),
            Some(Err(limit)) => (RETRY_BACKOFF_MS, Some(limit)),
            None => return None,
        };
        if let Some(limit) = limit.as_ref().filter(|_| self.blocked_by != limit) {
            warn!(group = %self.id, %limit, "cannot store a new assignment; the members keep their partitions");
        }
        (self.assigning, self.blocked_by) = (Assigning::NotBefore(context.after(delay_ms)), limit);
        None
    }

    pub(crate) fn commit(&mut self, snapshot: Snapshot) {
        self.departures.retain(|id, _| snapshot.member(id).is_some());
        self.resolver.retain_used(&snapshot);
        let kept = if snapshot.state() == ConsumerState::Assigning { self.reserved_partitions } else { 0 };
        self.reserved_partitions = snapshot.partition_count().max(kept);
        self.counted.set(snapshot.size());
        (self.committed, self.is_stored) = (snapshot, true);
    }

    /// Forgets all that was derived from a batch that has failed.
    pub(crate) fn discard_batch(&mut self) {
        (self.topics_version, self.resolver) = (None, Resolver::default());
        self.assigning = Assigning::NotBefore(self.next_append);
    }

    /// To be called for each accepted heartbeat.
    pub(crate) fn refresh_regex(&mut self, request: &ConsumerHeartbeat, context: &Context<'_>) -> Option<Job> {
        let group = self.in_flight.as_ref().map_or(&self.committed, |batch| &batch.snapshot);
        let foreign =
            || group.regexes().keys().next().filter(|_| context.planted.has(PlantedBug::RegexOfOtherMemberResolved));
        let regex = group.member(&request.member_id)?.topic_regex.as_ref().or_else(foreign)?;
        self.resolver.refresh(regex, &request.requester, group, context)
    }

    /// Keeps the result for the next batch. Returns the next step of a search.
    pub(crate) fn job_completed(&mut self, result: JobResult, context: &mut Context<'_>) -> Option<Job> {
        match result.output {
            Output::Assignment(target) if matches!(&self.assigning, Assigning::Running(id) if *id == result.id) => {
                self.assigning = Assigning::Computed(target);
                None
            }
            Output::Search(search, topics) => {
                let group = self.in_flight.as_ref().map_or(&self.committed, |batch| &batch.snapshot);
                self.resolver.step_completed(&result.id, search, topics, group, context)
            }
            Output::Assignment(_) | Output::Cancelled => None,
        }
    }

    /// The requests without a response, ordered by deadline.
    pub(crate) fn waiting_requests(&self) -> impl Iterator<Item = &QueuedRequest> {
        self.in_flight.iter().flat_map(|batch| &batch.replies).map(|(queued, _)| queued).chain(&self.queue)
    }

    /// Removes a request whose deadline is not after `time`. Its records may still be committed.
    pub(crate) fn pop_overdue(&mut self, time: MonotonicTime) -> Option<QueuedRequest> {
        let replies = self.in_flight.as_mut().map(|batch| &mut batch.replies);
        let appended = replies.and_then(|replies| replies.pop_front_if(|(queued, _)| queued.deadline <= time));
        appended.map(|(queued, _)| queued).or_else(|| {
            self.queue.pop_front_if(|queued| queued.deadline <= time).inspect(|queued| self.keep_leave(&queued.request))
        })
    }

    /// The memory that the group frees when its members leave.
    pub(crate) fn bytes(&self) -> usize {
        let (group, requests) = (self.latest(), self.queue.iter().map(|queued| queued.bytes).sum::<usize>());
        group.member_bytes()
            + group.resolved_bytes()
            + BYTES_PER_PARTITION * group.partition_count().max(self.reserved_partitions)
            + self.pending_ids.bytes()
            + self.resolver.bytes()
            + requests
    }

    pub(crate) fn describe(&self, settings: &GroupSettings) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            state: self.committed.state(),
            group_epoch: self.committed.group_epoch().epoch,
            assignment_epoch: self.committed.target_epoch().epoch,
            assignor: self.committed.assignor(&settings.consumer.assignors),
            blocked_by: self.blocked_by.as_ref().or(self.resolver.blocked_by()).cloned(),
            snapshot: self.committed.clone(),
        }
    }
}

impl QueuedRequest {
    fn refuse(self, error: GroupError) -> (Self, GroupResponse) {
        let response = self.request.error_response(error);
        (self, response)
    }
}

impl Draft<'_, '_> {
    /// `None` if the group is empty, and has to become a classic group that handles the request.
    fn handle(&mut self, request: &GroupRequest, pending: &mut PendingIds) -> Option<GroupResponse> {
        let outcome = match request {
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                Ok(GroupResponse::ConsumerHeartbeat(self.atomically(|draft| draft.heartbeat(heartbeat))))
            }
            GroupRequest::Join(join) if self.group.size() == 0 && !join.member_id.is_empty() => {
                Err(GroupError::UnknownMemberId)
            }
            GroupRequest::Join(_) | GroupRequest::DeleteGroup(_) if self.group.size() == 0 => return None,
            GroupRequest::Join(join) => {
                self.atomically(|draft| draft.join_classic(join, pending)).map(GroupResponse::Join)
            }
            GroupRequest::Sync(sync) => self.sync_classic(sync).map(GroupResponse::Sync),
            GroupRequest::Heartbeat(heartbeat) => {
                self.heartbeat_classic(heartbeat).map(|()| GroupResponse::Heartbeat(None))
            }
            GroupRequest::Leave(leave) => Ok(GroupResponse::Leave(self.remove_members(leave))),
            GroupRequest::DeleteGroup(_) => Err(GroupError::NonEmptyGroup),
            GroupRequest::Commit(_)
            | GroupRequest::CommitInTransaction(_)
            | GroupRequest::EndTransaction(_)
            | GroupRequest::Fetch(_)
            | GroupRequest::DeleteOffsets(_) => unreachable!("the coordinator handles offsets"),
        };
        Some(outcome.unwrap_or_else(|error| request.error_response(error)))
    }
}
