// SPDX-License-Identifier: Apache-2.0
//! Creates, describes and ends mirrors, which copy topics from another cluster (docs/protocol/mirrors.md).
//!
//! Changes need Alter on the cluster, and descriptions need Describe or DescribeConfigs on it. The controller acknowledges a change
//! once all brokers show it. If a change has an `expected_id`, it fails unless the mirror has that id.

mod ends;
mod view;

use std::sync::OnceLock;

use odradek_client::{Client, Error as ClientError, Subject};
use odradek_model::{MirrorId, MirrorSpec, check_mirror_name};
use odradek_security::mirror_request::{MirrorAction, MirrorRequest};
pub use odradek_security::source_credentials::SourceCredentials;
use odradek_wire::messages::{
    ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, IncrementalAlterConfigsRequest,
};
use odradek_wire::{ApiKey, ErrorCode, requests};

use crate::error::{Error, check_code};
use crate::propagation;
pub use ends::{PartitionEnd, ends};
pub use view::{MirrorProblemView, MirrorView, MirroredGroupView, MirroredTopicView};

/// All mirrors, ordered by name. A deleted mirror is listed as long as it has read-only topics.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject the request. For Apache Kafka, [`Error::is_unsupported`] is true.
pub async fn list(client: &mut Client) -> Result<Vec<MirrorView>, Error> {
    let mut mirrors = request_descriptions(client, "").await?;
    mirrors.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(mirrors)
}

/// One mirror, or `None` if it does not exist.
///
/// # Errors
/// Fails if the name is invalid, and like [`list`].
pub async fn describe(client: &mut Client, name: &str) -> Result<Option<MirrorView>, Error> {
    check_name(name)?;
    match request_descriptions(client, name).await {
        Ok(mut mirrors) => Ok(mirrors.pop()),
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Creates a mirror. The brokers contact the source only afterwards, so a wrong password shows in the description.
///
/// # Errors
/// Fails if the input is invalid, the mirror exists, or the brokers cannot be reached or reject the request.
pub async fn create(
    client: &mut Client,
    name: &str,
    spec: &MirrorSpec,
    credentials: &SourceCredentials,
) -> Result<(), Error> {
    let action = MirrorAction::Create { spec: spec.clone(), credentials: credentials.clone() };
    change(client, name, None, action).await
}

/// Describes what a new mirror would copy, and changes nothing. A broker contacts the source for this, and reports its failures
/// as problems of the result.
///
/// # Errors
/// Fails like [`create`].
pub async fn preview(
    client: &mut Client,
    name: &str,
    spec: &MirrorSpec,
    credentials: &SourceCredentials,
) -> Result<MirrorView, Error> {
    let action = MirrorAction::Create { spec: spec.clone(), credentials: credentials.clone() };
    let preview = send(client, name, &MirrorRequest { expected_id: None, action }, true).await?;
    preview.ok_or_else(unsupported)
}

/// Replaces all settings of a mirror. Without `credentials` it keeps the stored ones.
///
/// # Errors
/// Fails if the input is invalid, the mirror does not exist, the source changes without new credentials, or the brokers cannot be
/// reached or reject the request.
pub async fn update(
    client: &mut Client,
    name: &str,
    spec: &MirrorSpec,
    credentials: Option<&SourceCredentials>,
) -> Result<(), Error> {
    change(client, name, None, MirrorAction::Update { spec: spec.clone(), credentials: credentials.cloned() }).await
}

/// Pauses or resumes a mirror.
///
/// # Errors
/// Fails if the mirror does not exist, or if the brokers cannot be reached or reject the request.
pub async fn set_paused(client: &mut Client, name: &str, is_paused: bool) -> Result<(), Error> {
    change(client, name, None, MirrorAction::SetPaused(is_paused)).await
}

/// Deletes a mirror. Its topics stay read-only.
///
/// # Errors
/// Fails like [`set_paused`].
pub async fn delete(client: &mut Client, name: &str, expected_id: Option<MirrorId>) -> Result<(), Error> {
    change(client, name, expected_id, MirrorAction::Delete).await
}

/// Begins the promotion of these topics, or of all if the list is empty. It does not wait until they are writable.
///
/// # Errors
/// Fails if a topic cannot be promoted in its state, and like [`set_paused`].
pub async fn promote(
    client: &mut Client,
    name: &str,
    expected_id: Option<MirrorId>,
    topics: &[String],
) -> Result<(), Error> {
    change(client, name, expected_id, MirrorAction::Promote { topics: topics.to_vec() }).await
}

/// Cancels the promotion of these topics, or of all if the list is empty.
///
/// # Errors
/// Fails if a named topic is writable already, and like [`set_paused`].
pub async fn cancel_promotion(
    client: &mut Client,
    name: &str,
    expected_id: Option<MirrorId>,
    topics: &[String],
) -> Result<(), Error> {
    change(client, name, expected_id, MirrorAction::CancelPromotion { topics: topics.to_vec() }).await
}

/// Makes these topics writable at once, or all if the list is empty. The records that were not copied yet are lost.
///
/// # Errors
/// Fails if a compacted topic is in its first copy and `is_forced` is false, and like [`set_paused`].
pub async fn failover(
    client: &mut Client,
    name: &str,
    expected_id: Option<MirrorId>,
    topics: &[String],
    is_forced: bool,
) -> Result<(), Error> {
    change(client, name, expected_id, MirrorAction::Failover { topics: topics.to_vec(), is_forced }).await
}

fn check_name(name: &str) -> Result<(), Error> {
    check_mirror_name(name).map_err(|error| Error::invalid("name", error))
}

fn unsupported() -> Error {
    let message = "only Odradek has mirrors, and these brokers do not know them; connect to the cluster that receives the \
                   copy, not to the source";
    let code = ErrorCode::UnsupportedVersion.code();
    ClientError::Refused { subject: Subject::Cluster, code, message: Some(message.to_owned()) }.into()
}

/// Apache Kafka returns `INVALID_REQUEST` for a type of resource that it does not know. Odradek never uses that code here.
async fn request_descriptions(client: &mut Client, name: &str) -> Result<Vec<MirrorView>, Error> {
    let request = description_request(name);
    let response = match client.call(|_| request.clone()).await {
        Err(ClientError::Unsupported { api: ApiKey::DescribeConfigs }) => return Err(unsupported()),
        response => response?,
    };
    let result = response.results.into_iter().next().ok_or_else(unsupported)?;
    if result.error_code == ErrorCode::InvalidRequest.code() {
        return Err(unsupported());
    }
    check_code(Subject::Cluster, result.error_code, result.error_message.as_deref())?;
    Ok(result.mirrors.into_iter().map(MirrorView::from).collect())
}

fn description_request(name: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: ConfigResourceType::Mirror.into(),
        resource_name: name.into(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() }
}

/// Returns the description in the response, which only a dry run has.
async fn send(
    client: &mut Client,
    name: &str,
    request: &MirrorRequest,
    validate_only: bool,
) -> Result<Option<MirrorView>, Error> {
    check_name(name)?;
    request.action.validate().map_err(|error| Error::invalid("mirror", error))?;
    // Apache Kafka may log a request that it does not understand, so it must not get the credentials.
    if matches!(request.action, MirrorAction::Create { .. } | MirrorAction::Update { .. }) {
        describe(client, name).await?;
    }
    let entries = request.entries();
    let entries = entries.iter().map(|(name, value)| (*name, Some(value.as_str())));
    let request = IncrementalAlterConfigsRequest {
        validate_only,
        ..requests::alter_settings(ConfigResourceType::Mirror, name, entries)
    };
    let preview = OnceLock::new();
    let outcome = propagation::change(client, Subject::Cluster, &request, |response| {
        let result = response.responses.first()?;
        if let Some(description) = response.mirrors.first() {
            preview.get_or_init(|| description.clone());
        }
        Some((result.error_code, result.error_message.as_deref()))
    })
    .await;
    // This is the code with which Apache Kafka rejects an unknown type of resource.
    if outcome.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::InvalidRequest)) {
        describe(client, name).await?;
    }
    outcome?;
    Ok(preview.into_inner().map(MirrorView::from))
}

async fn change(
    client: &mut Client,
    name: &str,
    expected_id: Option<MirrorId>,
    action: MirrorAction,
) -> Result<(), Error> {
    send(client, name, &MirrorRequest { expected_id, action }, false).await.map(drop)
}
