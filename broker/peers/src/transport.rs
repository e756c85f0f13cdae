// SPDX-License-Identifier: Apache-2.0
//! Lets the simulation carry the requests between brokers, in place of sockets.
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::BrokerId;
use odradek_wire::{Text, frame};

use crate::{PeerError, PeerLane, PeerRequest};

/// The frame of a response without its size, or `None` if the connection broke or the deadline passed.
pub type ResponseFrame = Pin<Box<dyn Future<Output = Option<Bytes>> + Send>>;

/// Carries encoded requests to other brokers. It stands for connections that are already authenticated.
pub trait PeerTransport: Send + Sync {
    /// Sends the frame of a request, without its size.
    fn exchange(&self, to: BrokerId, lane: PeerLane, request: Bytes, deadline: Duration) -> ResponseFrame;
}

/// Sends a request in its newest version.
pub(crate) async fn call<R: PeerRequest>(
    transport: &dyn PeerTransport,
    (to, lane): (BrokerId, PeerLane),
    request: &R,
    deadline: Duration,
) -> Result<R::Response, PeerError> {
    let segments =
        request.encode_frame(R::MAX_VERSION, 0, &Text::default()).map_err(|error| PeerError::Call(error.into()))?;
    let request = frame::join(segments);
    let response = transport.exchange(to, lane, request, deadline).await;
    let response = response.ok_or(PeerError::TimedOut { may_have_arrived: true })?;
    R::decode_frame(response, R::MAX_VERSION)
        .map(|(_, response)| response)
        .map_err(|error| PeerError::Call(error.into()))
}
