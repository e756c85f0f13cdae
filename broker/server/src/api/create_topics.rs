// SPDX-License-Identifier: Apache-2.0
//! CreateTopics (19). Responds once the leaders have applied the new topics, so that clients can write to them.
use std::sync::Arc;

use odradek_metadata::setting_values::BrokerLayers;
use odradek_metadata::{CreateTopicError, CreatedTopic, NewTopic};
use odradek_model::TopicSettings;
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::messages::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use odradek_wire::{ErrorCode, Text};

use super::describe_configs::config_source;
use super::mutation_quota::{MutationQuota, QUOTA_EXCEEDED, created};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{controller_code, create_topic_code};
use crate::request::{HandlerOutcome, RequestContext};

/// The size of a topic's result with all of its settings, beside the values that the request has given.
const RESULT_BYTES: usize = 4096;

impl Authorize for CreateTopicsRequest {
    /// Permission to create a topic does not include permission to read its settings.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<CreateTopicsResponse> {
        let may_create_all = access.is_visible(Operation::Create, ResourceType::Cluster, CLUSTER_NAME);
        let refused = refuse(
            &mut self.topics,
            |topic| may_create_all || access.topic(Operation::Create, &topic.name),
            |topic| failed(&topic.name, ErrorCode::TopicAuthorizationFailed, "Authorization failed.".to_owned()),
        );
        let access = access.clone();
        let show = move |topic: &mut CreatableTopicResult| {
            if topic.error_code == 0 && !access.is_visible(Operation::DescribeConfigs, ResourceType::Topic, &topic.name)
            {
                hide_settings(topic, ErrorCode::TopicAuthorizationFailed);
            }
            true
        };
        Authorization::visible(|response| &mut response.topics, show, refused)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: CreateTopicsRequest,
) -> HandlerOutcome<CreateTopicsResponse> {
    let response_bytes = context.request_bytes + request.topics.len() * RESULT_BYTES;
    let quota = MutationQuota::new(broker, context, 6);
    let refused = refuse(
        &mut request.topics,
        |topic| {
            quota
                .admits(|image| if image.topic(&topic.name).is_some() { 0 } else { created(partitions(broker, topic)) })
        },
        |topic| failed(&topic.name, ErrorCode::ThrottlingQuotaExceeded, QUOTA_EXCEEDED.to_owned()),
    )
    .responses;
    let (version, timeout_ms) = (context.version, request.timeout_ms);
    let names: Vec<String> = request.topics.iter().map(|t| t.name.to_string()).collect();
    let topics = request.topics.iter().map(|topic| NewTopic {
        name: topic.name.to_string(),
        id: broker.topic_creator.new_topic_id(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic.assignments.iter().map(|a| (a.partition_index, a.broker_ids.clone())).collect(),
        settings: topic
            .configs
            .iter()
            .map(|c| (c.name.to_string(), c.value.as_ref().map(ToString::to_string)))
            .collect(),
    });
    let command = broker.topic_creator.command(topics.collect(), request.validate_only);
    let (broker, throttle) = (Arc::clone(broker), Arc::clone(&context.connection.throttle));
    let client = Some(context.client());
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let reply = broker.cluster.execute_creation(client, command, timeout_ms).await;
        HandlerOutcome::sized(response_bytes, move || {
            let mut topics: Vec<_> = match reply {
                Ok(outcomes) => results(&broker, version, outcomes),
                Err(error) => {
                    let (code, message) = (controller_code(&error), error.to_string());
                    names.iter().map(|name| failed(name, code, message.clone())).collect()
                }
            };
            topics.extend(refused);
            CreateTopicsResponse { throttle_time_ms: throttle.time_ms(), topics }
        })
    }))
}

/// The topics for which the response has no space have their settings missing.
fn results(
    broker: &Broker,
    version: i16,
    outcomes: Vec<(String, Result<CreatedTopic, CreateTopicError>)>,
) -> Vec<CreatableTopicResult> {
    let mut space = broker.limits.memory.response();
    let result = |(name, outcome): (String, _)| {
        let has_space = !space.is_full();
        let mut result = result(broker, version >= 5 && has_space, &name, outcome);
        if !has_space && result.error_code == 0 {
            hide_settings(&mut result, ErrorCode::InvalidRequest);
        }
        space.take(&result);
        result
    };
    outcomes.into_iter().map(result).collect()
}

/// The topic was created, but the response does not have its settings (KIP-525).
fn hide_settings(topic: &mut CreatableTopicResult, reason: ErrorCode) {
    topic.topic_config_error_code = reason.code();
    topic.configs = Some(Vec::new());
    topic.num_partitions = -1;
    topic.replication_factor = -1;
}

/// The number of partitions that a new topic would have.
fn partitions(broker: &Broker, topic: &CreatableTopic) -> usize {
    if !topic.assignments.is_empty() {
        return topic.assignments.len();
    }
    let count = if topic.num_partitions == -1 {
        broker.settings.number("num.partitions")
    } else {
        i64::from(topic.num_partitions)
    };
    usize::try_from(count).unwrap_or(0)
}

fn result(
    broker: &Broker,
    shows_settings: bool,
    name: &str,
    outcome: Result<CreatedTopic, CreateTopicError>,
) -> CreatableTopicResult {
    let created = match outcome {
        Ok(created) => created,
        Err(error) => return failed(name, create_topic_code(&error), error.to_string()),
    };
    let image = broker.image();
    let layers = BrokerLayers::new(&image, broker.id, &broker.settings.configured);
    // The only default that depends on the topic.
    let min_in_sync = created.settings.min_insync_replicas.to_string();
    let listed = TopicSettings::descriptions().iter().filter(|setting| setting.is_listed(&created.overrides));
    let configs = listed.map(|setting| {
        let default = if setting.name == "min.insync.replicas" { &*min_in_sync } else { setting.default };
        let effective = layers.topic_setting(setting, &created.overrides, default);
        CreatableTopicConfigs {
            name: Text::from_static(setting.name),
            config_source: config_source(effective.source()).into(),
            value: effective.value.map(Into::into),
            read_only: false,
            is_sensitive: false,
        }
    });
    CreatableTopicResult {
        name: name.into(),
        topic_id: created.id.0,
        // Null on success, as in Kafka's `ReplicationControlManager`; the field's default is "".
        error_message: None,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: if shows_settings { Some(configs.collect()) } else { Some(Vec::new()) },
        ..CreatableTopicResult::default()
    }
}

fn failed(name: &str, code: ErrorCode, message: String) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.into(),
        error_code: code.code(),
        error_message: Some(message.into()),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}
