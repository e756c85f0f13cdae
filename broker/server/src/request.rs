// SPDX-License-Identifier: Apache-2.0
//! The input and output of handlers: the context of a request, and the outcome that a handler returns.
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use odradek_disk::FileRegion;
use odradek_model::Principal;
use odradek_net::budget::Charge;
use odradek_net::{CloseReason, ConnectionContext, Flow};
use odradek_wire::RequestHeader;

use crate::authorization::{Access, Completion};

/// What each connection may have in memory anyway (docs/design/memory.md, "A broker").
const MAX_SMALL_RESPONSE_BYTES: usize = 64 << 10;

/// What a handler knows about a request besides its body (`RequestContext` in Kafka).
#[derive(Debug)]
pub struct RequestContext<'a> {
    /// Version of request and response.
    pub version: i16,
    /// The request header.
    pub header: &'a RequestHeader,
    pub connection: &'a ConnectionContext,
    /// Size of the request, with its header.
    pub request_bytes: usize,
    /// What the client may do.
    pub(crate) access: Access,
}

impl RequestContext<'_> {
    /// The client id, empty if null.
    pub fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or_default()
    }

    /// The client that takes turns with others on the controller. A forwarded request has a principal even if its client
    /// has not authenticated itself; then its address counts too.
    pub(crate) fn client(&self) -> Flow {
        let principal = Some(self.connection.principal()).filter(|principal| **principal != Principal::anonymous());
        Flow::new(principal, self.connection.address.ip())
    }
}

/// The response of a handler.
#[derive(Debug)]
pub struct PreparedResponse<T> {
    /// The body.
    pub response: T,
    /// The memory charge of records in the response, held until it is written.
    pub charge: Option<Charge>,
    /// The file regions for records that the response does not contain ([`odradek_wire::Records::Elsewhere`]), in
    /// the order of the response.
    pub files: Vec<FileRegion>,
    /// How long a Produce has waited for its commit, or a Fetch for new records. For the metrics.
    pub waited: Duration,
}

impl<T> From<T> for PreparedResponse<T> {
    fn from(response: T) -> Self {
        Self { response, charge: None, files: Vec::new(), waited: Duration::ZERO }
    }
}

/// What a handler returns.
pub enum HandlerOutcome<T> {
    /// The response.
    Ready(PreparedResponse<T>),
    /// The response follows. Meanwhile later requests of the connection are started unless they depend on it.
    Pending(Pin<Box<dyn Future<Output = PreparedResponse<T>> + Send>>),
    /// The rest of the start is expensive and runs on another thread. Until then no later request of the connection is
    /// started.
    Expensive(Box<dyn FnOnce() -> Self + Send>),
    /// The start has to wait. Until then no later request of the connection is started.
    Starting(Pin<Box<dyn Future<Output = Self> + Send>>),
    /// As `Pending`, but the rest is known only then. It is usually expensive.
    PendingOutcome(Pin<Box<dyn Future<Output = Self> + Send>>),
    /// No response is sent (`acks=0`).
    NoResponse,
    /// As `NoResponse`, but the request has not finished, and may close the connection.
    PendingWithoutResponse(Pin<Box<dyn Future<Output = Option<CloseReason>> + Send>>),
    /// The connection is closed without a response.
    Close(CloseReason),
}

impl<T> HandlerOutcome<T> {
    /// A response without records.
    pub fn ready(response: T) -> Self {
        Self::Ready(PreparedResponse::from(response))
    }

    /// A response of about `bytes`, which depend on the broker's state and not on the request. A large one is built when
    /// it is the client's turn, and only if the client reads its responses.
    pub(crate) fn sized(bytes: usize, build: impl FnOnce() -> T + Send + 'static) -> Self {
        Self::expensive_if(bytes > MAX_SMALL_RESPONSE_BYTES, move || Self::ready(build()))
    }

    /// Does cheap work at once.
    pub(crate) fn expensive_if(is_expensive: bool, work: impl FnOnce() -> Self + Send + 'static) -> Self {
        if is_expensive { Self::Expensive(Box::new(work)) } else { work() }
    }

    /// Passes the response to `complete`, for example to add the refused parts of the request.
    pub(crate) fn completed_by(self, complete: Completion<T>) -> Self
    where
        T: 'static,
    {
        fn add<T>(complete: Completion<T>, mut response: PreparedResponse<T>) -> PreparedResponse<T> {
            complete(&mut response.response);
            response
        }
        match self {
            Self::Ready(response) => Self::Ready(add(complete, response)),
            Self::Pending(future) => Self::Pending(Box::pin(async move { add(complete, future.await) })),
            Self::Expensive(work) => Self::Expensive(Box::new(move || work().completed_by(complete))),
            Self::Starting(future) => Self::Starting(Box::pin(async move { future.await.completed_by(complete) })),
            Self::PendingOutcome(future) => {
                Self::PendingOutcome(Box::pin(async move { future.await.completed_by(complete) }))
            }
            // Closing the connection is the only way to report the error.
            Self::NoResponse | Self::PendingWithoutResponse(_) => Self::Close(CloseReason::FailedWithoutAcks),
            Self::Close(reason) => Self::Close(reason),
        }
    }

    /// A future response.
    pub fn pending(future: impl Future<Output = PreparedResponse<T>> + Send + 'static) -> Self {
        Self::Pending(Box::pin(future))
    }
}
