// SPDX-License-Identifier: Apache-2.0
//! ShareGroupHeartbeat (76): a member of a share group (KIP-932) joins, stays or leaves, and gets its partitions.
use std::sync::Arc;

use odradek_groups::{ConsumerHeartbeatResponse, GroupType, ShareHeartbeat};
use odradek_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::handle_sized_group_request;
use super::modern_groups::{
    FEW_ITEMS, FEW_TOPICS, Failure, assignment, authorize_member, authorize_topics, response_bytes,
};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// The handler checks the permissions.
impl Authorize for ShareGroupHeartbeatRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ShareGroupHeartbeatRequest,
) -> HandlerOutcome<ShareGroupHeartbeatResponse> {
    if let Err(failure) = authorize_member(broker, &context.access, GroupType::Share, &request.group_id) {
        return HandlerOutcome::ready(failed(failure));
    }
    let mut heartbeat = ShareHeartbeat {
        group_id: (*request.group_id).into(),
        member_id: (*request.member_id).into(),
        member_epoch: request.member_epoch,
        rack_id: request.rack_id.as_deref().map(Into::into),
        client_id: context.client_id().into(),
        client_host: format!("/{}", context.connection.address.ip()).into(),
        topic_names: None,
    };
    let (broker, access, names) = (Arc::clone(broker), context.access.clone(), request.subscribed_topic_names);
    // A single topic can have thousands of partitions, which a first subscription adds to the group's table.
    let image = broker.image();
    let partitions = names.iter().flatten().filter_map(|name| Some(image.topic(name)?.partitions.len()));
    let is_expensive =
        names.as_ref().is_some_and(|names| names.len() > FEW_TOPICS) || partitions.sum::<usize>() > FEW_ITEMS;
    let account = context.connection.account();
    HandlerOutcome::expensive_if(is_expensive, move || {
        if let Err(failure) = authorize_topics(&access, names.iter().flatten()) {
            return HandlerOutcome::ready(failed(failure));
        }
        heartbeat.topic_names = names.map(|names| names.iter().map(|name| (**name).into()).collect());
        handle_sized_group_request(&broker, &account, &request.group_id, heartbeat, response_bytes, |outcome| {
            outcome.unwrap_or_else(|error| Err(error.into())).map_or_else(|refusal| failed(refusal.into()), respond)
        })
    })
}

fn respond(response: ConsumerHeartbeatResponse) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        member_id: Some((&*response.member_id).into()),
        member_epoch: response.member_epoch,
        heartbeat_interval_ms: response.heartbeat_interval_ms,
        assignment: response.assignment.as_ref().map(assignment),
        ..ShareGroupHeartbeatResponse::default()
    }
}

fn failed(Failure { error_code, error_message }: Failure) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse { error_code, error_message, ..ShareGroupHeartbeatResponse::default() }
}
