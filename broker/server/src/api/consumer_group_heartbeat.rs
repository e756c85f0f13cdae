// SPDX-License-Identifier: Apache-2.0
//! ConsumerGroupHeartbeat (68): a member of a consumer group (KIP-848) joins, stays or leaves, and gets its partitions.
use std::sync::Arc;

use odradek_groups::{ConsumerHeartbeat, ConsumerHeartbeatResponse, Partitions, Refusal};
use odradek_model::{TopicId, TopicIdPartition};
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupAssignment, GroupPartitions,
};

use super::{consumer_protocol_refusal, handle_sized_group_request};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

/// No cluster has more partitions (`MAX_METADATA_BYTES`). A partition has 4 bytes in a request and 20 in [`Partitions`], so
/// these need 12 MB.
const MAX_OWNED_PARTITIONS: usize = 600_000;

impl Authorize for ConsumerGroupHeartbeatRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ConsumerGroupHeartbeatResponse> {
        if let Some(reason) = access.limited_client().and_then(|(broker, _)| consumer_protocol_refusal(broker)) {
            return Authorization::Refused(failed(ErrorCode::UnsupportedVersion.code(), Some(reason)));
        }
        if !access.group(Operation::Read, &self.group_id) {
            return Authorization::Refused(failed(ErrorCode::GroupAuthorizationFailed.code(), None));
        }
        let is_allowed =
            self.subscribed_topic_names.iter().flatten().all(|name| access.topic(Operation::Describe, name));
        Authorization::all_or(is_allowed, || failed(ErrorCode::TopicAuthorizationFailed.code(), None))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> HandlerOutcome<ConsumerGroupHeartbeatResponse> {
    if let Some(reason) = consumer_protocol_refusal(broker) {
        return HandlerOutcome::ready(failed(ErrorCode::UnsupportedVersion.code(), Some(reason)));
    }
    let owned: usize = request.topic_partitions.iter().flatten().map(|topic| topic.partitions.len()).sum();
    if owned > MAX_OWNED_PARTITIONS {
        let reason = format!("a member owns at most {MAX_OWNED_PARTITIONS} partitions");
        return HandlerOutcome::ready(failed(ErrorCode::InvalidRequest.code(), Some(reason)));
    }
    // From version 1 on the client chooses its id (KIP-1082).
    let needs_id =
        context.version == 0 && request.member_id.is_empty() && request.member_epoch == ConsumerHeartbeat::JOIN_EPOCH;
    let heartbeat = ConsumerHeartbeat {
        group_id: (*request.group_id).into(),
        member_id: if needs_id { broker.random.uuid().to_string().into() } else { (*request.member_id).into() },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref().map(Into::into),
        rack_id: request.rack_id.as_deref().map(Into::into),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout| *timeout != -1),
        topic_names: request.subscribed_topic_names.map(|names| names.iter().map(|name| (**name).into()).collect()),
        topic_regex: request.subscribed_topic_regex.as_deref().map(Into::into),
        assignor: request.server_assignor.as_deref().map(Into::into),
        owned: request.topic_partitions.map(|topics| topics.into_iter().flat_map(partitions).collect()),
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.connection.address.ip()).into(),
        requester: context.access.requester(),
    };
    handle_sized_group_request(broker, &request.group_id, heartbeat, response_bytes, |outcome| {
        match outcome.unwrap_or_else(|error| Err(error.into())) {
            Ok(response) => ConsumerGroupHeartbeatResponse {
                member_id: Some((&*response.member_id).into()),
                member_epoch: response.member_epoch,
                heartbeat_interval_ms: response.heartbeat_interval_ms,
                assignment: response.assignment.as_ref().map(assignment),
                ..ConsumerGroupHeartbeatResponse::default()
            },
            Err(Refusal { error, message }) => failed(group_code(Some(error)), message),
        }
    })
}

fn partitions(GroupPartitions { topic_id, partitions }: GroupPartitions) -> impl Iterator<Item = TopicIdPartition> {
    partitions.into_iter().map(move |partition| TopicIdPartition { topic: TopicId(topic_id), partition })
}

fn assignment(assigned: &Partitions) -> GroupAssignment {
    let topics = assigned.by_topic().map(|(id, partitions)| GroupPartitions { topic_id: id.0, partitions });
    GroupAssignment { topic_partitions: topics.collect() }
}

/// As if each partition were of another topic.
fn response_bytes(response: &Result<ConsumerHeartbeatResponse, Refusal>) -> usize {
    let assigned = response.as_ref().ok().and_then(|response| response.assignment.as_ref());
    assigned.map_or(0, Partitions::len) * size_of::<TopicIdPartition>()
}

fn failed(error_code: i16, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: message.map(Into::into),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}
