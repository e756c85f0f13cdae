// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupDescribe (69): the epochs, members and assignments of consumer groups that this broker coordinates.
use std::sync::Arc;

use odradek_groups::{ConsumerGroupDescription, ConsumerMemberDescription, GroupType};
use odradek_metadata::Image;
use odradek_wire::Text;
use odradek_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedConsumerGroup, DescribedConsumerMember,
    MemberType,
};

use super::modern_groups::{Failure, Topics, authorized_operations, describe_groups, refuse_groups};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for ConsumerGroupDescribeRequest {
    /// The handler checks the topics.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ConsumerGroupDescribeResponse> {
        Authorization::without(refuse_groups(&mut self.group_ids, access, failed), |response| &mut response.groups)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ConsumerGroupDescribeRequest,
) -> HandlerOutcome<ConsumerGroupDescribeResponse> {
    let (image, access) = (broker.image(), &context.access);
    let groups = describe_groups(broker, GroupType::Consumer, &request.group_ids, failed, |id| {
        let described = describe(id, &broker.groups.coordinators.describe_consumer_group(id)?, &image, access)?;
        let authorized_operations = authorized_operations(access, id, request.include_authorized_operations);
        Ok(DescribedConsumerGroup { authorized_operations, ..described })
    });
    HandlerOutcome::ready(ConsumerGroupDescribeResponse { groups, throttle_time_ms: 0 })
}

fn describe(
    id: &Text,
    group: &ConsumerGroupDescription,
    image: &Image,
    access: &Access,
) -> Result<DescribedConsumerGroup, Failure> {
    let mut topics = Topics::new(image, access);
    let members: Option<_> = group.members().map(|member| describe_member(&member, &mut topics)).collect();
    Ok(DescribedConsumerGroup {
        error_message: group.blocked_by.as_deref().map(Into::into),
        group_id: id.clone(),
        group_state: group.state.name().into(),
        group_epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor.name().into(),
        members: members.ok_or_else(Topics::refusal)?,
        ..DescribedConsumerGroup::default()
    })
}

/// `None` if the client may not describe a topic of the assignments. Other such topics are left out of the subscription.
fn describe_member<'a>(
    member: &ConsumerMemberDescription<'a>,
    topics: &mut Topics<'a>,
) -> Option<DescribedConsumerMember> {
    Some(DescribedConsumerMember {
        member_id: member.member_id.into(),
        instance_id: member.instance_id.map(Into::into),
        rack_id: member.rack_id.map(Into::into),
        member_epoch: member.member_epoch,
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        subscribed_topic_names: member.topic_names.iter().filter_map(|name| topics.allowed_name(name)).collect(),
        subscribed_topic_regex: Some(member.topic_regex.unwrap_or_default().into()),
        assignment: topics.assignment(&member.assignment)?,
        target_assignment: topics.assignment(&member.target)?,
        member_type: if member.is_classic { MemberType::Classic } else { MemberType::Consumer }.into(),
    })
}

fn failed(group_id: Text, Failure { error_code, error_message }: Failure) -> DescribedConsumerGroup {
    DescribedConsumerGroup { error_code, error_message, group_id, ..DescribedConsumerGroup::default() }
}
