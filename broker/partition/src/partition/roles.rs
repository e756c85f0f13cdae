// SPDX-License-Identifier: Apache-2.0
//! Changes the replica's role when the metadata requires it, and handles the passing of time. Must not implement the
//! behaviour of the roles themselves.

use odradek_log::LogError;
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, TopicPartition, TopicSettings};

use super::maintenance::start_epoch;
use super::{Elected, MaintenanceJob, Partition, PartitionEffect, ProduceOutcome, Role};
use crate::follower::{Follower, Followership};
use crate::leader::{IsrChange, IsrChangeOutcome, Leader, LeaderInput, Leadership};
use crate::planted::PlantedBug;

/// The role of a replica in new metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RoleChange {
    /// This replica leads.
    Leader(Leadership),
    /// Another replica leads.
    Follower(Followership),
    /// The partition has no leader.
    Leaderless,
}

impl Elected {
    fn new(leadership: Leadership) -> Self {
        Self { leadership, plans_restart: false, has_matching_batch: false, has_markers: false }
    }
}

impl Partition {
    /// Applies new metadata: the role, and the topic's settings if they have changed. While one of the two is
    /// applied and the other is not, the larger `min.insync.replicas` is in force. The effects have to be carried
    /// out even after an error.
    ///
    /// # Errors
    /// Fails if the new leader epoch could not be assigned. The replica does not lead, and the same role change has to
    /// be applied again later.
    pub fn change_role(
        &mut self,
        change: RoleChange,
        settings: Option<&TopicSettings>,
        now: MonotonicTime,
    ) -> (Vec<PartitionEffect>, Result<(), LogError>) {
        let (stricter, looser) = match settings {
            Some(new) if new.min_insync_replicas > self.settings.min_insync_replicas => (Some(new), None),
            looser => (None, looser),
        };
        let mut effects = stricter.map_or_default(|settings| self.update_settings(settings));
        let outcome = match change {
            RoleChange::Leader(leadership) => self.become_leader(leadership, now).map(|led| effects.extend(led)),
            RoleChange::Follower(following) => {
                effects.extend(self.become_follower(following, now));
                Ok(())
            }
            RoleChange::Leaderless => {
                effects.extend(self.become_leaderless());
                Ok(())
            }
        };
        if outcome.is_err() {
            effects.extend(self.become_leaderless());
        }
        effects.extend(looser.map_or_default(|settings| self.update_settings(settings)));
        (effects, outcome)
    }

    /// The leadership whose epoch this role change starts, if any. [`Self::change_role`] stores that epoch in the log; to keep
    /// that from blocking other calls, the caller may store it before with [`Self::start_storing_epoch`].
    pub fn epoch_to_store<'a>(&self, change: &'a RoleChange) -> Option<&'a Leadership> {
        let RoleChange::Leader(next @ Leadership { leader_epoch, partition_epoch, .. }) = change else { return None };
        let is_new = self.accepts_role() && (*leader_epoch, *partition_epoch) > self.epochs;
        let leads_on = self.leadership().is_some_and(|leadership| leadership.leader_epoch == *leader_epoch);
        (is_new && !leads_on).then_some(next)
    }

    /// Takes the log for [`MaintenanceJob::store_epoch`], like [`Self::start_maintenance`]. `None` if the replica has to
    /// [wait](Self::waits_to_lead): the epoch would confirm records that the bucket may have replaced.
    pub fn start_storing_epoch(&mut self, leadership: &Leadership) -> Option<MaintenanceJob> {
        self.may_lead(&Elected::new(leadership.clone())).then(|| self.start_maintenance()).flatten()
    }

    /// A restore ends with a new leader epoch, which brings the role that the replica has ignored until then.
    fn accepts_role(&self) -> bool {
        self.closed.is_none() && !self.is_restoring()
    }

    /// The leadership, if this replica leads.
    pub fn leadership(&self) -> Option<&Leadership> {
        self.leader_state().map(|leader| &leader.leadership)
    }

    /// The followed leader, if this replica is a follower.
    pub fn following(&self) -> Option<Followership> {
        match &self.role {
            Role::Follower(follower) => Some(follower.following),
            Role::Idle | Role::Elected(_) | Role::Leader(_) => None,
        }
    }

    /// Leader epoch of the last applied role change; -1 before the first.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.epochs.0
    }

    /// Becomes leader, or updates ISR and replicas in the same leader epoch. Ignores epochs that are not newer,
    /// since repeated metadata must not cancel a pending ISR change. Assigns the epoch and its start offset before
    /// it serves requests. The replica of a tiered partition may have to [wait](Self::waits_to_lead) instead.
    ///
    /// # Errors
    /// Fails if the log has failed, if its removal offset could not be stored, or if the ending of a mirror could not be
    /// appended. The replica does not lead; call [`Self::become_leaderless`] to wake the waiting requests.
    pub fn become_leader(
        &mut self,
        leadership: Leadership,
        now: MonotonicTime,
    ) -> Result<Vec<PartitionEffect>, LogError> {
        self.now = self.now.max(now);
        let epochs = (leadership.leader_epoch, leadership.partition_epoch);
        let again = epochs == self.epochs;
        let again = again && !self.planted.has(PlantedBug::RepeatedMetadataSettles);
        if !self.accepts_role() || epochs < self.epochs || again {
            return Ok(Vec::new());
        }
        if self.leadership().is_some_and(|led| led.leader_epoch == epochs.0) {
            return self.lead(leadership);
        }
        let elected = Elected::new(leadership);
        if self.may_lead(&elected) {
            if elected.leadership.input == LeaderInput::Producers && !self.needs_ending(&elected.leadership) {
                self.abort_transactions_with_lost_markers(epochs.0);
            }
            return self.lead(elected.leadership);
        }
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        tracing::warn!(
            %topic, partition, log_end = self.log.log_end_offset(), tiered_end = self.tiered_end(),
            "the elected replica lacks records or state of the tiered partition; it leads once its log is restored"
        );
        self.epochs = epochs;
        Ok(self.leave_role(Role::Elected(elected), ProduceOutcome::NotLeader))
    }

    /// Starts or updates the leadership of a replica whose log is fit for it.
    pub(super) fn lead(&mut self, leadership: Leadership) -> Result<Vec<PartitionEffect>, LogError> {
        let epochs = (leadership.leader_epoch, leadership.partition_epoch);
        let (mut effects, mut previous_request) = (Vec::new(), None);
        if epochs.0 != self.epochs.0 {
            effects.extend(self.end_hand_over(false));
        }
        match &mut self.role {
            Role::Leader(leader) if leader.leadership.leader_epoch == leadership.leader_epoch => {
                previous_request = leader.leadership.hand_over.take();
                leader.update(leadership, self.now);
            }
            role => {
                let before = std::mem::replace(role, Role::Idle);
                let start = self.log.log_end_offset();
                start_epoch(self.log.get(), &leadership)?;
                if self.needs_ending(&leadership) {
                    self.append_ending(leadership.leader_epoch)?;
                }
                let mut leader = Leader::new(self.local.id, leadership, start, self.now);
                if let Role::Leader(before) = before {
                    if self.planted.has(PlantedBug::ProgressKeptOverEpochs) {
                        leader.followers = before.followers;
                    }
                    self.role = Role::Leader(leader);
                    self.refuse_queue(ProduceOutcome::NotLeader, &mut effects);
                } else {
                    self.role = Role::Leader(leader);
                    effects = self.wake_all(ProduceOutcome::NotLeader);
                }
            }
        }
        if epochs.0 != self.epochs.0 || epochs.0 != self.confirmed_epoch {
            self.share_remote_offsets();
            // Only at the start of an epoch, when the log has been compared with the state. A later state may come from the
            // next leader, and say nothing about the records in this log.
            let committed = self.tiered_end().max(self.committed_by_removals()).min(self.log.log_end_offset());
            if committed > self.high_watermark {
                // Requests of an earlier epoch may wait for records that another leader has replaced.
                effects.extend(self.wake_all(ProduceOutcome::NotLeader));
                self.raise_high_watermark(committed, &mut effects);
            }
            self.transactions.start_epoch(self.log.get().open_transactions());
            let is_first = epochs.0 == 0 && self.log.log_end_offset() == 0;
            let is_first = is_first || self.planted.has(PlantedBug::OldLeadersRefusalsIgnored);
            self.refusals.start_epoch(!is_first, self.log.get(), self.now);
        }
        (self.epochs, self.confirmed_epoch, self.refused) = (epochs, epochs.0, None);
        if self.checkpoint_due {
            effects.push(PartitionEffect::Checkpoint);
        }
        self.follow_hand_over_request(previous_request.as_deref(), &mut effects);
        effects.extend(self.advance_high_watermark());
        Ok(effects)
    }

    /// Follows a leader, to be driven with [`Self::next_step`]. Ignores epochs that are not newer. The log is not
    /// truncated now: the leader's responses tell where it diverges.
    ///
    /// # Panics
    /// If the leader is this broker.
    pub fn become_follower(&mut self, following: Followership, now: MonotonicTime) -> Vec<PartitionEffect> {
        assert_ne!(following.leader, self.local.id, "a replica cannot follow itself");
        self.now = self.now.max(now);
        let epochs = (following.leader_epoch, following.partition_epoch);
        if !self.accepts_role() || epochs <= self.epochs {
            return Vec::new();
        }
        let same_epoch = following.leader_epoch == self.epochs.0;
        self.epochs = epochs;
        let ended = self.end_hand_over(true);
        match &mut self.role {
            Role::Follower(follower) if same_epoch => {
                follower.following = following;
                return Vec::new();
            }
            role => *role = Role::Follower(Follower::new(following)),
        }
        self.share_remote_offsets();
        #[cfg(any(test, feature = "planted-bugs"))]
        if self.planted.has(PlantedBug::TruncateToHighWatermark) {
            self.truncate_to_high_watermark();
        }
        let mut effects = self.wake_all(ProduceOutcome::NotLeader);
        effects.extend(ended);
        effects.extend(self.advance_high_watermark());
        effects
    }

    /// The partition has no leader. Wakes all waiting requests.
    pub fn become_leaderless(&mut self) -> Vec<PartitionEffect> {
        self.leave_role(Role::Idle, ProduceOutcome::NotLeader)
    }

    /// Takes a role that serves no requests, and wakes those that wait.
    fn leave_role(&mut self, next: Role, outcome: ProduceOutcome) -> Vec<PartitionEffect> {
        let ended = self.end_hand_over(true);
        self.role = next;
        let mut effects = self.wake_all(outcome);
        effects.extend(ended);
        effects
    }

    /// Closes the replica, because the topic was deleted or the broker stops. Wakes all waiting requests; later
    /// appends fail.
    pub fn close(&mut self) -> Vec<PartitionEffect> {
        self.close_with(self.closed.unwrap_or(ProduceOutcome::NotLeader))
    }

    /// Closes the replica after a panic, which may have left this state machine or the log inconsistent. It stays
    /// offline until a repair replaces its log, or the next start recovers it.
    pub fn fail(&mut self) -> Vec<PartitionEffect> {
        let TopicPartition { topic, partition } = &self.id.topic_partition;
        tracing::error!(%topic, partition, "panic in a partition; it is offline until it is repaired or the broker restarts");
        self.close_with(ProduceOutcome::StorageFailed)
    }

    /// Like [`Self::fail`], for a job that panicked and cannot return the log.
    pub fn lose_log(&mut self) -> Vec<PartitionEffect> {
        self.log.lose();
        self.fail()
    }

    /// Whether a panic or a failed log has closed the replica.
    pub fn is_offline(&self) -> bool {
        self.closed == Some(ProduceOutcome::StorageFailed)
    }

    pub(super) fn close_with(&mut self, outcome: ProduceOutcome) -> Vec<PartitionEffect> {
        self.closed = Some(outcome);
        if !self.planted.has(PlantedBug::ViewOutlivesReplica) {
            self.reader.close();
        }
        self.leave_role(Role::Idle, outcome)
    }

    /// Whether [`Self::tick`] may have an effect, now or later, without another change of the replica. A caller that leaves
    /// out a tick has to call [`Self::advance_time`] before the next change.
    pub fn needs_tick(&self) -> bool {
        let log_end = self.log.log_end_offset();
        let has_work = |leader: &Leader| {
            let lags = |member: &BrokerId| *member != self.local.id && self.follower_log_end(*member) != Some(log_end);
            self.high_watermark < log_end
                || leader.leadership.in_sync.iter().any(lags)
                || self.waits.has_deletions()
                || self.is_flush_due()
        };
        self.refusals.has_batches() || self.is_handing_over() || self.leader_state().is_some_and(has_work)
    }

    /// Sets the time for calls that bring none, and forgets refusals that have expired.
    pub fn advance_time(&mut self, now: MonotonicTime) {
        self.now = self.now.max(now);
        self.refusals.expire(self.log.present().as_deref(), self.now);
    }

    /// Proposes that lagging members leave the ISR, and raises the high watermark if lagging replicas outside of
    /// the ISR held it back. To be called every half of `replica.lag.time.max.ms`, and when a broker was fenced.
    pub fn tick(&mut self, now: MonotonicTime) -> Vec<PartitionEffect> {
        self.advance_time(now);
        // Also here, so that the simulation and the search of histories depend on the same decision as the broker.
        if !self.needs_tick() {
            return Vec::new();
        }
        let (now, log_end, lag) = (self.now, self.log.log_end_offset(), self.local.replica_lag_time_max_ms);
        let Role::Leader(leader) = &mut self.role else {
            return Vec::new();
        };
        let proposed = leader.propose_shrink(|progress| progress.is_caught_up(log_end, now, lag), self.planted);
        if let Some(change) = &proposed {
            let TopicPartition { topic, partition } = &self.id.topic_partition;
            let isr: Vec<i32> = change.in_sync.iter().map(|member| member.broker.0).collect();
            tracing::info!(%topic, partition, ?isr, "followers are not caught up; shrinking the ISR");
        }
        let mut effects: Vec<_> = proposed.into_iter().map(PartitionEffect::ProposeIsr).collect();
        effects.extend(self.advance_high_watermark());
        self.wake_deletions(&mut effects);
        effects
    }

    /// Call it when broker statuses have changed in the metadata. Does the work of [`Self::tick`], and also
    /// proposes a caught-up follower that could not join the ISR while it was fenced: its next fetch may come late,
    /// since it waits for records.
    pub fn handle_broker_changes(&mut self, now: MonotonicTime) -> Vec<PartitionEffect> {
        let mut effects = self.tick(now);
        let (now, planted, lag) = (self.now, self.planted, self.local.replica_lag_time_max_ms);
        let (committed, log_end) = (self.log_start_offset()..self.high_watermark, self.log.log_end_offset());
        let Role::Leader(leader) = &mut self.role else {
            return effects;
        };
        let caught_up = leader.followers.iter().filter(|(_, progress)| progress.is_caught_up(log_end, now, lag));
        let caught_up: Vec<_> = caught_up.map(|(broker, _)| *broker).collect();
        let mut join = |broker| leader.propose_expand(broker, &committed, &*self.local.brokers, planted);
        if let Some(change) = caught_up.into_iter().find_map(&mut join) {
            effects.push(PartitionEffect::ProposeIsr(change));
            effects.extend(self.advance_high_watermark());
        }
        effects
    }

    /// Handles the controller's response to [`PartitionEffect::ProposeIsr`].
    pub fn handle_isr_outcome(&mut self, change: &IsrChange, outcome: IsrChangeOutcome) -> Vec<PartitionEffect> {
        let planted = self.planted;
        let Role::Leader(leader) = &mut self.role else {
            return Vec::new();
        };
        let again = leader.handle_isr_outcome(change, outcome, planted);
        let mut effects: Vec<_> = again.into_iter().map(PartitionEffect::ProposeIsr).collect();
        effects.extend(self.advance_high_watermark());
        effects
    }

    /// The ISR change without a known outcome, if any.
    pub fn pending_isr_change(&self) -> Option<&IsrChange> {
        self.leader_state().and_then(Leader::pending_change)
    }
}
