// SPDX-License-Identifier: Apache-2.0
//! Dispatches requests to their handlers: reads the header, checks the version, decodes the request, calls the
//! handler of its API key and encodes the response.
//!
//! - `forwarding`: requests that only the controller can answer.
//! - `private`: requests of other brokers and of the operator.
//! - `sasl`: the authentication of clients.
mod forwarding;
mod private;
mod refused_request;
mod sasl;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_disk::FileRegion;
use odradek_net::listener::Listener;
use odradek_net::{
    CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, ResponsePart, Service, StartedRequest,
};
use odradek_peers::PRIVATE_LISTENER;
use odradek_process::threads::on_blocking_thread;
use odradek_wire::private::PrivateHeader;
use odradek_wire::{
    ApiKey, DecodeError, Decoder, Encoder, Message, Request, RequestEffect, RequestHeader, ResponseHeader,
    api_versions, encode,
};
use tokio::net::TcpListener;

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::metrics::{Metrics, TimedRequest};
use crate::request::{HandlerOutcome, PreparedResponse, RequestContext};
use crate::{api, request_threads};

type Handler<R> = fn(&Arc<Broker>, &RequestContext<'_>, R) -> HandlerOutcome<<R as Request>::Response>;

/// Handles Kafka's requests to a broker and, on the private listener, those of other brokers.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    broker: Arc<Broker>,
}

impl Dispatcher {
    /// Handles the requests to `broker`.
    pub fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    /// Decodes a request. Continues on another thread if it has long lists.
    fn run<R: Authorize>(
        &self,
        handler: Handler<R>,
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
            return self.handle(handler, request, body, connection);
        }
        request.is_on_request_thread = true;
        let (this, owned) = (self.clone(), connection.clone());
        self.start_on_request_thread(connection, Box::new(move || this.handle(handler, request, body, &owned)))
    }

    /// Checks the permissions of the client. Then handles the request, or forwards it.
    fn handle<R: Authorize>(
        &self,
        handler: Handler<R>,
        request: ParsedRequest,
        mut body: R,
        connection: &ConnectionContext,
    ) -> StartedRequest {
        let header = &request.header;
        let (key, version) = (header.key, header.version);
        let access = Access::of(&self.broker, connection);
        let timed = TimedRequest::of(key, connection.authenticated_peer().is_some());
        let reply = ReplyTo { timed: timed.map(|timed| (timed, request.received)), ..ReplyTo::new(header) };
        let metrics = &self.broker.metrics;
        let refusals = if access.is_unlimited() {
            None
        } else {
            match body.authorize(&access, version) {
                Authorization::Granted => None,
                // The controller would do nothing.
                Authorization::Partly(refusals) if !refusals.has_rest() && forwarding::requires_controller(key) => {
                    let mut response = R::Response::default();
                    refusals.complete(&mut response);
                    return StartedRequest::Complete(reply.encode(response.into(), metrics));
                }
                Authorization::Partly(refusals) => Some(refusals),
                Authorization::Refused(response) => {
                    return StartedRequest::Complete(reply.encode(response.into(), metrics));
                }
            }
        };
        let forwards = forwarding::requires_controller(key)
            && !request.is_answered_here
            && !self.broker.controller_client.is_controller();
        if forwards {
            return forwarding::forward(self, request, connection);
        }
        let context = RequestContext { version, header, connection, request_bytes: request.bytes.len(), access };
        let outcome = handler(&self.broker, &context, body);
        let outcome = match refusals {
            Some(refusals) => outcome.with_refusals(refusals),
            None => outcome,
        };
        self.respond(outcome, reply, connection, request.is_on_request_thread)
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
        work: Box<dyn FnOnce() -> StartedRequest + Send>,
    ) -> StartedRequest {
        let (broker, flow) = (Arc::clone(&self.broker), connection.flow());
        let is_private = *connection.listener == *PRIVATE_LISTENER;
        StartedRequest::Starting(Box::pin(async move {
            if is_private { on_blocking_thread(work).await } else { broker.request_threads.run(&flow, work).await }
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
    /// Whether this broker answers although only the controller can execute the request: it could not be forwarded.
    pub(crate) is_answered_here: bool,
    /// Whether the thread that starts the request may do expensive work.
    pub(crate) is_on_request_thread: bool,
}

/// [`Listener::run`], boxed so that the code of connections is compiled in this crate, which every profile optimises.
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
        // Brokers send their private requests one at a time, or do not depend on the order.
        key.map_or(RequestEffect::Reads, ApiKey::effect)
    }

    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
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
        self.begin(request, connection)
    }

    fn refuse_connection(&self, listener: &str, address: IpAddr) -> Option<Duration> {
        self.broker.client_quotas.refuse_connection(listener, address)
    }

    async fn must_reconnect(&self, connection: &ConnectionContext) -> CloseReason {
        if *connection.listener == *PRIVATE_LISTENER {
            return std::future::pending().await;
        }
        self.broker.reconnections.must_reconnect(connection).await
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
    /// The outcome of an unsupported request.
    pub(crate) fn parse(&self, bytes: Bytes, connection: &ConnectionContext) -> Result<ParsedRequest, RequestOutcome> {
        let mut decoder = if *connection.listener == *PRIVATE_LISTENER {
            Decoder::new(bytes.clone())
        } else {
            Decoder::for_request(bytes.clone(), self.broker.request_memory.decoded_bytes)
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
            connection.set_refusal(refused_request::describe(&bytes));
            return Err(RequestOutcome::Close(CloseReason::UnknownRequest));
        }
        let received = Instant::now();
        Ok(ParsedRequest { header, decoder, bytes, received, is_answered_here: false, is_on_request_thread: false })
    }

    /// Starts the request, on another thread if it is expensive.
    pub(crate) fn begin(&self, mut request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        if connection.authenticated_peer().is_some()
            || !request_threads::is_expensive(request.header.key, request.bytes.len())
        {
            return self.execute(request, connection);
        }
        request.is_on_request_thread = true;
        let (this, owned) = (self.clone(), connection.clone());
        self.start_on_request_thread(connection, Box::new(move || this.execute(request, &owned)))
    }

    /// Handles the request on this broker, or forwards it to the controller.
    pub(crate) fn execute(&self, request: ParsedRequest, connection: &ConnectionContext) -> StartedRequest {
        match request.header.key {
            ApiKey::Produce => self.run(api::produce::handle, request, connection),
            ApiKey::Fetch => self.run(api::fetch::handle, request, connection),
            ApiKey::ListOffsets => self.run(api::list_offsets::handle, request, connection),
            ApiKey::Metadata => self.run(api::metadata::handle, request, connection),
            ApiKey::OffsetCommit => self.run(api::offset_commit::handle, request, connection),
            ApiKey::OffsetFetch => self.run(api::offset_fetch::handle, request, connection),
            ApiKey::FindCoordinator => self.run(api::find_coordinator::handle, request, connection),
            ApiKey::JoinGroup => self.run(api::join_group::handle, request, connection),
            ApiKey::Heartbeat => self.run(api::heartbeat::handle, request, connection),
            ApiKey::LeaveGroup => self.run(api::leave_group::handle, request, connection),
            ApiKey::SyncGroup => self.run(api::sync_group::handle, request, connection),
            ApiKey::DescribeGroups => self.run(api::describe_groups::handle, request, connection),
            ApiKey::ListGroups => self.run(api::list_groups::handle, request, connection),
            ApiKey::ApiVersions => self.run(api::api_versions::handle, request, connection),
            ApiKey::SaslHandshake => self.run(api::sasl::handshake, request, connection),
            ApiKey::SaslAuthenticate => self.run(api::sasl::authenticate, request, connection),
            ApiKey::CreateTopics => self.run(api::create_topics::handle, request, connection),
            ApiKey::DeleteTopics => self.run(api::delete_topics::handle, request, connection),
            ApiKey::DeleteRecords => self.run(api::delete_records::handle, request, connection),
            ApiKey::InitProducerId => self.run(api::init_producer_id::handle, request, connection),
            ApiKey::OffsetForLeaderEpoch => self.run(api::offset_for_leader_epoch::handle, request, connection),
            ApiKey::DescribeAcls => self.run(api::describe_acls::handle, request, connection),
            ApiKey::CreateAcls => self.run(api::create_acls::handle, request, connection),
            ApiKey::DeleteAcls => self.run(api::delete_acls::handle, request, connection),
            ApiKey::DescribeConfigs => self.run(api::describe_configs::handle, request, connection),
            ApiKey::AlterConfigs => self.run(api::alter_configs::handle, request, connection),
            ApiKey::AlterReplicaLogDirs => self.run(api::alter_replica_log_dirs::handle, request, connection),
            ApiKey::DescribeLogDirs => self.run(api::describe_log_dirs::handle, request, connection),
            ApiKey::CreatePartitions => self.run(api::create_partitions::handle, request, connection),
            ApiKey::DeleteGroups => self.run(api::delete_groups::handle, request, connection),
            ApiKey::ElectLeaders => self.run(api::elect_leaders::handle, request, connection),
            ApiKey::IncrementalAlterConfigs => self.run(api::incremental_alter_configs::handle, request, connection),
            ApiKey::AlterPartitionReassignments => {
                self.run(api::alter_partition_reassignments::handle, request, connection)
            }
            ApiKey::ListPartitionReassignments => {
                self.run(api::list_partition_reassignments::handle, request, connection)
            }
            ApiKey::OffsetDelete => self.run(api::offset_delete::handle, request, connection),
            ApiKey::DescribeClientQuotas => self.run(api::describe_client_quotas::handle, request, connection),
            ApiKey::AlterClientQuotas => self.run(api::alter_client_quotas::handle, request, connection),
            ApiKey::DescribeUserScramCredentials => {
                self.run(api::describe_user_scram_credentials::handle, request, connection)
            }
            ApiKey::AlterUserScramCredentials => {
                self.run(api::alter_user_scram_credentials::handle, request, connection)
            }
            ApiKey::UpdateFeatures => self.run(api::update_features::handle, request, connection),
            ApiKey::DescribeCluster => self.run(api::describe_cluster::handle, request, connection),
            ApiKey::UnregisterBroker => self.run(api::unregister_broker::handle, request, connection),
            ApiKey::ListConfigResources => self.run(api::list_config_resources::handle, request, connection),
            ApiKey::DescribeTopicPartitions => self.run(api::describe_topic_partitions::handle, request, connection),
            ApiKey::ConsumerGroupHeartbeat => self.run(api::group_protocols::consumer, request, connection),
            ApiKey::ShareGroupHeartbeat => self.run(api::group_protocols::share, request, connection),
            ApiKey::AddPartitionsToTxn => self.run(api::add_partitions_to_txn::handle, request, connection),
            ApiKey::AddOffsetsToTxn => self.run(api::add_offsets_to_txn::handle, request, connection),
            ApiKey::EndTxn => self.run(api::end_txn::handle, request, connection),
            ApiKey::WriteTxnMarkers => self.run(api::write_txn_markers::handle, request, connection),
            ApiKey::TxnOffsetCommit => self.run(api::txn_offset_commit::handle, request, connection),
            ApiKey::DescribeProducers => self.run(api::describe_producers::handle, request, connection),
            ApiKey::DescribeTransactions => self.run(api::describe_transactions::handle, request, connection),
            ApiKey::ListTransactions => self.run(api::list_transactions::handle, request, connection),
        }
    }
}

fn close(reason: CloseReason) -> StartedRequest {
    StartedRequest::Complete(RequestOutcome::Close(reason))
}

/// Inserts the file regions into the gaps of the encoded response.
fn fill_gaps(segments: Vec<encode::Segment>, files: Vec<FileRegion>) -> Vec<ResponsePart> {
    let mut files = files.into_iter();
    let fill = |segment| match segment {
        encode::Segment::Bytes(bytes) => ResponsePart::Bytes(bytes),
        encode::Segment::Gap(length) => {
            let file = files.next().expect("there is a file region for each gap");
            assert_eq!(file.len(), length, "a file region has the length of its gap");
            ResponsePart::File(file)
        }
    };
    segments.into_iter().map(fill).collect()
}
