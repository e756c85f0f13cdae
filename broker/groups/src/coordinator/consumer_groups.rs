// SPDX-License-Identifier: Apache-2.0
//! Runs consumer groups: creates them, appends their batches, responds, and keeps the timers of their members.

use std::sync::Arc;

use odradek_coordinator_runtime::{Growth, JournalRecord, JournalValue, RequestToken};
use odradek_model::{MonotonicTime, Timestamp};
use tracing::{debug, info};

use super::journal_change::JournalChange;
use super::journalling::Completion;
use super::{GroupCoordinator, GroupEffect, Timer};
use crate::GroupError;
use crate::consumer::{
    ConsumerGroup, Context, JobResult, QueuedRequest, Snapshot, Successor, upgrade, validate_heartbeat,
};
use crate::group::Group;
use crate::messages::{ConsumerHeartbeat, GroupRequest, GroupResponse, Refusal, SyncGroupResponse};
use crate::planted::PlantedBug;
use crate::records::{ConsumerRecord, MemberState, encode_group_value};

/// Pause while the journal has no space: about the time in which it replicates a large batch.
const BUSY_BACKOFF_MS: i64 = 50;
/// Pause after a failed append. Its cause, such as a missing replica, lasts for seconds, and each failure is logged.
const FAILURE_BACKOFF_MS: i64 = 1_000;

impl GroupCoordinator {
    /// Continues with the result of a [`Job`](crate::Job). Ignores it unless a group of this coordinator waits for it.
    pub fn job_completed(&mut self, result: JobResult, now: MonotonicTime, wall_ms: Timestamp) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        let id = result.group_id().to_owned();
        self.with_consumer_group(&id, |this, group| {
            let next = group.job_completed(result, &mut this.context(&group.id));
            this.effects.extend(next.map(GroupEffect::Act));
        });
        self.take_effects()
    }

    pub(super) fn is_consumer_group(&self, id: &str) -> bool {
        matches!(self.groups.get(id), Some(Group::Consumer(_)))
    }

    /// Calls `f` if there is such a consumer group, and then appends its next batch if that is due.
    pub(super) fn with_consumer_group(&mut self, id: &str, f: impl FnOnce(&mut Self, &mut ConsumerGroup)) {
        if let Some(mut group) = self.take_consumer_group(id) {
            f(self, &mut group);
            self.continue_consumer_group(group);
        }
    }

    fn take_consumer_group(&mut self, id: &str) -> Option<Box<ConsumerGroup>> {
        match self.groups.remove_entry(id)? {
            (_, Group::Consumer(group)) => Some(group),
            (key, other) => {
                self.groups.insert(key, other);
                None
            }
        }
    }

    fn context(&mut self, group_id: &Arc<str>) -> Context<'_> {
        Context {
            group_id: Arc::clone(group_id),
            settings: &self.settings,
            metadata: self.metadata.as_ref().expect("the metadata is set right after the load"),
            topic_changes: &self.topic_changes,
            memory: &mut self.memory,
            now: self.now,
            wall_ms: self.wall_ms,
            planted: self.planted,
        }
    }

    pub(super) fn replay_consumer_record(&mut self, id: &str, record: ConsumerRecord) {
        let taken = self.take_consumer_group(id);
        let mut group =
            taken.unwrap_or_else(|| Box::new(ConsumerGroup::new(id.into(), Snapshot::default(), true, &self.settings)));
        group.committed.apply(record);
        if group.committed.records().next().is_some() {
            self.groups.insert(Arc::clone(&group.id), Group::Consumer(group));
        }
    }

    /// Starts the timers of the loaded groups, whose timeouts are in the metadata.
    pub(super) fn start_consumer_groups(&mut self) {
        for id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.with_consumer_group(&id, |this, group| {
                group.commit(group.committed.clone());
                group.check_topics(&this.context(&id));
                if !this.planted.has(PlantedBug::SessionsNotRestarted) {
                    group.committed.members().for_each(|(member, _)| this.update_member_timers(group, member));
                }
            });
        }
    }

    pub(super) fn consumer_heartbeat(&mut self, token: RequestToken, request: ConsumerHeartbeat) {
        let refuse = |this: &mut Self, refusal| this.reply(token, GroupResponse::ConsumerHeartbeat(Err(refusal)));
        if let Err(refusal) = validate_heartbeat(&request, &self.settings.consumer) {
            return refuse(self, refusal);
        }
        let id = Arc::clone(&request.group_id);
        match self.groups.get(&id) {
            Some(Group::Consumer(_)) => self.submit_to_consumer_group(&id, token, request.into()),
            // The expiry of this member may have caused a downgrade. Kafka's error would end the client.
            Some(Group::Classic(group))
                if group.is_of_consumers() && (1..=group.generation).contains(&request.member_epoch) =>
            {
                refuse(self, GroupError::UnknownMemberId.into());
            }
            _ if request.member_epoch != ConsumerHeartbeat::JOIN_EPOCH => refuse(self, self.no_consumer_group(&id)),
            _ if self.values.get(&id).is_some_and(JournalValue::is_changing) || !self.bytes_in_flight.admits_any() => {
                self.wait_for_appends(token, request.into());
            }
            _ => match self.initial_snapshot(&id) {
                Ok(snapshot) => self.create_consumer_group(token, request, snapshot),
                Err(refusal) => refuse(self, refusal),
            },
        }
    }

    pub(super) fn no_consumer_group(&self, id: &str) -> Refusal {
        let problem = if self.groups.contains_key(id) { "is not a consumer group" } else { "not found" };
        Refusal::new(GroupError::GroupIdNotFound, format!("Group {id} {problem}."))
    }

    /// The consumer group before its first member with the consumer protocol.
    fn initial_snapshot(&mut self, id: &Arc<str>) -> Result<Snapshot, Refusal> {
        let empty = Snapshot::empty(1, self.wall_ms);
        let converted = self.with_classic_group(id, |this, classic| {
            if classic.members.is_empty() {
                return Ok(empty.clone());
            } else if this.rewrite_delay(classic).is_some() {
                return Err(GroupError::JournalBusy.into());
            }
            // A refused conversion also reads the whole group.
            this.charge_rewrite(classic, classic.bytes.max(this.record_bytes(id)));
            upgrade(classic, &this.context(id))
        });
        converted
            .unwrap_or_else(|| self.reserve_for_group(id).then_some(empty).ok_or(GroupError::MemoryLimitReached.into()))
    }

    /// A classic group stays as it is if the member is refused.
    fn create_consumer_group(&mut self, token: RequestToken, request: ConsumerHeartbeat, snapshot: Snapshot) {
        let id = Arc::clone(&request.group_id);
        let mut group = Box::new(ConsumerGroup::new(Arc::clone(&id), snapshot, false, &self.settings));
        if !self.memory.reserve(Growth::Transient(group.bytes()), self.now) {
            return self.reply(token, GroupResponse::ConsumerHeartbeat(Err(GroupError::MemoryLimitReached.into())));
        }
        if let Some((_, response)) = group.submit(token, request.into(), &mut self.context(&id)) {
            return self.reply(token, response);
        }
        if group.committed.size() > 0 {
            info!(group = %id, members = group.committed.size(), "converting the classic group to a consumer group");
        }
        self.drop_classic_group(&id, GroupError::RebalanceInProgress);
        self.continue_consumer_group(group);
    }

    pub(super) fn submit_to_consumer_group(&mut self, id: &str, token: RequestToken, request: GroupRequest) {
        self.with_consumer_group(id, |this, group| {
            let mut context = this.context(&group.id);
            group.check_topics(&context);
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
    fn continue_consumer_group(&mut self, mut group: Box<ConsumerGroup>) {
        while let Some(queued) = group.pop_overdue(self.now) {
            self.reply(queued.token, queued.request.error_response(GroupError::CoordinatorNotAvailable));
        }
        while group.next_batch_time().is_some_and(|time| time <= self.now) {
            if self.bytes_in_flight.admits_any() {
                self.append_batch(&mut group);
            } else {
                group.next_append = MonotonicTime(self.now.0.saturating_add(BUSY_BACKOFF_MS));
            }
        }
        let timer = Timer::ConsumerGroup(Arc::clone(&group.id));
        match group.waiting_requests().take(1).map(|queued| queued.deadline).chain(group.next_batch_time()).min() {
            Some(time) => self.timers.schedule(timer, time),
            None => self.timers.cancel(&timer),
        }
        self.groups.insert(Arc::clone(&group.id), Group::Consumer(group));
    }

    fn append_batch(&mut self, group: &mut ConsumerGroup) {
        let id = Arc::clone(&group.id);
        let (records, job) = group.build_batch(&mut self.context(&id));
        self.effects.extend(job.map(GroupEffect::Act));
        let Some(batch) = group.in_flight.as_ref().filter(|_| !records.is_empty()) else {
            for (queued, response) in group.in_flight.take().into_iter().flat_map(|batch| batch.replies) {
                self.respond(group, &queued, response);
            }
            return;
        };
        let received: usize = batch.replies.iter().map(|(queued, _)| queued.request.approximate_bytes()).sum();
        let bytes: usize = records.iter().map(JournalRecord::size).sum();
        group.next_append = self.rewrite_limit.charge(bytes.saturating_sub(received), self.now);
        let classic = |value| JournalChange::Group { group: Arc::clone(&id), value };
        let mut changes = Vec::from_iter(self.values.contains_key(&id).then(|| classic(None)));
        changes.extend(records.into_iter().map(JournalChange::ConsumerGroup));
        if let Successor::Classic(value) = &batch.successor {
            changes.push(classic(Some(encode_group_value(value))));
        }
        self.append(changes, Completion::ConsumerGroup(id));
    }

    /// Handles the outcome of the group's batch.
    pub(super) fn complete_batch(&mut self, id: &Arc<str>, error: Option<GroupError>) {
        let mut group = self.take_consumer_group(id).expect("a group stays until its batch has an outcome");
        let batch = group.in_flight.take().expect("the batch is in flight");
        let has_ended = if let Some(error) = error {
            for (queued, _) in batch.replies {
                group.keep_leave(&queued.request);
                self.reply(queued.token, queued.request.error_response(error));
            }
            group.next_append = group.next_append.max(MonotonicTime(self.now.0.saturating_add(FAILURE_BACKOFF_MS)));
            group.departures.extend(batch.departures);
            group.discard_batch();
            !group.is_stored
        } else {
            let before = group.committed.clone();
            group.commit(batch.snapshot);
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
                self.respond(&mut group, &queued, response);
            }
            !matches!(batch.successor, Successor::Consumer)
        };
        if has_ended { self.end_consumer_group(*group) } else { self.continue_consumer_group(group) }
    }

    /// Continues with the classic group of the journal, if there is one.
    fn end_consumer_group(&mut self, group: ConsumerGroup) {
        self.timers.cancel(&Timer::ConsumerGroup(Arc::clone(&group.id)));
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
    fn respond(&mut self, group: &mut ConsumerGroup, queued: &QueuedRequest, mut response: GroupResponse) {
        let rebalance = |member: &Arc<str>| Timer::Rebalance(Arc::clone(&group.id), Arc::clone(member));
        match (&queued.request, &mut response) {
            (GroupRequest::ConsumerHeartbeat(request), GroupResponse::ConsumerHeartbeat(Ok(response)))
                if request.member_epoch >= 0 =>
            {
                let context = self.context(&group.id);
                response.heartbeat_interval_ms = context.heartbeat_interval_ms(group.is_rebalancing());
                let job = group.refresh_regex(request, &context);
                self.effects.extend(job.map(GroupEffect::Act));
                self.renew_member_session(group, &request.member_id);
            }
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

    fn update_member_timers(&mut self, group: &ConsumerGroup, id: &Arc<str>) {
        if group.committed.member(id).is_none() {
            return self.cancel_member_timers(group, id);
        }
        self.renew_member_session(group, id);
        if group.committed.current(id).state == MemberState::Unrevoked {
            self.start_rebalance_timer(group, id);
        }
    }

    fn renew_member_session(&mut self, group: &ConsumerGroup, id: &Arc<str>) {
        if let Some(member) = group.committed.member(id) {
            let timeout_ms = self.context(&group.id).session_timeout_ms(member);
            self.schedule(Timer::Session(Arc::clone(&group.id), Arc::clone(id)), timeout_ms.into());
        }
    }

    /// Does not restart a running timer.
    fn start_rebalance_timer(&mut self, group: &ConsumerGroup, id: &Arc<str>) {
        let timer = Timer::Rebalance(Arc::clone(&group.id), Arc::clone(id));
        if let Some(member) = group.committed.member(id).filter(|_| !self.timers.is_scheduled(&timer)) {
            self.schedule(timer, member.rebalance_timeout_ms.into());
        }
    }

    fn cancel_member_timers(&mut self, group: &ConsumerGroup, id: &Arc<str>) {
        for timer in [Timer::Session, Timer::Rebalance] {
            self.timers.cancel(&timer(Arc::clone(&group.id), Arc::clone(id)));
        }
    }

    /// Removes a member with the next batch. `timer` is the kind of timer that has expired.
    pub(super) fn expire_member(&mut self, group_id: &str, id: Arc<str>, timer: fn(Arc<str>, Arc<str>) -> Timer) {
        self.with_consumer_group(group_id, |this, group| {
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
