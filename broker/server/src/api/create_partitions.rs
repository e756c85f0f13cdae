// SPDX-License-Identifier: Apache-2.0
//! CreatePartitions (37). The controller assigns the new partitions to brokers. Responds once the leaders have applied
//! them.
use std::sync::Arc;

use odradek_metadata::{CreatePartitions, CreatePartitionsError, Image, NewPartitions};
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};

use super::mutation_quota::{MutationQuota, QUOTA_EXCEEDED, created};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{controller_code, create_partitions_code};
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for CreatePartitionsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<CreatePartitionsResponse> {
        let refused = refuse(
            &mut self.topics,
            |topic| access.topic(Operation::Alter, &topic.name),
            |topic| CreatePartitionsTopicResult {
                name: topic.name.detached(),
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: None,
            },
        );
        Authorization::without(refused, |response| &mut response.results)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: CreatePartitionsRequest,
) -> HandlerOutcome<CreatePartitionsResponse> {
    let quota = MutationQuota::new(broker, context, 3);
    let refused = refuse(
        &mut request.topics,
        |topic| quota.admits(|image| added(image, topic)),
        |topic| failed(&topic.name, ErrorCode::ThrottlingQuotaExceeded, QUOTA_EXCEEDED.to_owned()),
    )
    .responses;
    let timeout_ms = request.timeout_ms;
    let names: Vec<String> = request.topics.iter().map(|topic| topic.name.to_string()).collect();
    let topics = request.topics.iter().map(|topic| NewPartitions {
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|given| given.iter().map(|one| one.broker_ids.clone()).collect()),
    });
    let command = CreatePartitions {
        topics: topics.collect(),
        validate_only: request.validate_only,
        placement_seed: broker.platform.random.number(),
    };
    let (broker, throttle) = (Arc::clone(broker), Arc::clone(&context.connection.throttle));
    let client = Some(context.client());
    HandlerOutcome::pending(async move {
        let mut results: Vec<_> = match broker.cluster.execute_creation(client, command, timeout_ms).await {
            Ok(outcomes) => outcomes.into_iter().map(|(name, outcome)| result(&name, outcome)).collect(),
            Err(error) => {
                let (code, message) = (controller_code(&error), error.to_string());
                names.iter().map(|name| failed(name, code, message.clone())).collect()
            }
        };
        results.extend(refused);
        CreatePartitionsResponse { throttle_time_ms: throttle.time_ms(), results }.into()
    })
}

/// The number of partitions that the topic would get in addition.
fn added(image: &Image, topic: &CreatePartitionsTopic) -> usize {
    let present = image.topic(&topic.name).map_or(usize::MAX, |topic| topic.partitions.len());
    created(usize::try_from(topic.count).unwrap_or(0).saturating_sub(present))
}

fn result(name: &str, outcome: Result<(), CreatePartitionsError>) -> CreatePartitionsTopicResult {
    match outcome {
        Ok(()) => CreatePartitionsTopicResult { name: name.into(), ..CreatePartitionsTopicResult::default() },
        Err(error) => failed(name, create_partitions_code(&error), error.to_string()),
    }
}

fn failed(name: &str, code: ErrorCode, message: String) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult { name: name.into(), error_code: code.code(), error_message: Some(message.into()) }
}
