// SPDX-License-Identifier: Apache-2.0
//! Streams records as server-sent events (HTML, section 9.2).
//!
//! An event id never points beyond the records that were sent before it, so a stream can resume from any id without a
//! gap. The next records are fetched only after the socket has accepted the previous ones.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::stream::unfold;
use odradek_admin::position;
use odradek_admin::records::Lookup;
use odradek_client::{ConsumedRecord, Isolation, Position, Skipped};
use odradek_model::{TopicName, TopicPartition};
use odradek_service::{Operation, Permit};
use odradek_wire::via;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep};

use super::by_offset::missing;
use super::event_id::{EventId, MAX_PARTITIONS, fingerprint};
use super::selection::{Selected, Selection, parse_position, resolve, resolve_one};
use crate::call::{self, Call, Outcome};
use crate::error::{Api, ApiError};
use crate::fetch::{self, Encoder, MAX_FETCH_BYTES, Next, Page, Reader};
use crate::limits::Budget;
use crate::routes::Table;

const MEDIA_TYPE: &str = "text/event-stream";
const LAST_EVENT_ID: &str = "last-event-id";
/// Makes `EventSource` connect again after a second.
const RETRY: &str = "retry: 1000\n";
/// With more partitions an id would be larger than a usual record, so only `position` events have one.
const MAX_PARTITIONS_WITH_IDS: usize = 32;
/// Time between two `position` events, and between two checks for new partitions.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// Silence until a comment, which keeps load balancers from closing the connection.
const COMMENT_INTERVAL: Duration = Duration::from_secs(15);
/// How long a stream waits for brokers, schemas or memory. Then it ends, so that the caller can try another replica.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after such a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Size of a chunk. If all streams are stalled, their chunks take half of [`Budget::Fetched`].
const CHUNK_BYTES: usize = 16 << 10;
/// Further bytes for the streams of an account that catch up: three eighths of its budget. With small chunks they would
/// fetch a large batch many times.
const CATCH_UP_BYTES: usize = 12 << 20;
/// A chunk gets this part of the free ones, so that stalled streams slow the others down only gradually.
const CATCH_UP_DIVISOR: usize = 16;
/// Memory of a stream for each partition: its offset in two ids, in a map and in a set.
const PARTITION_BYTES: usize = 128;

pub(super) fn routes(table: &mut Table) {
    let operation = Operation::get("/api/v1/topics/{topic}/events", "streamEvents", "Streams committed records.")
        .description(
            "An event without a name is a record. The first event is `position`, which contains only an id. `skipped` \
             lists offsets that cannot be read, `reset` is sent after the topic was recreated, and `problem` ends the \
             stream.",
        )
        .query::<EventsQuery>()
        .header("Last-Event-ID", "Resumes after the event with this id, on any replica. Overrides the query.")
        .responds_bytes(200, &[MEDIA_TYPE]);
    table.add(operation, |call| Box::pin(stream_events(call)));
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct EventsQuery {
    /// `end` (the default), `beginning`, an offset, `-N` before the end, a time, or a duration such as `15m`.
    from: Option<String>,
    /// Filter terms that a record must all match, such as `key=alice value.total>100`.
    filter: Option<String>,
    /// Reads only this partition.
    #[schemars(range(min = 0))]
    partition: Option<i32>,
    /// Same as the header `Last-Event-ID`, which a web page cannot set on a new `EventSource`. Overrides `from`.
    last_event_id: Option<String>,
}

/// A caller that accepts an event stream. Browsers give up on any status but 200.
pub(crate) struct EventSource {
    last: Option<EventId>,
}

impl EventSource {
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let (path, header) = (request.uri().path(), |name: &str| request.headers().get(name)?.to_str().ok());
        let is_stream = path.ends_with("/events") && Api::of_path(path) == Api::Own;
        (is_stream && header("accept")?.contains(MEDIA_TYPE))
            .then(|| Self { last: header(LAST_EVENT_ID).and_then(EventId::parse) })
    }

    /// The response instead of an error that may pass. A topic that is missing when a stream continues may be about to
    /// be recreated.
    pub(crate) fn retry(&self, error: &ApiError) -> Option<Response> {
        let is_deleted = error.status == StatusCode::NOT_FOUND && self.last.is_some();
        let problem = event("problem", self.last.as_ref(), &error.to_json(Api::Own));
        (error.is_retriable() || error.status.is_server_error() || is_deleted)
            .then(|| respond(format!("{RETRY}{problem}").into()))
    }
}

fn respond(body: Body) -> Response {
    let mut response = call::respond(StatusCode::OK, MEDIA_TYPE, body);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    // Otherwise nginx holds events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn event(name: &str, id: Option<&EventId>, data: &Value) -> String {
    format!("event: {name}\ndata: {data}\n{}\n", id.map_or_default(|id| format!("id: {id}\n")))
}

async fn stream_events(call: Call) -> Outcome {
    let stream = Box::new(Stream::open(Arc::new(call)).await?);
    // The server polls the body after the handler has returned.
    let source = via::current();
    let chunks = unfold(stream, move |mut stream| {
        via::scope(source.clone(), async move { Some((Ok::<_, Infallible>(stream.next().await?), stream)) })
    });
    Ok(respond(Body::from_stream(chunks)))
}

/// Has [`CATCH_UP_BYTES`] permits.
struct LargeChunks(Arc<Semaphore>);

impl Default for LargeChunks {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(CATCH_UP_BYTES)))
    }
}

/// Events on their way to the socket.
struct Chunk {
    bytes: Bytes,
    _large: Option<OwnedSemaphorePermit>,
    _sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

struct Stream {
    call: Arc<Call>,
    topic: TopicName,
    /// `None` for all partitions, also future ones.
    partition: Option<i32>,
    selection: Selection,
    reader: Reader,
    /// Behind all records that were sent or excluded.
    position: EventId,
    /// Since when the caller's last id differs from `position`.
    moved: Option<Instant>,
    /// Named events that precede the next records.
    notices: String,
    /// Closes when the last records have left the process.
    unsent: Option<oneshot::Receiver<()>>,
    /// Since when each attempt to read has failed.
    failing: Option<Instant>,
    has_ended: bool,
    /// Counts [`PARTITION_BYTES`].
    memory: Permit,
    _permit: Permit,
}

impl Stream {
    async fn open(call: Arc<Call>) -> Result<Self, ApiError> {
        let (topic, EventsQuery { from, filter, partition, last_event_id }) = (call.topic()?, call.query()?);
        let from = parse_position(from.as_deref(), Position::End)?;
        let last =
            [call.header(LAST_EVENT_ID), last_event_id.as_deref()].into_iter().flatten().find(|id| !id.is_empty());
        let last = last.map(|text| parse_id(text, partition)).transpose()?;
        let permit = call.account.try_acquire(Budget::Streams, 1)?;
        let selection = Selection::new(&call, &topic, filter).await?;
        let layout = fetch::current_layout(&call.caller, &topic).await?;
        let mut partitions: BTreeSet<TopicPartition> = layout.partitions();
        partitions.retain(|one| partition.is_none_or(|only| only == one.partition));
        let first = partition.unwrap_or(0);
        if partitions.is_empty() {
            return Err(missing(&call, &TopicPartition { topic, partition: first }).await);
        }
        let position = if let Some(last) = last {
            last
        } else {
            let offsets = resolve(&call, &partitions, from).await?;
            position::check_offset(from, offsets.values()).map_err(ApiError::bad_request)?;
            EventId { topic: fingerprint(layout.id), first, offsets: offsets.into_values().collect() }
        };
        let mut stream = Self {
            reader: Reader::for_stream(),
            memory: call.account.try_acquire(Budget::Fetched, PARTITION_BYTES)?,
            notices: RETRY.to_owned(),
            call,
            topic,
            partition,
            selection,
            position,
            moved: None,
            unsent: None,
            failing: None,
            has_ended: false,
            _permit: permit,
        };
        // A stream that breaks before its first record continues from here, and not from a later `end`.
        stream.announce("position", &json!({}));
        stream.follow_layout().await?;
        // Metadata and offsets need only Describe. A fetch finds a missing Read while the status can still say so.
        let one = stream.position.positions(&stream.topic).into_iter().take(1).collect();
        match Reader::new(Isolation::ReadCommitted).next(&stream.call, &one, 1, Instant::now()).await {
            Err(error) if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(error),
            _ => Ok(stream),
        }
    }

    fn announce(&mut self, name: &str, data: &Value) {
        self.notices += &event(name, Some(&self.position), data);
        self.moved = None;
    }

    fn end(&mut self, error: Option<ApiError>) {
        self.has_ended = true;
        match error {
            Some(error) => self.announce("problem", &error.to_json(Api::Own)),
            None => self.announce("position", &json!({})),
        }
    }

    /// The next chunk of the response.
    async fn next(&mut self) -> Option<Bytes> {
        let (call, begun) = (Arc::clone(&self.call), Instant::now());
        loop {
            if self.moved.is_some_and(|moved| moved.elapsed() >= POSITION_INTERVAL) {
                self.announce("position", &json!({}));
            }
            if !self.notices.is_empty() {
                return Some(std::mem::take(&mut self.notices).into());
            }
            if self.has_ended {
                return None;
            }
            if begun.elapsed() >= COMMENT_INTERVAL {
                return Some(Bytes::from_static(b":\n\n"));
            }
            let outcome = tokio::select! {
                biased;
                () = call.interrupted() => {
                    self.end(call.caller.has_ended().then(|| call.session_ended()));
                    continue;
                }
                outcome = self.read() => outcome,
            };
            let failing = self.failing.take().unwrap_or_else(Instant::now);
            match outcome {
                Ok(Some(records)) => return Some(records),
                Ok(None) => {}
                Err(error) if error.is_retriable() && failing.elapsed() < FAILURE_TIMEOUT => {
                    self.failing = Some(failing);
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => self.end(Some(error)),
            }
        }
    }

    /// Reads a recreated topic and new partitions from offset 0.
    async fn follow_layout(&mut self) -> Result<(), ApiError> {
        let layout = fetch::layout(&self.call.caller, &self.topic).await?;
        let count = if self.partition.is_some() { 1 } else { layout.partition_count.max(1) as usize };
        if count > MAX_PARTITIONS {
            let message = format!("a stream reads at most {MAX_PARTITIONS} partitions; choose one with `partition`");
            return Err(ApiError::bad_request(message));
        }
        if let Some(more @ 1..) = (count * PARTITION_BYTES).checked_sub(self.memory.amount()) {
            self.memory.merge(self.call.account.try_acquire(Budget::Fetched, more)?);
        }
        if self.position.topic != fingerprint(layout.id) {
            (self.position.topic, self.position.offsets) = (fingerprint(layout.id), vec![0; count]);
            self.announce("reset", &json!({}));
        }
        self.reader.expect_id(&self.topic, layout.id);
        self.position.offsets.resize(count.max(self.position.offsets.len()), 0);
        Ok(())
    }

    /// Returns the events of the next records, if there are any within [`POSITION_INTERVAL`]. Cancel safe.
    async fn read(&mut self) -> Result<Option<Bytes>, ApiError> {
        if let Some(unsent) = &mut self.unsent {
            let _ = unsent.await;
            self.unsent = None;
        }
        self.follow_layout().await?;
        if !self.notices.is_empty() {
            return Ok(None);
        }
        let (call, positions) = (Arc::clone(&self.call), self.position.positions(&self.topic));
        let free = Arc::clone(&call.account.part::<LargeChunks>().0);
        let share = || free.available_permits() / CATCH_UP_DIVISOR;
        let fetch_bytes = if self.selection.has_filter() { MAX_FETCH_BYTES } else { CHUNK_BYTES + share() };
        let deadline = self.moved.unwrap_or_else(Instant::now) + POSITION_INTERVAL;
        let batches = match self.reader.next(&call, &positions, fetch_bytes, deadline).await? {
            Next::Records(batches) => batches,
            Next::Empty | Next::Recreated => return Ok(None),
            Next::OutOfRange(partition) => {
                return self.enter_range(positions[&partition], partition).await.map(|()| None);
            }
            Next::Deleted(topic) => {
                let partition = self.position.first + positions.len() as i32 - 1;
                return Err(missing(&call, &TopicPartition { topic, partition }).await);
            }
        };
        let large = Arc::clone(&free).try_acquire_many_owned(share() as u32).ok();
        let chunk_bytes = CHUNK_BYTES + large.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let id = (positions.len() <= MAX_PARTITIONS_WITH_IDS).then(|| self.position.clone());
        let (has_ids, encoder) = (id.is_some(), Box::new(RecordEvents { selection: self.selection.clone(), id }));
        let page = Page::new(&call, Budget::Fetched, encoder, chunk_bytes).skipping_large_batches();
        let mut page = page.fill(&call, batches).await?;
        let mut passed = 0;
        for (partition, offset) in &page.next {
            self.position.set(partition, *offset);
            passed += offset - positions[partition];
        }
        if !has_ids || passed != page.count as i64 {
            self.moved.get_or_insert_with(Instant::now);
        }
        if let Some(skipped) = page.skipped.take() {
            self.skip(&skipped, "the batch is too large for the proxy; read it with `odradek consume`");
        }
        if page.count == 0 {
            return Ok(None);
        }
        let ((sent, unsent), bytes) = (oneshot::channel(), page.finish("", ""));
        let large = large.and_then(|mut large| large.split(bytes.len().min(chunk_bytes).saturating_sub(CHUNK_BYTES)));
        self.unsent = Some(unsent);
        Ok(Some(Bytes::from_owner(Chunk { bytes, _large: large, _sent: sent })))
    }

    async fn enter_range(&mut self, from: i64, partition: TopicPartition) -> Result<(), ApiError> {
        let to = resolve_one(&self.call, &partition, Position::Offset(from)).await?;
        if to == from {
            return Err(ApiError::unavailable(format!("the leader of partition {partition} refuses offset {from}")));
        }
        let detail = if to > from { "the records were deleted" } else { "the partition was truncated" };
        self.skip(&Skipped { partition, from, to }, detail);
        Ok(())
    }

    fn skip(&mut self, Skipped { partition, from, to }: &Skipped, detail: &str) {
        self.position.set(partition, *to);
        self.announce("skipped", &json!({"partition": partition.partition, "from": from, "to": to, "detail": detail}));
    }
}

fn parse_id(text: &str, partition: Option<i32>) -> Result<EventId, ApiError> {
    let fits = |id: &EventId| id.first == partition.unwrap_or(0) && (partition.is_none() || id.offsets.len() == 1);
    let message = "the last event id is not from a stream of these partitions; send it unchanged, or use `from`";
    EventId::parse(text).filter(fits).ok_or_else(|| ApiError::bad_request(message))
}

/// Writes an event for each record. The id comes last, so that no parser takes it from an event that was cut off.
struct RecordEvents {
    selection: Selection,
    /// `None` if records get no id.
    id: Option<EventId>,
}

impl Encoder for RecordEvents {
    fn separator(&self) -> &'static str {
        ""
    }

    fn load_schemas(&mut self, _: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.selection.load_schemas(record)
    }

    fn encode(
        &mut self,
        partition: &TopicPartition,
        record: ConsumedRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let selected = self.selection.encode(partition, record, out)?;
        if let Some(id) = &mut self.id {
            id.set(partition, record.offset + 1);
        }
        match selected {
            Selected::Written => {
                out.splice(..0, *b"data: ");
                out.extend(self.id.as_ref().map_or_default(|id| format!("\nid: {id}")).as_bytes());
                out.extend(b"\n\n");
            }
            Selected::Excluded => {}
            // The event takes the place of the record, so that no earlier id points beyond it.
            Selected::Skipped(range) => out.extend(event("skipped", self.id.as_ref(), &json!(range)).as_bytes()),
        }
        Ok(())
    }
}
