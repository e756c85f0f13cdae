// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (68): a member of a consumer group (KIP-848) joins, stays or leaves, and gets its partitions.
use std::sync::Arc;

use odradek_groups::{ConsumerHeartbeat, ConsumerHeartbeatResponse, GroupType};
use odradek_model::{TopicId, TopicIdPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupPartitions};

use super::handle_sized_group_request;
use super::modern_groups::{
    FEW_ITEMS, FEW_TOPICS, Failure, assignment, authorize_member, authorize_topics, response_bytes,
};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// No cluster has more partitions (`MAX_METADATA_BYTES`). A partition has 4 bytes in a request and 20 in `Partitions`, so
/// these need 12 MB.
const MAX_OWNED_PARTITIONS: usize = 600_000;

/// The handler checks the permissions.
impl Authorize for ConsumerGroupHeartbeatRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> HandlerOutcome<ConsumerGroupHeartbeatResponse> {
    if let Err(failure) = authorize_member(broker, &context.access, GroupType::Consumer, &request.group_id) {
        return HandlerOutcome::ready(failed(failure));
    }
    let owned: usize = request.topic_partitions.iter().flatten().map(|topic| topic.partitions.len()).sum();
    if owned > MAX_OWNED_PARTITIONS {
        let reason = format!("a member owns at most {MAX_OWNED_PARTITIONS} partitions");
        return HandlerOutcome::ready(failed(Failure::new(ErrorCode::InvalidRequest, reason)));
    }
    // From version 1 on the client chooses its id (KIP-1082).
    let needs_id =
        context.version == 0 && request.member_id.is_empty() && request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH;
    let mut heartbeat = ConsumerHeartbeat {
        group_id: (*request.group_id).into(),
        member_id: if needs_id {
            broker.platform.random.uuid().to_string().into()
        } else {
            (*request.member_id).into()
        },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref().map(Into::into),
        rack_id: request.rack_id.as_deref().map(Into::into),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != -1),
        topic_names: None,
        topic_regex: request.subscribed_topic_regex.as_deref().map(Into::into),
        assignor: request.server_assignor.as_deref().map(Into::into),
        owned: None,
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.connection.address.ip()).into(),
        requester: context.access.requester(),
    };
    let (names, owned_topics) = (request.subscribed_topic_names, request.topic_partitions);
    let is_expensive = owned > FEW_ITEMS
        || names.as_ref().is_some_and(|names| names.len() > FEW_TOPICS)
        || heartbeat.topic_regex.as_ref().is_some_and(|regex| !regex.is_empty());
    let (broker, access) = (Arc::clone(broker), context.access.clone());
    let account = context.connection.account();
    HandlerOutcome::expensive_if(is_expensive, move || {
        let checked = authorize_topics(&access, names.iter().flatten()).and_then(|()| Ok(heartbeat.check_regex()?));
        if let Err(failure) = checked {
            return HandlerOutcome::ready(failed(failure));
        }
        heartbeat.topic_names = names.map(|names| names.iter().map(|name| (**name).into()).collect());
        heartbeat.owned = owned_topics.map(|topics| topics.into_iter().flat_map(partitions).collect());
        handle_sized_group_request(&broker, &account, &request.group_id, heartbeat, response_bytes, |outcome| {
            outcome.unwrap_or_else(|error| Err(error.into())).map_or_else(|refusal| failed(refusal.into()), respond)
        })
    })
}

fn respond(response: ConsumerHeartbeatResponse) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        member_id: Some((&*response.member_id).into()),
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response.heartbeat_interval_ms,
        assignment: response.assignment.as_ref().map(assignment),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

fn partitions(GroupPartitions { topic_id, partitions }: GroupPartitions) -> impl Iterator<Item = TopicIdPartition> {
    partitions.into_iter().map(move |partition| TopicIdPartition { topic: TopicId(topic_id), partition })
}

fn failed(Failure { error_code, error_message }: Failure) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse { error_code, error_message, ..ConsumerGroupHeartbeatResponse::default() }
}
