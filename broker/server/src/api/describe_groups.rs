// SPDX-License-Identifier: Apache-2.0
//! DescribeGroups (15): the state and members of classic groups that this broker coordinates.
use std::collections::HashSet;
use std::sync::Arc;

use odradek_groups::{GroupDescription, GroupError, MemberDescription};
use odradek_security::acl::{Operation, ResourceType};
use odradek_wire::messages::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember};
use odradek_wire::{ErrorCode, Text};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_memory::ASK_FOR_FEWER;

/// The state of a group that does not exist.
const DEAD: &str = "Dead";

impl Authorize for DescribeGroupsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeGroupsResponse> {
        let refused = refuse(
            &mut self.groups,
            |id| access.group(Operation::Describe, id),
            |id| DescribedGroup {
                group_id: id.detached(),
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..DescribedGroup::default()
            },
        );
        Authorization::without(refused, |response| &mut response.groups)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeGroupsRequest,
) -> HandlerOutcome<DescribeGroupsResponse> {
    let version = context.version;
    let mut space = broker.limits.memory.response();
    let mut distinct = HashSet::new();
    let groups = request.groups.iter().filter(|id| distinct.insert(&***id)).map(|id| {
        if space.is_full() {
            return postponed(version, id);
        }
        let mut described = match broker.groups.coordinators.describe(id) {
            Ok(group) => describe(group),
            Err(error) => failed(broker, version, id, error),
        };
        if version >= 3 && request.include_authorized_operations && described.error_code == 0 {
            described.authorized_operations = context.access.operations(ResourceType::Group, id);
        }
        let described = DescribedGroup { group_id: id.clone(), ..described };
        space.take(&described);
        described
    });
    HandlerOutcome::ready(DescribeGroupsResponse { groups: groups.collect(), ..DescribeGroupsResponse::default() })
}

/// A group for which the response has no space. The Java client requests it again, without those that were answered.
fn postponed(version: i16, id: &Text) -> DescribedGroup {
    DescribedGroup {
        group_id: id.clone(),
        error_code: ErrorCode::CoordinatorLoadInProgress.code(),
        error_message: (version >= 6).then(|| Text::from_static(ASK_FOR_FEWER)),
        ..DescribedGroup::default()
    }
}

fn describe(group: GroupDescription) -> DescribedGroup {
    let member = |member: MemberDescription| DescribedGroupMember {
        member_id: (&*member.member_id).into(),
        group_instance_id: member.group_instance_id.as_deref().map(Into::into),
        client_id: (&*member.client_id).into(),
        client_host: (&*member.client_host).into(),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    };
    DescribedGroup {
        group_state: group.state.name().into(),
        protocol_type: (&*group.protocol_type).into(),
        protocol_data: (&*group.protocol).into(),
        members: group.members.into_iter().map(member).collect(),
        ..DescribedGroup::default()
    }
}

/// A group that does not exist, or has another type, has the state `Dead`, and from version 6 on also an error (KIP-1043).
fn failed(broker: &Broker, version: i16, id: &str, error: GroupError) -> DescribedGroup {
    if error != GroupError::GroupIdNotFound {
        return DescribedGroup { error_code: group_code(Some(error)), ..DescribedGroup::default() };
    }
    let dead = DescribedGroup { group_state: DEAD.into(), ..DescribedGroup::default() };
    if version < 6 {
        return dead;
    }
    let message = match broker.groups.coordinators.group_type(id) {
        Some(other) => format!("Group {id} is a {} group.", other.name()),
        None => format!("Group {id} not found."),
    };
    DescribedGroup { error_code: group_code(Some(error)), error_message: Some(message.into()), ..dead }
}
