// SPDX-License-Identifier: Apache-2.0
//! Classifies the errors of stores and of `object_store`, and describes them without credentials.
use std::cmp::Reverse;
use std::error::Error;

use object_store::client::HttpRequest;
use odradek_http::StatusCode;
use odradek_objects::{StoreErrorKind, StoreFailure};
use percent_encoding::percent_decode_str;

/// Enough for the message in which AWS names the role, the action and the resource of a denied request.
const MAX_QUOTED_CHARS: usize = 500;
/// A word of this length in `Authorization` may be a key id, a signature or a token. AWS has no shorter key ids.
const MIN_TOKEN_BYTES: usize = 16;
/// The fields of queries and forms that contain credentials.
const SECRET_FIELDS: [&str; 5] = ["sig", "WebIdentityToken", "client_assertion", "client_secret", "refresh_token"];

/// The codes with which a store reports a missing object in an existing bucket.
pub(crate) const MISSING_OBJECT_CODES: [&str; 2] = ["NoSuchKey", "BlobNotFound"];

/// The texts that no message may contain.
#[derive(Clone)]
pub(crate) struct Secrets(pub(crate) Vec<String>);

impl Secrets {
    /// Adds the credentials of a request. With workload identity, only the request shows them.
    pub(crate) fn with_request(&self, request: &HttpRequest) -> Self {
        let mut secrets = self.0.clone();
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let words = header("authorization").unwrap_or_default().split([' ', ',', '=', '/', ':']);
        secrets.extend(words.filter(|word| word.len() >= MIN_TOKEN_BYTES).map(str::to_owned));
        secrets.extend(header("x-amz-security-token").map(str::to_owned));
        let form = request.body().as_bytes().and_then(|body| str::from_utf8(body).ok());
        let fields = request.uri().query().into_iter().chain(form).flat_map(|fields| fields.split('&'));
        for (name, value) in fields.filter_map(|field| field.split_once('=')) {
            if SECRET_FIELDS.contains(&name) {
                secrets.extend([value.to_owned(), percent_decode_str(value).decode_utf8_lossy().into_owned()]);
            }
        }
        Self(secrets)
    }

    /// Makes untrusted text fit for a log or a status. Keeps only the first line, since Azure appends the time and a
    /// request id, which would change a status with every attempt.
    pub(crate) fn redact(&self, text: &str) -> String {
        let mut secrets: Vec<&str> = self.0.iter().map(String::as_str).filter(|secret| !secret.is_empty()).collect();
        // One secret may be a part of another.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        let text = secrets.into_iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
        text.trim().chars().take_while(|character| !character.is_control()).take(MAX_QUOTED_CHARS).collect()
    }
}

/// The raw text of the first XML element with this name.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(format!("<{name}>").as_str())?.1.split_once('<')?.0)
}

/// The beginning of a string in the JSON of an OAuth error, up to its first escape sequence.
fn json_field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let value = json.split_once(format!("\"{name}\":").as_str())?.1;
    value.trim_start().strip_prefix('"')?.split(['"', '\\']).next()
}

fn unescape(xml: &str) -> String {
    let entities = [
        ("&#39;", "'"),
        ("&apos;", "'"),
        ("&#34;", "\""),
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    entities.into_iter().fold(xml.to_owned(), |text, (entity, character)| text.replace(entity, character))
}

/// Describes an error response by its code and message. The other parts of the body repeat the request, with its credentials.
///
/// A status alone proves nothing about an object, since it may come from a proxy or from the wrong server.
pub(crate) fn of_response(server: &str, status: StatusCode, body: &str, secrets: &Secrets) -> StoreFailure {
    use StoreErrorKind::{Denied, InvalidConfig, NotFound, TooShort, Unavailable};
    let code = element(body, "Code").or_else(|| json_field(body, "error"));
    let message = element(body, "Message").or_else(|| json_field(body, "error_description"));
    let (kind, advice) = match (status.as_u16(), code.unwrap_or_default()) {
        (404, code) if MISSING_OBJECT_CODES.contains(&code) => (NotFound, ""),
        (416, "InvalidRange") => (TooShort, ""),
        (_, "NoSuchBucket" | "ContainerNotFound") => (InvalidConfig, "; create the bucket, or correct the URL"),
        (400 | 403 | 404, code) if code.starts_with("KMS.") && code != "KMS.ThrottlingException" => {
            (InvalidConfig, "; check that the KMS key exists in the bucket's region, and is enabled")
        }
        // The codes of Alibaba, Tencent and Huawei, which come with the status 403.
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "VirtualHostDomainRequired") => {
            (InvalidConfig, "; set the addressing style to virtual-hosted")
        }
        (413, _) | (_, "EntityTooLarge") => {
            (InvalidConfig, "; let the store and any proxy accept larger requests, or lower remote.log.object.bytes")
        }
        (401 | 403 | 407, _)
        | (
            _,
            "AccessDenied"
            | "AuthorizationPermissionMismatch"
            | "ExpiredToken"
            | "InvalidToken"
            | "InvalidIdentityToken",
        ) => (Denied, "; check the credentials and their permissions"),
        (408 | 409 | 429, _)
        | (
            _,
            "RequestTimeout"
            | "IncompleteBody"
            | "BadDigest"
            | "XAmzContentChecksumMismatch"
            | "XAmzContentSHA256Mismatch",
        ) => (Unavailable, ""),
        (300..=499, _) => (InvalidConfig, "; check the endpoint, the region and any proxy"),
        (501, _) => (InvalidConfig, "; the store does not implement this request"),
        _ => (Unavailable, ""),
    };
    let mut parts = vec![format!("{server} responded with status {}", status.as_u16())];
    parts.extend(code.into_iter().chain(message).map(|text| secrets.redact(&unescape(text))));
    let reason = format!("{}{advice}", parts.join(": ").trim_end_matches('.'));
    StoreFailure { kind, reason, status: Some(status.as_u16()) }
}

/// Whether a failure from [`of_response`] has a status with which servers reject an unknown header or operation.
pub(crate) fn may_be_unsupported(failure: &StoreFailure) -> bool {
    failure.kind == StoreErrorKind::InvalidConfig && matches!(failure.status, Some(400 | 405 | 501))
}

/// Whether a failure from [`of_response`] has a status with which servers reject the creation of an existing object. Azure
/// uses 409, which S3 sends if another write of the key is in progress.
pub(crate) fn may_exist(failure: &StoreFailure) -> bool {
    matches!(failure.status, Some(304 | 409 | 412))
}

/// Finds the transport's failure within an error of `object_store`. The library's own errors get the kind `otherwise`.
pub(crate) fn of_library(error: &object_store::Error, otherwise: StoreErrorKind, secrets: &Secrets) -> StoreFailure {
    let outermost: &(dyn Error + 'static) = error;
    for cause in std::iter::successors(Some(outermost), |&cause| cause.source()) {
        if let Some(failure) = cause.downcast_ref::<StoreFailure>() {
            return failure.clone();
        }
    }
    let text = secrets.redact(&error.to_string());
    if matches!(error, object_store::Error::InvalidPath { .. }) {
        return otherwise.because(format!("{text}; remove that object from the bucket"));
    }
    // A parser may quote a key file or a token, and a URL may have a signature in its query.
    otherwise.because(text.split(['"', '?', '<']).next().unwrap_or_default().trim_end())
}

#[cfg(test)]
mod tests {
    use odradek_http::Request;

    use super::*;

    #[test]
    fn the_temporary_credentials_of_a_request_are_redacted() {
        let request: HttpRequest = Request::post("https://a.example/?prefix=public&WebIdentityToken=one%2Btwo")
            .header("authorization", "AWS4-HMAC-SHA256 Credential=ASIA0123456789012345/20270101/eu/s3/aws4_request")
            .header("x-amz-security-token", "session/token")
            .body("scope=all&client_assertion=three".to_owned().into())
            .unwrap();
        let text = "public one%2Btwo one+two ASIA0123456789012345 session/token three\nTime: now";
        assert_eq!(Secrets(Vec::new()).with_request(&request).redact(text), "public *** *** *** *** ***");
    }

    #[test]
    fn only_the_status_of_a_response_suggests_an_unsupported_request() {
        let body = "<Error><Message>the upstream server responded with status 400</Message></Error>";
        let suggests = |status: StatusCode| may_be_unsupported(&of_response("s3", status, body, &Secrets(Vec::new())));
        assert!(suggests(StatusCode::NOT_IMPLEMENTED));
        assert!(!suggests(StatusCode::NOT_FOUND));
    }
}
