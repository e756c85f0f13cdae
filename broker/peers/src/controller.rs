// SPDX-License-Identifier: Apache-2.0
//! The interface to the metadata node of this process, which is the active controller while this broker holds that
//! role. One thread handles all events in order. Must not depend on the wire protocol.
//!
//! - [`ControllerHandle`]: for callers. Nothing blocks on a full queue: the event is rejected
//!   ([`ControllerError::Busy`]) or, if the protocol repeats it, dropped.
//! - [`ControllerInbox`]: the thread's end of the queue.
//! - [`QuorumNetwork`]: the port by which the thread sends messages.
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use odradek_coordination::quorum::{Message, QuorumInput};
use odradek_metadata::{
    ControllerCommand, ControllerReply, FeatureLevelTooLow, Heartbeat, HeartbeatReply, Probe, StaleHeartbeat,
    TypedCommand, WrittenSnapshot, typed_reply,
};
use odradek_model::{BrokerId, ControllerEpoch, Offset, ProbeOutcome};
use tokio::sync::{oneshot, watch};

/// Maximum number of queued commands and heartbeats. Each command costs an fsync of a few ms: 256 take about a
/// second.
const MAX_QUEUED_COMMANDS: usize = 256;
/// Maximum number of queued quorum messages and lost connections. Each member has one fetch in flight, so a cluster
/// of 100 brokers has about as many messages at a time; the only large one (a response with records, 1 MiB) is the
/// one that this broker requested.
const MAX_QUEUED_MESSAGES: usize = 1024;
/// Timeout of a command or heartbeat. Commits take milliseconds; a controller that has lost its voters steps down
/// within a session timeout.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of a stop, for a node that hangs. The node itself gives up the release of the Lease after 5 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The controller's reply to a command, sent after everything that it depends on is committed.
#[derive(Debug)]
pub struct CommittedReply<R = ControllerReply> {
    /// The reply.
    pub reply: R,
    /// The epoch of the controller that replied.
    pub epoch: ControllerEpoch,
    /// The end offset of the metadata that the reply depends on. A broker that has applied it sees the effect of the
    /// command.
    pub end: Offset,
}

/// Why a command has no reply of its own.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// This broker is not the active controller, or stepped down before the commit; then the outcome is unknown.
    #[error("this broker is not the controller{}", newest(*.controller, *.epoch))]
    NotController {
        /// The newest controller known.
        controller: Option<BrokerId>,
        /// The epoch of that controller.
        epoch: ControllerEpoch,
    },
    /// The queue is full. The command was not executed.
    #[error("the controller is busy; retry")]
    Busy,
    /// The metadata node has stopped.
    #[error("the controller has stopped")]
    Stopped,
    /// No reply within the timeout. The command may still be executed.
    #[error("the controller timed out")]
    TimedOut,
    /// The cluster's feature level does not support the command yet. It was not executed.
    #[error("requires feature level {needed}, but the cluster is at {present}")]
    FeatureLevelTooLow {
        /// The level that the command needs.
        needed: u32,
        /// The cluster's level.
        present: u32,
    },
}

fn newest(controller: Option<BrokerId>, epoch: ControllerEpoch) -> String {
    controller.map(|broker| format!("; the controller of epoch {epoch} is broker {broker}")).unwrap_or_default()
}

/// The state of the controller and of the quorum, as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ControllerStatus {
    /// The highest known controller epoch.
    pub epoch: ControllerEpoch,
    /// The controller of that epoch, if known. It may not have committed its epoch record yet.
    pub controller: Option<BrokerId>,
    /// Whether this broker is the active controller.
    pub is_controller: bool,
    /// The end offset of the metadata that is known to be committed.
    pub commit_end: Offset,
    /// The end offset of this broker's metadata log.
    pub log_end: Offset,
    /// Whether this broker is in contact with that controller, or is it. If not, its metadata may be old.
    pub in_contact: bool,
    /// The voters of the metadata log.
    pub voters: Vec<BrokerId>,
    /// When the API server last answered a request for the controller Lease.
    pub lease_answered_at: Option<Instant>,
    /// Whether the controller Lease is lost (coordination.md, "Lease recovery").
    pub lease_is_lost: bool,
}

impl ControllerStatus {
    /// Whether tasks that wait for another controller, or for the contact with it, have to be woken.
    fn has_other_controller(&self, before: &Self) -> bool {
        let controller = |status: &Self| (status.epoch, status.controller, status.is_controller, status.in_contact);
        controller(self) != controller(before)
    }
}

/// The network port of the metadata node. No call blocks.
pub trait QuorumNetwork: Send + Sync + Debug {
    /// Sends a message, or drops it if the broker's queue is full: the protocol repeats messages.
    fn send(&self, to: BrokerId, message: Message);

    /// Checks within 500 ms whether the broker's process is alive; `done` receives the outcome.
    fn probe(&self, broker: BrokerId, done: Box<dyn FnOnce(ProbeOutcome) + Send>);
}

/// Receives the reply. The receiver may be dropped.
pub type ResponseSender<T> = oneshot::Sender<Result<T, ControllerError>>;

/// The reply to a heartbeat, with the epoch of the controller that sent it.
pub type HeartbeatResult = (ControllerEpoch, Result<HeartbeatReply, StaleHeartbeat>);

/// An event for the metadata node.
#[derive(Debug)]
pub enum NodeEvent {
    /// A command for the controller.
    Command(Box<ControllerCommand>, ResponseSender<CommittedReply>),
    /// A heartbeat of a broker.
    Heartbeat(Heartbeat, ResponseSender<HeartbeatResult>),
    /// An input of the quorum.
    Quorum(Box<QuorumInput>),
    /// A connection to or from the broker was refused or reset.
    ConnectionLost(BrokerId),
    /// The discovery has found these brokers, in place of the ones that it found earlier.
    BrokersDiscovered {
        /// The brokers.
        brokers: BTreeSet<BrokerId>,
        /// Whether all running brokers were asked.
        is_complete: bool,
    },
    /// The outcome of a probe of a broker session.
    ProbeFinished(Probe, ProbeOutcome),
    /// A snapshot of the metadata log was written.
    SnapshotWritten(WrittenSnapshot),
    /// Close the metadata log and stop.
    Stop {
        /// Whether to hand over the controller Lease first, as a clean stop does.
        hand_over: bool,
        /// Notified when the node has stopped.
        done: oneshot::Sender<()>,
    },
}

/// An occupied slot of the queue, freed when the thread takes the event.
#[derive(Debug)]
struct QueueSlot(Arc<AtomicUsize>);

impl QueueSlot {
    fn take(used: &Arc<AtomicUsize>, slots: usize) -> Option<Self> {
        let increment = |n: usize| (n < slots).then_some(n + 1);
        used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, increment).ok().map(|_| Self(Arc::clone(used)))
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sends events to the metadata node. Clones use the same node.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    // Unbounded itself: each kind of event is bounded by slots, or by the node's calls in flight.
    queue: Sender<(NodeEvent, Option<QueueSlot>)>,
    commands: Arc<AtomicUsize>,
    messages: Arc<AtomicUsize>,
    status: watch::Receiver<ControllerStatus>,
}

/// The queue of events, and the published status.
#[derive(Debug)]
pub struct ControllerInbox {
    queue: Receiver<(NodeEvent, Option<QueueSlot>)>,
    status: watch::Sender<ControllerStatus>,
}

/// The two ends of the queue of a metadata node.
pub fn channel() -> (ControllerHandle, ControllerInbox) {
    let (sender, receiver) = std::sync::mpsc::channel();
    let (published, status) = watch::channel(ControllerStatus::default());
    let handle = ControllerHandle { queue: sender, commands: Arc::default(), messages: Arc::default(), status };
    (handle, ControllerInbox { queue: receiver, status: published })
}

impl ControllerHandle {
    /// Executes a command if this broker is the active controller. Returns once the reply is committed
    /// (coordination.md, "Committed reads").
    ///
    /// # Errors
    /// [`ControllerError`]
    pub async fn execute<C: TypedCommand>(&self, command: C) -> Result<CommittedReply<C::Reply>, ControllerError> {
        let command = Box::new(command.into());
        let CommittedReply { reply, epoch, end } = self.request(|reply| NodeEvent::Command(command, reply)).await?;
        match typed_reply::<C>(reply) {
            Ok(reply) => Ok(CommittedReply { reply, epoch, end }),
            Err(FeatureLevelTooLow { needed, present }) => Err(ControllerError::FeatureLevelTooLow { needed, present }),
        }
    }

    /// Handles a broker's heartbeat if this broker is the active controller.
    ///
    /// # Errors
    /// [`ControllerError`]
    pub async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<HeartbeatResult, ControllerError> {
        self.request(|reply| NodeEvent::Heartbeat(heartbeat, reply)).await
    }

    /// Queues a quorum message of an authenticated peer. Drops it if the queue is full: the protocol repeats
    /// messages.
    pub fn receive(&self, message: Message) {
        self.send_or_drop(NodeEvent::Quorum(Box::new(QuorumInput::Received(message))));
    }

    /// Reports that a connection to or from the broker was refused or reset.
    pub fn connection_lost(&self, broker: BrokerId) {
        self.send_or_drop(NodeEvent::ConnectionLost(broker));
    }

    /// Queues the outcome of a call that the node made. Never dropped: each call has one outcome, and few are in
    /// flight.
    pub fn send_outcome(&self, event: NodeEvent) {
        let _ = self.queue.send((event, None));
    }

    /// The current status, which notifies when the controller or the contact with it changes.
    pub fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.status.clone()
    }

    /// Stops the node and returns when its files are closed. With `hand_over` it first releases the controller Lease
    /// if this broker holds it, as a clean stop does; otherwise the node ends as if the process had died.
    pub async fn stop(&self, hand_over: bool) {
        let (done, is_done) = oneshot::channel();
        if self.queue.send((NodeEvent::Stop { hand_over, done }, None)).is_ok() {
            let _ = tokio::time::timeout(STOP_TIMEOUT, is_done).await;
        }
    }

    fn request<T, F: FnOnce(ResponseSender<T>) -> NodeEvent>(
        &self,
        event: F,
    ) -> impl Future<Output = Result<T, ControllerError>> + use<T, F> {
        let (sender, reply) = oneshot::channel();
        let queued = match QueueSlot::take(&self.commands, MAX_QUEUED_COMMANDS) {
            None => Err(ControllerError::Busy),
            slot => self.queue.send((event(sender), slot)).map_err(|_| ControllerError::Stopped),
        };
        async move {
            queued?;
            match tokio::time::timeout(REPLY_TIMEOUT, reply).await {
                Err(_) => Err(ControllerError::TimedOut),
                Ok(reply) => reply.unwrap_or(Err(ControllerError::Stopped)),
            }
        }
    }

    fn send_or_drop(&self, event: NodeEvent) {
        if let slot @ Some(_) = QueueSlot::take(&self.messages, MAX_QUEUED_MESSAGES) {
            let _ = self.queue.send((event, slot));
        }
    }
}

/// The result of waiting for an event.
#[derive(Debug)]
pub enum NextEvent {
    /// The next event.
    Event(NodeEvent),
    /// No event within the timeout.
    TimedOut,
    /// All handles are dropped.
    Closed,
}

impl ControllerInbox {
    /// Waits for the next event for at most `timeout`. Blocks.
    pub fn next(&self, timeout: Duration) -> NextEvent {
        match self.queue.recv_timeout(timeout) {
            Ok((event, _slot)) => NextEvent::Event(event),
            Err(RecvTimeoutError::Timeout) => NextEvent::TimedOut,
            Err(RecvTimeoutError::Disconnected) => NextEvent::Closed,
        }
    }

    /// Publishes the status. Notifies receivers only if the controller or its epoch changed.
    pub fn publish_status(&self, status: ControllerStatus) {
        self.status.send_if_modified(|published| {
            let notify = status.has_other_controller(published);
            *published = status;
            notify
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat() -> Heartbeat {
        let broker_id = BrokerId(0);
        Heartbeat {
            broker_id,
            broker_epoch: 1,
            metadata_end: 0,
            wants_fence: false,
            wants_shutdown: false,
            leaderless_logs: Vec::new(),
        }
    }

    #[tokio::test]
    async fn a_full_queue_rejects_commands_but_accepts_outcomes() {
        let (handle, inbox) = channel();
        let waiting: Vec<_> =
            (0..MAX_QUEUED_COMMANDS).map(|_| handle.request(|a| NodeEvent::Heartbeat(heartbeat(), a))).collect();
        assert_eq!(handle.heartbeat(heartbeat()).await, Err(ControllerError::Busy));
        for _ in 0..2 * MAX_QUEUED_MESSAGES {
            handle.connection_lost(BrokerId(1));
        }
        handle.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::ImageLoaded)));
        let mut received = (0, 0, 0);
        while let NextEvent::Event(event) = inbox.next(Duration::ZERO) {
            match event {
                NodeEvent::Heartbeat(_, answer) => {
                    received.0 += 1;
                    let _ = answer.send(Err(ControllerError::TimedOut));
                }
                NodeEvent::ConnectionLost(_) => received.1 += 1,
                _ => received.2 += 1,
            }
        }
        assert_eq!(received, (MAX_QUEUED_COMMANDS, MAX_QUEUED_MESSAGES, 1));
        for waiting in waiting {
            assert_eq!(waiting.await, Err(ControllerError::TimedOut));
        }
        drop(inbox);
        assert_eq!(handle.heartbeat(heartbeat()).await, Err(ControllerError::Stopped));
    }

    #[test]
    fn only_a_change_of_the_controller_notifies() {
        let (handle, inbox) = channel();
        let mut status = handle.status();
        let renewed = ControllerStatus { lease_answered_at: Some(Instant::now()), ..ControllerStatus::default() };
        inbox.publish_status(renewed.clone());
        assert!(!status.has_changed().unwrap());
        assert_eq!(*status.borrow(), renewed);
        inbox.publish_status(ControllerStatus { epoch: 1, ..renewed });
        assert!(status.has_changed().unwrap());
        assert_eq!(status.borrow_and_update().epoch, 1);
    }
}
