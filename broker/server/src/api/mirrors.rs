// SPDX-License-Identifier: Apache-2.0
//! The resource type `Mirror` of IncrementalAlterConfigs and DescribeConfigs (docs/protocol/mirrors.md).
//!
//! A request may contain the source's password. So it must never be logged, and only its encrypted form reaches the controller.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_metadata::{AlterMirror, CommandProgress, MirrorChange};
use odradek_mirroring_tasks::Mirrors;
use odradek_model::{MirrorId, MirrorSpec, check_mirror_name};
use odradek_net::Flow;
use odradek_security::mirror_request::{MirrorAction, MirrorRequest};
use odradek_security::source_credentials::SourceCredentials;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AlterConfigsResource, ConfigResourceType, DescribeConfigsResource, DescribeConfigsResult,
    IncrementalAlterConfigsResponse, MirrorDescription,
};
use tokio::time::{Instant, timeout, timeout_at};

use super::setting_changes::{accepted, invalid, refused, truncated};
use super::{ApiError, controller_error, execute};
use crate::broker::Broker;
use crate::error_table::alter_mirror_code;
use crate::mirror_entries::decode_mirror_request;
use crate::request_memory::ResponseSpace;

/// How long a change of many partitions is continued, and how long a dry run waits for the source. A broker that has forwarded
/// the request waits for 15 s.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(12);
/// How long all descriptions of one request may take. Clients wait for 30 s.
const DESCRIPTION_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn is_mirror(resource_type: i8) -> bool {
    resource_type == i8::from(ConfigResourceType::Mirror)
}

fn mirrors(broker: &Broker) -> Result<&Arc<Mirrors>, ApiError> {
    broker.mirrors.as_ref().ok_or_else(|| (ErrorCode::UnsupportedVersion, "this broker runs no mirrors".to_owned()))
}

/// Makes or validates one change.
pub(super) async fn alter(
    broker: &Broker,
    client: Flow,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> IncrementalAlterConfigsResponse {
    let (kind, name) = (resource.resource_type, &resource.resource_name);
    let (response, mirrors) = match try_alter(broker, client, resource, validate_only).await {
        Ok(preview) => (accepted(kind, name), preview.into_iter().collect()),
        Err(error) => (refused(kind, name, error), Vec::new()),
    };
    IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses: vec![response], mirrors }
}

/// Returns the result of a dry run, which is a creation that is only validated.
async fn try_alter(
    broker: &Broker,
    client: Flow,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<Option<MirrorDescription>, ApiError> {
    let name = &*resource.resource_name;
    mirrors(broker)?;
    check_mirror_name(name).map_err(|error| invalid(error.to_string()))?;
    let MirrorRequest { expected_id, action } =
        decode_mirror_request(resource).map_err(|reason| (ErrorCode::InvalidConfig, reason))?;
    let change = to_change(broker, name, action.clone(), validate_only).await?;
    let command = AlterMirror { name: name.to_owned(), expected_id, validate_only, change };
    let reply = if validate_only {
        execute(broker, client, command).await?
    } else {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let goes_on = |reply: &_| matches!(reply, Ok(CommandProgress::Incomplete)) && Instant::now() < deadline;
        broker.cluster.execute_repeatedly(client, command, goes_on).await.map_err(|error| controller_error(&error))?
    };
    let progress = reply.map_err(|error| (alter_mirror_code(&error), error.to_string()))?;
    match action {
        MirrorAction::Create { spec, credentials } if validate_only => {
            preview(broker, name, &spec, credentials).await.map(Some)
        }
        _ if validate_only || matches!(progress, CommandProgress::Complete) => Ok(None),
        _ => {
            let message = format!("only some topics of mirror {name} have changed so far; repeat the command");
            Err((ErrorCode::RequestTimedOut, message))
        }
    }
}

async fn to_change(
    broker: &Broker,
    name: &str,
    action: MirrorAction,
    validate_only: bool,
) -> Result<MirrorChange, ApiError> {
    Ok(match action {
        MirrorAction::Create { spec, credentials } => {
            let credentials = seal(broker, &credentials, &spec, validate_only).await?;
            MirrorChange::Create { id: MirrorId(broker.platform.random.uuid()), spec, credentials }
        }
        MirrorAction::Update { spec, credentials: Some(credentials) } => {
            let credentials = seal(broker, &credentials, &spec, validate_only).await?;
            MirrorChange::Update { spec, credentials: Some(credentials) }
        }
        MirrorAction::Update { spec, credentials: None } => {
            // A mirror that has no credentials and needs none may get another address without them.
            let image = broker.image();
            let is_moved =
                image.mirror(name).is_some_and(|old| old.credentials.is_empty() && old.spec.source != spec.source);
            let needs_none = is_moved && SourceCredentials::default().check(&spec.source).is_ok();
            MirrorChange::Update { spec, credentials: needs_none.then(Bytes::new) }
        }
        MirrorAction::SetPaused(is_paused) => MirrorChange::SetPaused(is_paused),
        MirrorAction::Delete => MirrorChange::Delete,
        MirrorAction::Promote { topics } => MirrorChange::Promote { topics },
        MirrorAction::CancelPromotion { topics } => MirrorChange::CancelPromotion { topics },
        MirrorAction::Failover { topics, is_forced } => MirrorChange::Failover { topics, is_forced },
    })
}

/// Encrypts the credentials. A mere validation does without them, so that it does not create a key file.
async fn seal(
    broker: &Broker,
    credentials: &SourceCredentials,
    spec: &MirrorSpec,
    validate_only: bool,
) -> Result<Bytes, ApiError> {
    if validate_only || *credentials == SourceCredentials::default() {
        return Ok(Bytes::new());
    }
    let key = mirrors(broker)?.key().await.map_err(|reason| (ErrorCode::KafkaStorageError, reason))?;
    Ok(key.seal(credentials, &spec.source, broker.platform.random.bytes()).into())
}

async fn preview(
    broker: &Broker,
    name: &str,
    spec: &MirrorSpec,
    credentials: SourceCredentials,
) -> Result<MirrorDescription, ApiError> {
    let Ok(_permit) = broker.limits.mirror_previews.try_acquire() else {
        let message = "the controller is busy with dry runs of other mirrors; try again in some seconds";
        return Err((ErrorCode::ThrottlingQuotaExceeded, message.to_owned()));
    };
    timeout(CHANGE_TIMEOUT, mirrors(broker)?.preview(name, spec, credentials)).await.map_err(|_| {
        let message = format!(
            "the source of mirror {name} has not described its topics within {CHANGE_TIMEOUT:?}; check that the brokers of this \
             cluster can reach its addresses"
        );
        (ErrorCode::RequestTimedOut, message)
    })
}

/// Describes the named mirrors. An empty name stands for all.
pub(super) async fn describe(
    broker: &Broker,
    client: Flow,
    resources: Vec<DescribeConfigsResource>,
    mut space: ResponseSpace,
) -> Vec<DescribeConfigsResult> {
    let deadline = Instant::now() + DESCRIPTION_TIMEOUT;
    let turn = timeout_at(deadline, broker.limits.mirror_descriptions.acquire(&client)).await;
    let mut results = Vec::with_capacity(resources.len());
    for DescribeConfigsResource { resource_type, resource_name, .. } in resources {
        let outcome = match turn {
            Ok(_) => timeout_at(deadline, collect(broker, &resource_name, &mut space)).await.ok(),
            Err(_) => None,
        };
        let late =
            || Err((ErrorCode::RequestTimedOut, "the controller has not reported in time; try again".to_owned()));
        let (mirrors, (code, message)) = match outcome.unwrap_or_else(late) {
            Ok(mirrors) => (mirrors, (ErrorCode::None, String::new())),
            Err(error) => (Vec::new(), error),
        };
        results.push(DescribeConfigsResult {
            error_code: code.code(),
            error_message: Some(message.into()),
            resource_type,
            resource_name,
            configs: Vec::new(),
            mirrors,
        });
    }
    results
}

/// Never fails with `INVALID_REQUEST`, by which clients recognise Apache Kafka.
async fn collect(broker: &Broker, wanted: &str, space: &mut ResponseSpace) -> Result<Vec<MirrorDescription>, ApiError> {
    let mirrors = mirrors(broker)?;
    let names = if wanted.is_empty() { mirrors.names() } else { vec![wanted.to_owned()] };
    let mut descriptions = Vec::new();
    for name in names {
        if space.is_full() {
            let message = format!("the response has no space for mirror {}; describe it alone", truncated(&name));
            return Err((ErrorCode::MessageTooLarge, message));
        }
        if let Some(description) = mirrors.describe(&name).await {
            space.take(&description);
            descriptions.push(description);
        }
    }
    if descriptions.is_empty() && !wanted.is_empty() {
        let message = format!("mirror {} does not exist; `odradek mirror list` lists the mirrors", truncated(wanted));
        return Err((ErrorCode::ResourceNotFound, message));
    }
    Ok(descriptions)
}
