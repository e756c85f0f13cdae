// SPDX-License-Identifier: Apache-2.0
//! JoinGroup (11): joins the next generation of a group. The response waits for the other members.
use std::sync::Arc;

use bytes::Bytes;
use odradek_groups as groups;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember};

use super::handle_sized_group_request;
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for JoinGroupRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<JoinGroupResponse> {
        Authorization::all_or(access.group(Operation::Read, &self.group_id), || JoinGroupResponse {
            error_code: ErrorCode::GroupAuthorizationFailed.code(),
            member_id: self.member_id.detached(),
            protocol_name: (version < 7).then(|| "".into()),
            ..JoinGroupResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: JoinGroupRequest,
) -> HandlerOutcome<JoinGroupResponse> {
    let version = context.version;
    let member_id: Arc<str> = (*request.member_id).into();
    let join = groups::JoinGroup {
        group_id: (*request.group_id).into(),
        member_id: Arc::clone(&member_id),
        group_instance_id: request.group_instance_id.as_deref().map(Into::into),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: if version == 0 { request.session_timeout_ms } else { request.rebalance_timeout_ms },
        protocol_type: (*request.protocol_type).into(),
        protocols: request
            .protocols
            .iter()
            .map(|protocol| groups::Protocol {
                name: (*protocol.name).into(),
                // Copied, because the group would otherwise keep the connection's receive buffer alive.
                metadata: Bytes::copy_from_slice(&protocol.metadata),
            })
            .collect(),
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.connection.address.ip()).into(),
        requires_known_member_id: version >= 4,
        supports_skipping_assignment: version >= 9,
        new_member_suffix: broker.platform.random.uuid().to_string().into(),
    };
    let group_id = Arc::clone(&join.group_id);
    handle_sized_group_request(broker, &context.connection.account(), &group_id, join, response_bytes, move |outcome| {
        let joined = match outcome {
            Ok(joined) => joined,
            Err(error) => {
                return JoinGroupResponse {
                    error_code: group_code(Some(error)),
                    member_id: (&*member_id).into(),
                    protocol_name: (version < 7).then(|| "".into()),
                    ..JoinGroupResponse::default()
                };
            }
        };
        JoinGroupResponse {
            error_code: group_code(joined.error),
            generation_id: joined.generation_id,
            protocol_type: joined.protocol_type.as_deref().map(Into::into),
            protocol_name: match joined.protocol_name.as_deref() {
                Some(name) => Some(name.into()),
                None if version < 7 => Some("".into()),
                None => None,
            },
            leader: (&*joined.leader).into(),
            skip_assignment: joined.skip_assignment,
            member_id: (&*joined.member_id).into(),
            members: joined
                .members
                .into_iter()
                .map(|member| JoinGroupResponseMember {
                    member_id: (&*member.member_id).into(),
                    group_instance_id: member.group_instance_id.as_deref().map(Into::into),
                    metadata: member.metadata,
                })
                .collect(),
            ..JoinGroupResponse::default()
        }
    })
}

/// The leader's response has all members.
fn response_bytes(joined: &groups::JoinGroupResponse) -> usize {
    let member = |member: &groups::JoinedMember| {
        member.member_id.len() + member.group_instance_id.as_deref().map_or(0, str::len) + member.metadata.len()
    };
    joined.members.iter().map(member).sum()
}
