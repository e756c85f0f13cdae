// SPDX-License-Identifier: Apache-2.0
//! StreamsGroupHeartbeat (88): a member of a streams group (KIP-1071) joins, stays or leaves, and gets its tasks.
mod internal_topics;
mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_groups::{Endpoints, GroupType, Refusal, StatusCode, StreamsHeartbeatResponse, Task, Tasks};
use odradek_wire::messages::{
    EndpointToPartitions, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsStatus,
    StreamsTopicPartitions,
};

use self::internal_topics::Member;
use super::handle_sized_group_request;
use super::modern_groups::{Failure, authorize_member};
use super::nested_request::StartRequest;
use super::streams_fields::{task_lists, user_endpoint};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// The handler checks the permissions.
impl Authorize for StreamsGroupHeartbeatRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: StreamsGroupHeartbeatRequest,
    start_request: StartRequest,
) -> HandlerOutcome<StreamsGroupHeartbeatResponse> {
    let authorized = authorize_member(broker, &context.access, GroupType::Streams, &request.group_id);
    if let Err(failure) = authorized.and_then(|()| validation::check_size(context.request_bytes)) {
        return HandlerOutcome::ready(failed(failure));
    }
    let member = Member {
        broker: Arc::clone(broker),
        connection: context.connection.clone(),
        client_id: context.client_id().into(),
        group_id: (*request.group_id).into(),
        start_request,
    };
    let (broker, access, version) = (Arc::clone(broker), context.access.clone(), context.version);
    let account = context.connection.account();
    HandlerOutcome::expensive_if(validation::is_expensive(&request), move || {
        let heartbeat = match validation::heartbeat(&request, &access, &member) {
            Ok(heartbeat) => heartbeat,
            Err(failure) => return HandlerOutcome::ready(failed(failure)),
        };
        handle_sized_group_request(&broker, &account, &request.group_id, heartbeat, response_bytes, move |outcome| {
            match outcome.unwrap_or_else(|error| Err(error.into())) {
                Ok(response) => respond(&member, version, &response),
                Err(refusal) => failed(refusal.into()),
            }
        })
    })
}

fn respond(member: &Member, version: i16, response: &StreamsHeartbeatResponse) -> StreamsGroupHeartbeatResponse {
    let creation_error = member.create_in_background(&response.missing_topics);
    let creation_error =
        member.denial(&response.missing_topics).or_else(|| creation_error.as_ref().map(ToString::to_string));
    let known = response.statuses.iter().filter(|status| version >= 1 || status.code != StatusCode::MissingClientTags);
    let statuses = known.map(|status| StreamsStatus {
        status_code: status.code as i8,
        status_detail: match (status.code, &creation_error) {
            (StatusCode::MissingInternalTopics, Some(error)) => format!("{}; {error}", status.detail).into(),
            _ => (*status.detail).into(),
        },
    });
    let [active_tasks, standby_tasks, warmup_tasks] =
        response.assignment.as_ref().map_or_default(|tasks| task_lists(tasks).map(Some));
    let lag = response.acceptable_recovery_lag;
    StreamsGroupHeartbeatResponse {
        member_id: (*response.member_id).into(),
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response.heartbeat_interval_ms,
        acceptable_recovery_lag_legacy: if version == 0 { lag.try_into().unwrap_or(i32::MAX) } else { 0 },
        task_offset_interval_ms: response.task_offset_interval_ms,
        acceptable_recovery_lag: lag,
        status: Some(statuses.collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        endpoint_information_epoch: response.endpoint_epoch,
        partitions_by_user_endpoint: response.endpoints.as_ref().map(|all| endpoints(member, all)),
        ..StreamsGroupHeartbeatResponse::default()
    }
}

/// Empty if they exceed the memory of a response. The member still gets its tasks.
fn endpoints(member: &Member, endpoints: &Endpoints) -> Vec<EndpointToPartitions> {
    let (bytes, limit) = (endpoints.approximate_bytes(), member.broker.limits.memory.response_bytes);
    if bytes > limit {
        if let Some(suppressed) = member.broker.groups.streams_creations.warnings.admit() {
            tracing::warn!(
                group = &*member.group_id,
                bytes,
                limit,
                suppressed,
                "the endpoints of a streams group exceed the size of a response; interactive queries find no host"
            );
        }
        return Vec::new();
    }
    let list = |topics: BTreeMap<&str, Vec<i32>>| {
        topics.into_iter().map(|(name, partitions)| StreamsTopicPartitions { topic: name.into(), partitions }).collect()
    };
    let entries = endpoints.partitions().into_iter().map(|(endpoint, partitions)| EndpointToPartitions {
        user_endpoint: user_endpoint(endpoint),
        active_partitions: list(partitions.active),
        standby_partitions: list(partitions.standby),
    });
    entries.collect()
}

fn response_bytes(response: &Result<StreamsHeartbeatResponse, Refusal>) -> usize {
    /// Each partition of an endpoint needs lookups. With this factor, a small response has a few hundred.
    const ENDPOINT_WEIGHT: usize = 4;
    let Ok(response) = response else { return 0 };
    response.assignment.as_ref().map_or(0, Tasks::len) * size_of::<Task>()
        + response.endpoints.as_ref().map_or(0, Endpoints::approximate_bytes) * ENDPOINT_WEIGHT
}

fn failed(Failure { error_code, error_message }: Failure) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse { error_code, error_message, ..StreamsGroupHeartbeatResponse::default() }
}
