// SPDX-License-Identifier: Apache-2.0
//! Sends requests to the active controller: within this process if this broker is the controller, and otherwise over a
//! private connection to the newest known controller.
//!
//! A command that was certainly not executed is retried until its deadline, even if the controller changes in the
//! meantime. A command that may have been executed is retried only if it is idempotent. A response is discarded if its
//! controller epoch is below the highest one known (coordination.md, "Committed reads").
//!
//! This module must not depend on what a command does.
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use odradek_metadata::{
    AllocateProducerIds, AllocateProducerIdsError, AlterPartition, AlterPartitionReply, AlterTiered, Heartbeat,
    HeartbeatReply, ProducerIdBlock, RegisterBroker, RegisterBrokerError, StaleHeartbeat, StopVerdict, TypedCommand,
};
use odradek_model::{BrokerEpoch, BrokerId, ControllerEpoch};
use odradek_net::turns::Turns;
use odradek_net::{ConnectionContext, Flow};
use odradek_wire::private::{
    AllocateProducerIdsResponse, AlterPartitionResponse, AlterTieredResponse, BrokerHeartbeatResponse, EnvelopeRequest,
    EnvelopeResponse, PeerRequest, RegisterBrokerResponse,
};
use odradek_wire::{ErrorCode, Request, Text, frame};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::{PeerError, PeerLane, Peers};
use crate::commands::{self, MalformedMessage};
use crate::controller::{ControllerError, ControllerHandle, ControllerStatus};
use crate::controller_response::ControllerResponse;

/// Back-off before a retry, unless a newer controller becomes known first.
const RETRY_BACK_OFF: Duration = Duration::from_millis(50);
/// Maximum number of client requests forwarded at a time, each on its own connection so that none waits for the
/// commit of another. The controller handles one after another, and a commit takes milliseconds: four keep it busy
/// over a round trip. This also bounds the memory for responses.
const MAX_FORWARDED: u8 = 4;

/// Why a request to the controller failed.
#[derive(Debug, thiserror::Error)]
pub enum ControllerClientError {
    /// The request was certainly not executed.
    #[error("no controller accepted the request: {0}")]
    NotExecuted(String),
    /// The request may have been executed.
    #[error("the controller may have executed the request: {0}")]
    Unknown(String),
    /// The response is malformed.
    #[error("malformed response of the controller: {0}")]
    Malformed(#[from] MalformedMessage),
}

/// Whether a command that may have been executed is retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    /// The command is idempotent.
    Idempotent,
    /// The caller decides about a retry.
    Never,
}

/// A response, with the epoch of the controller that sent it.
type WithEpoch<T> = (ControllerEpoch, T);

/// The outcome of an attempt.
enum Attempt<T> {
    Done(ControllerEpoch, T),
    /// Certainly not executed; the broker may have named another controller.
    NotExecuted(String, Option<WithEpoch<BrokerId>>),
    Unknown(String),
    Failed(ControllerClientError),
}

/// Sends requests to the active controller of the cluster.
#[derive(Debug)]
pub struct ControllerClient {
    local: ControllerHandle,
    peers: Arc<Peers>,
    /// The highest controller epoch of a response.
    highest_epoch: AtomicI64,
    /// Clients take turns, as on the controller.
    forwarding: Arc<Turns<Flow>>,
    /// Forwarding lanes without a request.
    free_lanes: Mutex<Vec<u8>>,
}

impl ControllerClient {
    /// A client that uses `local` if this broker is the controller, and `peers` otherwise.
    pub fn new(local: ControllerHandle, peers: Arc<Peers>) -> Self {
        Self {
            local,
            peers,
            highest_epoch: AtomicI64::new(0),
            forwarding: Turns::new(usize::from(MAX_FORWARDED)),
            free_lanes: Mutex::new((0..MAX_FORWARDED).collect()),
        }
    }

    /// Whether this broker is the active controller.
    pub fn is_controller(&self) -> bool {
        self.local.status().borrow().is_controller
    }

    /// The highest controller epoch that this broker knows.
    pub(crate) fn known_epoch(&self) -> ControllerEpoch {
        self.local.status().borrow().epoch
    }

    /// Registers this broker. Idempotent.
    ///
    /// # Errors
    /// The outer error means that no controller gave a usable response within `deadline`. The inner error is the
    /// controller's rejection of the request.
    pub async fn register(
        &self,
        command: &RegisterBroker,
        deadline: Duration,
    ) -> Result<Result<BrokerEpoch, RegisterBrokerError>, ControllerClientError> {
        let request = commands::register_request(command);
        let read = |response: &RegisterBrokerResponse| commands::decode_register_response(command, response);
        let local = || self.execute(command.clone());
        self.send(PeerLane::Control, Retry::Idempotent, deadline, local, &request, read)
            .await
            .map(|(_, registered)| registered)
    }

    /// Sends a heartbeat. The reply comes with the epoch of the controller that received it.
    ///
    /// # Errors
    /// The outer error means that no controller gave a usable response within `deadline`. The inner error is the
    /// controller's rejection of the request.
    pub async fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
        deadline: Duration,
    ) -> Result<(ControllerEpoch, Result<HeartbeatReply, StaleHeartbeat>), ControllerClientError> {
        let request = commands::heartbeat_request(heartbeat);
        let read = |response: &BrokerHeartbeatResponse| commands::decode_heartbeat_response(heartbeat, response);
        let local = || async {
            match self.local.heartbeat(heartbeat.clone()).await {
                Ok((epoch, reply)) => Attempt::Done(epoch, reply),
                Err(error) => unavailable(&error),
            }
        };
        self.send(PeerLane::Heartbeat, Retry::Idempotent, deadline, local, &request, read).await
    }

    /// Sends ISR changes to the controller of [`AlterPartition::controller_epoch`], without retries: a retry needs a
    /// new sequence number, which only the caller can give.
    ///
    /// # Errors
    /// Fails if the controller gives no usable response within `deadline`. After [`ControllerClientError::Unknown`],
    /// the changes may have been made.
    pub async fn alter_partition(
        &self,
        command: &AlterPartition,
        deadline: Duration,
    ) -> Result<(ControllerEpoch, AlterPartitionReply), ControllerClientError> {
        let request = commands::alter_partition_request(command);
        let read = |response: &AlterPartitionResponse| commands::decode_alter_partition_response(command, response);
        let local = || self.execute(command.clone());
        self.send(PeerLane::Control, Retry::Never, deadline, local, &request, read).await
    }

    /// Proposes changes of tiered partitions. Success does not mean that they were accepted: only the metadata shows that.
    ///
    /// # Errors
    /// Fails if no controller gives a usable response within `deadline`. The changes may still have been made.
    pub async fn alter_tiered(&self, command: &AlterTiered, deadline: Duration) -> Result<(), ControllerClientError> {
        let request = commands::alter_tiered_request(command);
        let read = |_: &AlterTieredResponse| Ok(());
        let local = || self.execute(command.clone());
        self.send(PeerLane::TieredCommits, Retry::Idempotent, deadline, local, &request, read).await.map(drop)
    }

    /// Allocates a block of producer ids. The ids of a lost response are never used.
    ///
    /// # Errors
    /// The outer error means that no controller gave a usable response within `deadline`. The inner error is the
    /// controller's rejection of the request.
    pub async fn allocate_producer_ids(
        &self,
        command: &AllocateProducerIds,
        deadline: Duration,
    ) -> Result<Result<ProducerIdBlock, AllocateProducerIdsError>, ControllerClientError> {
        let request = commands::allocate_request(command);
        let read = |response: &AllocateProducerIdsResponse| commands::decode_allocate_response(command, response);
        let local = || self.execute(command.clone());
        self.send(PeerLane::Control, Retry::Idempotent, deadline, local, &request, read).await.map(|(_, block)| block)
    }

    /// Returns the effects of a stop of a broker; `None` if the broker is not registered.
    ///
    /// # Errors
    /// Fails if no controller gives a usable response within `deadline`.
    pub async fn may_stop(
        &self,
        broker: BrokerId,
        deadline: Duration,
    ) -> Result<Option<StopVerdict>, ControllerClientError> {
        let request = commands::may_stop_request(broker);
        let local = || self.execute(commands::decode_may_stop_request(&request));
        let read = commands::decode_may_stop_response;
        self.send(PeerLane::Admin, Retry::Idempotent, deadline, local, &request, read).await.map(|(_, verdict)| verdict)
    }

    /// Forwards a client's request to the controller, another broker. `request` is the frame as it was received,
    /// without its size. The response is returned unchanged, with the end offset of the metadata that it depends on.
    ///
    /// # Errors
    /// Returns [`ControllerClientError::NotExecuted`] if no controller accepts the request or this broker is the
    /// controller itself, and [`ControllerClientError::Unknown`] if the request may have been executed. There are no
    /// retries.
    pub async fn forward(
        &self,
        peer: &ConnectionContext,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Forwarded, ControllerClientError> {
        let token = peer.token.get().unwrap_or_default();
        let envelope = EnvelopeRequest {
            principal: peer.principal().to_string().into(),
            listener: Text::from(&*peer.listener),
            client_address: Text::from(peer.address.to_string()),
            request: Some(request),
            groups: token.groups.iter().map(Text::from).collect(),
            token_subject: token.subject.as_deref().map(Text::from),
            token_id: token.id.as_deref().map(Text::from),
            pod: token.pod.as_deref().map(Text::from),
        };
        let until = Instant::now() + deadline;
        let late = || ControllerClientError::NotExecuted("too many forwarded requests".to_owned());
        // There are as many lanes as permits.
        let _permit = timeout_at(until, self.forwarding.acquire(&peer.flow())).await.map_err(|_| late())?;
        let lane = FreeLane::take(&self.free_lanes);
        let left = until.saturating_duration_since(Instant::now());
        let local = || async {
            Attempt::<Forwarded>::Failed(ControllerClientError::NotExecuted("this broker is the controller".to_owned()))
        };
        let read = |response: &EnvelopeResponse| {
            Ok(Forwarded {
                response: response.response.clone(),
                end: response.controller.end_offset,
                throttle_time_ms: response.throttle_time_ms,
            })
        };
        let response = self.send(PeerLane::Forwarding(lane.number), Retry::Never, left, local, &envelope, read);
        response.await.map(|(_, forwarded)| forwarded)
    }

    /// Sends a Kafka request of this broker to the controller, another broker, in the request's newest version.
    ///
    /// # Errors
    /// Returns [`ControllerClientError::Malformed`] if the request cannot be encoded or the response cannot be decoded.
    /// Otherwise fails in the same cases as [`ControllerClient::forward`].
    pub async fn request<R: Request>(
        &self,
        peer: &ConnectionContext,
        request: &R,
        deadline: Duration,
    ) -> Result<(R::Response, odradek_model::Offset), ControllerClientError> {
        let version = R::MAX_VERSION;
        let header =
            odradek_wire::RequestHeader { key: R::KEY, version, correlation_id: 0, client_id: None, via: None };
        let malformed = |what| ControllerClientError::Malformed(MalformedMessage(what));
        let segments = frame::encode_request(&header, request).map_err(|_| malformed("request"))?;
        let bytes = frame::join(segments);
        let Forwarded { response, end, .. } = self.forward(peer, bytes, deadline).await?;
        let response = response.ok_or(malformed("missing response"))?;
        let (_, body) =
            frame::decode_response(response, R::KEY, version).map_err(|_| malformed("undecodable response"))?;
        Ok((body, end))
    }

    async fn execute<C: TypedCommand>(&self, command: C) -> Attempt<C::Reply> {
        match self.local.execute(command).await {
            Ok(committed) => Attempt::Done(committed.epoch, committed.reply),
            Err(error) => unavailable(&error),
        }
    }

    /// Sends a request, with retries until the deadline.
    async fn send<T, F, R>(
        &self,
        lane: PeerLane,
        retry: Retry,
        deadline: Duration,
        local: impl Fn() -> F,
        request: &R,
        read: impl Fn(&R::Response) -> Result<T, MalformedMessage>,
    ) -> Result<WithEpoch<T>, ControllerClientError>
    where
        F: Future<Output = Attempt<T>>,
        R: PeerRequest<Response: ControllerResponse>,
    {
        let until = Instant::now() + deadline;
        let mut status = self.local.status();
        let mut hint: Option<WithEpoch<BrokerId>> = None;
        loop {
            let current = status.borrow_and_update().clone();
            let known = current.controller.map(|controller| (current.epoch, controller));
            let target = newest(known, hint.take());
            let attempt = if current.is_controller {
                let abandoned = || Attempt::Unknown("no reply within the deadline".to_owned());
                timeout_at(until, local()).await.unwrap_or_else(|_| abandoned())
            } else if let Some((epoch, controller)) =
                target.filter(|(_, id)| *id != self.peers.identity().broker.broker_id)
            {
                let left = until.saturating_duration_since(Instant::now());
                tokio::select! {
                    biased;
                    response = self.peers.call(controller, lane, request, left) => {
                        self.check_response(response, &read)
                    }
                    // A broker that is no longer the controller may never respond.
                    () = newer_controller(&mut status, epoch) => {
                        Attempt::Unknown(format!("broker {controller} is no longer the controller"))
                    }
                }
            } else {
                Attempt::NotExecuted("no controller is known".to_owned(), None)
            };
            let error = match attempt {
                Attempt::Done(epoch, reply) => return Ok((epoch, reply)),
                Attempt::Failed(error) => return Err(error),
                Attempt::NotExecuted(why, other) => {
                    hint = other.filter(|(epoch, _)| *epoch >= current.epoch);
                    ControllerClientError::NotExecuted(why)
                }
                Attempt::Unknown(why) if retry == Retry::Idempotent => ControllerClientError::Unknown(why),
                Attempt::Unknown(why) => return Err(ControllerClientError::Unknown(why)),
            };
            let pause = (Instant::now() + RETRY_BACK_OFF).min(until);
            if hint.is_none() {
                // An error means that the metadata node has stopped. Then only the back-off ends the wait.
                if let Ok(Err(_)) = timeout_at(pause, status.changed()).await {
                    tokio::time::sleep_until(pause).await;
                }
            } else {
                tokio::time::sleep_until(pause).await;
            }
            if Instant::now() >= until {
                return Err(error);
            }
        }
    }

    fn check_response<T, R: ControllerResponse>(
        &self,
        response: Result<R, PeerError>,
        read: impl Fn(&R) -> Result<T, MalformedMessage>,
    ) -> Attempt<T> {
        let response = match response {
            Ok(response) => response,
            Err(error) if error.may_have_arrived() => return Attempt::Unknown(error.to_string()),
            Err(error) => return Attempt::NotExecuted(error.to_string(), None),
        };
        let controller = response.controller();
        let epoch = controller.controller_epoch;
        match ErrorCode::from_code(controller.error_code) {
            Some(ErrorCode::None) => {
                let highest =
                    self.highest_epoch.fetch_max(epoch, Ordering::Relaxed).max(self.local.status().borrow().epoch);
                if epoch < highest {
                    let what = format!("the response has controller epoch {epoch}, but epoch {highest} is known");
                    return Attempt::Unknown(what);
                }
                match read(&response) {
                    Ok(reply) => Attempt::Done(epoch, reply),
                    Err(malformed) => Attempt::Failed(malformed.into()),
                }
            }
            Some(ErrorCode::NotController) => {
                let other = (controller.controller_id >= 0).then_some((epoch, BrokerId(controller.controller_id)));
                Attempt::NotExecuted("the broker is not the controller".to_owned(), other)
            }
            Some(ErrorCode::ThrottlingQuotaExceeded) => Attempt::NotExecuted("the controller is busy".to_owned(), None),
            Some(ErrorCode::RequestTimedOut) => Attempt::Unknown("the controller timed out".to_owned()),
            _ => Attempt::Failed(MalformedMessage("error code").into()),
        }
    }
}

/// The controller's response to a forwarded request.
#[derive(Debug)]
pub struct Forwarded {
    /// Header and body; `None` if the client's connection has to be closed.
    pub response: Option<Bytes>,
    /// The end offset of the metadata that the response depends on.
    pub end: odradek_model::Offset,
    /// Time for which the client is throttled.
    pub throttle_time_ms: i32,
}

fn unavailable<T>(error: &ControllerError) -> Attempt<T> {
    let why = error.to_string();
    match error {
        ControllerError::Busy | ControllerError::Stopped => Attempt::NotExecuted(why, None),
        // This broker may have been the controller when it accepted the command.
        ControllerError::NotController { .. } | ControllerError::TimedOut | ControllerError::NotApplied(_) => {
            Attempt::Unknown(why)
        }
    }
}

/// Waits until a controller of a later epoch is known.
async fn newer_controller(status: &mut watch::Receiver<ControllerStatus>, epoch: ControllerEpoch) {
    if status.wait_for(|now| now.epoch > epoch && now.controller.is_some()).await.is_err() {
        // The metadata node has stopped, so no newer controller becomes known.
        std::future::pending::<()>().await;
    }
}

/// The controller with the highest epoch.
fn newest(known: Option<WithEpoch<BrokerId>>, hint: Option<WithEpoch<BrokerId>>) -> Option<WithEpoch<BrokerId>> {
    known.into_iter().chain(hint).reduce(|known, hint| if hint.0 > known.0 { hint } else { known })
}

/// A forwarding lane that one request occupies.
struct FreeLane<'a> {
    number: u8,
    free: &'a Mutex<Vec<u8>>,
}

impl<'a> FreeLane<'a> {
    /// # Panics
    /// If no lane is free. Each permit of the semaphore has a lane.
    fn take(free: &'a Mutex<Vec<u8>>) -> Self {
        let number = free.lock().pop();
        Self { number: number.expect("there is a lane for each permit"), free }
    }
}

impl Drop for FreeLane<'_> {
    fn drop(&mut self) {
        self.free.lock().push(self.number);
    }
}
