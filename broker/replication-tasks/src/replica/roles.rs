// SPDX-License-Identifier: Apache-2.0
//! The operations of a replica as leader and as follower: applying role changes from the metadata, running a follower's
//! steps, and handling fetches from followers. Must not send requests.
use std::ops::Range;
use std::sync::{Arc, Weak};

use odradek_log::LogError;
use odradek_model::{BrokerId, LeaderEpoch, Offset, TopicSettings};
use odradek_partition::{
    DeleteOutcome, FetchPlan, FollowError, FollowerFetch, FollowerFetchError, FollowerFetchOutcome, FollowerJob,
    FollowerStep, Followership, IsrChange, IsrChangeOutcome, LeaderFetchResponse, LeaderOffsets, LeadershipError,
    OffsetsPlan, PartitionView, ReadError, ReadQuorum, RefusedTruncation, RoleChange, WaitError, WaitToken, Waiting,
};
use odradek_platform::simulation;
use odradek_replication::{LeadershipCheck, Watcher};
use tokio::sync::{Notify, oneshot};

use super::{Replica, RequestWait, Waiter};
use crate::events::{self, ReplicaEvent};

/// The records that a consumer may read.
#[derive(Debug, Clone)]
pub enum ConsumerView {
    /// The consumer may read from this view.
    Read(PartitionView),
    /// The consumer has read records that this log does not have. This is the largest epoch of the log at or below
    /// the consumer's, and its end offset.
    Diverging { epoch: LeaderEpoch, end_offset: Offset },
}

/// A leader's response to a fetch of this replica.
#[derive(Debug)]
pub enum StartedResponse {
    /// It has the log, if it changes that.
    Started {
        /// Whether the replica was waiting for it.
        is_current: bool,
        /// The change.
        job: Result<Option<FollowerJob>, FollowError>,
    },
    /// Another job has the log.
    Waiting(LeaderFetchResponse),
}

impl StartedResponse {
    /// Whether it waits for another job, or does more than append to an open file.
    pub fn may_block(&self) -> bool {
        match self {
            Self::Started { job, .. } => matches!(job, Ok(Some(job)) if job.may_block()),
            Self::Waiting(_) => true,
        }
    }
}

/// Lists the changes of a replica for a follower's session until it is dropped. Does not keep the replica alive.
#[derive(Debug)]
pub struct ReplicaWatch {
    replica: Weak<Replica>,
    watcher: Watcher,
}

impl ReplicaWatch {
    /// False also for a replica of the same partition that was opened later.
    pub fn is_of(&self, replica: &Arc<Replica>) -> bool {
        std::ptr::eq(self.replica.as_ptr(), Arc::as_ptr(replica))
    }
}

impl Drop for ReplicaWatch {
    fn drop(&mut self) {
        if let Some(replica) = self.replica.upgrade() {
            replica.watchers.remove(&mut replica.lock().without_worklists(), &self.watcher);
        }
    }
}

/// Records that this leader has deleted, and maybe not yet its followers.
#[derive(Debug)]
pub struct PendingDeletion {
    /// Smallest log start offset of the live replicas when the leader had deleted its records.
    pub low_watermark: Offset,
    outcome: oneshot::Receiver<DeleteOutcome>,
    _wait: RequestWait,
}

impl PendingDeletion {
    /// Waits until the live followers have deleted the records too.
    pub async fn outcome(&mut self) -> DeleteOutcome {
        // A panic has closed the replica.
        (&mut self.outcome).await.unwrap_or(DeleteOutcome::NotLeader)
    }
}

impl Replica {
    /// Applies a role change from the metadata, with the settings of the same image. Blocks.
    ///
    /// # Errors
    /// Fails if the new leader epoch cannot be assigned in the log. The replica does not lead then, and the same role
    /// change has to be applied again later.
    pub fn change_role(
        self: &Arc<Self>,
        role_change: RoleChange,
        settings: &Arc<TopicSettings>,
    ) -> Result<(), LogError> {
        let now = self.context.clock.monotonic();
        let becomes_leader = matches!(role_change, RoleChange::Leader(_));
        let changed = (self.settings() != *settings).then_some(settings);
        let starting = self.lock().epoch_to_store(&role_change);
        // Only these changes have to wait for an append in progress.
        let mut partition = if starting.is_some() || changed.is_some() { self.lock_with_log() } else { self.lock() };
        if let Some(leadership) = starting
            && let Some(mut job) = partition.start_storing_epoch(leadership)
        {
            drop(partition);
            // After an error the role change tries again, and reports it.
            let stored = self.run_job(|| job.store_epoch(leadership));
            partition = self.lock();
            if stored.is_some() {
                partition.complete_maintenance(job);
            }
        }
        if let Some(settings) = changed {
            *self.settings.write() = Arc::clone(settings);
        }
        let isr_before = partition.leadership().map(|led| led.in_sync.clone());
        let changed = changed.map(|settings| simulation::adjusted(TopicSettings::clone(settings)));
        partition.set_time_of_day(self.context.clock.now_ms());
        let (effects, outcome) = partition.change_role(role_change, changed.as_ref(), now);
        if let Some((before, led)) = isr_before.zip(partition.leadership()) {
            let has_other = |isr: &[BrokerId], than: &[BrokerId]| isr.iter().any(|broker| !than.contains(broker));
            self.context.metrics.isr_shrinks.inc_by(has_other(&before, &led.in_sync).into());
            self.context.metrics.isr_expands.inc_by(has_other(&led.in_sync, &before).into());
        }
        self.release(partition);
        if becomes_leader {
            self.begin_leadership(effects);
        } else {
            self.execute(effects);
        }
        outcome
    }

    /// Checks the ISR of a leader for followers that lag.
    pub fn tick(self: &Arc<Self>) {
        let mut partition = self.lock();
        if partition.needs_tick() {
            // As a change, this lists the replica for the next tick.
            let effects = partition.tick(self.context.clock.monotonic());
            drop(partition);
            self.execute(effects);
        } else {
            // This may be the last visit for a long time.
            self.waiters().shrink_to_fit();
        }
    }

    /// Reports changed registrations of brokers to a leader.
    pub fn brokers_changed(self: &Arc<Self>) {
        let effects = self.lock().handle_broker_changes(self.context.clock.monotonic());
        self.execute(effects);
    }

    /// Whether this replica is the leader.
    pub fn is_leader(&self) -> bool {
        self.lock().leadership().is_some()
    }

    /// Whether this replica leads a partition that has further replicas.
    pub fn has_followers(&self) -> bool {
        self.lock().leadership().is_some_and(|leadership| leadership.replicas.len() > 1)
    }

    /// The leader that this replica follows, if any.
    pub fn following(&self) -> Option<Followership> {
        self.lock().following()
    }

    /// The highest leader epoch in which this replica led or followed since the start of this broker, if any.
    pub fn known_leader_epoch(&self) -> Option<LeaderEpoch> {
        Some(self.lock().leader_epoch()).filter(|epoch| *epoch >= 0)
    }

    /// The replicas that have to confirm this leader before a read; see
    /// [`odradek_partition::Partition::read_quorum`].
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn read_quorum(&self, leader_epoch: LeaderEpoch) -> Result<ReadQuorum, LeadershipError> {
        self.lock().read_quorum(Some(leader_epoch))
    }

    /// The read barrier: checks that this replica leads in `leader_epoch` and that no later epoch has committed
    /// anything. `None` if that is certain without other replicas, else a receiver of the outcome.
    pub fn confirm_leadership(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
    ) -> Option<oneshot::Receiver<LeadershipCheck>> {
        match self.read_quorum(leader_epoch) {
            Ok(quorum) if quorum.is_met(|_| false) => None,
            Ok(_) | Err(_) => Some(self.ask_followers(leader_epoch)),
        }
    }

    /// As [`Self::confirm_leadership`], but a follower has to confirm even if no other leader could commit records.
    pub fn ask_followers(&self, leader_epoch: LeaderEpoch) -> oneshot::Receiver<LeadershipCheck> {
        Arc::clone(&self.context.replicator).confirm_leadership(self.key(), leader_epoch)
    }

    // === as a follower ===

    /// The next request to the leader; see [`odradek_partition::Partition::next_step`].
    pub fn next_step(&self) -> FollowerStep {
        let mut partition = self.lock();
        if self.fetch_epochs.admit(partition.leader_epoch()) { partition.next_step() } else { FollowerStep::Nothing }
    }

    /// Takes the log for the leader's response to a fetch, if no other job has it. Until
    /// [`Self::finish_fetch_response`] the replica needs no further request, however long the response waits for a
    /// thread.
    pub fn start_fetch_response(&self, plan: &FetchPlan, response: LeaderFetchResponse) -> StartedResponse {
        let mut partition = self.lock();
        if partition.is_log_taken() {
            return StartedResponse::Waiting(response);
        }
        let is_current = partition.is_awaiting(plan);
        StartedResponse::Started { is_current, job: partition.start_fetch_response(plan, response) }
    }

    /// Applies the response. Returns false if it is stale, since the replica needs another request by now. May block:
    /// it appends records or truncates the log.
    ///
    /// # Errors
    /// Fails if the response is invalid or contains corrupt records, if following it would discard committed records,
    /// or if the log cannot be written.
    pub fn finish_fetch_response(
        self: &Arc<Self>,
        plan: &FetchPlan,
        started: StartedResponse,
    ) -> Result<bool, FollowError> {
        let (is_current, job) = match started {
            StartedResponse::Started { is_current, job } => (is_current, job),
            StartedResponse::Waiting(response) => {
                // A stale response must not wait: the job that has the log may queue for this thread.
                let mut partition =
                    self.lock_after(|partition| partition.is_log_taken() && partition.is_awaiting(plan));
                let started = (partition.is_awaiting(plan), partition.start_fetch_response(plan, response));
                self.release(partition);
                started
            }
        };
        let diverges = matches!(&job, Ok(Some(job)) if job.follows_divergence());
        self.run_response(job).inspect_err(|error| {
            if diverges && matches!(error, FollowError::Storage(_)) {
                self.fetch_epochs.discount(plan.leader_epoch);
            }
            if matches!(error, FollowError::Corrupt { .. }) {
                self.context.replicator.report_corrupt_batch(self.key(), plan.leader, self.log_end());
            }
        })?;
        Ok(is_current)
    }

    /// Applies the leader's response to ListOffsets. May block.
    ///
    /// # Errors
    /// Fails if the offsets are inconsistent, if following them would discard committed records, or if the log cannot
    /// be truncated.
    pub fn handle_offsets_response(
        self: &Arc<Self>,
        plan: &OffsetsPlan,
        leader: LeaderOffsets,
    ) -> Result<(), FollowError> {
        let mut partition =
            self.lock_after(|partition| partition.is_log_taken() && partition.is_awaiting_offsets(plan));
        let job = partition.start_offsets_response(plan, leader);
        self.release(partition);
        self.run_response(job)
    }

    /// The committed records that this follower keeps although its leader has told it to truncate them. Takes the partition's
    /// lock only if there are such records.
    pub fn refused_truncation(&self) -> Option<RefusedTruncation> {
        self.status().refuses_truncation.then(|| self.lock().refused_truncation().cloned()).flatten()
    }

    /// See [`odradek_partition::Partition::confirmed_epoch`].
    pub(crate) fn confirmed_epoch(&self) -> Option<LeaderEpoch> {
        self.lock().confirmed_epoch()
    }

    /// Applies a response to the log without the partition's lock.
    pub(super) fn run_response(
        self: &Arc<Self>,
        job: Result<Option<FollowerJob>, FollowError>,
    ) -> Result<(), FollowError> {
        let Some(job) = job? else { return Ok(()) };
        let Some(completed) = self.run_append(|| job.run(self.context.clock.now_ms())) else { return Ok(()) };
        let mut partition = self.lock();
        let (effects, result) = partition.complete_response(completed);
        self.release(partition);
        self.execute(effects);
        if let Err(FollowError::Storage(LogError::Disk(error))) = &result {
            self.reader.suspect_file(error);
        }
        result
    }

    // === as a leader ===

    /// Validates a follower's fetch when it arrives, and records the follower's progress.
    ///
    /// # Errors
    /// Fails if this replica does not lead in the fetch's leader epoch, the sender is not a follower or has a stale
    /// broker epoch, or the fetch offset is out of range.
    pub fn follower_fetch(self: &Arc<Self>, fetch: &FollowerFetch) -> Result<FollowerFetchOutcome, FollowerFetchError> {
        let mut partition = self.lock();
        let high_watermark_before = partition.high_watermark();
        let (fetched, effects) = partition.follower_fetch(fetch, self.context.clock.monotonic())?;
        drop(partition);
        if let FollowerFetchOutcome::Read(_) = fetched {
            let (key, fetch) = (self.key(), *fetch);
            events::report(|| {
                [ReplicaEvent::FetchAccepted { key, fetch, high_watermark_before, effects: effects.clone() }]
            });
        }
        self.execute(effects);
        Ok(fetched)
    }

    /// Validates a follower's fetch again, after a wait.
    ///
    /// # Errors
    /// Fails if this replica does not lead in the fetch's leader epoch, the sender is not a follower or has a stale
    /// broker epoch, or the fetch offset is out of range.
    pub fn follower_view(&self, fetch: &FollowerFetch) -> Result<FollowerFetchOutcome, FollowerFetchError> {
        self.lock().follower_view(fetch)
    }

    /// Whether a follower's fetches are throttled: it is listed in `leader.replication.throttled.replicas` and not in
    /// the ISR.
    pub fn is_throttled_for(&self, leader: BrokerId, follower: BrokerId) -> bool {
        self.settings().leader_throttled.contains(self.index, leader)
            && self.lock().leadership().is_some_and(|led| !led.in_sync.contains(&follower))
    }

    /// Adds the watcher's slot to the list of a follower's session with each later change of this replica.
    pub fn watch(self: &Arc<Self>, watcher: Watcher) -> ReplicaWatch {
        self.watchers.add(&self.lock(), watcher.clone());
        ReplicaWatch { replica: Arc::downgrade(self), watcher }
    }

    /// Notifies `notify` when there are more records for a follower, a deletion waits for it, or this replica is no longer the
    /// leader. `None` if that is the case already.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests of this kind already wait for the partition.
    pub fn wait_follower_fetch(
        self: &Arc<Self>,
        notify: &Arc<Notify>,
        follower_log: Range<Offset>,
        seen_end: Offset,
    ) -> Result<Option<RequestWait>, WaitError> {
        let wait = self.insert_waiter(Waiter::Fetch(Arc::clone(notify)));
        match self.lock().wait_follower_fetch(wait.token, follower_log, seen_end) {
            Ok(Waiting::Registered) => Ok(Some(wait)),
            Ok(Waiting::Ready) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The controller's response to an ISR change.
    pub fn handle_isr_outcome(self: &Arc<Self>, change: &IsrChange, outcome: IsrChangeOutcome) {
        let effects = self.lock().handle_isr_outcome(change, outcome);
        self.execute(effects);
    }

    /// Prepares the wait for a deletion that is going to use the returned token. The low watermark is not known yet.
    pub(crate) fn expect_deletion(self: &Arc<Self>) -> (WaitToken, PendingDeletion) {
        let (sender, outcome) = oneshot::channel();
        let wait = self.insert_waiter(Waiter::Deletion(sender));
        (wait.token, PendingDeletion { low_watermark: -1, outcome, _wait: wait })
    }

    // === for consumers ===

    /// The records that a consumer may read after it has read up to `offset`, with `last_epoch` as the epoch of its
    /// last record. With `may_follow` also from a follower (KIP-392).
    ///
    /// # Errors
    /// Fails if this replica's role or leader epoch does not allow the read. With `last_epoch`, also fails if that
    /// epoch is unknown or `offset` is below the log start.
    pub fn consumer_view(
        &self,
        requested_epoch: Option<LeaderEpoch>,
        may_follow: bool,
        offset: Offset,
        last_epoch: Option<LeaderEpoch>,
    ) -> Result<ConsumerView, ReadError> {
        let partition = self.lock();
        let view =
            if may_follow { partition.replica_view(requested_epoch)? } else { partition.view(requested_epoch)? };
        let diverging = last_epoch.map(|epoch| partition.diverging(offset, epoch)).transpose()?.flatten();
        Ok(match diverging {
            Some((epoch, end_offset)) => ConsumerView::Diverging { epoch, end_offset },
            None => ConsumerView::Read(view),
        })
    }

    /// The replica that a consumer in a rack should read from instead; see
    /// [`odradek_partition::Partition::preferred_read_replica`].
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn preferred_read_replica<'a>(
        &self,
        rack: &str,
        offset: Offset,
        requested_epoch: Option<LeaderEpoch>,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
    ) -> Result<Option<BrokerId>, LeadershipError> {
        self.lock().preferred_read_replica(rack, offset, requested_epoch, rack_of)
    }
}
