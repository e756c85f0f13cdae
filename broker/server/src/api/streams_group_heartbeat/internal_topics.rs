// SPDX-License-Identifier: Apache-2.0
//! Creates the repartition and changelog topics of a streams group, by sending CreateTopics requests on behalf of a
//! member.
//!
//! These requests take the same path as the member's own requests, so that the member's ACLs and mutation quota apply.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_groups::InternalTopic;
use odradek_metadata::MAX_PARTITIONS_PER_REQUEST;
use odradek_net::ConnectionContext;
use odradek_platform::failure::catch_panic;
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse};
use odradek_wire::{ApiKey, ErrorCode, RequestHeader, frame};
use tokio::time::timeout;

use crate::api::nested_request::{StartRequest, decode_response};
use crate::authorization::Access;
use crate::broker::Broker;
use crate::groups::CreationError;

/// The first version of CreateTopics that the controller refuses beyond the quota (KIP-599).
const VERSION: i16 = 6;
/// The response has some 1.2 KB of settings for each topic. A later heartbeat starts the creation of further topics.
const MAX_TOPICS_PER_REQUEST: usize = 200;
/// A heartbeat checks the permissions for as many topics as its status names. The creation checks all of them.
const MAX_CHECKED_TOPICS: usize = 3;
/// The `request.timeout.ms` of clients.
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The sender of a heartbeat.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) broker: Arc<Broker>,
    pub(super) connection: ConnectionContext,
    pub(super) client_id: Arc<str>,
    pub(super) group_id: Arc<str>,
    pub(super) start_request: StartRequest,
}

impl Member {
    /// Starts a creation unless the member has to wait. Returns the last error, if its topic is still missing.
    pub(super) fn create_in_background(&self, missing: &Arc<[InternalTopic]>) -> Option<CreationError> {
        if missing.is_empty() {
            return None;
        }
        let creations = &self.broker.groups.streams_creations;
        if creations.try_start(&self.group_id, &self.connection, self.broker.platform.clock.monotonic()) {
            let mut member = self.clone();
            // An exceeded quota must not delay the heartbeats.
            member.connection.throttle = Arc::default();
            #[expect(clippy::disallowed_methods, reason = "a panic ends only this creation")]
            tokio::spawn(member.create(Arc::clone(missing)));
        }
        creations.last_error(&self.group_id).filter(|error| missing.iter().any(|topic| topic.name == error.topic))
    }

    /// Names the first missing topics if the member may not create them, without waiting for the creation to fail.
    pub(super) fn denial(&self, missing: &[InternalTopic]) -> Option<String> {
        if missing.is_empty() {
            return None;
        }
        let access = Access::of(&self.broker, &self.connection, ApiKey::StreamsGroupHeartbeat.name());
        if access.is_visible(Operation::Create, ResourceType::Cluster, CLUSTER_NAME) {
            return None;
        }
        let names = missing.iter().take(MAX_CHECKED_TOPICS).map(|topic| &*topic.name);
        let denied: Vec<&str> =
            names.filter(|name| !access.is_visible(Operation::Create, ResourceType::Topic, name)).collect();
        (!denied.is_empty()).then(|| format!("Unauthorized to CREATE on topics {}.", denied.join(", ")))
    }

    async fn create(self, missing: Arc<[InternalTopic]>) {
        let error = match timeout(CREATION_TIMEOUT, catch_panic(self.send(Arc::clone(&missing)))).await {
            Ok(Ok(Some(outcome))) => outcome.err(),
            _ => Some(CreationError::new(&missing[0].name, "the request to the controller failed")),
        };
        let Self { broker, connection, group_id, .. } = self;
        if let Some(error) = &error
            && broker.groups.streams_creations.last_error(&group_id).as_ref() != Some(error)
            && let Some(suppressed) = broker.groups.streams_creations.warnings.admit()
        {
            tracing::warn!(
                group = &*group_id, principal = %connection.principal(), host = %connection.address.ip(),
                topic = &*error.topic, error = &*error.reason, suppressed,
                "cannot create an internal topic of a streams group; its members wait, and the broker retries"
            );
        }
        broker.groups.streams_creations.finish(&group_id, error, broker.platform.clock.monotonic());
    }

    /// `None` without a response.
    async fn send(&self, missing: Arc<[InternalTopic]>) -> Option<Result<(), CreationError>> {
        let (threads, flow) = (&self.broker.limits.threads, self.connection.flow());
        let client_id = Arc::clone(&self.client_id);
        let request = threads.run(&flow, move || encode(&client_id, &missing)).await?;
        let outcome = (self.start_request)(&self.broker, request, &self.connection).outcome().await;
        let this = self.clone();
        let check =
            move || decode_response::<CreateTopicsRequest>(outcome, VERSION).map(|response| this.check(&response));
        threads.run(&flow, check).await
    }

    /// Logs the created topics, and returns the first error.
    fn check(&self, response: &CreateTopicsResponse) -> Result<(), CreationError> {
        let created = response.topics.iter().filter(|topic| topic.error_code == 0).count();
        if created > 0 {
            let (group, principal) = (&*self.group_id, self.connection.principal());
            tracing::info!(group, %principal, topics = created, "created internal topics of a streams group");
        }
        response.topics.iter().try_for_each(|topic| {
            let reason = match ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                ErrorCode::None | ErrorCode::TopicAlreadyExists => return Ok(()),
                ErrorCode::TopicAuthorizationFailed => "the client is not authorized to CREATE it",
                ErrorCode::ThrottlingQuotaExceeded => "the client has exceeded its controller_mutation_rate",
                other => topic.error_message.as_deref().unwrap_or(other.name()),
            };
            Err(CreationError::new(&topic.name, reason))
        })
    }
}

/// The first topics that fit into one request, and at least one.
fn encode(client_id: &str, missing: &[InternalTopic]) -> Option<Bytes> {
    let mut request =
        CreateTopicsRequest { timeout_ms: CREATION_TIMEOUT.as_millis() as i32, ..CreateTopicsRequest::default() };
    let mut partitions = 0;
    for topic in missing.iter().take(MAX_TOPICS_PER_REQUEST) {
        partitions += topic.partitions as usize;
        if partitions > MAX_PARTITIONS_PER_REQUEST && !request.topics.is_empty() {
            break;
        }
        let configs = topic.configs.iter();
        let configs =
            configs.map(|(name, value)| CreatableTopicConfig { name: (**name).into(), value: Some((**value).into()) });
        request.topics.push(CreatableTopic {
            name: (*topic.name).into(),
            num_partitions: topic.partitions,
            replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
            assignments: Vec::new(),
            configs: configs.collect(),
        });
    }
    let header = RequestHeader {
        key: ApiKey::CreateTopics,
        version: VERSION,
        correlation_id: 0,
        client_id: Some(client_id.into()),
        via: None,
    };
    Some(Bytes::from(frame::encode_request(&header, &request).ok()?.concat()).slice(frame::SIZE_LENGTH..))
}
