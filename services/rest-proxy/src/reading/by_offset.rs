// SPDX-License-Identifier: Apache-2.0
//! Returns the records of one partition from a given offset, both in Redpanda's variant of API v2 and in Odradek's own
//! API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use odradek_admin::records::{Lookup, Record, Unchecked};
use odradek_client::{ConsumedRecord, Position};
use odradek_model::{Offset, TopicPartition};
use odradek_service::Operation;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::selection::{Selected, Selection, parse_position, resolve_one};
use crate::call::{self, Call, Outcome};
use crate::error::{ApiError, JSON};
use crate::fetch::{self, Encoder, MAX_FETCH_BYTES, Next, Page, Polled, Reader, SKIP_TIMEOUT};
use crate::formats::{Format, RenderedRecord};
use crate::limits::Budget;
use crate::routes::Table;

/// Longer waits are shortened to this. Load balancers commonly end a silent request after 30 or 60 s.
const MAX_WAIT_MS: u64 = 25_000;
/// Ranges in `skipped` of one page. Each takes under 1.5 KB, so together they are too small to be charged to a budget.
const MAX_SKIPPED_RANGES: usize = 16;

pub(super) fn routes(table: &mut Table) {
    let v2 =
        Operation::get("/topics/{topic}/partitions/{partition}/records", "fetchRecords", "Reads records by offset.")
            .description("`Accept` chooses the format: by default `binary`, and `json` for `application/json`.")
            .query::<FetchQuery>()
            .responds::<Vec<RenderedRecord>>(200, &Format::MEDIA_TYPES);
    table.add(v2, |call| Box::pin(fetch_records(call)));
    let path = "/api/v1/topics/{topic}/partitions/{partition}/records";
    let own = Operation::get(path, "readRecords", "Reads committed records of a partition.");
    table.add(own.query::<ReadQuery>().returns::<RecordPage>(), |call| Box::pin(read_records(call)));
}

#[derive(Deserialize, JsonSchema)]
struct FetchQuery {
    /// The first offset. An offset outside of the partition is an error.
    #[schemars(range(min = 0))]
    offset: Offset,
    /// Milliseconds to wait for a record: by default 1,000, at most 25,000.
    timeout: Option<u64>,
    /// Maximum size of the response, by default 1 MiB. The first record may exceed it.
    max_bytes: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ReadQuery {
    /// `beginning` (the default), `end`, an offset, `-N` before the end, a time, or a duration such as `15m`.
    from: Option<String>,
    /// Maximum number of records, by default 100. A page may contain fewer even if more records follow.
    limit: Option<std::num::NonZeroUsize>,
    /// Milliseconds to wait for a record: by default 0, at most 25,000.
    wait_ms: Option<u64>,
    /// Filter terms that a record must all match, such as `key=alice value.total>100`.
    filter: Option<String>,
}

/// Records of a partition, in their order.
#[derive(Serialize, JsonSchema)]
struct RecordPage {
    records: Vec<Record>,
    /// The value of `from` for the next page.
    next: Offset,
    /// Records before `next` that may match the filter, but cannot be decoded. Present only if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<Unchecked>,
}

/// Writes the records of a [`RecordPage`], and collects the skipped ones.
#[derive(Clone)]
struct PageEncoder {
    selection: Selection,
    skipped: Arc<Mutex<Vec<Unchecked>>>,
}

impl Encoder for PageEncoder {
    fn load_schemas(&mut self, _: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.selection.load_schemas(record)
    }

    fn encode(
        &mut self,
        partition: &TopicPartition,
        record: ConsumedRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        if let Selected::Skipped(range) = self.selection.encode(partition, record, out)? {
            let mut skipped = self.skipped.lock();
            if skipped.len() == MAX_SKIPPED_RANGES {
                // The position has moved, so this error only ends the page before the record.
                return Err(ApiError::unavailable("the page cannot list more skipped records"));
            }
            range.add_to(&mut skipped);
        }
        Ok(())
    }
}

fn deadline(wait_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(wait_ms.min(MAX_WAIT_MS))
}

fn accepted_format(call: &Call) -> Format {
    let accepted = call.header("accept").unwrap_or_default();
    let named = accepted.split(',').find_map(|one| Format::from_media_type(one.trim()));
    named.unwrap_or(if accepted.starts_with(JSON) { Format::Json } else { Format::Binary })
}

/// Completes at a stop, but not before a request has had the time to read the records that exist.
async fn interrupted(call: &Call) {
    tokio::join!(call.interrupted(), tokio::time::sleep(SKIP_TIMEOUT));
}

async fn fetch_records(call: Call) -> Outcome {
    let partition = TopicPartition { topic: call.topic()?, partition: call.partition()? };
    let FetchQuery { offset, timeout, max_bytes } = call.query()?;
    let _permit = call.account.try_acquire(Budget::Polls, 1)?;
    let (format, deadline) = (accepted_format(&call), deadline(timeout.unwrap_or(1000)));
    let (positions, max_bytes) = (BTreeMap::from([(partition.clone(), offset)]), max_bytes.unwrap_or(MAX_FETCH_BYTES));
    let mut reader = Reader::for_pages();
    loop {
        let polled = tokio::select! {
            polled = fetch::poll(&call, &mut reader, &positions, format, max_bytes, deadline) => polled?,
            () = interrupted(&call) => return Ok(fetch::respond(format, Bytes::from_static(b"[]"))),
        };
        match polled {
            Polled::Records { body, .. } => return Ok(fetch::respond(format, body)),
            Polled::OutOfRange(_) => return Err(out_of_range(&call, &partition, offset).await?),
            Polled::Deleted(_) => return Err(missing(&call, &partition).await),
            Polled::Recreated => {}
        }
    }
}

async fn read_records(call: Call) -> Outcome {
    let partition = TopicPartition { topic: call.topic()?, partition: call.partition()? };
    let ReadQuery { from, limit, wait_ms, filter } = call.query()?;
    let from = parse_position(from.as_deref(), Position::Beginning)?;
    let _permit = call.account.try_acquire(Budget::Polls, 1)?;
    let selection = Selection::new(&call, &partition.topic, filter).await?;
    let encoder = PageEncoder { selection, skipped: Arc::default() };
    let mut next = match from {
        Position::Offset(offset) => offset,
        position => resolve_one(&call, &partition, position).await?,
    };
    let (mut reader, deadline) = (Reader::for_pages(), deadline(wait_ms.unwrap_or(0)));
    let skip_deadline = deadline.max(Instant::now() + SKIP_TIMEOUT);
    let mut interrupted = std::pin::pin!(interrupted(&call));
    loop {
        let positions = BTreeMap::from([(partition.clone(), next)]);
        let fetched = tokio::select! {
            fetched = reader.next(&call, &positions, MAX_FETCH_BYTES, deadline) => fetched?,
            () = &mut interrupted => Next::Empty,
        };
        let batches = match fetched {
            Next::Records(batches) => batches,
            Next::Empty => return call.reply(&RecordPage { records: Vec::new(), next, skipped: Vec::new() }),
            Next::OutOfRange(_) => return Err(out_of_range(&call, &partition, next).await?),
            Next::Deleted(_) => return Err(missing(&call, &partition).await),
            Next::Recreated => continue,
        };
        let page = Page::new(&call, Budget::Responses, Box::new(encoder.clone()), usize::MAX);
        let page = page.with_max_records(limit.map_or(100, usize::from)).fill(&call, batches).await?;
        next = page.next.get(&partition).copied().unwrap_or(next);
        let skipped = std::mem::take(&mut *encoder.skipped.lock());
        if page.count > 0 || !skipped.is_empty() || Instant::now() >= skip_deadline {
            let skipped = if skipped.is_empty() { String::new() } else { format!(",\"skipped\":{}", json!(skipped)) };
            let body = page.finish("{\"records\":[", &format!("],\"next\":{next}{skipped}}}"));
            return Ok(call::respond_attached(StatusCode::OK, JSON, body));
        }
    }
}

async fn out_of_range(call: &Call, partition: &TopicPartition, offset: Offset) -> Result<ApiError, ApiError> {
    let nearest = resolve_one(call, partition, Position::Offset(offset)).await?;
    let side = if nearest > offset { "begins" } else { "ends" };
    Ok(ApiError::new(40002, format!("offset {offset} is out of range: partition {partition} {side} at {nearest}")))
}

/// Tells a missing topic from a missing partition.
pub(super) async fn missing(call: &Call, TopicPartition { topic, partition }: &TopicPartition) -> ApiError {
    match fetch::layout(&call.caller, topic).await {
        Ok(_) => ApiError::new(40402, format!("topic {topic} has no partition {partition}")),
        Err(error) => error.into(),
    }
}
