// SPDX-License-Identifier: Apache-2.0
//! DescribeQuorum (55): the controller, and how much of the metadata log each broker has.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::BrokerId;
use odradek_peers::controller::ReplicaDescription;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumResponse, DescribedQuorum, DescribedQuorumTopic,
    METADATA_LOG_TOPIC, QuorumListener, QuorumNode, QuorumReplica,
};

use super::{ApiError, cluster_authorization_failed};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DescribeQuorumRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DescribeQuorumResponse> {
        Authorization::all_or(access.cluster(Operation::Describe), || failed(cluster_authorization_failed()))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeQuorumRequest,
) -> HandlerOutcome<DescribeQuorumResponse> {
    let only_partition = [DescribeQuorumPartition { partition_index: 0 }];
    if !matches!(&*request.topics, [topic] if *topic.topic_name == *METADATA_LOG_TOPIC && topic.partitions == only_partition)
    {
        let message = format!("only partition 0 of {METADATA_LOG_TOPIC} has a quorum");
        return HandlerOutcome::ready(failed((ErrorCode::UnknownTopicOrPartition, message)));
    }
    let status = broker.cluster.controller.status().borrow().clone();
    if !status.is_controller {
        // Forwarding has failed. Clients retry after this error.
        return HandlerOutcome::ready(failed((ErrorCode::RequestTimedOut, "no controller has answered".to_owned())));
    }
    let image = broker.image();
    let voters = status.replicas.iter().filter(|replica| replica.is_voter);
    let observers =
        status.replicas.iter().filter(|replica| !replica.is_voter && image.broker(replica.id.broker_id).is_some());
    let voter_ids: BTreeSet<BrokerId> = voters.clone().map(|voter| voter.id.broker_id).collect();
    let quorum = DescribedQuorum {
        leader_id: broker.id.0,
        leader_epoch: i32::try_from(status.epoch).unwrap_or(i32::MAX),
        high_watermark: status.commit_end,
        current_voters: voters.map(|replica| describe(replica, context.version)).collect(),
        observers: observers.map(|replica| describe(replica, context.version)).collect(),
        ..DescribedQuorum::default()
    };
    let listener: &str = &context.connection.listener;
    let node = |id: BrokerId| {
        let endpoint = image.broker(id).and_then(|member| broker.endpoint(member, listener));
        // Java's AdminClient rejects a listener name with lower-case letters.
        let name = listener.to_ascii_uppercase().into();
        let address = endpoint.map(|(host, port)| QuorumListener { name, host: host.into(), port });
        QuorumNode { node_id: id.0, listeners: address.into_iter().collect() }
    };
    HandlerOutcome::ready(DescribeQuorumResponse {
        topics: vec![DescribedQuorumTopic { topic_name: METADATA_LOG_TOPIC.into(), partitions: vec![quorum] }],
        nodes: if context.version >= 2 { voter_ids.into_iter().map(node).collect() } else { Vec::new() },
        ..DescribeQuorumResponse::default()
    })
}

fn describe(replica: &ReplicaDescription, version: i16) -> QuorumReplica {
    let mut described = QuorumReplica {
        replica_id: replica.id.broker_id.0,
        log_end_offset: replica.log_end.unwrap_or(-1),
        last_fetch_timestamp: replica.last_fetch_at.unwrap_or(-1),
        last_caught_up_timestamp: replica.caught_up_at.unwrap_or(-1),
        ..QuorumReplica::default()
    };
    if version >= 2 {
        described.replica_directory_id = replica.id.directory_id.0;
    }
    described
}

fn failed((code, message): ApiError) -> DescribeQuorumResponse {
    DescribeQuorumResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        ..DescribeQuorumResponse::default()
    }
}
