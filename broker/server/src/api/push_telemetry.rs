// SPDX-License-Identifier: Apache-2.0
//! PushTelemetry (72): receives the metrics of a client (KIP-714). The response never waits for the collector.
use std::sync::Arc;

use odradek_client_metrics::TelemetryError;
use odradek_wire::messages::{PushTelemetryRequest, PushTelemetryResponse};

use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::error_table::telemetry_code;
use crate::request::{HandlerOutcome, RequestContext};

/// A payload that decompresses to this size, some hundred points, is handled at once. Otherwise the Produce requests behind
/// each ordinary push would wait for a request thread.
const SMALL_PAYLOAD_BYTES: usize = 32 << 10;

/// As in Kafka, it needs no permission.
impl Authorize for PushTelemetryRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: PushTelemetryRequest,
) -> HandlerOutcome<PushTelemetryResponse> {
    let push = match broker.clients.admit(context.connection, context.client_id(), request) {
        Ok(push) => push,
        Err(error) => return respond(Err(error)),
    };
    match broker.clients.receive(&push, SMALL_PAYLOAD_BYTES) {
        Err(TelemetryError::TooLarge) => {
            let broker = Arc::clone(broker);
            HandlerOutcome::Expensive(Box::new(move || respond(broker.clients.receive_large(&push))))
        }
        outcome => respond(outcome),
    }
}

fn respond(outcome: Result<(), TelemetryError>) -> HandlerOutcome<PushTelemetryResponse> {
    let error_code = outcome.err().map_or(0, |error| telemetry_code(error).code());
    HandlerOutcome::ready(PushTelemetryResponse { error_code, ..PushTelemetryResponse::default() })
}
