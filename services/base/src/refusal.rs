// SPDX-License-Identifier: Apache-2.0
//! The error returned by the checks that run before a handler. Each service renders it in the error format of its own
//! API.
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use thiserror::Error;

/// Why a request is not served. As a response it has no body, and is in the extensions.
#[derive(Clone, Debug, Error)]
#[error("{detail}")]
pub struct Refusal {
    /// The HTTP status, 400 or above.
    pub status: StatusCode,
    /// The cause and the next step. Text in backticks is code.
    pub detail: String,
}

impl Refusal {
    /// `detail` is shown to the caller.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self { status, detail: detail.into() }
    }

    pub(crate) fn unauthorized(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, detail)
    }

    pub(crate) fn too_many(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, detail)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}
