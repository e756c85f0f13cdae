// SPDX-License-Identifier: Apache-2.0
//! Creates topics automatically: the topics that clients request before they exist (`auto.create.topics.enable`), and
//! the internal topics of coordinators.
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{CreateTopics, NewTopic};
use odradek_model::{CoordinatorKind, MANAGED_TOPICS};
use odradek_net::ConnectionContext;
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::failure::catch_panic;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use tokio_util::sync::CancellationToken;

use crate::authorization::broker_principal;
use crate::broker::{Broker, CoordinatorDescription};

/// Maximum number of concurrent automatic topic creations, so that clients with random topic names cannot queue up
/// work. A topic beyond the limit is created when it is requested again.
const MAX_AUTO_CREATIONS: usize = 100;

/// Timeout of the request to the controller, as for the requests of clients that this broker forwards.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(15);

/// Creates a topic in the background (`auto.create.topics.enable`).
pub(crate) fn auto_create_topic(broker: &Arc<Broker>, name: &str) {
    {
        let mut creations = broker.auto_creations.lock();
        if creations.len() >= MAX_AUTO_CREATIONS || !creations.insert(name.to_owned()) {
            return;
        }
    }
    let broker = Arc::clone(broker);
    let name = name.to_owned();
    #[expect(clippy::disallowed_methods, reason = "a panic ends only this creation")]
    tokio::spawn(async move {
        let _ = catch_panic(create_topic(&broker, &name, -1, -1, Vec::new())).await;
        broker.auto_creations.lock().remove(&name);
    });
}

/// Creates the topic of the coordinators if it does not exist.
pub(crate) async fn create_internal_topic(broker: &Broker, kind: CoordinatorKind) {
    let description = CoordinatorDescription::of(kind);
    let segment_bytes = broker.settings.number(description.segment_bytes_setting);
    let mut settings = vec![("cleanup.policy", "compact".to_owned()), ("segment.bytes", segment_bytes.to_string())];
    if let Some(min_isr) = description.min_isr_setting {
        // The effective minimum is never above the number of replicas.
        settings.push(("min.insync.replicas", broker.settings.number(min_isr).to_string()));
        settings.push(("unclean.leader.election.enable", "false".to_owned()));
    }
    let settings = settings.into_iter().map(|(name, value)| (name.to_owned(), Some(value))).collect();
    let partitions = broker.settings.number(description.partitions_setting) as i32;
    create_topic(broker, kind.topic(), partitions, -1, settings).await;
}

async fn create_topic(
    broker: &Broker,
    name: &str,
    partitions: i32,
    replication_factor: i16,
    settings: Vec<(String, Option<String>)>,
) {
    if !broker.controller_client.is_controller() {
        let given = settings.clone();
        match request_topic(broker, name, partitions, replication_factor, given).await {
            // This broker has become the controller.
            Err(_) if broker.controller_client.is_controller() => {}
            outcome => {
                match outcome {
                    Ok(()) => tracing::info!(topic = name, "topic created automatically"),
                    Err(error) => log_refusal(broker, name, &error),
                }
                return;
            }
        }
    }
    let topic = NewTopic {
        name: name.to_owned(),
        id: broker.new_topic_id(),
        partitions,
        replication_factor,
        assignments: Vec::new(),
        settings,
    };
    let command = CreateTopics { topics: vec![topic], validate_only: false, placement_seed: broker.random.number() };
    match broker.execute_creation(None, command, i32::MAX).await {
        Ok(outcomes) => {
            for (name, outcome) in outcomes {
                match outcome {
                    Ok(_) => tracing::info!(topic = %name, "topic created automatically"),
                    Err(error) => log_refusal(broker, &name, &error.to_string()),
                }
            }
        }
        Err(error) => tracing::warn!(topic = name, %error, "automatic topic creation failed"),
    }
}

/// An internal topic that is still missing is a warning: no client finds a coordinator without it.
fn log_refusal(broker: &Broker, topic: &str, error: &str) {
    if !MANAGED_TOPICS.contains(&topic) || broker.image().topic(topic).is_some() {
        tracing::info!(topic, error, "automatic topic creation failed");
    } else if let Some(suppressed) = broker.internal_topic_failures.admit() {
        tracing::warn!(
            topic,
            error,
            suppressed,
            "cannot create an internal topic; its clients find no coordinator and retry"
        );
    }
}

/// Creates a topic on the controller, another broker; returns when this broker has applied it. The error is only
/// logged.
async fn request_topic(
    broker: &Broker,
    name: &str,
    partitions: i32,
    replication_factor: i16,
    settings: Vec<(String, Option<String>)>,
) -> Result<(), String> {
    let configs = settings
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: value.map(Into::into) });
    let topic = CreatableTopic {
        name: name.into(),
        num_partitions: partitions,
        replication_factor,
        configs: configs.collect(),
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: FORWARDING_TIMEOUT.as_millis() as i32,
        ..CreateTopicsRequest::default()
    };
    // The request is the broker's own, so it has no client address.
    let no_address = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
    let peer = ConnectionContext::new(PRIVATE_LISTENER.into(), no_address, CancellationToken::new());
    peer.authenticate(broker_principal(broker));
    let response = broker.controller_client.request(&peer, &request, FORWARDING_TIMEOUT).await;
    let (response, end) = response.map_err(|error| error.to_string())?;
    broker.metadata.wait_until_applied(end).await;
    match response.topics.first() {
        Some(topic) if topic.error_code == ErrorCode::None.code() => Ok(()),
        Some(topic) => {
            let code = ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError);
            Err(format!("{code}: {}", topic.error_message.as_deref().unwrap_or_default()))
        }
        None => Err("the response has no topic".to_owned()),
    }
}
