// SPDX-License-Identifier: Apache-2.0
//! UpdateFeatures (57): raises the feature level of the metadata, the only feature.
//!
//! Scripts for Kafka switch on features such as `share.version`. That succeeds if the feature is in effect already.
use std::sync::Arc;

use odradek_metadata::UpdateFeatureLevel;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::api_versions::KAFKA_FEATURES;
use super::{ApiError, FEATURE_LEVEL, cluster_authorization_failed, execute};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// Eligible leader replicas (KIP-966) are always on.
const ELR_FEATURE: &str = "eligible.leader.replicas.version";

impl Authorize for UpdateFeaturesRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<UpdateFeaturesResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || failed(cluster_authorization_failed()))
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: UpdateFeaturesRequest,
) -> HandlerOutcome<UpdateFeaturesResponse> {
    let level = match &*request.feature_updates {
        [update] if *update.feature == *FEATURE_LEVEL => u32::try_from(update.max_version_level).unwrap_or(0),
        updates if are_in_effect(updates) => return HandlerOutcome::ready(succeeded(updates)),
        _ => {
            let message = format!(
                "Only {FEATURE_LEVEL} can be changed, in a request of its own. UpdateFeatures does not support this feature."
            );
            return HandlerOutcome::ready(failed((ErrorCode::InvalidUpdateVersion, message)));
        }
    };
    let command = UpdateFeatureLevel { level, validate_only: request.validate_only };
    let success = succeeded(&request.feature_updates);
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let response = match execute(&broker, client, command).await {
            Ok(Ok(_)) => success,
            Ok(Err(error)) => failed((ErrorCode::FeatureUpdateFailed, error.to_string())),
            Err(error) => failed(error),
        };
        response.into()
    })
}

/// Whether each update asks for one of Kafka's features at its present level.
fn are_in_effect(updates: &[FeatureUpdateKey]) -> bool {
    let levels: Vec<_> = KAFKA_FEATURES.into_iter().chain([(ELR_FEATURE, 1)]).collect();
    let is_in_effect = |update: &FeatureUpdateKey| {
        levels.iter().any(|&(name, level)| *update.feature == *name && update.max_version_level == level)
    };
    (1..=levels.len()).contains(&updates.len()) && updates.iter().all(is_in_effect)
}

/// Clients of versions 0 and 1 expect a result for each feature.
fn succeeded(updates: &[FeatureUpdateKey]) -> UpdateFeaturesResponse {
    let results = updates.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature.detached(),
        error_message: None,
        ..UpdatableFeatureResult::default()
    });
    UpdateFeaturesResponse { results: results.collect(), error_message: None, ..UpdateFeaturesResponse::default() }
}

/// The update failed as a whole.
fn failed((code, message): ApiError) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        ..UpdateFeaturesResponse::default()
    }
}
