// SPDX-License-Identifier: Apache-2.0
//! Answers SaslHandshake (17) and SaslAuthenticate (36) when no authentication is in progress: on a listener without
//! SASL, or out of order (`KafkaApis.handleSaslHandshakeRequest`).
use std::sync::Arc;

use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

/// No client needs a permission to be refused.
impl Authorize for SaslHandshakeRequest {}

/// No client needs a permission to be refused.
impl Authorize for SaslAuthenticateRequest {}

pub(crate) fn handshake(
    _broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    _request: SaslHandshakeRequest,
) -> HandlerOutcome<SaslHandshakeResponse> {
    HandlerOutcome::ready(SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        ..SaslHandshakeResponse::default()
    })
}

pub(crate) fn authenticate(
    _broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    _request: SaslAuthenticateRequest,
) -> HandlerOutcome<SaslAuthenticateResponse> {
    HandlerOutcome::ready(SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some("SaslAuthenticate request received after successful authentication".into()),
        ..SaslAuthenticateResponse::default()
    })
}
