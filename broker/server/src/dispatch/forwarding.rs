// SPDX-License-Identifier: Apache-2.0
//! Forwards client requests that only the controller can answer (KIP-590): the request goes to the controller
//! unchanged, in an envelope, and the response comes back unchanged. Must not depend on their content.
use std::time::Duration;

use bytes::Bytes;
use odradek_net::{CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, StartedRequest};

use super::{Dispatcher, ParsedRequest, refused_request};
use crate::cluster::controller_change::unless_controller_changes;

/// Timeout of a forwarded request: half of the clients' `request.timeout.ms` (30 s), so that they get an error
/// instead of trying another broker.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(15);

/// Completes a request that this broker has started as the controller. If it steps down first, its successor answers.
pub(super) fn forward_after_controller_change(
    dispatcher: &Dispatcher,
    started: StartedRequest,
    inbound: ParsedRequest,
    peer: &ConnectionContext,
) -> StartedRequest {
    if matches!(started, StartedRequest::Complete(_)) {
        return started;
    }
    let (dispatcher, peer) = (dispatcher.clone(), peer.clone());
    StartedRequest::Pending(Box::pin(async move {
        if let Some(outcome) =
            unless_controller_changes(&dispatcher.broker().cluster.controller, started.outcome()).await
        {
            return outcome;
        }
        forward(&dispatcher, inbound, &peer).outcome().await
    }))
}

/// Forwards a request to the controller. The connection starts no later request that depends on this one, so the order
/// is kept.
pub(super) fn forward(dispatcher: &Dispatcher, mut inbound: ParsedRequest, peer: &ConnectionContext) -> StartedRequest {
    let (dispatcher, peer) = (dispatcher.clone(), peer.clone());
    StartedRequest::Pending(Box::pin(async move {
        let broker = dispatcher.broker();
        let forwarded =
            broker.cluster.controller_client.forward(&peer, inbound.bytes.clone(), FORWARDING_TIMEOUT).await;
        match forwarded {
            Ok(forwarded) => {
                peer.throttle.throttle(forwarded.throttle_time_ms.into());
                // The client must find the effects of the response on this broker too.
                broker.replicas.metadata.wait_until_applied(forwarded.end).await;
                let Some(response) = forwarded.response else {
                    peer.set_refusal(refused_request::describe(&inbound.bytes));
                    return RequestOutcome::Close(CloseReason::Malformed);
                };
                let size = Bytes::copy_from_slice(&(response.len() as u32).to_be_bytes());
                let charge = Some(broker.limits.reads.charge_available(response.len(), response.len()));
                RequestOutcome::Reply(EncodedResponse { parts: vec![size.into(), response.into()], charge })
            }
            Err(error) => {
                tracing::debug!(
                    key = ?inbound.header.key, %error,
                    "forwarding to the controller failed; answering locally"
                );
                // The handler responds in the format of its API that there is no controller; or this broker has
                // become the controller.
                inbound.is_answered_here = true;
                inbound.is_on_request_thread = false;
                dispatcher.execute(inbound, &peer).outcome().await
            }
        }
    }))
}
