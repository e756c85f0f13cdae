// SPDX-License-Identifier: Apache-2.0
//! OffsetForLeaderEpoch (23): the end offset of a leader epoch, with which clients detect truncation (KIP-320).
use std::sync::Arc;

use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic, OffsetForLeaderTopicResult,
};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{leadership_code, replica_of};
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for OffsetForLeaderEpochRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<OffsetForLeaderEpochResponse> {
        if access.is_visible(Operation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME) {
            return Authorization::Granted;
        }
        let is_allowed = |topic: &OffsetForLeaderTopic| access.topic(Operation::Describe, &topic.topic);
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let refused = |requested| result(requested, ErrorCode::TopicAuthorizationFailed, (-1, -1));
            let partitions = topic.partitions.iter().map(refused).collect();
            OffsetForLeaderTopicResult { topic: topic.topic.detached(), partitions }
        });
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: OffsetForLeaderEpochRequest,
) -> HandlerOutcome<OffsetForLeaderEpochResponse> {
    let topics = request.topics.iter().map(|topic| {
        let replicas = broker.replicas.topic(&topic.topic);
        let partitions = topic.partitions.iter().map(|requested| {
            let replica = match replica_of(replicas.as_deref(), requested.partition) {
                Ok(replica) => replica,
                Err(code) => return result(requested, code, (-1, -1)),
            };
            let current_epoch = Some(requested.current_leader_epoch).filter(|epoch| *epoch >= 0);
            match replica.epoch_end(requested.leader_epoch, current_epoch) {
                Ok(end) => result(requested, ErrorCode::None, end.unwrap_or((-1, -1))),
                Err(error) => result(requested, leadership_code(&error), (-1, -1)),
            }
        });
        OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions: partitions.collect() }
    });
    let topics = topics.collect();
    HandlerOutcome::ready(OffsetForLeaderEpochResponse { topics, ..OffsetForLeaderEpochResponse::default() })
}

fn result(requested: &OffsetForLeaderPartition, code: ErrorCode, end: (i32, i64)) -> EpochEndOffset {
    EpochEndOffset { error_code: code.code(), partition: requested.partition, leader_epoch: end.0, end_offset: end.1 }
}
