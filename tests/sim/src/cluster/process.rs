// SPDX-License-Identifier: Apache-2.0
//! The simulated process of a broker. It takes [`Input`], and produces [`Output`].
//!
//! It runs the product's `Broker` with all its tasks, its request handlers, its lifecycle and its metadata node. These files
//! only stand in for the operating system (docs/decisions/0031-the-simulation-runs-the-whole-broker.md):
//!
//! - `host` implements the broker's ports: scheduler, clock, random numbers, network and Lease.
//! - `start` configures and composes the broker.
//! - `requests` passes the requests of clients and of other brokers to it.
//! - `inspection` shows its state to the checkers.

mod host;
mod inspection;
mod requests;
mod start;

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use odradek_assembly::metadata_node::NodeThread;
use odradek_metadata::{Image, SnapshotJob};
use odradek_model::{BrokerId, ProbeOutcome, TRANSACTIONS_TOPIC, TopicIdPartition};
use odradek_net::ConnectionContext;
use odradek_peers::controller::NodeEvent;
use odradek_platform::simulation;
use odradek_quorum::quorum::{self, LeaseCallId, MemberStatus, QuorumInput, VoterSets};
use odradek_quorum::{LeaseChange, LeaseView};
use odradek_server::broker::Broker;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::host::Host;
pub(super) use self::host::Identity;
pub(super) use self::start::RECOVERY_TIMEOUT_MS;
use super::message::{CallId, Request, Response, WorkerConnection};
use super::observation::ProcessObservation;
use crate::network::Endpoint;

#[derive(Debug)]
pub(super) enum Input {
    /// For the metadata node.
    Quorum(QuorumInput),
    ProbeFinished(CallId, ProbeOutcome),
    Requested(Endpoint, CallId, Request),
    Responded(CallId, Response),
    /// The connection broke, or the deadline has passed.
    CallFailed(CallId),
    EvictFetchSessions,
    Stop,
    /// The machine's clock was set, and is now this number of milliseconds ahead.
    ClockStepped(i64),
    /// The broker applies no new metadata until this time.
    StallMetadata(u64),
}

impl From<QuorumInput> for Input {
    fn from(input: QuorumInput) -> Self {
        Self::Quorum(input)
    }
}

#[derive(Debug)]
pub(super) enum Output {
    SendToMember(BrokerId, quorum::Message),
    Respond(Endpoint, CallId, Response),
    /// Closes the connection of a request instead of responding.
    Close(CallId),
    /// A request. Without a response before the deadline, [`Input::CallFailed`] follows.
    Call {
        to: BrokerId,
        call: CallId,
        request: Request,
        deadline_ms: u64,
    },
    /// Reads the Lease, or writes it.
    Lease(LeaseCallId, Option<(Option<LeaseView>, LeaseChange)>),
    Probe(CallId, BrokerId),
    /// The process ends, after a clean stop or with an error.
    Exit(Result<(), String>),
    /// For the checkers only.
    Observed(ProcessObservation),
}

#[derive(Debug)]
enum Node {
    Running(Box<NodeThread>),
    /// A stop closes the node before the logs. This was its last state.
    Closed(MemberStatus, VoterSets),
}

#[derive(Debug)]
pub(super) struct Process {
    host: Arc<Host>,
    broker: Arc<Broker>,
    node: Node,
    snapshots: mpsc::Receiver<SnapshotJob>,
    images: watch::Receiver<Arc<Image>>,
    stop_request: CancellationToken,
    stopping: CancellationToken,
    client_requests: TaskTracker,
    connections: BTreeMap<(Endpoint, Option<WorkerConnection>), Arc<ConnectionContext>>,
    /// A number for each open replica, which is unique in a run.
    replica_numbers: BTreeMap<TopicIdPartition, u64>,
    was_controller: bool,
}

impl Process {
    /// Handles an input. [`Self::step`] has to follow.
    pub(super) fn handle(&mut self, now: u64, input: Input) -> Vec<Output> {
        self.host.lock().now = now;
        if self.host.profile.tiered.is_some() {
            // After a restart, the local retention counts from the modification times of the segments.
            self.host.disk.set_now_ms(self.wall_ms(now));
        }
        simulation::enter(Arc::clone(&self.host) as _, || {
            let (host, node) = (&self.host, &self.broker.cluster.controller);
            match input {
                Input::Quorum(QuorumInput::Tick) => {}
                Input::Quorum(QuorumInput::Received(message)) => node.receive(message),
                Input::Quorum(QuorumInput::ConnectionLost(broker)) => node.connection_lost(broker),
                Input::Quorum(QuorumInput::LeaseRead(call, result)) => host.complete(call, result),
                Input::Quorum(QuorumInput::LeaseWritten(call, result)) => host.complete(call, result),
                Input::Quorum(input) => node.send_outcome(NodeEvent::Quorum(Box::new(input))),
                Input::ProbeFinished(call, outcome) => host.complete(call, outcome),
                Input::Responded(call, response) => host.complete(call, Some(response)),
                Input::CallFailed(call) => host.complete(call, None::<Response>),
                Input::Requested(from, call, request) => self.handle_request(from, call, request),
                Input::EvictFetchSessions => self.broker.fetch_sessions.evict_all(host.fetch_session_slots()),
                Input::StallMetadata(until) => host.lock().metadata_stalled_until = until,
                Input::Stop => self.stop_request.cancel(),
                Input::ClockStepped(offset_ms) => host.lock().clock_offset_ms = offset_ms,
            }
            self.take_outputs()
        })
    }

    /// Runs the broker until it has outputs, so that the checkers see the state which belongs to them. Returns none once the
    /// broker is idle.
    pub(super) fn step(&mut self) -> Vec<Output> {
        simulation::enter(Arc::clone(&self.host) as _, || {
            loop {
                let has_run = self.host.run_next() || self.poll_node() || self.host.scheduler.has_ready_task();
                let outputs = self.take_outputs();
                if !has_run || !outputs.is_empty() {
                    return outputs;
                }
            }
        })
    }

    /// When it needs a tick at the latest, apart from the timers of its tasks.
    pub(super) fn wake_at(&self, now: u64) -> u64 {
        let work = self.host.scheduler.next_work_at();
        let Node::Running(node) = &self.node else { return work };
        work.min(now + node.time_until_due().as_millis() as u64)
    }

    pub(super) fn scheduler(&self) -> &super::scheduler::Scheduler {
        &self.host.scheduler
    }

    fn poll_node(&mut self) -> bool {
        let Node::Running(thread) = &mut self.node else { return false };
        let mut has_run = thread.poll();
        let is_controller = thread.node().is_active_controller();
        if !std::mem::replace(&mut self.was_controller, is_controller) && is_controller {
            self.host.push(Output::Observed(ProcessObservation::BecameController));
        }
        if self.images.has_changed().unwrap_or(false) {
            let image = Arc::clone(&self.images.borrow_and_update());
            self.host.lock().loses_transactions = loses_transactions(self.broker.id, &self.broker.image(), &image);
            self.host.push(Output::Observed(ProcessObservation::Image(image)));
        }
        if let Ok(job) = self.snapshots.try_recv() {
            self.broker.cluster.controller.send_outcome(NodeEvent::SnapshotWritten(job.run()));
            has_run = true;
        }
        if thread.has_ended() {
            let closed = Node::Closed(thread.node().member(), thread.node().voter_sets().clone());
            if let Node::Running(thread) = std::mem::replace(&mut self.node, closed) {
                thread.end();
            }
        }
        has_run
    }

    fn take_outputs(&mut self) -> Vec<Output> {
        self.report_events();
        let mut outputs = std::mem::take(&mut self.host.lock().outputs);
        outputs.extend(self.broker.platform.failure.reason().map(|reason| Output::Exit(Err(reason.to_owned()))));
        outputs
    }
}

/// The tasks own the broker, and the broker owns the host, so the tasks have to be dropped explicitly.
impl Drop for Process {
    fn drop(&mut self) {
        simulation::enter(Arc::clone(&self.host) as _, || self.host.scheduler.close());
    }
}

/// Whether the newest image moves a transaction coordinator away from this broker.
fn loses_transactions(id: BrokerId, applied: &Image, newest: &Image) -> bool {
    applied.topic(TRANSACTIONS_TOPIC).zip(newest.topic(TRANSACTIONS_TOPIC)).is_some_and(|(before, after)| {
        let mut partitions = before.partitions.iter().zip(&after.partitions);
        partitions.any(|(before, after)| before.leader == Some(id) && after.leader != before.leader)
    })
}
