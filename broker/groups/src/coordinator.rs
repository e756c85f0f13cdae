// SPDX-License-Identifier: Apache-2.0
//! The coordinator of all groups that are stored in one partition of `__consumer_offsets`, the coordinator's log.
//!
//! The coordinator makes its decisions on the newest state, whether or not that state is committed. If a response
//! depends on an append, it is held back until the append is committed. OffsetFetch reads only committed offsets, and
//! the end of a transaction takes effect only once it is committed. When an append fails, only that append is reverted.
//! This is enough because members and generations live in memory, and the log stores only whole generations.
//!
//! Modern groups (consumer, streams and share groups) work differently. Each of their records builds on the previous
//! one, so their state changes only when a batch is committed.

mod accounts;
mod commit;
mod copied_offsets;
mod deletion;
mod describing;
mod expiry;
mod group_record;
mod join;
mod journal_change;
mod journalling;
mod member;
mod memory;
mod modern_groups;
mod modern_heartbeat;
mod offset_value;
#[cfg(any(test, feature = "planted-bugs"))]
mod planted;
mod rebalance;
mod restore;
mod statistics;
mod tombstones;
mod transactions;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use accounts::{Accounts, is_rejection};
pub use describing::{GroupDescription, GroupSummary, MemberDescription};
use expiry::Cleanups;
use journalling::InFlightAppend;
pub use modern_heartbeat::MAX_SHARE_GROUP_ID_BYTES;
use odradek_coordinator::{
    AppendError, AppendToken, BytesInFlight, ClusterMetadata, CoordinatorMachine, Effect, JournalValue, MemoryUsage,
    RequestToken, RewriteLimit, StateMemory, Timers,
};
use odradek_model::{Account, MonotonicTime, OFFSETS_TOPIC, ProducerId, Timestamp};
use offset_value::OffsetValue;
pub use statistics::{CommittedTopic, GroupSize};
use tracing::debug;
use waiting::WaitingRequest;

use crate::classic::ClassicGroup;
use crate::group::{Group, match_group};
use crate::job::Job;
use crate::messages::{
    DeleteGroup, GroupRequest, GroupResponse, Heartbeat, LeaveGroup, SyncGroup, join_error, sync_error,
};
use crate::planted::Planted;
use crate::records::RecordKey;
use crate::status::ClassicState;
use crate::topic_changes::TopicChanges;
use crate::{GroupError, GroupSettings, RecordError};

/// An action that the coordinator wants.
pub type GroupEffect = Effect<GroupResponse, Job>;

/// The coordinator's lifecycle (`CoordinatorRuntime.CoordinatorState`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Loading,
    Active,
    Unloaded,
}

/// A timer, named by what happens at its deadline.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Timer {
    /// Complete the join phase of the group.
    Join(Arc<str>),
    /// Remove the members of the group that have not sent a SyncGroup.
    Sync(Arc<str>),
    /// Remove the member from the group: its session expired.
    Session(Arc<str>, Arc<str>),
    /// Remove the member from the modern group: it has not revoked its partitions, joined or synced in time.
    Rebalance(Arc<str>, Arc<str>),
    /// Append the next batch of the modern group, or fail its overdue requests.
    ModernGroup(Arc<str>),
    /// Delete expired offsets.
    Expiry,
    /// Repeat the deletions of a failed append.
    CleanupRetry,
    /// Append the record of the group, which the limit of rewrites has delayed.
    Rewrite(Arc<str>),
    /// Fail the requests that wait for the record of the group.
    Record(Arc<str>),
    /// End the wait of the oldest request that waits for appends.
    Waiting,
    /// Measure the memory of the state.
    Measurement,
}

/// Offsets of a group by topic and partition.
type TopicOffsetValues = BTreeMap<Arc<str>, BTreeMap<i32, OffsetValue>>;

/// The groups of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct GroupCoordinator {
    settings: GroupSettings,
    phase: Phase,
    /// The time of the current call, for timers.
    now: MonotonicTime,
    /// The time of day of the current call, for timestamps in records and the retention of offsets.
    wall_ms: Timestamp,
    /// `None` until the journal is loaded.
    metadata: Option<Arc<dyn ClusterMetadata>>,
    topic_changes: TopicChanges,
    /// Each group that has members, a record or a committed offset.
    groups: BTreeMap<Arc<str>, Group>,
    /// The encoded record of each classic group.
    values: BTreeMap<Arc<str>, JournalValue<bytes::Bytes>>,
    offsets: BTreeMap<Arc<str>, TopicOffsetValues>,
    /// The keys of the committed records in each open transaction, without its end. A key stays if a tombstone deletes its
    /// offset. Bounded: the caller accepts offsets only for open transactions, which the transaction coordinator ends after
    /// `transaction.max.timeout.ms`, and each has at most one offset per partition of a group.
    transactions: BTreeMap<ProducerId, BTreeSet<RecordKey>>,
    timers: Timers<Timer>,
    /// Also counts the records of the loaded journal, so that tokens and records have one order.
    next_append: AppendToken,
    /// Bounded by `bytes_in_flight`. Beyond it only a group that becomes empty appends, once.
    in_flight: BTreeMap<AppendToken, InFlightAppend>,
    bytes_in_flight: BytesInFlight,
    rewrite_limit: RewriteLimit,
    memory: StateMemory,
    accounts: Accounts,
    /// The groups whose record waits for an append in flight, each once.
    queued_groups: VecDeque<Arc<str>>,
    /// In the order of their appends and deadlines. Bounded by the requests that arrive within their timeout.
    waiting: VecDeque<WaitingRequest>,
    cleanups: Cleanups,
    effects: Vec<GroupEffect>,
    /// See [`Self::rebalances`].
    rebalances: u64,
    planted: Planted,
}

impl CoordinatorMachine for GroupCoordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Settings = GroupSettings;
    type Request = GroupRequest;
    type Response = GroupResponse;
    type Action = Job;
    type RecordError = RecordError;

    fn new(settings: GroupSettings) -> Self {
        Self {
            memory: StateMemory::new(settings.memory.clone(), Self::TOPIC),
            settings,
            phase: Phase::Loading,
            now: MonotonicTime(0),
            wall_ms: 0,
            metadata: None,
            topic_changes: TopicChanges::default(),
            groups: BTreeMap::new(),
            values: BTreeMap::new(),
            offsets: BTreeMap::new(),
            transactions: BTreeMap::new(),
            timers: Timers::default(),
            next_append: AppendToken(0),
            in_flight: BTreeMap::new(),
            bytes_in_flight: BytesInFlight::default(),
            rewrite_limit: RewriteLimit::default(),
            accounts: Accounts::default(),
            queued_groups: VecDeque::new(),
            waiting: VecDeque::new(),
            cleanups: Cleanups::default(),
            effects: Vec::new(),
            rebalances: 0,
            planted: Planted::default(),
        }
    }

    fn replay(&mut self, producer: Option<ProducerId>, key: &[u8], value: Option<&[u8]>) -> Result<(), RecordError> {
        self.replay_record(producer, key, value)
    }

    fn replay_marker(&mut self, producer: ProducerId, is_commit: bool) {
        self.apply_marker(producer, is_commit);
    }

    fn loaded(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        self.restore_groups();
        self.measure_memory();
        self.take_effects()
    }

    fn set_metadata(
        &mut self,
        metadata: Arc<dyn ClusterMetadata>,
        changed_topics: Option<&[Arc<str>]>,
    ) -> Vec<GroupEffect> {
        if self.phase == Phase::Active {
            self.topic_changes.add(changed_topics);
            if self.metadata.replace(Arc::clone(&metadata)).is_none() {
                self.start_modern_groups();
                self.delete_offsets_of_missing_topics(&*metadata);
            } else if let Some(names) = changed_topics {
                self.extend_share_groups(
                    &names.iter().map(Arc::as_ref).filter(|name| metadata.topic(name).is_some()).collect(),
                );
            }
        }
        self.take_effects()
    }

    fn is_serving(&self) -> bool {
        self.check_serving().is_ok()
    }

    fn handle_for(
        &mut self,
        account: &Account,
        token: RequestToken,
        request: GroupRequest,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        let refusal = match self.phase {
            Phase::Active => None,
            Phase::Loading => Some(GroupError::CoordinatorLoadInProgress),
            Phase::Unloaded => Some(GroupError::NotCoordinator),
        };
        match (refusal, request) {
            // As in Kafka, heartbeats succeed while the coordinator loads, so members do not rejoin.
            (Some(GroupError::CoordinatorLoadInProgress), GroupRequest::Heartbeat(_)) => {
                self.reply(token, GroupResponse::Heartbeat(None));
            }
            // Java's consumer fails if a SyncGroup is answered with the error of a coordinator that loads.
            (Some(GroupError::CoordinatorLoadInProgress), request @ GroupRequest::Sync(_)) => {
                self.reply(token, request.error_response(GroupError::RebalanceInProgress));
            }
            (Some(error), request) => self.reply(token, request.error_response(error)),
            (None, request) => {
                self.accounts.begin_request(token, account);
                self.serve(token, request);
                self.plan_measurement();
            }
        }
        self.take_effects()
    }

    fn appended(
        &mut self,
        token: AppendToken,
        outcome: Result<(), AppendError>,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        self.complete_append(token, outcome);
        if self.phase == Phase::Active {
            self.plan_measurement();
        }
        self.take_effects()
    }

    fn next_deadline(&self) -> Option<MonotonicTime> {
        self.timers.next()
    }

    fn tick(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Vec<GroupEffect> {
        (self.now, self.wall_ms) = (now, wall_ms);
        if self.phase == Phase::Active {
            while let Some(timer) = self.timers.pop_due(now) {
                if timer != Timer::Measurement {
                    self.plan_measurement();
                }
                match timer {
                    Timer::Join(group) => self.handle_join_timeout(&group),
                    Timer::Sync(group) => self.handle_sync_timeout(&group),
                    Timer::Session(group, member) if self.is_modern_group(&group) => {
                        self.expire_member(&group, member, Timer::Session);
                    }
                    Timer::Session(group, member) => self.handle_session_timeout(&group, &member),
                    Timer::Rebalance(group, member) => self.expire_member(&group, member, Timer::Rebalance),
                    Timer::ModernGroup(group) => self.wake_modern_group(&group),
                    Timer::Expiry => self.expire_offsets(),
                    Timer::CleanupRetry => self.retry_cleanups(),
                    Timer::Rewrite(group) => _ = self.with_classic_group(&group, Self::store_group),
                    Timer::Record(group) => _ = self.with_classic_group(&group, Self::handle_record_timeout),
                    Timer::Waiting => self.handle_waiting_timeout(),
                    Timer::Measurement => self.measure_memory(),
                }
            }
        }
        self.take_effects()
    }

    fn unload(&mut self) -> Vec<GroupEffect> {
        let error = GroupError::NotCoordinator;
        for (_, in_flight) in std::mem::take(&mut self.in_flight) {
            if let Some((token, response)) = in_flight.into_error_response(error) {
                self.reply(token, response);
            }
        }
        for waiting in std::mem::take(&mut self.waiting) {
            self.reply(waiting.token, waiting.request.error_response(error));
        }
        for group in std::mem::take(&mut self.groups).into_values() {
            let responses = match_group!(group, {
                Classic(mut group) => fail_waiting_requests(&mut group, error),
                Modern(group) => {
                    group.waiting_requests().map(|queued| (queued.token, queued.request.error_response(error))).collect()
                },
            });
            for (token, response) in responses {
                self.reply(token, response);
            }
        }
        self.phase = Phase::Unloaded;
        self.metadata = None;
        self.timers.clear();
        self.values.clear();
        self.offsets.clear();
        self.transactions.clear();
        self.queued_groups.clear();
        self.cleanups = Cleanups::default();
        self.accounts = Accounts::default();
        self.memory.set_measured(MemoryUsage::default());
        self.take_effects()
    }
}

impl GroupCoordinator {
    fn serve(&mut self, token: RequestToken, request: GroupRequest) {
        let assigned = self.accounts.assign(token, &request, &self.groups);
        self.dispatch(token, request);
        let Some((id, previous)) = assigned else { return };
        let is_rejected = self.effects.iter().any(|effect| match effect {
            GroupEffect::Reply { token: to, response } => *to == token && is_rejection(response),
            _ => false,
        });
        // A rejected request must leave nothing behind.
        if is_rejected || !self.groups.contains_key(&id) {
            self.accounts.set(&id, previous);
        } else if previous.is_common() {
            self.store_modern_account(&id);
        }
    }

    fn dispatch(&mut self, token: RequestToken, request: GroupRequest) {
        match request {
            // A join can lead to a record of any group that is or becomes empty.
            GroupRequest::Join(_) | GroupRequest::EndTransaction(_) if !self.bytes_in_flight.admits(0) => {
                self.reply(token, request.error_response(GroupError::JournalBusy));
            }
            GroupRequest::Sync(SyncGroup { ref group_id, .. })
            | GroupRequest::Heartbeat(Heartbeat { ref group_id, .. })
            | GroupRequest::Leave(LeaveGroup { ref group_id, .. })
            | GroupRequest::DeleteGroup(DeleteGroup { ref group_id })
                if self.is_modern_group(group_id) =>
            {
                self.submit_to_modern_group(&Arc::clone(group_id), token, request);
            }
            GroupRequest::ConsumerHeartbeat(request) => self.consumer_heartbeat(token, request),
            GroupRequest::StreamsHeartbeat(request) => self.streams_heartbeat(token, request),
            GroupRequest::ShareHeartbeat(request) => self.share_heartbeat(token, request),
            GroupRequest::ShareOffsets(request) => self.change_share_offsets(token, request),
            GroupRequest::Join(request) => self.join(token, request),
            GroupRequest::Sync(request) => self.sync(token, request),
            GroupRequest::Heartbeat(request) => self.heartbeat(token, &request),
            GroupRequest::Leave(request) => self.leave(token, request),
            GroupRequest::Commit(request) => self.commit(token, &request),
            GroupRequest::CommitInTransaction(request) => self.commit_in_transaction(token, &request),
            GroupRequest::EndTransaction(marker) => self.end_transaction(token, marker),
            GroupRequest::Fetch(request) => self.fetch(token, request),
            GroupRequest::DeleteGroup(request) => self.delete_group(token, &request),
            GroupRequest::DeleteOffsets(request) => self.delete_offsets(token, &request),
            GroupRequest::CopyOffsets(request) => self.copy_offsets(token, &request),
            GroupRequest::LowerOffsets(_) => self.lower_restored_offsets(token),
        }
    }

    fn reply(&mut self, token: RequestToken, response: GroupResponse) {
        self.accounts.end_request(token);
        self.effects.push(GroupEffect::Reply { token, response });
    }

    fn take_effects(&mut self) -> Vec<GroupEffect> {
        std::mem::take(&mut self.effects)
    }

    /// Calls `f` with the coordinator and the group; `None` if there is no such classic group.
    fn with_classic_group<R>(&mut self, id: &str, f: impl FnOnce(&mut Self, &mut ClassicGroup) -> R) -> Option<R> {
        let (key, mut group) = self.groups.remove_entry(id)?;
        let result = if let Group::Classic(group) = &mut group { Some(f(self, group)) } else { None };
        self.groups.insert(key, group);
        result
    }

    fn classic_group(&self, id: &str) -> Option<&ClassicGroup> {
        self.groups.get(id)?.as_classic()
    }

    /// Removes a group without members, record and offsets, committed or in flight.
    fn remove_group_if_unused(&mut self, id: &str) {
        let has_no_members = self.classic_group(id).is_some_and(|group| {
            group.state == ClassicState::Empty && group.members.is_empty() && group.pending_join.is_empty()
        });
        if has_no_members && !self.values.contains_key(id) && !self.offsets.contains_key(id) {
            debug!(group = id, "removed group without members, record and offsets");
            self.remove_group(id);
        }
    }

    fn remove_group(&mut self, id: &str) {
        if let Some((key, _)) = self.groups.remove_entry(id) {
            self.timers.cancel(&Timer::Join(Arc::clone(&key)));
            self.timers.cancel(&Timer::Sync(key));
        }
    }

    /// Starts or restarts the timer.
    fn schedule(&mut self, timer: Timer, after_ms: i64) {
        self.timers.schedule(timer, MonotonicTime(self.now.0.saturating_add(after_ms)));
    }

    fn schedule_session_timeout(&mut self, group: &ClassicGroup, member_id: &Arc<str>, timeout_ms: i64) {
        self.schedule(Timer::Session(Arc::clone(&group.id), Arc::clone(member_id)), timeout_ms);
    }

    /// Restarts the member's session timeout.
    fn renew_session(&mut self, group: &ClassicGroup, member_id: &str) {
        if let Some(member) = group.members.get(member_id) {
            let (id, timeout) = (Arc::clone(&member.id), i64::from(member.session_timeout_ms));
            self.schedule_session_timeout(group, &id, timeout);
        }
    }

    fn cancel_session_timeout(&mut self, group: &ClassicGroup, member_id: &str) {
        self.timers.cancel(&Timer::Session(Arc::clone(&group.id), Arc::from(member_id)));
    }
}

/// Error responses to all JoinGroup and SyncGroup requests that wait in the group.
fn fail_waiting_requests(group: &mut ClassicGroup, error: GroupError) -> Vec<(RequestToken, GroupResponse)> {
    let mut responses = Vec::new();
    for member in group.members.values_mut() {
        if let Some(token) = member.awaiting_join.take() {
            responses.push((token, GroupResponse::Join(join_error(error, &member.id))));
        }
        if let Some(token) = member.awaiting_sync.take() {
            responses.push((token, GroupResponse::Sync(sync_error(error))));
        }
    }
    responses
}

#[cfg(test)]
mod tests;
