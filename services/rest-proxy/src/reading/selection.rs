// SPDX-License-Identifier: Apache-2.0
//! Selects the records that Odradek's own API returns, according to the parameters `from` and `filter`, and writes them
//! as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use odradek_admin::position;
use odradek_admin::records::{Filter, Lookup, Record, TopicMask, Unchecked, Verdict};
use odradek_client::{ConsumedRecord, Isolation, Position};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_service::Permit;
use tokio::sync::Mutex;

use crate::call::Call;
use crate::error::ApiError;
use crate::formats::{Converter, Output};
use crate::limits::{Budget, MAX_RESPONSE_BYTES};

/// Memory of a filter without regular expressions: its text twice, and 16 terms.
const FILTER_BYTES: usize = 12 << 10;
/// Memory of a regular expression with its cache, according to the limits of [`Filter`].
const REGEX_BYTES: usize = 1 << 20;
/// A filter has no more terms.
const MAX_REGEXES: usize = 16;
/// Size of a record's JSON. Leaves space for an event id.
const MAX_JSON_BYTES: usize = MAX_RESPONSE_BYTES - (4 << 10);
/// A header takes 2 bytes in a batch, and 72 in a [`Record`].
const MAX_HEADERS: usize = 50_000;
/// A record beyond these limits is shortened to this size, and says so.
const PREVIEW_BYTES: usize = 64 << 10;

/// Parses `from`.
pub(super) fn parse_position(text: Option<&str>, default: Position) -> Result<Position, ApiError> {
    text.map_or(Ok(default), position::parse).map_err(|reason| ApiError::bad_request(format!("from: {reason}")))
}

/// The offsets of a position, within the committed records.
pub(super) async fn resolve(
    call: &Call,
    partitions: &BTreeSet<TopicPartition>,
    position: Position,
) -> Result<BTreeMap<TopicPartition, Offset>, ApiError> {
    let mut client = call.caller.client().await?;
    client.set_isolation(Isolation::ReadCommitted);
    Ok(Box::pin(client.offsets(partitions, position)).await?)
}

/// As [`resolve`], for one partition.
pub(super) async fn resolve_one(
    call: &Call,
    partition: &TopicPartition,
    position: Position,
) -> Result<Offset, ApiError> {
    let offset = resolve(call, &BTreeSet::from([partition.clone()]), position).await?.remove(partition);
    offset.ok_or_else(|| ApiError::unavailable(format!("the leader of partition {partition} reported no offset")))
}

struct CountedFilter {
    filter: Filter,
    _permit: Permit,
}

/// The filters that an account uses, by their text. All visitors of a page have the same one.
#[derive(Default)]
struct Filters(Mutex<BTreeMap<String, Weak<CountedFilter>>>);

async fn compile(call: &Call, text: String) -> Result<Arc<CountedFilter>, ApiError> {
    let filters = call.account.part::<Filters>();
    let mut filters = filters.0.lock().await;
    if let Some(filter) = filters.get(&text).and_then(Weak::upgrade) {
        return Ok(filter);
    }
    let bytes = FILTER_BYTES + text.matches('~').count().min(MAX_REGEXES) * REGEX_BYTES;
    let permit = call.account.try_acquire(Budget::Fetched, bytes)?;
    let (parsed, text) = call.account.compute(move || (text.parse::<Filter>(), text)).await?;
    let filter = parsed.map_err(|error| ApiError::bad_request(format!("filter: {error}")))?;
    let filter = Arc::new(CountedFilter { filter, _permit: permit });
    filters.retain(|_, filter| filter.strong_count() > 0);
    filters.insert(text, Arc::downgrade(&filter));
    Ok(filter)
}

/// What [`Selection::encode`] has done with a record.
#[must_use]
pub(super) enum Selected {
    Written,
    Excluded,
    /// The filter cannot read the record, which the response must say.
    Skipped(Unchecked),
}

/// Writes each record that matches as a [`Record`], on one line.
#[derive(Clone)]
pub(super) struct Selection {
    mask: TopicMask,
    filter: Option<Arc<CountedFilter>>,
}

impl Selection {
    pub(super) async fn new(call: &Call, topic: &TopicName, filter: Option<String>) -> Result<Self, ApiError> {
        let filter = match filter.filter(|text| !text.is_empty()) {
            Some(text) => Some(compile(call, text).await?),
            None => None,
        };
        Ok(Self { mask: Converter::new(call).mask(topic), filter })
    }

    pub(super) fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    pub(super) fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.mask.load_schemas(record)
    }

    /// Writes the record into the empty `out` if it matches. Fails with status 503 while the filter lacks a schema.
    pub(super) fn encode(
        &self,
        partition: &TopicPartition,
        record: ConsumedRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Selected, ApiError> {
        let record = self.mask.apply(record);
        let failure = |reason: &str| {
            ApiError::new(42203, format!("the record at offset {} of partition {partition} {reason}", record.offset))
        };
        if let Some(CountedFilter { filter, .. }) = self.filter.as_deref() {
            if filter.exceeds_budget(&record) {
                return Err(failure("is too large for the regular expressions of the filter; use simpler ones"));
            }
            let offset = record.offset;
            match filter.evaluate(&record) {
                Verdict::Match => {}
                Verdict::Mismatch => return Ok(Selected::Excluded),
                Verdict::Retry(reason) => {
                    return Err(odradek_admin::Error::SchemaUnavailable {
                        partition: partition.clone(),
                        offset,
                        reason,
                    }
                    .into());
                }
                Verdict::Undecodable(reason) => {
                    return Ok(Selected::Skipped(Unchecked::new(partition.partition, offset, reason)));
                }
            }
        }
        let mut write = |preview_bytes| {
            out.clear();
            serde_json::to_writer(
                Output { bytes: out, max_length: MAX_JSON_BYTES },
                &Record::new(partition, &record, preview_bytes),
            )
            .is_ok()
        };
        let is_written = (record.header_count() <= MAX_HEADERS && write(usize::MAX)) || write(PREVIEW_BYTES);
        if is_written { Ok(Selected::Written) } else { Err(failure("is too large; read it with `odradek consume`")) }
    }
}
