// SPDX-License-Identifier: Apache-2.0
//! Dispatches requests to their handlers: reads the header, checks the version, decodes the request, calls the
//! handler of its API key and encodes the response.
//!
//! - `api_table`: the handler and the properties of each API.
//! - `audited_changes`: changes wait for their lines in the audit log.
//! - `forwarding`: requests that only the controller can answer.
//! - `private`: requests of other brokers and of the operator.
//! - `request_meter`: the time that requests take, for clients with a quota for it.
//! - `restore_gate`: keeps clients out while the cluster is restored from a backup.
//! - `sasl`: the authentication of clients.
mod api_table;
mod audited_changes;
mod forwarding;
mod private;
mod refused_request;
mod request_meter;
mod restore_gate;
mod sasl;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_disk::FileRegion;
use odradek_model::Planted;
use odradek_net::listener::Listener;
use odradek_net::{
    CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, ResponsePart, Service, StartedRequest,
};
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::threads::on_blocking_thread;
use odradek_wire::private::PrivateHeader;
use odradek_wire::{
    ApiKey, DecodeError, Decoder, Encoder, Message, Request, RequestEffect, RequestHeader, ResponseHeader,
    api_versions, encode,
};
use tokio::net::TcpListener;

use self::api_table::{AnsweredBy, Api};
use self::audited_changes::Handler;
use self::request_meter::RequestMeter;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::metrics::{Metrics, TimedRequest};
use crate::planted::PlantedBug;
use crate::queues::leader::holds_jobs;
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};
use crate::request_threads;

/// Runs a handler within the lines of the audit log, as [`audited_changes::start`] does.
type Audited<R> =
    fn(&Arc<Broker>, &RequestContext<'_>, R, Handler<R>, bool) -> HandlerOutcome<<R as Request>::Response>;

/// The field `action` in the audit log for a login without SASL.
const CERTIFICATE_LOGIN: &str = "TLS";

/// Handles Kafka's requests to a broker and, on the private listener, those of other brokers.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    broker: Arc<Broker>,
    planted: Planted<PlantedBug>,
}

impl Dispatcher {
    /// Handles the requests to `broker`.
    pub fn new(broker: Arc<Broker>) -> Self {
        Self { broker, planted: Planted::default() }
    }

    /// Decodes a request. Continues on another thread if it has long lists.
    fn run<R: Authorize>(
        &self,
        handler: Handler<R>,
        audited: Option<Audited<R>>,
        mut request: ParsedRequest,
        connection: &ConnectionContext,
    ) -> StartedRequest {
        let version = request.header.version;
        // As in Kafka, bytes after the message are ignored: librdkafka 2.12 appends three to a Metadata request for all
        // topics.
        let mut decoder = request.decoder.clone();
        let body = match R::decode(&mut decoder, version) {
            Ok(body) => body,
            Err(error) => {
                connection.set_refusal(format!("{}: {error}", refused_request::describe(&request.bytes)));
                let is_too_large = matches!(error, DecodeError::AllocationLimit { .. });
                return close(if is_too_large { CloseReason::ListsTooLong } else { CloseReason::Malformed });
            }
        };
        let must_move = !request.is_on_request_thread
            && connection.authenticated_peer().is_none()
            && request_threads::has_long_lists(decoder.allocated());
        if !must_move {
            return self.handle(handler, audited, request, body, connection);
        }
        request.is_on_request_thread = true;
        let (this, owned) = (self.clone(), connection.clone());
        self.start_on_request_thread(connection, Box::new(move || this.handle(handler, audited, request, body, &owned)))
    }

    /// Checks the permissions of the client. Then handles the request, or forwards it.
    fn handle<R: Authorize>(
        &self,
        handler: Handler<R>,
        audited: Option<Audited<R>>,
        request: ParsedRequest,
        mut body: R,
        connection: &ConnectionContext,
    ) -> StartedRequest {
        let header = &request.header;
        let (key, version) = (header.key, header.version);
        let requires_controller = Api::of(key).answered_by == AnsweredBy::Controller;
        let access = Access::of_request(&self.broker, connection, header);
        let timed = TimedRequest::of(key, connection.authenticated_peer().is_some());
        let reply = ReplyTo { timed: timed.map(|timed| (timed, request.received)), ..ReplyTo::new(header) };
        let metrics = &self.broker.metrics;
        let refusals = if access.is_unlimited() {
            None
        } else {
            match body.authorize(&access, version) {
                Authorization::Granted => None,
                // The controller would do nothing.
                Authorization::Partly(refusals) if !refusals.has_rest && requires_controller => {
                    let mut response = R::Response::default();
                    (refusals.complete)(&mut response);
                    return StartedRequest::Complete(reply.encode(response.into(), metrics));
                }
                Authorization::Partly(refusals) => Some(refusals),
                Authorization::Refused(response) => {
                    return StartedRequest::Complete(reply.encode(response.into(), metrics));
                }
            }
        };
        let may_forward = requires_controller && !request.is_answered_here && !body.needs_receiving_broker();
        if may_forward && !self.broker.cluster.controller_client.is_controller() {
            return forwarding::forward(self, request, connection);
        }
        let context = RequestContext { version, header, connection, request_bytes: request.bytes.len(), access };
        let outcome = match audited {
            Some(audited) => audited(&self.broker, &context, body, handler, request.is_on_request_thread),
            None => handler(&self.broker, &context, body),
        };
        let outcome = match refusals {
            Some(refusals) => outcome.completed_by(refusals.complete),
            None => outcome,
        };
        let started = self.respond(outcome, reply, connection, request.is_on_request_thread);
        if may_forward {
            forwarding::forward_after_controller_change(self, started, request, connection)
        } else {
            started
        }
    }

    /// Encodes the response when the handler has it. `is_on_request_thread`: the calling thread may do expensive work.
    fn respond<T: Message + Send + 'static>(
        &self,
        outcome: HandlerOutcome<T>,
        reply: ReplyTo,
        connection: &ConnectionContext,
        is_on_request_thread: bool,
    ) -> StartedRequest {
        let metrics = &self.broker.metrics;
        match outcome {
            HandlerOutcome::Ready(response) => StartedRequest::Complete(reply.encode(response, metrics)),
            HandlerOutcome::Pending(future) => {
                let metrics = Arc::clone(metrics);
                StartedRequest::Pending(Box::pin(async move { reply.encode(future.await, &metrics) }))
            }
            HandlerOutcome::Expensive(work) if is_on_request_thread => self.respond(work(), reply, connection, true),
            HandlerOutcome::Expensive(work) => {
                let (this, owned) = (self.clone(), connection.clone());
                self.start_on_request_thread(connection, Box::new(move || this.respond(work(), reply, &owned, true)))
            }
            HandlerOutcome::Starting(future) => {
                let (this, connection) = (self.clone(), connection.clone());
                StartedRequest::Starting(Box::pin(async move { this.respond(future.await, reply, &connection, false) }))
            }
            HandlerOutcome::PendingOutcome(future) => {
                let (this, connection) = (self.clone(), connection.clone());
                StartedRequest::Pending(Box::pin(async move {
                    this.respond(future.await, reply, &connection, false).outcome().await
                }))
            }
            HandlerOutcome::NoResponse => {
                reply.observe_time(Duration::ZERO, metrics);
                StartedRequest::Complete(RequestOutcome::NoResponse)
            }
            HandlerOutcome::PendingWithoutResponse(future) => {
                let metrics = Arc::clone(metrics);
                StartedRequest::Pending(Box::pin(async move {
                    let close = future.await;
                    reply.observe_time(Duration::ZERO, &metrics);
                    close.map_or(RequestOutcome::NoResponse, RequestOutcome::Close)
                }))
            }
            HandlerOutcome::Close(reason) => close(reason),
        }
    }

    /// Continues the start of a request where it delays no other one. The requests of brokers and the operator, which have
    /// a listener of their own, never wait for those of clients. `work` is boxed so that its task is compiled once, not twice
    /// for each API.
    fn start_on_request_thread(
        &self,
        connection: &ConnectionContext,
        mut work: Box<dyn FnOnce() -> StartedRequest + Send>,
    ) -> StartedRequest {
        // To the request's own meter, work on another thread looks like a wait.
        let quotas = &self.broker.client_quotas;
        if let Some(client) = quotas.requester(connection, connection.client_id()) {
            let mut meter = RequestMeter::new(quotas, client);
            work = Box::new(move || meter.measure(work));
        }
        let (broker, flow) = (Arc::clone(&self.broker), connection.flow());
        let is_private = *connection.listener == *PRIVATE_LISTENER;
        StartedRequest::Starting(Box::pin(async move {
            if is_private { on_blocking_thread(work).await } else { broker.limits.threads.run(&flow, work).await }
        }))
    }
}

/// What a response has to repeat of its request.
#[derive(Debug, Clone, Copy)]
struct ReplyTo {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    /// The kind of the request and when it was received, if its duration is measured.
    timed: Option<(TimedRequest, Instant)>,
}

impl ReplyTo {
    fn new(header: &RequestHeader) -> Self {
        Self { key: header.key, version: header.version, correlation_id: header.correlation_id, timed: None }
    }

    /// Encodes the response, and counts its errors and the duration of the request.
    fn encode<T: Message>(self, prepared: PreparedResponse<T>, metrics: &Metrics) -> RequestOutcome {
        let Self { key, version, correlation_id, .. } = self;
        let mut encoder = Encoder::framed();
        ResponseHeader { correlation_id }.encode(&mut encoder, key, version);
        let encoded = prepared.response.encode(&mut encoder, version);
        metrics.errors(key, encoder.error_counts());
        self.observe_time(prepared.waited, metrics);
        match encoded.and_then(|()| encoder.finish_with_gaps()) {
            Ok(segments) => {
                let parts = fill_gaps(segments, prepared.files);
                RequestOutcome::Reply(EncodedResponse { parts, charge: prepared.charge })
            }
            Err(error) => {
                // A bug in the handler: it set a field that this version does not have.
                tracing::error!(?key, version, %error, "cannot encode the response; closing the connection");
                RequestOutcome::Close(CloseReason::Malformed)
            }
        }
    }

    fn observe_time(self, waited: Duration, metrics: &Metrics) {
        if let Some((request, received)) = self.timed {
            metrics.request_times.observe(request, received.elapsed(), waited);
        }
    }
}

/// A request after its header was parsed.
#[derive(Debug, Clone)]
pub(crate) struct ParsedRequest {
    pub(crate) header: RequestHeader,
    pub(crate) decoder: Decoder,
    /// The whole frame, header included.
    pub(crate) bytes: Bytes,
    /// When its header was parsed.
    pub(crate) received: Instant,
    /// Whether this broker answers although only the controller can execute the request: it could not be
    /// forwarded, or another broker has forwarded it already.
    pub(crate) is_answered_here: bool,
    /// Whether the thread that starts the request may do expensive work.
    pub(crate) is_on_request_thread: bool,
}

/// [`Listener::run`], boxed so that the code of connections is compiled once, in this crate, and not in each caller.
pub fn serve(listener: Listener<Dispatcher>, socket: TcpListener) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(listener.run(socket))
}

impl Service for Dispatcher {
    fn effect(&self, frame: &[u8]) -> RequestEffect {
        let key = frame.first_chunk().and_then(|key| ApiKey::try_from(i16::from_be_bytes(*key)).ok());
        if key == Some(ApiKey::OffsetFetch) {
            // Later requests wait for it. Otherwise a connection could have dozens of them behind one read barrier, whose
            // responses of many megabytes would all be in memory at the same time.
            return RequestEffect::Modifies;
        }
        if matches!(key, Some(ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch)) {
            // The end of a log must not seem to move backwards after the response to a Fetch that was waiting for records.
            return RequestEffect::ReadsInOrder;
        }
        // Brokers send their private requests one at a time, or do not depend on the order.
        key.map_or(RequestEffect::Reads, ApiKey::effect)
    }

    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
        // This comes before SASL, because the users may not be restored yet, and clients do not retry a failed login.
        if !restore_gate::admits(&self.broker, &frame, connection)
            && !self.planted.has(PlantedBug::ClientsDuringRestore)
        {
            return close(CloseReason::Restoring);
        }
        if let Some(session) = &connection.sasl
            && let Some(started) = sasl::start(self, &frame, session, connection)
        {
            return started;
        }
        if let Some(refused) = private::refuse_stranger(&frame, connection) {
            return refused;
        }
        if PrivateHeader::is_private(&frame) {
            return private::start(self, &frame, connection);
        }
        let request = match self.parse(frame, connection) {
            Ok(request) => request,
            Err(outcome) => return StartedRequest::Complete(outcome),
        };
        let client_id = request.header.client_id.as_deref().unwrap_or_default();
        if connection.set_client_id(client_id) && *connection.listener != *PRIVATE_LISTENER {
            self.broker.clients.connections.add(connection, self.broker.platform.clock.now_ms());
            if connection.sasl.is_none() {
                return self.begin_first_without_sasl(request, connection);
            }
        }
        self.begin_metered(request, connection)
    }

    fn refuse_connection(&self, listener: &str, address: IpAddr) -> Option<Duration> {
        self.broker.client_quotas.refuse_connection(listener, address)
    }

    fn is_administrator(&self, connection: &ConnectionContext) -> bool {
        !connection.account().is_common() && Access::of(&self.broker, connection, "").is_administrator()
    }

    async fn must_reconnect(&self, connection: &ConnectionContext) -> CloseReason {
        if *connection.listener == *PRIVATE_LISTENER {
            return std::future::pending().await;
        }
        self.broker.cluster.reconnections.must_reconnect(connection, || self.is_in_use(connection)).await
    }

    fn is_in_use(&self, connection: &ConnectionContext) -> bool {
        holds_jobs(&self.broker.queues, &connection.end)
    }

    fn connection_closed(&self, connection: &ConnectionContext) {
        self.broker.clients.connections.remove(connection);
        // `sasl` has logged its own failures, with their mechanisms.
        match connection.end.reason() {
            Some(CloseReason::TlsFailed) => {
                self.broker.clients.audit.record_failed_login(connection, CERTIFICATE_LOGIN, None);
            }
            Some(CloseReason::AuthenticationFailed) if connection.sasl.is_none() => {
                self.broker.clients.audit.record_failed_login(connection, CERTIFICATE_LOGIN, None);
            }
            _ => {}
        }
    }
}

impl Dispatcher {
    /// The broker whose requests are handled.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Parses the header and checks that API key and version are supported.
    ///
    /// # Errors
    /// If the header is malformed or the request is not supported, returns what to do instead: close the connection, or
    /// send the error response to `ApiVersions`.
    pub(crate) fn parse(&self, bytes: Bytes, connection: &ConnectionContext) -> Result<ParsedRequest, RequestOutcome> {
        let mut decoder = if *connection.listener == *PRIVATE_LISTENER {
            Decoder::new(bytes.clone())
        } else {
            Decoder::for_request(bytes.clone(), self.broker.limits.memory.decoded_bytes)
        };
        let Ok(header) = RequestHeader::decode(&mut decoder) else {
            connection.set_refusal(refused_request::describe(&bytes));
            return Err(RequestOutcome::Close(CloseReason::UnknownRequest));
        };
        self.broker.metrics.request(header.key.code());
        if !api_versions::is_supported(header.key, header.version) {
            // Only ApiVersions has a response for unknown versions (client-contract.md, "API versions").
            if header.key == ApiKey::ApiVersions {
                let response = api_versions::unsupported_version_response();
                let reply = ReplyTo { version: 0, ..ReplyTo::new(&header) };
                return Err(reply.encode(response.into(), &self.broker.metrics));
            }
            let reason = refused_request::explain_version(header.key, header.version);
            connection.set_refusal(format!("{}: {reason}", refused_request::describe(&bytes)));
            return Err(RequestOutcome::Close(CloseReason::UnknownRequest));
        }
        let received = Instant::now();
        Ok(ParsedRequest { header, decoder, bytes, received, is_answered_here: false, is_on_request_thread: false })
    }

    /// Starts the first request of a client that is anonymous or has a certificate. No login precedes this request, so the request
    /// itself waits if the audit log throttles the client.
    fn begin_first_without_sasl(&self, request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        let audit = &self.broker.clients.audit;
        if !connection.account().is_common() {
            audit.record_login(connection, CERTIFICATE_LOGIN);
        }
        let wait = Duration::from_millis(audit.new_connection_throttle_ms(connection).unsigned_abs());
        if wait.is_zero() {
            return self.begin_metered(request, connection);
        }
        let (this, connection) = (self.clone(), connection.clone());
        StartedRequest::Starting(Box::pin(async move {
            connection.stopping.run_until_cancelled(tokio::time::sleep(wait)).await;
            this.begin_metered(ParsedRequest { received: Instant::now(), ..request }, &connection)
        }))
    }

    /// Starts the request, and measures its time if the client has a quota for that.
    fn begin_metered(&self, request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        let (quotas, client_id) = (&self.broker.client_quotas, request.header.client_id.as_deref().unwrap_or_default());
        let Some(client) = quotas.begin_request(connection, client_id) else { return self.begin(request, connection) };
        let mut meter = RequestMeter::new(quotas, client);
        let started = meter.measure(|| self.begin(request, connection));
        meter.measure_rest(started)
    }

    /// Starts the request, on another thread if it is expensive.
    pub(crate) fn begin(&self, mut request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        if connection.authenticated_peer().is_some()
            || !Api::of(request.header.key).cost.is_expensive(request.bytes.len())
        {
            return self.execute(request, connection);
        }
        request.is_on_request_thread = true;
        let (this, owned) = (self.clone(), connection.clone());
        self.start_on_request_thread(connection, Box::new(move || this.execute(request, &owned)))
    }

    /// Handles the request on this broker, or forwards it to the controller.
    pub(crate) fn execute(&self, request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        (Api::of(request.header.key).run)(self, request, connection)
    }
}

fn close(reason: CloseReason) -> StartedRequest {
    StartedRequest::Complete(RequestOutcome::Close(reason))
}

/// Inserts the file regions into the gaps of the encoded response.
fn fill_gaps(segments: impl Iterator<Item = encode::Segment>, files: Vec<FileRegion>) -> Vec<ResponsePart> {
    let mut files = files.into_iter();
    let fill = |segment| match segment {
        encode::Segment::Bytes(bytes) => ResponsePart::Bytes(bytes),
        encode::Segment::Gap(length) => {
            let file = files.next().expect("there is a file region for each gap");
            assert_eq!(file.len(), length, "a file region has the length of its gap");
            ResponsePart::File(file)
        }
    };
    segments.map(fill).collect()
}
