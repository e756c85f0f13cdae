// SPDX-License-Identifier: Apache-2.0
//! Runs consumer, streams and share groups: appends their batches, sends their responses, and manages the timers of
//! their members.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::{JournalRecord, RequestToken};
use odradek_model::{MonotonicTime, Timestamp};
use tracing::{debug, info};

use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::{GroupCoordinator, GroupEffect, Timer};
use crate::consumer::Consumer;
use crate::group::{Group, Variant, match_group};
use crate::job::{Job, JobResult, Output};
use crate::messages::{ConsumerHeartbeat, GroupRequest, GroupResponse, SyncGroupResponse};
use crate::modern::{Context, JobId, Member, MemberState, ModernGroup, QueuedRequest, Snapshot, Successor};
use crate::planted::PlantedBug;
use crate::records::{encode_group_value, with_account};
use crate::share::Share;
use crate::status::GroupType;
use crate::streams::Streams;
use crate::{GroupError, RecordError};

/// Pause while the journal has no space: about the time in which it replicates a large batch.
const BUSY_BACKOFF_MS: i64 = 50;
/// Pause after a failed append. Its cause, such as a missing replica, lasts for seconds, and each failure is logged.
const FAILURE_BACKOFF_MS: i64 = 1_000;
/// Looking an item up counts like storing it with its epoch, also if no record results.
const BYTES_PER_VISITED_ITEM: usize = 8;

/// [`GroupCoordinator::with_group`] for a modern group of any type.
macro_rules! with_modern_group {
    ($coordinator:expr, $id:expr, $f:expr) => {
        match $coordinator.groups.get($id) {
            Some(Group::Consumer(_)) => $coordinator.with_group::<Consumer>($id, $f),
            Some(Group::Streams(_)) => $coordinator.with_group::<Streams>($id, $f),
            Some(Group::Share(_)) => $coordinator.with_group::<Share>($id, $f),
            Some(Group::Classic(_)) | None => {}
        }
    };
}

impl GroupCoordinator {
    /// Continues with the result of a [`Job`](crate::Job). Ignores it unless a group of this coordinator waits for it.
    pub fn job_completed(&mut self, result: JobResult, now: MonotonicTime, wall_ms: Timestamp) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        let id = result.group_id().to_owned();
        match result.output {
            Output::ConsumerTarget(target) => {
                self.with_group(&id, |_, group| group.target_computed(&result.id, target));
            }
            Output::StreamsTarget(target) => self.with_group(&id, |_, group| group.target_computed(&result.id, target)),
            Output::Search(search, topics) => self.with_group::<Consumer>(&id, |this, group| {
                let next = group.search_step_completed(&result.id, search, topics, &mut this.context(&group.id));
                this.start_job(group, next);
            }),
            Output::ShareTarget(target) => self.with_group(&id, |_, group| group.target_computed(&result.id, target)),
            Output::StateResults(results) => self.with_group::<Share>(&id, |this, group| {
                group.calls_answered(&result.id, results, &this.context(&group.id));
                for (token, response) in group.reject_resets_without_room() {
                    this.reply(token, response);
                }
            }),
            Output::Cancelled => {}
        }
        self.take_effects()
    }

    fn start_job<K: Variant>(&mut self, group: &ModernGroup<K>, job: Option<(JobId, K::Job)>) {
        let job = job.map(|(id, input)| Job::new(id, K::JOB(input), &self.context(&group.id)));
        self.effects.extend(job.map(GroupEffect::Act));
    }

    pub(super) fn is_modern_group(&self, id: &str) -> bool {
        self.groups.get(id).is_some_and(|group| group.as_classic().is_none())
    }

    /// Does what is due.
    pub(super) fn wake_modern_group(&mut self, id: &str) {
        with_modern_group!(self, id, |_, _| {});
    }

    /// Deletes the group with its next batch, unless a member joins first.
    pub(super) fn expire_modern_group(&mut self, id: &str) {
        with_modern_group!(self, id, |_, group| group.is_expired = true);
    }

    /// Removes all members with the next batches.
    pub(super) fn expire_all_members(&mut self, id: &str) {
        with_modern_group!(self, id, |_, group| {
            let members = group.committed.members().map(|(id, _)| (Arc::clone(id), ConsumerHeartbeat::LEAVE_EPOCH));
            group.departures.extend(members);
        });
    }

    /// Stores the new account of a modern group. If the group is busy or the append fails, its next epoch stores it.
    pub(super) fn store_modern_account(&mut self, id: &str) {
        with_modern_group!(self, id, |this, group| this.rewrite_epoch_record(group));
    }

    /// The record with the group epoch is the first one of a snapshot. A rewrite must not undo a batch in flight.
    fn rewrite_epoch_record<K: Variant>(&mut self, group: &ModernGroup<K>) {
        let is_idle = group.is_stored && group.in_flight.is_none() && group.queue.is_empty();
        if is_idle
            && self.bytes_in_flight.admits_any()
            && let Some(record) = group.committed.records().next()
        {
            let record = with_account(K::encode(&record, &group.id), self.accounts.of_group(&group.id));
            self.append(vec![JournalChange::ModernGroup(record)], Completion::Nothing);
        }
    }

    /// Calls `f` if there is such a group of this type, and then appends its next batch if that is due.
    pub(super) fn with_group<K: Variant>(&mut self, id: &str, f: impl FnOnce(&mut Self, &mut ModernGroup<K>)) {
        if let Some(mut group) = self.take_modern_group(id) {
            f(self, &mut group);
            self.continue_modern_group(group);
        }
    }

    fn take_modern_group<K: Variant>(&mut self, id: &str) -> Option<Box<ModernGroup<K>>> {
        let (key, group) = self.groups.remove_entry(id)?;
        K::from_group(group).map_err(|other| self.groups.insert(key, other)).ok()
    }

    pub(super) fn context(&mut self, group_id: &Arc<str>) -> Context<'_> {
        Context {
            group_id: Arc::clone(group_id),
            settings: &self.settings,
            metadata: self.metadata.as_ref().expect("the metadata is set right after the load"),
            topic_changes: &self.topic_changes,
            memory: &mut self.memory,
            account: self.accounts.of_group(group_id),
            now: self.now,
            wall_ms: self.wall_ms,
            planted: self.planted,
        }
    }

    /// Returns whether the record is of a modern group.
    pub(super) fn replay_modern_record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<bool, RecordError> {
        Ok(self.replay_as::<Consumer>(key, value)?
            || self.replay_as::<Streams>(key, value)?
            || self.replay_as::<Share>(key, value)?)
    }

    /// A value replaces a group of another type: that group has ended, and compaction has removed its tombstones.
    fn replay_as<K: Variant>(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<bool, RecordError> {
        let Some((id, record)) = K::decode(key, value)? else { return Ok(false) };
        let taken = self.take_modern_group(id);
        if self.planted.has(PlantedBug::OffsetsHideStreamsGroup)
            && K::TYPE == GroupType::Streams
            && taken.is_none()
            && self.offsets.contains_key(id)
        {
            return Ok(true);
        }
        let mut group =
            taken.unwrap_or_else(|| Box::new(ModernGroup::new(id.into(), Snapshot::default(), true, &self.settings)));
        group.committed.apply(record);
        if group.committed.records().next().is_some() {
            self.groups.insert(Arc::clone(&group.id), K::GROUP(group));
        }
        Ok(true)
    }

    /// Starts the timers of the loaded groups, whose timeouts are in the metadata.
    pub(super) fn start_modern_groups(&mut self) {
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            with_modern_group!(self, &id, |this, group| {
                group.commit(group.committed.clone());
                group.check_metadata(&this.context(&id));
                if this.planted.has(PlantedBug::SessionsNotRestarted) {
                    return;
                }
                group.committed.members().for_each(|(member, _)| this.update_member_timers(group, member));
            });
        }
    }

    /// Gives share groups the new partitions of these topics. A group without members gets no heartbeat that would notice them.
    pub(super) fn extend_share_groups(&mut self, topics: &BTreeSet<&str>) {
        if topics.is_empty() {
            return;
        }
        let affected = self.groups.values().filter_map(|group| match group {
            Group::Share(group) if group.uses_any(topics) => Some(Arc::clone(&group.id)),
            _ => None,
        });
        for id in affected.collect::<BTreeSet<_>>() {
            self.with_group::<Share>(&id, |this, group| group.compare_table_with_topics(&this.context(&id)));
        }
    }

    pub(super) fn submit_to_modern_group(&mut self, id: &str, token: RequestToken, request: GroupRequest) {
        with_modern_group!(self, id, |this, group| {
            let mut context = this.context(&group.id);
            // A refusal must stay cheap.
            let is_join = request.sender().is_some_and(|sender| sender.member_epoch == ConsumerHeartbeat::JOIN_EPOCH);
            if is_join || request.member_id().is_some_and(|id| group.committed.member(id).is_some()) {
                group.check_metadata(&context);
            }
            if let Some((queued, response)) = group.submit(token, request, &mut context) {
                this.respond(group, &queued, response);
            }
            // A slow journal must not end the session of a member that waits for it.
            if let Some(id) =
                group.queue.back().filter(|last| last.token == token).and_then(|last| last.request.member_id())
            {
                this.renew_member_session(group, id);
            }
        });
    }

    /// Appends the next batch if it is due, sets the timer of the group, and puts the group back.
    pub(super) fn continue_modern_group<K: Variant>(&mut self, mut group: Box<ModernGroup<K>>) {
        while let Some(queued) = group.pop_overdue(self.now) {
            self.reply(queued.token, queued.request.error_response(GroupError::CoordinatorNotAvailable));
        }
        self.start_due_job(&mut group);
        while group.next_batch_time().is_some_and(|time| time <= self.now) {
            if self.bytes_in_flight.admits_any() {
                self.append_batch(&mut group);
                self.start_due_job(&mut group);
            } else {
                group.next_append = MonotonicTime(self.now.0.saturating_add(BUSY_BACKOFF_MS));
            }
        }
        let timer = Timer::ModernGroup(Arc::clone(&group.id));
        let times = group.next_batch_time().into_iter().chain(K::next_job_time(&group));
        match group.waiting_requests().take(1).map(|queued| queued.deadline).chain(times).min() {
            Some(time) => self.timers.schedule(timer, time),
            None => self.timers.cancel(&timer),
        }
        self.groups.insert(Arc::clone(&group.id), K::GROUP(group));
    }

    fn start_due_job<K: Variant>(&mut self, group: &mut ModernGroup<K>) {
        let context = self.context(&group.id);
        let job = K::start_due_job(group, &context);
        self.start_job(group, job);
    }

    /// Responds to the requests whose jobs are done. A deletion is handled again, before all other requests, and ends the group.
    fn continue_awaiting<K: Variant>(&mut self, group: &mut ModernGroup<K>) {
        for (queued, response) in std::mem::take(&mut group.awaiting).into_iter().rev() {
            if K::awaits_job(&group.committed, &queued.request) {
                group.awaiting.push_front((queued, response));
            } else if matches!(queued.request, GroupRequest::DeleteGroup(_)) {
                group.queue.push_front(queued);
            } else {
                self.reply(queued.token, response);
            }
        }
    }

    fn append_batch<K: Variant>(&mut self, group: &mut ModernGroup<K>) {
        let id = Arc::clone(&group.id);
        let (records, job) = group.build_batch(&mut self.context(&id));
        self.start_job(group, job);
        let Some(batch) = group.in_flight.as_ref().filter(|_| !records.is_empty()) else {
            for (queued, response) in group.in_flight.take().into_iter().flat_map(|batch| batch.replies) {
                self.respond(group, &queued, response);
            }
            return;
        };
        let received: usize = batch.replies.iter().map(|(queued, _)| queued.request.approximate_bytes()).sum();
        let bytes: usize = records.iter().map(JournalRecord::size).sum();
        let work = BYTES_PER_VISITED_ITEM * std::mem::take(&mut group.visited_items);
        group.next_append = self.rewrite_limit.charge(bytes.saturating_sub(received).max(work), self.now);
        let classic = |value| JournalChange::Group { group: Arc::clone(&id), value };
        let mut changes = Vec::from_iter(self.values.contains_key(&id).then(|| classic(None)));
        let account = self.accounts.of_group(&id);
        changes.extend(records.into_iter().map(|record| JournalChange::ModernGroup(with_account(record, account))));
        if let Successor::Classic(value) = &batch.successor {
            changes.push(classic(Some(encode_group_value(value, account))));
        }
        self.append(changes, Completion::ModernGroup(id));
    }

    /// Handles the outcome of the group's batch.
    pub(super) fn complete_batch(&mut self, id: &Arc<str>, error: Option<GroupError>) {
        match_group!(self.groups.remove(id).expect("a group stays until its batch has an outcome"), {
            Classic(_) => unreachable!("a group keeps its type until its batch has an outcome"),
            Modern(group) => self.complete_batch_of(id, group, error),
        });
    }

    fn complete_batch_of<K: Variant>(
        &mut self,
        id: &Arc<str>,
        mut group: Box<ModernGroup<K>>,
        error: Option<GroupError>,
    ) {
        let batch = group.in_flight.take().expect("the batch is in flight");
        let has_ended = if let Some(error) = error {
            for (queued, _) in batch.replies {
                group.keep_leave(&queued.request);
                self.reply(queued.token, queued.request.error_response(error));
            }
            group.next_append = group.next_append.max(MonotonicTime(self.now.0.saturating_add(FAILURE_BACKOFF_MS)));
            group.departures.extend(batch.departures);
            group.discard_batch();
            K::batch_ended(&mut group, &batch.changed_members, false);
            !group.is_stored
        } else {
            let before = group.committed.clone();
            group.commit(batch.snapshot);
            K::batch_ended(&mut group, &batch.changed_members, true);
            let (epoch, members) = (group.committed.target_epoch().epoch, group.committed.size());
            if epoch != before.target_epoch().epoch {
                self.rebalances += 1;
                info!(group = %id, epoch, members, "stored a new target assignment");
            }
            for member in &batch.changed_members {
                let current = group.committed.current(member);
                debug!(group = %id, %member, epoch = current.epoch, state = ?current.state, "member changed");
                // Each revocation has the whole rebalance timeout.
                if current.revoking != before.current(member).revoking {
                    self.timers.cancel(&Timer::Rebalance(Arc::clone(id), Arc::clone(member)));
                }
                self.update_member_timers(&group, member);
            }
            for (queued, response) in batch.replies {
                if matches!(response, GroupResponse::ShareOffsets(Ok(())) | GroupResponse::DeleteGroup(None)) {
                    group.awaiting.push_back((queued, response));
                } else {
                    self.respond(&mut group, &queued, response);
                }
            }
            self.continue_awaiting(&mut group);
            !matches!(batch.successor, Successor::Same)
        };
        if has_ended { self.end_modern_group(*group) } else { self.continue_modern_group(group) }
    }

    /// Continues with the classic group of the journal, if there is one.
    fn end_modern_group<K: Variant>(&mut self, group: ModernGroup<K>) {
        self.timers.cancel(&Timer::ModernGroup(Arc::clone(&group.id)));
        group.committed.members().for_each(|(member, _)| self.cancel_member_timers(&group, member));
        if group.is_stored && group.committed.size() > 0 {
            info!(group = %group.id, members = group.committed.size(), "converted the consumer group to a classic group");
        }
        self.restore_group(&group.id);
        self.with_classic_group(&group.id, |_, classic| classic.next_rewrite = group.next_append);
        self.remove_group_if_unused(&group.id);
        for queued in group.queue {
            self.serve(queued.token, queued.request);
        }
    }

    /// Sends a response that agrees with the committed state, and restarts the timers of an accepted member.
    fn respond<K: Variant>(&mut self, group: &mut ModernGroup<K>, queued: &QueuedRequest, mut response: GroupResponse) {
        if let Some(sender) = queued.request.sender().filter(|sender| sender.member_epoch >= 0)
            && response.heartbeat_outcome() == Some(Ok(()))
        {
            let job = K::complete_response(group, &queued.request, &mut response, &self.context(&group.id));
            self.start_job(group, job);
            self.renew_member_session(group, sender.member_id);
        }
        let rebalance = |member: &Arc<str>| Timer::Rebalance(Arc::clone(&group.id), Arc::clone(member));
        match (&queued.request, &mut response) {
            // A classic member has its rebalance timeout to sync after a join, and to join after it is told to.
            (_, GroupResponse::Join(response)) if response.error.is_none() => {
                self.timers.cancel(&rebalance(&response.member_id));
                self.start_rebalance_timer(group, &response.member_id);
                self.renew_member_session(group, &response.member_id);
            }
            (GroupRequest::Sync(request), GroupResponse::Sync(response)) if response.error.is_none() => {
                self.timers.cancel(&rebalance(&request.member_id));
                self.renew_member_session(group, &request.member_id);
            }
            (
                GroupRequest::Heartbeat(request),
                GroupResponse::Heartbeat(error @ (None | Some(GroupError::RebalanceInProgress))),
            ) => {
                if error.is_some() {
                    self.start_rebalance_timer(group, &request.member_id);
                }
                self.renew_member_session(group, &request.member_id);
            }
            // Java's consumer does not retry these two after `COORDINATOR_LOAD_IN_PROGRESS`.
            (_, GroupResponse::Heartbeat(error) | GroupResponse::Sync(SyncGroupResponse { error, .. }))
                if *error == Some(GroupError::JournalBusy) =>
            {
                *error = Some(GroupError::CoordinatorNotAvailable);
            }
            _ => {}
        }
        self.reply(queued.token, response);
    }

    fn update_member_timers<K: Variant>(&mut self, group: &ModernGroup<K>, id: &Arc<str>) {
        if group.committed.member(id).is_none() {
            return self.cancel_member_timers(group, id);
        }
        self.renew_member_session(group, id);
        if group.committed.current(id).state == MemberState::Unrevoked {
            self.start_rebalance_timer(group, id);
        }
    }

    fn renew_member_session<K: Variant>(&mut self, group: &ModernGroup<K>, id: &Arc<str>) {
        if let Some(member) = group.committed.member(id) {
            let timeout_ms =
                member.classic_session_timeout_ms().unwrap_or_else(|| K::session_timeout_ms(&self.context(&group.id)));
            self.schedule(Timer::Session(Arc::clone(&group.id), Arc::clone(id)), timeout_ms.into());
        }
    }

    /// Does not restart a running timer.
    fn start_rebalance_timer<K: Variant>(&mut self, group: &ModernGroup<K>, id: &Arc<str>) {
        let timer = Timer::Rebalance(Arc::clone(&group.id), Arc::clone(id));
        if let Some(member) = group.committed.member(id).filter(|_| !self.timers.is_scheduled(&timer)) {
            self.schedule(timer, member.rebalance_timeout_ms().into());
        }
    }

    fn cancel_member_timers<K: Variant>(&mut self, group: &ModernGroup<K>, id: &Arc<str>) {
        for timer in [Timer::Session, Timer::Rebalance] {
            self.timers.cancel(&timer(Arc::clone(&group.id), Arc::clone(id)));
        }
    }

    /// Removes a member with the next batch. `timer` is the kind of timer that has expired.
    pub(super) fn expire_member(&mut self, group_id: &str, id: Arc<str>, timer: fn(Arc<str>, Arc<str>) -> Timer) {
        with_modern_group!(self, group_id, |this, group| {
            let timer = timer(Arc::clone(&group.id), Arc::clone(&id));
            // The member may have done its part in time, and only the journal is late.
            if group.is_changing(&id) {
                return this.schedule(timer, FAILURE_BACKOFF_MS);
            }
            let timeout = if matches!(timer, Timer::Session(..)) { "session" } else { "rebalance" };
            info!(group = group_id, member = %id, timeout, "timeout expired; removing the member");
            this.cancel_member_timers(group, &id);
            group.departures.insert(id, ConsumerHeartbeat::LEAVE_EPOCH);
        });
    }
}
