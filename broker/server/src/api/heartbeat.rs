// SPDX-License-Identifier: Apache-2.0
//! Heartbeat (12): renews a group member's session and announces rebalances.
use std::sync::Arc;

use odradek_groups as groups;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{HeartbeatRequest, HeartbeatResponse};

use super::handle_group_request;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for HeartbeatRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<HeartbeatResponse> {
        Authorization::all_or(access.group(Operation::Read, &self.group_id), || HeartbeatResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..HeartbeatResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: HeartbeatRequest,
) -> HandlerOutcome<HeartbeatResponse> {
    let heartbeat = groups::Heartbeat {
        group_id: (*request.group_id).into(),
        generation_id: request.generation_id,
        member_id: (*request.member_id).into(),
        group_instance_id: request.group_instance_id.as_deref().map(Into::into),
    };
    let group_id = Arc::clone(&heartbeat.group_id);
    handle_group_request(broker, &context.connection.account(), &group_id, heartbeat, |outcome| {
        let error = outcome.unwrap_or_else(Some);
        HeartbeatResponse { error_code: group_code(error), ..HeartbeatResponse::default() }
    })
}
