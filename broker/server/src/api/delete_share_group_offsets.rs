// SPDX-License-Identifier: Apache-2.0
//! DeleteShareGroupOffsets (92): deletes the state of topics in a share group without members.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_groups::{ChangeShareOffsets, MAX_SHARE_PARTITIONS, OffsetsChange};
use odradek_model::{Account, TopicId};
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
};

use super::handle_group_request;
use super::modern_groups::Failure;
use crate::authorization::{Access, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// The handler checks the permissions.
impl Authorize for DeleteShareGroupOffsetsRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DeleteShareGroupOffsetsRequest,
) -> HandlerOutcome<DeleteShareGroupOffsetsResponse> {
    start(broker, &context.access, &request).unwrap_or_else(|failure| HandlerOutcome::ready(failed(failure)))
}

fn start(
    broker: &Broker,
    access: &Access,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<HandlerOutcome<DeleteShareGroupOffsetsResponse>, Failure> {
    if !access.group(Operation::Delete, &request.group_id) {
        return Err(ErrorCode::GroupAuthorizationFailed.into());
    } else if request.topics.len() > MAX_SHARE_PARTITIONS {
        let reason = format!("a share group has at most {MAX_SHARE_PARTITIONS} topics");
        return Err(Failure::new(ErrorCode::InvalidRequest, reason));
    }
    let stored: BTreeSet<_> = broker.groups.coordinators.describe_share_group(&request.group_id)?.topics().collect();
    let (image, mut deleted, mut responses) = (broker.image(), BTreeSet::new(), Vec::new());
    for name in request.topics.iter().map(|topic| &topic.topic_name) {
        let (id, Failure { error_code, error_message }) = match image.topic(name).map(|topic| topic.id) {
            _ if !access.topic(Operation::Read, name) => (TopicId::ZERO, ErrorCode::TopicAuthorizationFailed.into()),
            None => (TopicId::ZERO, ErrorCode::UnknownTopicOrPartition.into()),
            Some(id) if stored.contains(&id) => {
                deleted.insert(id);
                (id, ErrorCode::None.into())
            }
            Some(id) => (id, Failure::new(ErrorCode::UnknownTopicOrPartition, "the group has no offsets of the topic")),
        };
        responses.push(DeleteShareGroupOffsetsResponseTopic {
            topic_name: name.detached(),
            topic_id: id.0,
            error_code,
            error_message,
        });
    }
    let change = ChangeShareOffsets { group_id: (*request.group_id).into(), change: OffsetsChange::Delete(deleted) };
    Ok(handle_group_request(broker, &Account::COMMON, &request.group_id, change, |outcome| {
        match outcome.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => DeleteShareGroupOffsetsResponse { responses, ..DeleteShareGroupOffsetsResponse::default() },
            Err(refusal) => failed(refusal.into()),
        }
    }))
}

fn failed(Failure { error_code, error_message }: Failure) -> DeleteShareGroupOffsetsResponse {
    DeleteShareGroupOffsetsResponse { error_code, error_message, ..DeleteShareGroupOffsetsResponse::default() }
}
