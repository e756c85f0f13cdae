// SPDX-License-Identifier: Apache-2.0
//! The interface to the metadata node of this process, which runs the active controller while this broker holds that
//! role. A single thread handles all of the node's events.
//!
//! The thread takes heartbeats first, and then the other events that keep the cluster running, in their order of
//! arrival. It takes a client's command only when none of these is waiting (docs/protocol/coordination.md, "Order of
//! work"). Each kind of event is queued with its own bound.
//!
//! - [`ControllerHandle`] is the callers' end of the queue. A call never blocks on a full queue: the event is rejected
//!   ([`ControllerError::Busy`]), or dropped if the protocol will repeat it anyway.
//! - [`ControllerInbox`] is the thread's end of the queue.
//! - [`QuorumNetwork`] is the interface through which the thread sends messages.
//!
//! This module must not depend on the wire protocol.
mod client_queue;

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use odradek_metadata::{
    ControllerCommand, ControllerReply, Heartbeat, HeartbeatReply, Probe, StaleHeartbeat, TypedCommand,
    WrittenSnapshot, typed_reply,
};
use odradek_model::{Account, BrokerId, ControllerEpoch, Offset, ProbeOutcome};
use odradek_net::Flow;
pub use odradek_quorum::quorum::ReplicaDescription;
use odradek_quorum::quorum::{Message, QuorumInput};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use self::client_queue::ClientQueue;

/// Maximum number of queued heartbeats. Each broker has one in flight, and another one after each timeout of 2 s.
const MAX_QUEUED_HEARTBEATS: usize = 1024;
/// Maximum number of queued commands of brokers: registrations, ISR changes, uploads and blocks of producer ids. Each
/// costs an fsync of a few ms: 256 take about a second.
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
    /// The command was executed, but this unfenced broker may still act on older metadata.
    #[error("the controller has executed the request, but broker {0} has not applied the metadata yet; retry")]
    NotApplied(BrokerId),
}

fn newest(controller: Option<BrokerId>, epoch: ControllerEpoch) -> String {
    controller.map_or_default(|broker| format!("; the controller of epoch {epoch} is broker {broker}"))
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
    /// The voters of the metadata log. Empty if this broker has last read the Lease before the first election.
    pub voters: Vec<BrokerId>,
    /// The voters that this broker has sent to the Lease in a write whose outcome is unknown.
    pub pending_voters: Vec<BrokerId>,
    /// The replicas of the metadata log. Only the controller knows them.
    pub replicas: Vec<ReplicaDescription>,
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

type ResponseReceiver<T> = oneshot::Receiver<Result<T, ControllerError>>;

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
        used.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).ok().map(|_| Self(Arc::clone(used)))
    }
}

impl Drop for QueueSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The events that wait for the thread.
#[derive(Debug, Default)]
struct Events {
    heartbeats: VecDeque<NodeEvent>,
    /// Unbounded itself: each kind of event is bounded by slots, or by the node's calls in flight.
    of_cluster: VecDeque<(NodeEvent, Option<QueueSlot>)>,
    /// `None` stands for this broker, which acts for clients too.
    of_clients: ClientQueue<Option<Flow>, (Box<ControllerCommand>, ResponseSender<CommittedReply>)>,
    /// The inbox, or all handles, are dropped.
    is_closed: bool,
}

impl Events {
    fn pop(&mut self) -> Option<NodeEvent> {
        let urgent = self.heartbeats.pop_front().or_else(|| self.of_cluster.pop_front().map(|(event, _slot)| event));
        urgent.or_else(|| self.of_clients.pop().map(|(command, reply)| NodeEvent::Command(command, reply)))
    }
}

#[derive(Debug, Default)]
struct Queue {
    events: Mutex<Events>,
    changed: Condvar,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Events> {
        self.events.lock()
    }
}

/// The end of the queue that all handles share.
#[derive(Debug)]
struct Sender(Arc<Queue>);

impl Sender {
    /// Changes the events unless the node has stopped, and wakes its thread.
    fn add<T>(&self, change: impl FnOnce(&mut Events) -> T) -> Result<T, ControllerError> {
        let mut events = self.0.lock();
        let outcome = if events.is_closed { Err(ControllerError::Stopped) } else { Ok(change(&mut events)) };
        drop(events);
        self.0.changed.notify_one();
        outcome
    }

    fn send(&self, event: NodeEvent, slot: Option<QueueSlot>) -> Result<(), ControllerError> {
        self.add(|events| events.of_cluster.push_back((event, slot)))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        let _ = self.add(|events| events.is_closed = true);
    }
}

/// Sends events to the metadata node. Clones use the same node.
#[derive(Debug, Clone)]
pub struct ControllerHandle {
    queue: Arc<Sender>,
    commands: Arc<AtomicUsize>,
    messages: Arc<AtomicUsize>,
    status: watch::Receiver<ControllerStatus>,
}

/// The queue of events, and the published status.
#[derive(Debug)]
pub struct ControllerInbox {
    queue: Arc<Queue>,
    status: watch::Sender<ControllerStatus>,
}

/// The two ends of the queue of a metadata node.
pub fn channel() -> (ControllerHandle, ControllerInbox) {
    let queue = Arc::<Queue>::default();
    let (published, status) = watch::channel(ControllerStatus::default());
    let sender = Arc::new(Sender(Arc::clone(&queue)));
    let handle = ControllerHandle { queue: sender, commands: Arc::default(), messages: Arc::default(), status };
    (handle, ControllerInbox { queue, status: published })
}

impl ControllerHandle {
    /// Executes a command of a broker if this broker is the active controller. Returns once the reply is committed
    /// (coordination.md, "Committed reads").
    ///
    /// # Errors
    /// Fails if this broker is not the active controller, or if the controller is busy, has stopped or does not reply
    /// in time. After a timeout or a change of controller, the command may still take effect.
    pub async fn execute<C: TypedCommand>(&self, command: C) -> Result<CommittedReply<C::Reply>, ControllerError> {
        self.execute_for(None, command).await
    }

    /// As [`Self::execute`], when it is the turn of this client; `None` stands for a broker.
    ///
    /// # Errors
    /// Fails if this broker is not the active controller, or if the controller is busy, has stopped or does not reply
    /// in time. After a timeout or a change of controller, the command may still take effect.
    pub async fn execute_for<C: TypedCommand>(
        &self,
        client: Option<Flow>,
        command: C,
    ) -> Result<CommittedReply<C::Reply>, ControllerError> {
        let CommittedReply { reply, epoch, end } =
            wait_for_reply(self.queue_command(client.as_ref(), command.into())?).await?;
        Ok(CommittedReply { reply: typed_reply::<C>(reply), epoch, end })
    }

    /// Handles a broker's heartbeat if this broker is the active controller.
    ///
    /// # Errors
    /// Fails if this broker is not the active controller, or if the controller is busy, has stopped or does not reply
    /// in time.
    pub async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<HeartbeatResult, ControllerError> {
        wait_for_reply(self.queue_heartbeat(heartbeat)?).await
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
        let _ = self.queue.send(event, None);
    }

    /// The current status, which notifies when the controller or the contact with it changes.
    pub fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.status.clone()
    }

    /// Stops the node and returns when its files are closed. With `hand_over` it first releases the controller Lease
    /// if this broker holds it, as a clean stop does; otherwise the node ends as if the process had died.
    pub async fn stop(&self, hand_over: bool) {
        let (done, is_done) = oneshot::channel();
        if self.queue.send(NodeEvent::Stop { hand_over, done }, None).is_ok() {
            let _ = tokio::time::timeout(STOP_TIMEOUT, is_done).await;
        }
    }

    fn queue_command(
        &self,
        client: Option<&Flow>,
        command: ControllerCommand,
    ) -> Result<ResponseReceiver<CommittedReply>, ControllerError> {
        let (sender, reply) = oneshot::channel();
        let account =
            if let Some(Flow::Principal(principal)) = client { Account::of(principal) } else { Account::COMMON };
        let command = Box::new(command.for_account(account));
        if matches!(
            *command,
            ControllerCommand::RegisterBroker(_)
                | ControllerCommand::AlterPartition(_)
                | ControllerCommand::AlterTiered(_)
                | ControllerCommand::AllocateProducerIds(_)
        ) {
            let slot = QueueSlot::take(&self.commands, MAX_QUEUED_COMMANDS).ok_or(ControllerError::Busy)?;
            self.queue.send(NodeEvent::Command(command, sender), Some(slot))?;
        } else {
            let (client, bytes) = (client.cloned(), command.client_bytes());
            for (_, refused) in self.queue.add(|events| events.of_clients.push(&client, (command, sender), bytes))? {
                let _ = refused.send(Err(ControllerError::Busy));
            }
        }
        Ok(reply)
    }

    fn queue_heartbeat(&self, heartbeat: Heartbeat) -> Result<ResponseReceiver<HeartbeatResult>, ControllerError> {
        let (sender, reply) = oneshot::channel();
        self.queue.add(|events| {
            if events.heartbeats.len() == MAX_QUEUED_HEARTBEATS {
                return Err(ControllerError::Busy);
            }
            events.heartbeats.push_back(NodeEvent::Heartbeat(heartbeat, sender));
            Ok(reply)
        })?
    }

    fn send_or_drop(&self, event: NodeEvent) {
        if let slot @ Some(_) = QueueSlot::take(&self.messages, MAX_QUEUED_MESSAGES) {
            let _ = self.queue.send(event, slot);
        }
    }
}

async fn wait_for_reply<T>(reply: ResponseReceiver<T>) -> Result<T, ControllerError> {
    match tokio::time::timeout(REPLY_TIMEOUT, reply).await {
        Err(_) => Err(ControllerError::TimedOut),
        Ok(reply) => reply.unwrap_or(Err(ControllerError::Stopped)),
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
        let mut next = None;
        let mut events = self.queue.lock();
        let is_empty = |events: &mut Events| {
            next = events.pop();
            next.is_none() && !events.is_closed
        };
        self.queue.changed.wait_while_for(&mut events, is_empty, timeout);
        match next {
            Some(event) => NextEvent::Event(event),
            None if events.is_closed => NextEvent::Closed,
            None => NextEvent::TimedOut,
        }
    }

    /// Takes the next event if there is one, without waiting.
    pub fn try_next(&self) -> Option<NodeEvent> {
        self.queue.lock().pop()
    }

    /// The number of waiting events that go before the commands of clients.
    pub fn urgent_events(&self) -> usize {
        let events = self.queue.lock();
        events.heartbeats.len() + events.of_cluster.len()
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

impl Drop for ControllerInbox {
    /// The waiting requests fail with [`ControllerError::Stopped`].
    fn drop(&mut self) {
        *self.queue.lock() = Events { is_closed: true, ..Events::default() };
    }
}

#[cfg(test)]
mod tests;
