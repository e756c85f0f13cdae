// SPDX-License-Identifier: Apache-2.0
//! ApiVersions (18): the supported API keys and versions (docs/protocol/client-contract.md, "API versions"), and the
//! feature level.
use std::sync::Arc;

use odradek_metadata::SUPPORTED_FEATURE_LEVEL;
use odradek_wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, FIRST_MODERN_PRODUCE_VERSION, FinalizedFeatureKey, SupportedFeatureKey,
};
use odradek_wire::{ApiKey, ErrorCode, api_versions as table};

use super::FEATURE_LEVEL;
use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// Kafka's features that every cluster has, with their levels in Kafka.
pub(super) const KAFKA_FEATURES: [(&str, i16); 4] = [
    // Each transaction has its own producer epoch. Java clients start to use that at their next transaction (KIP-890).
    ("transaction.version", 2),
    ("group.version", 1),
    ("streams.version", 1),
    // Level 2 has dead letters (KIP-1191).
    ("share.version", 2),
];

/// Clients send it before they authenticate.
impl Authorize for ApiVersionsRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ApiVersionsRequest,
) -> HandlerOutcome<ApiVersionsResponse> {
    if context.version >= 3 {
        context.connection.set_client_software(&request.client_software_name, &request.client_software_version);
    }
    let image = broker.image();
    let mut response = table::response(|key| match key {
        // Clients call these APIs periodically as soon as they are advertised.
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry => broker.clients.wants_metrics(),
        _ => true,
    });
    // librdkafka compresses only if it sees version 0 of Produce, although it uses the highest one (KAFKA-18659).
    if !broker.clients.accepts_legacy_produce()
        && !context.connection.is_librdkafka()
        && let Some(produce) = response.api_keys.iter_mut().find(|api| api.api_key == ApiKey::Produce.code())
    {
        produce.min_version = FIRST_MODERN_PRODUCE_VERSION;
    }
    if context.version >= 3 && image.feature_level() > 0 {
        let level = |level: u32| i16::try_from(level).unwrap_or(i16::MAX);
        response.supported_features = vec![SupportedFeatureKey {
            name: FEATURE_LEVEL.into(),
            min_version: 1,
            max_version: level(SUPPORTED_FEATURE_LEVEL),
        }];
        response.finalized_features_epoch = image.end_offset();
        response.finalized_features = vec![FinalizedFeatureKey {
            name: FEATURE_LEVEL.into(),
            max_version_level: level(image.feature_level()),
            min_version_level: level(image.feature_level()),
        }];
        for (name, level) in KAFKA_FEATURES {
            // Java clients from before version 4 of this request fail on a lowest version of 0 (KAFKA-17011).
            if context.version >= 4 {
                response.supported_features.push(SupportedFeatureKey {
                    name: name.into(),
                    min_version: 0,
                    max_version: level,
                });
            }
            response.finalized_features.push(FinalizedFeatureKey {
                name: name.into(),
                max_version_level: level,
                min_version_level: level,
            });
        }
    }
    if context.version >= 5 {
        // KIP-1242: the client names the cluster and the node that it expects.
        let code = match (&request.cluster_id, request.node_id) {
            (None, -1) => ErrorCode::None,
            (Some(_), -1) | (None, _) => ErrorCode::InvalidRequest,
            (Some(cluster), node) if **cluster == *broker.cluster.id.as_str() && node == broker.id.0 => ErrorCode::None,
            (Some(_), _) => ErrorCode::RebootstrapRequired,
        };
        if code != ErrorCode::None {
            response = ApiVersionsResponse { error_code: code.code(), ..ApiVersionsResponse::default() };
        }
    }
    if context.version >= 3 && !valid_software(&request) {
        response =
            ApiVersionsResponse { error_code: ErrorCode::InvalidRequest.code(), ..ApiVersionsResponse::default() };
    }
    HandlerOutcome::ready(response)
}

/// Names and versions of client software consist of letters, digits, `.` and `-`, and start and end with a letter or
/// digit (`ApiVersionsRequest.isValid`).
fn valid_software(request: &ApiVersionsRequest) -> bool {
    [&request.client_software_name, &request.client_software_version].into_iter().all(|text| {
        let bytes = text.as_bytes();
        let ends = [bytes.first(), bytes.last()];
        ends.iter().all(|b| b.is_some_and(u8::is_ascii_alphanumeric))
            && bytes.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'))
    })
}
