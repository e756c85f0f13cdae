// SPDX-License-Identifier: Apache-2.0
//! Streaming writes in API v3. The request body is a sequence of concatenated records, and the response returns one
//! line per record, in order, while the request is still being sent.
//!
//! A separate task reads the records and sends them to the producer, and the response awaits their results. If the
//! stream cannot continue, its last line reports the error for the next record, and no later record is written.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use bytes::{Buf as _, Bytes};
use odradek_client::Delivery;
use odradek_service::{BodyStream, Permit};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::prepared::{is_gzip, scan};
use super::request::Target;
use super::results::{RESULT_BYTES, await_results, nothing_written, record_error};
use super::v3::{describe, json_target, prepare_record, produce_one, success};
use super::v3_parser::ObjectEnd;
use crate::call::{Call, Outcome, respond};
use crate::error::{ApiError, JSON};
use crate::formats::check_json;
use crate::limits::{Budget, MAX_BODY_BYTES};
use crate::permissions::Permission;

/// Records of a stream whose reply is not sent yet: 4 MiB of replies, and enough to fill the producer's batches.
const MAX_PENDING: usize = 4096;
/// The memory of a pending reply besides its texts: the place in the queue, and the channel with the result.
const PENDING_BYTES: usize = 512 + RESULT_BYTES;
/// How long the rest of a failed stream is discarded. Closing a socket with unread bytes resets it, and loses replies.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stream goes on after a stop. Many clients send a single record in chunks, and it must not fail.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the status waits for the end of the body. Some callers disconnect when they have it, which discards the unread
/// part; others send nothing before it.
const STATUS_DELAY: Duration = Duration::from_millis(500);

struct Pending {
    /// With the result of [`describe`].
    sent: Result<(Delivery, String), ApiError>,
    /// `None` for the error that ends the stream.
    permit: Option<Permit>,
}

/// A body with `Content-Length` and only one record is no stream, nor is a compressed one.
pub(super) async fn produce(mut call: Call) -> Outcome {
    let target = json_target(&call)?;
    if is_gzip(&call)? {
        call.read_body().await?;
        let body = std::mem::take(&mut call.body);
        return produce_one(&call, target, body).await;
    }
    let length = call.header("content-length").and_then(|text| text.parse::<u64>().ok());
    let mut input = Input::default();
    if call.header("transfer-encoding").is_none() && length.is_none_or(|length| length <= MAX_BODY_BYTES as u64) {
        call.read_body().await?;
        input.chunk = std::mem::take(&mut call.body);
        let body = input.chunk.clone();
        if !scan(&call, body.len(), move || has_several_records(&body)).await? {
            return produce_one(&call, target, input.chunk).await;
        }
    } else {
        input.rest = Some(call.take_stream());
    }
    Box::pin(start(Arc::new(call), target, input, length.is_some())).await
}

fn has_several_records(body: &[u8]) -> bool {
    let body = body.trim_ascii_start();
    ObjectEnd::default().find(body).is_some_and(|end| {
        body[end..].trim_ascii_start().starts_with(b"{") && body[0] == b'{' && check_json(&body[..end]).is_ok()
    })
}

async fn start(call: Arc<Call>, target: Target, mut input: Input, has_length: bool) -> Outcome {
    Permission::WriteTopic(target.topic.clone()).require(&call.caller).await?;
    let (stream_permit, cluster_id) = (call.account.try_acquire(Budget::Streams, 1)?, call.cluster_id().await?);
    // One record that is too large gets its status. And `100 Continue` is sent only before the response.
    let first = if has_length || call.header("expect").is_some() { input.next(&call).await? } else { None };
    let (replies, pending) = mpsc::channel(MAX_PENDING);
    let stream_permit = Arc::new(stream_permit);
    let writer = Writer { call: Arc::clone(&call), target, cluster_id, replies, _permit: Arc::clone(&stream_permit) };
    let _ = timeout(STATUS_DELAY, tokio::spawn(writer.run(input, first))).await;
    let lines = futures::stream::unfold((call, pending, stream_permit), |(call, mut pending, stream_permit)| async {
        let line = reply(&call, pending.recv().await?).await;
        Some((Ok::<_, Infallible>(line), (call, pending, stream_permit)))
    });
    Ok(respond(StatusCode::OK, JSON, Body::from_stream(lines)))
}

async fn reply(call: &Call, Pending { sent, permit }: Pending) -> Bytes {
    let result = async {
        let (delivery, description) = sent?;
        let result = await_results(call, delivery, &[None]).await.map_err(nothing_written)?.remove(0);
        Ok(success(None, &description, result.map_err(|failure| record_error(&failure, false))?))
    };
    let line = Bytes::from(result.await.unwrap_or_else(|error: ApiError| error.to_json(call.api).to_string()) + "\r\n");
    match permit {
        Some(permit) => permit.attach(line),
        None => line,
    }
}

struct Writer {
    call: Arc<Call>,
    target: Target,
    cluster_id: Arc<str>,
    replies: mpsc::Sender<Pending>,
    /// What has arrived is written also if the caller leaves, and the stream counts until then.
    _permit: Arc<Permit>,
}

impl Writer {
    async fn run(self, mut input: Input, first: Option<Bytes>) {
        let Err(mut error) = self.write_all(&mut input, first).await else { return };
        error.message += "; the stream ends here, and neither this record nor a later one was written";
        let _ = self.replies.send(Pending { sent: Err(error), permit: None }).await;
        drop(self);
        if let Some(mut rest) = input.rest {
            let _ = timeout(DRAIN_TIMEOUT, async { while let Ok(Some(_)) = rest.next().await {} }).await;
        }
    }

    async fn write_all(&self, input: &mut Input, mut first: Option<Bytes>) -> Result<(), ApiError> {
        let (call, topic) = (&*self.call, &self.target.topic);
        loop {
            let place = self.replies.reserve().await;
            let Some(text) = (if first.is_some() { first.take() } else { input.next(call).await? }) else { break };
            if call.caller.has_ended() {
                return Err(call.session_ended());
            }
            let target = Target { now: odradek_admin::position::now_ms(), ..self.target.clone() };
            let prepared = match prepare_record(call, target, text.clone()).await {
                Ok(prepared) => Ok((describe(&self.cluster_id, topic, &prepared, 0), prepared)),
                Err(_) if !text.starts_with(b"{") => return Err(ApiError::new(400, "expected a JSON object")),
                // After wrong syntax, the start of the next record is unknown.
                Err(error) => {
                    scan(call, text.len(), move || check_json(&text)).await?.map(|()| Err(nothing_written(error)))?
                }
            };
            let text_bytes =
                prepared.as_ref().map_or_else(|error| error.message.len(), |(description, _)| description.len());
            let permit = call.account.acquire(Budget::Responses, PENDING_BYTES + text_bytes).await?;
            let sent = prepared.map(|(description, prepared)| (prepared.send(call, topic), description));
            if let Ok(place) = place {
                place.send(Pending { sent, permit: Some(permit) });
            }
        }
        Ok(())
    }
}

/// The unread part of the request.
#[derive(Default)]
struct Input {
    chunk: Bytes,
    /// `None` at the end of the body.
    rest: Option<BodyStream>,
    /// Set when the proxy stops.
    deadline: Option<Instant>,
}

impl Input {
    /// The text of the next record. A record in several chunks counts in [`Budget::Bodies`].
    async fn next(&mut self, call: &Call) -> Result<Option<Bytes>, ApiError> {
        while self.chunk.trim_ascii_start().is_empty() {
            if !self.receive(call).await? {
                return Ok(None);
            }
        }
        self.chunk.advance(self.chunk.len() - self.chunk.trim_ascii_start().len());
        let mut object = ObjectEnd::default();
        let mut end = object.find(&self.chunk);
        if let Some(end) = end {
            return Ok(Some(self.chunk.split_to(end)));
        }
        let (mut text, mut permit) = (Vec::new(), call.account.try_acquire(Budget::Bodies, 0)?);
        loop {
            let piece = self.chunk.split_to(end.unwrap_or(self.chunk.len()));
            let length = text.len() + piece.len();
            if length > MAX_BODY_BYTES {
                return Err(ApiError::new(413, format!("the record has more than {} MiB", MAX_BODY_BYTES >> 20)));
            }
            if length > permit.amount() {
                permit.merge(call.account.acquire(Budget::Bodies, length.next_power_of_two() - permit.amount()).await?);
                text.reserve_exact(permit.amount() - text.len());
            }
            text.extend(piece.as_ref());
            drop(piece);
            // The parser reports a record that is cut off.
            if end.is_some() || !self.receive(call).await? {
                return Ok(Some(permit.attach(text.into())));
            }
            end = object.find(&self.chunk);
        }
    }

    /// Replaces the chunk. Returns false at the end of the body.
    async fn receive(&mut self, call: &Call) -> Result<bool, ApiError> {
        self.chunk = Bytes::new();
        let Some(rest) = &mut self.rest else { return Ok(false) };
        let chunk = tokio::select! {
            biased;
            () = call.caller.ended() => return Err(call.session_ended()),
            () = stopped(call, &mut self.deadline) => return Err(ApiError::unavailable("this proxy stops; retry")),
            chunk = rest.next() => chunk?,
        };
        match chunk {
            Some(chunk) => self.chunk = chunk,
            None => self.rest = None,
        }
        Ok(self.rest.is_some())
    }
}

/// Completes [`STOP_TIMEOUT`] after the stream has noticed the stop. Cancel safe.
async fn stopped(call: &Call, deadline: &mut Option<Instant>) {
    call.proxy.stopping.cancelled().await;
    sleep_until(*deadline.get_or_insert_with(|| Instant::now() + STOP_TIMEOUT)).await;
}
