// SPDX-License-Identifier: Apache-2.0
//! A modern group as its coordinator holds it: the committed snapshot, the batch in flight, and the requests and
//! changes that wait for the next batch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_coordinator::RequestToken;
use odradek_model::MonotonicTime;

use super::assignment::{ComputedTarget, ExceededLimit, JobId};
use super::record::Member;
use super::snapshot::{Schema, Snapshot};
use crate::heartbeat_interval::CountedMembers;
use crate::messages::{GroupRequest, GroupResponse};
use crate::records::GroupValue;
use crate::settings::GroupSettings;
use crate::status::ModernState;

#[derive(Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) token: RequestToken,
    pub(crate) request: GroupRequest,
    pub(crate) deadline: MonotonicTime,
    /// The memory of the request, and that which it will add to the group.
    pub(super) bytes: usize,
}

/// Members that leave without a waiting request, each with its epoch for leaving.
pub(super) type Departures = BTreeMap<Arc<str>, i32>;

/// What the group is after a batch.
#[derive(Debug)]
pub(crate) enum Successor {
    Same,
    Classic(GroupValue),
    Deleted,
}

#[derive(Debug)]
pub(crate) struct Batch<K: Schema> {
    /// Without the tombstones that end the group.
    pub(crate) snapshot: Snapshot<K>,
    pub(crate) successor: Successor,
    pub(crate) changed_members: BTreeSet<Arc<str>>,
    /// To be repeated if the batch fails.
    pub(crate) departures: Departures,
    /// To be sent once the batch is committed. Ordered by deadline.
    pub(crate) replies: VecDeque<(QueuedRequest, GroupResponse)>,
}

/// The progress of the next target assignment.
#[derive(Debug)]
pub(super) enum Assigning<K: Schema> {
    NotBefore(MonotonicTime),
    Running(JobId),
    Computed(Box<ComputedTarget<K>>),
}

#[derive(Debug)]
pub(crate) struct ModernGroup<K: Schema> {
    pub(crate) id: Arc<str>,
    pub(crate) committed: Snapshot<K>,
    /// False until the first batch of a new or converted group is committed. That batch has the records of `committed`.
    pub(crate) is_stored: bool,
    pub(crate) in_flight: Option<Batch<K>>,
    /// At most one request of each member. Ordered by deadline.
    pub(crate) queue: VecDeque<QueuedRequest>,
    /// Requests whose records are committed, and that wait for jobs. Ordered by deadline.
    pub(crate) awaiting: VecDeque<(QueuedRequest, GroupResponse)>,
    pub(crate) departures: Departures,
    /// Whether the next batch deletes the group, unless it has members.
    pub(crate) is_expired: bool,
    /// Lookups of items and topics since the last append. They delay the next one, as its bytes do.
    pub(crate) visited_items: usize,
    /// The earliest time for the next batch.
    pub(crate) next_append: MonotonicTime,
    /// The last version of the topic changes that was compared with the subscriptions.
    pub(super) topics_version: Option<u64>,
    pub(super) needs_new_epoch: bool,
    pub(super) assigning: Assigning<K>,
    pub(crate) blocked_by: Option<ExceededLimit>,
    /// Members that wait for items of others, and have found none released since the last batch.
    pub(super) blocked_members: BTreeSet<Arc<str>>,
    pub(crate) memory: K::Memory,
    /// The items of members that have left keep their memory for the next target.
    pub(super) reserved_items: usize,
    counted: CountedMembers,
}

impl<K: Schema> ModernGroup<K> {
    pub(crate) fn new(id: Arc<str>, committed: Snapshot<K>, is_stored: bool, settings: &GroupSettings) -> Self {
        Self {
            id,
            committed,
            is_stored,
            in_flight: None,
            queue: VecDeque::new(),
            awaiting: VecDeque::new(),
            departures: Departures::new(),
            is_expired: false,
            visited_items: 0,
            next_append: MonotonicTime(i64::MIN),
            topics_version: None,
            needs_new_epoch: false,
            assigning: Assigning::NotBefore(MonotonicTime(i64::MIN)),
            blocked_by: None,
            blocked_members: BTreeSet::new(),
            memory: K::Memory::default(),
            reserved_items: 0,
            counted: CountedMembers::new(settings.members.clone()),
        }
    }

    /// The state at the end of the journal.
    pub(crate) fn latest(&self) -> &Snapshot<K> {
        self.in_flight.as_ref().map_or(&self.committed, |batch| &batch.snapshot)
    }

    /// Whether members may soon get other items.
    pub(crate) fn is_rebalancing(&self) -> bool {
        self.needs_new_epoch || !self.queue.is_empty() || self.latest().state() != ModernState::Stable
    }

    /// Whether a change of the member waits for the journal.
    pub(crate) fn is_changing(&self, id: &Arc<str>) -> bool {
        self.departures.contains_key(id)
            || self.in_flight.as_ref().is_some_and(|batch| batch.changed_members.contains(id))
            || self.queue.iter().any(|queued| queued.request.member_id() == Some(id))
    }

    /// Keeps a leave that has failed: a closed client does not repeat it, and its successor would be refused.
    pub(crate) fn keep_leave(&mut self, request: &GroupRequest) {
        if let Some(leave) = request.sender()
            && leave.member_epoch < 0
            && let Some(member) = self.latest().member(leave.member_id)
            && !member.is_classic()
            && (leave.instance_id.is_none() || leave.instance_id == member.instance_id())
        {
            self.departures.entry(Arc::clone(leave.member_id)).or_insert(leave.member_epoch);
        }
    }

    pub(crate) fn commit(&mut self, snapshot: Snapshot<K>) {
        self.departures.retain(|id, _| snapshot.member(id).is_some());
        self.blocked_members.clear();
        let kept = if snapshot.state() == ModernState::Assigning { self.reserved_items } else { 0 };
        self.reserved_items = snapshot.item_count().max(kept);
        self.counted.set(snapshot.size());
        (self.committed, self.is_stored) = (snapshot, true);
    }

    /// Forgets all that was derived from a batch that has failed.
    pub(crate) fn discard_batch(&mut self) {
        self.topics_version = None;
        self.assigning = Assigning::NotBefore(self.next_append);
    }

    /// Keeps the result of a job for the next batch.
    pub(crate) fn target_computed(&mut self, job: &JobId, target: Box<ComputedTarget<K>>) {
        if matches!(&self.assigning, Assigning::Running(id) if id == job) {
            self.assigning = Assigning::Computed(target);
        }
    }

    /// The requests without a response, ordered by deadline.
    pub(crate) fn waiting_requests(&self) -> impl Iterator<Item = &QueuedRequest> {
        let appended = self.in_flight.iter().flat_map(|batch| &batch.replies);
        self.awaiting.iter().chain(appended).map(|(queued, _)| queued).chain(&self.queue)
    }

    /// Removes a request whose deadline is not after `time`. Its records may still be committed.
    pub(crate) fn pop_overdue(&mut self, time: MonotonicTime) -> Option<QueuedRequest> {
        if let Some((queued, _)) = self.awaiting.pop_front_if(|(queued, _)| queued.deadline <= time) {
            return Some(queued);
        }
        let replies = self.in_flight.as_mut().map(|batch| &mut batch.replies);
        let appended = replies.and_then(|replies| replies.pop_front_if(|(queued, _)| queued.deadline <= time));
        appended.map(|(queued, _)| queued).or_else(|| {
            self.queue.pop_front_if(|queued| queued.deadline <= time).inspect(|queued| self.keep_leave(&queued.request))
        })
    }
}
