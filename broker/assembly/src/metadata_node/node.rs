// SPDX-License-Identifier: Apache-2.0
//! State machine of the metadata node: the quorum member, the image of the committed metadata and, if this broker is
//! elected, the active controller. Accesses the metadata log, but no network and no clock.
//!
//! The effects of the quorum are processed in order, from a single queue. So a reply is never sent before the commit
//! that it depends on, and the quorum rejects records from a controller that has lost its epoch. Every request gets
//! exactly one reply.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_metadata::{
    ActiveController, ControllerCommand, ControllerEffect, ControllerEvent, ControllerSettings, CorrelationId,
    Heartbeat, Image, MonotonicMs, Probe, Record, RecoveredPartition, SnapshotJob, WrittenSnapshot, begin_restore,
    bootstrap,
};
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, ControllerEpoch, ProbeOutcome, Timestamp, Voter};
use odradek_peers::controller::{CommittedReply, ControllerError, HeartbeatResult};
use odradek_quorum::quorum::{
    AppendError, KnownBroker, LeaseCallId, MemberStatus, Message, MessageBody, QuorumEffect, QuorumInput, QuorumMember,
    QuorumSettings, QuorumStorage, ReplicaDescription, StorageError, VoterSets,
};
use odradek_quorum::{LeaseChange, LeaseView};

use super::storage::{QuorumLog, QuorumLogError};

/// An input of the node.
#[derive(Debug)]
pub enum NodeInput {
    /// An input of the quorum member.
    Quorum(QuorumInput),
    /// A command for the controller, with a unique correlation id.
    Command(CorrelationId, ControllerCommand),
    /// A broker's heartbeat for the controller, with a unique correlation id.
    Heartbeat(CorrelationId, Heartbeat),
    /// A connection to or from the broker was refused or reset.
    ConnectionLost(BrokerId),
    /// The discovery has found these brokers. Replaces the ones that it found earlier.
    BrokersDiscovered {
        brokers: BTreeSet<BrokerId>,
        /// Whether all running brokers were asked. See [`MetadataNode::await_discovery`].
        is_complete: bool,
    },
    /// The result of [`NodeEffect::ProbeBroker`].
    ProbeFinished(Probe, ProbeOutcome),
    /// The result of [`NodeEffect::WriteSnapshot`].
    SnapshotWritten(WrittenSnapshot),
    /// [`MetadataNode::wake_at`] has been reached.
    Tick,
}

/// An action for the caller. Actions have to be performed in order.
#[derive(Debug)]
pub enum NodeEffect {
    /// See [`QuorumEffect::ReadLease`].
    ReadLease(LeaseCallId),
    /// See [`QuorumEffect::WriteLease`].
    WriteLease { call: LeaseCallId, base: Option<LeaseView>, change: LeaseChange },
    /// See [`QuorumEffect::Send`].
    Send(BrokerId, Message),
    /// See [`QuorumEffect::Probe`].
    ProbeMember(BrokerId),
    /// Try to connect to a broker whose session may have ended; the result is [`NodeInput::ProbeFinished`].
    ProbeBroker(Probe),
    /// Publish a new image of the committed metadata.
    Publish(Arc<Image>),
    /// Write a snapshot of the metadata log on another thread; the result is [`NodeInput::SnapshotWritten`]. Inputs do
    /// not wait for it.
    WriteSnapshot(SnapshotJob),
    /// Reply to a command.
    Reply(CorrelationId, Result<CommittedReply, ControllerError>),
    /// Reply to a heartbeat.
    HeartbeatReply(CorrelationId, Result<HeartbeatResult, ControllerError>),
    /// Tell administrators that these partitions have leaders again after a loss of power, and may lack records.
    Recovered(Vec<RecoveredPartition>),
    /// Delete the request to exclude voters: there is a controller, so it was applied or not needed.
    VoterExclusionDone,
    /// The resignation that [`QuorumInput::Resign`] requested is complete.
    Resigned,
    /// Stop the process, for this reason. From now on the node rejects all inputs.
    Stop(String),
}

/// Time and random number of an input.
#[derive(Clone, Copy, Debug)]
pub struct InputContext {
    /// Monotonic time in milliseconds.
    pub now_ms: u64,
    /// Wall-clock time.
    pub wall_ms: Timestamp,
    /// Random number for the placement of replicas.
    pub seed: u64,
}

/// Identifies a node.
#[derive(Debug)]
pub struct NodeIdentity {
    pub cluster_id: ClusterId,
    /// The broker process, as in the Lease.
    pub holder: BrokerIncarnation,
    /// The broker and its data folder.
    pub voter: Voter,
    /// All brokers in the configuration, this one included.
    pub brokers: Vec<KnownBroker>,
}

/// Settings of a node.
#[derive(Debug)]
pub struct NodeSettings {
    /// Timeouts and sizes of the quorum.
    pub quorum: QuorumSettings,
    /// Settings of the controller.
    pub controller: ControllerSettings,
    /// A broker without a heartbeat for this time is fenced (`broker.session.timeout.ms`).
    pub session_timeout_ms: i64,
    /// Whether a cluster whose metadata log this node creates is restored from a backup.
    pub begins_with_restore: bool,
}

/// A request without a reply yet.
#[derive(Clone, Copy, Debug)]
enum PendingRequest {
    Command,
    Heartbeat,
}

#[derive(Debug)]
struct ActiveEpoch {
    epoch: ControllerEpoch,
    controller: ActiveController,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct MetadataNode {
    identity: NodeIdentity,
    settings: NodeSettings,
    member: QuorumMember<QuorumLog>,
    /// The committed metadata (coordination.md, "Committed reads").
    image: Image,
    /// Set while this broker is the active controller.
    active: Option<ActiveEpoch>,
    /// The controller before the newest one.
    previous_controller: Option<BrokerId>,
    /// See [`Self::take_unclean_elections`].
    unclean_elections: usize,
    /// Requests without a reply. Bounded by the inbox and by the controller's own limit.
    pending: BTreeMap<CorrelationId, PendingRequest>,
    /// The brokers that the quorum member knows.
    known_brokers: Vec<KnownBroker>,
    /// Brokers that the discovery has found. Until they are registered, nothing else names them.
    discovered: BTreeSet<BrokerId>,
    /// Whether this broker has to find the existing brokers before it may start a metadata log of its own.
    awaits_discovery: bool,
    /// Whether the quorum member may acquire the Lease.
    has_reported_image: bool,
    /// Time of the last lost connection per broker. A new controller checks whether these brokers are alive.
    lost_connections: BTreeMap<BrokerId, u64>,
    quorum_effects: VecDeque<QuorumEffect>,
    effects: Vec<NodeEffect>,
    context: InputContext,
    /// Whether the data folder has a request to exclude voters.
    has_voter_exclusion: bool,
    stopped: bool,
}

impl MetadataNode {
    /// Creates a node for an open log. Its first input has to be [`NodeInput::Tick`], without delay.
    ///
    /// # Errors
    /// Fails if the snapshot cannot be read, is corrupt, or requires a newer version.
    pub fn new(
        identity: NodeIdentity,
        settings: NodeSettings,
        log: QuorumLog,
        random_seed: u64,
    ) -> Result<Self, QuorumLogError> {
        let image = log.committed_image()?;
        let (quorum, me, voter) = (settings.quorum.clone(), identity.holder.clone(), identity.voter);
        let mut node = Self {
            identity,
            settings,
            member: QuorumMember::new(quorum, me, voter, log, random_seed),
            image,
            active: None,
            previous_controller: None,
            unclean_elections: 0,
            pending: BTreeMap::new(),
            known_brokers: Vec::new(),
            discovered: BTreeSet::new(),
            awaits_discovery: false,
            has_reported_image: false,
            lost_connections: BTreeMap::new(),
            quorum_effects: VecDeque::new(),
            effects: Vec::new(),
            context: InputContext { now_ms: 0, wall_ms: 0, seed: 0 },
            has_voter_exclusion: false,
            stopped: false,
        };
        node.update_known_brokers();
        Ok(node)
    }

    /// Forbids a broker with an empty log to become the first voter before a complete
    /// [`NodeInput::BrokersDiscovered`]. To be called before the first input.
    pub fn await_discovery(&mut self) {
        self.awaits_discovery = self.member.storage().position().end == 0;
    }

    /// Excludes permanently lost voters from a recovery (coordination.md, "Lease recovery"). To be called before
    /// the first input. Applies until there is a controller.
    pub fn exclude_voters(&mut self, voters: BTreeSet<Voter>) {
        self.has_voter_exclusion = true;
        self.step_quorum(QuorumInput::ExcludeVoters(voters));
    }

    /// Processes an input and returns the resulting actions. The monotonic time must not go back.
    pub fn handle(&mut self, context: InputContext, input: NodeInput) -> Vec<NodeEffect> {
        self.context = context;
        self.report_image();
        match input {
            _ if self.stopped => self.reject_input(&input),
            NodeInput::Quorum(input) => self.handle_quorum_input(input),
            NodeInput::Command(correlation_id, command) => self.handle_command(correlation_id, command),
            NodeInput::Heartbeat(correlation_id, heartbeat) => {
                self.report_metadata_received(&heartbeat);
                self.pending.insert(correlation_id, PendingRequest::Heartbeat);
                if !self.step_controller(ControllerEvent::Heartbeat(correlation_id, heartbeat)) {
                    self.reject(correlation_id, None);
                }
            }
            NodeInput::ConnectionLost(broker) => {
                self.lost_connections.insert(broker, context.now_ms);
                self.lost_connections.retain(|_, at| *at + self.settings.quorum.session_timeout_ms >= context.now_ms);
                self.step_quorum(QuorumInput::ConnectionLost(broker));
                self.step_controller(ControllerEvent::ConnectionLost(broker));
            }
            NodeInput::BrokersDiscovered { brokers, is_complete } => {
                self.discovered = brokers;
                self.update_known_brokers();
                self.awaits_discovery &= !is_complete;
                self.report_image();
            }
            NodeInput::ProbeFinished(probe, outcome) => {
                self.step_controller(ControllerEvent::ProbeFinished { probe, outcome });
            }
            NodeInput::SnapshotWritten(written) => {
                let completed = self.member.storage_mut().complete_snapshot(written);
                self.check_snapshot(completed);
            }
            NodeInput::Tick => {
                if self.member.wake_at() <= context.now_ms {
                    self.step_quorum(QuorumInput::Tick);
                }
                let due = self.active.as_ref().is_some_and(|active| active.controller.next_tick() <= self.now());
                if due {
                    self.step_controller(ControllerEvent::Tick { placement_seed: context.seed });
                }
            }
        }
        self.process_quorum_effects();
        std::mem::take(&mut self.effects)
    }

    /// The time at which the next [`NodeInput::Tick`] is due.
    pub fn wake_at(&self) -> u64 {
        let tick = self.active.as_ref().map_or(i64::MAX, |active| active.controller.next_tick());
        self.member.wake_at().min(u64::try_from(tick).unwrap_or(0))
    }

    /// The voter sets stored on this broker's disk.
    pub fn voter_sets(&self) -> &VoterSets {
        self.member.storage().voter_sets()
    }

    /// Closes the metadata log at a stop.
    pub(crate) fn close(self) {
        if let Err(error) = self.member.storage().sync_stored_end() {
            tracing::debug!(%error, "cannot fsync the stored end of the metadata log");
        }
    }

    /// See [`QuorumMember::describe_replicas`].
    pub fn describe_replicas(&self, origin: Timestamp) -> Vec<ReplicaDescription> {
        self.member.describe_replicas(origin)
    }

    /// Status of the quorum member.
    pub fn member(&self) -> MemberStatus {
        self.member.status()
    }

    /// The voters that this broker has sent to the Lease in a write whose outcome is unknown.
    pub fn pending_voters(&self) -> Vec<BrokerId> {
        let sets = &self.voter_sets().pending;
        sets.iter().flat_map(|set| set.voters.iter()).map(|voter| voter.broker_id).collect()
    }

    /// Whether this broker is the active controller.
    pub fn is_active_controller(&self) -> bool {
        self.active.is_some()
    }

    /// As [`ActiveController::take_unclean_elections`], also of a controller that has stepped down since.
    pub fn take_unclean_elections(&mut self) -> usize {
        std::mem::take(&mut self.unclean_elections)
    }

    /// Whether enough voters follow this broker to commit records, if it is the controller.
    pub fn has_commit_quorum(&self) -> bool {
        self.member.has_commit_quorum_without(|_| false)
    }

    /// The image of the whole log. Its end may not be committed, so only hints may be taken from it.
    ///
    /// # Errors
    /// Fails if a record of the log cannot be read, decoded or applied.
    pub fn uncommitted_image(&self) -> Result<Image, QuorumLogError> {
        let mut image = self.image.clone();
        self.member.storage().apply(&mut image, self.member.storage().position().end)?;
        Ok(image)
    }

    /// The image of the committed metadata.
    #[cfg(test)]
    pub fn image(&self) -> &Image {
        &self.image
    }

    fn now(&self) -> MonotonicMs {
        self.context.now_ms as i64
    }

    /// Allows the quorum member to acquire the Lease (coordination.md, "Acquiring the Lease").
    fn report_image(&mut self) {
        if !self.awaits_discovery && !std::mem::replace(&mut self.has_reported_image, true) {
            self.step_quorum(QuorumInput::ImageLoaded);
        }
    }

    // === inputs of the quorum member and the controller ===

    fn step_quorum(&mut self, input: QuorumInput) {
        let effects = self.member.handle(self.context.now_ms, input);
        self.quorum_effects.extend(effects);
    }

    fn handle_quorum_input(&mut self, input: QuorumInput) {
        if let QuorumInput::Received(Message { sender, body: MessageBody::FetchRequest(_), .. }) = &input {
            self.step_controller(ControllerEvent::BrokerFetched(sender.broker_id));
        }
        self.step_quorum(input);
    }

    /// Tells the controller how much of the committed metadata the sender of a heartbeat has.
    fn report_metadata_received(&mut self, heartbeat: &Heartbeat) {
        let end = match self.member.follower_progress(heartbeat.broker_id) {
            Some(progress) if progress.gets_no_responses => None,
            // A heartbeat may overtake the fetch that reports the same offset.
            progress => Some(heartbeat.metadata_end.max(progress.map_or(0, |progress| progress.commit_end))),
        };
        self.step_controller(ControllerEvent::MetadataReceived(heartbeat.broker_id, end));
    }

    /// Passes an event to the active controller; false if this broker is not the active controller.
    fn step_controller(&mut self, event: ControllerEvent) -> bool {
        let (now, wall_ms) = (self.now(), self.context.wall_ms);
        let Some(active) = &mut self.active else { return false };
        let effects = active.controller.handle(event, now, wall_ms);
        self.unclean_elections += active.controller.take_unclean_elections();
        self.apply_controller_effects(effects);
        true
    }

    fn handle_command(&mut self, correlation_id: CorrelationId, mut command: ControllerCommand) {
        if let ControllerCommand::MayStop(command) = &mut command {
            command.is_voter = self.may_be_voter(command.broker_id);
            command.costs_metadata_quorum = self.costs_metadata_quorum(command.broker_id);
        }
        if let ControllerCommand::RegisterBroker(registration) = &command {
            // The registering process has the folder's lock, so the previous process of this folder has ended.
            let is_new = self.active.as_ref().is_some_and(|active| {
                let image = active.controller.image();
                // A late request of an even earlier process says nothing about the registered one.
                image.broker(registration.broker_id).filter(|_| !registration.is_outdated(image)).is_some_and(
                    |before| {
                        before.directory_id == registration.directory_id
                            && before.incarnation != registration.incarnation
                    },
                )
            });
            if is_new {
                self.step_controller(ControllerEvent::BrokerReplaced(registration.broker_id));
            }
        }
        self.pending.insert(correlation_id, PendingRequest::Command);
        if !self.step_controller(ControllerEvent::Command(correlation_id, command)) {
            self.reject(correlation_id, None);
        }
    }

    /// Whether the broker is a voter, or is one if a change of voters with unknown outcome has taken effect.
    fn may_be_voter(&self, broker: BrokerId) -> bool {
        let pending = self.voter_sets().pending.iter().flat_map(|set| &set.voters);
        self.member.status().voters.iter().chain(pending).any(|voter| voter.broker_id == broker)
    }

    /// Whether the remaining voters could not commit records if the broker stopped. Brokers that are shutting down no
    /// longer count. In a cluster of one broker there is nothing to wait for.
    fn costs_metadata_quorum(&self, broker: BrokerId) -> bool {
        let Some(active) = &self.active else { return false };
        let image = active.controller.image();
        let is_voter = self.member.status().voters.iter().any(|voter| voter.broker_id == broker);
        let is_stopping = |id| image.broker(id).is_some_and(|other| other.shutting_down_at.is_some());
        let goes_on = || self.member.has_commit_quorum_without(|id| id == broker || is_stopping(id));
        is_voter && image.brokers().count() > 1 && !goes_on()
    }

    // === effects of the controller ===

    fn apply_controller_effects(&mut self, effects: Vec<ControllerEffect>) {
        let epoch = self.active.as_ref().map_or(0, |active| active.epoch);
        for effect in effects {
            match effect {
                ControllerEffect::Append(records) => {
                    if !self.append(&records) {
                        // The remaining effects depend on records that were not appended.
                        return;
                    }
                }
                ControllerEffect::Reply(correlation_id, reply) => {
                    self.pending.remove(&correlation_id);
                    let end = self.image.end_offset();
                    self.effects.push(NodeEffect::Reply(correlation_id, Ok(CommittedReply { reply, epoch, end })));
                }
                ControllerEffect::HeartbeatReply(correlation_id, reply) => {
                    self.pending.remove(&correlation_id);
                    self.effects.push(NodeEffect::HeartbeatReply(correlation_id, Ok((epoch, reply))));
                }
                ControllerEffect::Busy(correlation_id) => {
                    self.reject(correlation_id, Some(ControllerError::Busy));
                }
                ControllerEffect::Probe(probe) => self.effects.push(NodeEffect::ProbeBroker(probe)),
                ControllerEffect::Recovered(partitions) => self.effects.push(NodeEffect::Recovered(partitions)),
            }
        }
    }

    /// Appends the controller's records. After a failure the controller's image is ahead of the log, so it is
    /// discarded.
    fn append(&mut self, records: &[Record]) -> bool {
        match self.member.append(self.context.now_ms, records) {
            Ok((_, effects)) => {
                self.quorum_effects.extend(effects);
                true
            }
            Err(error) => {
                self.quorum_effects.extend(self.member.take_effects());
                let epoch = self.active.as_ref().map(|active| active.epoch);
                self.end_epoch();
                match error {
                    AppendError::NotController => {}
                    AppendError::Storage(error) => {
                        tracing::error!(%error, "cannot append to the metadata log; restarting the controller");
                        if let Some(epoch) = epoch.filter(|_| !StorageError::is_fatal(&error)) {
                            self.start_controller(epoch);
                        }
                    }
                }
                false
            }
        }
    }

    // === effects of the quorum member ===

    fn process_quorum_effects(&mut self) {
        while let Some(effect) = self.quorum_effects.pop_front() {
            match effect {
                QuorumEffect::ReadLease(call) => self.effects.push(NodeEffect::ReadLease(call)),
                QuorumEffect::WriteLease { call, base, change } => {
                    self.effects.push(NodeEffect::WriteLease { call, base, change });
                }
                QuorumEffect::Send(to, message) => self.effects.push(NodeEffect::Send(to, message)),
                QuorumEffect::Probe(broker) => self.effects.push(NodeEffect::ProbeMember(broker)),
                QuorumEffect::Silent(broker) => {
                    self.step_controller(ControllerEvent::BrokerSilent(broker));
                }
                QuorumEffect::Committed(end) => self.handle_commit(end),
                QuorumEffect::ReloadImage => match self.member.storage().committed_image() {
                    Ok(image) => self.image = image,
                    Err(error) => self.stop(error.to_string()),
                },
                QuorumEffect::BecameActiveController { epoch, excluded_voters } => {
                    self.become_active_controller(epoch, &excluded_voters);
                }
                QuorumEffect::SteppedDown(epoch) => {
                    if self.active.as_ref().is_some_and(|active| active.epoch <= epoch) {
                        self.end_epoch();
                    }
                }
                QuorumEffect::Resigned => self.effects.push(NodeEffect::Resigned),
                QuorumEffect::Stop(reason) => self.stop(reason),
            }
        }
    }

    fn handle_commit(&mut self, end: odradek_model::Offset) {
        // An epoch record is a batch of its own. The image before the last batch names the previous controller.
        for end in [end - 1, end] {
            let before = self.image.controller().map(|controller| (controller.broker_id, controller.epoch));
            if let Err(error) = self.member.storage().apply(&mut self.image, end) {
                self.stop(format!("cannot apply the committed metadata: {error}"));
                return;
            }
            let epoch = self.image.controller().map(|controller| controller.epoch);
            if before.map(|(_, epoch)| epoch) != epoch {
                self.previous_controller = before.map(|(broker, _)| broker);
            }
        }
        if let Some(active) = &mut self.active {
            active.controller.share_image(&self.image);
        }
        let begun = self.member.storage_mut().begin_snapshot_if_due(&self.image);
        if let Some(Some(job)) = self.check_snapshot(begun) {
            self.effects.push(NodeEffect::WriteSnapshot(job));
        }
        if self.stopped {
            return;
        }
        // This broker follows an existing log.
        self.awaits_discovery = false;
        self.effects.push(NodeEffect::Publish(Arc::new(self.image.clone())));
        if std::mem::take(&mut self.has_voter_exclusion) {
            self.step_quorum(QuorumInput::ExcludeVoters(BTreeSet::new()));
            self.effects.push(NodeEffect::VoterExclusionDone);
        }
        self.update_known_brokers();
        // The image of a controller that has lost its epoch may end earlier.
        if self.active.as_ref().is_some_and(|active| end <= active.controller.image().end_offset()) {
            self.step_controller(ControllerEvent::Committed(end));
        }
    }

    fn check_snapshot<T>(&mut self, outcome: Result<T, QuorumLogError>) -> Option<T> {
        outcome
            .inspect_err(|error| {
                if StorageError::is_fatal(error) {
                    self.stop(format!("cannot write a metadata snapshot: {error}"));
                } else {
                    tracing::warn!(%error, "cannot write a metadata snapshot; the metadata log keeps growing");
                }
            })
            .ok()
    }

    /// This broker is elected, and its log is committed up to the end (coordination.md, "Starting an epoch").
    fn become_active_controller(&mut self, epoch: ControllerEpoch, excluded_voters: &BTreeSet<Voter>) {
        if !excluded_voters.is_empty() {
            let voters: Vec<_> = excluded_voters.iter().map(ToString::to_string).collect();
            tracing::warn!(
                epoch,
                voters = voters.join(", "),
                "recovered the metadata without the excluded voters; partitions may need an unclean election"
            );
        }
        if let Some(found) = self.image.cluster_id()
            && *found != self.identity.cluster_id
        {
            let ours = &self.identity.cluster_id;
            self.stop(format!("the metadata log belongs to cluster {found}, not to {ours}"));
            return;
        }
        self.end_epoch();
        self.start_controller(epoch);
        let mut suspects: BTreeSet<_> = self.lost_connections.keys().copied().chain(self.previous_controller).collect();
        suspects.remove(&self.identity.holder.broker_id);
        for broker in suspects {
            self.step_controller(ControllerEvent::ConnectionLost(broker));
        }
    }

    /// Starts a controller with an image of the whole log, uncommitted records included.
    fn start_controller(&mut self, epoch: ControllerEpoch) {
        let mut image = match self.uncommitted_image() {
            Ok(image) => image,
            Err(error) => return self.stop(format!("cannot apply the metadata log: {error}")),
        };
        let end = image.end_offset();
        let mut records = bootstrap(&image, &self.identity.cluster_id);
        // A restore begins only in the log's first batch, so no client comes before it, and an existing cluster never starts one.
        if self.settings.begins_with_restore && !records.is_empty() {
            records.push(begin_restore());
        }
        if self.member.take_lost_commit() {
            records.push(image.skip_lost_producer_ids());
            records.extend(image.recheck_mirrored_topics());
        }
        if !records.is_empty() {
            for record in &records {
                image.apply_mut(epoch, record).expect("the first records of a controller apply to its image");
            }
            match self.member.append(self.context.now_ms, &records) {
                Ok((_, effects)) => self.quorum_effects.extend(effects),
                Err(error) => {
                    self.quorum_effects.extend(self.member.take_effects());
                    if let AppendError::Storage(error) = error {
                        self.stop(format!("cannot write the first records of the controller: {error}"));
                    }
                    return;
                }
            }
        }
        let (committed, settings, timeout) =
            (self.image.end_offset(), self.settings.controller.clone(), self.settings.session_timeout_ms);
        let controller = ActiveController::new(epoch, image, committed, settings, timeout, self.now());
        self.active = Some(ActiveEpoch { epoch, controller });
        let known = self.known_brokers.iter().map(|broker| broker.broker_id);
        for broker in known.filter(|id| self.member.follower_progress(*id).is_some()).collect::<Vec<_>>() {
            self.step_controller(ControllerEvent::BrokerFetched(broker));
        }
        tracing::info!(epoch, end_offset = end, "became active controller");
    }

    // === end of an epoch, and of the node ===

    /// Ends the epoch of this controller and rejects all pending requests.
    fn end_epoch(&mut self) {
        if self.active.take().is_some() {
            for correlation_id in self.pending.keys().copied().collect::<Vec<_>>() {
                self.reject(correlation_id, None);
            }
        }
    }

    /// Replies with an error, by default that this broker is not the controller.
    fn reject(&mut self, correlation_id: CorrelationId, error: Option<ControllerError>) {
        let known = self.member.status().controller;
        let error = error.unwrap_or(ControllerError::NotController {
            controller: known.holder.map(|holder| holder.broker_id),
            epoch: known.epoch,
        });
        match self.pending.remove(&correlation_id) {
            Some(PendingRequest::Command) => self.effects.push(NodeEffect::Reply(correlation_id, Err(error))),
            Some(PendingRequest::Heartbeat) => {
                self.effects.push(NodeEffect::HeartbeatReply(correlation_id, Err(error)));
            }
            None => {}
        }
    }

    fn reject_input(&mut self, input: &NodeInput) {
        match input {
            NodeInput::Command(correlation_id, _) => {
                self.pending.insert(*correlation_id, PendingRequest::Command);
                self.reject(*correlation_id, Some(ControllerError::Stopped));
            }
            NodeInput::Heartbeat(correlation_id, _) => {
                self.pending.insert(*correlation_id, PendingRequest::Heartbeat);
                self.reject(*correlation_id, Some(ControllerError::Stopped));
            }
            NodeInput::Quorum(_)
            | NodeInput::ConnectionLost(_)
            | NodeInput::BrokersDiscovered { .. }
            | NodeInput::ProbeFinished(..)
            | NodeInput::SnapshotWritten(_)
            | NodeInput::Tick => {}
        }
    }

    fn stop(&mut self, reason: String) {
        self.stopped = true;
        self.end_epoch();
        self.quorum_effects.clear();
        self.effects.push(NodeEffect::Stop(reason));
    }

    /// Passes the brokers to the quorum member if they have changed: the discovered ones, those in the configuration
    /// and the registered ones. The later ones take precedence.
    fn update_known_brokers(&mut self) {
        let found = |id: &BrokerId| KnownBroker::unregistered(*id, None);
        let known = self.discovered.iter().map(found).chain(self.identity.brokers.iter().cloned());
        let mut brokers: BTreeMap<BrokerId, KnownBroker> = known.map(|broker| (broker.broker_id, broker)).collect();
        for broker in self.image.brokers() {
            let known = KnownBroker {
                broker_id: broker.id,
                rack: broker.rack.clone(),
                registered_directory: Some(broker.directory_id),
                cordoned: broker.cordoned,
            };
            brokers.insert(broker.id, known);
        }
        let brokers: Vec<_> = brokers.into_values().collect();
        if brokers != self.known_brokers {
            self.known_brokers.clone_from(&brokers);
            self.step_quorum(QuorumInput::Brokers(brokers));
        }
    }
}
