// SPDX-License-Identifier: Apache-2.0
//! The thread of the metadata node: passes events from the inbox to the node and performs the node's effects. Only this
//! thread accesses the metadata log, so it may block on the disk. Another thread writes snapshots, which are large.
use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use odradek_disk::Gate;
use odradek_metadata::{CorrelationId, Image, RecoveredPartition, SnapshotJob};
use odradek_model::{BrokerId, TopicName};
use odradek_peers::controller::{
    CommittedReply, ControllerError, ControllerHandle, ControllerInbox, ControllerStatus, HeartbeatResult, NextEvent,
    NodeEvent, QuorumNetwork, ResponseSender,
};
use odradek_platform::clock::{Clock, Random};
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::{Health, VitalThread};
use odradek_quorum::quorum::QuorumInput;
use odradek_server::metrics::Metrics;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::lease::LeaseClient;
use super::node::{InputContext, MetadataNode, NodeEffect, NodeInput};
use crate::virtual_process::spawn_thread;
use crate::voter_exclusion::VoterExclusion;

/// Upper bound of a wait. The node's own timers are always due earlier.
const MAX_WAIT: Duration = Duration::from_hours(1);
/// How long a clean stop waits for the release of the Lease. The node gives up after 2 s, and a call of the Lease
/// ends within 2 s.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);

/// Parameters of the thread.
#[derive(Debug)]
pub struct NodeParts {
    pub node: MetadataNode,
    pub inbox: ControllerInbox,
    /// Returns the results of asynchronous calls to the inbox.
    pub handle: ControllerHandle,
    pub lease: Box<dyn LeaseClient>,
    pub network: Arc<dyn QuorumNetwork>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    /// Publishes images of the committed metadata. Receivers may skip all but the newest.
    pub images: watch::Sender<Arc<Image>>,
    pub failure: Arc<FatalFailure>,
    pub metrics: Arc<Metrics>,
    pub health: Arc<Health>,
    /// The request to exclude voters, if there is one.
    pub exclusion: Option<VoterExclusion>,
    /// Blocks the thread while its broker is paused, and ends it after a kill.
    pub gate: Arc<Gate>,
}

/// Starts the threads.
///
/// # Errors
/// If the system cannot start a thread.
pub(crate) fn start(parts: NodeParts) -> std::io::Result<()> {
    // At most one job, since the log has at most one unfinished snapshot.
    let (snapshots, jobs) = mpsc::channel::<SnapshotJob>();
    let handle = parts.handle.clone();
    // Ends with the other thread, which has the sender.
    spawn_thread("snapshots", Arc::clone(&parts.failure), move || {
        for job in jobs {
            handle.send_outcome(NodeEvent::SnapshotWritten(job.run()));
        }
    })?;
    spawn_thread("metadata", Arc::clone(&parts.failure), move || NodeThread::new(parts, snapshots).run())
}

/// The state of the thread. The simulation calls [`Self::poll`] instead of running it on a thread.
#[derive(Debug)]
pub struct NodeThread {
    parts: NodeParts,
    snapshots: mpsc::Sender<SnapshotJob>,
    started: Instant,
    next_correlation_id: CorrelationId,
    commands: BTreeMap<CorrelationId, ResponseSender<CommittedReply>>,
    heartbeats: BTreeMap<CorrelationId, ResponseSender<HeartbeatResult>>,
    /// Notified at the end of the thread, and the deadline for it.
    stopping: Option<(oneshot::Sender<()>, Instant)>,
    has_ended: bool,
}

impl NodeThread {
    /// The receiver of `snapshots` has to run each job, and to report it with [`NodeEvent::SnapshotWritten`].
    pub fn new(parts: NodeParts, snapshots: mpsc::Sender<SnapshotJob>) -> Self {
        let mut thread = Self {
            parts,
            snapshots,
            started: Instant::now(),
            next_correlation_id: 0,
            commands: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            stopping: None,
            has_ended: false,
        };
        thread.step(NodeInput::Tick);
        thread
    }

    fn run(mut self) {
        while !self.has_ended {
            self.parts.health.end_steps(VitalThread::MetadataNode);
            let next = self.parts.inbox.next(self.time_until_due());
            // The broker may have been paused or killed during the wait.
            if self.parts.gate.wait().is_err() {
                break;
            }
            self.handle_event_and_timers(if let NextEvent::Event(event) = next { Some(event) } else { None });
        }
        self.end();
    }

    /// Handles the next event, if one is waiting, and the timers that are due. Returns whether there was an event.
    pub fn poll(&mut self) -> bool {
        let event = self.parts.inbox.try_next();
        let has_event = event.is_some();
        if has_event || self.time_until_due().is_zero() {
            self.handle_event_and_timers(event);
            self.parts.health.end_steps(VitalThread::MetadataNode);
        }
        has_event
    }

    /// The time until the next timer is due.
    pub fn time_until_due(&self) -> Duration {
        let until_wake = Duration::from_millis(self.parts.node.wake_at().saturating_sub(self.now_ms()));
        until_wake.min(self.stopping.as_ref().map_or(MAX_WAIT, |(_, by)| by.duration_since(Instant::now())))
    }

    /// The state machine.
    pub fn node(&self) -> &MetadataNode {
        &self.parts.node
    }

    /// Whether the node has stopped, so that [`Self::end`] has to follow.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    fn handle_event_and_timers(&mut self, event: Option<NodeEvent>) {
        self.parts.health.begin_step(VitalThread::MetadataNode);
        if let Some(event) = event {
            self.handle_event(event);
        }
        if self.parts.node.wake_at() <= self.now_ms() {
            self.tick();
        }
        if let Some((_, by)) = &self.stopping
            && !self.has_ended
            && Instant::now() >= *by
        {
            tracing::warn!("timed out while releasing the controller Lease; another broker will acquire it");
            self.has_ended = true;
        }
    }

    /// Runs the timers, but first handles the heartbeats and the messages of the quorum that have arrived by now: no
    /// session may expire, and no voter count as silent, because this thread was busy. Later events cannot delay the timers.
    fn tick(&mut self) {
        for _ in 0..self.parts.inbox.urgent_events() {
            if self.has_ended {
                return;
            }
            self.parts.health.begin_step(VitalThread::MetadataNode);
            if let Some(event) = self.parts.inbox.try_next() {
                self.handle_event(event);
            }
        }
        if !self.has_ended {
            self.step(NodeInput::Tick);
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn handle_event(&mut self, event: NodeEvent) {
        match event {
            NodeEvent::Command(command, response) => {
                let correlation_id = self.new_correlation_id();
                self.commands.insert(correlation_id, response);
                self.step(NodeInput::Command(correlation_id, *command));
            }
            NodeEvent::Heartbeat(heartbeat, response) => {
                let correlation_id = self.new_correlation_id();
                self.heartbeats.insert(correlation_id, response);
                self.step(NodeInput::Heartbeat(correlation_id, heartbeat));
            }
            NodeEvent::Quorum(input) => self.step(NodeInput::Quorum(*input)),
            NodeEvent::ConnectionLost(broker) => self.step(NodeInput::ConnectionLost(broker)),
            NodeEvent::BrokersDiscovered { brokers, is_complete } => {
                self.step(NodeInput::BrokersDiscovered { brokers, is_complete });
            }
            NodeEvent::ProbeFinished(probe, outcome) => self.step(NodeInput::ProbeFinished(probe, outcome)),
            NodeEvent::SnapshotWritten(written) => self.step(NodeInput::SnapshotWritten(written)),
            NodeEvent::Stop { hand_over: true, done } => {
                self.stopping = Some((done, Instant::now() + RESIGN_TIMEOUT));
                self.step(NodeInput::Quorum(QuorumInput::Resign));
            }
            NodeEvent::Stop { hand_over: false, done } => {
                self.stopping = Some((done, Instant::now()));
                self.has_ended = true;
            }
        }
    }

    fn new_correlation_id(&mut self) -> CorrelationId {
        self.next_correlation_id += 1;
        self.next_correlation_id
    }

    fn step(&mut self, input: NodeInput) {
        let (now_ms, wall_ms, seed) = (self.now_ms(), self.parts.clock.now_ms(), self.parts.random.number());
        for effect in self.parts.node.handle(InputContext { now_ms, wall_ms, seed }, input) {
            self.apply_effect(effect);
        }
        self.parts.metrics.unclean_elections.inc_by(self.parts.node.take_unclean_elections() as u64);
        self.publish_status();
    }

    fn apply_effect(&mut self, effect: NodeEffect) {
        let handle = self.parts.handle.clone();
        match effect {
            NodeEffect::ReadLease(call) => self.parts.lease.read(Box::new(move |found| {
                handle.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::LeaseRead(call, found))));
            })),
            NodeEffect::WriteLease { call, base, change } => {
                let done = Box::new(move |outcome| {
                    handle.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::LeaseWritten(call, outcome))));
                });
                self.parts.lease.write(base, change, done);
            }
            NodeEffect::Send(to, message) => self.parts.network.send(to, message),
            NodeEffect::ProbeMember(broker) => {
                let done = Box::new(move |outcome| {
                    handle.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::Probed(broker, outcome))));
                });
                self.parts.network.probe(broker, done);
            }
            NodeEffect::ProbeBroker(probe) => {
                let done = Box::new(move |outcome| handle.send_outcome(NodeEvent::ProbeFinished(probe, outcome)));
                self.parts.network.probe(probe.broker_id, done);
            }
            NodeEffect::Publish(image) => {
                self.parts.images.send_replace(image);
            }
            NodeEffect::WriteSnapshot(job) => {
                // The thread has ended only after a panic, which stops this process.
                let _ = self.snapshots.send(job);
            }
            // The receiver may be gone, if the request timed out or its client disconnected.
            NodeEffect::Reply(correlation_id, reply) => {
                let _ = self.commands.remove(&correlation_id).map(|sender| sender.send(reply));
            }
            NodeEffect::HeartbeatReply(correlation_id, reply) => {
                let _ = self.heartbeats.remove(&correlation_id).map(|sender| sender.send(reply));
            }
            NodeEffect::Recovered(partitions) => self.report_recovered(&partitions),
            NodeEffect::VoterExclusionDone => {
                if let Some(exclusion) = self.parts.exclusion.take() {
                    exclusion.remove();
                }
            }
            NodeEffect::Resigned => self.has_ended |= self.stopping.is_some(),
            NodeEffect::Stop(reason) => {
                self.parts.failure.fail(reason);
                self.has_ended = true;
            }
        }
    }

    /// Logs one line per topic, and counts the partitions.
    fn report_recovered(&self, partitions: &[RecoveredPartition]) {
        let mut by_topic: BTreeMap<(&TopicName, &[BrokerId]), Vec<i32>> = BTreeMap::new();
        for recovered in partitions {
            by_topic.entry((&recovered.topic, &recovered.missing)).or_default().push(recovered.partition);
        }
        for ((topic, missing), partitions) in by_topic {
            self.parts.metrics.replicas.count_recovered_partitions(topic, missing.is_empty(), partitions.len() as u64);
            if missing.is_empty() {
                tracing::warn!(
                    %topic, ?partitions,
                    "no replica is known to be complete after a loss of power or a restore; elected the most advanced \
                     one: records that are on no disk are lost"
                );
            } else {
                tracing::warn!(
                    %topic, ?partitions, ?missing,
                    "not all replicas returned with their logs after a loss of power or a restore; elected the most \
                     advanced one: a missing broker that returns with more committed records keeps them, and \
                     stays out of sync"
                );
            }
        }
    }

    fn publish_status(&self) {
        let member = self.parts.node.member();
        let origin = self.parts.clock.now_ms().saturating_sub_unsigned(self.now_ms());
        self.parts.inbox.publish_status(ControllerStatus {
            epoch: member.controller.epoch,
            controller: member.controller.holder.map(|holder| holder.broker_id),
            is_controller: self.parts.node.is_active_controller(),
            commit_end: member.commit_end,
            log_end: member.position.end,
            in_contact: member.in_contact && self.parts.node.has_commit_quorum(),
            voters: member.voters.iter().map(|voter| voter.broker_id).collect(),
            pending_voters: self.parts.node.pending_voters(),
            replicas: self.parts.node.describe_replicas(origin),
            lease_answered_at: member.lease_answered_at.map(|at| self.started.into_std() + Duration::from_millis(at)),
            lease_is_lost: member.lease_is_lost,
        });
    }

    /// Closes the log, then rejects all pending requests.
    pub fn end(self) {
        let Self { parts, commands, heartbeats, stopping, .. } = self;
        let NodeParts { node, inbox, .. } = parts;
        node.close();
        inbox.publish_status(ControllerStatus::default());
        for sender in commands.into_values() {
            let _ = sender.send(Err(ControllerError::Stopped));
        }
        for sender in heartbeats.into_values() {
            let _ = sender.send(Err(ControllerError::Stopped));
        }
        if let Some((done, _)) = stopping {
            let _ = done.send(());
        }
    }
}
