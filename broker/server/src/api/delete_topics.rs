// SPDX-License-Identifier: Apache-2.0
//! DeleteTopics (20). The controller deletes the topics; brokers delete their replicas when they apply the new
//! metadata.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{DeleteTopicError, DeleteTopics, DeletedTopic, Image, TopicImage, TopicReference};
use odradek_model::{AUDIT_TOPIC, SHARE_STATE_TOPIC, TopicId};
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::messages::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse};
use odradek_wire::{ErrorCode, Text};
use uuid::Uuid;

use super::mutation_quota::{MutationQuota, QUOTA_EXCEEDED};
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::{controller_code, delete_topic_code};
use crate::request::{HandlerOutcome, RequestContext};

/// The longest wait for the upload of a topic's last records, which an open transaction or a slow store can hold up. It leaves two
/// thirds of the time for which another broker waits for a forwarded request.
const MAX_UPLOAD_WAIT: Duration = Duration::from_secs(5);

impl Authorize for DeleteTopicsRequest {
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<DeleteTopicsResponse> {
        if access.is_visible(Operation::Delete, ResourceType::Cluster, CLUSTER_NAME) {
            return Authorization::Granted;
        }
        let refused = |name: Option<Text>, topic_id| {
            let text = name.as_deref().unwrap_or_default();
            let (code, message) = match access.topic_refusal(text, topic_id) {
                ErrorCode::UnknownTopicId => (ErrorCode::UnknownTopicId, "no topic has this id"),
                _ if access.may_see_topic_missing(text) => {
                    (ErrorCode::UnknownTopicOrPartition, "no topic has this name")
                }
                code => (code, "Topic authorization failed."),
            };
            DeletableTopicResult { name, topic_id, error_code: code.code(), error_message: Some(message.into()) }
        };
        if version < 6 {
            let refused = refuse(
                &mut self.topic_names,
                |name| access.topic(Operation::Delete, name),
                |name| refused(Some(name.detached()), Uuid::nil()),
            );
            return Authorization::without(refused, |response| &mut response.responses);
        }
        // If a topic is deleted by its id, the response contains its name only if the client may describe it.
        let is_allowed = |topic: &DeleteTopicState| {
            access.topic_by_id(Operation::Delete, topic.name.as_deref().unwrap_or_default(), topic.topic_id)
        };
        let refused = refuse(&mut self.topics, is_allowed, |topic| {
            let found = access.topic_name(topic.topic_id);
            let visible = found.filter(|name| access.is_visible(Operation::Describe, ResourceType::Topic, name));
            refused(topic.name.map(|name| name.detached()).or(visible.map(Into::into)), topic.topic_id)
        });
        Authorization::without(refused, |response| &mut response.responses)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DeleteTopicsRequest,
) -> HandlerOutcome<DeleteTopicsResponse> {
    let mut topics = Vec::new();
    let mut invalid = Vec::new();
    if context.version < 6 {
        topics.extend(request.topic_names.iter().map(|name| TopicReference::Name(name.to_string())));
    } else {
        for topic in &request.topics {
            match (&topic.name, topic.topic_id.is_nil()) {
                (Some(name), true) => topics.push(TopicReference::Name(name.to_string())),
                (None, false) => topics.push(TopicReference::Id(TopicId(topic.topic_id))),
                _ => invalid.push(DeletableTopicResult {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    error_code: ErrorCode::InvalidRequest.code(),
                    error_message: Some("exactly one of topic name and topic id must be given".into()),
                }),
            }
        }
    }
    if broker.settings.number("delete.topic.enable") == 0 {
        // Older clients do not know the specific code.
        let code = if context.version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
        let reason = "topics cannot be deleted, because the brokers have the setting delete.topic.enable=false";
        invalid.extend(topics.iter().map(|topic| failed(topic, code, reason)));
        return HandlerOutcome::ready(DeleteTopicsResponse { throttle_time_ms: 0, responses: invalid });
    }
    let mut protect = |protected: &str, reason: &str| {
        let protected_id = broker.image().topic(protected).map(|topic| topic.id);
        let found = topics.extract_if(.., |topic| match topic {
            TopicReference::Name(name) => name == protected,
            TopicReference::Id(id) => Some(*id) == protected_id,
        });
        invalid.extend(found.map(|topic| failed(&topic, ErrorCode::InvalidRequest, reason)));
    };
    let reason = "without this topic all share groups would repeat their finished jobs; delete the groups instead";
    protect(SHARE_STATE_TOPIC, reason);
    if broker.clients.audit.has_topic() {
        protect(AUDIT_TOPIC, "the brokers copy their audit log to this topic; switch audit.topic off first");
    }
    let quota = MutationQuota::new(broker, context, 5);
    let over_quota = topics.extract_if(.., |topic| !quota.admits(|image| partitions(image, topic)));
    let over_quota = over_quota.map(|topic| failed(&topic, ErrorCode::ThrottlingQuotaExceeded, QUOTA_EXCEEDED));
    invalid.extend(over_quota);
    let requested = topics.clone();
    let (broker, throttle) = (Arc::clone(broker), Arc::clone(&context.connection.throttle));
    let (client, timeout_ms) = (Some(context.client()), request.timeout_ms);
    HandlerOutcome::pending(async move {
        upload_last_records(&broker, &topics, timeout_ms).await;
        let mut responses = invalid;
        match broker.cluster.execute_unrepeatable(client, DeleteTopics { topics }).await {
            Ok(outcomes) => {
                responses.extend(outcomes.into_iter().map(|(reference, outcome)| result(&reference, &outcome)));
            }
            Err(error) => {
                let (code, message) = (controller_code(&error), error.to_string());
                responses.extend(requested.iter().map(|r| failed(r, code, &message)));
            }
        }
        DeleteTopicsResponse { throttle_time_ms: throttle.time_ms(), responses }.into()
    })
}

/// Takes at most half of the request's timeout. Some clients send no timeout, and still wait for the response.
async fn upload_last_records(broker: &Broker, topics: &[TopicReference], timeout_ms: i32) {
    let Some(tiering) = &broker.tiering else { return };
    let ids: BTreeSet<_> = {
        let image = broker.image();
        topics.iter().filter_map(|topic| Some(find(&image, topic)?.id)).collect()
    };
    let half = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms / 2));
    let wait = half.map_or(MAX_UPLOAD_WAIT, |half| half.min(MAX_UPLOAD_WAIT));
    tiering.upload_before_deletion(&Vec::from_iter(ids), wait).await;
}

fn find<'a>(image: &'a Image, topic: &TopicReference) -> Option<&'a Arc<TopicImage>> {
    match topic {
        TopicReference::Name(name) => image.topic(name),
        TopicReference::Id(id) => image.topic_by_id(*id),
    }
}

/// The number of partitions of a topic; 0 if it does not exist.
fn partitions(image: &Image, topic: &TopicReference) -> usize {
    find(image, topic).map_or(0, |topic| topic.partitions.len())
}

fn result(reference: &TopicReference, outcome: &Result<DeletedTopic, DeleteTopicError>) -> DeletableTopicResult {
    match outcome {
        Ok(deleted) => DeletableTopicResult {
            name: Some((*deleted.name).into()),
            topic_id: deleted.id.0,
            ..DeletableTopicResult::default()
        },
        Err(error) => failed(reference, delete_topic_code(*error), &error.to_string()),
    }
}

fn failed(reference: &TopicReference, code: ErrorCode, message: &str) -> DeletableTopicResult {
    let (name, topic_id) = match reference {
        TopicReference::Name(name) => (Some(name.into()), Uuid::nil()),
        TopicReference::Id(id) => (None, id.0),
    };
    DeletableTopicResult { name, topic_id, error_code: code.code(), error_message: Some(message.into()) }
}
