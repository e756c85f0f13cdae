// SPDX-License-Identifier: Apache-2.0
//! AlterPartitionReassignments (45). The controller starts the reassignments; ListPartitionReassignments shows their
//! progress.
use std::sync::Arc;

use odradek_metadata::{AlterReassignments, Reassignment, ReassignmentError};
use odradek_model::TopicName;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};

use super::{ApiError, cluster_authorization_failed, controller_error};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::reassignment_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for AlterPartitionReassignmentsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AlterPartitionReassignmentsResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || all_failed(self, cluster_authorization_failed()))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: AlterPartitionReassignmentsRequest,
) -> HandlerOutcome<AlterPartitionReassignmentsResponse> {
    // The controller gets the name with each partition, so it must not be long. Such a topic does not exist.
    let unknown = api_error(&ReassignmentError::UnknownPartition);
    let invalid = refuse(
        &mut request.topics,
        |topic| TopicName::new(&topic.name).is_ok(),
        |topic| {
            let failed = |index| result(index, Err(unknown.clone()));
            let partitions = topic.partitions.iter().map(|partition| failed(partition.partition_index)).collect();
            ReassignableTopicResponse { name: topic.name.detached(), partitions }
        },
    );
    let reassignments = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Reassignment {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            replicas: partition.replicas.clone(),
            expected_replicas: Some(partition.expected_replicas.clone()).filter(|replicas| !replicas.is_empty()),
        })
    });
    let command = AlterReassignments {
        reassignments: reassignments.collect(),
        allow_replication_factor_change: request.allow_replication_factor_change,
    };
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let mut response = match broker.cluster.alter_reassignments(client, command).await {
            Ok(outcomes) => {
                let outcomes = outcomes.into_iter().map(|outcome| outcome.map_err(|error| api_error(&error)));
                respond(&request, None, outcomes.collect())
            }
            Err(error) => all_failed(&request, controller_error(&error)),
        };
        response.responses.extend(invalid.responses);
        response.into()
    })
}

fn api_error(error: &ReassignmentError) -> ApiError {
    (reassignment_code(error), error.to_string())
}

/// As in Kafka, an error of the whole request is also set on each partition.
fn all_failed(request: &AlterPartitionReassignmentsRequest, error: ApiError) -> AlterPartitionReassignmentsResponse {
    let partitions = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    respond(request, Some(error.clone()), vec![Err(error); partitions])
}

/// `outcomes` has one entry for each partition of the request, in its order.
fn respond(
    request: &AlterPartitionReassignmentsRequest,
    error: Option<ApiError>,
    outcomes: Vec<Result<(), ApiError>>,
) -> AlterPartitionReassignmentsResponse {
    let mut outcomes = outcomes.into_iter();
    let responses = request.topics.iter().map(|topic| ReassignableTopicResponse {
        name: topic.name.clone(),
        partitions: (topic.partitions.iter().zip(&mut outcomes))
            .map(|(partition, outcome)| result(partition.partition_index, outcome))
            .collect(),
    });
    let responses = responses.collect();
    let (error_code, error_message) = match error {
        None => (0, None),
        Some((code, message)) => (code.code(), Some(message.into())),
    };
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        error_code,
        error_message,
        responses,
        ..AlterPartitionReassignmentsResponse::default()
    }
}

fn result(partition_index: i32, outcome: Result<(), ApiError>) -> ReassignablePartitionResponse {
    match outcome {
        Ok(()) => ReassignablePartitionResponse { partition_index, error_code: 0, error_message: None },
        Err((code, message)) => ReassignablePartitionResponse {
            partition_index,
            error_code: code.code(),
            error_message: Some(message.into()),
        },
    }
}
