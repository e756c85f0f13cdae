// SPDX-License-Identifier: Apache-2.0
//! The active controller, as a state machine that takes events and returns effects.
//!
//! It combines the metadata image, the decisions, the broker sessions and periodic maintenance. The caller owns the
//! log, the network and the clock.
//!
//! The caller's duties:
//! 1. Create the controller from the image of the whole log, once this broker's epoch record is committed
//!    (docs/protocol/coordination.md, "Starting an epoch"). When the broker steps down, drop the controller and fail
//!    all pending requests with `NOT_CONTROLLER`.
//! 2. Pass each [`ControllerEvent`] to [`ActiveController::handle`] and execute the [`ControllerEffect`]s in order.
//!    The records of [`ControllerEffect::Append`] are already applied to the controller's own image: append them to
//!    the log as one batch under the controller's epoch. If the append fails, drop the controller: its image is ahead
//!    of the log.
//! 3. Report each advance of the commit point ([`ControllerEvent::Committed`]). This releases the pending replies,
//!    errors included (coordination.md, "Committed reads").
//! 4. Send [`ControllerEvent::Tick`] at the time that [`ActiveController::next_tick`] returns after each event.
//! 5. A new controller starts a new session for each broker. If the previous controller was found dead when the Lease
//!    was acquired, report it at once ([`ControllerEvent::ConnectionLost`]). Otherwise the partitions that it led
//!    have no leader until its new session expires.
//!
//! Every event is handled immediately. Only replies wait, and at most [`MAX_PENDING_REPLIES`] of them can be pending.

use std::collections::VecDeque;

use odradek_model::{BrokerId, ControllerEpoch, Offset, ProbeOutcome, Timestamp};

use super::broker_loads::BrokerLoads;
use super::hand_over::{self, HandOverWatch};
use super::log_reports::LogReports;
use super::register_broker::logs_after_restart;
use super::sessions::{BrokerSessions, BrokerStateChange, HeartbeatReply, Probe, StaleHeartbeat};
use super::transition::{BrokerBefore, TransitionCause};
use super::unclean_recovery::{self, RecoveredPartition};
use super::{
    AlterBackup, AlterPartitionRefusal, BrokerState, ChangeBrokerState, CommandProgress, ControllerCommand,
    ControllerReply, ControllerSettings, Decision, Heartbeat, MonotonicMs, PlantedBug, RegisterBrokerError, decide,
    elect_leaders, internal_topics, unclean_elections,
};
use crate::{Image, Record};

/// Maximum number of replies that wait for the commit point. Each belongs to one request, and a commit takes
/// milliseconds, so this many are seconds of work.
pub const MAX_PENDING_REPLIES: usize = 4096;
/// Maximum number of batches that one event produces. With 45,000 changes per batch this exceeds the partitions of
/// any cluster.
const MAX_BATCHES_PER_EVENT: usize = 64;
/// Interval of periodic maintenance. Kafka's defaults of `leader.imbalance.check.interval.seconds` and
/// `unclean.leader.election.interval.ms` are the same.
const MAINTENANCE_INTERVAL_MS: i64 = 300_000;
/// Delay of maintenance after a broker is unfenced, which lets it lead again. After a kill, librdkafka may wait up to 10 s
/// before it connects to a broker again (`reconnect.backoff.max.ms`). So brokers that start together are also handled
/// together.
const AFTER_JOIN_MS: i64 = 10_000;
/// Delay of partial maintenance after a change of settings or an unregistration, so that one run covers several
/// requests.
const AFTER_SETTINGS_MS: i64 = 5_000;
/// If an event arrives this much later than the next tick was due, this process was paused. Longer than scheduling
/// delays on a loaded machine, and well below the session timeout.
const PAUSE_THRESHOLD_MS: i64 = 1_000;
/// Delay until maintenance continues when one run could not change all partitions.
const CONTINUE_AFTER_MS: i64 = 1_000;
/// Interval of partial maintenance while a reassignment keeps an internal partition from getting more replicas. Such partitions
/// are small, so it usually ends within seconds.
const RESIZE_RETRY_MS: i64 = 5_000;

/// Chosen by the caller for each request and returned with its reply.
pub type CorrelationId = u64;

/// Input of the active controller.
#[derive(Clone, PartialEq, Debug)]
pub enum ControllerEvent {
    /// A command from a client or broker. `RegisterBroker` is first checked against the existing sessions.
    Command(CorrelationId, ControllerCommand),
    /// A heartbeat of a broker.
    Heartbeat(CorrelationId, Heartbeat),
    /// A connection with a broker was reset or refused.
    ConnectionLost(BrokerId),
    /// The outcome of a probe.
    ProbeFinished { probe: Probe, outcome: ProbeOutcome },
    /// Neither this controller nor another broker gets a response from the broker.
    BrokerSilent(BrokerId),
    /// A new process of the broker holds the lock of its data folder, so the registered process has ended.
    BrokerReplaced(BrokerId),
    /// The broker has fetched the metadata log. To be reported before the response can reach it.
    BrokerFetched(BrokerId),
    /// The broker has received the committed metadata below the offset; `None` if the controller's responses do not
    /// reach it. To be reported before each of its heartbeats.
    MetadataReceived(BrokerId, Option<Offset>),
    /// Everything below the offset is committed.
    Committed(Offset),
    /// The time of [`ActiveController::next_tick`] is reached.
    Tick {
        /// Random seed of replica placement.
        placement_seed: u64,
    },
}

/// Action that the caller must execute.
#[derive(PartialEq, Debug)]
pub enum ControllerEffect {
    /// Append the records to the metadata log as one batch.
    Append(Vec<Record>),
    /// Reply to a command.
    Reply(CorrelationId, ControllerReply),
    /// Reply to a heartbeat.
    HeartbeatReply(CorrelationId, Result<HeartbeatReply, StaleHeartbeat>),
    /// Too many replies are pending: refuse the request with a retriable error.
    Busy(CorrelationId),
    /// Check whether the broker is alive, with a timeout of about half a second.
    Probe(Probe),
    /// These partitions have leaders again after a loss of power. For the log and the metrics.
    Recovered(Vec<RecoveredPartition>),
}

#[derive(Debug)]
struct PendingReply {
    /// The reply may be sent once all records below this offset are committed.
    end: Offset,
    effect: ControllerEffect,
}

/// The state machine of the active controller: events in, effects out.
#[derive(Debug)]
pub struct ActiveController {
    epoch: ControllerEpoch,
    image: Image,
    settings: ControllerSettings,
    sessions: BrokerSessions,
    log_reports: LogReports,
    loads: BrokerLoads,
    hand_overs: HandOverWatch,
    committed: Offset,
    /// In the order of `end`.
    pending_replies: VecDeque<PendingReply>,
    maintenance_at: MonotonicMs,
    /// Time of an additional maintenance run that moves no leaders: after a change of settings or an unregistration, or for
    /// internal partitions that the last run had to skip.
    partial_maintenance_at: Option<MonotonicMs>,
    /// Time by which the next event must arrive, unless this process is paused.
    expected_at: MonotonicMs,
    /// Time of the last event.
    handled_at: MonotonicMs,
    /// See [`Self::take_unclean_elections`].
    unclean_elections: usize,
}

impl ActiveController {
    /// Creates the controller of `epoch` from the image of its whole log, which is committed up to `committed`.
    pub fn new(
        epoch: ControllerEpoch,
        image: Image,
        committed: Offset,
        settings: ControllerSettings,
        session_timeout_ms: i64,
        now: MonotonicMs,
    ) -> Self {
        let sessions = BrokerSessions::new(&image, session_timeout_ms, now);
        let maintenance_at = now + AFTER_JOIN_MS;
        let expected_at = maintenance_at;
        let mut controller = Self {
            epoch,
            image,
            settings,
            sessions,
            log_reports: LogReports::default(),
            loads: BrokerLoads::new(now),
            hand_overs: HandOverWatch::default(),
            committed,
            pending_replies: VecDeque::new(),
            maintenance_at,
            partial_maintenance_at: None,
            expected_at,
            handled_at: now,
            unclean_elections: 0,
        };
        controller.expected_at = controller.next_tick();
        controller
    }

    /// The image of the whole log, uncommitted records included. Only for the controller's own decisions.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Continues with the committed image if that has the same records, so that both share their memory.
    pub fn share_image(&mut self, committed: &Image) {
        if (committed.epoch(), committed.end_offset()) == (self.epoch, self.image.end_offset()) {
            self.image = committed.clone();
        }
    }

    /// The number of leaders that were elected since the last call although they may lack committed records. For the
    /// metrics: the decisions may not be committed yet.
    pub fn take_unclean_elections(&mut self) -> usize {
        std::mem::take(&mut self.unclean_elections)
    }

    /// When to send [`ControllerEvent::Tick`].
    pub fn next_tick(&self) -> MonotonicMs {
        [self.sessions.next_expiry(&self.image), self.partial_maintenance_at, self.hand_overs.due_at]
            .into_iter()
            .flatten()
            .fold(self.maintenance_at, MonotonicMs::min)
    }

    /// Handles an event. `now` is monotonic; `wall_ms` is the time of day.
    pub fn handle(&mut self, event: ControllerEvent, now: MonotonicMs, wall_ms: Timestamp) -> Vec<ControllerEffect> {
        if now - self.expected_at > PAUSE_THRESHOLD_MS {
            // Heartbeats that arrived during the pause are queued behind this event. The pause may have begun right after the
            // last one, and the next event is often expected when a session ends.
            self.sessions.extend_all(now - self.handled_at);
            self.hand_overs = HandOverWatch::default();
        }
        self.handled_at = now;
        let mut effects = Vec::new();
        match event {
            ControllerEvent::Command(correlation_id, _) if self.pending_replies.len() >= MAX_PENDING_REPLIES => {
                effects.push(ControllerEffect::Busy(correlation_id));
            }
            ControllerEvent::Heartbeat(correlation_id, heartbeat)
                if self.pending_replies.len() >= MAX_PENDING_REPLIES =>
            {
                self.sessions.touch(&heartbeat, now);
                effects.push(ControllerEffect::Busy(correlation_id));
            }
            ControllerEvent::Command(correlation_id, command) => {
                let before = self.broker_before(&command);
                let reply = self.execute(&command, now, wall_ms, &mut effects);
                self.log_transition(before);
                self.reply_when_committed(ControllerEffect::Reply(correlation_id, reply));
            }
            ControllerEvent::Heartbeat(correlation_id, heartbeat) => {
                let outcome = self.sessions.heartbeat(&self.image, &heartbeat, now);
                self.settings.stopping = self.sessions.stopping_brokers(&self.image);
                let reply = outcome.map(|outcome| {
                    if let Some(change) = outcome.change {
                        self.change_state(change, now, wall_ms, &mut effects);
                    }
                    if outcome.starts_hand_overs {
                        let records =
                            hand_over::before_stop(&self.image, &self.settings_in_force(), heartbeat.broker_id);
                        self.append(records, &mut effects);
                    }
                    outcome.reply
                });
                if reply.is_ok() {
                    self.loads.update(&heartbeat);
                    self.recover_partitions(&heartbeat, now, &mut effects);
                }
                self.reply_when_committed(ControllerEffect::HeartbeatReply(correlation_id, reply));
            }
            ControllerEvent::ConnectionLost(broker) => {
                effects.extend(self.sessions.start_probe(&self.image, broker, now).map(ControllerEffect::Probe));
            }
            ControllerEvent::ProbeFinished { probe, outcome } => {
                if let Some(change) = self.sessions.probe_finished(&self.image, probe, outcome, now) {
                    self.change_state(change, now, wall_ms, &mut effects);
                }
            }
            ControllerEvent::BrokerSilent(broker) => {
                self.sessions.mark_silent(broker);
                self.fence_expired(now, wall_ms, &mut effects);
            }
            ControllerEvent::BrokerReplaced(broker) => {
                self.sessions.mark_replaced(broker);
                self.fence_expired(now, wall_ms, &mut effects);
            }
            ControllerEvent::BrokerFetched(broker) => self.sessions.mark_fetched(broker),
            ControllerEvent::MetadataReceived(broker, end) => {
                self.sessions.metadata_received(broker, end, self.committed, now);
            }
            ControllerEvent::Committed(offset) => {
                assert!(offset <= self.image.end_offset(), "the commit point is beyond the end of the log");
                self.committed = self.committed.max(offset);
            }
            ControllerEvent::Tick { placement_seed } => {
                self.fence_expired(now, wall_ms, &mut effects);
                if self.hand_overs.due_at.is_some_and(|at| now >= at) {
                    self.check_hand_overs(now, wall_ms, &mut effects);
                }
                let resize = ControllerCommand::ResizeInternalTopics { placement_seed };
                if now >= self.maintenance_at {
                    let commands = [ControllerCommand::ElectLeaderless, ControllerCommand::BalanceLeaders, resize];
                    let is_complete = self.run_maintenance(&commands, now, wall_ms, &mut effects);
                    self.maintenance_at = now + if is_complete { MAINTENANCE_INTERVAL_MS } else { CONTINUE_AFTER_MS };
                    self.partial_maintenance_at = self.resize_retry_at(now);
                } else if self.partial_maintenance_at.is_some_and(|at| now >= at) {
                    let commands = [ControllerCommand::ElectLeaderless, resize];
                    let is_complete = self.run_maintenance(&commands, now, wall_ms, &mut effects);
                    self.partial_maintenance_at =
                        if is_complete { self.resize_retry_at(now) } else { Some(now + CONTINUE_AFTER_MS) };
                }
            }
        }
        while self.pending_replies.front().is_some_and(|pending| pending.end <= self.committed) {
            effects.extend(self.pending_replies.pop_front().map(|pending| pending.effect));
        }
        self.hand_overs.schedule(&self.image, now);
        self.expected_at = self.next_tick().max(now);
        effects
    }

    fn check_hand_overs(&mut self, now: MonotonicMs, wall_ms: Timestamp, effects: &mut Vec<ControllerEffect>) {
        let overdue = self.hand_overs.check(&self.image);
        let (forced, cancelled) = (overdue.forced.len(), overdue.cancelled.len());
        if forced + cancelled > 0 {
            tracing::warn!(
                forced,
                cancelled,
                "leaders have not responded to hand-overs; ending these without the leaders"
            );
            self.execute(&ControllerCommand::EndHandOvers(overdue), now, wall_ms, effects);
        }
        let records = hand_over::retry_for_reassignments(&self.image, &self.settings_in_force());
        self.append(records, effects);
    }

    /// Decides the command, in several batches if one cannot hold all changes, and applies the records to the image.
    fn execute(
        &mut self,
        command: &ControllerCommand,
        now: MonotonicMs,
        wall_ms: Timestamp,
        effects: &mut Vec<ControllerEffect>,
    ) -> ControllerReply {
        if let ControllerCommand::RegisterBroker(registration) = command
            && let Err(error) = self.sessions.check_registration(&self.image, registration, now)
        {
            return ControllerReply::RegisterBroker(Err(error));
        }
        if let ControllerCommand::AlterPartition(proposal) = command {
            let outcome = if proposal.controller_epoch == self.epoch {
                self.sessions.admit_proposal(&self.image, proposal, now)
            } else {
                Err(AlterPartitionRefusal::Superseded(proposal.sequence))
            };
            if let Err(refusal) = outcome {
                return ControllerReply::AlterPartition(Err(refusal));
            }
        }
        let mut batches = 0;
        let reply = loop {
            let Decision { records, reply } = self.decide_with_reports(command, now, wall_ms);
            let is_incomplete = matches!(
                reply,
                ControllerReply::BrokerState(Ok(CommandProgress::Incomplete))
                    | ControllerReply::RegisterBroker(Err(RegisterBrokerError::HandingOver))
            );
            let has_changes = !records.is_empty();
            let elected = unclean_elections::find(&self.image, &records);
            unclean_elections::log(&elected);
            self.unclean_elections += elected.len();
            self.append(records, effects);
            batches += 1;
            if !is_incomplete || !has_changes || batches == MAX_BATCHES_PER_EVENT {
                break reply;
            }
        };
        if matches!(command, ControllerCommand::RegisterBroker(_) | ControllerCommand::UnregisterBroker(_)) {
            self.sessions.update(&self.image, now);
            self.loads.forget_unregistered(&self.image);
        }
        match command.without_account() {
            // The broker may become leader where it is the preferred one, and take replicas of internal topics.
            ControllerCommand::ChangeBrokerState(ChangeBrokerState { state: BrokerState::Unfenced, .. }) => {
                self.maintenance_at = self.maintenance_at.min(now + AFTER_JOIN_MS);
            }
            // Unclean elections may be allowed now, and other brokers may be cordoned. Preferred leaders do not depend
            // on settings: changing a retention must not move leaders that an administrator has placed.
            // A restore has deferred the resizing of internal topics.
            ControllerCommand::AlterSettings(_)
            | ControllerCommand::UnregisterBroker(_)
            | ControllerCommand::AlterBackup(AlterBackup::Finish | AlterBackup::StartEmpty) => {
                self.partial_maintenance_at.get_or_insert(now + AFTER_SETTINGS_MS);
            }
            _ => {}
        }
        reply
    }

    /// Decides a command with what the brokers have reported. Elections get the ends of the logs. Summing the loads visits each
    /// pair of brokers, so only commands that create partitions get them.
    fn decide_with_reports(
        &mut self,
        command: &ControllerCommand,
        now: MonotonicMs,
        wall_ms: Timestamp,
    ) -> Decision<ControllerReply> {
        let inner = command.without_account();
        if let ControllerCommand::ElectLeaders(command) = inner {
            let settings = self.settings_in_force();
            let decision = elect_leaders::decide(&self.image, &settings, Some(&self.log_reports), command);
            return decision.map(ControllerReply::ElectLeaders);
        }
        if matches!(inner, ControllerCommand::AdvanceMirror(command) if command.creates_partitions()) {
            // The steps are placed one by one, so with the loads all their topics would choose the same broker.
            let mut loads = self.loads.for_placement(&self.image, now);
            loads.by_broker.clear();
            return decide(&self.image, &ControllerSettings { loads, ..self.settings.clone() }, command, wall_ms);
        }
        if !matches!(inner, ControllerCommand::CreateTopics(_) | ControllerCommand::CreatePartitions(_)) {
            return decide(&self.image, &self.settings, command, wall_ms);
        }
        let settings =
            ControllerSettings { loads: self.loads.for_placement(&self.image, now), ..self.settings.clone() };
        let decision = decide(&self.image, &settings, command, wall_ms);
        if !settings.planted.has(PlantedBug::RecentPlacementsIgnored) {
            self.loads.add_created(&decision.records);
        }
        decision
    }

    /// Elects leaders for partitions without a replica that is known to be complete, once enough of them have reported their logs.
    fn recover_partitions(&mut self, heartbeat: &Heartbeat, now: MonotonicMs, effects: &mut Vec<ControllerEffect>) {
        let timeout_ms = self.settings.unclean_recovery_timeout_ms;
        let reported = self.log_reports.add(&self.image, heartbeat, timeout_ms, now);
        if reported.is_empty() {
            return;
        }
        let settings = self.settings_in_force();
        let (records, recovered) = unclean_recovery::decide(&self.image, &settings, &reported);
        self.unclean_elections += recovered.len();
        self.append(records, effects);
        if !recovered.is_empty() {
            self.reply_when_committed(ControllerEffect::Recovered(recovered));
        }
        let keys = reported.iter().map(|logs| logs.key);
        let records = elect_leaders::elect_where_permitted(&self.image, &settings, &self.log_reports, keys);
        let elected = unclean_elections::find(&self.image, &records);
        unclean_elections::log(&elected);
        self.unclean_elections += elected.len();
        self.append(records, effects);
    }

    /// The settings, with the defaults for topics that were changed while the cluster was running.
    fn settings_in_force(&self) -> ControllerSettings {
        let topic_defaults = self.image.topic_defaults(&self.settings.topic_defaults, None);
        ControllerSettings { topic_defaults, ..self.settings.clone() }
    }

    fn append(&mut self, records: Vec<Record>, effects: &mut Vec<ControllerEffect>) {
        for record in &records {
            if let Err(error) = self.image.apply_mut(self.epoch, record) {
                panic!("a decision produced a record that its own image rejects: {error}");
            }
        }
        if !records.is_empty() {
            effects.push(ControllerEffect::Append(records));
        }
    }

    fn reply_when_committed(&mut self, effect: ControllerEffect) {
        self.pending_replies.push_back(PendingReply { end: self.image.end_offset(), effect });
    }

    fn fence_expired(&mut self, now: MonotonicMs, wall_ms: Timestamp, effects: &mut Vec<ControllerEffect>) {
        // One broker at a time, so that each decision sees the previous one. At most one change per broker.
        for _ in 0..self.image.brokers().count() {
            let Some(change) = self.sessions.next_expired(&self.image, now) else { break };
            self.change_state(change, now, wall_ms, effects);
        }
    }

    fn change_state(
        &mut self,
        change: BrokerStateChange,
        now: MonotonicMs,
        wall_ms: Timestamp,
        effects: &mut Vec<ControllerEffect>,
    ) {
        let BrokerStateChange { command, reason } = change;
        let before = BrokerBefore::new(&self.image, command.broker_id);
        let cause = TransitionCause::StateChange(command.state, reason);
        self.execute(&ControllerCommand::ChangeBrokerState(command), now, wall_ms, effects);
        self.log_transition(Some((before, cause)));
    }

    /// The state of the broker before a command that registers or unregisters it; `None` for other commands.
    fn broker_before(&self, command: &ControllerCommand) -> Option<(BrokerBefore, TransitionCause)> {
        match command {
            ControllerCommand::RegisterBroker(registration) => {
                let before = self.image.broker(registration.broker_id).map(AsRef::as_ref);
                let cause = match before {
                    None => TransitionCause::FirstRegistration,
                    Some(_) => TransitionCause::Registration(logs_after_restart(&self.settings, before, registration)),
                };
                Some((BrokerBefore::new(&self.image, registration.broker_id), cause))
            }
            ControllerCommand::UnregisterBroker(command) => {
                Some((BrokerBefore::new(&self.image, command.broker_id), TransitionCause::Unregistration))
            }
            _ => None,
        }
    }

    fn log_transition(&self, before: Option<(BrokerBefore, TransitionCause)>) {
        if let Some(transition) = before.and_then(|(before, cause)| before.transition(&self.image, cause)) {
            transition.log();
        }
    }

    fn resize_retry_at(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        internal_topics::is_resize_deferred(&self.image).then_some(now + RESIZE_RETRY_MS)
    }

    /// Executes the commands. Returns whether each of them could change everything that it had to.
    fn run_maintenance(
        &mut self,
        commands: &[ControllerCommand],
        now: MonotonicMs,
        wall_ms: Timestamp,
        effects: &mut Vec<ControllerEffect>,
    ) -> bool {
        let mut is_complete = true;
        for command in commands {
            let reply = self.execute(command, now, wall_ms, effects);
            is_complete &= reply != ControllerReply::Progress(CommandProgress::Incomplete);
        }
        is_complete
    }
}

#[cfg(test)]
mod tests;
