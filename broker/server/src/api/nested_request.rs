// SPDX-License-Identifier: Apache-2.0
//! Requests that a handler sends in the name of its client. They take the same path as the client's own requests.
use std::sync::Arc;

use bytes::Bytes;
use odradek_net::{ConnectionContext, RequestOutcome, ResponsePart, StartedRequest};
use odradek_wire::{Request, frame};

use crate::broker::Broker;

/// Starts the request in a frame without its size, as if the connection had received it.
pub(crate) type StartRequest = fn(&Arc<Broker>, Bytes, &ConnectionContext) -> StartedRequest;

/// The response in the outcome of a request, if there is one.
pub(super) fn decode_response<R: Request>(outcome: RequestOutcome, version: i16) -> Option<R::Response> {
    let RequestOutcome::Reply(reply) = outcome else { return None };
    let mut bytes = Vec::new();
    for part in &reply.parts {
        let ResponsePart::Bytes(part) = part else { return None };
        bytes.extend_from_slice(part);
    }
    let decoded = frame::decode_response(Bytes::from(bytes).slice(frame::SIZE_LENGTH..), R::KEY, version);
    decoded.ok().map(|(_, response)| response)
}
