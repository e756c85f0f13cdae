// SPDX-License-Identifier: Apache-2.0
//! Timeouts and errors of calls to the API server.

use std::future::Future;
use std::time::Duration;

use kube::core::Status;
use thiserror::Error;

/// Timeout of a call to the API server. The server's own limit is 60 s, but after 10 s it is better to retry with
/// fresh data.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of invalid fields in a message, and the maximum length of each. With two names of 253 characters, they leave
/// room for the next step in the 2,048 characters of a condition.
const MAX_CAUSES: usize = 3;
const MAX_CAUSE_LENGTH: usize = 400;

/// Why a call failed.
#[derive(Debug, Error)]
pub enum CallError {
    /// The call timed out.
    #[error("{what}: the API server did not respond within {} s", CALL_TIMEOUT.as_secs())]
    Timeout {
        /// Description of the call.
        what: String,
    },
    /// The API server returned an error or is unreachable.
    #[error("{what}: {}", describe(.source))]
    Api {
        /// Description of the call.
        what: String,
        /// The error.
        source: Box<kube::Error>,
    },
}

/// What the API server says, without the code and the details of its answer.
fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) if !status.message.is_empty() => {
            describe_invalid_fields(status).unwrap_or_else(|| status.message.clone())
        }
        other => other.to_string(),
    }
}

/// The first of several invalid fields, in a fixed order. The API server lists the entries of a map in a random order. A condition
/// that quoted its list would change with each retry, and would be cut off before its next step.
fn describe_invalid_fields(status: &Status) -> Option<String> {
    let causes = &status.details.as_ref().filter(|details| status.code == 422 && details.causes.len() > 1)?.causes;
    let (subject, _) = status.message.split_once(": ")?;
    let mut problems: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
    problems.sort_unstable();
    let quoted: Vec<String> =
        problems.iter().take(MAX_CAUSES).map(|text| format!("{text:.MAX_CAUSE_LENGTH$}")).collect();
    Some(format!("{subject}: {} ({} problems in all)", quoted.join(", "), problems.len()))
}

impl CallError {
    /// Whether another writer has created or changed the object since it was read.
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// HTTP status code, if the API server responded.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Api { source, .. } => match source.as_ref() {
                kube::Error::Api(status) => Some(status.code),
                _ => None,
            },
            Self::Timeout { .. } => None,
        }
    }
}

/// Runs a call with a timeout.
///
/// # Errors
/// Returns [`CallError::Api`] if the call returns an error, and [`CallError::Timeout`] if it does not complete in time.
pub async fn with_timeout<T>(
    what: impl Into<String>,
    call: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(source)) => Err(CallError::Api { what: what.into(), source: Box::new(source) }),
        Err(_) => Err(CallError::Timeout { what: what.into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_answer_of_the_api_server_appears_as_its_message_only() {
        let status = Status::failure("persistentvolumeclaims is forbidden: exceeded quota", "Forbidden").with_code(403);
        let refused = async { Err::<(), _>(kube::Error::Api(Box::new(status))) };
        let error = with_timeout("create PersistentVolumeClaim data-c-0", refused).await.unwrap_err();
        assert_eq!(error.code(), Some(403));
        let expected = "create PersistentVolumeClaim data-c-0: persistentvolumeclaims is forbidden: exceeded quota";
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn the_order_of_invalid_fields_does_not_change_the_message() {
        let message = |labels: [&str; 4]| {
            let causes = labels.map(|label| serde_json::json!({"field": "labels", "message": label.repeat(900)}));
            let message = format!("Secret \"a\" is invalid: {labels:?}");
            let status = serde_json::json!({"code": 422, "message": message, "details": {"causes": causes}});
            describe(&kube::Error::Api(Box::new(serde_json::from_value(status).unwrap())))
        };
        let first = message(["a", "b", "c", "d"]);
        assert_eq!(first, message(["d", "c", "a", "b"]));
        assert!(first.starts_with("Secret \"a\" is invalid: labels: aaa") && first.len() < 1300, "{first}");
    }
}
