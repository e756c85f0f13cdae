// SPDX-License-Identifier: Apache-2.0
//! What a leader asks the source for, and what the returned records mean for that question.
//!
//! [`FetchPlan::examine`] decompresses and validates records, so it is separate from the state machine, and can run on another thread.

use odradek_model::{LeaderEpoch, Offset};
use odradek_records::{Batch, BatchHeader, Batches, MirroredBatches, SourceBatchError};

/// One partition's part of a Fetch request to the source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPlan {
    pub offset: Offset,
    /// The source's leader epoch of the batch before `offset`, or -1.
    pub last_fetched_epoch: LeaderEpoch,
    pub(crate) purpose: Purpose,
    /// Our own leader epoch, which the copied batches get.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Rises whenever the copier starts over, so that it recognises a response to an earlier attempt.
    pub(crate) attempt: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Copy,
    /// Compare this batch of ours.
    Compare(BatchHeader),
    /// Find the batches that begin below this offset.
    SearchBelow(Offset),
}

/// A successful response for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceResponse {
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub fetched: Fetched,
}

/// The meaning of the returned records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fetched {
    /// There was no complete batch.
    Nothing,
    /// The result for our last batch, and the source's leader epoch of the batch that it has returned.
    Compared(Comparison, LeaderEpoch),
    /// The result of a search.
    Remaining(Remaining),
    /// Batches that begin at the requested offset.
    Batches {
        batches: MirroredBatches,
        /// The source's leader epoch of the last one.
        source_epoch: LeaderEpoch,
        /// The base offset of the source's first batch, if that lies below the requested offset.
        trimmed_from: Option<Offset>,
    },
    /// The first batch cannot be copied.
    Invalid(SourceBatchError),
}

/// What compaction has left at the source, from the requested offset up to the end of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Remaining {
    /// The end of the last batch that has a record with a value. Only such a batch is certain to be here too, since each side's
    /// cleaner removes tombstones and markers at its own time.
    pub(crate) last_value_end: Option<Offset>,
    /// The offset up to which the response has shown the log.
    pub(crate) read_end: Offset,
}

/// How our last batch relates to the source's batch at the same offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// They are equal, or differ only as compaction would make them.
    Equal,
    /// The source has no batch at that offset, but a later one.
    Removed,
    /// They belong to different histories.
    Different,
}

impl FetchPlan {
    /// Whether the fetch continues the log, so that a response without records shows that nothing is missing.
    pub fn is_copying(&self) -> bool {
        self.purpose == Purpose::Copy
    }

    /// Interprets the records that the source has returned for this plan. The work is bounded as for
    /// [`MirroredBatches::from_response`].
    pub fn examine(&self, records: &[u8], high_watermark: Offset) -> Fetched {
        let fetched = match &self.purpose {
            Purpose::Copy => self.copy(records, high_watermark),
            Purpose::Compare(ours) => self.compare(ours, records, high_watermark),
            Purpose::SearchBelow(end) => self.search(*end, records, high_watermark),
        };
        match fetched {
            // Kafka notes its high watermark before it reads, so a batch that was committed meanwhile lies above it. The next
            // response has the higher value.
            Err(SourceBatchError::Uncommitted { .. }) => Fetched::Nothing,
            fetched => fetched.unwrap_or_else(Fetched::Invalid),
        }
    }

    fn search(&self, end: Offset, records: &[u8], high_watermark: Offset) -> Result<Fetched, SourceBatchError> {
        let start = straddling(records, self.offset).map_or(self.offset, |first| first.header.base_offset);
        let Some(valid) = MirroredBatches::from_response(records, high_watermark, start, self.leader_epoch)? else {
            return Ok(Fetched::Nothing);
        };
        let with_values = Batches::new(valid.bytes())
            .map_while(Result::ok)
            .take_while(|batch| batch.header.base_offset < end)
            .filter(has_value);
        let last_value_end = with_values.last().map(|batch| batch.header.next_offset());
        Ok(Fetched::Remaining(Remaining { last_value_end, read_end: valid.offsets().end }))
    }

    fn copy(&self, records: &[u8], high_watermark: Offset) -> Result<Fetched, SourceBatchError> {
        if let Some(first) = straddling(records, self.offset) {
            let batches = MirroredBatches::trimmed(&first, self.offset, high_watermark, self.leader_epoch)?;
            let (source_epoch, trimmed_from) = (first.header.partition_leader_epoch, Some(first.header.base_offset));
            return Ok(Fetched::Batches { batches, source_epoch, trimmed_from });
        }
        let Some(batches) = MirroredBatches::from_response(records, high_watermark, self.offset, self.leader_epoch)?
        else {
            return Ok(Fetched::Nothing);
        };
        let mut originals = Batches::new(records).map_while(Result::ok);
        let last = originals.find(|batch| batch.header.next_offset() == batches.offsets().end);
        let source_epoch = last.map_or(-1, |batch| batch.header.partition_leader_epoch);
        Ok(Fetched::Batches { batches, source_epoch, trimmed_from: None })
    }

    fn compare(&self, ours: &BatchHeader, records: &[u8], high_watermark: Offset) -> Result<Fetched, SourceBatchError> {
        let Ok(first) = Batch::parse(records) else {
            // This tells an incomplete batch from an invalid one.
            return MirroredBatches::from_response(records, high_watermark, 0, 0).map(|_| Fetched::Nothing);
        };
        // A batch that was damaged on the way must not count as a divergence, which is final.
        first.verify()?;
        let theirs = &first.header;
        // The checksum does not cover the base offset.
        if theirs.next_offset() > high_watermark {
            return Err(SourceBatchError::Uncommitted { offset: theirs.base_offset, high_watermark });
        }
        let comparison = if theirs.base_offset > ours.last_offset() {
            Comparison::Removed
        } else if straddling(records, ours.base_offset).is_some() {
            let trimmed = MirroredBatches::trimmed(&first, ours.base_offset, high_watermark, self.leader_epoch)?;
            compare_trimmed(ours, theirs, &trimmed.headers().next().expect("there is at least one batch"))
        } else {
            let has_same_range = (ours.base_offset, ours.last_offset()) == (theirs.base_offset, theirs.last_offset());
            let is_same = ours.crc == theirs.crc || may_differ_by_compaction(ours, theirs);
            equal_if(has_same_range && producer(ours) == producer(theirs) && is_same)
        };
        Ok(Fetched::Compared(comparison, theirs.partition_leader_epoch))
    }
}

/// The first batch, if it begins below `offset` and contains it.
fn straddling(records: &[u8], offset: Offset) -> Option<Batch<'_>> {
    let first = Batch::parse(records).ok()?;
    (first.header.base_offset < offset && offset < first.header.next_offset()).then_some(first)
}

/// Our batch may be what [`MirroredBatches::trimmed`] has made of theirs. The checksums are not compared, since another version
/// of a codec may produce other bytes.
fn compare_trimmed(ours: &BatchHeader, original: &BatchHeader, trimmed: &BatchHeader) -> Comparison {
    if trimmed.record_count == 0 {
        return Comparison::Removed;
    }
    let contents =
        |batch: &BatchHeader| (batch.last_offset(), batch.record_count, batch.base_timestamp, batch.max_timestamp);
    let is_same = contents(ours) == contents(trimmed) || may_differ_by_compaction(ours, original);
    equal_if(producer(ours) == producer(trimmed) && is_same)
}

fn equal_if(is_equal: bool) -> Comparison {
    if is_equal { Comparison::Equal } else { Comparison::Different }
}

fn producer(batch: &BatchHeader) -> (i64, i16, i32, bool) {
    (batch.producer_id, batch.producer_epoch, batch.base_sequence, batch.is_control())
}

fn has_value(batch: &Batch<'_>) -> bool {
    !batch.header.is_control()
        && batch.records().is_ok_and(|records| records.iter().flatten().any(|record| record.value.is_some()))
}

/// A cleaner only removes records, so it never raises the newest timestamp of a batch.
fn may_differ_by_compaction(one: &BatchHeader, other: &BatchHeader) -> bool {
    match (is_compacted(one), is_compacted(other)) {
        (true, false) => one.max_timestamp <= other.max_timestamp,
        (false, true) => other.max_timestamp <= one.max_timestamp,
        (are_compacted, _) => are_compacted,
    }
}

/// Whether a cleaner has removed records of the batch, or has given it a delete horizon. Both change the checksum.
fn is_compacted(batch: &BatchHeader) -> bool {
    lacks_records(batch) || batch.delete_horizon_ms().is_some()
}

/// Whether the batch has offsets without a record.
pub(crate) fn lacks_records(batch: &BatchHeader) -> bool {
    batch.record_count <= batch.last_offset_delta
}
