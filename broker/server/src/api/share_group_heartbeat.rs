// SPDX-License-Identifier: Apache-2.0
//! ShareGroupHeartbeat (76): refuses the members of share groups (KIP-932), which are missing. librdkafka would look for another
//! coordinator for ever if ApiVersions did not have this key (docs/protocol/client-contract.md, "API versions").
use std::sync::Arc;

use odradek_wire::ErrorCode;
use odradek_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// The response is the same for all groups.
impl Authorize for ShareGroupHeartbeatRequest {}

pub(crate) fn handle(
    _broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    _request: ShareGroupHeartbeatRequest,
) -> HandlerOutcome<ShareGroupHeartbeatResponse> {
    HandlerOutcome::ready(ShareGroupHeartbeatResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        error_message: Some("this cluster has no share groups".into()),
        ..ShareGroupHeartbeatResponse::default()
    })
}
