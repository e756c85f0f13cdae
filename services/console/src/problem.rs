// SPDX-License-Identifier: Apache-2.0
//! The error type of the handlers. `render` turns it into a page, or into `application/problem+json` for the API.
use std::fmt;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use odradek_service::Refusal;
use odradek_wire::ErrorCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::platform::Owner;

/// Why a request failed.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    /// The cause and the next step, as the command line prints them. Pages show text in backticks as code.
    pub(crate) detail: String,
}

/// An error (RFC 9457).
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Problem")]
pub(crate) struct ProblemDocument {
    /// The name of the HTTP status.
    pub(crate) title: &'static str,
    /// The HTTP status.
    pub(crate) status: u16,
    /// The cause and the next step.
    pub(crate) detail: String,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self { status, detail: detail.into() }
    }

    /// The input is wrong.
    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    /// The visitor has to log in. A request for a page is redirected to the login.
    pub(crate) fn unauthorized(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, detail)
    }

    pub(crate) fn forbidden(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, detail)
    }

    /// The state of the object does not allow the change.
    pub(crate) fn conflict(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, detail)
    }

    /// A limit of the console is reached.
    pub(crate) fn too_many(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, detail)
    }

    /// The cluster or Kubernetes does not respond.
    pub(crate) fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, detail)
    }

    /// The object, such as `topic orders`, belongs to a resource.
    pub(crate) fn owned(object: &str, owner: &Owner) -> Self {
        Self::conflict(format!(
            "{object} belongs to the {} resource {}; {}",
            owner.kind,
            owner.name,
            owner.how_to_edit()
        ))
    }

    pub(crate) fn into_document(self) -> ProblemDocument {
        let title = self.status.canonical_reason().unwrap_or("Error");
        ProblemDocument { title, status: self.status.as_u16(), detail: self.detail }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.status, refusal.detail)
    }
}

impl From<odradek_client::Error> for Problem {
    fn from(error: odradek_client::Error) -> Self {
        odradek_admin::Error::from(error).into()
    }
}

impl From<odradek_registry_client::Error> for Problem {
    fn from(error: odradek_registry_client::Error) -> Self {
        use odradek_registry_client::Error::{Invalid, Refused, Unavailable};
        let status = match error {
            // The status 401 would lead to the console's login.
            Refused { status: 401 | 403, .. } => StatusCode::FORBIDDEN,
            Refused { status: 404, .. } => StatusCode::NOT_FOUND,
            Refused { status: 409, .. } => StatusCode::CONFLICT,
            Refused { status: 400 | 422, .. } | Invalid(_) => StatusCode::BAD_REQUEST,
            Refused { .. } | Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<odradek_admin::Error> for Problem {
    fn from(error: odradek_admin::Error) -> Self {
        let status = match &error {
            // The next step of the command line is an option, which a visitor does not have.
            odradek_admin::Error::Client(cause @ odradek_client::Error::Unreachable { .. }) => {
                return Self::unavailable(format!("{cause}; check that the brokers run, then try again"));
            }
            odradek_admin::Error::Client(cause) => status_of(cause),
            odradek_admin::Error::Invalid { .. } => StatusCode::BAD_REQUEST,
            odradek_admin::Error::Conflict(_) => StatusCode::CONFLICT,
            odradek_admin::Error::SchemaUnavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

/// The HTTP status for an error of the cluster.
fn status_of(error: &odradek_client::Error) -> StatusCode {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound | ErrorCode::TransactionalIdNotFound) => {
            StatusCode::NOT_FOUND
        }
        Some(
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed,
        ) => StatusCode::FORBIDDEN,
        Some(ErrorCode::TopicAlreadyExists | ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId) => {
            StatusCode::CONFLICT
        }
        _ if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        Some(_) => StatusCode::BAD_REQUEST,
        None => StatusCode::BAD_GATEWAY,
    }
}
