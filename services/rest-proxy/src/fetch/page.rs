// SPDX-License-Identifier: Apache-2.0
//! The converted records of one fetch. Their bytes are charged to the account until the caller has received them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_admin::records::Lookup;
use odradek_client::{ConsumedRecord, Skipped};
use odradek_model::{Offset, TopicPartition};
use odradek_service::Permit;

use super::drain::{Sink, Step, drain};
use super::reader::Batches;
use crate::account::Account;
use crate::call::Call;
use crate::error::ApiError;
use crate::limits::{Budget, MAX_RESPONSE_BYTES};

/// How long a slow filter or registry may keep a Fetch response in memory, plus the time for one record.
const FILL_TIMEOUT: Duration = Duration::from_millis(500);
/// Size of a page with several records: the JSON of a compressed fetch, and an eighth of an account's budget.
const MAX_PAGE_BYTES: usize = 4 << 20;
/// Space for the text around the records.
const FRAME_BYTES: usize = 64;

/// The format of a page.
pub(crate) trait Encoder: Send {
    /// The text between two records.
    fn separator(&self) -> &'static str {
        ","
    }

    /// See [`Sink::load_schemas`].
    fn load_schemas(&mut self, partition: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup>;

    /// Writes a record into the empty `out`, unless a filter excludes it. No call follows a record that does not fit.
    fn encode(
        &mut self,
        partition: &TopicPartition,
        record: ConsumedRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError>;
}

pub(crate) struct Page {
    account: Arc<Account>,
    budget: Budget,
    encoder: Box<dyn Encoder>,
    max_bytes: usize,
    max_records: usize,
    bytes: Vec<u8>,
    /// For the capacity of `bytes`.
    permit: Option<Permit>,
    /// The time of the first record.
    begun: Option<Instant>,
    error: Option<ApiError>,
    may_skip: bool,
    /// See [`Self::skipping_large_batches`].
    pub(crate) skipped: Option<Skipped>,
    /// Whether fetched records were left out.
    pub(crate) is_full: bool,
    pub(crate) count: usize,
    /// The positions that have moved, also over excluded records and transaction markers.
    pub(crate) next: BTreeMap<TopicPartition, Offset>,
}

impl Page {
    /// Only a first record exceeds `max_bytes`.
    pub(crate) fn new(call: &Call, budget: Budget, encoder: Box<dyn Encoder>, max_bytes: usize) -> Self {
        Self {
            account: Arc::clone(&call.account),
            budget,
            encoder,
            max_bytes: max_bytes.min(MAX_PAGE_BYTES),
            max_records: usize::MAX,
            bytes: Vec::new(),
            permit: None,
            begun: None,
            error: None,
            may_skip: false,
            skipped: None,
            is_full: false,
            count: 0,
            next: BTreeMap::new(),
        }
    }

    pub(crate) fn with_max_records(self, max_records: usize) -> Self {
        Self { max_records, ..self }
    }

    /// For a caller that cannot seek: the page ends behind a batch that is too large, and names it.
    pub(crate) fn skipping_large_batches(self) -> Self {
        Self { may_skip: true, ..self }
    }

    /// Ends before a record that cannot be converted. Fails only if no position has moved.
    pub(crate) async fn fill(mut self, call: &Call, mut batches: Batches) -> Result<Self, ApiError> {
        for fetched in &mut batches.fetched {
            let start = fetched.offset;
            let unreadable;
            (self, unreadable) = drain(call, fetched, self).await?;
            if fetched.offset > start {
                self.next.insert(fetched.partition.clone(), fetched.offset);
            }
            match self.error.take().or(unreadable) {
                Some(error) if self.next.is_empty() => return Err(error),
                // A later fetch begins with this record, and reports the error.
                Some(_) => self.is_full = true,
                None => {}
            }
            if self.is_full {
                break;
            }
        }
        call.proxy.metrics.records_read.inc_by(self.count as u64);
        Ok(self)
    }

    /// The records between two short texts, for which [`FRAME_BYTES`] are charged.
    pub(crate) fn finish(mut self, before: &str, after: &str) -> Bytes {
        self.bytes.splice(..0, before.bytes());
        self.bytes.extend_from_slice(after.as_bytes());
        self.bytes.shrink_to_fit();
        let Some(mut permit) = self.permit else { return self.bytes.into() };
        permit.shrink_to(self.bytes.len());
        permit.attach(self.bytes.into())
    }

    fn append(&mut self, partition: &TopicPartition, record: ConsumedRecord<'_>) -> Result<Step, ApiError> {
        let is_late = self.begun.is_some_and(|begun| begun.elapsed() > FILL_TIMEOUT);
        if is_late || self.count == self.max_records {
            return Ok(Step::Stop);
        }
        self.begun.get_or_insert_with(Instant::now);
        let mut encoded = Vec::new();
        self.encoder.encode(partition, record, &mut encoded)?;
        if encoded.is_empty() {
            return Ok(Step::Next);
        }
        let size = self.bytes.len() + encoded.len() + FRAME_BYTES;
        if self.count > 0 && size > self.max_bytes {
            return Ok(Step::Stop);
        }
        if size > MAX_RESPONSE_BYTES {
            let (offset, limit) = (record.offset, MAX_RESPONSE_BYTES >> 20);
            let message = format!(
                "the record at offset {offset} of partition {partition} has more than {limit} MiB as JSON; continue \
                 behind it, or read it with `odradek consume`"
            );
            return Err(ApiError::new(42203, message));
        }
        self.reserve(size)?;
        if self.count > 0 {
            self.bytes.extend_from_slice(self.encoder.separator().as_bytes());
        }
        self.bytes.extend_from_slice(&encoded);
        self.count += 1;
        Ok(Step::Next)
    }

    /// Does not wait, since other readers need the memory of the batches.
    fn reserve(&mut self, size: usize) -> Result<(), ApiError> {
        let reserved = self.permit.as_ref().map_or(0, Permit::amount);
        if size > reserved {
            let capacity = (2 * reserved).min(self.max_bytes).max(size);
            let more = self.account.try_acquire(self.budget, capacity - reserved)?;
            match &mut self.permit {
                Some(permit) => permit.merge(more),
                None => self.permit = Some(more),
            }
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        Ok(())
    }
}

impl Sink for Page {
    fn load_schemas(&mut self, partition: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.encoder.load_schemas(partition, record)
    }

    fn accept(&mut self, partition: &TopicPartition, record: ConsumedRecord<'_>) -> Step {
        let step = self.append(partition, record).unwrap_or_else(|error| {
            self.error = Some(error);
            Step::Stop
        });
        self.is_full = matches!(step, Step::Stop);
        step
    }

    fn skip_batch(&mut self, batch: Skipped) -> bool {
        (self.skipped, self.is_full) = (Some(batch), true);
        self.may_skip
    }
}
