// SPDX-License-Identifier: Apache-2.0
//! GetTelemetrySubscriptions (71): tells a client which of its metrics to push, and how often (KIP-714).
use std::sync::Arc;

use odradek_records::Compression;
use odradek_wire::Text;
use odradek_wire::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};

use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::error_table::telemetry_code;
use crate::request::{HandlerOutcome, RequestContext};

/// A client takes the first codec that it knows. Only gzip does not make a Java application load a native library, which
/// can fail in its container. The list must not be empty: librdkafka sends no payload if it does not compress it.
const CODECS: [Compression; 4] = [Compression::Gzip, Compression::Lz4, Compression::Zstd, Compression::Snappy];

/// As in Kafka, it needs no permission.
impl Authorize for GetTelemetrySubscriptionsRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: GetTelemetrySubscriptionsRequest,
) -> HandlerOutcome<GetTelemetrySubscriptionsResponse> {
    let given = request.client_instance_id;
    let client_instance_id = if given.is_nil() { broker.platform.random.uuid() } else { given };
    let empty = GetTelemetrySubscriptionsResponse::default();
    HandlerOutcome::ready(match broker.clients.subscribe(context.connection, context.client_id(), client_instance_id) {
        Ok(selection) => GetTelemetrySubscriptionsResponse {
            client_instance_id,
            subscription_id: selection.id,
            accepted_compression_types: CODECS.map(|codec| codec.id().cast_signed()).to_vec(),
            push_interval_ms: selection.interval_ms,
            telemetry_max_bytes: i32::try_from(broker.clients.max_payload_bytes()).unwrap_or(i32::MAX),
            // Prometheus rejects deltas, and a total also makes up for a push that was dropped.
            delta_temporality: false,
            requested_metrics: selection.prefixes().iter().map(Text::from).collect(),
            ..empty
        },
        Err(error) => GetTelemetrySubscriptionsResponse { error_code: telemetry_code(error).code(), ..empty },
    })
}
