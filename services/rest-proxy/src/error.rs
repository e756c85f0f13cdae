// SPDX-License-Identifier: Apache-2.0
//! The error of all handlers, and its shape in each of the three APIs.
use std::fmt;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use odradek_client::{Error as ClientError, Subject};
use odradek_service::Refusal;
use odradek_wire::ErrorCode;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Value, json};

pub(crate) const JSON: &str = "application/json";
pub(crate) const V2_JSON: &str = "application/vnd.kafka.v2+json";
/// Size of a message, which may quote the request. Fully escaped it still makes a small response.
const MAX_MESSAGE_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    V2,
    V3,
    /// `/api/v1`.
    Own,
}

impl Api {
    pub(crate) fn of_path(path: &str) -> Self {
        match path.split('/').find(|segment| !segment.is_empty()) {
            Some("api") => Self::Own,
            Some("v3" | "kafka") => Self::V3,
            _ => Self::V2,
        }
    }

    pub(crate) fn media_type(self) -> &'static str {
        if self == Self::V2 { V2_JSON } else { JSON }
    }

    pub(crate) fn error_media_type(self) -> &'static str {
        if self == Self::Own { "application/problem+json" } else { self.media_type() }
    }

    /// For the OpenAPI document.
    pub(crate) fn description(self) -> odradek_service::Api {
        odradek_service::Api {
            title: "Odradek REST proxy",
            prefix: "",
            media_type: self.media_type(),
            error_media_type: self.error_media_type(),
            error: match self {
                Self::V2 | Self::V3 => SchemaGenerator::subschema_for::<CodedError<'static>>,
                Self::Own => SchemaGenerator::subschema_for::<Problem<'static>>,
            },
        }
    }
}

/// An error of the APIs v2 and v3. With the header `Retry-After`, the same request may succeed later.
#[derive(Serialize, JsonSchema)]
struct CodedError<'a> {
    /// The HTTP status, possibly followed by two digits for the cause.
    error_code: u32,
    /// The cause and the next step.
    message: &'a str,
}

/// An error (RFC 9457). With the header `Retry-After`, the same request may succeed later.
#[derive(Serialize, JsonSchema)]
struct Problem<'a> {
    /// The name of the HTTP status.
    title: &'a str,
    /// The HTTP status.
    status: u16,
    /// The cause and the next step.
    detail: &'a str,
}

/// Why a request, or one of its records, failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    /// Confluent's `error_code`.
    pub(crate) code: u32,
    pub(crate) message: String,
}

impl ApiError {
    /// `code` has three or five digits. The first three are the status.
    pub(crate) fn new(code: u32, message: impl fmt::Display) -> Self {
        let status = StatusCode::from_u16(if code < 1000 { code } else { code / 100 } as u16);
        let mut message = message.to_string();
        if message.len() > MAX_MESSAGE_BYTES {
            message = format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        }
        Self { status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), code, message }
    }

    pub(crate) fn bad_request(message: impl fmt::Display) -> Self {
        Self::new(400, message)
    }

    /// Has Confluent's code for retriable errors, and the status that makes HTTP clients retry.
    pub(crate) fn unavailable(message: impl fmt::Display) -> Self {
        Self::new(50003, message).with_status(StatusCode::SERVICE_UNAVAILABLE)
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Names the object, such as `record 3`.
    pub(crate) fn context(self, object: impl fmt::Display) -> Self {
        Self::new(self.code, format_args!("{object}: {}", self.message)).with_status(self.status)
    }

    pub(crate) fn is_retriable(&self) -> bool {
        is_retriable(self.status)
    }

    pub(crate) fn to_json(&self, api: Api) -> Value {
        if api == Api::Own {
            let title = self.status.canonical_reason().unwrap_or("Error");
            json!(Problem { title, status: self.status.as_u16(), detail: &self.message })
        } else {
            json!(CodedError { error_code: self.code, message: &self.message })
        }
    }

    /// The response also has the error in its extensions.
    pub(crate) fn to_response(&self, api: Api) -> Response {
        let headers = [(CONTENT_TYPE, api.error_media_type())];
        (self.status, headers, axum::Extension(self.clone()), self.to_json(api).to_string()).into_response()
    }
}

/// Whether the same request may succeed later.
pub(crate) fn is_retriable(status: StatusCode) -> bool {
    matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
}

impl fmt::Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.status.as_u16() {
            401 => 40101,
            403 => 40301,
            503 => 50302,
            status => status.into(),
        };
        Self::new(code, refusal.detail)
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        odradek_admin::Error::from(error).into()
    }
}

impl From<&ClientError> for ApiError {
    fn from(error: &ClientError) -> Self {
        error.clone().into()
    }
}

impl From<odradek_admin::Error> for ApiError {
    fn from(error: odradek_admin::Error) -> Self {
        let cause = match &error {
            odradek_admin::Error::Client(cause) => cause,
            odradek_admin::Error::Invalid { .. } => return Self::new(40002, error),
            odradek_admin::Error::Conflict(_) => return Self::new(40903, error),
            odradek_admin::Error::SchemaUnavailable { .. } => return Self::unavailable(error),
        };
        let code = match (cause, cause.code()) {
            // The next steps of the command line are options, which a caller does not have.
            (ClientError::Unreachable { .. }, _) => return Self::new(50302, format_args!("{cause}; try again")),
            (ClientError::Security { .. }, _) => return Self::new(502, cause),
            (ClientError::Refused { subject: Subject::Partition(_), .. }, Some(ErrorCode::UnknownTopicOrPartition)) => {
                40402
            }
            (_, Some(ErrorCode::UnknownTopicOrPartition)) => 40401,
            (_, Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)) => 413,
            (ClientError::Unreadable { .. }, _) | (_, Some(ErrorCode::UnknownServerError)) => 50002,
            _ if error.is_denied() => 40301,
            _ if error.is_not_found() => 404,
            _ if cause.is_retriable() => return Self::unavailable(error),
            _ => 40002,
        };
        Self::new(code, error)
    }
}

impl From<odradek_registry_client::Error> for ApiError {
    fn from(error: odradek_registry_client::Error) -> Self {
        use odradek_registry_client::Error::{Invalid, Refused, Unavailable};
        match error {
            Refused { status: 401 | 403, .. } => Self::new(40301, error),
            Refused { status: 408 | 429 | 500.., .. } | Unavailable(_) => Self::unavailable(error),
            Refused { .. } | Invalid(_) => Self::new(42205, error),
        }
    }
}
