// SPDX-License-Identifier: Apache-2.0
//! ShareGroupDescribe (77): the epochs, members and assignments of share groups that this broker coordinates.
use std::sync::Arc;

use odradek_groups::{ConsumerMemberDescription, GroupType};
use odradek_wire::Text;
use odradek_wire::messages::{
    DescribedShareGroup, DescribedShareMember, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::modern_groups::{Failure, Topics, authorized_operations, describe_groups, refuse_groups};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for ShareGroupDescribeRequest {
    /// The handler checks the topics.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ShareGroupDescribeResponse> {
        Authorization::without(refuse_groups(&mut self.group_ids, access, failed), |response| &mut response.groups)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ShareGroupDescribeRequest,
) -> HandlerOutcome<ShareGroupDescribeResponse> {
    let (image, access) = (broker.image(), &context.access);
    let groups = describe_groups(broker, GroupType::Share, &request.group_ids, failed, |id| {
        let group = broker.groups.coordinators.describe_share_group(id)?;
        let mut topics = Topics::new(&image, access);
        let members: Option<_> = group.members().map(|member| describe_member(&member, &mut topics)).collect();
        Ok(DescribedShareGroup {
            error_code: 0,
            error_message: group.blocked_by.as_deref().map(Into::into),
            group_id: id.clone(),
            group_state: group.state.name().into(),
            group_epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: Text::from_static("simple"),
            members: members.ok_or_else(Topics::refusal)?,
            authorized_operations: authorized_operations(access, id, request.include_authorized_operations),
        })
    });
    HandlerOutcome::ready(ShareGroupDescribeResponse { groups, throttle_time_ms: 0 })
}

/// `None` if the client may not describe an assigned topic. Other such topics are left out of the subscription.
fn describe_member<'a>(
    member: &ConsumerMemberDescription<'a>,
    topics: &mut Topics<'a>,
) -> Option<DescribedShareMember> {
    Some(DescribedShareMember {
        member_id: member.member_id.into(),
        rack_id: member.rack_id.map(Into::into),
        member_epoch: member.member_epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topic_names.iter().filter_map(|name| topics.allowed_name(name)).collect(),
        assignment: topics.assignment(&member.assignment)?,
    })
}

fn failed(group_id: Text, Failure { error_code, error_message }: Failure) -> DescribedShareGroup {
    DescribedShareGroup { error_code, error_message, group_id, ..DescribedShareGroup::default() }
}
