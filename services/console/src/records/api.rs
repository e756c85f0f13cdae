// SPDX-License-Identifier: Apache-2.0
//! Searches and tails as streams with one JSON object on each line.
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use odradek_admin::acl::Operation;
use odradek_admin::records::{Event, Progress, Query, Reader, Record, Scope};
use odradek_admin::topic_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::buffer::{Buffer, Overflow};
use super::selection::{Selection, require, rights_on, unread_parameter};
use super::worker::{self, Reads};
use crate::problem::{Problem, ProblemDocument};
use crate::session::Caller;
use crate::state::Console;

/// Default size of a preview.
const PREVIEW_BYTES: usize = 1024;
/// Largest preview. A line then has less than a third of the buffer, also if each byte is escaped in 6.
const MAX_PREVIEW_BYTES: usize = 16 << 10;
/// Default number of the newest records.
const NEWEST: u64 = 100;
/// Maximum number of the newest records. They are in memory until all partitions are read.
const MAX_NEWEST: u64 = 1000;
/// Maximum of that number times the size of a preview: [`NEWEST`] of the largest previews fit.
const MAX_NEWEST_PREVIEW_BYTES: usize = 2 << 20;
/// The memory for the newest records, as a multiple of their previews. Key, value and headers each have a preview, and
/// up to three times as many records are read.
const NEWEST_MEMORY_FACTOR: usize = 9;
/// Longest search. Other visitors may wait for its permit; the last line says how to continue.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(10);

/// How much to return.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub(super) struct Sizes {
    /// Maximum number of records. By default all matching records, or 100 when listing the newest ones. A list of the
    /// newest records is limited to 1,000, and to fewer if `preview` is above 2,048.
    limit: Option<u64>,
    /// Maximum bytes to return of each key, each value, and each record's headers. By default 1,024, at most 16,384.
    preview: Option<usize>,
}

/// A line of a stream. A complete stream begins with `start`, and ends with `end` or `error`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
#[schemars(rename = "RecordStreamLine")]
#[expect(clippy::large_enum_variant, reason = "a line is encoded at once")]
pub(super) enum Line {
    /// Reports which partitions are left out. A tail includes all records that are written after this line.
    Start(Scope),
    /// A matching record. Records are sent newest first, except in a tail or when `from` is given without `filter`.
    Record(Record),
    /// Sent four times a second.
    Progress {
        #[serde(flatten)]
        progress: Progress,
        /// A token that resumes the search after this line. Null in a tail, or if the token is too long for a URL.
        unread: Option<String>,
    },
    /// Records were dropped because the client read a tail too slowly.
    Dropped {
        /// Number of records that are missing at this place.
        records: u64,
    },
    /// The range was read, or a limit was reached.
    End {
        #[serde(flatten)]
        progress: Progress,
        /// Whether the whole range was read. This is false, too, if a partition had no leader at the start.
        complete: bool,
        /// A token for reading the rest of the range. Null if nothing is left, or if the token is too long for a URL.
        unread: Option<String>,
    },
    /// The stream has failed.
    Error {
        #[serde(flatten)]
        problem: ProblemDocument,
        /// As in `end`.
        unread: Option<String>,
    },
}

impl Line {
    fn encode(&self) -> Box<[u8]> {
        let mut line = serde_json::to_vec(self).expect("lines have only text as keys");
        line.push(b'\n');
        line.into()
    }
}

/// What a stream reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Newest { limit: usize },
    Search { limit: u64 },
    Tail,
}

pub(super) async fn search(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
    UrlQuery(sizes): UrlQuery<Sizes>,
) -> Result<Response, Problem> {
    let query = check(&console, &reads, &caller, &name, &selection, sizes).await?;
    if query.filter.is_empty() && query.from.is_none() {
        let limit = sizes.limit.unwrap_or(NEWEST).min(MAX_NEWEST) as usize;
        let limit = limit.min(MAX_NEWEST_PREVIEW_BYTES / query.preview_bytes.max(1));
        let permits = (
            reads.permit(&caller).await?,
            console.reserve_result(caller.limit_key(), NEWEST_MEMORY_FACTOR * limit * query.preview_bytes)?,
        );
        return start(console, caller, query, Kind::Newest { limit }, permits).await;
    }
    let permit = caller.search_permit().await?;
    start(console, caller, query, Kind::Search { limit: sizes.limit.unwrap_or(u64::MAX) }, permit).await
}

pub(super) async fn tail(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
    UrlQuery(sizes): UrlQuery<Sizes>,
) -> Result<Response, Problem> {
    let query = check(&console, &reads, &caller, &name, &selection, sizes).await?;
    let permit = caller.tail_permit()?;
    start(console, caller, query, Kind::Tail, permit).await
}

async fn check(
    console: &Console,
    reads: &Reads,
    caller: &Caller,
    name: &str,
    selection: &Selection,
    sizes: Sizes,
) -> Result<Query, Problem> {
    console.require_records()?;
    let (topic, preview_bytes) = (topic_name(name)?, sizes.preview.unwrap_or(PREVIEW_BYTES));
    if preview_bytes > MAX_PREVIEW_BYTES || sizes.limit == Some(0) {
        return Err(Problem::bad_request(format!("`preview` is at most {MAX_PREVIEW_BYTES}, and `limit` at least 1")));
    }
    let query = reads.parse(caller, || selection.query(console.mask(caller, &topic), &topic, preview_bytes)).await??;
    require(rights_on(caller, &topic).await?, Operation::Read, &topic)?;
    Ok(query)
}

/// Closes a stream when one of its two sides is dropped.
struct Closer(Arc<Buffer>, CancellationToken);

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.close();
        self.1.cancel();
    }
}

/// Finds the offsets, and starts to read them. Errors until then have a status; later ones are the last line.
async fn start(
    console: Console,
    caller: Caller,
    query: Query,
    kind: Kind,
    permit: impl Send + 'static,
) -> Result<Response, Problem> {
    let is_backward = kind != Kind::Tail && !query.filter.is_empty();
    let mut reader = worker::in_time(async {
        let client = caller.dedicated_client().await?;
        Ok(if kind == Kind::Tail { Reader::open_tail(client, query).await } else { Reader::open(client, query).await }?)
    })
    .await?;
    if is_backward {
        reader.search_backwards();
    }
    let buffer = Arc::new(Buffer::new(if kind == Kind::Tail { Overflow::DropOldest } else { Overflow::Pause }));
    let receiver = Closer(Arc::clone(&buffer), CancellationToken::new());
    let sender = Closer(buffer, receiver.1.clone());
    drop(worker::spawn(async move {
        let (Closer(buffer, closed), _permit) = (&sender, permit);
        buffer.push(Line::Start(reader.scope().clone()).encode(), false);
        let outcome = worker::while_wanted(&console, &caller, closed, Box::pin(send(&mut reader, kind, buffer))).await;
        let is_exact = matches!(kind, Kind::Search { .. }) || outcome.is_ok();
        let unread = unread_parameter(reader.unread()).filter(|_| is_exact);
        let last = match outcome {
            Ok(()) => Line::End { progress: reader.progress(), complete: reader.is_complete(), unread },
            Err(problem) => Line::Error { problem: problem.into_document(), unread },
        };
        buffer.finish(last.encode());
        Ok(())
    }));
    let chunks = futures::stream::unfold(receiver, |receiver| async move {
        let (records, mut lines) = receiver.0.take().await?;
        if records > 0 {
            lines.splice(..0, Line::Dropped { records }.encode());
        }
        Some((Ok::<_, Infallible>(lines), receiver))
    });
    // nginx would collect the lines before it passes them on.
    let headers = [(CONTENT_TYPE.as_str(), "application/x-ndjson"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// Writes records and progress into the buffer.
async fn send(reader: &mut Reader, kind: Kind, buffer: &Buffer) -> Result<(), Problem> {
    let (mut left, deadline) = match kind {
        Kind::Search { limit } => (limit, Some(Instant::now() + SEARCH_TIMEOUT)),
        Kind::Tail => (u64::MAX, None),
        Kind::Newest { limit } => {
            let records = worker::in_time(async { Ok(reader.newest(limit).await?) }).await?;
            let send = |record| buffer.push(Line::Record(record).encode(), true) || buffer.wait_for_receiver();
            let is_sent = records.into_iter().all(send);
            return if is_sent { Ok(()) } else { Err(Problem::unavailable("the receiver takes no more lines")) };
        }
    };
    let mut is_over = false;
    loop {
        let mut is_full = false;
        let report = |event: Event<'_>| {
            let has_space = match event {
                Event::Record(record) => {
                    left -= 1;
                    is_over = left == 0;
                    buffer.push(Line::Record(record).encode(), true)
                }
                Event::Progress(progress, unread) => {
                    is_over = deadline.is_some_and(|deadline| Instant::now() >= deadline);
                    let unread = deadline.and_then(|_| unread_parameter(unread));
                    buffer.push(Line::Progress { progress, unread }.encode(), false)
                }
            };
            is_full = !has_space;
            if is_over || is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        reader.search(report).await?;
        // Other readers must not wait for the memory of a search that waits for its browser.
        reader.release_memory();
        if is_over || !is_full || !buffer.wait_for_receiver() {
            return Ok(());
        }
    }
}
