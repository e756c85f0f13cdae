// SPDX-License-Identifier: Apache-2.0
//! Serves one connection, in a task of its own.
//!
//! Requests start in the order of their arrival, each as soon as the earlier requests that it may depend on have
//! finished ([`RequestEffect`]). Responses are written in the order of the requests (`SocketServer.scala`).
//!
//! The unanswered requests of a connection are limited by [`IN_FLIGHT_REQUESTS`] and [`IN_FLIGHT_BYTES`], and only the
//! newest of them may still be waiting to start. At the limit the broker stops reading from the socket, so TCP slows
//! the client down. If a client does not read a response, its connection is closed after a deadline. Such a client does
//! not delay others: connections share only the memory budgets, and requests that have already started keep running
//! while the response is written.
//!
//! A throttled connection ([`super::throttle`]) reads no further frame, so it holds no memory for requests. The same is
//! true of a busy connection that waits for its turn ([`super::fair_queue`]).
mod held_responses;
mod rare_events;

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::ops::RangeInclusive;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use odradek_wire::RequestEffect;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::held_responses::HeldResponses;
use self::rare_events::{Interruption, Interruptions, RareEvents};
use super::budget::{Budget, Charge};
use super::connection_quota::ConnectionPermit;
use super::direct_wake::{is_guest, on_own_runtime};
use super::fair_queue::{FairQueue, begins_burst};
use super::frame::{FrameError, FrameReader};
use super::outgoing::{ResponseWriter, Stalled};
use super::shared_limit::SharedLimit;
use super::transport::Transport;
use super::turns::Turns;
use super::{CloseReason, ConnectionContext, EncodedResponse, Flow, RequestOutcome, Service, StartedRequest};

/// Maximum unanswered requests of a connection. Java producers have 5, and librdkafka limits their bytes. 64
/// requests of 16 KiB use 100 MB/s at 10 ms of latency.
pub const IN_FLIGHT_REQUESTS: usize = 64;
/// Maximum bytes of unanswered requests of a connection, and of responses that wait for those to earlier requests. One
/// request is always allowed. Enough for several of the
/// largest usual requests (`max.request.size` is 1 MiB), so a fast link stays busy.
pub const IN_FLIGHT_BYTES: usize = 8 * 1024 * 1024;
/// The client must read a response within this time, plus its size divided by [`SLOWEST_BYTES_PER_SECOND`].
const WRITE_TIME: Duration = Duration::from_secs(30);
const SLOWEST_BYTES_PER_SECOND: u64 = 256 * 1024;
/// Interval of the checks whether a client from which the broker does not read has closed its connection.
const CLOSED_CHECK: Duration = Duration::from_secs(1);
/// Responses up to this size are part of the memory of each connection (docs/design/memory.md, "A broker").
const UNCHARGED_RESPONSE: usize = 64 * 1024;
/// A quarter of a runtime's 16 blocking threads. The handlers of fetches may take half, and the rest remains for other work.
const DISK_READ_THREADS: usize = 4;
/// Responses that TLS may encrypt in large chunks at the same time. Each needs 64 KiB more, so all need 8 MiB.
const LARGE_CHUNK_RESPONSES: usize = 128;
/// Number of pipelined requests after which a connection lets others run. A client can send thousands of short ones at once; each takes
/// less than a millisecond, or is handled on another thread. A joined write is completed first.
const REQUESTS_IN_A_ROW: usize = 16;
/// Acknowledgements wait for further received requests, to share a write, until their requests have this size. Appending
/// as much takes 0.2 ms, and a write 0.01 ms. Deferred writes to logs have the same two limits ([`super::joined_writes`]).
const JOINED_BYTES: usize = 256 * 1024;
/// Or until there are this many, which saves seven eighths of the writes.
const JOINED_RESPONSES: usize = 8;
/// Time for unanswered requests when the broker stops or the client has to connect again.
const DRAIN_TIME: Duration = Duration::from_secs(10);

/// The smallest request header: key, version, correlation id.
const SMALLEST_REQUEST: usize = 8;
/// Maximum frame of a client that has not authenticated itself. OAuth tokens have some kilobytes.
const UNAUTHENTICATED_FRAME_BYTES: usize = 64 * 1024;
/// Time for a client to authenticate itself by SASL.
const AUTHENTICATION_TIME: Duration = Duration::from_secs(10);

/// Limits of each connection of a listener.
#[derive(Debug)]
pub struct ConnectionLimits {
    /// The memory budget for requests.
    pub requests: Arc<Budget>,
    /// The one for responses that clients do not read as fast as they are written.
    pub responses: Arc<Budget>,
    /// The one for requests of clients that have to authenticate themselves first.
    pub unauthenticated_requests: Arc<Budget>,
    /// Shares the threads among the connections.
    pub fair_queue: FairQueue,
    /// Shares the blocking threads that read file regions which have left the page cache.
    pub disk_reads: Arc<Turns<Flow>>,
    /// Counts the responses that TLS encrypts in large chunks.
    pub large_chunks: Arc<SharedLimit>,
    /// `socket.request.max.bytes`.
    pub max_request_bytes: usize,
    /// `connections.max.idle.ms`.
    pub idle: Duration,
    /// Time to write a response of any size; a large response has more.
    pub write_time: Duration,
    /// The rate at which a client has to read a large response at least.
    pub slowest_bytes_per_second: u64,
}

impl ConnectionLimits {
    /// Kafka's defaults: 100 MiB requests, 10 minutes idle. Responses may take any memory. For one thread.
    pub fn new(requests: Arc<Budget>) -> Self {
        // 64 requests of maximum size, or tens of thousands of the usual ones: a token of SCRAM has 200 bytes.
        let unauthenticated_requests = Budget::new(64 * UNAUTHENTICATED_FRAME_BYTES);
        Self {
            requests,
            responses: Budget::new(usize::MAX),
            unauthenticated_requests,
            fair_queue: FairQueue::new(1),
            disk_reads: Turns::new(DISK_READ_THREADS),
            large_chunks: SharedLimit::new(LARGE_CHUNK_RESPONSES),
            max_request_bytes: 100 * 1024 * 1024,
            idle: Duration::from_mins(10),
            write_time: WRITE_TIME,
            slowest_bytes_per_second: SLOWEST_BYTES_PER_SECOND,
        }
    }

    /// How long responses may stay unread while others need their memory: 5 s. A client with 2 Mbit/s reads a third of
    /// the socket's buffer in that time, after which the kernel takes more.
    fn stall_timeout(&self) -> Duration {
        (self.write_time / 6).max(Duration::from_millis(100))
    }
}

/// A started request whose response is not written yet.
struct InFlight {
    /// Bytes of the request, and of the response once it is complete.
    bytes: usize,
    effect: RequestEffect,
    state: State,
}

enum State {
    /// Another thread starts the request.
    Starting(Pin<Box<dyn Future<Output = StartedRequest> + Send>>),
    Pending(Pin<Box<dyn Future<Output = RequestOutcome> + Send>>),
    Complete(RequestOutcome),
}

impl State {
    /// Whether a request with this effect may start now although this one came first.
    fn lets_start(&self, own: RequestEffect, later: RequestEffect) -> bool {
        match self {
            Self::Starting(_) => false,
            Self::Pending(_) => later.may_start_during(own),
            Self::Complete(_) => true,
        }
    }

    /// Continues with the request as far as possible.
    fn advance(&mut self, context: &mut Context<'_>) {
        loop {
            let next = match self {
                Self::Starting(starting) => match starting.as_mut().poll(context) {
                    Poll::Ready(started) => started.into(),
                    Poll::Pending => return,
                },
                Self::Pending(pending) => match pending.as_mut().poll(context) {
                    Poll::Ready(outcome) => Self::Complete(outcome),
                    Poll::Pending => return,
                },
                Self::Complete(_) => return,
            };
            *self = next;
        }
    }
}

impl From<StartedRequest> for State {
    fn from(started: StartedRequest) -> Self {
        match started {
            StartedRequest::Complete(outcome) => Self::Complete(outcome),
            StartedRequest::Pending(future) => Self::Pending(future),
            StartedRequest::Starting(future) => Self::Starting(future),
        }
    }
}

/// The unanswered requests.
struct Pipeline<'a> {
    /// The started ones, oldest first.
    requests: VecDeque<InFlight>,
    bytes: usize,
    /// The newest one, until it may start.
    received: Option<(RequestEffect, Bytes)>,
    held: HeldResponses<'a>,
    /// How many of the newest requests have deferred their writes and have not been polled yet.
    deferred: usize,
    /// How many pipelined requests were received since the connection last let others run.
    in_a_row: usize,
}

impl<'a> Pipeline<'a> {
    fn new(limits: &'a ConnectionLimits, connection: &'a ConnectionContext) -> Self {
        let held = HeldResponses::new(limits, connection);
        Self { requests: VecDeque::new(), bytes: 0, received: None, held, deferred: 0, in_a_row: 0 }
    }

    /// Counts a received request if another one follows it. Returns whether the connection now has to let others run.
    fn count_in_a_row(&mut self, is_followed: bool) -> bool {
        self.in_a_row += usize::from(is_followed);
        let must_yield = self.in_a_row >= REQUESTS_IN_A_ROW && self.deferred == 0;
        if must_yield {
            self.in_a_row = 0;
        }
        must_yield
    }

    /// Waits for the connection's turn in the fair queue, while the started requests continue.
    async fn wait_for_turn(&mut self, queue: &FairQueue, connection: &ConnectionContext) {
        self.advance_during(pin!(on_own_runtime(queue.wait_for_turn(&connection.work)))).await;
        self.in_a_row = 0;
    }

    fn has_room(&self) -> bool {
        self.received.is_none()
            && (self.requests.is_empty() || (self.requests.len() < IN_FLIGHT_REQUESTS && self.bytes < IN_FLIGHT_BYTES))
    }

    /// Whether no further request is read until one that changes nothing has finished. A Fetch can wait for minutes.
    fn is_held_up_by_read(&self) -> bool {
        let is_waiting_read = |oldest: &InFlight| {
            matches!(oldest.effect, RequestEffect::Reads | RequestEffect::ReadsInOrder)
                && matches!(oldest.state, State::Pending(_))
        };
        !self.has_room() && self.requests.front().is_some_and(is_waiting_read)
    }

    /// Whether one more request should start before the others continue, in order to share a write with them. That is the case
    /// after a deferred write, or if all unanswered requests are acknowledged appends.
    fn may_join_more(&self) -> bool {
        if self.deferred > 0 {
            return true;
        }
        let is_acknowledged = |request: &InFlight| {
            request.effect == RequestEffect::Appends
                && matches!(request.state, State::Complete(RequestOutcome::Reply(_)))
        };
        (1..JOINED_RESPONSES).contains(&self.requests.len())
            && self.bytes < JOINED_BYTES
            && self.requests.iter().all(is_acknowledged)
    }

    /// Whether the received request can start now.
    fn may_start(&self) -> bool {
        let Some((effect, _)) = &self.received else { return false };
        self.requests.iter().all(|earlier| earlier.state.lets_start(earlier.effect, *effect))
    }

    /// Starts the received request. Requires [`Self::may_start`]. `is_followed` says that the next request is already arriving.
    fn start(&mut self, service: &impl Service, connection: &ConnectionContext, is_followed: bool) {
        let Some((effect, frame)) = self.received.take() else { return };
        let mut bytes = frame.len();
        let deferred_bytes: usize = self.requests.iter().rev().take(self.deferred).map(|request| request.bytes).sum();
        let may_defer = is_followed && self.deferred + 1 < JOINED_RESPONSES && deferred_bytes + bytes < JOINED_BYTES;
        let (started, has_deferred) = connection.writes.start_request(may_defer, || service.start(frame, connection));
        self.deferred = if has_deferred { self.deferred + 1 } else { 0 };
        let state = State::from(started);
        if let State::Complete(outcome) = &state {
            bytes += outcome.bytes_in_memory();
        }
        self.bytes += bytes;
        self.requests.push_back(InFlight { bytes, effect, state });
    }

    /// Whether a guest finds only the kind of request that has woken it. Otherwise a client could make the threads that serve
    /// brokers answer its fetches, by sending a Produce request behind them.
    fn admits_guest(&self) -> bool {
        self.requests.iter().all(|request| {
            !matches!(request.state, State::Starting(_))
                && (request.effect == RequestEffect::Appends || self.requests.len() == 1)
        })
    }

    /// Polls all pending requests. Takes at most [`IN_FLIGHT_REQUESTS`] polls per wake-up, usually one or two: clients
    /// rarely have several pending requests.
    fn advance(&mut self, context: &mut Context<'_>) {
        if is_guest() && !self.admits_guest() {
            return context.waker().wake_by_ref();
        }
        self.deferred = 0;
        let mut uncharged = 0;
        for request in &mut self.requests {
            if matches!(request.state, State::Complete(_)) {
                continue;
            }
            // One append can wake all Fetch requests of the connection. Each has to see what the earlier ones have copied.
            if uncharged > UNCHARGED_RESPONSE {
                self.held.add_bytes(std::mem::take(&mut uncharged));
            }
            request.state.advance(context);
            if let State::Complete(outcome) = &request.state {
                let bytes = outcome.bytes_in_memory();
                uncharged += bytes;
                request.bytes += bytes;
                self.bytes += bytes;
            }
        }
    }

    /// Ready when the oldest request is complete, or with `None` when the received request may start.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<RequestOutcome>> {
        self.advance(context);
        match self.requests.pop_front() {
            Some(InFlight { bytes, state: State::Complete(outcome), .. }) => {
                self.bytes -= bytes;
                let outcome = self.join_responses(outcome);
                self.charge_held_responses();
                return Poll::Ready(Some(outcome));
            }
            Some(pending) => self.requests.push_front(pending),
            None => {}
        }
        self.charge_held_responses();
        if self.held.poll_must_close(context).is_ready() {
            return Poll::Ready(Some(RequestOutcome::Close(CloseReason::SlowReader)));
        }
        if self.may_start() { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Replaces the charges that responses have for their records, which do not count towards the client's allowance.
    fn charge_held_responses(&mut self) {
        let held = |request: &InFlight| match &request.state {
            State::Complete(outcome) => outcome.bytes_in_memory(),
            State::Starting(_) | State::Pending(_) => 0,
        };
        let bytes = self.requests.iter().map(held).sum();
        self.held.set_bytes(bytes);
        if bytes > UNCHARGED_RESPONSE {
            for request in &mut self.requests {
                if let State::Complete(RequestOutcome::Reply(response)) = &mut request.state {
                    response.charge = None;
                }
            }
        }
    }

    /// Adds the next complete responses, so that they take one write: a follower's fetch commits several batches. Those
    /// with records are large enough for a write of their own.
    fn join_responses(&mut self, mut outcome: RequestOutcome) -> RequestOutcome {
        let RequestOutcome::Reply(joined) = &mut outcome else { return outcome };
        let is_small = |next: &mut InFlight| matches!(&next.state, State::Complete(RequestOutcome::Reply(response)) if response.parts.len() == 1);
        while let Some(next) = self.requests.pop_front_if(is_small) {
            self.bytes -= next.bytes;
            if let State::Complete(RequestOutcome::Reply(response)) = next.state {
                joined.parts.extend(response.parts);
            }
        }
        outcome
    }

    async fn next(&mut self) -> Option<RequestOutcome> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    /// Finishes the start of an append after its client has left, and returns `reason`. A producer with `acks=0` may close its
    /// connection as soon as it has sent its last request.
    async fn end(&mut self, reason: CloseReason) -> CloseReason {
        let is_starting = |request: &InFlight| {
            request.effect == RequestEffect::Appends && matches!(request.state, State::Starting(_))
        };
        let started = std::future::poll_fn(|context| {
            if self.requests.iter().any(is_starting) {
                self.advance(context);
            }
            if self.requests.iter().any(is_starting) { Poll::Pending } else { Poll::Ready(()) }
        });
        _ = timeout(DRAIN_TIME, started).await;
        reason
    }

    /// Continues the started requests during a write or another wait. A request that is not polled keeps what it is given
    /// meanwhile, such as the turn on a thread that all clients share.
    async fn advance_during<T>(&mut self, mut write: Pin<&mut impl Future<Output = T>>) -> T {
        std::future::poll_fn(|context| {
            let written = write.as_mut().poll(context);
            if written.is_pending() {
                self.advance(context);
                self.charge_held_responses();
            }
            written
        })
        .await
    }
}

/// Serves a connection until it is closed. Returns the reason.
pub(super) async fn serve<S: Service>(
    mut transport: Transport,
    service: &S,
    limits: &ConnectionLimits,
    connection: &ConnectionContext,
    permit: &mut ConnectionPermit,
) -> CloseReason {
    // After a TLS handshake.
    permit.wait_for_client();
    let reason = serve_requests(&mut transport, service, limits, connection, permit).await;
    transport.close().await;
    if reason == CloseReason::Stopping {
        // A producer that misses an acknowledgement sends the records again, to the next leader.
        Box::pin(transport.linger()).await;
    }
    reason
}

/// The allowed sizes of the next frame.
fn frame_sizes(connection: &ConnectionContext, limits: &ConnectionLimits) -> RangeInclusive<usize> {
    if connection.must_authenticate() {
        // The tokens of old clients have no header.
        1..=UNAUTHENTICATED_FRAME_BYTES
    } else {
        SMALLEST_REQUEST..=limits.max_request_bytes
    }
}

/// Notes that a client has sent a request, which others that send none do not displace.
fn note_request(
    permit: &mut ConnectionPermit,
    service: &impl Service,
    connection: &ConnectionContext,
    must_authenticate: bool,
) -> Result<(), CloseReason> {
    match permit.is_new() {
        true if must_authenticate => permit.serve_client(),
        true => permit.establish(connection.flow(), service.is_administrator(connection))?,
        false => {}
    }
    Ok(())
}

/// How a failed read ends the connection.
enum FailedRead {
    /// The client has closed the connection, or it broke: pending responses are discarded.
    Lost(CloseReason),
    /// Earlier requests still get their responses.
    Refused(CloseReason),
}

fn failed_read(error: &FrameError) -> FailedRead {
    match error {
        FrameError::Closed => FailedRead::Lost(CloseReason::Client),
        FrameError::Io(_) => FailedRead::Lost(CloseReason::Io),
        FrameError::Size { .. } => FailedRead::Refused(CloseReason::BadSize),
        FrameError::Truncated { .. } | FrameError::Deadline { .. } => FailedRead::Refused(CloseReason::Truncated),
    }
}

/// A full broker refuses a client before it confirms the login, because clients back off only after a failed attempt.
async fn serve_requests<S: Service>(
    transport: &mut Transport,
    service: &S,
    limits: &ConnectionLimits,
    connection: &ConnectionContext,
    permit: &mut ConnectionPermit,
) -> CloseReason {
    let charged = |budget: &Arc<Budget>| budget.connection(connection.flow(), &connection.eviction);
    let must_authenticate = connection.must_authenticate();
    let budget = if must_authenticate { &limits.unauthenticated_requests } else { &limits.requests };
    let mut reader = FrameReader::new(charged(budget));
    let mut pipeline = Pipeline::new(limits, connection);
    let mut last_response = Instant::now();
    let alarm = pin!(sleep_until(last_response + if must_authenticate { AUTHENTICATION_TIME } else { limits.idle }));
    let (stopping, reconnect) = (pin!(connection.stopping.cancelled()), pin!(service.must_reconnect(connection)));
    let mut interruptions = Interruptions { events: RareEvents::default(), alarm, reconnect, stopping };
    // Whether the next frame was found incomplete, or was only the end of TLS, since the last frame or write.
    let mut must_write = false;
    // Whether the connection has waited for its turn since the last frame, and may have missed the end of the socket.
    let mut has_waited = false;
    // Why no further request is read. The connection is closed after the last response.
    let mut read_end: Option<CloseReason> = None;
    loop {
        let is_followed = reader.has_received() || transport.has_buffered();
        if pipeline.may_start() {
            on_own_runtime(async { pipeline.start(service, connection, is_followed) }).await;
        }
        let has_unanswered = !pipeline.requests.is_empty();
        if !has_unanswered && let Some(reason) = read_end {
            return reason;
        }
        let throttled = connection.throttle.remaining();
        // A frame that has begun is completed, since it already holds memory.
        let may_read = read_end.is_none() && pipeline.has_room() && (throttled.is_none() || reader.in_frame());
        let needs_turn = may_read && !reader.in_frame() && connection.work.has_used_quantum(pipeline.deferred > 0);
        let reading = may_read && !needs_turn;
        reader.set_read(reading);
        let joins = reading && !must_write && is_followed && pipeline.may_join_more() && !permit.is_new();
        tokio::select! {
            biased;
            outcome = pipeline.next(), if has_unanswered && !joins => {
                if permit.is_new() && must_authenticate && !connection.must_authenticate() {
                    if let Err(reason) = permit.establish(connection.flow(), service.is_administrator(connection)) {
                        return reason;
                    }
                    reader.charge_to(charged(&limits.requests));
                }
                let Some(outcome) = outcome else { continue };
                permit.wait_for_client();
                let write = pin!(write_or_note_loss(transport, outcome, limits, connection, reading && !has_waited));
                if let Some(reason) = pipeline.advance_during(write).await {
                    return reason;
                }
                (last_response, must_write) = (Instant::now(), false);
            }
            // Before the next frame: a busy connection always has one.
            interruption = std::future::poll_fn(|context| interruptions.poll(context, read_end)), if !joins => {
                // Frames have their own deadline. A connection with a pending request is not idle.
                let is_busy = has_unanswered || reader.in_frame() || service.is_in_use(connection);
                let idle_since = if is_busy { Instant::now() } else { last_response };
                match next_alarm(interruption, &mut read_end, idle_since + limits.idle, connection) {
                    Ok(at) => interruptions.alarm.as_mut().reset(at),
                    Err(reason) => return reason,
                }
            }
            () = std::future::ready(()), if needs_turn => {
                pipeline.wait_for_turn(&limits.fair_queue, connection).await;
                has_waited = true;
            }
            frame = reader.next(transport, frame_sizes(connection, limits)), if reading => match frame {
                Ok(frame) => {
                    if let Err(reason) = note_request(permit, service, connection, must_authenticate) {
                        return reason;
                    }
                    has_waited = !is_followed && begins_burst(frame.len(), || transport.unread_bytes());
                    if has_waited {
                        pipeline.wait_for_turn(&limits.fair_queue, connection).await;
                    }
                    limits.fair_queue.count_request(&connection.work, frame.len());
                    (pipeline.received, must_write) = (Some((service.effect(&frame), frame)), false);
                    if pipeline.count_in_a_row(reader.has_received()) {
                        on_own_runtime(yield_now()).await;
                    }
                }
                Err(FrameError::Closed) if joins => must_write = true,
                Err(error) => match failed_read(&error) {
                    FailedRead::Lost(reason) => return pipeline.end(reason).await,
                    FailedRead::Refused(reason) => read_end = Some(reason),
                },
            },
            () = std::future::ready(()), if joins => must_write = true,
            reason = connection.eviction.requested(), if reader.in_frame() => return reason,
            () = wait(throttled), if throttled.is_some() || pipeline.is_held_up_by_read() => {
                if has_left(transport, throttled.is_some(), reader.has_received()).await {
                    return pipeline.end(CloseReason::Client).await;
                }
            }
        }
    }
}

/// The time of the next alarm after an interruption, or why the connection is closed now. Sets `read_end` if only the
/// unanswered requests are still served.
fn next_alarm(
    interruption: Interruption,
    read_end: &mut Option<CloseReason>,
    idle_end: Instant,
    connection: &ConnectionContext,
) -> Result<Instant, CloseReason> {
    match (interruption, *read_end) {
        (Interruption::Alarm, Some(reason)) | (Interruption::Close(reason @ CloseReason::Isolated), _) => Err(reason),
        (Interruption::Alarm, None) if connection.must_authenticate() => Err(CloseReason::NotAuthenticated),
        (Interruption::Alarm, None) if idle_end <= Instant::now() => Err(CloseReason::Idle),
        (Interruption::Alarm, None) => Ok(idle_end),
        (Interruption::Close(reason), _) => {
            *read_end = Some(reason);
            connection.end.note_closing();
            Ok(Instant::now() + DRAIN_TIME)
        }
    }
}

/// Waits for the end of a throttle, or for the next check of the connection.
async fn wait(throttled: Option<Duration>) {
    sleep(throttled.unwrap_or(CLOSED_CHECK).min(CLOSED_CHECK)).await;
}

/// Whether to give up a connection from which the broker does not read. The requests that a throttled client has sent before
/// it left are still served, since they may contain records with `acks=0`.
async fn has_left(transport: &Transport, is_throttled: bool, has_received: bool) -> bool {
    if is_throttled {
        !has_received && transport.is_closed_by_client().await
    } else {
        transport.has_client_left().await
    }
}

/// As [`write_response`], and notes if the response cannot have reached the client. While the broker does not read, it has
/// not seen the end of the socket, and the first write after that end succeeds.
async fn write_or_note_loss(
    transport: &mut Transport,
    outcome: RequestOutcome,
    limits: &ConnectionLimits,
    connection: &ConnectionContext,
    is_reading: bool,
) -> Option<CloseReason> {
    if connection.end.start_probing() {
        // If this fails, the locks of a vanished worker still expire.
        _ = transport.enable_keepalive();
    }
    if !is_reading && connection.end.is_watched() && transport.is_closed_by_client().await {
        connection.end.note_write(true);
    }
    write_response(transport, outcome, limits, connection).await
}

/// Writes the response to a request, if there is one. `Some` closes the connection.
async fn write_response(
    transport: &mut Transport,
    outcome: RequestOutcome,
    limits: &ConnectionLimits,
    connection: &ConnectionContext,
) -> Option<CloseReason> {
    let (response, close) = match outcome {
        RequestOutcome::Reply(response) => (response, None),
        RequestOutcome::ReplyAndClose(response, reason) => (response, Some(reason)),
        RequestOutcome::NoResponse => return None,
        RequestOutcome::Close(reason) => return Some(reason),
    };
    let EncodedResponse { parts, charge } = response;
    let mut writer = ResponseWriter::new(parts);
    let length = writer.len();
    connection.work.add(length as u64);
    // The response usually fits into the socket's buffer, and no timer is needed.
    let first_write = writer.try_write(transport);
    connection.end.note_write(first_write.is_err() && writer.len() == length);
    match first_write {
        Ok(true) => return close,
        Ok(false) => {}
        Err(_) => return Some(CloseReason::Io),
    }
    let (flow, unread) = (connection.flow(), writer.bytes_in_memory());
    let stalled = Stalled { after: limits.stall_timeout(), memory: &limits.responses, flow: &flow };
    // Unlike the response's own charge, this one covers all of its bytes and counts towards the client's allowance.
    let records = charge.as_ref().map_or(0, Charge::bytes);
    let unread = (unread > UNCHARGED_RESPONSE)
        .then(|| limits.responses.charge_unread_with_records(flow.clone(), unread, records));
    drop(charge);
    if matches!(transport, Transport::Tls(_)) {
        writer.request_large_chunks(&limits.large_chunks, &flow);
    }
    let time = limits.write_time + Duration::from_secs(writer.len() as u64 / limits.slowest_bytes_per_second);
    let written = timeout(time, writer.write(transport, stalled, &limits.disk_reads)).await;
    drop(unread);
    match written {
        Ok(Ok(())) => close,
        Ok(Err(error)) if error.kind() != io::ErrorKind::TimedOut => Some(CloseReason::Io),
        Ok(Err(_)) | Err(_) => {
            // Close with a reset, so that the kernel discards the unread data.
            let _ = transport.socket().set_zero_linger();
            Some(CloseReason::SlowReader)
        }
    }
}
