// SPDX-License-Identifier: Apache-2.0
//! Handles the requests that other brokers send to the controller. A broker may act only for itself, but may query the
//! state of any broker. Must not depend on how the controller decides.
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::TypedCommand;
use odradek_model::{BrokerId, ControllerEpoch, Offset};
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_net::{CloseReason, ConnectionContext, RequestOutcome, ResponsePart, StartedRequest, shortened_name};
use odradek_peers::controller::ControllerError;
use odradek_peers::{ControllerResponse, commands};
use odradek_security::sasl::{MAX_GROUPS, TokenIdentity};
use odradek_wire::private::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AlterTieredRequest, AlterTieredResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, ControllerResponseHeader, EnvelopeRequest, EnvelopeResponse, MayStopRequest,
    PrivateApiKey, PrivateHeader, RegisterBrokerRequest,
};
use odradek_wire::{ErrorCode, Message, Text, frame};

use super::super::Dispatcher;
use super::super::api_table::{AnsweredBy, Api};
use super::{PrivateRequest, reply};
use crate::authorization::Access;
use crate::broker::Broker;
use crate::cluster::controller_change::unless_controller_changes;
use crate::planted::PlantedBug;

/// Maximum length of a principal: a certificate's name, the longest kind in Kafka, has a few hundred characters.
const MAX_PRINCIPAL_BYTES: usize = 4096;

pub(super) fn begin(
    dispatcher: &Dispatcher,
    request: PrivateRequest<'_>,
    sender: &AuthenticatedPeer,
) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let broker = Arc::clone(dispatcher.broker());
    let require_own = |broker_id: i32| {
        if sender.broker.broker_id == BrokerId(broker_id) { Ok(()) } else { Err(CloseReason::NotAuthenticated) }
    };
    match header.key {
        PrivateApiKey::RegisterBroker => {
            let request: RegisterBrokerRequest = request.body()?;
            require_own(request.broker_id)?;
            let command = commands::decode_register_request(&request).map_err(|_| CloseReason::Malformed)?;
            Ok(execute(header, broker, command, commands::register_response))
        }
        PrivateApiKey::BrokerHeartbeat => {
            let request: BrokerHeartbeatRequest = request.body()?;
            require_own(request.broker_id)?;
            Ok(respond_later(header, async move {
                match broker.cluster.controller.heartbeat(commands::decode_heartbeat_request(&request)).await {
                    Ok((epoch, reply)) => commands::heartbeat_response(controller_fields(epoch, 0), reply),
                    Err(error) => BrokerHeartbeatResponse::failed(unavailable(&error)),
                }
            }))
        }
        PrivateApiKey::AlterPartition => {
            let request: AlterPartitionRequest = request.body()?;
            require_own(request.broker_id)?;
            let command = commands::decode_alter_partition_request(&request);
            Ok(execute(header, broker, command, commands::alter_partition_response))
        }
        PrivateApiKey::AlterTiered => {
            let request: AlterTieredRequest = request.body()?;
            require_own(request.broker_id)?;
            let command = commands::decode_alter_tiered_request(&request).map_err(|_| CloseReason::Malformed)?;
            Ok(execute(header, broker, command, |controller, ()| AlterTieredResponse { controller }))
        }
        PrivateApiKey::AllocateProducerIds => {
            let request: AllocateProducerIdsRequest = request.body()?;
            require_own(request.broker_id)?;
            let command = commands::decode_allocate_request(&request);
            Ok(execute(header, broker, command, |controller, block| commands::allocate_response(controller, &block)))
        }
        PrivateApiKey::MayStop => {
            let request: MayStopRequest = request.body()?;
            let command = commands::decode_may_stop_request(&request);
            Ok(execute(header, broker, command, commands::may_stop_response))
        }
        PrivateApiKey::Envelope => {
            let peer = request.peer.clone();
            let request: EnvelopeRequest = request.body()?;
            envelope(dispatcher, header, request, &peer)
        }
        PrivateApiKey::Quorum
        | PrivateApiKey::Challenge
        | PrivateApiKey::AuthenticatePeer
        | PrivateApiKey::ConfirmLeadership
        | PrivateApiKey::FindTransactions
        | PrivateApiKey::ConsumerLag
        | PrivateApiKey::ShareCalls
        | PrivateApiKey::ReadReplica
        | PrivateApiKey::ReadTieredState
        | PrivateApiKey::BackupStep
        | PrivateApiKey::MirrorProgress
        | PrivateApiKey::DescribeMirror
        | PrivateApiKey::CopyOffsets
        | PrivateApiKey::ClusterStatus => Err(CloseReason::UnknownRequest),
    }
}

/// A client's request that another broker forwards.
fn envelope(
    dispatcher: &Dispatcher,
    header: PrivateHeader,
    request: EnvelopeRequest,
    peer: &ConnectionContext,
) -> Result<StartedRequest, CloseReason> {
    let status = dispatcher.broker().cluster.controller.status().borrow().clone();
    if !status.is_controller {
        let error = ControllerError::NotController { controller: status.controller, epoch: status.epoch };
        let response = EnvelopeResponse::failed(unavailable(&error));
        return Ok(StartedRequest::Complete(RequestOutcome::Reply(reply(header, &response)?)));
    }
    if request.principal.len() > MAX_PRINCIPAL_BYTES || request.groups.len() > MAX_GROUPS {
        return Err(CloseReason::Malformed);
    }
    let address = request.client_address.parse().map_err(|_| CloseReason::Malformed)?;
    let principal = request.principal.parse().map_err(|_| CloseReason::Malformed)?;
    let client = ConnectionContext::new(Arc::from(&*request.listener), address, peer.stopping.clone());
    client.authenticate(principal);
    if !dispatcher.broker().platform.planted.has(PlantedBug::EnvelopeWithoutGroups) {
        client.token.set(token_of(&request));
    }
    if Access::of(dispatcher.broker(), &client, header.key.name()).awaits_acls() {
        // The sender tries again.
        let response = EnvelopeResponse::failed(unavailable(&ControllerError::Busy));
        return Ok(StartedRequest::Complete(RequestOutcome::Reply(reply(header, &response)?)));
    }
    let mut inbound = match dispatcher.parse(request.request.unwrap_or_default(), &client) {
        // A request that any broker can answer is never forwarded, so no broker forwards an envelope again.
        Ok(inbound) if Api::of(inbound.header.key).answered_by == AnsweredBy::Controller => inbound,
        _ => return Err(CloseReason::Malformed),
    };
    inbound.is_answered_here = true;
    client.set_client_id(inbound.header.client_id.as_deref().unwrap_or_default());
    let dispatcher = dispatcher.clone();
    let started = dispatcher.begin(inbound, &client);
    Ok(StartedRequest::Pending(Box::pin(async move {
        let Some(finished) =
            unless_controller_changes(&dispatcher.broker().cluster.controller, started.outcome()).await
        else {
            // The sender tries the next controller.
            let error = ControllerError::NotController { controller: None, epoch: status.epoch };
            let response = EnvelopeResponse::failed(unavailable(&error));
            return reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply);
        };
        let response = match finished {
            RequestOutcome::Reply(reply) | RequestOutcome::ReplyAndClose(reply, _) => {
                let mut bytes = Vec::with_capacity(reply.parts.iter().map(ResponsePart::len).sum());
                for part in &reply.parts {
                    match part {
                        ResponsePart::Bytes(part) => bytes.extend_from_slice(part),
                        ResponsePart::File(_) => {
                            unreachable!("only Fetch is answered from files, and it is not forwarded")
                        }
                    }
                }
                Some(Bytes::from(bytes).slice(frame::SIZE_LENGTH..))
            }
            RequestOutcome::NoResponse | RequestOutcome::Close(_) => None,
        };
        // The handler waited until this broker had applied the metadata that the response depends on.
        let end = *dispatcher.broker().replicas.metadata.applied().borrow();
        let epoch = dispatcher.broker().cluster.controller.status().borrow().epoch;
        let throttle_time_ms = client.throttle.time_ms();
        let response = EnvelopeResponse { controller: controller_fields(epoch, end), response, throttle_time_ms };
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}

fn token_of(request: &EnvelopeRequest) -> TokenIdentity {
    let groups: BTreeSet<String> = request.groups.iter().map(ToString::to_string).collect();
    let text = |text: &Option<Text>| text.as_deref().map(shortened_name);
    TokenIdentity {
        groups: groups.into_iter().collect(),
        subject: text(&request.token_subject),
        id: text(&request.token_id),
        pod: text(&request.pod),
    }
}

/// Responds when the future completes.
pub(super) fn respond_later<M: Message>(
    header: PrivateHeader,
    response: impl Future<Output = M> + Send + 'static,
) -> StartedRequest {
    StartedRequest::Pending(Box::pin(async move {
        reply(header, &response.await).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    }))
}

/// Executes a command, and responds with its reply.
fn execute<C: TypedCommand<Reply: Send> + Send + 'static, M: Message + ControllerResponse>(
    header: PrivateHeader,
    broker: Arc<Broker>,
    command: C,
    response: fn(ControllerResponseHeader, C::Reply) -> M,
) -> StartedRequest {
    respond_later(header, async move {
        match broker.cluster.controller.execute(command).await {
            Ok(committed) => response(controller_fields(committed.epoch, committed.end), committed.reply),
            Err(error) => M::failed(unavailable(&error)),
        }
    })
}

fn controller_fields(epoch: ControllerEpoch, end: Offset) -> ControllerResponseHeader {
    ControllerResponseHeader { controller_epoch: epoch, end_offset: end, ..ControllerResponseHeader::default() }
}

fn unavailable(error: &ControllerError) -> ControllerResponseHeader {
    let failed =
        |code: ErrorCode| ControllerResponseHeader { error_code: code.code(), ..ControllerResponseHeader::default() };
    match error {
        ControllerError::NotController { controller, epoch } => ControllerResponseHeader {
            controller_id: controller.map_or(-1, |broker| broker.0),
            controller_epoch: *epoch,
            ..failed(ErrorCode::NotController)
        },
        ControllerError::Stopped => failed(ErrorCode::NotController),
        ControllerError::Busy => failed(ErrorCode::ThrottlingQuotaExceeded),
        ControllerError::TimedOut | ControllerError::NotApplied(_) => failed(ErrorCode::RequestTimedOut),
    }
}
