// SPDX-License-Identifier: Apache-2.0
//! Errors in the format of Confluent's API. Clients read `error_code` from every unsuccessful response.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use odradek_registry::{Error, ErrorCode};
use odradek_service::Refusal;
use serde_json::json;

/// The media type of all responses.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// Confluent's code for a missing permission.
const FORBIDDEN: u32 = 40301;

/// Why a request has failed.
#[derive(Debug)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    code: u32,
    message: String,
}

impl ApiError {
    /// An error whose code is its status.
    pub(crate) fn of_status(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, code: status.as_u16().into(), message: message.into() }
    }

    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Error::new(code, message).into()
    }

    pub(crate) fn forbidden(message: String) -> Self {
        Self { status: StatusCode::FORBIDDEN, code: FORBIDDEN, message }
    }
}

impl From<Error> for ApiError {
    fn from(Error { code, message }: Error) -> Self {
        let status = StatusCode::from_u16(code.http_status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self { status, code: code.number(), message }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        Self::of_status(refusal.status, refusal.detail)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = json!({"error_code": self.code, "message": self.message});
        (self.status, [(CONTENT_TYPE, MEDIA_TYPE)], body.to_string()).into_response()
    }
}
