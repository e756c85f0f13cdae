// SPDX-License-Identifier: Apache-2.0
//! AlterShareGroupOffsets (91): sets start offsets of a share group without members, and creates a missing group.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_groups::{ChangeShareOffsets, GroupType, MAX_SHARE_PARTITIONS, OffsetsChange};
use odradek_model::{Account, Principal, TopicId, TopicIdPartition};
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};

use super::handle_group_request;
use super::modern_groups::{Failure, authorize_member};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// The handler checks the permissions.
impl Authorize for AlterShareGroupOffsetsRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: AlterShareGroupOffsetsRequest,
) -> HandlerOutcome<AlterShareGroupOffsetsResponse> {
    if let Err(failure) = authorize_member(broker, &context.access, GroupType::Share, &request.group_id) {
        return HandlerOutcome::ready(failed(failure));
    }
    if request.topics.iter().map(|topic| topic.partitions.len().max(1)).sum::<usize>() > MAX_SHARE_PARTITIONS {
        let reason = format!("a share group has at most {MAX_SHARE_PARTITIONS} partitions");
        return HandlerOutcome::ready(failed(Failure::new(ErrorCode::InvalidRequest, reason)));
    }
    let (image, mut starts, mut responses) = (broker.image(), BTreeMap::new(), Vec::new());
    for requested in &request.topics {
        let is_allowed = context.access.topic(Operation::Read, &requested.topic_name);
        let topic = image.topic(&requested.topic_name).filter(|_| is_allowed).map_or(TopicId::ZERO, |topic| topic.id);
        let partitions = requested.partitions.iter().map(|one| {
            let partition = TopicIdPartition { topic, partition: one.partition_index };
            let Failure { error_code, error_message } = if !is_allowed {
                ErrorCode::TopicAuthorizationFailed.into()
            } else if image.partition(partition).is_none() {
                ErrorCode::UnknownTopicOrPartition.into()
            } else if one.start_offset < 0 {
                Failure::new(ErrorCode::InvalidRequest, "the start offset is negative")
            } else {
                starts.insert(partition, one.start_offset);
                ErrorCode::None.into()
            };
            AlterShareGroupOffsetsResponsePartition { partition_index: one.partition_index, error_code, error_message }
        });
        responses.push(AlterShareGroupOffsetsResponseTopic {
            topic_name: requested.topic_name.detached(),
            topic_id: topic.0,
            partitions: partitions.collect(),
        });
    }
    let change = ChangeShareOffsets { group_id: (*request.group_id).into(), change: OffsetsChange::Reset(starts) };
    handle_group_request(broker, &account_of(broker, context), &request.group_id, change, |outcome| {
        match outcome.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => AlterShareGroupOffsetsResponse { responses, ..AlterShareGroupOffsetsResponse::default() },
            Err(refusal) => failed(refusal.into()),
        }
    })
}

/// The operator creates queues for tenants. Where ACLs separate these, such queues have one allowance together until their
/// workers join. In the common account they could fill the share coordinator.
fn account_of(broker: &Broker, context: &RequestContext<'_>) -> Account {
    if context.connection.principal().kind == Principal::OPERATOR && broker.settings.authorizer().is_some() {
        Account::user("(queues of the operator)")
    } else {
        context.connection.account()
    }
}

fn failed(Failure { error_code, error_message }: Failure) -> AlterShareGroupOffsetsResponse {
    AlterShareGroupOffsetsResponse { error_code, error_message, ..AlterShareGroupOffsetsResponse::default() }
}
