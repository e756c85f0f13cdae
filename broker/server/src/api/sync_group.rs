// SPDX-License-Identifier: Apache-2.0
//! SyncGroup (14): returns a member's assignment, which the group leader sends in its own request.
use std::sync::Arc;

use bytes::Bytes;
use odradek_groups as groups;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{SyncGroupRequest, SyncGroupResponse};

use super::handle_sized_group_request;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for SyncGroupRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<SyncGroupResponse> {
        Authorization::all_or(access.group(Operation::Read, &self.group_id), || SyncGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..SyncGroupResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: SyncGroupRequest,
) -> HandlerOutcome<SyncGroupResponse> {
    // Mandatory from version 5 on (KIP-559).
    if context.version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        let code = ErrorCode::InconsistentGroupProtocol.code();
        return HandlerOutcome::ready(SyncGroupResponse { error_code: code, ..SyncGroupResponse::default() });
    }
    let sync = groups::SyncGroup {
        group_id: (*request.group_id).into(),
        generation_id: request.generation_id,
        member_id: (*request.member_id).into(),
        group_instance_id: request.group_instance_id.as_deref().map(Into::into),
        protocol_type: request.protocol_type.as_deref().map(Into::into),
        protocol_name: request.protocol_name.as_deref().map(Into::into),
        assignments: request
            .assignments
            .iter()
            .map(|a| ((*a.member_id).into(), Bytes::copy_from_slice(&a.assignment)))
            .collect(),
    };
    let group_id = Arc::clone(&sync.group_id);
    let bytes = |sync: &groups::SyncGroupResponse| sync.assignment.len();
    handle_sized_group_request(broker, &context.connection.account(), &group_id, sync, bytes, |outcome| match outcome {
        Ok(sync) => SyncGroupResponse {
            error_code: group_code(sync.error),
            protocol_type: sync.protocol_type.as_deref().map(Into::into),
            protocol_name: sync.protocol_name.as_deref().map(Into::into),
            assignment: sync.assignment,
            ..SyncGroupResponse::default()
        },
        Err(error) => SyncGroupResponse { error_code: group_code(Some(error)), ..SyncGroupResponse::default() },
    })
}
