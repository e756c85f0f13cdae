// SPDX-License-Identifier: Apache-2.0
//! Bounds the memory of the bodies of requests and responses.
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, HttpBody as _, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use tokio::time::timeout;

use crate::limits::{Limit, LimitKey, Peer, Permit};
use crate::refusal::Refusal;

/// Size of the head of a request, and of the buffers of a connection: a URL of 8 KiB, a token, and the cookies of all
/// other programs on localhost.
pub const MAX_HEAD: usize = 64 << 10;
/// A larger response counts in the limit of [`count_response`]. Each connection can hold a smaller one.
pub const LARGE_RESPONSE: usize = 128 << 10;
/// Time for the body of a request: 4 MiB at about 1 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of [`read_body`].
#[derive(Clone, Debug)]
pub struct BodyLimit {
    /// Size of one body. A body of unknown length counts with this size.
    pub max_bytes: usize,
    /// Size of all bodies above [`MAX_HEAD`], until their handlers return. At least twice `max_bytes`.
    pub limit: Arc<Limit>,
}

/// A layer that reads the body of a request within its limits of size and time. It belongs inside of the login.
pub async fn read_body(
    State(BodyLimit { max_bytes, limit }): State<BodyLimit>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Result<Response, Refusal> {
    if request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    let (head, body) = request.into_parts();
    let too_large = || {
        let detail = format!("the request is incomplete, or larger than {} KiB", max_bytes >> 10);
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    let size = body.size_hint().upper().unwrap_or(max_bytes as u64);
    if size > max_bytes as u64 {
        return Err(too_large());
    }
    let is_large = size > MAX_HEAD as u64;
    let _permit =
        if is_large { Some(limit.acquire(&peer.limit_key(), size as usize, BODY_TIMEOUT).await?) } else { None };
    let body = timeout(BODY_TIMEOUT, to_bytes(body, max_bytes)).await.map_err(|_| {
        let detail = format!("the request did not arrive within {} s; send it again", BODY_TIMEOUT.as_secs());
        Refusal::new(StatusCode::REQUEST_TIMEOUT, detail)
    })?;
    Ok(next.run(Request::from_parts(head, Body::from(body.map_err(|_| too_large())?))).await)
}

/// Bytes that count in a budget until they are sent.
struct Counted {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Bounds the memory that peers occupy by not reading: a large response counts in `limit` until it is sent. Does not wait.
/// Streams do not count; they need buffers with bounds of their own.
pub async fn count_response(limit: &Limit, limit_key: &LimitKey, response: Response) -> Result<Response, Refusal> {
    let size = response.body().size_hint().exact().unwrap_or(0);
    if size <= LARGE_RESPONSE as u64 {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let permit = limit.try_acquire(limit_key, size as usize)?;
    // A body with an exact size is in memory.
    let bytes = to_bytes(body, usize::MAX).await;
    let bytes = bytes.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    Ok(Response::from_parts(head, Body::from(Bytes::from_owner(Counted { bytes, _permit: permit }))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Size;

    #[tokio::test]
    async fn large_responses_count_until_they_are_sent() {
        let limit = Limit::new("console", "responses", Size::Bytes(4 * LARGE_RESPONSE));
        let [slow, other] = ["slow", "other"].map(|name| LimitKey::Account(name.into()));
        let respond = |limit_key, size| count_response(&limit, limit_key, Response::new(vec![0_u8; size].into()));
        let waiting = respond(&slow, 2 * LARGE_RESPONSE).await.unwrap();
        assert!(respond(&slow, 2 * LARGE_RESPONSE).await.is_err());
        assert!(respond(&other, 2 * LARGE_RESPONSE).await.is_ok());
        assert!(respond(&slow, LARGE_RESPONSE).await.is_ok());
        assert_eq!(to_bytes(waiting.into_body(), usize::MAX).await.unwrap().len(), 2 * LARGE_RESPONSE);
        assert!(respond(&slow, 2 * LARGE_RESPONSE).await.is_ok());
    }
}
