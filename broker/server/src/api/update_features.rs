// SPDX-License-Identifier: Apache-2.0
//! UpdateFeatures (57): raises the feature level of the metadata, the only feature.
use std::sync::Arc;

use odradek_metadata::UpdateFeatureLevel;
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::{ApiError, FEATURE_LEVEL, cluster_authorization_failed, execute};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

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
        _ => {
            let message = format!("the only feature is {FEATURE_LEVEL}");
            return HandlerOutcome::ready(failed((ErrorCode::InvalidUpdateVersion, message)));
        }
    };
    let command = UpdateFeatureLevel { level, validate_only: request.validate_only };
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let response = match execute(&broker, client, command).await {
            Ok(Ok(_)) => UpdateFeaturesResponse {
                // Clients of versions 0 and 1 expect a result for each feature.
                results: vec![UpdatableFeatureResult {
                    feature: FEATURE_LEVEL.into(),
                    error_message: None,
                    ..UpdatableFeatureResult::default()
                }],
                error_message: None,
                ..UpdateFeaturesResponse::default()
            },
            Ok(Err(error)) => failed((ErrorCode::FeatureUpdateFailed, error.to_string())),
            Err(error) => failed(error),
        };
        response.into()
    })
}

/// The update failed as a whole.
fn failed((code, message): ApiError) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        ..UpdateFeaturesResponse::default()
    }
}
