// SPDX-License-Identifier: Apache-2.0
//! Answers `POST /token` on a listener for ServiceAccounts, by returning the token that the client has posted.
//!
//! librdkafka has no setting that sends a token from a file. It can only post the file to a token endpoint (the grant
//! `jwt-bearer` of RFC 7523; KIP-1139), and send what it gets back. So this endpoint verifies nothing and grants nothing: the
//! login that follows does.
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use odradek_http_server::{HeadLimits, serve_connection};
use tokio::io::AsyncBufReadExt as _;
use tokio::time::timeout;

use crate::CloseReason;
use crate::transport::TlsStream;

/// Time for a client's first byte, and then for its whole request. A login has as long.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of the head and of the body. A token of Kubernetes has about 1.2 KB, and a TLS handshake may need more memory than
/// both together.
const MAX_BYTES: usize = 8 * 1024;

const INVALID_REQUEST: &str = r#"{"error":"invalid_request","error_description":"this is a Kafka listener; over HTTP it only answers POST /token with the grant jwt-bearer and a ServiceAccount token as the assertion"}"#;

/// Returns the stream if its client speaks Kafka's protocol. Otherwise answers one HTTP request, and returns why the connection has
/// ended.
pub(super) async fn answer_if_http(mut stream: Box<TlsStream>) -> Result<Box<TlsStream>, CloseReason> {
    // As the size of a frame, these bytes would mean more than a gigabyte.
    match timeout(TIMEOUT, stream.fill_buf()).await {
        Ok(Ok([b'P', ..])) => {}
        // The code for connections handles their ends and errors.
        Ok(_) => return Ok(stream),
        Err(_) => return Err(CloseReason::NotAuthenticated),
    }
    let limits = HeadLimits { timeout: TIMEOUT, max_bytes: MAX_BYTES };
    let service = service_fn(|request| async { Ok::<_, Infallible>(respond(request).await) });
    match timeout(TIMEOUT, Box::pin(serve_connection(stream, limits, service))).await {
        Ok(_) => Err(CloseReason::Client),
        Err(_) => Err(CloseReason::NotAuthenticated),
    }
}

async fn respond(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let is_for_token = request.method() == Method::POST && request.uri().path() == "/token";
    let form = Limited::new(request.into_body(), MAX_BYTES).collect().await.map(Collected::to_bytes);
    let (status, body) = match form.ok().filter(|_| is_for_token).and_then(|form| token_response(&form)) {
        Some(body) => (StatusCode::OK, body.into()),
        None => (StatusCode::BAD_REQUEST, Bytes::from_static(INVALID_REQUEST.as_bytes())),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    for (name, value) in [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store"), (CONNECTION, "close")] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The response to a form (RFC 6749, section 5.1). `None` unless the form has the grant `jwt-bearer`, and an assertion that
/// consists of the characters of a JWT.
pub fn token_response(form: &[u8]) -> Option<String> {
    let value = |name: &str| form_urlencoded::parse(form).find(|(given, _)| given == name).map(|(_, value)| value);
    let (grant, assertion) = (value("grant_type")?, value("assertion")?);
    let token = assertion.trim();
    let is_token =
        !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    (grant == "urn:ietf:params:oauth:grant-type:jwt-bearer" && is_token)
        .then(|| format!(r#"{{"access_token":"{token}","token_type":"Bearer"}}"#))
}
