// SPDX-License-Identifier: Apache-2.0
//! LeaveGroup (13): removes members from a group.
use std::sync::Arc;

use odradek_groups as groups;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse};

use super::handle_group_request;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for LeaveGroupRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<LeaveGroupResponse> {
        Authorization::all_or(access.group(Operation::Read, &self.group_id), || LeaveGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            ..LeaveGroupResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: LeaveGroupRequest,
) -> HandlerOutcome<LeaveGroupResponse> {
    let version = context.version;
    let members = if version < 3 {
        vec![groups::MemberIdentity { member_id: (*request.member_id).into(), group_instance_id: None }]
    } else {
        let identity = |member: &odradek_wire::messages::MemberIdentity| groups::MemberIdentity {
            member_id: (*member.member_id).into(),
            group_instance_id: member.group_instance_id.as_deref().map(Into::into),
        };
        request.members.iter().map(identity).collect()
    };
    let leave = groups::LeaveGroup { group_id: (*request.group_id).into(), members };
    let group_id = Arc::clone(&leave.group_id);
    handle_group_request(broker, &context.connection.account(), &group_id, leave, move |outcome| {
        let left = match outcome {
            Ok(left) => left,
            Err(error) => groups::LeaveGroupResponse { error: Some(error), members: Vec::new() },
        };
        // Below version 3 there is one member, whose error is the error of the response.
        let first = left.members.first().and_then(|(_, error)| *error);
        let error = if version < 3 { left.error.or(first) } else { left.error };
        let members = left.members.into_iter().map(|(member, error)| MemberResponse {
            member_id: (&*member.member_id).into(),
            group_instance_id: member.group_instance_id.as_deref().map(Into::into),
            error_code: group_code(error),
        });
        LeaveGroupResponse {
            error_code: group_code(error),
            members: if version < 3 { Vec::new() } else { members.collect() },
            ..LeaveGroupResponse::default()
        }
    })
}
