// SPDX-License-Identifier: Apache-2.0
//! ElectLeaders (43): requests preferred or unclean leader elections from the controller.
use std::sync::Arc;

use odradek_metadata::{ElectLeaders, ElectLeadersError, ElectionKind};
use odradek_model::TopicName;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    ElectLeadersRequest, ElectLeadersResponse, ElectionType, PartitionResult, ReplicaElectionResult, TopicPartitions,
};

use super::{ApiError, cluster_authorization_failed, controller_error};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::elect_leaders_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for ElectLeadersRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<ElectLeadersResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            all_failed(version, self, &cluster_authorization_failed())
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: ElectLeadersRequest,
) -> HandlerOutcome<ElectLeadersResponse> {
    let version = context.version;
    // Version 0 has only preferred elections.
    let kind = match ElectionType::try_from(request.election_type) {
        Ok(ElectionType::Preferred) => ElectionKind::Preferred,
        Ok(ElectionType::Unclean) => ElectionKind::Unclean,
        Err(unknown) => {
            let error = (ErrorCode::InvalidRequest, format!("unknown election type {unknown}"));
            return HandlerOutcome::ready(all_failed(version, &request, &error));
        }
    };
    // The controller gets the name with each partition, so it must not be long. Such a topic does not exist.
    let unknown = api_error(&ElectLeadersError::UnknownTopic);
    let is_valid = |topic: &TopicPartitions| TopicName::new(&topic.topic).is_ok();
    let refuse_invalid = |topics| refuse(topics, is_valid, |topic| failed(&topic, &unknown)).responses;
    let invalid = request.topic_partitions.as_mut().map(refuse_invalid);
    let partitions = request.topic_partitions.as_ref().map(|topics| {
        let of = |topic: &TopicPartitions| -> Vec<(String, i32)> {
            topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)).collect()
        };
        topics.iter().flat_map(of).collect()
    });
    let command = ElectLeaders { kind, partitions };
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let mut response = match broker.cluster.elect_leaders(client, command).await {
            Ok(outcomes) => response(version, ErrorCode::None, by_topic(outcomes)),
            Err(error) => all_failed(version, &request, &controller_error(&error)),
        };
        response.replica_election_results.extend(invalid.into_iter().flatten());
        response.into()
    })
}

fn api_error(error: &ElectLeadersError) -> ApiError {
    (elect_leaders_code(error), error.to_string())
}

/// Groups successive outcomes of one topic.
fn by_topic(outcomes: Vec<((String, i32), Result<(), ElectLeadersError>)>) -> Vec<ReplicaElectionResult> {
    let mut results: Vec<ReplicaElectionResult> = Vec::new();
    for ((topic, partition_id), outcome) in outcomes {
        let last = results.last_mut().filter(|last| *last.topic == *topic);
        let error = outcome.err().map(|error| match error {
            // Repeating the name for each partition would multiply the size of the response.
            ElectLeadersError::UnknownTopic if last.is_none() => {
                (elect_leaders_code(&error), format!("No such topic as {topic}"))
            }
            _ => api_error(&error),
        });
        let result = partition_result(partition_id, error.as_ref());
        match last {
            Some(last) => last.partition_result.push(result),
            None => results.push(ReplicaElectionResult { topic: topic.into(), partition_result: vec![result] }),
        }
    }
    results
}

/// The same error for each partition of a topic.
fn failed(topic: &TopicPartitions, error: &ApiError) -> ReplicaElectionResult {
    let partitions = topic.partitions.iter().map(|partition| partition_result(*partition, Some(error)));
    ReplicaElectionResult { topic: topic.topic.detached(), partition_result: partitions.collect() }
}

fn partition_result(partition_id: i32, error: Option<&ApiError>) -> PartitionResult {
    PartitionResult {
        partition_id,
        error_code: error.map_or(0, |(code, _)| code.code()),
        error_message: error.map(|(_, message)| message.into()),
    }
}

fn all_failed(version: i16, request: &ElectLeadersRequest, error: &ApiError) -> ElectLeadersResponse {
    let topics = request.topic_partitions.iter().flatten();
    response(version, error.0, topics.map(|topic| failed(topic, error)).collect())
}

fn response(version: i16, code: ErrorCode, results: Vec<ReplicaElectionResult>) -> ElectLeadersResponse {
    ElectLeadersResponse {
        error_code: if version >= 1 { code.code() } else { 0 },
        replica_election_results: results,
        ..ElectLeadersResponse::default()
    }
}
