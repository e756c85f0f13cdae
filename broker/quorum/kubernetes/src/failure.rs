// SPDX-License-Identifier: Apache-2.0
//! Classifies errors of the API server: whether a request may have been processed. Pure.

use std::time::Duration;

use kube::Error;
use kube::core::Status;

/// The outcome of a failed request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The Lease does not exist. Only if the API server itself says so, not a proxy.
    NotFound,
    /// The Lease has another resourceVersion, or exists already.
    Conflict,
    /// Not processed for throttling. With the requested wait, not yet bounded by
    /// [`RetryAfter`](crate::retry_after::RetryAfter).
    Throttled(Duration, String),
    /// Not sent: `Retry-After` of this length ends after the deadline of the request.
    RetryAfter(Duration),
    /// The resourceVersion of the watch is too old.
    Expired,
    /// Rejected: the request has no effect.
    Rejected(String),
    /// The request may have taken effect, or may still do so.
    Unknown(String),
}

/// Classifies the error of a request for the Lease `name`.
pub(crate) fn classify(error: &Error, name: &str) -> Failure {
    match error {
        Error::Api(status) => classify_status(status, name),
        Error::BuildRequest(_) | Error::Auth(_) | Error::HttpError(_) => Failure::Rejected(error_text(error)),
        // Also for a refused connection: kube returns the same error if a connection breaks after the request was sent.
        _ => Failure::Unknown(error_text(error)),
    }
}

/// Classifies an error response.
pub(crate) fn classify_status(status: &Status, name: &str) -> Failure {
    let text = || {
        let message: String = status.message.chars().take(300).collect();
        format!("{} {}: {message}", status.code, status.reason)
    };
    let about_lease = status.details.as_ref().is_some_and(|details| details.kind == "leases" && details.name == name);
    match status.code {
        // Without these details it comes from a proxy, or from an API server that does not serve Leases yet.
        404 if status.reason == "NotFound" && about_lease => Failure::NotFound,
        409 if status.reason == "Conflict" || status.reason == "AlreadyExists" => Failure::Conflict,
        410 => Failure::Expired,
        // A PUT without resourceVersion, which is to create the Lease, finds an existing one.
        422 if status
            .details
            .as_ref()
            .is_some_and(|details| details.causes.iter().any(|cause| cause.field == "metadata.resourceVersion")) =>
        {
            Failure::Conflict
        }
        429 => {
            let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
            Failure::Throttled(Duration::from_secs(u64::from(seconds)), text())
        }
        400 | 401 | 403 | 405 | 413 | 415 | 422 => Failure::Rejected(text()),
        _ => Failure::Unknown(text()),
    }
}

/// The error with its causes, which kube's texts omit, in bounded length.
fn error_text(error: &Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        let more = inner.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = inner.source();
    }
    text.chars().take(500).collect()
}

#[cfg(test)]
mod tests {
    use kube::core::response::{StatusCause, StatusDetails};

    use super::*;

    fn status(code: u16, reason: &str, details: Option<StatusDetails>) -> Status {
        Status { status: None, code, message: "m".into(), metadata: None, reason: reason.into(), details }
    }

    fn about(name: &str) -> StatusDetails {
        StatusDetails {
            name: name.into(),
            group: "coordination.k8s.io".into(),
            kind: "leases".into(),
            uid: String::new(),
            causes: Vec::new(),
            retry_after_seconds: 0,
        }
    }

    #[test]
    fn only_a_response_of_the_api_server_shows_that_a_lease_is_missing() {
        assert_eq!(classify_status(&status(404, "NotFound", Some(about("c"))), "c"), Failure::NotFound);
        let is_unknown = |status: &Status| matches!(classify_status(status, "c"), Failure::Unknown(_));
        assert!(is_unknown(&status(404, "NotFound", Some(about("other")))));
        assert!(is_unknown(&status(404, "NotFound", None)));
        assert!(is_unknown(&status(404, "Failed to parse error data", None)));
    }

    #[test]
    fn the_outcome_of_a_request_that_may_have_been_processed_is_unknown() {
        for code in [0, 408, 500, 502, 503, 504] {
            let failure = classify_status(&status(code, "", Some(about("c"))), "c");
            assert!(matches!(failure, Failure::Unknown(_)), "{code}: {failure:?}");
        }
        // A 409 without a reason comes from a proxy.
        assert!(matches!(classify_status(&status(409, "", None), "c"), Failure::Unknown(_)));
        for code in [400, 401, 403, 413, 422] {
            let failure = classify_status(&status(code, "", Some(about("c"))), "c");
            assert!(matches!(failure, Failure::Rejected(_)), "{code}: {failure:?}");
        }
    }

    #[test]
    fn conflicts_throttling_and_expired_watches_are_distinguished() {
        assert_eq!(classify_status(&status(409, "Conflict", None), "c"), Failure::Conflict);
        assert_eq!(classify_status(&status(409, "AlreadyExists", None), "c"), Failure::Conflict);
        assert_eq!(classify_status(&status(410, "Expired", None), "c"), Failure::Expired);
        let cause = StatusCause {
            reason: "FieldValueInvalid".into(),
            message: "must be specified for an update".into(),
            field: "metadata.resourceVersion".into(),
        };
        let details = StatusDetails { causes: vec![cause], ..about("c") };
        assert_eq!(classify_status(&status(422, "Invalid", Some(details)), "c"), Failure::Conflict);
        for seconds in [0, 7, u32::MAX] {
            let details = StatusDetails { retry_after_seconds: seconds, ..about("c") };
            let Failure::Throttled(wait, _) = classify_status(&status(429, "", Some(details)), "c") else { panic!() };
            assert_eq!(wait, Duration::from_secs(u64::from(seconds)));
        }
    }
}
