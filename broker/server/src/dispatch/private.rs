// SPDX-License-Identifier: Apache-2.0
//! Handles the requests of other brokers on the private listener.
//!
//! A broker authenticates itself first. It can then send quorum messages, the read barriers of leaders, and requests to
//! the controller (registrations, heartbeats, ISR changes and forwarded client requests). An authenticated broker may
//! act only for itself.
//!
//! The operator may send Kafka's own requests and ClusterStatus. Other clients may do so only if no listener of this
//! broker requires authentication, since the private listener would otherwise be a way around that requirement.
//!
//! The size of each message is bounded by its frame. This module must not depend on what a command does.
mod cluster_status;
mod controller_requests;
mod leadership;
mod mirrors;

use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::MAX_BATCH_BYTES;
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_net::{CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, StartedRequest};
use odradek_peers::PRIVATE_LISTENER;
use odradek_peers::authentication::AuthError;
use odradek_peers::quorum_messages::{self, QuorumMessageError};
use odradek_platform::threads::on_blocking_thread;
use odradek_wire::private::{
    AuthenticatePeerRequest, AuthenticatePeerResponse, BackupStepRequest, BackupStepResponse, ChallengeRequest,
    ChallengeResponse, ConsumerLagRequest, FindTransactionsRequest, PrivateApiKey, PrivateHeader, QuorumMessage,
    ReadReplicaRequest, ReadTieredStateRequest, ShareCallsRequest,
};
use odradek_wire::{ApiKey, DecodeError, Decoder, ErrorCode, Message};

use super::{Dispatcher, refused_request};
use crate::queues::calls;
use crate::{consumer_lag, transactions};

/// Largest quorum message: one batch of the metadata log may exceed the requested size; the rest is small.
const MAX_QUORUM_FRAME: usize = MAX_BATCH_BYTES + (1 << 20);

/// Refuses the request of a client that is neither the operator nor an authenticated broker, if the listener requires
/// that. The client may only authenticate itself.
pub(super) fn refuse_stranger(frame: &[u8], connection: &ConnectionContext) -> Option<StartedRequest> {
    if !connection.must_prove_cluster_secret() {
        return None;
    }
    let key = frame.first_chunk().map(|key| i16::from_be_bytes(*key));
    let allowed = [ApiKey::ApiVersions.code(), PrivateApiKey::Challenge.code(), PrivateApiKey::AuthenticatePeer.code()];
    if key.is_some_and(|key| allowed.contains(&key)) {
        return None;
    }
    connection.set_refusal("the client is neither a broker nor the operator".to_owned());
    Some(StartedRequest::Complete(RequestOutcome::Close(CloseReason::NotAuthenticated)))
}

/// Starts a private request.
pub(super) fn start(dispatcher: &Dispatcher, frame: &Bytes, peer: &ConnectionContext) -> StartedRequest {
    match begin(dispatcher, frame.clone(), peer) {
        Ok(started) => started,
        Err(reason) => {
            peer.set_refusal(refused_request::describe(frame));
            StartedRequest::Complete(RequestOutcome::Close(reason))
        }
    }
}

fn begin(dispatcher: &Dispatcher, frame: Bytes, peer: &ConnectionContext) -> Result<StartedRequest, CloseReason> {
    if *peer.listener != *PRIVATE_LISTENER {
        return Err(CloseReason::UnknownRequest);
    }
    let bytes = frame.len();
    let mut decoder = Decoder::new(frame);
    let header = PrivateHeader::decode(&mut decoder).map_err(|_| CloseReason::UnknownRequest)?;
    if !header.key.has_version(header.version) {
        return Err(CloseReason::UnknownRequest);
    }
    dispatcher.broker().metrics.request(header.key.code());
    let request = PrivateRequest { header, decoder, peer };
    match header.key {
        PrivateApiKey::Challenge => return challenge(dispatcher, request),
        PrivateApiKey::AuthenticatePeer => return authenticate(dispatcher, request),
        PrivateApiKey::ClusterStatus => return cluster_status::describe(dispatcher.broker(), request),
        _ => {}
    }
    let sender = peer.authenticated_peer().ok_or(CloseReason::NotAuthenticated)?;
    match header.key {
        PrivateApiKey::Quorum if bytes > MAX_QUORUM_FRAME => Err(CloseReason::BadSize),
        PrivateApiKey::Quorum => quorum(dispatcher, request, sender),
        PrivateApiKey::ConfirmLeadership => leadership::confirm(dispatcher.broker(), request),
        PrivateApiKey::FindTransactions => find_transactions(dispatcher, request),
        PrivateApiKey::ConsumerLag => answer_lag(dispatcher, request),
        PrivateApiKey::ShareCalls => answer_share_calls(dispatcher, request),
        PrivateApiKey::ReadReplica => read_replica(dispatcher, request),
        PrivateApiKey::ReadTieredState => read_tiered_state(dispatcher, request),
        PrivateApiKey::BackupStep => answer_backup_step(dispatcher, request),
        PrivateApiKey::MirrorProgress => mirrors::report_progress(dispatcher.broker(), request),
        PrivateApiKey::DescribeMirror => mirrors::describe(dispatcher.broker(), request),
        PrivateApiKey::CopyOffsets => mirrors::copy_offsets(dispatcher.broker(), request),
        _ => controller_requests::begin(dispatcher, request, sender),
    }
}

/// A request with a decoded header.
struct PrivateRequest<'a> {
    header: PrivateHeader,
    decoder: Decoder,
    peer: &'a ConnectionContext,
}

impl PrivateRequest<'_> {
    /// Decodes the body, which must fill the frame.
    fn body<M: Message>(mut self) -> Result<M, CloseReason> {
        let read = M::decode(&mut self.decoder, self.header.version);
        read.and_then(|body| self.decoder.finish().map(|()| body)).map_err(|error: DecodeError| {
            let key = self.header.key.name();
            tracing::debug!(address = %self.peer.address, key, %error, "malformed private request");
            CloseReason::Malformed
        })
    }
}

/// Encodes a response.
fn reply<M: Message>(header: PrivateHeader, response: &M) -> Result<EncodedResponse, CloseReason> {
    let segments = header.encode_response(response).map_err(|error| {
        // A bug of this broker: the response has a value that the format cannot hold.
        tracing::error!(key = header.key.name(), %error, "cannot encode a private response");
        CloseReason::Malformed
    })?;
    Ok(EncodedResponse { parts: segments.into_iter().map(Into::into).collect(), charge: None })
}

fn challenge(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let (header, peer) = (request.header, request.peer);
    let ChallengeRequest {} = request.body()?;
    let challenge = dispatcher.broker().platform.random.uuid();
    peer.auth.set_challenge(challenge);
    let (broker_id, highest_key) = (dispatcher.broker().id.0, PrivateApiKey::HIGHEST.code());
    let response = ChallengeResponse { challenge, broker_id, highest_key };
    Ok(StartedRequest::Complete(RequestOutcome::Reply(reply(header, &response)?)))
}

fn authenticate(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let (header, peer) = (request.header, request.peer);
    let body: AuthenticatePeerRequest = request.body()?;
    let no_challenge =
        || AuthError { code: ErrorCode::InvalidRequest, message: "no challenge was requested".to_owned() };
    let repeated =
        || AuthError { code: ErrorCode::InvalidRequest, message: "the connection is authenticated already".to_owned() };
    let verified = peer.auth.take_challenge().ok_or_else(no_challenge);
    let identity = dispatcher.broker().cluster.peers.identity();
    let verified = verified.and_then(|challenge| identity.verify_request(&body, challenge, peer.auth.channel()));
    let accepted = verified.and_then(|(authenticated, proof)| {
        tracing::debug!(address = %peer.address, broker = %authenticated.broker, "broker authenticated");
        if peer.auth.set_peer(authenticated) { Ok(proof) } else { Err(repeated()) }
    });
    match accepted {
        Ok(proof) => {
            let response = AuthenticatePeerResponse { proof, ..AuthenticatePeerResponse::default() };
            Ok(StartedRequest::Complete(RequestOutcome::Reply(reply(header, &response)?)))
        }
        Err(AuthError { code, message }) => {
            // Any client can cause this, so it is only logged at debug; the listener logs a rate-limited warning.
            tracing::debug!(
                address = %peer.address, broker = body.broker_id, error = code.name(), message,
                "broker authentication failed"
            );
            let response = AuthenticatePeerResponse {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..AuthenticatePeerResponse::default()
            };
            let last = RequestOutcome::ReplyAndClose(reply(header, &response)?, CloseReason::AuthenticationFailed);
            Ok(StartedRequest::Complete(last))
        }
    }
}

fn find_transactions(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: FindTransactionsRequest = request.body()?;
    let broker = Arc::clone(dispatcher.broker());
    Ok(StartedRequest::Pending(Box::pin(async move {
        let found = transactions::find(&broker.transactions, &request).await;
        reply(header, &found).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn answer_lag(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: ConsumerLagRequest = request.body()?;
    let broker = Arc::clone(dispatcher.broker());
    Ok(StartedRequest::Pending(Box::pin(async move {
        let response = consumer_lag::answer(&broker.queues.lag, Arc::new(request)).await;
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn answer_share_calls(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: ShareCallsRequest = request.body()?;
    let broker = Arc::clone(dispatcher.broker());
    Ok(StartedRequest::Pending(Box::pin(async move {
        let response = calls::answer_all(&broker.queues, request).await;
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn read_replica(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: ReadReplicaRequest = request.body()?;
    let broker = Arc::clone(dispatcher.broker());
    Ok(StartedRequest::Pending(Box::pin(async move {
        let response = broker.replica_manager.read_replica(request).await;
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn read_tiered_state(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: ReadTieredStateRequest = request.body()?;
    let replicas = Arc::clone(&dispatcher.broker().replicas);
    Ok(StartedRequest::Pending(Box::pin(async move {
        let response = on_blocking_thread(move || replicas.read_tiered_state(&request)).await;
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn answer_backup_step(dispatcher: &Dispatcher, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let request: BackupStepRequest = request.body()?;
    if request.partitions.len() > BackupStepRequest::MAX_PARTITIONS {
        return Err(CloseReason::ListsTooLong);
    }
    let (id, tiering) = (dispatcher.broker().id, dispatcher.broker().tiering.clone());
    Ok(StartedRequest::Pending(Box::pin(async move {
        let response = match tiering {
            Some(tiering) => tiering.backup_step(request).await,
            None => BackupStepResponse {
                broker_epoch: -1,
                free_bytes: -1,
                problem: format!("broker {id} has no object store; add tieredStorage to its configuration").into(),
                results: vec![-1; request.partitions.len()],
                stable_offsets: Vec::new(),
            },
        };
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn quorum(
    dispatcher: &Dispatcher,
    request: PrivateRequest<'_>,
    sender: &AuthenticatedPeer,
) -> Result<StartedRequest, CloseReason> {
    let address = request.peer.address;
    let wire: QuorumMessage = request.body()?;
    let message = match quorum_messages::decode(wire) {
        Ok(message) => message,
        // From a broker of a later version: the quorum tolerates lost messages.
        Err(error @ QuorumMessageError::Unknown) => {
            tracing::debug!(%address, %error, "quorum message rejected");
            return Ok(StartedRequest::Complete(RequestOutcome::NoResponse));
        }
        Err(error @ QuorumMessageError::Invalid(_)) => {
            tracing::debug!(%address, %error, "quorum message rejected");
            return Err(CloseReason::Malformed);
        }
    };
    if message.sender != sender.broker || message.directory_id != sender.directory_id {
        return Err(CloseReason::NotAuthenticated);
    }
    dispatcher.broker().cluster.controller.receive(message);
    Ok(StartedRequest::Complete(RequestOutcome::NoResponse))
}
