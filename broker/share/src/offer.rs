// SPDX-License-Identifier: Apache-2.0
//! Turns the batches of a read into the offsets that a fetch can acquire. Runs outside the leader's lock.

use odradek_model::{LeaderEpoch, Offset, ProducerId, Timestamp, TimestampType};
use odradek_records::{BatchHeader, Records};

use crate::messages::Demand;
use crate::planted::{Planted, PlantedBug};

/// Spans of one offer (512 KiB), which bounds the work under the leader's lock. Above the highest limit of locks.
const MAX_SPANS: usize = 16_384;
/// Decompressed bytes after which an offer takes no further batch: about 10 ms of work.
const MAX_OPENED_BYTES: usize = 8 << 20;
/// What finding the first batch costs, as bytes: a page.
const SEEK_COST_BYTES: usize = 4096;

/// Where a fetch has to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadPlan {
    /// Read only while the replica leads in this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The read begins with the batch that has this offset, or else the next one.
    pub from: Offset,
    /// Batches that begin here or later are not needed. Above `from`, and at most the end of the log view.
    pub end: Offset,
    /// Whether no fetch has read these offsets before. The next plan then probably continues this one.
    pub is_backlog: bool,
    /// The most records that the share partition would hand out.
    pub(crate) max_records: i64,
    /// Records with later timestamps wait.
    pub(crate) due_until: Timestamp,
    /// If the read has delayed ranges, their earliest time.
    pub(crate) delayed_from: Option<Timestamp>,
}

/// Consecutive offsets of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    /// The largest timestamp of the records; 0 if they cannot be delayed.
    pub(crate) timestamp: Timestamp,
    /// Whether all records have that timestamp.
    pub(crate) is_exact: bool,
    pub(crate) begins_batch: bool,
}

/// The result of a read. Offsets from `plan.from` to `end` that are in no span have no job.
#[derive(Clone, Debug)]
pub struct Offer {
    pub(crate) plan: ReadPlan,
    pub(crate) end: Offset,
    pub(crate) spans: Vec<Span>,
    missing_records: i64,
    batches: usize,
    opened_bytes: usize,
    planted: Planted,
}

impl Offer {
    /// An empty offer. The caller adds or skips each batch in the order of the log, without leaving one out. It has
    /// to verify the checksum of each batch first, because what follows from an offer is stored.
    pub fn new(plan: ReadPlan, demand: &Demand) -> Self {
        let missing_records = plan.max_records.min(demand.records);
        Self {
            plan,
            end: plan.from,
            spans: Vec::new(),
            missing_records,
            batches: 0,
            opened_bytes: 0,
            planted: Planted::default(),
        }
    }

    /// Whether another batch is of use.
    pub fn wants_more(&self) -> bool {
        self.missing_records > 0
            && self.end < self.plan.end
            && self.spans.len().max(self.batches) < MAX_SPANS
            && self.opened_bytes < MAX_OPENED_BYTES
    }

    /// Whether the offsets or timestamps of the single records matter, so that the batch belongs to [`Self::add_records`].
    pub fn needs_records(&self, header: &BatchHeader) -> bool {
        let span = whole_batch(header);
        let may_be_delayed = self.plan.delayed_from.is_some_and(|from| span.timestamp >= from);
        let needs_timestamps = !span.is_exact && (span.timestamp > self.plan.due_until || may_be_delayed);
        // Compaction keeps the offset range of a batch from which it removes records.
        let has_gaps = header.record_count <= header.last_offset_delta;
        let has_gaps = has_gaps && !self.planted.has(PlantedBug::CompactedOffsetsAreJobs);
        has_jobs(header) && (needs_timestamps || has_gaps)
    }

    /// Adds a batch by its header. Skips control batches.
    pub fn add(&mut self, header: &BatchHeader) {
        if has_jobs(header) {
            self.push(whole_batch(header));
        }
        self.skip(header);
    }

    /// Adds a batch by its records, given with the cost of opening them in bytes. `None` stands for an intact batch
    /// that no replica can open. Its records are all due at its largest timestamp.
    pub fn add_records(&mut self, header: &BatchHeader, opened: Option<(&Records<'_>, usize)>) {
        let (records, cost_bytes) = opened.unzip();
        self.opened_bytes += cost_bytes.unwrap_or(MAX_OPENED_BYTES);
        let (mut begins_batch, latest) = (true, whole_batch(header).timestamp);
        if let Some(records) = records.filter(|records| records.iter().all(|record| record.is_ok())) {
            for record in records.iter().flatten() {
                let first = header.base_offset + i64::from(record.offset_delta.min(header.last_offset_delta));
                let timestamp = header.record_timestamp(record.timestamp_delta).clamp(0, latest);
                begins_batch &= !self.push(Span { first, last: first, timestamp, is_exact: true, begins_batch });
            }
        } else {
            self.push(Span { is_exact: true, ..whole_batch(header) });
        }
        self.skip(header);
    }

    /// Passes a batch of an aborted transaction.
    pub fn skip(&mut self, header: &BatchHeader) {
        self.batches += 1;
        self.advance(header.next_offset());
    }

    /// Notes that the log has no further batch below the end of the plan.
    pub fn reach_end(&mut self) {
        self.advance(self.plan.end);
    }

    /// Notes that the log has no further batch below `next_offset`.
    pub fn skip_gap(&mut self, next_offset: Offset) {
        self.advance(next_offset);
    }

    /// Adds bytes that came from tiered storage to the cost of the read, which limits the rate of reading delayed jobs.
    pub fn charge_remote_bytes(&mut self, bytes: usize) {
        self.opened_bytes += bytes;
    }

    pub(crate) fn cost_bytes(&self) -> usize {
        self.opened_bytes + SEEK_COST_BYTES + self.batches * odradek_records::HEADER_BYTES
    }

    fn advance(&mut self, end: Offset) {
        // A full offer may have dropped spans, whose offsets must not look empty.
        if self.spans.len() < MAX_SPANS {
            self.end = self.end.max(end.min(self.plan.end));
        }
    }

    /// Returns whether a part of the span was needed.
    pub(crate) fn push(&mut self, span: Span) -> bool {
        let span = Span { first: span.first.max(self.end), last: span.last.min(self.plan.end - 1), ..span };
        if span.first > span.last || self.spans.len() >= MAX_SPANS {
            return false;
        }
        if (self.plan.delayed_from.unwrap_or(0)..=self.plan.due_until).contains(&span.timestamp) {
            self.missing_records -= span.last - span.first + 1;
        }
        self.end = span.last + 1;
        self.spans.push(span);
        true
    }
}

/// Whether a batch belongs to one of these aborted transactions: producer, first offset, and offset of the marker.
pub fn is_aborted(header: &BatchHeader, aborted: impl IntoIterator<Item = (ProducerId, Offset, Offset)>) -> bool {
    header.is_transactional()
        && aborted.into_iter().any(|(producer, first, last)| {
            producer == header.producer_id && (first..=last).contains(&header.base_offset)
        })
}

fn has_jobs(header: &BatchHeader) -> bool {
    !header.is_control() && header.record_count > 0
}

fn whole_batch(header: &BatchHeader) -> Span {
    let timestamp =
        if header.timestamp_type() == TimestampType::LogAppendTime { 0 } else { header.max_timestamp.max(0) };
    // After compaction, a batch with one record can cover further offsets, whose jobs may be finished.
    let is_exact = header.last_offset_delta == 0 || timestamp == 0;
    Span { first: header.base_offset, last: header.last_offset(), timestamp, is_exact, begins_batch: true }
}
