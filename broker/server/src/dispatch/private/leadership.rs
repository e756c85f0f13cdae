// SPDX-License-Identifier: Apache-2.0
//! ConfirmLeadership: returns the leader epochs that the local replicas know, once this broker has applied the
//! requested metadata. Must not depend on what the leader reads.
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{TopicId, TopicIdPartition};
use odradek_net::{CloseReason, RequestOutcome, StartedRequest};
use odradek_replication_tasks::replication::MAX_PARTITIONS;
use odradek_wire::private::{ConfirmLeadershipRequest, ConfirmLeadershipResponse, KnownLeadership};

use super::{PrivateRequest, reply};
use crate::broker::Broker;

/// How long a response waits until this broker has applied the requested metadata: half of the time after which the
/// sender takes this broker for silent.
const APPLY_TIMEOUT: Duration = Duration::from_millis(50);

pub(super) fn confirm(broker: &Arc<Broker>, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let header = request.header;
    let requested: ConfirmLeadershipRequest = request.body()?;
    if requested.partitions.len() > MAX_PARTITIONS {
        return Err(CloseReason::Malformed);
    }
    let epochs = requested.partitions.into_iter().filter_map(|requested| {
        let replica = broker
            .replicas
            .replica(TopicIdPartition { topic: TopicId(requested.topic_id), partition: requested.partition })?;
        let leader_epoch = replica.known_leader_epoch()?;
        Some(KnownLeadership { topic_id: requested.topic_id, partition: requested.partition, leader_epoch })
    });
    let metadata_log_end = broker.cluster.controller.status().borrow().log_end;
    let mut response = ConfirmLeadershipResponse { partitions: epochs.collect(), is_behind: false, metadata_log_end };
    if *broker.replicas.metadata.applied().borrow() >= requested.metadata_end {
        return Ok(StartedRequest::Complete(RequestOutcome::Reply(reply(header, &response)?)));
    }
    let broker = Arc::clone(broker);
    Ok(StartedRequest::Pending(Box::pin(async move {
        response.is_behind = !broker.replicas.metadata.applies_within(requested.metadata_end, APPLY_TIMEOUT).await;
        reply(header, &response).map_or_else(RequestOutcome::Close, RequestOutcome::Reply)
    })))
}
