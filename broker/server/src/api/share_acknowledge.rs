// SPDX-License-Identifier: Apache-2.0
//! ShareAcknowledge (79): accepts, releases, rejects or renews acquired records, and responds when that is stored.
use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};
use odradek_share::ShareError;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    ShareAcknowledgePartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};

use super::share_sessions::{Acknowledgements, CLOSING_EPOCH, Failure, OPENING_EPOCH, Session, by_topic};
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};
use crate::request_threads::FEW_PARTITIONS;

/// [`Session`] checks the group and each topic.
impl Authorize for ShareAcknowledgeRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ShareAcknowledgeRequest,
) -> HandlerOutcome<ShareAcknowledgeResponse> {
    let epoch = request.share_session_epoch;
    let checked = if epoch == OPENING_EPOCH { Err(ShareError::InvalidSessionEpoch) } else { Ok(()) };
    let selector = (request.group_id.as_deref(), request.member_id.as_deref(), epoch);
    let mut response = ShareAcknowledgeResponse::default();
    let session = match Session::begin(broker, context, selector, checked) {
        Ok(session) => session,
        Err(Failure { code, message }) => {
            (response.error_code, response.error_message) = (code.code(), message);
            return HandlerOutcome::ready(response);
        }
    };
    let mut acknowledgements = Acknowledgements::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: partition.partition_index };
            acknowledgements.entry(key).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let stored = session.acknowledge(&acknowledgements, request.is_renew_ack);
    if epoch == CLOSING_EPOCH {
        session.close();
    }
    response.acquisition_lock_timeout_ms = session.config.record_lock_duration_ms;
    let partitions: Vec<_> = acknowledgements.into_keys().collect();
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let mut failures = stored.await;
        HandlerOutcome::expensive_if(partitions.len() > FEW_PARTITIONS, move || {
            let results = partitions.into_iter().map(|partition| {
                let Failure { code, message } = failures.remove(&partition).unwrap_or(ErrorCode::None.into());
                let result = ShareAcknowledgePartitionData {
                    partition_index: partition.partition,
                    error_code: code.code(),
                    error_message: message,
                    current_leader: session.leader_after(&[code.code()], partition, &mut response.node_endpoints),
                };
                (partition, result)
            });
            response.responses =
                by_topic(results, |topic_id, partitions| ShareAcknowledgeTopicResponse { topic_id, partitions });
            HandlerOutcome::ready(response)
        })
    }))
}
