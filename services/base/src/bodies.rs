// SPDX-License-Identifier: Apache-2.0
//! Limits the memory that request and response bodies can occupy.
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, BodyDataStream, HttpBody as _, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use tokio::time::{Instant, timeout, timeout_at};

use crate::limits::{Limit, LimitKey, Peer};
use crate::refusal::Refusal;

/// Size of the head of a request, and of the buffers of a connection: a URL of 8 KiB, a token, and the cookies of all
/// other programs on localhost.
pub const MAX_HEAD: usize = 64 << 10;
/// A larger response counts in the limit of [`count_response`]. Each connection can hold a smaller one.
pub const LARGE_RESPONSE: usize = 128 << 10;
/// Time for the body of a request: 4 MiB at about 1 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a streamed body may pause. A peer that has disappeared holds its connection for this time.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(5);

/// The state of [`read_body`].
#[derive(Clone, Debug)]
pub struct BodyLimit {
    /// Size of one body. A body of unknown length counts with this size.
    pub max_bytes: usize,
    /// Size of all bodies above [`MAX_HEAD`], until their handlers return. At least twice `max_bytes`.
    pub limit: Arc<Limit>,
}

/// A layer that reads the body of a request within its limits of size and time. It belongs inside of the login.
///
/// # Errors
/// Rejects the request if its body is too large, is incomplete or arrives too slowly, or if no memory for it becomes
/// free in time.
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
    let size = body.size_hint().upper().unwrap_or(max_bytes as u64);
    if size > max_bytes as u64 {
        return Err(too_large(max_bytes));
    }
    let is_large = size > MAX_HEAD as u64;
    let _permit =
        if is_large { Some(limit.acquire(&peer.limit_key(), size as usize, BODY_TIMEOUT).await?) } else { None };
    let body = timeout(BODY_TIMEOUT, to_bytes(body, max_bytes)).await.map_err(|_| too_slow(BODY_TIMEOUT))?;
    Ok(next.run(Request::from_parts(head, Body::from(body.map_err(|_| too_large(max_bytes))?))).await)
}

fn too_large(max_bytes: usize) -> Refusal {
    let detail = format!("the request is incomplete, or larger than {} KiB", max_bytes >> 10);
    Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
}

fn too_slow(limit: Duration) -> Refusal {
    let detail = format!("the request did not arrive within {} s; send it again", limit.as_secs());
    Refusal::new(StatusCode::REQUEST_TIMEOUT, detail)
}

/// The body of a request while it arrives.
#[derive(Debug)]
pub struct BodyStream {
    length: Option<u64>,
    chunks: BodyDataStream,
    /// For the next chunk, from the first attempt to read it.
    deadline: Option<Instant>,
}

impl BodyStream {
    /// Reads nothing yet.
    pub fn new(body: Body) -> Self {
        Self { length: body.size_hint().exact(), chunks: body.into_data_stream(), deadline: None }
    }

    /// The next part, or `None` at the regular end. It is a slice of the connection's buffer of [`MAX_HEAD`], and counts in
    /// no limit. Cancel safe.
    ///
    /// # Errors
    /// Fails if the client stays silent for too long, or if the body is incomplete or malformed.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + SILENCE_TIMEOUT);
        let chunk = self.next_until(deadline, SILENCE_TIMEOUT).await;
        self.deadline = None;
        chunk
    }

    async fn next_until(&mut self, deadline: Instant, allowed: Duration) -> Result<Option<Bytes>, Refusal> {
        let chunk = timeout_at(deadline, self.chunks.next()).await.map_err(|_| too_slow(allowed))?;
        chunk.transpose().map_err(|_| Refusal::new(StatusCode::BAD_REQUEST, "the body is incomplete or malformed"))
    }

    /// The whole body, which counts in `limit` until its last slice is dropped. Waits at most `wait` for the memory.
    ///
    /// # Errors
    /// Fails if the body exceeds `max_bytes`, is incomplete or arrives too slowly, or if no memory for it becomes free
    /// within `wait`.
    pub async fn read_all(
        mut self,
        max_bytes: usize,
        limit: &Limit,
        limit_key: &LimitKey,
        wait: Duration,
    ) -> Result<Bytes, Refusal> {
        let size = match self.length {
            Some(0) => return Ok(Bytes::new()),
            Some(length) if length > max_bytes as u64 => return Err(too_large(max_bytes)),
            Some(length) => length as usize,
            // Most bodies without a length are small too.
            None => MAX_HEAD.min(max_bytes),
        };
        let mut permit = limit.acquire(limit_key, size, wait).await?;
        let (mut body, deadline) = (Vec::with_capacity(size), Instant::now() + BODY_TIMEOUT);
        while let Some(chunk) = self.next_until(deadline, BODY_TIMEOUT).await? {
            let needed = body.len() + chunk.len();
            if needed > max_bytes {
                return Err(too_large(max_bytes));
            }
            // In one step: bodies that grow in turns would wait for each other.
            if needed > permit.amount() {
                permit.merge(limit.acquire(limit_key, max_bytes - size, wait).await?);
                body.reserve_exact(max_bytes - body.len());
            }
            body.extend_from_slice(&chunk);
        }
        body.shrink_to_fit();
        permit.shrink_to(body.len());
        Ok(permit.attach(body.into()))
    }
}

/// Bounds the memory that peers occupy by not reading: a large response counts in `limit` until it is sent. Does not wait.
/// Streams do not count; they need buffers with bounds of their own.
///
/// # Errors
/// Fails with 429 if a large response does not fit into `limit`, and with 500 if its body cannot be read.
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
    Ok(Response::from_parts(head, Body::from(permit.attach(bytes))))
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
        assert!(respond(&other, LARGE_RESPONSE + 1).await.is_ok());
        assert!(respond(&slow, LARGE_RESPONSE).await.is_ok());
        assert_eq!(to_bytes(waiting.into_body(), usize::MAX).await.unwrap().len(), 2 * LARGE_RESPONSE);
        assert!(respond(&slow, 2 * LARGE_RESPONSE).await.is_ok());
    }
}
